//! A start that cannot use an intact batch leaves it in some file, wherever the power fails.

use super::*;

const SEEDS: u64 = 24;

#[test]
pub fn batches_after_a_cut_survive_a_power_loss() {
    check(|seed| {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..5).for_each(|_| append(&mut log).expect("appended"));
        log.flush().expect("flushed");
        let segment = log.directory().join(format!("{:020}.log", 0));
        drop((log, log_dir));
        disk.lose_power();
        disk.restore_power();
        assert!(disk.flip_bit_on_disk(&segment, 100, 3).expect("the file exists"));
        (disk, vec![1, 2, 3, 4])
    });
}

#[test]
pub fn journal_entries_without_a_segment_survive_a_power_loss() {
    check(|seed| {
        let (disk, _log_dir, logs, end) = journaling::committed(seed * 2);
        fs::remove_file(logs[0].directory().join(format!("{:020}.log", 0))).expect("removed");
        fs::sync_dir(logs[0].directory()).expect("synced");
        (disk, vec![end.value() - 1])
    });
}

#[test]
pub fn a_diverged_tail_is_durable_once_it_is_set_aside() {
    for seed in 0..SEEDS {
        let disk = mount(seed);
        let log_dir = open();
        let mut log = create(&log_dir);
        (0..5).for_each(|_| append(&mut log).expect("appended"));
        let item = log_dir.set_aside_records(&log, Offset(0)..Offset(5), vltava_storage::SetAsideReason::Diverged);
        let copy = item.expect("the disk works").expect("there are records").join(format!("{:020}.log", 0));
        disk.lose_power();
        disk.restore_power();
        assert!(fs::read(copy).expect("the copy exists").starts_with(&batch(0)), "disk {seed}");
    }
}

/// `damage` returns a disk, and the offsets of the batches that must survive.
fn check(damage: fn(u64) -> (SimDisk, Vec<i64>)) {
    for (seed, power_fails_at) in (0..SEEDS).flat_map(|seed| (1..80).map(move |change| (seed, change))) {
        let (disk, offsets) = damage(seed);
        disk.end_process();
        disk.set_faults(Faults { power_fails_at: Some(power_fails_at), ..Faults::default() });
        drop(try_load());
        disk.lose_power();
        drop(load(&disk));
        let list = |path| fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").path());
        let items = list(Path::new(DIRECTORY).to_owned()).filter(|path| path.to_string_lossy().ends_with("-stray"));
        let kept: Vec<u8> = items.flat_map(list).flat_map(|file| fs::read(file).expect("readable")).collect();
        for batch in offsets.into_iter().map(batch) {
            assert!(kept.windows(batch.len()).any(|bytes| bytes == batch), "disk {seed}, change {power_fails_at}");
        }
    }
}
