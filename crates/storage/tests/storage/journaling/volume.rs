//! A journal outside its log directory.

use vltava_storage::{Journal, LastJournalDir, MetaProperties};
use vltava_types::{BrokerId, DirectoryId};

use super::*;
use crate::batch::{batch, read_set_aside};

const ALL: &str = "0..=0@0 1..=1@0 2..=2@0";

struct Disks {
    data: PathBuf,
    journals: PathBuf,
    root: tempfile::TempDir,
}

impl Disks {
    /// A running broker with three batches that are only in its journal.
    async fn running() -> (Self, Arc<LogDir>, Log) {
        let root = tempfile::tempdir().expect("a temporary directory");
        let disks = Self { data: root.path().join("data"), journals: root.path().join("journals"), root };
        let (log_dir, _) = load(&disks.data, Some(&disks.journals)).await;
        log_dir.journal().enable(0);
        log_dir.journal().maintain().await.expect("there is space");
        let mut log = create(&log_dir);
        (0..3).for_each(|_| append_and_commit(&log_dir, &mut log, 1, 0));
        (disks, log_dir, log)
    }

    async fn crashed() -> Self {
        let (disks, log_dir, log) = Self::running().await;
        drop((log, log_dir));
        fs::write(segment(&disks.data), b"").expect("written");
        disks
    }

    /// The batches after a start with this setting, and whether the log is possibly incomplete.
    async fn restart(&self, journal_dir: Option<&Path>) -> (String, bool) {
        let (log_dir, loaded) = load(&self.data, journal_dir).await;
        assert_eq!(journal_files(&self.data), [""; 0]);
        (show(&loaded[0].log), log_dir.is_possibly_incomplete(&name()))
    }

    fn has_set_aside(&self) -> bool {
        list(&self.data).iter().any(|name| name.ends_with("-stray"))
    }
}

async fn load(data: &Path, journal_dir: Option<&Path>) -> (Arc<LogDir>, Vec<LoadedLog>) {
    let log_dir = Arc::new(LogDir::open(data).expect("opened"));
    log_dir.place_journal(journal_dir).expect("placed");
    let (loaded, _) = log_dir.load(1, false, |_| Arc::default()).await.expect("loaded");
    (log_dir, loaded)
}

#[tokio::test]
async fn the_journal_is_replayed_whatever_the_setting_is_after_a_crash() {
    for setting in [Some("journals"), Some("other"), None] {
        let disks = Disks::crashed().await;
        let journal_dir = setting.map(|name| disks.root.path().join(name));
        assert_eq!(disks.restart(journal_dir.as_deref()).await, (ALL.to_owned(), false));
        assert_eq!(list(&disks.journals).len(), usize::from(setting == Some("journals")), "only the new run's is left");
    }
}

#[tokio::test]
async fn a_crash_before_a_file_is_linked_leaves_nothing_whatever_the_setting_is() {
    for setting in [Some("journals"), Some("other"), None] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let data = root.path().join("data");
        let journals = root.path().join("journals");
        drop(load(&data, Some(&journals)).await);
        let crashed = list(&journals).remove(0);
        fs::write(journals.join(&crashed).join("vltava-journal-1"), [0; 4096]).expect("written");
        load(&data, setting.map(|name| root.path().join(name)).as_deref()).await;
        assert!(!list(&journals).contains(&crashed), "{setting:?}");
        assert!(!list(&data).iter().any(|name| name.ends_with("-stray")));
    }
}

#[tokio::test]
async fn a_snapshot_that_lacks_only_the_last_commit_does_not_pass_for_complete() {
    let (disks, log_dir, mut log) = Disks::running().await;
    let file = fs::read_link(disks.data.join("vltava-journal-0")).expect("a link");
    let snapshot = fs::read(&file).expect("read");
    append_and_commit(&log_dir, &mut log, 1, 0);
    drop((log, log_dir));
    fs::write(segment(&disks.data), b"").expect("written");
    fs::write(file, snapshot).expect("written");
    assert_eq!(disks.restart(Some(&disks.journals)).await, (ALL.to_owned(), true));
}

#[tokio::test]
async fn a_snapshot_that_lacks_only_the_last_commit_is_outdated() {
    for commit in [Journal::commit, Journal::commit_beside] {
        let (disks, log_dir, mut log) = Disks::running().await;
        let files =
            [0, 1].map(|index| fs::read_link(disks.data.join(format!("vltava-journal-{index}"))).expect("a link"));
        let snapshots = files.each_ref().map(|file| fs::read(file).expect("read"));
        append(&mut log, 1, 0);
        let flush = log.begin_flush().expect("an append");
        assert_eq!(commit(log_dir.journal(), &mut [flush]).expect("committed"), Commit::Durable);
        drop((log, log_dir));
        let lacks_journal = || LastJournalDir::of(&disks.data, Some(&disks.journals)).expect("recorded").lacks_journal;
        assert!(!lacks_journal());
        files.iter().zip(snapshots).for_each(|(file, snapshot)| fs::write(file, snapshot).expect("written"));
        assert!(lacks_journal());
    }
}

