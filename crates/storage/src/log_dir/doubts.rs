//! Which logs here may lack what their replicas have acknowledged.
//!
//! In `flush` mode nothing is acknowledged that is not on disk, so that a log from which recovery has cut nothing holds all
//! of it. That has to be remembered: the next recovery finds nothing to cut, and the next process does not know what mode
//! this one acknowledged in. So
//! - a voucher stands in the directory while everything acknowledged here is on disk: from the end of loading on, until a
//!   replica acknowledges what is in the page cache. Loading begins with taking it away;
//! - what was cut is noted before the voucher stands again; and without one, or a clean shutdown, everything is;
//! - each start leaves its id in all directories before it loads them. If they tell of different ones, some were away: their logs
//!   may have gone on elsewhere meanwhile, and are old without a trace. Which ones is not known, so that everything is noted, and
//!   the new id comes after that.
//!
//! A note goes when the replica is in sync again. Whoever has none knows of no reason to doubt its log; that the disk itself
//! has lost something without a trace is not known here.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use vltava_host::fs;
use vltava_host::task::block_in_place;
use vltava_types::Offset;

use super::{LoadFailure, LoadedLog, LogDir};
use crate::error::AtPath;
use crate::{PartitionName, RecoveryReport, StorageError};

/// Notes are lines of this checkpoint, whose offsets are [`BEGUN_ANEW`] or mean nothing.
pub(crate) const DOUBTFUL_CHECKPOINT: &str = "vltava-doubtful-replicas";
const BEGUN_ANEW: Offset = Offset(1);
pub(crate) const VOUCHER_FILE: &str = "vltava-flushed";
const LAST_START_FILE: &str = "vltava-last-start";

impl LogDir {
    /// Whether the log may lack what this replica has acknowledged.
    #[must_use]
    pub fn is_doubtful(&self, partition: &PartitionName) -> bool {
        self.doubts_all.load(Ordering::Acquire) || self.doubtful.get(partition).is_some()
    }

    /// The log is about to lose what it holds. If there is no room for the note, all are doubted. Durable on return.
    pub fn doubt(&self, partition: &PartitionName) -> Result<(), StorageError> {
        self.note(partition, BEGUN_ANEW)
    }

    /// The log is about to come from another directory, and what is doubtful about it with it. Durable on return.
    pub fn doubt_as(&self, source: &Self, partition: &PartitionName) -> Result<(), StorageError> {
        if !source.is_doubtful(partition) {
            return Ok(());
        }
        self.note(partition, source.doubtful.get(partition).unwrap_or_default())
    }

    fn note(&self, partition: &PartitionName, doubt: Offset) -> Result<(), StorageError> {
        match self.doubtful.update([(partition, doubt)]) {
            Err(StorageError::Full { .. }) => {
                self.doubt_all()?;
                self.doubtful.update([(partition, doubt)])
            }
            outcome => outcome,
        }
    }

    /// Whether the log was begun anew, and the replica has not been in sync since.
    #[must_use]
    pub fn is_begun_anew(&self, partition: &PartitionName) -> bool {
        self.doubtful.get(partition) == Some(BEGUN_ANEW)
    }

    /// Until the next start, which finds neither notes nor a voucher and doubts everything as well: to remove them takes no
    /// room.
    fn doubt_all(&self) -> Result<(), StorageError> {
        self.doubts_all.store(true, Ordering::Release);
        self.doubtful.give_up_file()?;
        *self.has_voucher.lock() = false;
        remove_durably(self)
    }

    /// The replicas are in sync: they hold everything that was committed.
    pub fn trust_again(&self, partitions: &BTreeSet<PartitionName>) -> Result<(), StorageError> {
        self.doubtful.remove_all(partitions)
    }

    /// From now on, what is acknowledged may be in the page cache only. Durable on return.
    pub fn withdraw_voucher(&self) -> Result<(), StorageError> {
        let mut has_voucher = self.has_voucher.lock();
        if *has_voucher {
            block_in_place(|| remove_durably(self))?;
            *has_voucher = false;
        }
        Ok(())
    }

