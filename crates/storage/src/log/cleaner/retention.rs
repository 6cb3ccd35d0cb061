//! Decides which batches and records of a compacted log are retained. Performs no I/O.

use std::collections::BTreeMap;

use vltava_protocol::batch::BatchHeader;
use vltava_replication::LastRecord;
use vltava_types::{Offset, ProducerId, TimestampMs, mutation};

/// What to do with a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordsFate {
    /// Keep the records that are the latest of their key: see [`is_retained`].
    ByKey,
    /// Keep a marker unchanged.
    KeepAll,
    /// Remove aborted data, or a marker that is no longer needed.
    DropAll,
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchFate {
    pub records: RecordsFate,
    /// Whether to keep the batch as an empty batch if all its records are removed.
    pub stays_empty: bool,
    /// A marker without data gets a delete horizon (KIP-534), as a batch with tombstones does.
    pub needs_horizon: bool,
}

/// The facts about a batch that its header does not contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchContext {
    /// Aborted data, or a marker without data left, according to [`super::transactions::CleanedTransactions`].
    pub is_discardable: bool,
    /// The batch is kept, empty if necessary, because it is the last one:
    /// - of a group of segments. Recovery uses it to find the segments that the cleaned one replaces, and readers use
    ///   it to advance to the end of the group. Kafka keeps the last batch of a pass in the same way.
    /// - or of its leader epoch. A replica that fetches the log later learns from it that the epoch existed, and where
    ///   it ended. Otherwise that replica, once elected, would make its followers truncate their records of that epoch
    ///   (KIP-101).
    pub is_last: bool,
    /// Every replica has stored it.
    pub is_replicated: bool,
    pub now: TimestampMs,
}

impl BatchContext {
    /// Whether the batch's tombstones or marker may be removed: consumers have had `delete.retention.ms` to read them,
    /// and every replica has stored them.
    #[must_use]
    pub fn is_past_horizon(&self, batch: &BatchHeader) -> bool {
        let is_over = |horizon| horizon <= self.now || mutation::is_off("tombstone-time");
        (self.is_replicated || mutation::is_off("tombstone-replicas")) && batch.delete_horizon().is_some_and(is_over)
    }
}

/// Decides what to do with a batch, from its header alone. `producers` holds the last record of each known producer.
/// Those batches are kept, because sequence numbers and producer epochs are rebuilt from them (KIP-98).
#[must_use]
pub fn batch_fate(
    batch: &BatchHeader,
    context: BatchContext,
    producers: &BTreeMap<ProducerId, LastRecord>,
) -> BatchFate {
    let is_past_horizon = context.is_past_horizon(batch);
    let records = match (batch.is_control(), context.is_discardable) {
        (true, true) if is_past_horizon => RecordsFate::DropAll,
        (true, _) => RecordsFate::KeepAll,
        (false, true) => RecordsFate::DropAll,
        (false, false) => RecordsFate::ByKey,
    };
    let is_last_of_producer = producers.get(&batch.producer_id).is_some_and(|last| match last.last_data_offset {
        Some(offset) => batch.last_offset() == offset,
        // The producer has written only a marker in its current epoch. That marker fences older epochs.
        None => batch.is_control() && batch.producer_epoch == last.producer_epoch,
    });
    BatchFate {
        records,
        stays_empty: context.is_last || (batch.has_producer_id() && is_last_of_producer),
        needs_horizon: batch.is_control() && context.is_discardable,
    }
}

/// The properties of a record that [`is_retained`] depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFacts {
    pub offset: Offset,
    pub has_key: bool,
    /// False for a tombstone.
    pub has_value: bool,
    /// The latest offset of its key in the mapped section.
    pub latest_of_key: Option<Offset>,
}

/// Whether a record is retained. `mapped_end` is the end of the mapped section. `is_past_horizon` refers to the
/// record's batch.
#[must_use]
pub fn is_retained(record: &RecordFacts, mapped_end: Offset, is_past_horizon: bool) -> bool {
    if record.offset >= mapped_end {
        return true;
    }
    if !record.has_key {
        // A record without a key was written before the topic became compacted.
        return false;
    }
    let is_latest = record.latest_of_key.is_none_or(|latest| latest <= record.offset);
    is_latest && (record.has_value || !is_past_horizon)
}

