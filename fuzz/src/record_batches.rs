//! Fuzzes record batches: the leader's validation, record iteration, and compaction's rewriting.
//!
//! The first byte selects how the payload is prepared, so that mutations get past the CRC and the codecs. The payload
//! is used unchanged, gets its CRCs repaired, or is treated as a header and records to compress. The second byte
//! selects the topic's validation rules.

use bytes::{Bytes, BytesMut};
use vltava_protocol::batch::{
    BatchHeader, CompressionPolicy, HEADER_SIZE, InvalidBatch, Origin, Record, RecordError, TimestampType,
    ValidationRules, batches, empty_batch, records, retain_records, validate,
};
use vltava_protocol::compression::Compression;
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use crate::input::{Input, repair_batch, repair_crcs};

/// The limit on a batch's decompressed size.
const MAX_UNCOMPRESSED: usize = 4 << 20;
const NOW: TimestampMs = TimestampMs(1_750_000_000_000);
const HORIZON: TimestampMs = TimestampMs(1_760_000_000_000);

pub fn run(data: &[u8]) {
    let mut input = Input::new(data);
    let mode = input.byte();
    let rules = input.byte();
    let run = match mode & 0x0f {
        1 => repair_crcs(input.rest()).freeze(),
        2 => repair_batch(input.rest()).freeze(),
        3 => compressed(input.rest(), Compression::from_id(i16::from(mode >> 4) % 5).expect("a codec")),
        _ => Bytes::copy_from_slice(input.rest()),
    };
    for batch in batches(&run) {
        let Ok(batch) = batch else { break };
        let bytes = run.slice(batch.position..batch.position + batch.bytes.len());
        let has_valid_crc = batch.verify_crc().is_ok();
        check_produced(&bytes, rules);
        check_stored(&bytes, has_valid_crc);
    }
}

/// Builds a compressed batch from a header and uncompressed records.
fn compressed(bytes: &[u8], codec: Compression) -> Bytes {
    let (header, body) = bytes.split_at(bytes.len().min(HEADER_SIZE));
    let mut batch = BytesMut::from(header);
    batch.resize(HEADER_SIZE, 0);
    batch.extend_from_slice(&codec.compress(None, body));
    batch[22] = batch[22] & !7 | codec as u8;
    repair_batch(&batch).freeze()
}

/// A batch that passes validation must have a correct CRC and as many records as its header states.
pub fn check_produced(batch: &Bytes, rules: u8) {
    let rules = ValidationRules {
        origin: if rules & 1 == 0 { Origin::Client } else { Origin::Coordinator },
        now: NOW,
        timestamp_type: if rules & 2 == 0 { TimestampType::CreateTime } else { TimestampType::LogAppendTime },
        timestamp_before_max_ms: if rules & 4 == 0 { i64::MAX } else { 86_400_000 },
        timestamp_after_max_ms: if rules & 4 == 0 { i64::MAX } else { 3_600_000 },
        is_compacted: rules & 8 != 0,
        max_message_bytes: 1 << 20,
        max_decompressed_record_bytes: 1 << 20,
        compression: match Compression::from_id(i16::from(rules >> 4) % 8) {
            Some(codec) if decompresses_within_limit(batch) => CompressionPolicy::Codec { codec, level: None },
            _ => CompressionPolicy::Producer,
        },
    };
    let Ok(mut validated) = validate(batch, &rules) else { return };
    validated.stamp(Offset(1 << 40), LeaderEpoch(7));
    let bytes = validated.to_bytes().freeze();
    let header = BatchHeader::parse(&bytes).expect("a validated batch has a header");
    assert_eq!(header, validated.header, "the header matches the stamped one");
    let view = batches(&bytes).next().expect("a batch").expect("a whole batch");
    view.verify_crc().expect("a validated batch has the CRC of its bytes");
    match all_records(&bytes) {
        Ok(found) => {
            assert_eq!(found.len(), header.record_count as usize, "the record count matches the header");
            assert!((1 << 40..).zip(&found).all(|(offset, record)| record.offset == Offset(offset)), "no gaps");
        }
        Err(RecordError::Decompress(_)) if !decompresses_within_limit(&bytes) => {}
        Err(error) => panic!("a validated batch cannot be read: {error}"),
    }
    let follower_rules =
        ValidationRules { origin: Origin::Coordinator, compression: CompressionPolicy::Producer, ..rules };
    match validate(&bytes, &follower_rules) {
        Ok(_) | Err(InvalidBatch::TooLarge { .. }) => {}
        Err(error) => panic!("a validated batch is rejected: {error}"),
    }
}

/// Any stored batch must be either read or rejected, and compaction must keep exactly the selected records.
fn check_stored(batch: &Bytes, has_valid_crc: bool) {
    let found = all_records(batch);
    let retained = retain_records(batch, MAX_UNCOMPRESSED, |record| record.offset.value() % 2 == 0);
    let (Ok(found), Ok(retained)) = (found, retained) else { return };
    let kept: Vec<Record> = found.into_iter().filter(|record| record.offset.value() % 2 == 0).collect();
    assert_eq!(retained.record_count(), kept.len(), "compaction keeps the selected records");
    let header = BatchHeader::parse(batch).expect("it was parsed before");
    if retained.is_empty() {
        let empty = empty_batch(&header);
        assert!(all_records(&empty).expect("an empty batch can be read").is_empty());
        return;
    }
    let horizon = (header.delete_horizon().is_none() && retained.has_tombstones()).then_some(HORIZON);
    let rewritten = retained.into_batch(horizon);
    if has_valid_crc || horizon.is_some() {
        assert_eq!(all_records(&rewritten).expect("a rewritten batch can be read"), kept, "kept records are unchanged");
    }
}

fn all_records(batch: &Bytes) -> Result<Vec<Record>, RecordError> {
    records(batch, MAX_UNCOMPRESSED)?.collect()
}

fn decompresses_within_limit(batch: &Bytes) -> bool {
    let Ok(header) = BatchHeader::parse(batch) else { return false };
    let Some(codec) = header.compression() else { return false };
    codec.decompress(&batch.slice(HEADER_SIZE..), MAX_UNCOMPRESSED).is_ok()
}
