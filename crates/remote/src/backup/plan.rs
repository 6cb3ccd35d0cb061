//! Decides which of a partition's saved segments the next point keeps. The records after them are uploaded again.

use super::point::{Entry, Segment};

/// Small segments are merged up to this size.
const MAX_MERGED_BYTES: u64 = 32 << 20;

/// A segment is merged once the later ones are this many times larger, so that a byte is uploaded only a few times.
const MERGE_RATIO: u64 = 4;

/// A compacted log is uploaded whole once its backup exceeds twice its size by this much, or by this many segments.
const COMPACTED_SLACK_BYTES: u64 = 1 << 20;
const COMPACTED_SLACK_SEGMENTS: u64 = 64;

/// The leader's log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    /// The first offset that is neither deleted nor in a tiered segment.
    pub first_offset: i64,
    pub end_offset: i64,
    /// The epoch at the last offset of the previous entry, or -1.
    pub epoch_at_previous_end: i32,
    pub bytes: u64,
    pub cleaned_up_to: i64,
    /// `None` unless it is compacted.
    pub delete_retention_ms: Option<i64>,
    pub now: i64,
    /// Whether the log is known to have a record at every offset after the previous entry.
    pub is_dense: bool,
}

pub fn kept<'a>(previous: &'a Entry, log: &Log) -> &'a [Segment] {
    let segments = &previous.segments[previous.segments.partition_point(|it| it.end <= log.first_offset)..];
    // An unclean election may have replaced the records.
    let is_prefix = previous.end_offset <= log.end_offset
        && previous.last_epoch == log.epoch_at_previous_end
        && segments.first().is_some_and(|first| first.base <= log.first_offset);
    let has_grown = previous.end_offset < log.end_offset;
    if !is_prefix || (may_be_cleaned(previous, log) && !log.is_dense) {
        return &[];
    }
    if log.delete_retention_ms.is_some() {
        let is_bloated = size(segments) > 2 * log.bytes + COMPACTED_SLACK_BYTES
            || segments.len() as u64 > 2 * log.bytes / MAX_MERGED_BYTES + COMPACTED_SLACK_SEGMENTS;
        return if is_bloated { &[] } else { segments };
    }
    let mut count = segments.len();
    let mut later = 0;
    for (index, segment) in segments.iter().enumerate().rev() {
        if !has_grown || later + segment.bytes > MAX_MERGED_BYTES || segment.base < log.cleaned_up_to {
            break;
        }
        if segment.bytes * MERGE_RATIO <= later {
            count = index;
        }
        later += segment.bytes;
    }
    &segments[..count]
}

/// Whether compaction may have removed a tombstone or a marker that the backup lacks, while the backup has what it applied
/// to. Another replica may have done that before this one copied the log.
pub fn may_be_cleaned(previous: &Entry, log: &Log) -> bool {
    let is_late =
        |retention_ms: i64| previous.end_offset < log.end_offset && retention_ms / 2 <= log.now - previous.taken_at;
    previous.end_offset < log.cleaned_up_to || log.delete_retention_ms.is_some_and(is_late)
}

pub fn size(segments: &[Segment]) -> u64 {
    segments.iter().map(|segment| segment.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each offset takes one byte.
    fn segment(base: i64, end: i64) -> Segment {
        Segment { base, end, bytes: (end - base).unsigned_abs(), ..Segment::default() }
    }

    #[test]
    fn segments_are_kept_only_while_they_lead_up_to_the_log() {
        let previous = Entry { segments: vec![segment(5, 10), segment(10, 20)], end_offset: 20, ..Entry::default() };
        let log = Log { first_offset: 5, end_offset: 30, bytes: 25, now: 40, ..Log::default() };
        let count = |log| kept(&previous, &log).len();
        assert_eq!(count(log), 2);
        assert_eq!(count(Log { first_offset: 10, ..log }), 1);
        assert_eq!(count(Log { first_offset: 4, ..log }), 0);
        assert_eq!(count(Log { end_offset: 19, ..log }), 0);
        assert_eq!(count(Log { epoch_at_previous_end: 1, ..log }), 0);
        assert_eq!(count(Log { cleaned_up_to: 20, delete_retention_ms: Some(100), ..log }), 2);
        assert_eq!(count(Log { cleaned_up_to: 21, delete_retention_ms: Some(100), ..log }), 0);
        assert_eq!(count(Log { delete_retention_ms: Some(80), ..log }), 0);
        assert_eq!(count(Log { delete_retention_ms: Some(80), cleaned_up_to: 21, is_dense: true, ..log }), 2);
        assert_eq!(count(Log { delete_retention_ms: Some(80), end_offset: 20, ..log }), 2);
    }

    #[test]
    fn year_of_points_leaves_few_segments_and_uploads_each_byte_few_times() {
        for step in [100, 10_000, 1_000_000] {
            let mut entry = Entry::default();
            let mut uploaded = 0;
            for point in 1..=365 * 96 {
                let end = point * step;
                entry.segments.truncate(kept(&entry, &Log { end_offset: end, ..Log::default() }).len());
                let base = entry.segments.last().map_or(0, |last| last.end);
                entry.segments.push(segment(base, end));
                (entry.end_offset, uploaded) = (end, uploaded + end - base);
            }
            assert!(entry.segments.len() as i64 <= 40 + entry.end_offset / (4 << 20), "{}", entry.segments.len());
            assert!(uploaded <= 8 * entry.end_offset, "{uploaded} of {}", entry.end_offset);
        }
    }
}
