//! A Protobuf payload: the indexes that lead to the message's type in its file, and then the message.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _};

use super::{Schema, write};
use crate::limits::{Budget, MAX_DEPTH};
use crate::{DataError, varint};

/// The memory of the smallest table of fields in a `DynamicMessage`.
pub(super) const MESSAGE_BYTES: usize = 640;

impl Schema {
    pub fn decode(&self, mut payload: &[u8]) -> Result<DynamicMessage, DataError> {
        let count = varint::read_size(&mut payload)?;
        if count > MAX_DEPTH {
            return Err(DataError::new(format!("the record has more than {MAX_DEPTH} message indexes")));
        }
        let indexes = (0..count).map(|_| varint::read_size(&mut payload)).collect::<Result<Vec<_>, _>>()?;
        let decode = |counts_entries| {
            let message = self
                .message_at(&indexes, counts_entries)
                .map_err(|index| DataError::new(format!("the schema has no message at index {index}")))?;
            decode_message(&message, payload, &mut Budget::default(), 0)
        };
        let fits = |outcome: &Result<DynamicMessage, DataError>| {
            outcome.as_ref().is_ok_and(|message| message.unknown_fields().next().is_none())
        };
        let compiled = decode(true);
        // Serializers disagree about the indexes of such a text, so only the fields can tell which message was written.
        if self.map_fields.precede_a_message && count > 1 && !fits(&compiled) {
            return Some(decode(false)).filter(fits).unwrap_or(compiled);
        }
        compiled
    }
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
                budget.bytes(count.saturating_mul(size_of::<prost_reflect::Value>()))?;
            }
        }
    }
    Ok(())
}
