//! Writes the tails of a log directory's segments to their files, in large pieces and off the data threads, and expires
//! their caches. Durability never depends on this job: every sync of a segment writes its tail first.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use vltava_host::direct_io::BLOCK_BYTES;
use vltava_host::{fs, task, thread};

use crate::StorageError;
use crate::error::ignore_if_full;
use crate::file::lazy_file::LazyFile;
use crate::file::pacer::SYNC_BYTES;
use crate::file::tail::Budget;
use crate::segment::Segment;

/// The bounds of [`step_bytes`].
const MAX_STEP_BYTES: u64 = if cfg!(vltava_sim) { 2 << 10 } else { 512 << 10 };
const MIN_STEP_BYTES: u64 = SYNC_BYTES as u64;

/// The steps of all logs together. On average, half of that is dirty in the page cache.
const DIRECTORY_STEP_BYTES: u64 = 128 * MAX_STEP_BYTES;

/// A thread that has written due segments looks for more after this long. While it finds some, a commit wakes no thread.
const ROUND_PAUSE: Duration = Duration::from_millis(4);

/// The interval of the passes over all tails. A chunk is cached for one to two of them.
const PASS_INTERVAL: Duration = Duration::from_millis(100);

/// Under load, each segment is written in one of this many passes. They take turns, so that the writes are spread out.
const PASSES_PER_WRITE: usize = 10;

#[derive(Debug)]
pub(crate) struct WriteBehind {
    pub budget: Arc<Budget>,
    queues: Mutex<Queues>,
    has_segments: Notify,
    has_appended_since_pass: AtomicBool,
    /// Another process may own the directory, so nothing is written any more.
    is_stopped: AtomicBool,
}

#[derive(Debug, Default)]
struct Queues {
    /// The segments whose tail may hold something, each once, with the number of passes until its next write.
    listed: Vec<(Weak<Segment>, usize)>,
    /// The segments that have completed a step, each once.
    due: Vec<Weak<Segment>>,
}

impl WriteBehind {
    pub fn new(log_dir: &Path) -> Self {
        Self {
            budget: Arc::new(Budget::new(log_dir)),
            queues: Mutex::default(),
            has_segments: Notify::new(),
            has_appended_since_pass: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Call it after each addition to the segment's tail.
    pub fn on_pushed(&self, segment: &Arc<Segment>) {
        self.has_appended_since_pass.store(true, Ordering::Relaxed);
        if !segment.is_listed.swap(true, Ordering::AcqRel) {
            let listed = &mut self.queues.lock().listed;
            listed.push((Arc::downgrade(segment), PASSES_PER_WRITE - listed.len() % (PASSES_PER_WRITE / 2)));
            self.has_segments.notify_one();
        }
        if self.budget.has_reserve() && self.budget.is_under_pressure() {
            self.budget.needs_writing.notify_one();
        }
    }

    /// Call it for the bytes of each commit, because no sync of their segment will follow. The journal has entries of
    /// `logs` logs.
    pub fn on_committed(&self, segment: &Arc<Segment>, positions: Range<u64>, logs: usize) {
        let step = |position: u64| (position + u64::from(segment.write_phase)) / step_bytes(logs);
        if step(positions.start) < step(positions.end) && !segment.is_due.swap(true, Ordering::AcqRel) {
            self.queues.lock().due.push(Arc::downgrade(segment));
            self.budget.needs_writing.notify_one();
        }
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    /// Runs until a write fails, which means that the log directory has failed.
    pub async fn run(self: &Arc<Self>) -> StorageError {
        let mut next_pass = Instant::now();
        loop {
            if self.queues.lock().listed.is_empty() {
                self.has_segments.notified().await;
                next_pass = Instant::now() + PASS_INTERVAL;
            }
            let _ = timeout_at(next_pass, self.budget.needs_writing.notified()).await;
            let mut files = Vec::new();
            if next_pass <= Instant::now() || self.budget.is_under_pressure() {
                next_pass = Instant::now() + PASS_INTERVAL;
                files = self.pass();
            }
            if !files.is_empty() || !self.queues.lock().due.is_empty() {
                let write_behind = Arc::clone(self);
                if let Err(error) = task::blocking(move || write_behind.write_until(&files, next_pass)).await {
                    return error;
                }
            }
        }
    }

    /// Expires the caches, and returns the files to write. When appends pause, those are all unwritten segments.
    pub fn pass(&self) -> Vec<Arc<LazyFile>> {
        let writes_all =
            !self.has_appended_since_pass.swap(false, Ordering::Relaxed) || self.budget.is_under_pressure();
        let mut files = Vec::new();
        let mut listed = std::mem::take(&mut self.queues.lock().listed);
        listed.retain_mut(|(segment, passes_left)| {
            let Some(segment) = segment.upgrade() else { return false };
            let log = segment.file();
            *passes_left = passes_left.checked_sub(1).unwrap_or(PASSES_PER_WRITE - 1);
            if (writes_all || *passes_left == 0) && log.unwritten_bytes() > 0 {
                files.push(Arc::clone(log));
            }
            files.extend(segment.due_indexes().cloned());
            // Under the tail's lock, so that a concurrent append is either seen here or lists the segment again.
            let mut tail = log.tail();
            tail.expire();
            segment.is_listed.store(!tail.is_empty(), Ordering::Release);
            !tail.is_empty()
        });
        self.queues.lock().listed.append(&mut listed);
        files
    }

    /// Writes the due segments and `files`. One that lacks space or a file descriptor is left for a later pass.
    pub fn write(&self, files: &[Arc<LazyFile>]) -> Result<(), StorageError> {
        if self.is_running() {
            self.budget.release_reserve_if_space_is_low()?;
        }
        self.write_due()?;
        files.iter().take_while(|_| self.is_running()).try_for_each(|file| ignore_if_full(file.write_tail()))
    }

    /// Like [`WriteBehind::write`], and goes on with the segments that become due until `next_pass`.
    fn write_until(&self, files: &[Arc<LazyFile>], next_pass: Instant) -> Result<(), StorageError> {
        let mut next_round = Instant::now() + ROUND_PAUSE;
        self.write(files)?;
        while next_round < next_pass && !self.budget.is_under_pressure() {
            thread::sleep(next_round.saturating_duration_since(Instant::now()));
            next_round = Instant::now() + ROUND_PAUSE;
            if !self.write_due()? {
                break;
            }
        }
        Ok(())
    }

    fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::Acquire)
    }

    /// Returns whether any segment was due.
    fn write_due(&self) -> Result<bool, StorageError> {
        let due = std::mem::take(&mut self.queues.lock().due);
        for segment in due.iter().filter_map(Weak::upgrade).take_while(|_| self.is_running()) {
            segment.is_due.store(false, Ordering::Release);
            // The last block is left out, because it is about to change again.
            let end = segment.size() / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
            ignore_if_full(segment.file().write_tail())?;
            if let Ok(file) = segment.file().descriptor() {
                fs::start_writeback(&file, 0, end);
            }
        }
        Ok(!due.is_empty())
    }
}

/// A segment is written each time small appends have added this much, and its writeback starts. Otherwise a checkpoint, or the
/// kernel after 30 seconds, would send all of it to the disk at once, and commits would queue behind it.
fn step_bytes(logs: usize) -> u64 {
    (DIRECTORY_STEP_BYTES / logs.next_power_of_two() as u64).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES)
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    #[test]
    fn many_logs_are_written_back_in_smaller_steps() {
        assert_eq!([0, 128, 200, 2_000].map(|logs| super::step_bytes(logs) >> 10), [512, 512, 256, 128]);
    }
}
