//! Removes the segments and tails that do not belong to a recovered log, after setting their intact batches aside.

use std::collections::VecDeque;

use vltava_protocol::batch::{BatchHeader, HEADER_SIZE};
use vltava_types::Offset;

use super::{Damage, Recovery, remove_segment_files};
use crate::error::none_if_corrupt;
use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::set_aside::set_aside_segments;
use crate::{SetAsideReason, StorageError};

/// A tail with more headers whose batches fail their CRC is kept without a further search.
const MAX_FALSE_HEADERS: usize = 64;

impl Recovery<'_> {
    /// Removes the segments whose offsets an earlier segment covers, and returns the others. A copy that is updated
    /// without deletions, as by a second pass of `rsync`, keeps the sources of a compacted segment beside it.
    pub(super) fn remove_superseded(&mut self, segments: Vec<Segment>) -> Result<Vec<Segment>, StorageError> {
        let mut kept = Vec::new();
        let mut superseded = Vec::new();
        let mut rest = VecDeque::from(segments);
        while let Some(segment) = rest.pop_front() {
            let count = none_if_corrupt(self.count_covered(&segment, &rest))?.unwrap_or(0);
            superseded.extend(rest.drain(..count));
            kept.push(segment);
        }
        self.set_aside(None, &superseded, SetAsideReason::Duplicate)?;
        Ok(kept)
    }

    /// Ends the log: truncates the `torn` segment at a position, and removes the segments after it. The removal need
    /// not be durable: if a crash brings one back, it does not continue the log, and the next recovery removes it again.
    pub(super) fn cut(&mut self, torn: Option<(&Segment, u64)>, unreachable: &[Segment]) -> Result<(), StorageError> {
        if torn.is_some() || unreachable.iter().any(|segment| segment.size() > 0) {
            (self.on_damage)(Damage::TornTail)?;
        }
        self.set_aside(torn, unreachable, SetAsideReason::Unreadable)?;
        self.report.bytes_cut += unreachable.iter().map(Segment::size).sum::<u64>();
        let Some((segment, position)) = torn else { return Ok(()) };
        self.report.bytes_cut += segment.size() - position;
        segment.truncate_file(position)
    }

    /// Keeps the intact batches of `tail` and `segments`, then removes `segments`, newest first.
    pub(super) fn set_aside(
        &mut self,
        tail: Option<(&Segment, u64)>,
        segments: &[Segment],
        reason: SetAsideReason,
    ) -> Result<(), StorageError> {
        let tail = match tail {
            Some((segment, position)) => first_intact_batch(segment, position)?.map(|position| (segment, position)),
            None => None,
        };
        let mut whole = Vec::new();
        for segment in segments {
            whole.extend(first_intact_batch(segment, 0)?.map(|_| segment));
        }
        if tail.is_some() || !whole.is_empty() {
            set_aside_segments(self.directory, tail, &whole, reason)?;
        }
        self.has_removed |= !segments.is_empty();
        segments.iter().rev().try_for_each(|segment| remove_segment_files(self.directory, segment.base_offset))
    }

    /// How many of the `later` segments begin within `segment`, if the log continues without them.
    fn count_covered(&self, segment: &Segment, later: &VecDeque<Segment>) -> Result<Option<usize>, StorageError> {
        let Some(next) = later.front().map(|next| next.base_offset) else { return Ok(None) };
        let Some(first) = segment.find(next, segment.size())? else { return Ok(None) };
        let end_offset = segment.end_below(Offset(i64::MAX))?;
        let count = later.partition_point(|later| later.base_offset < end_offset);
        let is_continued = later
            .get(count)
            .map_or(self.clean_shutdown && self.flushed_below == end_offset, |after| after.base_offset == end_offset);
        // The CRC does not cover the base offset, so a flipped bit can move the last batch onto the later segments.
        let base_offset = first.header.base_offset.value();
        let may_be_flipped = first.end() == segment.size()
            && (base_offset ^ (base_offset - (end_offset.value() - next.value()))).count_ones() == 1
            && segment.time_index.last()?.is_none_or(|last| last.offset < next.value());
        let is_intact = segment.scan(first.position, segment.size(), Scan::LONG).crc_is_valid(&first)?;
        Ok((is_continued && is_intact && !may_be_flipped).then_some(count))
    }
}

/// Searches byte by byte from `start`, because a corrupt header does not lead to the next one.
fn first_intact_batch(segment: &Segment, start: u64) -> Result<Option<u64>, StorageError> {
    let is_plausible = |header: BatchHeader| {
        (0..=i64::from(i32::MAX)).contains(&header.base_offset.value().saturating_sub(segment.base_offset.value()))
    };
    let mut reader = segment.file().reader();
    let mut buffer = Vec::new();
    let mut false_headers = 0;
    for from in (start..segment.size()).step_by(Scan::LONG) {
        buffer.resize((segment.size() - from).min((Scan::LONG + HEADER_SIZE - 1) as u64) as usize, 0);
        reader.read_exact_at(&mut buffer, from)?;
        let headers = (from..).zip(buffer.windows(HEADER_SIZE));
        for (position, _) in headers.filter(|(_, bytes)| BatchHeader::parse(bytes).is_ok_and(is_plausible)) {
            let mut scan = segment.scan(position, segment.size(), Scan::SHORT);
            let Some(batch) = none_if_corrupt(scan.next())? else { continue };
            if false_headers == MAX_FALSE_HEADERS || scan.crc_is_valid(&batch)? {
                return Ok(Some(position));
            }
            false_headers += 1;
        }
    }
    Ok(None)
}
