//! For each sync of the journal, a power loss that loses data without it.

use vltava_storage::Commit;

use super::*;

/// The seed also selects the setup. One log syncs its segments individually, and two sync the file system. Either
/// journal file may be the active one. The last third has its journal in another directory, and restarts without that setting.
const SETUPS: u64 = 48;

/// Builds a directory whose last commit is only in the journal. Returns it with its logs and their end offset.
pub fn committed(seed: u64) -> (SimDisk, Arc<LogDir>, Vec<Log>, Offset) {
    let disk = mount(seed);
    let log_dir = open();
    if seed % SETUPS >= SETUPS / 3 * 2 {
        log_dir.place_journal(Some(Path::new("/disk/journals"))).expect("the disk works");
    }
    let create = |index: u64| {
        let name = PartitionName::new("orders", PartitionIndex(index as i32));
        let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), config()).expect("created");
        log.set_journaled(true);
        log
    };
    let mut logs: Vec<Log> = (0..=seed % 2).map(create).collect();
    log_dir.journal().enable(0);
    maintain(&log_dir);
    commit(&log_dir, &mut logs);
    if seed % 4 >= 2 {
        log_dir.journal().request_checkpoint();
        commit(&log_dir, &mut logs);
        maintain(&log_dir);
    }
    let end = logs[0].log_end_offset();
    (disk, log_dir, logs, end)
}

/// Like [`committed`], and the last commit is not even in the page cache of its segment.
fn buffered(seed: u64) -> (SimDisk, Arc<LogDir>, Vec<Log>, Offset) {
    let (disk, log_dir, mut logs, end) = committed(seed);
    commit(&log_dir, &mut logs);
    (disk, log_dir, logs, end.plus(1))
}

fn commit(log_dir: &LogDir, logs: &mut [Log]) {
    let append = |log: &mut Log| {
        log.append_as_leader(&batch(log.log_end_offset().value())).expect("appended");
        log.begin_flush().expect("something was appended")
    };
    let mut flushes: Vec<_> = logs.iter_mut().map(append).collect();
    assert_eq!(log_dir.journal().commit(&mut flushes).expect("the disk works"), Commit::Durable);
    for (log, flush) in logs.iter_mut().zip(&flushes) {
        log.end_flush(flush);
    }
}

fn maintain(log_dir: &LogDir) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    runtime.block_on(log_dir.journal().maintain()).expect("there is space");
}

fn checkpoint_journal(log_dir: &LogDir) {
    log_dir.journal().request_checkpoint();
    maintain(log_dir);
}

fn end_after_power_loss(disk: &SimDisk) -> Offset {
    disk.lose_power();
    load(disk).1.log.log_end_offset()
}

#[test]
pub fn a_commit_survives_a_loss_of_power_during_its_replay() {
    for (seed, change) in (0..SETUPS).flat_map(|seed| (1..16).map(move |change| (seed, change))) {
        let (disk, log_dir, logs, end) = committed(seed);
        drop((logs, log_dir));
        disk.lose_power();
        disk.restore_power();
        disk.set_faults(Faults { power_fails_at: Some(change), ..Faults::default() });
        drop(try_load());
        assert_eq!(end_after_power_loss(&disk), end, "disk {seed}, change {change}");
    }
}

#[test]
pub fn a_commit_survives_a_checkpoint_and_a_clean_shutdown() {
    for (seed, shuts_down) in (0..SETUPS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (disk, log_dir, mut logs, end) = committed(seed);
        if shuts_down {
            logs.iter_mut().for_each(|log| log.close().expect("closed"));
            log_dir.write_clean_shutdown_marker(BrokerEpoch(1)).expect("written");
        } else {
            checkpoint_journal(&log_dir);
        }
        drop((logs, log_dir));
        assert_eq!(end_after_power_loss(&disk), end, "disk {seed}");
    }
}

#[test]
pub fn a_truncated_commit_is_not_replayed() {
    for (seed, is_checkpointed) in (0..SETUPS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (disk, log_dir, mut logs, end) = committed(seed);
        if is_checkpointed {
            checkpoint_journal(&log_dir);
        }
        logs[0].truncate_to(end.plus(-1)).expect("truncated");
        drop((logs, log_dir));
        assert_eq!(end_after_power_loss(&disk), end.plus(-1), "disk {seed}");
    }
}

#[test]
pub fn a_log_whose_deletion_is_interrupted_is_complete_or_gone() {
    for (seed, change) in (0..SETUPS).flat_map(|seed| (1..6).map(move |change| (seed, change))) {
        let (disk, log_dir, mut logs, end) = committed(seed);
        disk.set_faults(Faults { power_fails_at: Some(change), ..Faults::default() });
        assert!(log_dir.delete(logs.remove(0), TimestampMs(0)).is_err(), "the power fails first");
        drop((logs, log_dir));
        disk.restore_power();
        if fs::metadata(Path::new(DIRECTORY).join(name().to_string())).is_ok() {
            assert_eq!(end_after_power_loss(&disk), end, "disk {seed}, change {change}");
        }
    }
}

