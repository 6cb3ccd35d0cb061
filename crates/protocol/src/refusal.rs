//! Error responses for Kafka APIs that this broker does not implement.
//!
//! These APIs are not advertised, so a client that negotiates versions never sends them. Any other client gets Kafka's
//! error code if the response has a field for one. Otherwise its connection is closed, as Kafka does for disabled APIs.

use bytes::Bytes;
use kafka_wire_core::ApiVersion;
use vltava_types::ErrorCode;

use crate::frame::encode_frame;
use crate::messages::*;

/// Declares each API's key, its response type, and the error that Kafka returns when the feature is disabled.
macro_rules! refusals {
    ($($key:literal $response:ident $error:ident;)*) => {
        /// The frame that refuses a request of this key and version, if there is one.
        #[must_use]
        pub fn refuse(api_key: i16, version: i16, correlation_id: i32) -> Option<Bytes> {
            let api_version = ApiVersion::new(version);
            match api_key {
                $($key if $response::supports(api_version) => {
                    let mut response = $response::default();
                    response.error_code = ErrorCode::$error.code();
                    let header_version = i16::from($response::is_flexible(api_version));
                    encode_frame(header_version, version, correlation_id, &response).ok()
                })*
                _ => None,
            }
        }
    };
}

refusals! {
    71 GetTelemetrySubscriptionsResponse UnsupportedVersion;
    72 PushTelemetryResponse UnsupportedVersion;
}

#[cfg(test)]
mod tests {
    use super::refuse;
    use crate::versions::ApiKey;

    #[test]
    fn only_unimplemented_apis_are_refused_and_their_responses_encode() {
        let mut refused = 0;
        for key in -1..100 {
            for version in 0..10 {
                let frame = refuse(key, version, 5);
                assert!(frame.is_none() || ApiKey::from_code(key).is_none(), "{key} is served");
                refused += usize::from(frame.is_some());
            }
        }
        assert_eq!(refused, 2, "every listed version has an encodable response");
    }

    #[test]
    fn push_telemetry_gets_unsupported_version() {
        let frame = refuse(72, 0, 5).expect("an answer");
        // Length, correlation id, tagged fields, throttle time, error code.
        assert_eq!(frame[4..15], [0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 35]);
    }
}
