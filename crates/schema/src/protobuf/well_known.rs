//! The messages that stand for a single value, such as a time or a decimal.

use prost_reflect::prost_types::{Duration, FieldMask, Timestamp};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};

use super::json_names::{camel_case, snake_case};
use crate::{DataError, Decimal, time};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WellKnown {
    Any,
    /// `confluent.type.Decimal`.
    Decimal,
    Duration,
    FieldMask,
    Timestamp,
    /// `google.protobuf.Value`: any JSON value.
    Value,
    /// `Struct` and `ListValue`, whose only field holds such values.
    Collection,
    /// `StringValue` and its kin, whose only field is a scalar.
    Wrapper,
}

impl WellKnown {
    /// A message that merely has such a name is not well known: it must come from the built-in file or have its fields.
    #[must_use]
    pub fn of(message: &MessageDescriptor) -> Option<Self> {
        if message.full_name() == "confluent.type.Decimal" {
            let fields = message.fields().map(|field| (field.number(), field.kind(), field.is_list()));
            return fields
                .eq([(1, Kind::Bytes, false), (2, Kind::Uint32, false), (3, Kind::Int32, false)])
                .then_some(Self::Decimal);
        }
        Some(match (message.parent_file().name().strip_prefix("google/protobuf/")?, message.name()) {
            ("any.proto", _) => Self::Any,
            ("duration.proto", _) => Self::Duration,
            ("field_mask.proto", _) => Self::FieldMask,
            ("timestamp.proto", _) => Self::Timestamp,
            ("struct.proto", "Value") => Self::Value,
            ("struct.proto", "Struct" | "ListValue") => Self::Collection,
            ("wrappers.proto", _) => Self::Wrapper,
            _ => return None,
        })
    }
}

/// The number in a [`WellKnown::Decimal`].
pub fn decimal(message: &DynamicMessage) -> Result<Decimal, DataError> {
    let unscaled = message.get_field_by_number(1);
    let scale = message.get_field_by_number(3);
    let parts = unscaled.as_deref().and_then(Value::as_bytes).zip(scale.as_deref().and_then(Value::as_i32));
    let (unscaled, scale) = parts.ok_or_else(|| DataError::new("not a decimal"))?;
    Decimal::from_bytes(unscaled, scale)
}

/// The fields of a [`WellKnown::Decimal`], for [`message`].
#[must_use]
pub fn decimal_fields(number: &Decimal) -> [Value; 3] {
    [Value::Bytes(number.to_bytes().into()), Value::U32(number.precision() as u32), Value::I32(number.scale())]
}

/// A message with these values in its fields 1, 2 and so on.
pub fn message(
    descriptor: &MessageDescriptor,
    fields: impl IntoIterator<Item = Value>,
) -> Result<DynamicMessage, DataError> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (number, value) in (1..).zip(fields) {
        let unfit = |_| DataError::new(format!("{} does not have its usual fields", descriptor.full_name()));
        message.try_set_field_by_number(number, value).map_err(unfit)?;
    }
    Ok(message)
}

/// `None` if the fields are out of range.
pub(super) fn format_timestamp(message: &DynamicMessage) -> Option<String> {
    let Timestamp { seconds, nanos: nanos @ 0..1_000_000_000 } = message.transcode_to().ok()? else { return None };
    time::format_instant(i128::from(seconds) * 1_000_000_000 + i128::from(nanos))
}

pub(super) fn parse_timestamp(text: &str) -> Result<[Value; 2], DataError> {
    time::refuse_leap_second(text)?;
    let nanos =
        time::parse_instant(text).ok_or_else(|| DataError::new("expected a time such as 2024-05-31T14:30:00Z"))?;
    Ok([Value::I64(nanos.div_euclid(1_000_000_000) as i64), Value::I32(nanos.rem_euclid(1_000_000_000) as i32)])
}

/// `None` if the fields are out of range, or differ in sign.
pub(super) fn format_duration(message: &DynamicMessage) -> Option<String> {
    let duration: Duration = message.transcode_to().ok()?;
    (duration.seconds != i64::MIN && duration.normalized() == duration).then(|| duration.to_string())
}

pub(super) fn parse_duration(text: &str) -> Result<[Value; 2], DataError> {
    let fields = || {
        let nanos: Decimal = format!("{}e9", text.strip_suffix('s')?).parse().ok()?;
        let nanos: i128 = nanos.with_scale(0).ok()?.to_string().parse().ok()?;
        Some([Value::I64((nanos / 1_000_000_000).try_into().ok()?), Value::I32((nanos % 1_000_000_000) as i32)])
    };
    fields().ok_or_else(|| DataError::new("expected a duration such as 1.5s, in whole nanoseconds"))
}

/// `None` if a path could not be read back from the text.
pub(super) fn format_field_mask(message: &DynamicMessage) -> Option<String> {
    let FieldMask { paths } = message.transcode_to().ok()?;
    let text = paths.iter().map(|path| camel_case(path)).collect::<Vec<_>>().join(",");
    field_mask_paths(&text).eq(paths).then_some(text)
}

pub(super) fn field_mask_paths(text: &str) -> impl Iterator<Item = String> {
    text.split(',').filter(|path| !path.is_empty()).map(snake_case)
}

/// The type that an `Any` names, if the schema or its imports declare it.
pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit('/').next()?)
}