    /// The id of the last start that was here; `None` if there was none, or an earlier release's.
    pub(crate) fn last_start(&self) -> Option<Vec<u8>> {
        fs::read(self.path.join(LAST_START_FILE)).ok()
    }

    /// The directories tell of different starts: whatever [`LogDir::load`] finds is doubtful. Where the newer copy of a log may be
    /// in a directory that is not here, the one that is found may also lack deletions.
    pub(crate) fn doubt_what_is_found(&self, may_lack_deletions: bool) {
        self.may_be_old.store(true, Ordering::Release);
        self.doubts_all.fetch_or(may_lack_deletions, Ordering::AcqRel);
    }

    /// Returns whether there was one. It is durably gone on return, so that a crash while loading leaves everything in doubt.
    pub(super) fn take_voucher(&self) -> Result<bool, StorageError> {
        let had_voucher = fs::metadata(self.path.join(VOUCHER_FILE)).is_ok();
        if had_voucher {
            remove_durably(self)?;
        }
        if !self.may_be_old.load(Ordering::Acquire) && !self.doubts_all.load(Ordering::Acquire) {
            // Not at the end: if the power fails before, this directory would look as if it had been away.
            self.note_start()?;
        }
        Ok(had_voucher)
    }

    /// Everything was loaded. `is_vouched_for`: all that was acknowledged was on disk when the last process ended.
    pub(super) fn vouch(
        &self,
        loaded: &[LoadedLog],
        failures: &[LoadFailure],
        is_vouched_for: bool,
    ) -> Result<(), StorageError> {
        let doubts_all = self.doubts_all.load(Ordering::Acquire);
        let is_known = is_vouched_for && !doubts_all && !self.may_be_old.load(Ordering::Acquire);
        let is_cut = |log: &LoadedLog| {
            let RecoveryReport { bytes_cut, lost_below, hole_from, .. } = &log.recovery;
            *bytes_cut > 0 || lost_below.is_some() || hole_from.is_some()
        };
        let cut = loaded.iter().filter(|log| !is_known || is_cut(log)).map(|log| log.partition.clone());
        let gone = failures.iter().map(|failure| failure.partition.clone()).chain(self.lost_partitions());
        // A log that is old without a trace, or whose note is gone, may lack deletions like one that was begun anew.
        let least = if doubts_all { BEGUN_ANEW } else { Offset(0) };
        let note = |partition: PartitionName| {
            let known = self.doubtful.get(&partition).unwrap_or_default();
            (partition, known.max(least))
        };
        let notes: Vec<_> = cut.chain(gone).map(note).collect();
        let noted = self.doubtful.write(notes.clone()).and_then(|()| {
            let path = self.path.join(VOUCHER_FILE);
            fs::write_atomically(&path, b"").unless_full(&path)
        });
        match noted {
            Ok(()) => {
                self.doubts_all.store(false, Ordering::Release);
                *self.has_voucher.lock() = true;
            }
            Err(error) if error.is_full() => {
                self.doubt_all()?;
                self.doubtful.write(notes)?;
            }
            Err(error) => return Err(error),
        }
        self.note_start()
    }

    /// If there is no room for the id, an earlier one goes: a directory that was away since then has that, too.
    fn note_start(&self) -> Result<(), StorageError> {
        let (path, start) = (self.path.join(LAST_START_FILE), self.start.to_string());
        if self.last_start().as_deref() == Some(start.as_bytes()) {
            return Ok(());
        }
        match fs::write_atomically(&path, start.as_bytes()).unless_full(&path) {
            Err(error) if error.is_full() => {
                fs::remove_if_present(&path).at(&path)?;
                self.sync()
            }
            noted => noted,
        }
    }
}

/// If that fails in whatever way, nothing here may be relied on.
fn remove_durably(log_dir: &LogDir) -> Result<(), StorageError> {
    let path = log_dir.path.join(VOUCHER_FILE);
    fs::remove_if_present(&path).at(&path)?;
    log_dir.sync()
}
