//! Ends the process, with or without a power loss, and recovers the logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::disk::Faults;
use vltava_storage::{LoadedLog, LogDir, MetaProperties, PartitionName, StorageError, is_newer};
use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, TimestampMs, Uuid};

use super::{DIRECTORIES, FaultKind, MOUNT, Outcome, Run, TestLog, Transcript};
use crate::storage::check::{check_corrupt_recovery, check_recovered};
use crate::storage::model::{Allowed, Model};

type Loaded = BTreeMap<PartitionName, LoadedLog>;

impl Run {
    /// Drops everything that is open and recovers from the disk. The power may fail again during recovery.
    pub(super) fn reopen(&mut self, clean: bool) {
        self.end_process();
        loop {
            self.disk.restore_power();
            if self.random.below(4) == 0 {
                let power_fails_at = Some(1 + self.random.below(30));
                self.disk.set_faults(Faults { power_fails_at, ..Faults::default() });
            }
            match self.try_reopen(clean) {
                Ok(()) => break,
                Err(error) => {
                    self.note(format!("  reopening: {error}"));
                    assert!(self.disk.is_without_power(), "{error}");
                    assert!(!clean, "no power failure was scheduled");
                }
            }
        }
        // The power may have failed without any operation reporting it.
        self.disk.restore_power();
        self.disk.set_faults(Faults { syncs_lie: self.fault_kind == FaultKind::LyingDisk, ..Faults::default() });
    }

    pub(super) fn end_process(&mut self) {
        for test_log in &mut self.logs {
            test_log.log = None;
            test_log.pass = None;
            test_log.flush = None;
            test_log.snapshot = None;
            test_log.future = None;
            test_log.readers.clear();
            test_log.scrubs.clear();
        }
        self.starts = 0;
        self.disk.end_process();
        self.disk.set_capacity(u64::MAX >> 1);
    }

    pub(super) fn try_reopen(&mut self, clean: bool) -> Outcome {
        if clean {
            self.disk.set_faults(Faults::default());
        }
        self.starts += 1;
        let mut loaded = Loaded::new();
        let mut log_dirs = Vec::new();
        let mut clean_dirs = Vec::new();
        for name in DIRECTORIES {
            let log_dir = open(name)?;
            // The setting comes and goes.
            if self.is_journaled && !(self.transcript.seed / 4 + self.recoveries as u64).is_multiple_of(3) {
                log_dir.place_journal(Some(&path("journals")))?;
            }
            let marker = log_dir.take_clean_shutdown_marker()?;
            assert!(!clean || marker == Some(BrokerEpoch(7)), "the marker is {marker:?}");
            self.load(&log_dir, marker.is_some(), &mut loaded)?;
            log_dirs.push(log_dir);
            clean_dirs.push(marker.is_some());
        }
        self.check_corrupt_logs(&mut loaded)?;
        if self.disk.is_without_power() {
            return Err(StorageError::Io { path: path(""), source: std::io::Error::other("the power failed") });
        }
        self.log_dirs = log_dirs.try_into().expect("as many as before");
        for test_log in &mut self.logs {
            test_log.corrupt_batch = None;
            let allowed = test_log
                .in_progress
                .take()
                .unwrap_or_else(|| Allowed { may_be_missing: test_log.topics == 0, ..Allowed::after(&test_log.model) });
            let Some(loaded) = loaded.remove(&test_log.name) else {
                assert!(allowed.may_be_missing, "{} is missing", test_log.name);
                test_log.topics = 0;
                test_log.model = Model { epoch: test_log.model.epoch, ..Model::default() };
                continue;
            };
            note(&mut self.transcript, &loaded, &allowed);
            let LoadedLog { recovery: report, log, log_dir, .. } = loaded;
            test_log.model = check_recovered(&log, &allowed);
            test_log.model.follow(&mut self.random);
            assert!(report.lost_below.is_none() || allowed.may_have_lost, "{report:?}");
            assert_eq!(report.hole_from, None, "a crash must not leave a gap between segments");
            test_log.dir_index =
                self.log_dirs.iter().position(|known| Arc::ptr_eq(known, &log_dir)).expect("a known directory");
            assert!(
                !clean_dirs[test_log.dir_index] || report.bytes_scanned == 0,
                "a clean log was scanned: {report:?}"
            );
            test_log.topics = test_log.topics.max(1);
            test_log.log = Some(log);
        }
        assert!(loaded.is_empty(), "a deleted log has reappeared");
        self.recoveries += 1;
        Ok(())
    }

