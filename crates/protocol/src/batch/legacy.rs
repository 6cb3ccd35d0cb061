//! Converts messages of formats 0 and 1, which the logs of Kafka before 4.0 can hold, to batches.
//!
//! A message has an offset, a length, a CRC-32, a magic, attributes, a timestamp in format 1, a key and a value. The
//! value of a compressed message holds further messages. Its own offset is that of the last one, and in format 1 the
//! inner offsets are relative (KIP-31).

use bytes::{Buf as _, Bytes};
use vltava_types::{Offset, TimestampMs};

use super::{Attributes, BatchBuilder, MAX_BUFFERED_DECOMPRESSED_BYTES, TimestampType};
use crate::compression::{Compression, lz4};

/// The batch with the same offsets, timestamps, keys, values and codec as this message. `None` if it is corrupt.
#[must_use]
pub fn to_batch(mut message: Bytes) -> Option<Bytes> {
    let outer = Message::read(&mut message)?;
    let compression = outer.attributes.compression()?;
    let timestamp_type = outer.attributes.timestamp_type();
    let messages = if compression == Compression::None { vec![outer.clone()] } else { outer.inner(compression)? };
    let first = messages.first()?.offset;
    let last = messages.last()?.offset;
    if !messages.is_sorted_by(|one, next| one.offset < next.offset) {
        return None;
    }
    // Some old clients left the outer offset at 0. Kafka then takes the inner ones as they are.
    let is_relative = outer.magic == 1 && outer.offset != 0;
    let base_offset = if is_relative { outer.offset.checked_sub(last.checked_sub(first)?)? } else { first };
    let mut builder =
        BatchBuilder::new().base_offset(Offset(base_offset)).compression(compression).timestamp_type(timestamp_type);
    for message in &messages {
        let timestamp = match timestamp_type {
            TimestampType::CreateTime => message.timestamp,
            TimestampType::LogAppendTime => outer.timestamp,
        };
        let delta = i32::try_from(message.offset.checked_sub(first)?).ok()?;
        builder.put_record(delta, timestamp, message.key.as_deref(), message.value.as_deref(), std::iter::empty());
    }
    Some(builder.build())
}

#[derive(Clone)]
struct Message {
    offset: i64,
    magic: i8,
    attributes: Attributes,
    timestamp: TimestampMs,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Message {
    fn read(input: &mut Bytes) -> Option<Self> {
        let offset = input.try_get_i64().ok()?;
        let mut body = read_bytes(input)??;
        let stored = body.try_get_u32().ok()?;
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        let magic = body.try_get_i8().ok().filter(|magic| matches!(magic, 0 | 1) && stored == crc.sum())?;
        let attributes = Attributes(body.try_get_i8().ok()?.into());
        let timestamp = if magic == 0 { TimestampMs::NONE } else { TimestampMs(body.try_get_i64().ok()?) };
        Some(Self { offset, magic, attributes, timestamp, key: read_bytes(&mut body)?, value: read_bytes(&mut body)? })
    }

    fn inner(&self, compression: Compression) -> Option<Vec<Self>> {
        let mut compressed = self.value.as_ref()?.to_vec();
        if self.magic == 0 && compression == Compression::Lz4 {
            lz4::repair_header_checksum(&mut compressed);
        }
        let mut input = compression.decompress(&compressed.into(), MAX_BUFFERED_DECOMPRESSED_BYTES).ok()?;
        std::iter::from_fn(|| input.has_remaining().then(|| Self::read(&mut input))).collect()
    }
}

/// The inner `None` is null.
fn read_bytes(input: &mut Bytes) -> Option<Option<Bytes>> {
    let Ok(length) = usize::try_from(input.try_get_i32().ok()?) else { return Some(None) };
    (length <= input.len()).then(|| Some(input.split_to(length)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::records;

    fn message(magic: u8, offset: i64, codec: Compression, value: &[u8]) -> Vec<u8> {
        let timestamp = if magic == 1 { &7i64.to_be_bytes()[..] } else { &[] };
        let body = [&[magic, codec as u8], timestamp, &[0xff; 4], &(value.len() as u32).to_be_bytes(), value].concat();
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        [&offset.to_be_bytes()[..], &(body.len() as u32 + 4).to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat()
    }

    #[test]
    fn compressed_messages_keep_their_offsets_and_gaps() {
        for (magic, offsets, timestamp) in [(0, [40, 42], -1), (1, [3, 5], 7)] {
            let inner = offsets.map(|offset| message(magic, offset, Compression::None, b"v")).concat();
            let outer = message(magic, 42, Compression::Lz4, &Compression::Lz4.compress(None, &inner));
            let found = records(&to_batch(outer.into()).unwrap(), 1000).unwrap().map(Result::unwrap);
            let found: Vec<_> = found.map(|record| (record.offset.0, record.timestamp.0, record.value)).collect();
            assert_eq!(found, [40, 42].map(|offset| (offset, timestamp, Some(Bytes::from("v")))));
        }
    }

    #[test]
    fn truncated_and_corrupt_messages_are_refused() {
        let intact = message(1, 5, Compression::None, b"value");
        assert!(to_batch(intact.clone().into()).is_some());
        for at in 8..intact.len() {
            let mut corrupt = intact.clone();
            corrupt[at] ^= 1;
            assert_eq!([to_batch(corrupt.into()), to_batch(intact[..at].to_vec().into())], [None, None]);
        }
    }
}
