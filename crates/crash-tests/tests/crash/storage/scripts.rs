//! Fixed regression histories, derived from failures of the random ones. Each runs on many disk seeds.

mod checkpoints;
mod completeness;
mod interrupted_starts;
mod journaling;
mod returning;
mod setting_aside;
mod snapshots;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use vltava_host::disk::{Faults, SimDisk, SyncSite};
use vltava_host::fs;
use vltava_protocol::batch::{BatchBuilder, batches, records};
use vltava_storage::{
    CleanerOptions, CleaningError, CleaningStep, LoadedLog, Log, LogConfig, LogDir, OffsetMapLimits, PartitionName,
    ReadLimits, RecoveryReport, StorageError, cleanable_range,
};
use vltava_types::{
    BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId,
};

/// The number of disk seeds. Each lets different unsynced changes survive a crash.
const DISKS: u64 = 200;

const DIRECTORY: &str = "/disk/data";

/// The scripts that `syncs.rs` runs with a sync disabled.
pub const ALL: &[fn()] = &[
    data_removed_by_recovery_stays_gone_after_a_clean_shutdown,
    data_lost_by_a_failed_flush_is_not_trusted_after_a_restart,
    recovery_flushes_records_from_the_page_cache,
    a_start_after_a_clean_shutdown_scans_nothing,
    lookups_are_correct_after_a_torn_index,
    lookups_are_correct_after_a_torn_index_rebuild,
    truncating_a_corrupt_batch_leaves_no_unreported_gap,
    a_corrupt_log_stays_corrupt_until_its_reset_completes,
    an_interrupted_compaction_swap_keeps_the_last_record_of_each_key,
    truncated_records_never_replace_later_appends,
    a_producer_is_known_after_its_records_are_deleted,
    a_move_leaves_one_log_whenever_the_power_fails,
    returning::the_identity_of_a_directory_survives_a_power_loss,
    setting_aside::a_diverged_tail_is_durable_once_it_is_set_aside,
    setting_aside::batches_after_a_cut_survive_a_power_loss,
    setting_aside::journal_entries_without_a_segment_survive_a_power_loss,
    snapshots::a_power_loss_during_a_snapshot_or_a_close_loses_no_abort,
    snapshots::a_snapshot_does_not_reopen_a_transaction_whose_marker_was_compacted,
    snapshots::closed_logs_survive_a_power_loss_unchanged,
    checkpoints::a_truncation_keeps_the_log_start_offsets_of_other_logs,
    checkpoints::a_move_keeps_the_recovery_points_of_other_logs,
    completeness::replacing_a_lost_log_keeps_other_losses_detectable,
    completeness::a_power_loss_without_the_flushed_marker_leaves_logs_possibly_incomplete,
    completeness::a_truncated_log_stays_possibly_incomplete_across_restarts,
    journaling::a_commit_survives_a_loss_of_power_during_its_replay,
    journaling::a_commit_survives_a_checkpoint_and_a_clean_shutdown,
    journaling::a_truncated_commit_is_not_replayed,
    journaling::a_log_whose_deletion_is_interrupted_is_complete_or_gone,
    journaling::a_log_of_a_batch_survives_a_power_loss_after_the_sync,
    journaling::a_log_of_a_batch_keeps_its_topic_id_even_if_the_process_ends_before_the_sync,
    interrupted_starts::a_power_loss_during_a_start_changes_no_verdict,
];

thread_local! {
    static RECORDER: RefCell<SyncRecorder> = RefCell::default();
}

/// The sync sites that this thread's disks have recorded, and the one to disable.
#[derive(Default)]
struct SyncRecorder {
    last: Option<SimDisk>,
    seen: BTreeSet<SyncSite>,
    disabled: Option<SyncSite>,
}

fn mount(seed: u64) -> SimDisk {
    let disk = SimDisk::mount("/disk", seed);
    RECORDER.with_borrow_mut(|recorder| {
        disk.record_sync_sites();
        recorder.disabled.iter().for_each(|site| disk.disable_sync_site(site.clone()));
        let before = recorder.last.replace(disk.clone());
        recorder.seen.extend(before.iter().flat_map(SimDisk::sync_sites));
    });
    disk
}

