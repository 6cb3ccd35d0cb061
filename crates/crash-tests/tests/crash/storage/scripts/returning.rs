//! A return to Kafka and its undo, each interrupted at every change of the disk.

use std::path::PathBuf;

use vltava_storage::MetaProperties;
use vltava_storage::returning::{KafkaFiles, ReturnStage, ReturningDirectory};
use vltava_types::{BrokerId, DirectoryId};

use super::*;

const SEEDS: u64 = 12;

type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

#[test]
fn an_interrupted_return_is_complete_or_can_be_undone() {
    for seed in 0..SEEDS {
        let disk = stopped(seed);
        let original = tree();
        convert().expect("the disk works");
        disk.lose_power();
        disk.restore_power();
        let returned = tree();
        assert_eq!(directory().stage(), Some(ReturnStage::Returned));
        for is_undoing in [false, true] {
            for change in 1.. {
                let disk = stopped(seed);
                if is_undoing {
                    convert().expect("the disk works");
                }
                // Without a loss of power, the repeated undo meets changes that are not durable yet.
                disk.set_faults(match seed % 3 {
                    0 => Faults { process_ends_at: Some(change), ..Faults::default() },
                    _ => Faults { power_fails_at: Some(change), ..Faults::default() },
                });
                let outcome = if is_undoing { undo() } else { convert() };
                disk.set_faults(Faults::default());
                disk.restore_power();
                if directory().stage() == Some(ReturnStage::Returned) {
                    assert_eq!(tree(), returned, "disk {seed}, change {change}");
                }
                undo().expect("the disk works");
                disk.lose_power();
                disk.restore_power();
                undo().expect("the disk works");
                assert_eq!(tree(), original, "disk {seed}, change {change}");
                if outcome.is_ok() {
                    break;
                }
            }
        }
    }
}

#[test]
pub fn the_identity_of_a_directory_survives_a_power_loss() {
    for seed in 0..DISKS {
        let disk = mount(seed);
        open().write_meta_properties(&identity()).expect("written");
        disk.lose_power();
        disk.restore_power();
        assert_eq!(open().meta_properties(), Some(identity()), "disk {seed}");
    }
}

/// A broker's directory after a clean stop. On every other disk, the log's last segment is empty.
fn stopped(seed: u64) -> SimDisk {
    let disk = mount(seed);
    let log_dir = open();
    log_dir.write_meta_properties(&identity()).expect("written");
    let mut log = create(&log_dir);
    (0..seed % 2 * 5).for_each(|_| append(&mut log).expect("appended"));
    close(&log_dir, &mut log);
    let metadata = Path::new(DIRECTORY).join("__cluster_metadata-0");
    fs::create_dir_all_durably(&metadata).expect("created");
    fs::write_atomically(&metadata.join("quorum-state"), b"vote").expect("written");
    drop((log, log_dir));
    disk.lose_power();
    disk.restore_power();
    disk
}

fn identity() -> MetaProperties {
    MetaProperties { node_id: BrokerId(1), cluster_id: "c".to_owned(), directory_id: DirectoryId::from_random([2; 16]) }
}

fn directory() -> ReturningDirectory {
    ReturningDirectory::new(Path::new(DIRECTORY), true).expect("the disk works")
}

fn convert() -> Result<(), StorageError> {
    let mut directory = directory();
    let log = directory.examine()?.logs.remove(0);
    let mut files = KafkaFiles::new(&identity());
    files.add_snapshot(9, 2, Bytes::from_static(b"snapshot"));
    files.append(&log, LeaderEpoch(1), batch(log.end_offset.value()));
    files.skip_records(directory.path(), &[(&log, &batch(log.end_offset.value()))])?;
    let new = PartitionName::new("__share_group_state", PartitionIndex(4));
    files.add_log(&new, TopicId::from_random([3; 16]), LeaderEpoch(1), batch(0));
    directory.convert(&files)?;
    directory.complete()
}

fn undo() -> Result<(), StorageError> {
    let mut directory = directory();
    directory.begin_undo()?;
    directory.undo()
}

/// Every file with its contents, and every directory.
fn tree() -> Tree {
    let mut tree = Tree::new();
    let mut pending = vec![PathBuf::from(DIRECTORY)];
    while let Some(path) = pending.pop() {
        if fs::metadata(&path).expect("it exists").is_dir() {
            pending.extend(fs::read_dir(&path).expect("readable").map(|entry| entry.expect("an entry").path()));
            tree.insert(path, None);
        } else {
            tree.insert(path.clone(), Some(fs::read(&path).expect("readable")));
        }
    }
    tree
}
