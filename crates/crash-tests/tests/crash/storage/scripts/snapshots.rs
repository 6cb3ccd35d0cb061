//! Producer snapshots and transaction indexes, written in the background or while logs close together.

use std::path::PathBuf;

use vltava_protocol::batch::ControlKind;

use super::*;

type Operation = fn(&LogDir, &mut [Log]) -> Result<(), StorageError>;

fn create_logs(log_dir: &LogDir, count: i32, fill: fn(&mut Log)) -> Vec<Log> {
    let create = |index| {
        let name = PartitionName::new("orders", PartitionIndex(index));
        let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), config()).expect("created");
        fill(&mut log);
        log
    };
    (0..count).map(create).collect()
}

fn append_aborted(log: &mut Log) {
    let builder = |offset, sequence| {
        let builder = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
        builder.producer(ProducerId(1), ProducerEpoch(0), sequence).transactional()
    };
    let mut data = builder(0, Sequence(0));
    let mut marker = builder(1, Sequence::NONE).control();
    data.append(TimestampMs(1000), None, Some(&[0; 100]), &[]);
    marker.append_control(TimestampMs(1001), ControlKind::Abort, &[0; 6]);
    log.append_as_leader(&[data.build(), marker.build()].concat()).expect("appended");
}

fn snapshot(log_dir: &LogDir, logs: &mut [Log]) -> Result<(), StorageError> {
    let log = &mut logs[0];
    log.capture_producers();
    let mut next = log.begin_snapshot(log.log_end_offset());
    while let Some(pending) = next {
        next = log.advance_snapshot(pending.run(log_dir.pacer())?.expect("the log is not deleted"))?;
    }
    Ok(())
}

fn close_together(log_dir: &LogDir, logs: &mut [Log]) -> Result<(), StorageError> {
    log_dir.close_logs(logs, &|| {})?.into_iter().collect()
}

fn close_each(_: &LogDir, logs: &mut [Log]) -> Result<(), StorageError> {
    logs.iter_mut().try_for_each(Log::close)
}

/// The files of the first log, without its segment list, which is never synced.
fn files() -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(Path::new(DIRECTORY).join("orders-0")).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let paths = paths.filter(|path| !path.to_string_lossy().contains("vltava-segments"));
    paths.map(|path| (path.clone(), fs::read(&path).expect("readable"))).collect()
}

#[test]
fn a_close_and_a_snapshot_take_few_syncs() {
    let syncs = |operation: Operation, count, fill: fn(&mut Log)| {
        let disk = mount(0);
        let log_dir = open();
        let mut logs = create_logs(&log_dir, count, fill);
        let before = disk.counts().syncs;
        operation(&log_dir, &mut logs).expect("the disk works");
        disk.counts().syncs - before
    };
    let plain: fn(&mut Log) = |log| append(log).expect("appended");
    assert_eq!(syncs(close_together, 100, |_| {}), 0);
    assert_eq!([plain, append_aborted].map(|fill| syncs(close_together, 100, fill)), [702, 1004]);
    assert_eq!([plain, append_aborted].map(|fill| syncs(snapshot, 1, fill)), [2, 4]);
}

#[test]
pub(super) fn a_power_loss_during_a_snapshot_or_a_close_loses_no_abort() {
    for operation in [snapshot, close_together, close_each] {
        for seed in 0..5 * DISKS {
            let disk = mount(seed);
            let log_dir = open();
            let mut logs = create_logs(&log_dir, 1, append_aborted);
            logs[0].flush().expect("flushed");
            disk.set_faults(Faults { power_fails_at: Some(1 + seed % 30), ..Faults::default() });
            assert!(operation(&log_dir, &mut logs).is_ok() || disk.is_without_power());
            drop(logs);
            disk.lose_power();
            disk.set_faults(Faults::default());
            let aborted = load(&disk).1.log.reader().aborted_transactions(Offset(0)..Offset(2));
            assert_eq!(aborted.expect("readable").len(), 1, "disk {seed}");
        }
    }
}

#[test]
pub(super) fn closed_logs_survive_a_power_loss_unchanged() {
    let after_snapshot: Operation = |log_dir, logs| {
        snapshot(log_dir, logs)?;
        append(&mut logs[0])?;
        close_together(log_dir, logs)
    };
    for (operation, count) in [(after_snapshot, 1), (close_together, 2), (close_each, 1)] {
        for seed in 0..DISKS / 4 {
            let disk = mount(seed);
            let log_dir = open();
            operation(&log_dir, &mut create_logs(&log_dir, count, append_aborted)).expect("closed");
            let written = files();
            disk.lose_power();
            disk.end_process();
            disk.restore_power();
            assert_eq!(files(), written, "disk {seed}");
        }
    }
}

/// The marker at offset 2 begins a segment, so that segment's snapshot has the transaction open.
fn log_with_expired_marker(log_dir: &LogDir) -> Log {
    let mut log = create(log_dir);
    log.set_config(Arc::new(LogConfig { is_compacted: true, delete_retention_ms: 0, ..LogConfig::clone(&config()) }));
    let builder = |offset| BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
    let of_producer = |offset, sequence| builder(offset).producer(ProducerId(1), ProducerEpoch(0), sequence);
    let with_record = |mut builder: BatchBuilder, key, size| {
        builder.append(TimestampMs(1000), Some(&[key]), Some(&vec![0; size]), &[]);
        builder
    };
    let mut marker = of_producer(2, Sequence::NONE).transactional().control();
    marker.append_control(TimestampMs(1001), ControlKind::Abort, &[0; 6]);
    for batch in [
        with_record(of_producer(0, Sequence(0)).transactional(), 0, 100),
        with_record(builder(1), 1, 320),
        marker,
        with_record(builder(3), 3, 180),
        with_record(builder(4), 4, 180),
        // Compaction keeps a producer's last batch, and with it the marker that follows.
        with_record(of_producer(5, Sequence(1)), 5, 100),
    ] {
        log.append_as_leader(&batch.build()).expect("appended");
    }
    assert_eq!(Vec::from_iter(log.segments().iter().map(|segment| segment.base_offset.value())), [0, 2, 5]);
    log.flush().expect("flushed");
    checkpoint(log_dir, &log);
    // The first pass removes the aborted data, and the second gives the marker its delete horizon.
    (0..2).for_each(|_| compact(&mut log).expect("compacted"));
    log
}

#[test]
pub(super) fn a_snapshot_does_not_reopen_a_transaction_whose_marker_was_compacted() {
    for seed in 0..10 * DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = log_with_expired_marker(&log_dir);
        disk.set_faults(Faults { power_fails_at: Some(1 + seed % 80), ..Faults::default() });
        assert!(compact(&mut log).is_ok() || disk.is_without_power());
        drop((log, log_dir));
        disk.lose_power();
        disk.set_faults(Faults::default());
        let (_log_dir, LoadedLog { mut log, .. }) = load(&disk);
        log.truncate_to(Offset(4)).expect("truncated");
        assert_eq!(log.producers().open_transactions().len(), 0, "disk {seed}");
    }
}
