//! A Protobuf payload: the indexes that lead to the message's type in its file, and then the message.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};

use super::{Schema, write};
use crate::limits::{Budget, MAX_DEPTH};
use crate::{DataError, varint};

/// The memory of the smallest table of fields in a `DynamicMessage`.
pub(super) const MESSAGE_BYTES: usize = 640;

/// The full names of two messages that a record's indexes may name, and as which it parses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Readings {
    /// The message if the indexes count map entries.
    pub compiled: String,
    pub declared: String,
    /// Which of them [`Schema::decode`] returns.
    pub is_read_as_declared: bool,
}

impl Schema {
    pub fn decode(&self, payload: &[u8]) -> Result<DynamicMessage, DataError> {
        self.read(payload).map(|(message, _)| message)
    }

    /// `None` if the record can be only one message.
    #[must_use]
    pub fn ambiguity(&self, payload: &[u8]) -> Option<Readings> {
        self.map_fields.precede_a_message.then(|| self.read(payload))?.ok()?.1
    }

    fn read(&self, mut payload: &[u8]) -> Result<(DynamicMessage, Option<Readings>), DataError> {
        let count = varint::read_size(&mut payload)?;
        if count > MAX_DEPTH {
            return Err(DataError::new(format!("the record has more than {MAX_DEPTH} message indexes")));
        }
        let indexes = (0..count).map(|_| varint::read_size(&mut payload)).collect::<Result<Vec<_>, _>>()?;
        let decode = |message: &MessageDescriptor| decode_message(message, payload, &mut Budget::default(), 0);
        let named = self.message_at(&indexes, true);
        let compiled = match &named {
            Ok(message) => decode(message),
            Err(index) => Err(DataError::new(format!("the schema has no message at index {index}"))),
        };
        // Serializers disagree about the indexes of such a text, so only the fields can tell which message was written.
        let other = self.map_fields.precede_a_message.then(|| self.message_at(&indexes, false).ok()).flatten();
        let declared = other.filter(|other| named.as_ref() != Ok(other)).and_then(|other| decode(&other).ok());
        match (compiled, declared) {
            (compiled, None) => Ok((compiled?, None)),
            (Err(_), Some(declared)) => Ok((declared, None)),
            (Ok(compiled), Some(declared)) => {
                // This is only a guess, because a record may have fields that its schema lacks.
                let is_read_as_declared = has_unknown_fields(&compiled) && !has_unknown_fields(&declared);
                let name = |message: &DynamicMessage| message.descriptor().full_name().to_owned();
                let readings = Readings { compiled: name(&compiled), declared: name(&declared), is_read_as_declared };
                Ok((if is_read_as_declared { declared } else { compiled }, Some(readings)))
            }
        }
    }
}

/// At any depth. The recursion is as deep as the decoded message, which is limited.
fn has_unknown_fields(message: &DynamicMessage) -> bool {
    fn within(value: &Value) -> bool {
        match value {
            Value::Message(message) => has_unknown_fields(message),
            Value::List(items) => items.iter().any(within),
            Value::Map(entries) => entries.values().any(within),
            _ => false,
        }
    }
    message.unknown_fields().next().is_some() || message.fields().any(|(_, value)| within(value))
}

/// Encodes what follows the schema's id.
#[must_use]
pub fn encode(message: &DynamicMessage) -> Vec<u8> {
    // A descriptor's path alternates between field numbers of `descriptor.proto` and indexes.
    let indexes: Vec<_> = message.descriptor().path().iter().skip(1).step_by(2).copied().collect();
    let indexes = if indexes == [0] { &[][..] } else { &indexes };
    let mut out = Vec::new();
    varint::write_size(&mut out, indexes.len());
    indexes.iter().for_each(|index| varint::write(&mut out, (*index).into()));
    write::fields(message, &mut out);
    out
}

pub(super) fn decode_message(
    descriptor: &MessageDescriptor,
    bytes: &[u8],
    budget: &mut Budget,
    depth: usize,
) -> Result<DynamicMessage, DataError> {
    measure(descriptor, bytes, budget, depth)?;
    DynamicMessage::decode(descriptor.clone(), bytes).map_err(DataError::new)
}

/// Charges the memory that decoding will need, which can be hundreds of times the size of the input.
pub(super) fn measure(
    descriptor: &MessageDescriptor,
    mut bytes: &[u8],
    budget: &mut Budget,
    depth: usize,
) -> Result<(), DataError> {
    budget.bytes(bytes.len())?;
    measure_fields(Some(descriptor), &mut bytes, budget, depth)
}

fn measure_fields(
    message: Option<&MessageDescriptor>,
    input: &mut &[u8],
    budget: &mut Budget,
    depth: usize,
) -> Result<(), DataError> {
    budget.bytes(MESSAGE_BYTES)?;
    while !input.is_empty() {
        budget.value(depth)?;
        let (number, wire_type) = decode_key(input).map_err(DataError::new)?;
        let kind = || {
            let declared = message?.get_field(number).map(|field| field.kind());
            declared.or_else(|| message?.get_extension(number).map(|extension| extension.kind()))
        };
        let length = match wire_type {
            WireType::EndGroup => break,
            WireType::StartGroup => {
                measure_fields(kind().as_ref().and_then(Kind::as_message), input, budget, depth + 1).map(|()| 0)?
            }
            WireType::Varint => decode_varint(input).map(|_| 0).map_err(DataError::new)?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => decode_varint(input).map_err(DataError::new)?.try_into().unwrap_or(usize::MAX),
        };
        let mut content = input.split_off(..length).ok_or_else(DataError::truncated)?;
        match (wire_type == WireType::LengthDelimited).then(kind).flatten() {
            Some(Kind::Message(inner)) => measure_fields(Some(&inner), &mut content, budget, depth + 1)?,
            None | Some(Kind::String | Kind::Bytes) => {}
            Some(packed) => {
                let count = match packed.wire_type() {
                    WireType::ThirtyTwoBit => length / 4,
                    WireType::SixtyFourBit => length / 8,
                    _ => content.iter().filter(|byte| **byte < 0x80).count(),
                };
                budget.bytes(count.saturating_mul(size_of::<Value>()))?;
            }
        }
    }
    Ok(())
}
