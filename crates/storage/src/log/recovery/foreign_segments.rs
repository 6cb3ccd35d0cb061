//! Finds the segments that a copy without deletions has kept from an earlier log of the same name, where no
//! [segment list](crate::log::segment_list) tells them apart: the log was reset, or an older release wrote it.
//!
//! A log that was closed cleanly is a chain of adjacent segments from its start offset to its recovery point. If that
//! chain exists, a segment that reaches across either end is foreign. A recovery point that is too low either ends no
//! chain, or ends one that the next segment continues.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::Offset;

use super::Recovery;
use crate::error::none_if_corrupt;
use crate::segment::Segment;
use crate::{SetAsideReason, StorageError};

/// The end offset of each segment whose tail is readable, by base offset.
type Ends = BTreeMap<Offset, Offset>;

impl Recovery<'_> {
    /// Sets the foreign segments aside, and returns the others. Those within the log are left to
    /// [`Recovery::remove_superseded`].
    pub(super) fn remove_foreign(
        &mut self,
        segments: Vec<Segment>,
        snapshots: &BTreeSet<Offset>,
    ) -> Result<Vec<Segment>, StorageError> {
        let mut ends = Ends::new();
        for segment in &segments {
            let end = none_if_corrupt(segment.end_below(Offset(i64::MAX)).map(Some))?;
            ends.extend(end.map(|end| (segment.base_offset, end)));
        }
        let end = self.flushed_below;
        let mut starts = ends.range(..=self.log_start_offset.max(segments[0].base_offset));
        let Some((first, last)) = starts.find_map(|(first, _)| Some((*first, last_of_chain(&ends, *first, end)?)))
        else {
            return Ok(segments);
        };
        let at = |offset: Offset| segments.iter().find(|segment| segment.base_offset == offset);
        if let (true, Some(last), Some(next)) = (last < end, at(last), at(end)) {
            // An earlier log may have rolled exactly here. It has older records, and lacks the snapshot of a shutdown.
            let timestamp = |segment: &Segment| none_if_corrupt(segment.first_timestamp());
            // A batch without a timestamp, as one that fills a gap, is not older.
            let is_older = timestamp(next)?.zip(timestamp(last)?).is_some_and(|(next, last)| (0..last).contains(&next));
            if !is_older || ends.values().next_back().is_some_and(|end| snapshots.contains(end)) {
                return Ok(segments);
            }
        }
        let is_start_crossed = ends.range(..first).any(|(_, end)| first < *end);
        let (foreign, own): (Vec<_>, Vec<_>) = segments.into_iter().partition(|segment| {
            let base = segment.base_offset;
            let is_beyond = end <= base || ends.get(&base).is_some_and(|its_end| end < *its_end);
            (base < first && is_start_crossed) || (base != last && is_beyond)
        });
        self.set_aside(None, &foreign, SetAsideReason::Diverged)?;
        Ok(own)
    }
}

/// The base offset of the last of the adjacent segments that lead from `base` exactly to `end`. It may be empty.
fn last_of_chain(ends: &Ends, mut base: Offset, end: Offset) -> Option<Offset> {
    while *ends.get(&base)? != end {
        base = ends.get(&base).copied().filter(|next| base < *next)?;
    }
    Some(if ends.get(&end) == Some(&end) { end } else { base })
}