#[test]
fn buffered_commits_reach_their_segment_although_another_process_fills_the_disk() {
    for (seed, crashes) in (0..SETUPS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (disk, log_dir, logs, end) = buffered(seed);
        let segment = logs[0].directory().join("00000000000000000000.log");
        let written = || fs::metadata(&segment).expect("it exists").len();
        let size = logs[0].size_bytes();
        assert!(written() < size, "disk {seed}");
        let space = fs::space(Path::new(DIRECTORY)).expect("the disk works");
        disk.set_capacity(space.total_bytes - space.available_bytes);
        if crashes {
            drop((logs, log_dir));
            assert_eq!(load(&disk).1.log.log_end_offset(), end, "disk {seed}");
        } else {
            checkpoint_journal(&log_dir);
        }
        assert_eq!(written(), size, "disk {seed}");
    }
}

#[test]
fn buffered_commits_are_kept_and_served_while_not_even_the_reserve_makes_space() {
    for seed in 0..SETUPS {
        let (disk, log_dir, logs, end) = buffered(seed);
        disk.set_capacity(0);
        log_dir.journal().request_checkpoint();
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
        assert!(runtime.block_on(log_dir.journal().maintain()).is_err_and(|error| error.is_full()));
        let limits = ReadLimits { max_bytes: 1 << 20, end_offset: end, at_least_one_batch: true };
        assert_eq!(logs[0].reader().read(end.plus(-1), limits).expect("read"), batch(end.value() - 1));
        drop((logs, log_dir));
        disk.set_capacity(1 << 30);
        assert_eq!(end_after_power_loss(&disk), end, "disk {seed}");
    }
}

#[test]
pub fn a_log_of_a_batch_survives_a_power_loss_after_the_sync() {
    let topic_id = TopicId::from_random([1; 16]);
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let new = log_dir.create_unsynced(&name(), topic_id, config()).expect("created");
        drop(log_dir.sync_created(vec![new]).expect("synced"));
        drop(log_dir);
        disk.lose_power();
        assert_eq!(load(&disk).1.log.topic_id(), topic_id, "disk {seed}");
    }
}

#[test]
pub fn a_log_of_a_batch_keeps_its_topic_id_even_if_the_process_ends_before_the_sync() {
    let topic_id = TopicId::from_random([1; 16]);
    for (seed, is_synced) in (0..SETUPS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let disk = mount(seed);
        let log_dir = open();
        let new = log_dir.create_unsynced(&name(), topic_id, config()).expect("created");
        let synced = is_synced.then(|| log_dir.sync_created(vec![new]).expect("synced").remove(0));
        drop(log_dir);
        let mut log = synced.unwrap_or_else(|| load(&disk).1.log);
        append(&mut log).and_then(|()| log.flush()).expect("flushed");
        drop(log);
        disk.lose_power();
        let log = load(&disk).1.log;
        assert_eq!((log.topic_id(), log.log_end_offset()), (topic_id, Offset(1)), "disk {seed}");
    }
}

#[test]
fn deletion_and_retention_work_while_buffered_commits_cannot_be_written() {
    for (seed, deletes_log) in (0..SETUPS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (disk, log_dir, mut logs, _) = committed(seed);
        while logs[0].segments().len() == 1 {
            append(&mut logs[0]).and_then(|()| logs[0].flush()).expect("flushed");
        }
        commit(&log_dir, &mut logs[..1]);
        let mut log = logs.remove(0);
        let now = TimestampMs(0);
        let mut end = log.log_end_offset();
        disk.set_capacity(0);
        if deletes_log {
            log_dir.delete(log, now).and_then(|()| log_dir.remove_deleted(now, 0)).expect("deleted");
            disk.set_capacity(1 << 30);
            (log, end) = (create(&log_dir), Offset(0));
        } else {
            log.advance_log_start_offset(log.active_base_offset()).expect("within the log");
            assert!(log.delete_oldest_segment(now, end).expect("the disk works").is_some(), "disk {seed}");
            disk.set_capacity(1 << 30);
        }
        drop((log, logs, log_dir));
        assert_eq!(end_after_power_loss(&disk), end, "disk {seed}");
    }
}

#[test]
fn a_log_of_a_batch_whose_sync_failed_is_opened_or_removed() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        drop(create(&log_dir));
        let second = PartitionName::new("orders", PartitionIndex(1));
        let new = log_dir.create_unsynced(&second, TopicId::from_random([1; 16]), config()).expect("created");
        disk.set_faults(Faults { sync_fails_at: Some(1), ..Faults::default() });
        assert!(log_dir.sync_created(vec![new]).is_err_and(|error| error.is_io()));
        log_dir.mark_failed();
        drop(log_dir);
        disk.end_process();
        assert_eq!(try_load().err().map(|error| error.to_string()), None, "disk {seed}");
    }
}
