//! Random histories of operations on the logs of two directories, with crashes in the middle of operations.

mod bit_rot;
mod cleaning;
mod concurrent;
mod journaling;
mod moving;
mod operations;
mod reopening;

use std::sync::Arc;

use vltava_host::disk::{Faults, SimDisk};
use vltava_host::random::Generator;
use vltava_storage::{
    CleaningPass, Flush, FutureLog, Log, LogConfig, LogDir, LogReader, PartitionName, PendingSnapshot, SegmentScrub,
    StorageError,
};
use vltava_types::PartitionIndex;

use crate::storage::check::check;
use crate::storage::model::{Allowed, Cleaning, Model};

const MOUNT: &str = "/disk";

const DIRECTORIES: [&str; 2] = ["data", "more"];

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The kind of faults in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The process ends, or the power fails, in the middle of operations.
    Crashes,
    /// Crashes, and failed writes and syncs. A log directory is not used after such a failure.
    FailingDisk,
    /// Crashes, and a disk that fills up until an operation fails.
    FullDisk,
    /// Crashes, and bit flips in flushed data.
    BitRot,
    /// Syncs do nothing. This tests the checks, which must detect it.
    LyingDisk,
}

/// A log under test and its model.
struct TestLog {
    name: PartitionName,
    model: Model,
    /// `None` before it was created and after it was deleted.
    log: Option<Log>,
    topics: u8,
    /// The index of its log directory.
    dir_index: usize,
    /// Its future log, while it is being moved to the other directory.
    future: Option<FutureLog>,
    /// The offsets of a batch that is corrupt on disk.
    corrupt_batch: Option<(i64, i64)>,
    /// A compaction in progress, and what it may remove. It may outlive the log.
    pass: Option<(CleaningPass, Cleaning)>,
    /// A flush in progress. It may outlive the log too.
    flush: Option<Flush>,
    snapshot: Option<PendingSnapshot>,
    /// Open readers, each with the bytes that the log held when it was opened.
    readers: Vec<(LogReader, Vec<u8>)>,
    scrubs: Vec<SegmentScrub>,
    /// The states that a crash may leave during the current operation, if they differ from [`Allowed::after`].
    in_progress: Option<Allowed>,
}

pub struct Run {
    random: Generator,
    fault_kind: FaultKind,
    /// Whether appends are committed to the journals too.
    pub is_journaled: bool,
    pub disk: SimDisk,
    log_dirs: [Arc<LogDir>; 2],
    logs: Vec<TestLog>,
    config: Arc<LogConfig>,
    runtime: tokio::runtime::Runtime,
    /// The cleaner's clock.
    now: i64,
    /// The operations so far.
    transcript: Transcript,
    pub recoveries: usize,
    /// The number of start attempts since the process last ended.
    starts: usize,
}

/// A description of each operation, printed if the test panics.
struct Transcript {
    seed: u64,
    lines: Vec<String>,
}

impl Drop for Transcript {
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("VLTAVA_QUIET").is_none() {
            eprintln!("seed {}:\n{}\n", self.seed, self.lines.join("\n"));
        }
    }
}

type Outcome = Result<(), StorageError>;
impl Run {
    pub fn new(seed: u64, fault_kind: FaultKind) -> Self {
        let mut random = Generator::new(seed);
        vltava_host::random::seed(random.u64());
        let disk = SimDisk::mount(MOUNT, random.u64());
        let log_dirs = DIRECTORIES.map(|name| reopening::open(name).expect("an empty disk works"));
        let config = LogConfig {
            segment_bytes: [600, 1500, 6000][random.below(3) as usize],
            index_interval_bytes: [0, 100, 1000][random.below(3) as usize],
            retention_ms: [-1, -1, 300][random.below(3) as usize],
            retention_bytes: [-1, 2500][random.below(2) as usize],
            file_delete_delay_ms: 0,
            is_compacted: random.below(3) > 0,
            delete_by_retention: random.below(2) == 0,
            delete_retention_ms: DAY_MS,
            ..LogConfig::default()
        };
        let logs = (0..1 + random.below(2)).map(|index| TestLog {
            name: PartitionName::new("orders", PartitionIndex(index as i32)),
            model: Model::default(),
            log: None,
            topics: 0,
            dir_index: index as usize % DIRECTORIES.len(),
            future: None,
            corrupt_batch: None,
            pass: None,
            flush: None,
            snapshot: None,
            readers: vec![],
            scrubs: vec![],
            in_progress: None,
        });
        let logs = logs.collect();
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without a driver");
        let transcript = Transcript { seed, lines: vec![format!("{fault_kind:?} with {config:?}")] };
        let config = Arc::new(config);
        Self {
            random,
            fault_kind,
            is_journaled: false,
            disk,
            log_dirs,
            logs,
            config,
            runtime,
            now: DAY_MS,
            transcript,
            recoveries: 0,
            starts: 0,
        }
    }

