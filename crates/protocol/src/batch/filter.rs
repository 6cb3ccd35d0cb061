//! Removes records from a batch, for log compaction.
//!
//! Retained records keep their offsets, timestamps and bytes. The batch keeps its offset range, producer and sequences.
//! Followers, consumers and producer state therefore see only gaps in the offsets (KIP-98, KIP-534).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use vltava_types::TimestampMs;

use super::builder::{put_varint, put_varlong};
use super::header::{Attributes, BatchError, BatchHeader, HEADER_SIZE, LOG_OVERHEAD, TimestampType, batches};
use super::records::{Record, RecordError, get_varint, get_varlong, known_compression, read_record};
use super::stamp;
use crate::compression::Compression;

/// The records of a batch that [`retain_records`] kept.
#[derive(Debug)]
pub struct RetainedRecords {
    batch: Bytes,
    header: BatchHeader,
    kept: Vec<KeptRecord>,
    /// Whether every record was kept.
    keeps_all: bool,
    has_tombstones: bool,
}

/// A record's uncompressed bytes, including its length prefix.
#[derive(Debug)]
struct KeptRecord {
    bytes: Bytes,
    timestamp: TimestampMs,
}

/// Applies a filter to each record of one complete batch. The batch is decompressed into at most `max_uncompressed`
/// bytes. The caller must check the CRC.
pub fn retain_records(
    batch: &Bytes,
    max_uncompressed: usize,
    mut keep: impl FnMut(&Record) -> bool,
) -> Result<RetainedRecords, RecordError> {
    let header = BatchHeader::parse(batch)?;
    if batch.len() < header.size() {
        return Err(BatchError::Incomplete { needed: header.size(), available: batch.len() }.into());
    }
    let count =
        usize::try_from(header.record_count).map_err(|_| RecordError::NegativeCount { count: header.record_count })?;
    let compression = known_compression(&header)?;
    let body = batch.slice(HEADER_SIZE..header.size());
    // A batch without records has no body, whatever its codec.
    let mut rest = if count == 0 { body } else { compression.decompress(&body, max_uncompressed)? };
    let mut retained = RetainedRecords {
        batch: batch.slice(..header.size()),
        header,
        kept: Vec::new(),
        keeps_all: true,
        has_tombstones: false,
    };
    for index in 0..count {
        let before = rest.clone();
        let record = read_record(&header, &mut rest, index)?;
        if keep(&record) {
            retained.has_tombstones |= record.value.is_none();
            let bytes = before.slice(..before.len() - rest.len());
            retained.kept.push(KeptRecord { bytes, timestamp: record.timestamp });
        } else {
            retained.keeps_all = false;
        }
    }
    if rest.has_remaining() {
        return Err(RecordError::TrailingBytes { count: header.record_count });
    }
    Ok(retained)
}

impl RetainedRecords {
    /// Whether no record was kept, or the batch had none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    /// Whether a record that is kept has no value.
    #[must_use]
    pub const fn has_tombstones(&self) -> bool {
        self.has_tombstones
    }

    #[must_use]
    pub const fn record_count(&self) -> usize {
        self.kept.len()
    }

    /// Builds the batch of the retained records. Returns the original bytes if nothing changes.
    ///
    /// `delete_horizon` is the time after which the batch's tombstones or marker may be removed. It replaces the base
    /// timestamp, so the records' timestamp deltas are rewritten relative to it. `None` keeps any existing horizon.
    ///
    /// # Panics
    /// If no record was kept. Use [`empty_batch`] for that case.
    #[must_use]
    pub fn into_batch(self, delete_horizon: Option<TimestampMs>) -> Bytes {
        assert!(!self.is_empty(), "use empty_batch for a batch without records");
        if self.keeps_all && delete_horizon.is_none() {
            return self.batch;
        }
        let mut header = self.header;
        let mut body = BytesMut::new();
        for record in &self.kept {
            match delete_horizon {
                // With LogAppendTime only the header's timestamp counts, so the deltas need no rewrite.
                Some(horizon) if header.timestamp_type() == TimestampType::CreateTime => {
                    put_with_timestamp_delta(&mut body, &record.bytes, record.timestamp.0.wrapping_sub(horizon.0));
                }
                _ => body.put_slice(&record.bytes),
            }
        }
        let compression = header.compression().expect("the codec was known when the batch was read");
        let body = match compression {
            Compression::None => body.freeze(),
            codec => Bytes::from(codec.compress(None, &body)),
        };
        header.length = i32::try_from(HEADER_SIZE - LOG_OVERHEAD + body.len()).expect("a batch stays far below 2 GiB");
        header.record_count = i32::try_from(self.kept.len()).expect("at most the original record count");
        if header.timestamp_type() == TimestampType::CreateTime {
            let newest = self.kept.iter().map(|record| record.timestamp).max();
            header.max_timestamp = newest.expect("there is a record");
        }
        if let Some(horizon) = delete_horizon {
            header.attributes = header.attributes.with_delete_horizon();
            header.base_timestamp = horizon;
        }
        let mut batch = BytesMut::with_capacity(HEADER_SIZE + body.len());
        batch.put_bytes(0, HEADER_SIZE);
        batch.put_slice(&body);
        stamp::set_header(&mut batch, &header);
        batch.freeze()
    }
}

/// The batch without its records: it keeps the range of offsets and the producer's sequences.
#[must_use]
pub fn empty_batch(header: &BatchHeader) -> Bytes {
    let empty = BatchHeader {
        length: (HEADER_SIZE - LOG_OVERHEAD) as i32,
        attributes: Attributes::new(
            Compression::None,
            header.timestamp_type(),
            header.is_transactional(),
            header.is_control(),
        ),
        base_timestamp: TimestampMs::NONE,
        record_count: 0,
        ..*header
    };
    let mut batch = BytesMut::zeroed(HEADER_SIZE);
    stamp::set_header(&mut batch, &empty);
    batch.freeze()
}

/// Removes the empty batches from a run of complete batches. The last batch always stays, because it gives a consumer
/// its next offset. Copies only if there is something to remove.
#[must_use]
pub fn without_empty_batches(run: Bytes) -> Bytes {
    let kept = || {
        let all = batches(&run).map_while(Result::ok);
        all.filter(|batch| batch.header.record_count > 0 || batch.position + batch.bytes.len() == run.len())
    };
    if kept().map(|batch| batch.bytes.len()).sum::<usize>() == run.len() {
        return run;
    }
    kept().map(|batch| batch.bytes).collect::<Vec<_>>().concat().into()
}

/// Copies a record that was read before, with another timestamp delta.
fn put_with_timestamp_delta(body: &mut BytesMut, record: &Bytes, timestamp_delta: i64) {
    let mut fields = record.clone();
    let read = "the record was read before";
    get_varint(&mut fields).expect(read);
    let attributes = fields.get_i8();
    get_varlong(&mut fields).expect(read);
    let mut start = BytesMut::with_capacity(11);
    start.put_i8(attributes);
    put_varlong(&mut start, timestamp_delta);
    put_varint(body, i32::try_from(start.len() + fields.len()).expect("a record stays far below 2 GiB"));
    body.put_slice(&start);
    body.put_slice(&fields);
}
