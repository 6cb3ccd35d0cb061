//! Compares `leader-epoch-checkpoint` with the batches on both sides of each epoch's start.
//!
//! Neither the file nor a batch's epoch has a checksum. A corrupt header affects one batch, so the file is wrong if it
//! contradicts two. If it contradicts one, either may be wrong: the batch gets the file's epoch, so that it can be read,
//! and the log counts as corrupt, so that it is fetched again if another replica has it.

use std::collections::BTreeMap;

use tracing::warn;
use vltava_replication::EpochCache;
use vltava_types::Offset;

use super::Recovery;
use crate::StorageError;
use crate::error::none_if_corrupt;
use crate::segment::Segment;
use crate::segment::scan::{Scan, ScannedBatch};

impl Recovery<'_> {
    /// Discards the checkpointed epochs if the batches show that they are wrong. Returns the offset of a single batch
    /// that contradicts them, for [`Recovery::resolve_disputed_epoch`].
    pub(super) fn check_epochs(&mut self, segments: &[Segment]) -> Result<Option<Offset>, StorageError> {
        let starts: Vec<Offset> = self.checkpointed_epochs.entries().iter().map(|entry| entry.start_offset).collect();
        let mut probes: Vec<Offset> = starts.iter().flat_map(|start| [start.plus(-1), *start]).collect();
        probes.push(self.flushed_below.plus(-1));
        probes.extend(segments.first().map(|first| first.base_offset.max(self.log_start_offset)));
        probes.sort_unstable();
        probes.dedup();
        let mut contradicted = BTreeMap::new();
        while let Some(offset) = probes.pop() {
            let Some(segment) = segments.iter().rfind(|segment| segment.base_offset <= offset) else { continue };
            let Some(batch) = none_if_corrupt(segment.find(offset, segment.size()))? else { continue };
            let base_offset = batch.header.base_offset;
            let end_offset = batch.header.next_offset();
            // The first epoch begins at the log start offset, which may be anywhere.
            let is_split = base_offset < offset && starts.binary_search(&offset).is_ok_and(|index| index > 0);
            if !(is_split || self.is_contradicted(&batch)) || !is_intact(segment, &batch)? {
                continue;
            }
            if contradicted.insert(base_offset, offset).is_none() {
                probes.extend([base_offset.plus(-1), end_offset]);
            }
            if is_split || contradicted.len() > 1 {
                warn!(
                    log = %self.directory.display(),
                    "rebuilding leader epochs that contradict the batches"
                );
                (self.checkpointed_epochs, self.epochs_are_missing) = (EpochCache::default(), true);
                return Ok(None);
            }
        }
        Ok(contradicted.into_values().next())
    }

    /// Makes the batch at `offset` agree with the recovered epochs, unless the scan already has.
    pub(super) fn resolve_disputed_epoch(&mut self, offset: Offset) -> Result<(), StorageError> {
        let Some(index) = self.segments.iter().rposition(|segment| segment.base_offset <= offset) else {
            return Ok(());
        };
        let segment = &self.segments[index];
        let Some(ScannedBatch { position, header }) = none_if_corrupt(segment.find(offset, segment.size()))? else {
            return Ok(());
        };
        if let Some(epoch) = self.epochs.epoch_of(header.base_offset).filter(|it| *it != header.partition_leader_epoch)
        {
            self.report_hole(header.base_offset, header.next_offset())?;
            self.segments[index].write_leader_epoch(position, epoch)?;
            self.first_scanned = Some(self.first_scanned.map_or(index, |first| first.min(index)));
        }
        Ok(())
    }

    /// The file may lack the epochs that began at or after the recovery point.
    fn is_contradicted(&self, ScannedBatch { header, .. }: &ScannedBatch) -> bool {
        let offset = header.base_offset;
        let epoch = header.partition_leader_epoch;
        let is_newer =
            self.checkpointed_epochs.latest().is_some_and(|it| it.epoch < epoch && it.start_offset <= offset);
        self.log_start_offset < header.next_offset()
            && self.checkpointed_epochs.contradicts(offset, epoch)
            && !(is_newer && self.flushed_below <= offset)
    }
}

fn is_intact(segment: &Segment, batch: &ScannedBatch) -> Result<bool, StorageError> {
    let size = segment.size();
    Ok(segment.is_in_order(batch, size)? && segment.scan(batch.position, size, Scan::LONG).crc_is_valid(batch)?)
}