    /// Loads the logs of one directory. If a partition has two logs after a move, picks one as the broker does.
    fn load(&mut self, log_dir: &Arc<LogDir>, is_clean: bool, found: &mut Loaded) -> Outcome {
        let config = Arc::clone(&self.config);
        let (loaded, failures) = self.runtime.block_on(log_dir.load(1, is_clean, move |_| Arc::clone(&config)))?;
        for failure in failures {
            let test_log =
                self.logs.iter_mut().find(|test_log| test_log.name == failure.partition).expect("a known log");
            let is_reported = test_log.corrupt_batch.is_some() && matches!(failure.error, StorageError::Corrupt { .. });
            if !is_reported {
                return Err(failure.error);
            }
            self.transcript.lines.push(format!("  corruption detected: {}", failure.error));
            allow_to_be_missing(test_log);
            log_dir.set_aside(&failure.directory)?;
        }
        for log in loaded {
            let name = log.partition.clone();
            let Some(other) = found.remove(&name) else {
                found.insert(name, log);
                continue;
            };
            let (newer, older) =
                if is_newer(&log.as_duplicate(), &other.as_duplicate()) { (log, other) } else { (other, log) };
            // One log must be a copy of the other. The original may be the newer one, if it stayed in use because the
            // disk failed just after the copy was put in place.
            let is_copy =
                |log: &LoadedLog, of: &LoadedLog| log.as_duplicate().replaces == Some(of.log_dir.directory_id());
            assert!(
                is_copy(&newer, &older) || newer.as_duplicate().stays && is_copy(&older, &newer),
                "neither log is a copy of the other"
            );
            self.transcript.lines.push(format!("  of two logs, keep the one in {}", newer.log_dir.path().display()));
            older.log_dir.delete(older.log, TimestampMs(0))?;
            newer.log_dir.forget_replaced(&name)?;
            found.insert(name, newer);
        }
        Ok(())
    }

    /// Checks that each corrupt batch was truncated and reported, or is detected on read. Then deletes its log.
    fn check_corrupt_logs(&mut self, loaded: &mut Loaded) -> Outcome {
        for test_log in &mut self.logs {
            let Some(corrupt_batch) = test_log.corrupt_batch else { continue };
            let Some(found) = loaded.remove(&test_log.name) else { continue };
            let allowed = test_log.in_progress.clone().unwrap_or_else(|| Allowed::after(&test_log.model));
            note(&mut self.transcript, &found, &allowed);
            check_corrupt_recovery(&found, &allowed, corrupt_batch, self.starts == 1)?;
            allow_to_be_missing(test_log);
            found.log_dir.delete(found.log, TimestampMs(0))?;
        }
        Ok(())
    }
}

fn allow_to_be_missing(test_log: &mut TestLog) {
    let allowed = test_log.in_progress.take().unwrap_or_else(|| Allowed::after(&test_log.model));
    test_log.in_progress = Some(Allowed { may_be_missing: true, ..allowed });
}

fn note(transcript: &mut Transcript, loaded: &LoadedLog, allowed: &Allowed) {
    let start = loaded.log.log_start_offset();
    let end = loaded.log.log_end_offset();
    transcript.lines.push(format!(
        "  {}: {start}..{end} of {}..{}, durable {}, {:?}",
        loaded.partition, allowed.model.start, allowed.model.end, allowed.min_end, loaded.recovery
    ));
}

fn path(name: &str) -> PathBuf {
    Path::new(MOUNT).join(name)
}

/// Opens a log directory, and gives it a directory id if it has none.
pub(super) fn open(name: &str) -> Result<Arc<LogDir>, StorageError> {
    let log_dir = LogDir::open(&path(name))?;
    if log_dir.meta_properties().is_none() {
        let directory_id = DirectoryId(Uuid::from_random([name.as_bytes()[0]; 16]));
        log_dir.write_meta_properties(&MetaProperties {
            node_id: BrokerId(1),
            cluster_id: "simulated".to_owned(),
            directory_id,
        })?;
    }
    Ok(Arc::new(log_dir))
}