/// The delete horizon to set on a rewritten batch. Its tombstones or marker may be removed `delete.retention.ms` after
/// their first cleaning. `None` if the batch needs no horizon, or already has one.
#[must_use]
pub fn new_delete_horizon(
    batch: &BatchHeader,
    has_tombstones: bool,
    fate: BatchFate,
    delete_retention_ms: i64,
    now: TimestampMs,
) -> Option<TimestampMs> {
    let is_needed = (has_tombstones || fate.needs_horizon) && batch.delete_horizon().is_none();
    is_needed.then(|| TimestampMs(now.value().saturating_add(delete_retention_ms)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use vltava_protocol::batch::{BatchBuilder, BatchHeader, ControlKind, retain_records};
    use vltava_replication::LastRecord;
    use vltava_types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::{BatchContext, RecordFacts, RecordsFate, batch_fate, is_retained, new_delete_horizon};

    const NOW: TimestampMs = TimestampMs(5_000);
    const PLAIN: BatchContext = BatchContext { is_discardable: false, is_last: false, is_replicated: true, now: NOW };

    fn batch(kind: Option<ControlKind>, horizon: Option<i64>) -> BatchHeader {
        let builder =
            BatchBuilder::new().base_offset(Offset(20)).producer(ProducerId(7), ProducerEpoch(3), Sequence(0));
        let bytes = match kind {
            Some(kind) => {
                let mut builder = builder.transactional().control();
                builder.append_control(TimestampMs(1), kind, &[0; 6]);
                builder.build()
            }
            None => {
                let mut builder = builder;
                builder.append(TimestampMs(1), Some(b"k"), None, &[]);
                builder.build()
            }
        };
        let kept = retain_records(&bytes, 1024, |_| true).expect("readable");
        BatchHeader::parse(&kept.into_batch(horizon.map(TimestampMs))).expect("a header")
    }

    fn fate_of(kind: Option<ControlKind>, horizon: Option<i64>, context: BatchContext) -> RecordsFate {
        batch_fate(&batch(kind, horizon), context, &BTreeMap::new()).records
    }

    #[test]
    fn data_is_retained_by_key_unless_aborted() {
        assert_eq!(fate_of(None, None, PLAIN), RecordsFate::ByKey);
        assert_eq!(fate_of(None, None, BatchContext { is_discardable: true, ..PLAIN }), RecordsFate::DropAll);
    }

    #[test]
    fn a_marker_stays_until_its_data_is_gone_and_its_horizon_has_passed() {
        let marker = Some(ControlKind::Commit);
        let discardable = BatchContext { is_discardable: true, ..PLAIN };
        assert_eq!(fate_of(marker, None, PLAIN), RecordsFate::KeepAll);
        assert_eq!(fate_of(marker, Some(1), PLAIN), RecordsFate::KeepAll);
        assert_eq!(fate_of(marker, None, discardable), RecordsFate::KeepAll);
        assert_eq!(fate_of(marker, Some(5_001), discardable), RecordsFate::KeepAll);
        assert_eq!(fate_of(marker, Some(5_000), discardable), RecordsFate::DropAll);
        let is_missed = BatchContext { is_replicated: false, ..discardable };
        assert_eq!(fate_of(marker, Some(5_000), is_missed), RecordsFate::KeepAll);
    }

    #[test]
    fn horizon_passes_only_after_its_time_and_full_replication() {
        let is_past =
            |horizon, is_replicated| BatchContext { is_replicated, ..PLAIN }.is_past_horizon(&batch(None, horizon));
        assert!(!is_past(None, true));
        assert!(!is_past(Some(5_001), true));
        assert!(is_past(Some(5_000), true));
        assert!(!is_past(Some(5_000), false));
    }

    #[test]
    fn a_marker_without_data_gets_its_horizon_once() {
        let horizon = |kind, old, context| {
            let batch = batch(kind, old);
            let fate = batch_fate(&batch, context, &BTreeMap::new());
            new_delete_horizon(&batch, false, fate, 100, NOW).map(TimestampMs::value)
        };
        let marker = Some(ControlKind::Abort);
        let discardable = BatchContext { is_discardable: true, ..PLAIN };
        assert_eq!(horizon(marker, None, discardable), Some(5_100));
        assert_eq!(horizon(marker, Some(5_050), discardable), None);
        assert_eq!(horizon(marker, None, PLAIN), None);
        assert_eq!(horizon(None, None, discardable), None);
    }

    #[test]
    fn tombstones_get_their_horizon_once() {
        let horizon = |old, has_tombstones| {
            let batch = batch(None, old);
            let fate = batch_fate(&batch, PLAIN, &BTreeMap::new());
            new_delete_horizon(&batch, has_tombstones, fate, 100, NOW).map(TimestampMs::value)
        };
        assert_eq!(horizon(None, true), Some(5_100));
        assert_eq!(horizon(Some(5_050), true), None);
        assert_eq!(horizon(None, false), None);
    }

    #[test]
    fn last_batch_of_a_known_producer_is_kept() {
        let stays = |kind, last: Option<LastRecord>, context| {
            let producers = last.map(|last| (ProducerId(7), last)).into_iter().collect();
            batch_fate(&batch(kind, None), context, &producers).stays_empty
        };
        let last = |offset: Option<i64>, epoch| {
            Some(LastRecord { last_data_offset: offset.map(Offset), producer_epoch: ProducerEpoch(epoch) })
        };
        assert!(stays(None, last(Some(20), 3), PLAIN));
        assert!(!stays(None, last(Some(21), 3), PLAIN), "a later batch has the sequence");
        assert!(!stays(None, last(None, 3), PLAIN), "the marker has the epoch");
        assert!(!stays(None, None, PLAIN), "the producer has expired");
        assert!(stays(Some(ControlKind::Abort), last(None, 3), PLAIN));
        assert!(!stays(Some(ControlKind::Abort), last(None, 4), PLAIN), "another marker has the epoch");
        assert!(stays(None, None, BatchContext { is_last: true, ..PLAIN }));
    }

    #[test]
    fn only_the_latest_record_of_a_key_stays() {
        let is_retained = |has_key, has_value, latest: Option<i64>, is_past_horizon| {
            let record = RecordFacts { offset: Offset(20), has_key, has_value, latest_of_key: latest.map(Offset) };
            is_retained(&record, Offset(100), is_past_horizon)
        };
        assert!(is_retained(true, true, None, false), "the key is not in the dirty section");
        assert!(is_retained(true, true, Some(20), true));
        assert!(is_retained(true, true, Some(19), false), "the latest mapped offset is lower");
        assert!(!is_retained(true, true, Some(21), false));
        assert!(!is_retained(false, true, None, false));
        // Tombstones.
        assert!(is_retained(true, false, Some(20), false));
        assert!(!is_retained(true, false, Some(20), true));
        assert!(!is_retained(true, false, Some(21), false));
    }

    #[test]
    fn records_past_the_mapped_section_are_always_retained() {
        let record = RecordFacts { offset: Offset(20), has_key: false, has_value: false, latest_of_key: None };
        assert!(is_retained(&record, Offset(20), true));
        assert!(!is_retained(&record, Offset(21), true));
    }
}
