//! A start is cut at each file operation. The next complete one must reach the verdicts of an uninterrupted start.

use std::path::PathBuf;

use vltava_host::random;
use vltava_storage::{Commit, LogManager, MetaProperties};
use vltava_types::{BrokerId, DirectoryId};

use super::*;

const EPOCH: BrokerEpoch = BrokerEpoch(7);

/// The first directory has the logs 0 and 1, and the second the logs 2 and 3.
const DIRECTORIES: [&str; 2] = [DIRECTORY, "/disk/more"];

const ACTIVE_SEGMENT: &str = "orders-0/00000000000000000003.log";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Clean,
    Crash,
}

/// What is special about the first directory, or about its log 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Intact,
    PageCache,
    TornTail,
    /// In a sealed segment whose index is lost.
    CorruptBatch,
    WrongEpoch,
    LostSegment,
    LostMarks,
    LostJournal,
    RaisedCheckpoint,
    MissedStart,
    /// The operator has moved log 0 to the second directory.
    MovedLog,
    /// A third directory is added.
    NewDirectory,
}

/// Each case, with what an uninterrupted start concludes.
const CASES: [(Stop, State, &str); 22] = [
    (Stop::Crash, State::Intact, "unclean"),
    (Stop::Clean, State::Intact, "clean"),
    (Stop::Crash, State::PageCache, "unclean 0:incomplete 1:incomplete"),
    (Stop::Clean, State::PageCache, "clean"),
    (Stop::Crash, State::TornTail, "unclean 0:incomplete"),
    (Stop::Clean, State::TornTail, "clean 0:incomplete"),
    (Stop::Crash, State::CorruptBatch, "unclean 0:incomplete 0:corrupt"),
    (Stop::Clean, State::CorruptBatch, "unclean 0:incomplete 0:corrupt"),
    (Stop::Clean, State::WrongEpoch, "unclean 0:incomplete 0:corrupt"),
    (Stop::Crash, State::LostSegment, "unclean 0:incomplete 0:corrupt 0:outdated 1:incomplete"),
    (Stop::Clean, State::LostSegment, "unclean 0:incomplete 0:corrupt 0:outdated"),
    (Stop::Crash, State::LostMarks, "unclean 0:incomplete 0:reset 1:incomplete 1:reset"),
    (Stop::Clean, State::LostMarks, "clean 0:incomplete 0:reset 1:incomplete 1:reset"),
    (Stop::Crash, State::LostJournal, "unclean 0:incomplete 1:incomplete"),
    (Stop::Crash, State::RaisedCheckpoint, "unclean 0:incomplete 1:incomplete"),
    (Stop::Clean, State::RaisedCheckpoint, "unclean 0:incomplete 1:incomplete"),
    (Stop::Crash, State::MissedStart, "unclean 0:incomplete 1:incomplete 2:incomplete 3:incomplete"),
    (Stop::Clean, State::MissedStart, "clean 0:incomplete 1:incomplete 2:incomplete 3:incomplete"),
    (Stop::Crash, State::MovedLog, "unclean 0:incomplete 2:incomplete 3:incomplete"),
    (Stop::Clean, State::MovedLog, "clean"),
    (Stop::Crash, State::NewDirectory, "unclean"),
    (Stop::Clean, State::NewDirectory, "unclean"),
];

#[test]
fn a_kill_during_a_start_changes_no_verdict() {
    check(|change, _| vec![kill_at(change)]);
}

#[test]
pub fn a_power_loss_during_a_start_changes_no_verdict() {
    check(|change, _| vec![power_loss_at(change)]);
}

#[test]
fn repeated_interruptions_change_no_verdict() {
    check(|change, changes| {
        let any = || 1 + random::u64() % changes;
        vec![kill_at(change), power_loss_at(any()), kill_at(any())]
    });
}

fn kill_at(change: u64) -> Faults {
    Faults { process_ends_at: Some(change), ..Faults::default() }
}

fn power_loss_at(change: u64) -> Faults {
    Faults { power_fails_at: Some(change), ..Faults::default() }
}

/// `cuts` gets each change of a start and their number, and returns the faults of the interrupted starts.
fn check(cuts: fn(u64, u64) -> Vec<Faults>) {
    let mut seeds = 0..;
    for (stop, state, expected) in CASES {
        let (disk, paths) = stopped_broker(0, stop, state);
        let before = disk.counts().changes;
        assert_eq!(start(&paths).expect("the disk works"), expected, "{stop:?}, {state:?}");
        let changes = disk.counts().changes - before;
        for (change, seed) in (1..=changes).zip(&mut seeds) {
            let (disk, paths) = stopped_broker(seed, stop, state);
            let cuts = cuts(change, changes);
            for faults in &cuts {
                disk.set_faults(*faults);
                drop(start(&paths));
                disk.end_process();
                disk.restore_power();
            }
            assert_eq!(start(&paths).expect("the disk works"), expected, "{stop:?}, {state:?}, {cuts:?}");
        }
    }
}

