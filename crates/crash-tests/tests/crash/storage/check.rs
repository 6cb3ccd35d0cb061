//! Compares a log with its model.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_protocol::batch::batches;
use vltava_replication::{ProducerBatch, ProducerStates};
use vltava_storage::{LoadedLog, Log, LogReader, ReadLimits, StorageError};
use vltava_types::{Offset, TimestampMs};

use crate::storage::model::{Allowed, Batch, Cleaning, Model};

pub fn everything() -> ReadLimits {
    ReadLimits { max_bytes: usize::MAX >> 1, end_offset: Offset(i64::MAX), at_least_one_batch: true }
}

/// Reads all bytes from `offset` to the log end. The read verifies every CRC.
fn read_all(reader: &LogReader, mut offset: Offset) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let read = reader.read(offset, everything()).expect("readable");
        let Some(last) = batches(&read).last() else { return bytes };
        offset = last.expect("reads return whole batches").header.next_offset();
        bytes.extend_from_slice(&read);
    }
}

/// Checks that a recovered log is in one of the allowed states. Returns the model of that state.
pub fn check_recovered(log: &Log, allowed: &Allowed) -> Model {
    let start = log.log_start_offset().value();
    let end = log.log_end_offset().value();
    let mut model = allowed.model.clone();
    if allowed.may_be_empty && start == end {
        // The log may still have the producer state of earlier batches.
        let batches = std::mem::take(&mut model.batches);
        let checkpointed_high_watermark = model.checkpointed_high_watermark;
        model.reset(start);
        // This was not a deliberate reset, so the checkpoint was not lowered.
        model.checkpointed_high_watermark = checkpointed_high_watermark;
        model.batches = batches.into_iter().filter(|batch| batch.end() <= start).collect();
    } else {
        assert!(end >= allowed.min_end, "durable below {}, but the log is {start}..{end}", allowed.min_end);
        assert!(end <= model.end.max(allowed.starts.1), "nothing was appended up to {end}");
        assert!(start >= allowed.starts.0, "the start {start} is below {:?}", allowed.starts);
        assert!(start <= allowed.starts.1, "the start {start} is beyond {:?}", allowed.starts);
        model.batches.retain(|batch| batch.base() < end);
        assert!(model.batches.last().is_none_or(|batch| batch.end() <= end), "the log ends inside a batch");
        (model.start, model.end) = (start, end);
        model.durable_start = model.durable_start.min(start);
    }
    model.durable_end = end;
    let sees_cleaned = model.between(start, end).any(|batch| batch.may_be_cleaned);
    if allowed.cleaned_by.is_some() || sees_cleaned {
        let cleaning = allowed.cleaned_by.unwrap_or(Cleaning { end: i64::MAX, now: i64::MAX });
        apply_compaction(log, &mut model, cleaning);
    }
    model.update_sequences();
    assert_eq!(log.recovery_point().value(), end, "recovery must flush everything that it keeps");
    check(log, &model);
    model
}

/// Checks that the result of a compaction is valid, and updates the model to it.
pub fn apply_compaction(log: &Log, model: &mut Model, cleaning: Cleaning) {
    let start = model.start;
    let end = model.end;
    let read = read_all(&log.reader(), log.log_start_offset());
    let mut found: BTreeMap<i64, Batch> = batches(&read)
        .map(|batch| Batch::of(Bytes::copy_from_slice(batch.expect("whole batches").bytes)))
        .map(|batch| (batch.base(), batch))
        .collect();
    let held: Vec<&Batch> = model.between(start, end).collect();
    for batch in found.values() {
        let before = held.iter().find(|before| before.base() == batch.base()).expect("compaction creates no batch");
        check_cleaned_batch(before, batch, cleaning);
    }
    // Skip this if batches below the log start were compacted, because the superseding records may be gone.
    if !held.iter().any(|batch| batch.may_be_cleaned) {
        let after: Vec<&Batch> = found.values().collect();
        check_removed_records(&held, &after, cleaning);
    }
    let ends: Vec<i64> = held.iter().map(|batch| batch.end()).collect();
    assert_eq!(found.values().next_back().map(Batch::end), ends.last().copied(), "compaction must keep the last batch");
    model.was_compacted = true;
    model.batches.retain_mut(|batch| {
        if batch.end() <= start {
            batch.may_be_cleaned = true;
            return true;
        }
        match found.remove(&batch.base()) {
            Some(cleaned) => *batch = cleaned,
            None => return batch.base() >= end,
        }
        true
    });
}

/// Compaction preserves a batch's offsets, epoch and producer, and leaves the remaining records unchanged.
fn check_cleaned_batch(before: &Batch, after: &Batch, cleaning: Cleaning) {
    let place = |batch: &Batch| {
        let header = &batch.header;
        let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
        (header.base_offset, header.last_offset(), header.partition_leader_epoch, producer)
    };
    assert_eq!(place(before), place(after));
    assert!(
        before.base() < cleaning.end || before.bytes == after.bytes,
        "batch {} is outside the cleaned range",
        before.base()
    );
    for record in &after.records {
        assert!(before.records.contains(record), "{record:?} was never written");
    }
}