/// Runs a script and returns its sync sites.
pub fn sites(script: fn()) -> BTreeSet<SyncSite> {
    RECORDER.take();
    script();
    let SyncRecorder { last, seen, .. } = RECORDER.take();
    seen.into_iter().chain(last.iter().flat_map(SimDisk::sync_sites)).collect()
}

/// Runs a script with one sync site disabled, and returns whether it fails.
pub fn fails_without(script: fn(), site: &SyncSite) -> bool {
    RECORDER.with_borrow_mut(|recorder| recorder.disabled = Some(site.clone()));
    let outcome = std::panic::catch_unwind(script);
    RECORDER.with_borrow_mut(|recorder| recorder.disabled = None);
    outcome.is_err()
}

fn name() -> PartitionName {
    PartitionName::new("orders", PartitionIndex(0))
}

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 600, index_interval_bytes: 100, retention_ms: -1, ..LogConfig::default() })
}

fn open() -> Arc<LogDir> {
    Arc::new(LogDir::open(Path::new(DIRECTORY)).expect("the disk works"))
}

fn create(log_dir: &LogDir) -> Log {
    log_dir.create(&name(), TopicId::from_random([1; 16]), config()).expect("created")
}

/// A batch of one record.
fn batch(base_offset: i64) -> Bytes {
    batch_of(base_offset, 1000, 100)
}

fn batch_of(base_offset: i64, timestamp: i64, size: usize) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(Offset(base_offset)).leader_epoch(LeaderEpoch(0));
    builder.append(TimestampMs(timestamp), None, Some(&vec![b'a'; size]), &[]);
    builder.build()
}

fn append(log: &mut Log) -> Result<(), StorageError> {
    log.append_as_leader(&batch(log.log_end_offset().value())).map(drop)
}

/// Restarts the process and loads the log. Recovery runs unless there is a clean shutdown marker.
fn load(disk: &SimDisk) -> (Arc<LogDir>, LoadedLog) {
    disk.end_process();
    disk.restore_power();
    try_load().expect("loaded")
}

fn try_load() -> Result<(Arc<LogDir>, LoadedLog), StorageError> {
    let log_dir = Arc::new(LogDir::open(Path::new(DIRECTORY))?);
    let is_clean = log_dir.take_clean_shutdown_marker()?.is_some();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    let (mut loaded, failures) = runtime.block_on(log_dir.load(1, is_clean, |_| config()))?;
    // A disk without power may appear to have no log.
    match failures.into_iter().next() {
        Some(failure) => Err(failure.error),
        None if loaded.is_empty() => Err(StorageError::Foreign { path: DIRECTORY.into(), reason: "no log".to_owned() }),
        None => Ok((log_dir, loaded.remove(0))),
    }
}

fn close(log_dir: &LogDir, log: &mut Log) {
    log.close().expect("closed");
    log_dir.write_clean_shutdown_marker(BrokerEpoch(1)).expect("written");
}

/// A start after a clean shutdown trusts the files that it finds. Everything that an earlier recovery removed or did
/// not see must therefore be durably gone before the marker is written.
#[test]
fn data_removed_by_recovery_stays_gone_after_a_clean_shutdown() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        for _ in 0..4 {
            append(&mut log).expect("appended");
        }
        assert!(log.segments().len() > 1);
        drop(log);
        disk.lose_power();
        let (log_dir, mut loaded) = load(&disk);
        let end = loaded.log.log_end_offset();
        close(&log_dir, &mut loaded.log);
        drop(loaded);
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), end, "disk {seed}");
    }
}

#[test]
fn a_rolled_back_append_stays_gone_after_a_clean_shutdown() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        append(&mut log).expect("appended");
        log.flush().expect("flushed");
        let point = log.recovery_checkpoint().expect("never checkpointed");
        log_dir.checkpoint_recovery_points([(name(), point)].into()).expect("written");
        // Leave space for only one of two batches.
        let space = fs::space(Path::new(DIRECTORY)).expect("the disk is mounted");
        disk.set_capacity(space.total_bytes - space.available_bytes + batch(0).len() as u64 + 20);
        let two = [batch(1), batch(2)].concat();
        assert!(log.append_as_leader(&two).expect_err("the disk is full").is_full());
        drop(log);
        disk.set_capacity(u64::MAX >> 1);
        // Restart only the process, so the page cache survives.
        let (log_dir, mut loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), Offset(1));
        close(&log_dir, &mut loaded.log);
        drop(loaded);
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), Offset(1), "disk {seed}");
    }
}

