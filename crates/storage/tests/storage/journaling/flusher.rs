//! The flusher's commits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use vltava_host::{task, thread};
use vltava_storage::{Flushable, Flusher};

use super::*;

struct Partition {
    log: Mutex<Log>,
    /// The answers of `is_blocked`, and then false.
    blocks: Mutex<std::slice::Iter<'static, bool>>,
    is_durable: Notify,
}

impl Flushable for Partition {
    fn begin_flush(&self, _log_dir: &Path) -> Option<Flush> {
        self.log.lock().begin_flush()
    }

    fn end_flush(&self, flush: &Flush) {
        assert_eq!(self.log.lock().end_flush(flush), Offset(2));
        self.is_durable.notify_one();
    }

    fn is_blocked(&self) -> bool {
        self.blocks.lock().next() == Some(&true)
    }
}

/// The flushes until one append to each log is durable.
async fn flushes(logs: i32, blocks: &'static [bool]) -> usize {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, _) = start(root.path()).await;
    let partition = |index| {
        let name = PartitionName::new("orders", PartitionIndex(index));
        let mut log = log_dir.create(&name, TopicId::from_random([1; 16]), Arc::default()).expect("created");
        log.set_journaled(true);
        append(&mut log, 1, 0);
        log.flush().expect("the epochs are written");
        append(&mut log, 1, 0);
        Arc::new(Partition { log: Mutex::new(log), blocks: Mutex::new(blocks.iter()), is_durable: Notify::new() })
    };
    let partitions = Vec::from_iter((1..=logs).map(partition));
    let flushes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&flushes);
    let on_flushed = move |_| _ = counted.fetch_add(1, Ordering::Relaxed);
    let flusher = Flusher::start_with_journal(&log_dir, 2, on_flushed, |error| panic!("{error}"));
    flusher.mark_all_dirty(partitions.iter().map(|partition| Arc::clone(partition) as Arc<dyn Flushable>));
    for partition in &partitions {
        partition.is_durable.notified().await;
    }
    flushes.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_that_are_marked_together_share_a_commit() {
    assert_eq!(flushes(10, &[]).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_blocked_before_or_after_its_commit_becomes_durable_later() {
    assert_eq!(flushes(1, &[true]).await, 1);
    assert_eq!(flushes(1, &[false, true]).await, 2);
}

/// A log whose first sync ends only on request.
struct Syncing {
    log: Mutex<Log>,
    is_syncing: Notify,
    may_end: Mutex<mpsc::Receiver<()>>,
}

impl Flushable for Syncing {
    fn begin_flush(&self, _log_dir: &Path) -> Option<Flush> {
        self.log.lock().begin_flush()
    }

    fn end_flush(&self, flush: &Flush) {
        self.is_syncing.notify_one();
        let _ = self.may_end.lock().recv();
        self.log.lock().end_flush(flush);
    }
}

/// The clock stands still while the sync runs, so no periodic job writes the segment.
#[tokio::test(start_paused = true)]
async fn a_large_append_is_written_while_the_previous_one_is_synced() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (log_dir, log) = start(root.path()).await;
    let (end_sync, may_end) = mpsc::channel();
    let syncing = Arc::new(Syncing { log: Mutex::new(log), is_syncing: Notify::new(), may_end: Mutex::new(may_end) });
    let flusher = Flusher::start_with_journal(&log_dir, 2, |_| {}, |error| panic!("{error}"));
    let produce = || {
        append_bytes(&mut syncing.log.lock(), 300 << 10);
        flusher.mark_dirty(Arc::clone(&syncing) as Arc<dyn Flushable>);
    };
    produce();
    syncing.is_syncing.notified().await;
    produce();
    let is_written = || fs::metadata(segment(root.path())).expect("it exists").len() > 600 << 10;
    for _ in 0..30_000 {
        if !is_written() {
            task::blocking(|| thread::sleep(Duration::from_millis(1))).await;
        }
    }
    assert!(is_written());
    assert_eq!(syncing.log.lock().recovery_point(), Offset(0));
    drop(end_sync);
}