/// Compaction keeps the last record of each key, unless it is a tombstone past its delete horizon.
fn check_removed_records(before: &[&Batch], after: &[&Batch], cleaning: Cleaning) {
    let kept: BTreeSet<i64> =
        after.iter().flat_map(|batch| &batch.records).map(|record| record.offset.value()).collect();
    for batch in before {
        let is_past_horizon = batch.header.delete_horizon().is_some_and(|horizon| horizon.value() <= cleaning.now);
        for record in batch.records.iter().filter(|record| !kept.contains(&record.offset.value())) {
            let offset = record.offset.value();
            assert!(offset < cleaning.end, "offset {offset} is outside the cleaned range");
            let mut later = before.iter().flat_map(|batch| &batch.records).filter(|later| later.key == record.key);
            let is_superseded = later.any(|later| later.offset > record.offset && later.offset.value() < cleaning.end);
            let is_old_tombstone = record.value.is_none() && is_past_horizon;
            assert!(is_superseded || is_old_tombstone, "the last record of its key is gone: {record:?}");
        }
    }
    assert_eq!(values(before), values(after), "compaction changed the value of a key");
}

/// The latest value of each key, as a consumer of the whole log sees it.
fn values(batches: &[&Batch]) -> BTreeMap<Bytes, Bytes> {
    let mut values = BTreeMap::new();
    for record in batches.iter().flat_map(|batch| &batch.records) {
        let key = record.key.clone().unwrap_or_default();
        match &record.value {
            Some(value) => _ = values.insert(key, value.clone()),
            None => _ = values.remove(&key),
        }
    }
    values
}

/// Checks that the log matches the model byte for byte, through every kind of lookup.
pub fn check(log: &Log, model: &Model) {
    assert_eq!((log.log_start_offset().value(), log.log_end_offset().value()), (model.start, model.end));
    assert!((log.log_start_offset()..=log.log_end_offset()).contains(&log.recovery_point()));
    let reader = log.reader();
    let held: Vec<&Batch> = model.between(model.start, model.end).collect();
    let expected: Vec<u8> = held.iter().flat_map(|batch| batch.bytes.iter().copied()).collect();
    let read = read_all(&reader, log.log_start_offset());
    assert!(read == expected, "the log holds {}, expected {}", show(&read), show(&expected));
    check_lookups(&reader, &held, model);
    check_epochs(log, &held, model);
    check_producers(log.producers(), &held, model);
}

/// Checks a log that was recovered with a corrupt batch. Recovery must report any truncation, unless an earlier
/// recovery truncated the log and then lost power. Corruption that remains must be detected on read.
pub fn check_corrupt_recovery(
    loaded: &LoadedLog,
    allowed: &Allowed,
    corrupt_batch: (i64, i64),
    is_first_start: bool,
) -> Result<(), StorageError> {
    let log = &loaded.log;
    let report = &loaded.recovery;
    let start = log.log_start_offset().value();
    let end = log.log_end_offset().value();
    if end < allowed.min_end {
        assert!(
            end <= corrupt_batch.0 || start == end,
            "intact batches up to {} were truncated at {end}",
            allowed.min_end
        );
        assert!(report.bytes_cut > 0 || !is_first_start, "the truncation was not reported: {report:?}");
        for name in ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
            let checkpoint = vltava_storage::OffsetCheckpoint::open(loaded.log_dir.path().join(name))?;
            let known = checkpoint.get(&loaded.partition).unwrap_or_default().value();
            assert!(known <= end || report.lost_below.is_some(), "the loss below {known} was not reported: {report:?}");
        }
    }
    let model = Model { start, end, ..allowed.model.clone() };
    // The page cache may hide the corruption until the scrub reads from disk.
    check_corrupt_reads(log, &model, corrupt_batch, false)?;
    check_scrub(log, end, corrupt_batch)
}