#[tokio::test]
async fn a_snapshot_of_the_log_directory_is_continued_only_by_its_own_history() {
    for is_truncated in [false, true] {
        let (disks, log_dir, mut log) = Disks::running().await;
        log.write_buffered().expect("written");
        let files = [segment(&disks.data), disks.data.join("vltava-live-journals")];
        let snapshots = files.each_ref().map(|file| fs::read(file).expect("read"));
        let epoch = i32::from(is_truncated);
        if is_truncated {
            log.truncate_to(Offset(2)).expect("truncated");
            append(&mut log, 1, epoch);
        }
        // A sync ends the run of entries.
        log_dir.journal().request_checkpoint();
        log_dir.journal().maintain().await.expect("there is space");
        log.flush().expect("flushed");
        append_and_commit(&log_dir, &mut log, 1, epoch);
        drop((log, log_dir));
        files.iter().zip(snapshots).for_each(|(file, snapshot)| fs::write(file, snapshot).expect("written"));
        fs::remove_if_present(&disks.data.join("orders-0/leader-epoch-checkpoint")).expect("removed");
        let expected = if is_truncated { ALL.to_owned() } else { format!("{ALL} 3..=3@0") };
        assert_eq!(disks.restart(Some(&disks.journals)).await, (expected, is_truncated));
        assert_eq!(disks.has_set_aside(), is_truncated);
    }
}

#[tokio::test]
async fn a_moved_volume_and_a_lost_link_are_found_by_the_salt() {
    let disks = Disks::crashed().await;
    let moved = disks.root.path().join("moved");
    fs::rename(&disks.journals, &moved).expect("renamed");
    assert_eq!(disks.restart(Some(&moved)).await, (ALL.to_owned(), false));

    let disks = Disks::crashed().await;
    fs::remove_file(disks.data.join("vltava-journal-0")).expect("removed");
    assert_eq!(disks.restart(Some(&disks.journals)).await, (ALL.to_owned(), false));
    assert!(!disks.has_set_aside());
}

#[tokio::test]
async fn another_brokers_volume_is_not_replayed_and_the_own_one_is_set_aside_when_it_returns() {
    let disks = Disks::crashed().await;
    let other = Disks::crashed().await;
    let identity = MetaProperties {
        node_id: BrokerId(1),
        cluster_id: "cluster".to_owned(),
        directory_id: DirectoryId::from_random([1; 16]),
    };
    let away = disks.root.path().join("away");
    let foreign = list(&other.journals);
    fs::rename(&disks.journals, &away).expect("renamed");
    let path = disks.data.join(MetaProperties::FILE_NAME);
    LogDir::open(&disks.data).expect("opened").write_meta_properties(&identity).expect("written");
    assert_eq!(disks.restart(Some(&other.journals)).await, (String::new(), true));
    assert_eq!(journal_files(&other.journals.join(&foreign[0])).len(), 2);
    assert!(!disks.has_set_aside());

    // The first run had no directory id yet.
    fs::remove_file(path).expect("removed");
    assert_eq!(disks.restart(Some(&away)).await.0, "");
    let kept = read_set_aside(&disks.data, "vltava-journal-0");
    let last = batch(2, 1, 0);
    assert!(kept.windows(last.len()).any(|bytes| bytes == last));
    assert_eq!(list(&away).len(), 1);
}

#[tokio::test]
async fn a_journal_that_an_older_release_has_replayed_is_removed() {
    let (disks, log_dir, log) = Disks::running().await;
    log.write_buffered().expect("written");
    drop((log, log_dir));
    for name in ["vltava-journal-0", "vltava-journal-1", "vltava-live-journals"] {
        fs::remove_file(disks.data.join(name)).expect("removed");
    }
    assert_eq!(disks.restart(Some(&disks.journals)).await, (ALL.to_owned(), false));
    assert!(!disks.has_set_aside());
    assert_eq!(list(&disks.journals).len(), 1);
}

#[tokio::test]
async fn a_copy_of_the_directory_leaves_the_journal_to_the_original() {
    let disks = Disks::crashed().await;
    let copy = disks.root.path().join("copy");
    assert!(std::process::Command::new("cp").arg("-a").args([&disks.data, &copy]).status().expect("run").success());
    assert_eq!(show(&load(&copy, Some(&disks.journals)).await.1[0].log), ALL);
    assert_eq!(disks.restart(Some(&disks.journals)).await, (ALL.to_owned(), false));
}

#[tokio::test]
async fn a_clean_shutdown_leaves_nothing_on_the_volume() {
    let (disks, log_dir, mut log) = Disks::running().await;
    log.close().expect("closed");
    log_dir.write_clean_shutdown_marker(BrokerEpoch(1)).expect("written");
    assert_eq!([list(&disks.journals), journal_files(&disks.data)], [[""; 0]; 2]);
}

#[tokio::test]
async fn a_start_that_ends_before_the_replay_keeps_the_check_of_the_volume() {
    for setting in [Some("other"), None] {
        let disks = Disks::crashed().await;
        let journal_dir = setting.map(|name| disks.root.path().join(name));
        LogDir::open(&disks.data).expect("opened").place_journal(journal_dir.as_deref()).expect("placed");
        fs::remove_dir_all(&disks.journals).expect("removed");
        let last = LastJournalDir::of(&disks.data, journal_dir.as_deref()).expect("recorded");
        assert_eq!((last.path, last.lacks_journal), (disks.journals, true));
    }
}

#[tokio::test]
async fn no_journal_is_created_on_a_volume_before_its_place_is_recorded() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let data = root.path().join("data");
    let journals = root.path().join("journals");
    let (log_dir, _) = load(&data, Some(&journals)).await;
    // As after a start on a full disk.
    fs::remove_file(data.join("vltava-mount-point")).expect("removed");
    log_dir.journal().enable(0);
    log_dir.journal().maintain().await.expect("there is space");
    assert!(LastJournalDir::of(&data, Some(&journals)).is_some());
}
