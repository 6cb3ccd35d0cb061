//! A log directory must remember across crashes which logs may be missing acknowledged records.

use std::collections::BTreeSet;

use super::*;

/// A log with one flushed batch that is known to be complete.
fn complete_log(disk: &SimDisk) -> (Arc<LogDir>, Log) {
    let log_dir = open();
    let mut log = create(&log_dir);
    append(&mut log).expect("appended");
    log.flush().expect("flushed");
    drop((log, log_dir));
    disk.lose_power();
    let (log_dir, loaded) = load(disk);
    log_dir.mark_complete(&BTreeSet::from([name()])).expect("written");
    assert!(!log_dir.is_possibly_incomplete(&name()));
    (log_dir, loaded.log)
}

#[test]
pub fn a_power_loss_without_the_flushed_marker_leaves_logs_possibly_incomplete() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let (log_dir, log) = complete_log(&disk);
        log_dir.remove_flushed_marker().expect("removed");
        drop((log, log_dir));
        disk.lose_power();
        let (log_dir, _) = load(&disk);
        assert!(log_dir.is_possibly_incomplete(&name()), "disk {seed}");
    }
}

/// Recovery truncates a corrupt log, and the power fails at each step. The next recovery may find nothing to truncate,
/// but must still treat the log as possibly incomplete.
#[test]
pub fn a_truncated_log_stays_possibly_incomplete_across_restarts() {
    for (seed, power_fails_at) in (0..DISKS).flat_map(|seed| (1..32).map(move |change| (seed, change))) {
        let disk = mount(seed);
        let (log_dir, mut log) = complete_log(&disk);
        append(&mut log).expect("appended");
        log.flush().expect("flushed");
        let segment = log.directory().join(format!("{:020}.log", 0));
        drop((log, log_dir));
        disk.lose_power();
        disk.restore_power();
        assert!(disk.flip_bit_on_disk(&segment, batch(0).len() as u64 + 100, 3).expect("the file exists"));
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        drop(try_load());
        disk.lose_power();
        let (log_dir, loaded) = load(&disk);
        assert_eq!(loaded.log.log_end_offset(), Offset(1));
        assert!(log_dir.is_possibly_incomplete(&name()), "disk {seed}, power fails at change {power_fails_at}");
    }
}

/// A recovery point without a directory is the only evidence of a lost log. Creating a log in place of a lost one
/// rewrites that checkpoint file, and a power loss must not take the other entries with it.
#[test]
pub fn replacing_a_lost_log_keeps_other_losses_detectable() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        let log_dir = open();
        let other = PartitionName::new("payments", PartitionIndex(0));
        for partition in [name(), other.clone()] {
            let mut log = log_dir.create(&partition, TopicId::from_random([1; 16]), config()).expect("created");
            append(&mut log).expect("appended");
            log.close().expect("closed");
            let point = log.recovery_checkpoint().expect("never checkpointed");
            log_dir.checkpoint_recovery_points([(partition, point)].into()).expect("written");
            fs::remove_dir_all(log.directory()).expect("removed");
        }
        assert_eq!(log_dir.lost_partitions(), [name(), other.clone()]);
        drop(create(&log_dir));
        drop(log_dir);
        disk.lose_power();
        let (log_dir, _) = load(&disk);
        assert_eq!(log_dir.lost_partitions(), [other], "disk {seed}");
    }
}
