//! The logs of a directory share each checkpoint file, so a change for one log must not lose the offsets of the others.

use super::*;

fn bystander() -> PartitionName {
    PartitionName::new("bystander", PartitionIndex(0))
}

/// Creates a log with offsets 2 to 7, and checkpoints its start offset and its recovery point.
fn create_checkpointed(log_dir: &LogDir, name: &PartitionName) -> Log {
    let mut log = log_dir.create(name, TopicId::from_random([1; 16]), config()).expect("created");
    (0..8).for_each(|_| append(&mut log).expect("appended"));
    log.flush().expect("flushed");
    let point = log.recovery_checkpoint().expect("never checkpointed");
    log_dir.checkpoint_recovery_points([(name.clone(), point)].into()).expect("written");
    log.advance_log_start_offset(Offset(2)).expect("in range");
    log_dir.checkpoint_log_start_offsets([(name, log.checkpoint_at(Offset(2)))]).expect("written");
    log
}

fn load_bystander(disk: &SimDisk) -> LoadedLog {
    disk.lose_power();
    disk.restore_power();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    let (loaded, _) = runtime.block_on(open().load(1, false, |_| config())).expect("loaded");
    loaded.into_iter().find(|loaded| loaded.partition == bystander()).expect("the log exists")
}

#[test]
pub(super) fn a_truncation_keeps_the_log_start_offsets_of_other_logs() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let [other, mut log] = [bystander(), name()].map(|name| create_checkpointed(&log_dir, &name));
        log.truncate_to(Offset(1)).expect("truncated");
        drop((other, log, log_dir));
        assert_eq!(load_bystander(&disk).log.log_start_offset(), Offset(2), "disk {seed}");
    }
}

#[test]
pub(super) fn a_move_keeps_the_recovery_points_of_other_logs() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let target = open();
        let source = open_other().expect("the disk works");
        let other = create_checkpointed(&target, &bystander());
        let active_bytes = other.segments().last().expect("a log has a segment").size_bytes;
        relocate(&source, &target, create_checkpointed(&source, &name())).expect("moved");
        drop((other, source, target));
        assert!(load_bystander(&disk).recovery.bytes_scanned <= active_bytes, "disk {seed}");
    }
}