/// Recovery reports the unflushed records of a killed process as durable, so it must flush them.
#[test]
fn recovery_flushes_records_from_the_page_cache() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..2).for_each(|_| append(&mut log).expect("appended"));
        drop((log, log_dir));
        let (_, loaded) = load(&disk);
        assert_eq!(loaded.log.recovery_point(), Offset(2));
        drop(loaded);
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), Offset(2), "disk {seed}");
    }
}

#[test]
fn a_start_after_a_clean_shutdown_scans_nothing() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        for offset in 0..4 {
            log.append_as_leader(&batch_of(offset, 1000 + offset, 40)).expect("appended");
        }
        close(&log_dir, &mut log);
        drop((log, log_dir));
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert_eq!(
            (loaded.recovery, loaded.log.log_end_offset()),
            (RecoveryReport::default(), Offset(4)),
            "disk {seed}"
        );
    }
}

/// Every index entry that the next start trusts must be on disk.
#[test]
fn lookups_are_correct_after_a_torn_index() {
    for seed in 0..DISKS {
        // The power failure is never reached, so a single recovery runs.
        check_torn_rebuild(seed, u64::MAX, None);
    }
}

/// A batch is corrupt, and the power fails during the recovery that handles it.
///
/// Below the recovery point, only the rest of its segment is lost, and the gap is reported. Above it, the log is
/// truncated. If that truncation survived but the later segments reappeared, the gap would go unreported (seed 2991
/// with bit rot).
#[test]
fn truncating_a_corrupt_batch_leaves_no_unreported_gap() {
    for (seed, power_fails_at) in (0..DISKS).flat_map(|seed| (1..32).map(move |change| (seed, change))) {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..8).for_each(|_| append(&mut log).expect("appended"));
        log.flush().expect("flushed");
        assert_eq!(log.segments()[1].base_offset, Offset(3));
        let is_checkpointed = seed % 2 == 0;
        if is_checkpointed {
            checkpoint(&log_dir, &log);
        }
        // Corrupt the third batch's last offset delta, so that it claims eight more offsets.
        let last_offset_delta = 2 * batch(0).len() as u64 + 26;
        let first = log.directory().join(format!("{:020}.log", 0));
        drop(log);
        disk.lose_power();
        disk.restore_power();
        assert!(disk.flip_bit_on_disk(&first, last_offset_delta, 3).expect("the file exists"));
        disk.lose_power();
        disk.restore_power();
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        drop(try_load());
        disk.lose_power();
        let (_, loaded) = load(&disk);
        let found = (loaded.log.log_end_offset(), loaded.recovery.hole_from);
        let expected = if is_checkpointed { (Offset(8), Some(Offset(2))) } else { (Offset(2), None) };
        assert_eq!(found, expected, "disk {seed}, power failure {power_fails_at}");
    }
}

