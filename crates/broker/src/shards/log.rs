//! Encodes a coordinator's records as batches, and replays them from its log.

use bytes::Bytes;
use vltava_coordinator::{Coordinator, LogRecord};
use vltava_protocol::batch::{self, BatchBuilder, BatchError, BatchHeader, ControlKind, RecordError};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::slice::Slice;

pub(crate) use vltava_replica::coordinator_log::CoordinatorLog;

/// A decision's records are split into batches of at most this size, which is below the default `message.max.bytes`.
const MAX_BATCH_BYTES: usize = 512 * 1024;

/// The limit on the decompressed size of a batch in a coordinator's topic.
const MAX_UNCOMPRESSED_BYTES: usize = 64 * 1024 * 1024;

/// A producer's transaction, in which the records of one decision are written. The log refuses them unless the
/// transaction is open or has been verified.
#[derive(Clone, Copy)]
pub(crate) struct Transaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
}

/// The end of a producer's transaction.
pub(crate) struct Marker {
    pub producer_id: ProducerId,
    pub committed: bool,
    /// Appends the marker under this leader epoch and returns its offset.
    pub append: Box<dyn FnOnce(LeaderEpoch) -> Result<Offset, ErrorCode> + Send>,
}

/// Why a coordinator's state could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("the log cannot be read: {0}")]
    Log(ErrorCode),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// A decision's records as batches, split where one would become too large.
pub(super) fn to_batches(
    records: &[LogRecord],
    transaction: Option<Transaction>,
    timestamp: TimestampMs,
) -> Vec<(Bytes, &[LogRecord])> {
    let mut batches = Vec::new();
    let mut rest = records;
    while !rest.is_empty() {
        let mut builder = BatchBuilder::new();
        if let Some(Transaction { producer_id, producer_epoch }) = transaction {
            builder = builder.producer(producer_id, producer_epoch, Sequence(0)).transactional();
        }
        let mut count = 0;
        for record in rest {
            let size = BatchBuilder::record_size_bound(Some(&record.key), record.value.as_deref(), &[]);
            if count > 0 && builder.uncompressed_size() + size > MAX_BATCH_BYTES {
                break;
            }
            builder.append(timestamp, Some(&record.key), record.value.as_deref(), &[]);
            count += 1;
        }
        let (batch, others) = rest.split_at(count);
        batches.push((builder.build(), batch));
        rest = others;
    }
    batches
}

/// Replays the complete batches in `bytes` from `next_offset` on, and returns the offset of the next read.
///
/// An undecodable record is logged and skipped, so that it does not make the partition's other groups unavailable. An
/// unreadable batch is an error.
pub(super) async fn replay_batches<C: Coordinator>(
    coordinator: &mut C,
    bytes: &Bytes,
    mut next_offset: Offset,
) -> Result<Offset, LoadError> {
    let mut slice = Slice::begin();
    for view in batch::batches(bytes) {
        let view = match view {
            Err(BatchError::Incomplete { .. }) => break,
            view => view?,
        };
        let batch_bytes = bytes.slice(view.position..view.position + view.header.size());
        for record in batch::records(&batch_bytes, MAX_UNCOMPRESSED_BYTES)? {
            let record = record?;
            slice.step().await;
            if record.offset >= next_offset {
                replay_record(coordinator, &view.header, record);
            }
        }
        next_offset = next_offset.max(view.header.next_offset());
    }
    Ok(next_offset)
}

fn replay_record<C: Coordinator>(coordinator: &mut C, header: &BatchHeader, record: batch::Record) {
    let offset = record.offset;
    let record = LogRecord { key: record.key.unwrap_or_default(), value: record.value };
    if header.is_control() {
        if let Some(kind @ (ControlKind::Commit | ControlKind::Abort)) = ControlKind::from_key(&record.key) {
            coordinator.replay_marker(header.producer_id, kind == ControlKind::Commit);
        }
    } else if let Err(error) = replay(coordinator, header.is_transactional().then_some(header.producer_id), &record) {
        tracing::error!(%offset, "skipped an undecodable record in a coordinator's log: {error}");
    }
}

/// Replays a data record, as part of a producer's transaction if one is given.
pub(super) fn replay<C: Coordinator>(
    coordinator: &mut C,
    producer_id: Option<ProducerId>,
    record: &LogRecord,
) -> Result<(), vltava_coordinator::records::RecordError> {
    match producer_id {
        Some(producer_id) => coordinator.replay_transactional(producer_id, record),
        None => coordinator.replay(record),
    }
}
