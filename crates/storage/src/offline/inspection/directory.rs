//! Inspects a log directory: its identity, how it was shut down, and whether its checkpoints match its logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_types::Offset;

use super::{CheckpointedState, Depth, Inspection, partition};
use crate::error::AtPath;
use crate::journal::JournalContents;
use crate::log_dir::{
    CLEAN_SHUTDOWN_FILE, CLEANER_CHECKPOINT, Entry, FAILED_FILE, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT,
    RECOVERY_POINT_CHECKPOINT, parse_clean_shutdown_marker, read_meta_properties,
};
use crate::{OffsetCheckpoint, PartitionName, StorageError};

/// The checkpoints, the journal and the clean-shutdown marker of a log directory.
pub(super) struct Checkpoints {
    recovery_points: Option<OffsetCheckpoint>,
    high_watermarks: Option<OffsetCheckpoint>,
    log_starts: Option<OffsetCheckpoint>,
    cleaned: Option<OffsetCheckpoint>,
    clean_shutdown: bool,
    /// The offsets of each log that are only in the journal.
    journaled: BTreeMap<String, Range<Offset>>,
}

impl Checkpoints {
    /// Compares the journal with the segments of all logs, or `only` of one.
    pub fn read(log_dir: &Path, only: Option<&str>, inspection: &mut Inspection) -> Result<Self, StorageError> {
        let mut checkpoint = |name: &str, is_needed: bool| match OffsetCheckpoint::open(log_dir.join(name)) {
            Ok(checkpoint) => Ok(Some(checkpoint)),
            Err(StorageError::Corrupt { path, reason, .. }) => {
                let what = format!("the checkpoint cannot be read: {reason}");
                if is_needed {
                    inspection.corruption(&path, what)
                } else {
                    inspection.note(&path, what)
                }
                Ok(None)
            }
            Err(error) => Err(error),
        };
        let recovery_points = checkpoint(RECOVERY_POINT_CHECKPOINT, true)?;
        let high_watermarks = checkpoint(HIGH_WATERMARK_CHECKPOINT, true)?;
        let log_starts = checkpoint(LOG_START_CHECKPOINT, true)?;
        let cleaned = checkpoint(CLEANER_CHECKPOINT, false)?;
        let path = log_dir.join(CLEAN_SHUTDOWN_FILE);
        let clean_shutdown = match fs::read(&path) {
            Ok(contents) => match parse_clean_shutdown_marker(&contents) {
                Some(broker_epoch) => {
                    inspection.note(&path, format!("shut down cleanly, under broker epoch {broker_epoch}"));
                    true
                }
                None => {
                    inspection.note(&path, "the clean-shutdown marker cannot be read; the shutdown counts as unclean");
                    false
                }
            },
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                inspection.note(log_dir, "not shut down cleanly: the next start recovers the logs");
                false
            }
            Err(error) => return Err(error).at(&path),
        };
        let journal = JournalContents::read(log_dir)?;
        for path in &journal.corrupt_files {
            if journal.lost_files.contains(path) {
                inspection.corruption(
                    path,
                    "the journal is missing or outdated; if it has a volume, mount that at this path",
                );
            } else {
                inspection.note(path, "a part of the journal is torn or corrupt; the next start skips it");
            }
        }
        let journaled = journal.missing_from_segments(only)?;
        Ok(Self { recovery_points, high_watermarks, log_starts, cleaned, clean_shutdown, journaled })
    }

    pub fn state(&self, partition: &PartitionName) -> CheckpointedState {
        let offset = |checkpoint: &Option<OffsetCheckpoint>| checkpoint.as_ref()?.get(partition);
        let recovery_point = offset(&self.recovery_points).unwrap_or_default();
        let journaled = self.journaled.get(&partition.to_string());
        CheckpointedState {
            recovery_point: journaled.map_or(recovery_point, |offsets| offsets.start.min(recovery_point)),
            journaled_end: journaled.map(|offsets| offsets.end),
            log_start_offset: offset(&self.log_starts).unwrap_or_default(),
            clean_shutdown: self.clean_shutdown,
        }
    }
}