/// The disk has lost the first and the last segment. The checkpoints reveal the loss, but a reset lowers them. A crash
/// during the reset must leave either an empty log or one that is still reported as corrupt.
#[test]
fn a_corrupt_log_stays_corrupt_until_its_reset_completes() {
    let mut seed = 0;
    let mut power_fails_at = 1;
    while seed < 4 {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..8).for_each(|_| append(&mut log).expect("appended"));
        log.flush().expect("flushed");
        checkpoint(&log_dir, &log);
        let directory = log.directory().to_owned();
        let segments = log.segments();
        drop((log, log_dir));
        for lost in [&segments[0], &segments[segments.len() - 1]] {
            fs::remove_file(directory.join(format!("{:020}.log", lost.base_offset.value()))).expect("the file exists");
        }
        fs::sync_dir(&directory).expect("the disk works");
        disk.lose_power();
        let (log_dir, mut loaded) = load(&disk);
        assert!(loaded.recovery.hole_from.is_some());
        // Remove the marker that recovery wrote, as if a reader had found the corruption instead.
        fs::remove_file(directory.join("vltava-begins-anew")).expect("the file exists");
        fs::sync_dir(&directory).expect("the disk works");
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        let is_reset = reset_and_append(&mut loaded.log).is_ok();
        drop((loaded, log_dir));
        disk.lose_power();
        let (_, loaded) = load(&disk);
        let start = loaded.log.log_start_offset();
        let end = loaded.log.log_end_offset();
        let context = format!("disk {seed}, power failure {power_fails_at}: {start}..{end}, {:?}", loaded.recovery);
        let is_new = start == Offset(0) && end <= Offset(1);
        assert!(is_new || loaded.recovery.hole_from.is_some(), "{context}");
        assert!(!is_reset || end == Offset(1) && loaded.recovery.hole_from.is_none(), "{context}");
        // Once the reset completes, later failure points are never reached, so move on to the next seed.
        (seed, power_fails_at) = if is_reset { (seed + 1, 1) } else { (seed, power_fails_at + 1) };
    }
}

fn reset_and_append(log: &mut Log) -> Result<(), StorageError> {
    log.reset()?;
    append(log)?;
    log.flush()
}

/// Indexes only speed up reads, so a log must open without them.
#[test]
fn a_log_opens_on_a_disk_too_full_for_its_indexes() {
    for free_bytes in 0..60 {
        let disk = mount(free_bytes);
        let log_dir = open();
        let mut log = create(&log_dir);
        for offset in 0..4 {
            log.append_as_leader(&batch_of(offset, 1000 + offset, 40)).expect("appended");
        }
        assert_eq!(log.segments().len(), 1);
        let directory = log.directory().to_owned();
        drop(log);
        for suffix in ["index", "timeindex"] {
            fs::write(directory.join(format!("{:020}.{suffix}", 0)), b"").expect("emptied");
        }
        let space = fs::space(Path::new(DIRECTORY)).expect("the disk is mounted");
        disk.set_capacity(space.total_bytes - space.available_bytes + free_bytes);
        let (_, mut loaded) = load(&disk);
        for offset in 0..4 {
            let end = loaded.log.log_end_offset();
            let found = loaded.log.reader().offset_for_timestamp(TimestampMs(1000 + offset), end).expect("readable");
            assert_eq!(found.map(|found| found.offset), Some(Offset(offset)), "{free_bytes} bytes free");
        }
        disk.set_capacity(u64::MAX >> 1);
        append(&mut loaded.log).expect("the disk has space");
    }
}

/// After a failed flush, the page cache holds clean pages that are not on disk. A restarted process must not treat them
/// as durable.
#[test]
fn data_lost_by_a_failed_flush_is_not_trusted_after_a_restart() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        append(&mut log).expect("appended");
        disk.set_faults(Faults { sync_fails_at: Some(1), ..Faults::default() });
        log.flush().expect_err("the disk fails");
        log_dir.mark_failed();
        drop(log);
        let (log_dir, mut loaded) = load(&disk);
        let durable = loaded.log.recovery_point();
        assert_eq!(durable, loaded.log.log_end_offset(), "recovery must flush everything that it keeps");
        close(&log_dir, &mut loaded.log);
        drop(loaded);
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), durable, "disk {seed}");
    }
}

/// Recovery rebuilds indexes below the recovery point, where the next recovery trusts them, and the power fails before
/// they are flushed. An offset index entry may survive without its time index entry, or the reverse. The log could then
/// forget that the record between two entries has the largest timestamp (seed 3513 with a full disk).
#[test]
fn lookups_are_correct_after_a_torn_index_rebuild() {
    use IndexDamage::{Emptied, Removed};
    let damages = [None, Some(Removed("index")), Some(Removed("timeindex")), Some(Emptied("timeindex"))];
    for (seed, damage) in (0..DISKS).flat_map(|seed| damages.map(|damage| (seed, damage))) {
        let has_finished = (1..200).any(|power_fails_at| check_torn_rebuild(seed, power_fails_at, damage));
        assert!(has_finished, "disk {seed}: the power never lasted to the end of the recovery");
    }
}