    /// Runs `steps` operations, followed by a power loss.
    pub fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            if self.random.below(6) == 0 {
                self.schedule_fault();
            }
            let index = self.random.below(self.logs.len() as u64) as usize;
            let outcome = if self.is_journaled { self.step_with_journal(index) } else { self.step(index) };
            self.finish(outcome);
            if self.transcript.seed % 5 < 2 {
                let outcome = self.advance_snapshot(index);
                self.finish(outcome);
            }
        }
        self.note("the power fails");
        self.disk.lose_power();
        self.reopen(false);
    }

    /// Schedules a fault for one of the next disk operations.
    fn schedule_fault(&mut self) {
        let within = [3, 12, 40][self.random.below(3) as usize];
        let soon = Some(1 + self.random.below(within));
        let mut faults = Faults { syncs_lie: self.fault_kind == FaultKind::LyingDisk, ..Faults::default() };
        match (self.fault_kind, self.random.below(3)) {
            (FaultKind::FailingDisk, 0) => faults.write_fails_at = soon,
            (FaultKind::FailingDisk, 1) => faults.sync_fails_at = soon,
            _ => faults.power_fails_at = soon,
        }
        self.note(format!("{faults:?}"));
        self.disk.set_faults(faults);
        if self.fault_kind == FaultKind::FullDisk {
            self.disk.set_capacity(2000 + self.random.below(20_000));
        }
    }

    /// Handles an operation's outcome: compares the logs with their models, or recovers from the failure.
    fn finish(&mut self, outcome: Outcome) {
        match outcome {
            Ok(()) if !self.disk.is_without_power() => {
                for test_log in &mut self.logs {
                    test_log.in_progress = None;
                    if let Some(log) = test_log.log.as_ref().filter(|_| test_log.corrupt_batch.is_none()) {
                        check(log, &test_log.model);
                    }
                }
            }
            // An operation that ignores disk errors may succeed although the power has failed.
            Ok(()) => self.reopen(false),
            Err(error) if error.is_full() && !self.disk.is_without_power() => {
                self.note(format!("  {error}"));
                assert!(self.fault_kind == FaultKind::FullDisk, "{error}");
                self.restart_after_full_disk();
            }
            Err(error) => {
                self.note(format!("  {error}"));
                let is_expected =
                    self.disk.is_without_power() || error.is_io() && self.fault_kind != FaultKind::Crashes;
                assert!(is_expected, "{error}");
                // As the broker does. After a failed sync, the page cache holds clean pages that are not on disk.
                self.log_dirs.iter().for_each(|log_dir| log_dir.mark_failed());
                if self.random.below(2) == 0 {
                    self.note("  and the power fails");
                    self.disk.lose_power();
                }
                self.reopen(false);
            }
        }
    }

    /// Restarts after a full disk rejected an operation, which either had no effect or was rolled back.
    ///
    /// A power loss may bring rolled-back batches back, like any unacknowledged ones. Restarting the process first
    /// spares the model from tracking them.
    fn restart_after_full_disk(&mut self) {
        self.disk.set_faults(Faults::default());
        self.end_process();
        self.try_reopen(false).expect("the disk works");
    }

    fn note(&mut self, line: impl Into<String>) {
        self.transcript.lines.push(line.into());
    }

    /// One operation on one log, or on all of them.
    fn step(&mut self, index: usize) -> Outcome {
        if self.logs[index].log.is_none() {
            return self.create(index);
        }
        match self.random.below(100) {
            0..28 => self.append(index),
            28..31 => self.append_after_gap(index),
            31..36 if self.config.is_compacted => self.compact(index),
            31..36 => self.append(index),
            36..40 => self.advance_move(index),
            48..50 if self.fault_kind == FaultKind::BitRot => self.inject_bit_rot(index),
            40..50 => self.flush(index),
            50..52 => self.start_concurrent_work(index),
            52..54 => self.finish_concurrent_work(index),
            54..58 => self.flush_while_appending(index),
            58..66 => self.truncate(index),
            66..72 => self.advance_start(index),
            72..78 => self.delete_old_segments(index),
            78..80 => self.reset(index),
            80..88 => self.checkpoint(),
            88..90 => self.roll(index),
            90..94 => self.restart(),
            94..96 => self.recreate(index),
            96..98 => {
                self.note("the process is killed");
                self.reopen(false);
                Ok(())
            }
            _ => {
                self.note("the power fails");
                self.disk.lose_power();
                self.reopen(false);
                Ok(())
            }
        }
    }
}