pub(super) fn inspect(log_dir: &Path, depth: Depth, inspection: &mut Inspection) -> Result<(), StorageError> {
    match read_meta_properties(log_dir) {
        Ok(Some(_)) => {}
        Ok(None) => inspection
            .note(&log_dir.join("meta.properties"), "the file is missing: the directory belongs to no node yet"),
        Err(StorageError::Foreign { path, reason }) => {
            inspection.corruption(&path, format!("the file cannot be read: {reason}"))
        }
        Err(error) => return Err(error),
    }
    let failed = log_dir.join(FAILED_FILE);
    if fs::metadata(&failed).is_ok() {
        inspection
            .corruption(&failed, "a write or flush failed in this directory; the page cache may differ from the disk");
    }
    let checkpoints = Checkpoints::read(log_dir, None, inspection)?;
    let mut found = vec![];
    for (name, path) in partitions(log_dir, inspection)? {
        let state = checkpoints.state(&name);
        let mut end_offset = partition::inspect(&path, state, depth, inspection)?;
        if let Some(journaled_end) = state.journaled_end {
            let what =
                format!("records below offset {journaled_end} are only in the journal; the next start restores them");
            inspection.note(&path, what);
            end_offset = end_offset.max(journaled_end);
        }
        check_offsets(&checkpoints, &name, end_offset, inspection);
        found.push(name);
    }
    let is_here = |name: &PartitionName| found.contains(name);
    let files = [
        (&checkpoints.recovery_points, true),
        (&checkpoints.high_watermarks, false),
        (&checkpoints.log_starts, false),
        (&checkpoints.cleaned, false),
    ];
    for (checkpoint, is_proof) in files {
        let Some(checkpoint) = checkpoint else { continue };
        for name in checkpoint.partitions().into_iter().filter(|name| !is_here(name)) {
            let what = format!("the checkpoint lists {name}, but its directory is missing");
            // Deleting a log removes it from the checkpoints, so the broker did not delete this one.
            if is_proof {
                inspection.corruption(checkpoint.path(), what);
            } else {
                inspection.note(checkpoint.path(), what);
            }
        }
    }
    Ok(())
}

fn partitions(log_dir: &Path, inspection: &mut Inspection) -> Result<Vec<(PartitionName, PathBuf)>, StorageError> {
    let mut found = vec![];
    for entry in fs::read_dir(log_dir).at(log_dir)? {
        let path = entry.at(log_dir)?.path();
        match Entry::at(&path)? {
            // The logs of a batch have no epoch checkpoint at first, and a crash before its sync can tear any of them.
            Entry::Unfinished(_) if fs::metadata(path.join(crate::state::epoch_checkpoint::FILE_NAME)).is_err() => {
                inspection.note(&path, "an empty log whose creation was interrupted; the next start removes it")
            }
            Entry::Log(name) | Entry::Unfinished(name) => found.push((name, path)),
            Entry::Deleted => inspection.note(&path, "deleted; the next start removes it"),
            Entry::Stray => inspection.note(&path, "set aside; see `vltava set-aside list`"),
            Entry::Future(_) => inspection
                .note(&path, "an unfinished copy from another log directory; the next start restarts the move"),
            Entry::Empty | Entry::Foreign => {
                inspection.note(&path, "not a partition's directory; the broker ignores it")
            }
            Entry::MetadataLog | Entry::KafkaOriginals | Entry::NoDirectory => {}
        }
    }
    found.sort();
    Ok(found)
}

/// Checks that the log reaches every checkpointed offset.
fn check_offsets(checkpoints: &Checkpoints, name: &PartitionName, end_offset: Offset, inspection: &mut Inspection) {
    let lost = [
        (&checkpoints.recovery_points, "the recovery point"),
        (&checkpoints.high_watermarks, "the high watermark"),
        (&checkpoints.log_starts, "the log start offset"),
    ];
    for (checkpoint, what) in lost {
        let Some(checkpoint) = checkpoint else { continue };
        if let Some(offset) = checkpoint.get(name).filter(|offset| *offset > end_offset) {
            let what = format!("{name} ends at offset {end_offset}, below {what} {offset}: records are lost");
            inspection.corruption(checkpoint.path(), what);
        }
    }
    if let Some(checkpoint) = &checkpoints.cleaned
        && let Some(offset) = checkpoint.get(name).filter(|offset| *offset > end_offset)
    {
        inspection
            .note(checkpoint.path(), format!("{name} ends at offset {end_offset}, below the cleaner offset {offset}"));
    }
}
