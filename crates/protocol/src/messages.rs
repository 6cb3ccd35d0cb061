//! The generated messages, and how our ids and theirs convert.
//!
//! Generated structs are `#[non_exhaustive]`: build them with [`make!`](crate::make). Encoding refuses a value with a
//! non-default field that the response's version does not know (unless Kafka's schema calls the field ignorable), so a
//! handler must leave such fields alone for older clients.

mod unregister_controller;

pub use kafka_wire::*;
pub use kafka_wire_core::{
    ApiVersion, DecodeError, DecodeLimits, Decoder, EncodeError, KafkaDecode, KafkaEncode, StrBytes, TaggedField,
    TaggedFields, Uuid,
};
pub use unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};

use vltava_types::{DirectoryId, ErrorCode, TopicId};

/// An error code of UnregisterController. [`ErrorCode`] cannot gain it, because the client's users may match on that
/// type exhaustively.
pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;

/// Kafka's name of an error code in one of this broker's responses.
#[must_use]
pub fn error_name(code: i16) -> &'static str {
    match code {
        CONTROLLER_ID_NOT_REGISTERED => "CONTROLLER_ID_NOT_REGISTERED",
        code => ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError).name(),
    }
}

/// Builds a generated message: the named fields set, all others at their protocol defaults.
///
/// ```
/// use vltava_protocol::make;
/// use vltava_protocol::messages::HeartbeatResponse;
///
/// let error_code = 27;
/// let response = make!(HeartbeatResponse { throttle_time_ms: 0, error_code });
/// assert_eq!(response.error_code, 27);
/// ```
#[macro_export]
macro_rules! make {
    ($type:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(unused_mut)]
        let mut message = <$type as ::core::default::Default>::default();
        $(message.$field = $crate::make!(@value $field $(: $value)?);)*
        message
    }};
    (@value $field:ident : $value:expr) => { $value };
    (@value $field:ident) => { $field };
}

/// Converts one of our id types to and from a wire UUID.
pub trait WireId: Sized {
    fn to_wire(self) -> Uuid;
    fn from_wire(uuid: Uuid) -> Self;
}

impl WireId for vltava_types::Uuid {
    fn to_wire(self) -> Uuid {
        Uuid::from_bytes(self.0)
    }

    fn from_wire(uuid: Uuid) -> Self {
        Self(uuid.to_bytes())
    }
}

impl WireId for TopicId {
    fn to_wire(self) -> Uuid {
        self.0.to_wire()
    }

    fn from_wire(uuid: Uuid) -> Self {
        Self(vltava_types::Uuid::from_wire(uuid))
    }
}

impl WireId for DirectoryId {
    fn to_wire(self) -> Uuid {
        self.0.to_wire()
    }

    fn from_wire(uuid: Uuid) -> Self {
        Self(vltava_types::Uuid::from_wire(uuid))
    }
}