/// Loads the directories as a broker does, and describes what it would report.
fn start(paths: &[PathBuf]) -> Result<String, StorageError> {
    let (manager, mut logs) = load_all(paths)?;
    let is_clean = manager.online().iter().all(|log_dir| log_dir.last_clean_shutdown() == Some(EPOCH))
        && logs.iter().all(|log| log.verdict().unclean.is_none());
    let mut words = vec![if is_clean { "clean" } else { "unclean" }.to_owned()];
    logs.sort_by_key(|log| log.partition.clone());
    for log in &logs {
        let findings = [
            ("incomplete", log.log_dir.is_possibly_incomplete(&log.partition)),
            ("reset", log.log_dir.is_marked_reset(&log.partition)),
            ("corrupt", log.verdict().corrupt.is_some()),
            ("outdated", log.verdict().outdated.is_some()),
        ];
        let found = findings.into_iter().filter(|(_, applies)| *applies);
        words.extend(found.map(|(finding, _)| format!("{}:{finding}", log.partition.partition)));
    }
    Ok(words.join(" "))
}

fn load_all(paths: &[PathBuf]) -> Result<(LogManager, Vec<LoadedLog>), StorageError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    let (manager, mut failed) = LogManager::open(paths);
    if let Some((_, error)) = failed.pop() {
        return Err(error);
    }
    for log_dir in manager.online().iter().filter(|log_dir| log_dir.meta_properties().is_none()) {
        let directory_id = DirectoryId::from_random(random::bytes());
        log_dir.write_meta_properties(&MetaProperties {
            node_id: BrokerId(1),
            cluster_id: "c".into(),
            directory_id,
        })?;
    }
    runtime.block_on(manager.prepare_loading());
    let mut logs = vec![];
    for log_dir in manager.online() {
        let is_clean = log_dir.take_clean_shutdown_marker()?.is_some();
        logs.extend(runtime.block_on(log_dir.load(1, is_clean, |_| config()))?.0);
    }
    let ids = manager.online().iter().map(|log_dir| log_dir.directory_id()).collect();
    manager.online().iter().try_for_each(|log_dir| log_dir.write_siblings(&ids))?;
    Ok((manager, logs))
}

/// Returns the disk, and the directories of the next start.
fn stopped_broker(seed: u64, stop: Stop, state: State) -> (SimDisk, Vec<PathBuf>) {
    random::seed(seed);
    let disk = mount(seed);
    let mut paths = DIRECTORIES.map(PathBuf::from).to_vec();
    let (manager, _) = load_all(&paths).expect("the disk works");
    if state == State::PageCache {
        manager.online()[0].remove_flushed_marker().expect("removed");
    }
    for (log_dir, indexes) in manager.online().iter().zip([[0, 1], [2, 3]]) {
        run(log_dir, indexes, stop);
    }
    drop(manager);
    disk.end_process();
    damage(state);
    if state == State::NewDirectory {
        paths.push("/disk/new".into());
    }
    // Otherwise a power loss during the start would damage the logs further.
    vltava_host::disk::sync_file_system(Path::new("/disk")).expect("synced");
    (disk, paths)
}

/// Each log gets two segments of flushed batches, and a last batch that only the journal has.
fn run(log_dir: &LogDir, indexes: [i32; 2], stop: Stop) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
    log_dir.write_last_broker_epoch(EPOCH).expect("written");
    log_dir.journal().enable(0);
    runtime.block_on(log_dir.journal().maintain()).expect("there is space");
    for index in indexes {
        let name = PartitionName::new("orders", PartitionIndex(index));
        let checkpoint = |log: &Log| {
            let point = log.recovery_checkpoint().expect("it has advanced");
            log_dir.checkpoint_recovery_points([(name.clone(), point)].into()).expect("written");
        };
        let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), config()).expect("created");
        (0..4).for_each(|_| append(&mut log).expect("appended"));
        log.flush().expect("flushed");
        checkpoint(&log);
        log.set_journaled(true);
        append(&mut log).expect("appended");
        let mut flushes = [log.begin_flush().expect("something was appended")];
        assert_eq!(log_dir.journal().commit(&mut flushes).expect("the disk works"), Commit::Durable);
        log.end_flush(&flushes[0]);
        if stop == Stop::Clean {
            log.close().expect("closed");
            checkpoint(&log);
        }
    }
    if stop == Stop::Clean {
        log_dir.write_clean_shutdown_marker(EPOCH).expect("written");
    }
}

fn damage(state: State) {
    let path = |name: &str| Path::new(DIRECTORY).join(name);
    let remove = |name| fs::remove_file(path(name)).expect("the file exists");
    let change = |name, change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = fs::read(path(name)).expect("the file exists");
        change(&mut bytes);
        fs::write(path(name), bytes).expect("written");
    };
    let batch_size = batch(0).len();
    match state {
        State::Intact | State::PageCache | State::NewDirectory => {}
        State::TornTail => change(ACTIVE_SEGMENT, &|bytes| bytes.resize(2 * batch_size + 30, 0)),
        State::CorruptBatch => {
            change("orders-0/00000000000000000000.log", &|bytes| bytes[100] ^= 1);
            remove("orders-0/00000000000000000000.timeindex");
        }
        State::WrongEpoch => change("orders-0/00000000000000000000.log", &|bytes| bytes[15] ^= 1),
        State::LostSegment => remove(ACTIVE_SEGMENT),
        State::LostMarks => remove("vltava-doubtful-replicas"),
        State::LostJournal => ["vltava-journal-0", "vltava-journal-1"].into_iter().for_each(remove),
        State::RaisedCheckpoint => {
            change("replication-offset-checkpoint", &|bytes| *bytes = b"0\n1\norders 0 9\n".into())
        }
        State::MissedStart => change("vltava-last-start", &|bytes| bytes[0] ^= 1),
        State::MovedLog => fs::rename(path("orders-0"), Path::new(DIRECTORIES[1]).join("orders-0")).expect("moved"),
    }
}
