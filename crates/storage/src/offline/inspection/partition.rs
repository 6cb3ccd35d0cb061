//! Inspects a partition's directory: the continuity of its segments, its leader epochs and its producer snapshots.

use std::collections::BTreeSet;
use std::path::Path;

use vltava_host::fs;
use vltava_types::{LeaderEpoch, Offset};

use super::segment::{self, Walked};
use super::{CheckpointedState, Depth, Inspection};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::names::{CLEANED_SUFFIX, DELETED_SUFFIX, LOG_SUFFIX, SNAPSHOT_SUFFIX, SWAP_SUFFIX, file_path};
use crate::state::epoch_checkpoint::{self, EpochCheckpoint};
use crate::state::{partition_metadata, producer_snapshot};

/// Returns the log end offset.
pub(super) fn inspect(
    directory: &Path,
    state: CheckpointedState,
    depth: Depth,
    inspection: &mut Inspection,
) -> Result<Offset, StorageError> {
    let (segments, snapshots) = list(directory, inspection)?;
    match partition_metadata::read(directory) {
        Ok(Some(_)) => {}
        Ok(None) => inspection.corruption(directory, "partition.metadata is missing: the topic id is unknown"),
        Err(StorageError::Corrupt { path, reason, .. }) => inspection.corruption(&path, reason),
        Err(error) => return Err(error),
    }
    let mut end_offset = segments.first().copied().unwrap_or_default();
    let mut epochs: Vec<(LeaderEpoch, Offset)> = vec![];
    let mut was_torn = false;
    for (index, &base_offset) in segments.iter().enumerate() {
        let path = file_path(directory, base_offset, LOG_SUFFIX);
        if index > 0 && base_offset != end_offset {
            let severity = state.severity(base_offset);
            let what = match base_offset > end_offset {
                true if was_torn => {
                    format!("the segment is unreachable: the previous one is torn at offset {end_offset}")
                }
                true => format!("there is a gap: offsets {end_offset} to {} are in no segment", base_offset.plus(-1)),
                false => {
                    format!("the segment begins at offset {base_offset}, but the previous one ends at {end_offset}")
                }
            };
            inspection.find(severity, &path, what);
        }
        let next = segments.get(index + 1).copied();
        let walked: Walked = segment::inspect(directory, base_offset, next, state, depth, inspection)?;
        was_torn = walked.has_torn_tail;
        end_offset = walked.end_offset;
        let latest = epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch);
        epochs.extend(walked.epochs.into_iter().filter(|(epoch, _)| *epoch > latest));
    }
    if segments.is_empty() {
        inspection.corruption(directory, "there is no segment");
    }
    check_epochs(directory, &epochs, end_offset, state, inspection)?;
    for offset in snapshots {
        let path = file_path(directory, offset, SNAPSHOT_SUFFIX);
        if producer_snapshot::read(&path)?.is_none() {
            let severity = state.severity(offset);
            inspection.find(severity, &path, "the producer snapshot is torn or corrupt; the next start skips it");
        } else if offset > end_offset {
            inspection.note(&path, format!("the producer snapshot lies beyond the log's end {end_offset}"));
        }
    }
    Ok(end_offset)
}

/// Base offsets of segments, and offsets of snapshots.
fn list(directory: &Path, inspection: &mut Inspection) -> Result<(Vec<Offset>, BTreeSet<Offset>), StorageError> {
    let mut segments = BTreeSet::new();
    let mut snapshots = BTreeSet::new();
    for entry in fs::read_dir(directory).at(directory)? {
        let path = entry.at(directory)?.path();
        let Some((stem, suffix)) = crate::file::names::split_log_file(&path) else { continue };
        if [DELETED_SUFFIX, "tmp", CLEANED_SUFFIX].iter().any(|left| suffix.ends_with(left)) {
            inspection.note(&path, "a leftover of a deletion, a write or a compaction; the next start removes it");
        } else if suffix.ends_with(SWAP_SUFFIX) {
            inspection.note(&path, "a cleaned segment whose swap was interrupted; the next start completes the swap");
        }
        let Ok(offset) = stem.parse().map(Offset) else { continue };
        match suffix {
            LOG_SUFFIX => _ = segments.insert(offset),
            SNAPSHOT_SUFFIX => _ = snapshots.insert(offset),
            _ => {}
        }
    }
    Ok((segments.into_iter().collect(), snapshots))
}

fn check_epochs(
    directory: &Path,
    epochs: &[(LeaderEpoch, Offset)],
    end_offset: Offset,
    state: CheckpointedState,
    inspection: &mut Inspection,
) -> Result<(), StorageError> {
    let path = directory.join(epoch_checkpoint::FILE_NAME);
    let Some(checkpointed) = EpochCheckpoint::new(directory).read()? else {
        if !epochs.is_empty() {
            inspection
                .note(&path, "the file is missing or malformed; the next start reads the epochs from all batches");
        }
        return Ok(());
    };
    for (epoch, first_offset) in epochs {
        let offset = (*first_offset).max(state.log_start_offset);
        let found = checkpointed.epoch_of(offset);
        let next = epochs.iter().find(|(later, _)| later > epoch).map_or(end_offset, |(_, start)| *start);
        // The checkpoint omits epochs that end at or below the log start offset.
        if next > state.log_start_offset && found != Some(*epoch) {
            let found = found.map_or("no epoch".to_owned(), |found| format!("epoch {found}"));
            let severity = state.severity(offset.plus(1));
            inspection.find(
                severity,
                &path,
                format!("the checkpoint has {found} for offset {offset}, but the batch has epoch {epoch}"),
            );
        }
    }
    if let Some(beyond) = checkpointed.entries().iter().find(|entry| entry.start_offset > end_offset) {
        let epoch = beyond.epoch;
        let start = beyond.start_offset;
        inspection.note(&path, format!("epoch {epoch} begins at offset {start}, beyond the log's end {end_offset}"));
    }
    Ok(())
}
