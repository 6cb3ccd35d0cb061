//! Checks a log directory, a partition directory or a single segment without changing it, and describes the problems.
//! Uses the same parsers as the broker.
//!
//! A finding is either a normal result of a crash, which the next start repairs ([`Severity::Note`]), or corruption of
//! data that were durable ([`Severity::Damage`]).

mod directory;
mod partition;
mod segment;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::Offset;

use crate::error::AtPath;
use crate::file::lock::Lock;
use crate::file::names::LOG_SUFFIX;
use crate::{PartitionName, StorageError};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Informational, or repaired by the next start.
    Note,
    /// Durable data are corrupt or missing.
    Damage,
}

/// A problem or remark about one file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub path: PathBuf,
    /// The description: a sentence without a full stop.
    pub what: String,
}

/// The contents of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub path: PathBuf,
    pub base_offset: Offset,
    /// The offset after the last whole batch.
    pub end_offset: Offset,
    pub bytes: u64,
    pub batches: u64,
    pub records: u64,
    /// Names of the codecs that occur.
    pub codecs: BTreeSet<&'static str>,
}

/// The result of [`inspect`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    pub segments: Vec<SegmentSummary>,
    pub findings: Vec<Finding>,
}

/// How much to verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The headers of batches.
    Headers,
    /// Every byte of every batch, against its CRC.
    Everything,
}

impl Inspection {
    /// Whether no corruption or loss was found.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity < Severity::Damage)
    }

    fn note(&mut self, path: &Path, what: impl Into<String>) {
        self.find(Severity::Note, path, what);
    }

    fn corruption(&mut self, path: &Path, what: impl Into<String>) {
        self.find(Severity::Damage, path, what);
    }

    fn find(&mut self, severity: Severity, path: &Path, what: impl Into<String>) {
        self.findings.push(Finding { severity, path: path.to_owned(), what: what.into() });
    }
}

/// What the log directory's checkpoints and journal say about a log. By default, nothing counts as flushed.
#[derive(Clone, Copy, Debug, Default)]
struct CheckpointedState {
    /// The segment files themselves were on disk below this offset.
    recovery_point: Offset,
    /// The end of the records that the journal holds and the segments lack.
    journaled_end: Option<Offset>,
    log_start_offset: Offset,
    clean_shutdown: bool,
}

impl CheckpointedState {
    /// Whether the log was flushed up to `end_offset`, so that a crash cannot explain a problem below it.
    fn covers(&self, end_offset: Offset) -> bool {
        self.clean_shutdown || end_offset <= self.recovery_point
    }

    fn severity(&self, end_offset: Offset) -> Severity {
        if self.covers(end_offset) { Severity::Damage } else { Severity::Note }
    }
}

/// Inspects a log directory, a partition's directory, or a `.log` file. [`StorageError::Locked`] if a broker uses it.
pub fn inspect(path: &Path, depth: Depth) -> Result<Inspection, StorageError> {
    let path = std::path::absolute(path).at(path)?;
    let mut inspection = Inspection::default();
    if fs::metadata(&path).at(&path)?.is_file() {
        let partition = path.parent().unwrap_or(&path);
        let _lock = partition.parent().map(Lock::take_if_exists).transpose()?;
        segment::inspect_alone(&path, state_from_parent(partition)?, depth, &mut inspection)?;
    } else if is_partition(&path)? {
        let _lock = path.parent().map(Lock::take_if_exists).transpose()?;
        partition::inspect(&path, state_from_parent(&path)?, depth, &mut inspection)?;
    } else {
        let _lock = Lock::take_if_exists(&path)?;
        directory::inspect(&path, depth, &mut inspection)?;
    }
    Ok(inspection)
}

/// Reads a partition's state from the checkpoints of its parent directory.
fn state_from_parent(partition: &Path) -> Result<CheckpointedState, StorageError> {
    let name: Option<PartitionName> = partition.file_name().and_then(|name| name.to_str()?.parse().ok());
    let (Some(name), Some(log_dir)) = (name, partition.parent()) else { return Ok(CheckpointedState::default()) };
    Ok(directory::Checkpoints::read(log_dir, Some(&name.to_string()), &mut Inspection::default())?.state(&name))
}

/// Whether the directory contains a segment.
fn is_partition(directory: &Path) -> Result<bool, StorageError> {
    for entry in fs::read_dir(directory).at(directory)? {
        if entry.at(directory)?.path().extension().is_some_and(|extension| extension == LOG_SUFFIX) {
            return Ok(true);
        }
    }
    Ok(false)
}
