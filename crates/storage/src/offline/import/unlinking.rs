//! Removes Vltava's links to Kafka's files before a revert, because Kafka appends to its segments and truncates them.
//!
//! Each log then starts after its last shared segment. Kafka has every record before that, because no truncation has
//! reached the segment. Everything that was written after the switch is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use vltava_host::fs;
use vltava_types::Offset;

use super::{KafkaDirectory, files_below, list};
use crate::error::AtPath;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, file_path, name_of, numbered_file};
use crate::file::tail::RESERVE_FILE;
use crate::log_dir::LOG_START_CHECKPOINT;
use crate::{OffsetCheckpoint, PartitionName, StorageError};

impl KafkaDirectory {
    /// It can be repeated after an interruption.
    pub(super) fn unlink(&self) -> Result<(), StorageError> {
        // It leaves space for the rest of the revert.
        let reserve = self.path.join(RESERVE_FILE);
        fs::remove_if_present(&reserve).at(&reserve)?;
        let originals = files_below(vec![self.originals()])?;
        let originals = BTreeSet::from_iter(originals.iter().filter_map(|(_, metadata)| fs::file_id(metadata)));
        let mut links = files_below(self.own_entries()?)?;
        links.retain(|(_, metadata)| fs::file_id(metadata).is_some_and(|id| originals.contains(&id)));
        let mut last_shared = BTreeMap::<&Path, Option<Offset>>::new();
        for (path, _) in &links {
            let last = last_shared.entry(path.parent().expect("a file is in a directory")).or_default();
            *last = base_offset(path).max(*last);
        }
        self.remove_prefixes(&last_shared)?;
        links.iter().try_for_each(|(path, _)| fs::remove_if_present(path).at(path))?;
        last_shared.keys().try_for_each(|directory| fs::sync_dir(directory).at(directory))
    }

    /// Raises the log start offsets, and removes the segments before each last shared one.
    fn remove_prefixes(&self, last_shared: &BTreeMap<&Path, Option<Offset>>) -> Result<(), StorageError> {
        // A revert must be possible whatever has happened to Vltava's files.
        let Ok(checkpoint) = OffsetCheckpoint::open(self.path.join(LOG_START_CHECKPOINT)) else { return Ok(()) };
        let mut starts = vec![];
        let mut earlier = vec![];
        for (directory, last) in last_shared {
            let partition = name_of(directory).parse::<PartitionName>().ok();
            let (Some(partition), Some(last)) = (partition.filter(|_| directory.parent() == Some(&self.path)), last)
            else {
                continue;
            };
            let segments = Vec::from_iter(list(directory)?.iter().filter_map(|path| base_offset(path)));
            let next = segments.iter().copied().find(|base| base > last);
            starts.extend(next.max(checkpoint.get(&partition)).map(|start| (partition, start)));
            for base in segments.into_iter().filter(|base| base < last) {
                let suffixes = [OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, LOG_SUFFIX];
                earlier.extend(suffixes.map(|suffix| file_path(directory, base, suffix)));
            }
        }
        match checkpoint.update(starts) {
            Err(error) if error.is_full() => return Ok(()),
            updated => updated?,
        }
        earlier.iter().try_for_each(|path| fs::remove_if_present(path).at(path))
    }
}

/// `None` unless the file is a segment.
fn base_offset(path: &Path) -> Option<Offset> {
    numbered_file(path).filter(|(_, suffix)| *suffix == LOG_SUFFIX).map(|(base_offset, _)| base_offset)
}
