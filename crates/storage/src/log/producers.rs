//! Applies the batches of a log to its producer state.

use vltava_protocol::batch::{BatchHeader, ControlKind, records};
use vltava_replication::{ProducerBatch, ProducerStates, TransactionMarker};

use crate::AbortedTransaction;

/// Applies one batch to the producer state. `batch` holds its bytes, which are needed only for control batches. Returns
/// the transaction that it aborts, if any.
pub(crate) fn replay_producer(
    producers: &mut ProducerStates,
    header: &BatchHeader,
    batch: &[u8],
) -> Option<AbortedTransaction> {
    if !header.has_producer_id() {
        return None;
    }
    if header.is_control() {
        return replay_marker(producers, header, batch);
    }
    producers.apply(&ProducerBatch {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_sequence: header.last_sequence(),
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        timestamp: header.max_timestamp,
        is_transactional: header.is_transactional(),
    });
    None
}

fn replay_marker(producers: &mut ProducerStates, header: &BatchHeader, batch: &[u8]) -> Option<AbortedTransaction> {
    // Compaction leaves an empty batch in place of a marker that holds its producer's epoch.
    let (is_abort, coordinator_epoch) = if header.record_count == 0 { (false, -1) } else { read_marker(batch)? };
    let ended = producers.apply_marker(&TransactionMarker {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        coordinator_epoch,
        offset: header.last_offset(),
        timestamp: header.max_timestamp,
    })?;
    is_abort.then(|| AbortedTransaction {
        first_offset: ended.first_offset,
        last_offset: ended.last_offset,
        producer_id: ended.producer_id,
        last_stable_offset: producers.open_transactions().next().map_or(header.next_offset(), |(first, _)| first),
    })
}

/// Whether a transaction marker aborts, and its coordinator epoch: the value is a version (i16) and the epoch (i32).
/// `None` for other control records.
fn read_marker(batch: &[u8]) -> Option<(bool, i32)> {
    const MAX_MARKER_BYTES: usize = 1024;
    let mut records = records(&bytes::Bytes::copy_from_slice(batch), MAX_MARKER_BYTES).ok()?;
    let record = records.next()?.ok()?;
    let is_abort = match ControlKind::from_key(&record.key?)? {
        ControlKind::Abort => true,
        ControlKind::Commit => false,
        ControlKind::Other(_) => return None,
    };
    let value = record.value?;
    Some((is_abort, i32::from_be_bytes(value.get(2..6)?.try_into().expect("four bytes"))))
}
