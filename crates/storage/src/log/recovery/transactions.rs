//! Restores the aborted transactions of a log's segments.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use tracing::warn;
use vltava_types::Offset;

use super::producers::{LoadedProducers, VerifiedBatches, load_producers};
use crate::StorageError;
use crate::error::ignore_if_full;
use crate::segment::Segment;
use crate::segment::transaction_index::{TransactionIndexFiles, entries_of};

/// Combines the transaction indexes at `base_offsets` with the aborts that the producer replay in `loaded` found. If
/// the indexes do not match their checksums, replays the whole log and adds any corruption that it finds to `loaded`.
pub(super) fn load_aborted(
    directory: &Path,
    base_offsets: &BTreeSet<Offset>,
    segments: &[Arc<Segment>],
    offsets: Range<Offset>,
    loaded: &mut LoadedProducers,
) -> Result<TransactionIndexFiles, StorageError> {
    let (mut files, stored) = TransactionIndexFiles::read(directory, base_offsets)?;
    let is_rebuilt = stored.is_none();
    let entries = if let Some(mut stored) = stored {
        stored.retain(|entry| entry.last_offset < loaded.replayed_from);
        stored.append(&mut loaded.aborted);
        stored
    } else {
        warn!(
            log = %directory.display(),
            "rebuilding transaction indexes that do not match their checksums"
        );
        let end = segments.last().expect("a log has a segment").size();
        let replayed =
            load_producers(directory, &mut BTreeSet::new(), segments, end, offsets, &VerifiedBatches::default())?;
        loaded.corrupt_from = replayed.corrupt_from.or(loaded.corrupt_from);
        replayed.aborted
    };
    for entry in entries {
        let after = segments.partition_point(|segment| segment.base_offset <= entry.last_offset);
        if let Some(segment) = segments[..after].last() {
            segment.aborted.write().push(entry);
        }
    }
    // Until the corruption is recorded, the next start must find it by the same replay.
    if is_rebuilt && loaded.corrupt_from.is_none() {
        ignore_if_full(files.write(directory, &entries_of(segments)))?;
    }
    Ok(files)
}