/// Every read must return the written bytes or a corruption error. A read of the corrupt batch from disk must return
/// the error.
pub fn check_corrupt_reads(
    log: &Log,
    model: &Model,
    corrupt_batch: (i64, i64),
    is_read_from_disk: bool,
) -> Result<(), StorageError> {
    let reader = log.reader();
    for batch in model.between(model.start, model.end) {
        for offset in [batch.base().max(model.start), batch.end() - 1] {
            match reader.read(Offset(offset), ReadLimits { max_bytes: 1, ..everything() }) {
                Ok(read) => {
                    let is_same = read == batch.bytes || batch.may_be_cleaned;
                    assert!(is_same, "offset {offset} leads to {}", show(&read));
                    assert!(batch.base() != corrupt_batch.0 || !is_read_from_disk, "a corrupt batch was served");
                }
                Err(StorageError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// A scrub must find the corrupt batch if, and only if, it is in a closed segment.
pub fn check_scrub(log: &Log, committed: i64, corrupt_batch: (i64, i64)) -> Result<(), StorageError> {
    let segments = log.segments();
    let is_readable =
        corrupt_batch.0 < log.log_end_offset().value() && segments[0].base_offset.value() <= corrupt_batch.0;
    let next = segments.iter().find(|segment| segment.base_offset.value() > corrupt_batch.0);
    let is_closed = next.is_some_and(|next| next.base_offset.value() <= committed.min(log.recovery_point().value()));
    let mut is_found = false;
    for mut scrub in log.scrub_closed_segments(Offset(committed)) {
        while !scrub.is_done() && !is_found {
            match scrub.advance(500) {
                Ok(_) => {}
                Err(StorageError::Corrupt { .. }) => is_found = true,
                Err(error) => return Err(error),
            }
        }
    }
    assert_eq!(is_found, is_closed && is_readable, "whether the scrub found the corruption");
    Ok(())
}

/// Lookups through the indexes must agree with a linear scan.
fn check_lookups(reader: &LogReader, held: &[&Batch], model: &Model) {
    for batch in held {
        for offset in [batch.base().max(model.start), batch.end() - 1] {
            let read = reader.read(Offset(offset), ReadLimits { max_bytes: 1, ..everything() }).expect("readable");
            assert!(read == batch.bytes, "offset {offset} leads to {}", show(&read));
        }
    }
    let records: Vec<(i64, i64)> = held
        .iter()
        .flat_map(|batch| &batch.records)
        .map(|record| (record.offset.value(), record.timestamp.value()))
        .filter(|(offset, _)| *offset >= model.start)
        .collect();
    let step = (records.len() / 4).max(1);
    for (_, target) in records.iter().copied().step_by(step) {
        let expected = records.iter().copied().find(|(_, timestamp)| *timestamp >= target);
        let found = reader.offset_for_timestamp(TimestampMs(target), Offset(model.end)).expect("readable");
        let found = found.map(|found| (found.offset.value(), found.timestamp.value()));
        assert_eq!(found, expected, "the first record since {target}");
    }
    let largest = records.iter().map(|(_, timestamp)| *timestamp).max();
    let found = reader.max_timestamp().expect("readable").map(|found| found.timestamp.value());
    // A record below the start may have the largest timestamp of its segment.
    let all_is_readable = model.batches.first().is_none_or(|first| first.base() >= model.start);
    assert!(found == largest || !all_is_readable, "the largest timestamp is {largest:?}, not {found:?}");
}

fn check_epochs(log: &Log, held: &[&Batch], model: &Model) {
    for batch in held {
        let offset = batch.header.base_offset.max(log.log_start_offset());
        assert_eq!(log.epochs().epoch_of(offset), Some(batch.header.partition_leader_epoch), "at {offset}");
    }
    for entry in log.epochs().entries() {
        assert!(entry.start_offset <= log.log_end_offset(), "{entry:?} starts after the log end");
        assert!(entry.epoch.value() <= model.epoch, "{entry:?} has an unknown epoch");
    }
}

/// Each producer with a batch in the log must have the state of its last batch. Other producers may be known from
/// deleted batches.
fn check_producers(producers: &ProducerStates, held: &[&Batch], model: &Model) {
    let entries = |producers: &ProducerStates| -> BTreeMap<i64, (i32, i64)> {
        let entries =
            producers.snapshot().map(|e| (e.producer_id.value(), (e.last_sequence.value(), e.last_offset.value())));
        entries.collect()
    };
    let replayed = |batches: &mut dyn Iterator<Item = &Batch>| {
        let mut states = ProducerStates::default();
        batches.filter(|batch| batch.header.has_producer_id()).for_each(|batch| states.apply(&producer_batch(batch)));
        entries(&states)
    };
    let known = entries(producers);
    if model.was_compacted {
        // After a truncation, a snapshot may restore a later batch that compaction has removed.
        for (id, (_, last_offset)) in replayed(&mut held.iter().copied()) {
            assert!(known.get(&id).is_some_and(|(_, known)| *known >= last_offset), "producer {id}");
        }
        return;
    }
    for (id, last) in replayed(&mut held.iter().copied()) {
        assert_eq!(known.get(&id), Some(&last), "producer {id}");
    }
    let ever = replayed(&mut model.batches.iter());
    for (id, last) in known {
        assert_eq!(ever.get(&id), Some(&last), "producer {id} has a state that no batch explains");
    }
}

fn producer_batch(batch: &Batch) -> ProducerBatch {
    let header = &batch.header;
    ProducerBatch {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_sequence: header.last_sequence(),
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        timestamp: header.max_timestamp,
        is_transactional: false,
    }
}

/// Formats the offsets of each batch as `first..end`.
fn show(bytes: &[u8]) -> String {
    let words: Vec<_> = batches(bytes)
        .map(|batch| batch.map_or("?".to_owned(), |b| format!("{}..{}", b.header.base_offset, b.header.next_offset())))
        .collect();
    words.join(" ")
}