/// What has happened to the index file with this suffix.
#[derive(Clone, Copy)]
enum IndexDamage {
    Removed(&'static str),
    Emptied(&'static str),
}

/// Returns whether the recovery ended before the power failed.
fn check_torn_rebuild(seed: u64, power_fails_at: u64, damage: Option<IndexDamage>) -> bool {
    /// The record with the largest timestamp. It precedes the last indexed record below the recovery point, where the
    /// next recovery starts to scan. Its time index entry lies in the second sector, so that a torn write can lose it.
    const NEWEST: i64 = 45;
    const FLUSHED: i64 = NEWEST + 2;
    let disk = mount(seed);
    let log_dir = open();
    let one_segment = Arc::new(LogConfig { segment_bytes: 1 << 20, ..LogConfig::clone(&config()) });
    let mut log = log_dir.create(&name(), TopicId::from_random([1; 16]), one_segment).expect("created");
    let append = |log: &mut Log, offset| {
        let timestamp = if offset == NEWEST { 9000 } else { 1000 + offset };
        log.append_as_leader(&batch_of(offset, timestamp, 40)).expect("appended");
    };
    (0..FLUSHED).for_each(|offset| append(&mut log, offset));
    log.flush().expect("flushed");
    let point = log.recovery_checkpoint().expect("never checkpointed");
    log_dir.checkpoint_recovery_points([(name(), point)].into()).expect("written");
    append(&mut log, FLUSHED);
    assert_eq!(log.segments().len(), 1);
    drop(log);
    disk.lose_power();
    disk.restore_power();
    let directory = Path::new(DIRECTORY).join("orders-0");
    let path = |suffix| directory.join(format!("{:020}.{suffix}", 0));
    match damage {
        Some(IndexDamage::Removed(suffix)) => fs::remove_file(path(suffix)).expect("the file exists"),
        Some(IndexDamage::Emptied(suffix)) => fs::write_atomically(&path(suffix), b"").expect("written"),
        None => {}
    }
    fs::sync_dir(&directory).expect("the disk works");
    disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
    let has_finished = try_load().is_ok();
    disk.lose_power();
    let (_, loaded) = load(&disk);
    let log = loaded.log;
    let end = log.log_end_offset();
    for (timestamp, expected) in [(1000, 0), (1001, 1), (1000 + NEWEST, NEWEST), (9000, NEWEST)] {
        let found = log.reader().offset_for_timestamp(TimestampMs(timestamp), end).expect("readable");
        let found = found.map(|found| found.offset.value());
        assert_eq!(found, Some(expected), "disk {seed}, power failure {power_fails_at}, since {timestamp}");
    }
    has_finished
}

fn checkpoint(log_dir: &LogDir, log: &Log) {
    if let Some(point) = log.recovery_checkpoint() {
        log_dir.checkpoint_recovery_points([(name(), point)].into()).expect("written");
    }
}

/// The latest value of each key, as a consumer of the whole log sees it.
fn values(log: &Log) -> BTreeMap<Bytes, Bytes> {
    let limits = ReadLimits { max_bytes: 1 << 20, end_offset: Offset(i64::MAX), at_least_one_batch: true };
    let mut values = BTreeMap::new();
    let mut offset = log.log_start_offset();
    loop {
        let read = log.reader().read(offset, limits).expect("readable");
        let Some(last) = batches(&read).last() else { return values };
        offset = last.expect("whole batches").header.next_offset();
        for batch in batches(&read) {
            let batch = Bytes::copy_from_slice(batch.expect("whole batches").bytes);
            for record in records(&batch, 1 << 20).expect("records") {
                let record = record.expect("a record");
                values.insert(record.key.expect("a key"), record.value.expect("a value"));
            }
        }
    }
}

/// The power fails at each step of the swap, and again while recovery completes it.
#[test]
fn an_interrupted_compaction_swap_keeps_the_last_record_of_each_key() {
    for (seed, power_fails_at) in (0..30).flat_map(|seed| (1..80).map(move |change| (seed, change))) {
        let disk = mount(seed);
        let log_dir = open();
        let large = LogConfig { is_compacted: true, ..LogConfig::clone(&config()) };
        let small = LogConfig { segment_bytes: 250, ..large.clone() };
        let mut log = log_dir.create(&name(), TopicId::from_random([1; 16]), Arc::new(small)).expect("created");
        for offset in 0..14i64 {
            let mut builder = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
            // The first segments have unique keys, and the later ones repeat theirs.
            let key = [b'a' + offset.min(6 + offset % 2) as u8];
            builder.append(TimestampMs(1000 + offset), Some(&key), Some(&[b'0' + offset as u8; 40]), &[]);
            log.append_as_leader(&builder.build()).expect("appended");
        }
        log.flush().expect("flushed");
        checkpoint(&log_dir, &log);
        let expected = values(&log);
        // Raise the segment size, so that compaction merges several segments.
        log.set_config(Arc::new(large));
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        let _ = compact(&mut log);
        drop((log, log_dir));
        disk.lose_power();
        disk.restore_power();
        disk.set_faults(Faults { power_fails_at: Some(1 + seed % 15), ..Faults::default() });
        drop(try_load());
        disk.lose_power();
        let (_, loaded) = load(&disk);
        assert!(values(&loaded.log) == expected, "disk {seed}, power failure {power_fails_at}");
        assert_eq!(loaded.log.log_end_offset(), Offset(14), "disk {seed}, power failure {power_fails_at}");
        // A source segment left beside its replacement would be reported as corruption.
        assert_eq!(loaded.recovery.hole_from, None, "disk {seed}, power failure {power_fails_at}");
    }
}

fn compact(log: &mut Log) -> Result<(), CleaningError> {
    let now = TimestampMs(2000);
    let committed = log.log_end_offset();
    let range = cleanable_range(&log.cleaning_facts(committed, None)?, None, now);
    let map = OffsetMapLimits { bytes: 101 * 24, load_factor: 1.0 };
    let mut pass = log.begin_cleaning(range, committed, CleanerOptions { map, io_buffer_bytes: 4000 }, now);
    loop {
        match pass.step()? {
            CleaningStep::Worked { .. } => {}
            CleaningStep::Replace(cleaned) => assert!(log.replace_segments(&cleaned, now)?),
            CleaningStep::Done(_) => return Ok(()),
        }
    }
}

/// Records that are appended and flushed after a truncation survive, and truncated records never reappear in their
/// place.
#[test]
fn truncated_records_never_replace_later_appends() {
    for (seed, power_fails_at) in (0..40).flat_map(|seed| (1..75).map(move |change| (seed, change))) {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..8).for_each(|_| append(&mut log).expect("appended"));
        log.flush().expect("flushed");
        checkpoint(&log_dir, &log);
        if seed % 2 == 0 {
            // A truncation below the log start lowers the start again.
            log.advance_log_start_offset(Offset(4)).expect("in range");
            log_dir.checkpoint_log_start_offsets([(&name(), log.checkpoint_at(Offset(4)))]).expect("written");
        }
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        let kept = [1, 3, 4][seed as usize % 3];
        let acknowledged = rewrite(&mut log, kept);
        drop((log, log_dir));
        disk.lose_power();
        let (_, loaded) = load(&disk);
        let found = loaded.log.reader();
        let start = loaded.log.log_start_offset().value();
        let end = loaded.log.log_end_offset().value();
        assert!(start <= kept || acknowledged.is_err(), "disk {seed}, power failure {power_fails_at}: {start}..{end}");
        for offset in start..end {
            let limits = ReadLimits { max_bytes: 1, end_offset: Offset(i64::MAX), at_least_one_batch: true };
            let read = found.read(Offset(offset), limits).expect("readable");
            let old = batch(offset);
            let new = batch_of(offset, 3000, 90);
            let is_new = read == new && offset >= kept;
            let context = format!("disk {seed}, power failure {power_fails_at}, offset {offset}");
            assert!(is_new || read == old, "{context}: unknown bytes");
            assert!(is_new || offset < kept || acknowledged.is_err(), "{context}: a truncated record");
        }
        let least = if acknowledged.is_ok() { 8 } else { kept };
        assert!(end >= least, "disk {seed}, power failure {power_fails_at}: {start}..{end}");
    }
}

fn rewrite(log: &mut Log, kept: i64) -> Result<(), StorageError> {
    log.truncate_to(Offset(kept))?;
    for offset in kept..8 {
        log.append_as_leader(&batch_of(offset, 3000, 90))?;
    }
    log.flush()
}

/// The producer's records are deleted, so its state exists only in a snapshot.
#[test]
fn a_producer_is_known_after_its_records_are_deleted() {
    for (seed, is_killed) in (0..DISKS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let disk = mount(seed);
        let mut log_dir = open();
        let mut log = create(&log_dir);
        let first = BatchBuilder::new().base_offset(Offset(0)).leader_epoch(LeaderEpoch(0));
        let mut first = first.producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
        first.append(TimestampMs(1000), None, Some(&[b'a'; 100]), &[]);
        log.append_as_leader(&first.build()).expect("appended");
        (0..8).for_each(|_| append(&mut log).expect("appended"));
        if is_killed {
            drop((log, log_dir));
            (log_dir, LoadedLog { log, .. }) = load(&disk);
        }
        log.flush().expect("flushed");
        log.advance_log_start_offset(Offset(4)).expect("in range");
        log_dir.checkpoint_log_start_offsets([(&name(), log.checkpoint_at(Offset(4)))]).expect("written");
        log.delete_old_segments(TimestampMs(1000), log.log_end_offset()).expect("deleted");
        log.flush().expect("flushed");
        checkpoint(&log_dir, &log);
        drop((log, log_dir));
        disk.lose_power();
        let (_, loaded) = load(&disk);
        let known = loaded.log.producers().snapshot().any(|entry| entry.producer_id == ProducerId(7));
        assert!(known, "disk {seed}");
    }
}

/// Before a copy takes over, it durably records which log it replaces. It keeps that record as long as the original may
/// reappear.
#[test]
fn a_move_leaves_one_log_whenever_the_power_fails() {
    for seed in 0..30 {
        let has_finished = (1..300).any(|power_fails_at| check_move(seed, power_fails_at));
        assert!(has_finished, "disk {seed}: the power never lasted to the end of the move");
    }
}

/// Returns whether the move ended before the power failed.
fn check_move(seed: u64, power_fails_at: u64) -> bool {
    let disk = mount(seed);
    let log_dir = open();
    let other = open_other().expect("the disk works");
    let mut log = create(&log_dir);
    (0..4).for_each(|_| append(&mut log).expect("appended"));
    log.flush().expect("flushed");
    disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
    let moved = relocate(&log_dir, &other, log);
    drop((log_dir, other));
    disk.lose_power();
    disk.restore_power();
    let here = try_load().ok();
    let other = open_other().expect("the disk works");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    let (there, _) = runtime.block_on(other.load(1, false, |_| config())).expect("loaded");
    let context = format!("disk {seed}, power failure {power_fails_at}");
    let ends: Vec<_> = here.iter().map(|(_, loaded)| loaded).chain(&there).map(|l| l.log.log_end_offset()).collect();
    assert!(ends.contains(&Offset(4)), "{context}: records are lost, {ends:?}");
    assert!(moved.is_err() || here.is_none(), "{context}: the deleted log has reappeared");
    assert!(here.is_some() || there[0].high_watermark == Offset(4), "{context}: the high watermark is lost");
    if here.is_some() && !there.is_empty() {
        assert!(there[0].as_duplicate().replaces.is_some(), "{context}: neither log replaces the other");
    }
    moved.is_ok()
}

fn open_other() -> Result<Arc<LogDir>, StorageError> {
    Ok(Arc::new(LogDir::open(Path::new("/disk/other"))?))
}

fn relocate(from: &LogDir, to: &LogDir, log: Log) -> Result<(), StorageError> {
    let mut future = to.create_future(&name(), &log)?;
    while !future.copy(&log.reader(), log.truncation_count(), 200)?.is_everything {}
    let moved = to.take_over(future, &name(), &log, from.directory_id(), log.log_end_offset())?;
    from.delete(log, TimestampMs(0))?;
    to.forget_replaced(&name())?;
    drop(moved);
    Ok(())
}
