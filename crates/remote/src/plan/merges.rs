//! Decides which remote segments are merged.
//!
//! The small segments that were uploaded within one merge interval are merged once a later interval has an upload, and
//! likewise those of sixteen intervals. The windows are aligned and the packing is greedy, so a result is not merged again
//! at the same level, and a byte is rewritten at most twice. The newest segment is never merged: a restore finds the end
//! of the log by it.

use vltava_metadata::configs::TopicConfig;
use vltava_metadata::remote::RemoteSegment;

const LONG_WINDOW_INTERVALS: i64 = 16;

/// A merged segment covers at most this fraction of `retention.ms` and of `retention.bytes`.
const RETENTION_STEPS: i64 = 16;

/// A segment above this fraction of the largest size is not worth a rewrite.
const SMALL_FRACTION: u64 = 4;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    interval_ms: i64,
    max_span_ms: i64,
    max_bytes: u64,
}

impl Limits {
    /// `interval_ms` is positive.
    pub fn new(config: &TopicConfig, interval_ms: i64, max_segment_bytes: u64) -> Self {
        let step = |limit: i64| if limit < 0 { i64::MAX } else { limit / RETENTION_STEPS };
        Self {
            interval_ms,
            max_span_ms: step(config.retention_ms),
            max_bytes: max_segment_bytes.min(step(config.retention_bytes).unsigned_abs()),
        }
    }
}

/// The runs of segments to merge, without overlaps. Those of long windows are first, which saves them a rewrite.
pub fn due(segments: &[RemoteSegment], limits: Limits) -> Vec<&[RemoteSegment]> {
    let windows_ms = [limits.interval_ms.saturating_mul(LONG_WINDOW_INTERVALS), limits.interval_ms];
    let mut runs = vec![];
    let mut open = segments;
    for window_ms in windows_ms.into_iter().filter(|window_ms| *window_ms <= limits.max_span_ms) {
        let window = |segment: &RemoteSegment| segment.uploaded_at.0.div_euclid(window_ms);
        let mut windows = open.chunk_by(|left, right| window(left) == window(right));
        open = windows.next_back().unwrap_or_default();
        for closed in windows {
            runs.extend(closed.chunk_by(|left, right| may_join(left, right, limits)).flat_map(|run| pack(run, limits)));
        }
    }
    runs
}

/// Retention goes by the records' timestamps, which may be far apart within one day's uploads.
fn may_join(left: &RemoteSegment, right: &RemoteSegment, limits: Limits) -> bool {
    let step = |segment: &RemoteSegment| segment.max_timestamp.0.div_euclid(limits.max_span_ms);
    left.id.end_offset == right.id.base_offset
        && left.size_bytes.max(right.size_bytes) <= limits.max_bytes / SMALL_FRACTION
        && step(left) == step(right)
}

fn pack(mut run: &[RemoteSegment], limits: Limits) -> Vec<&[RemoteSegment]> {
    let mut packs = vec![];
    while run.len() > 1 {
        let mut bytes = 0;
        let fitting = run.iter().take_while(|segment| {
            bytes += segment.size_bytes;
            bytes <= limits.max_bytes
        });
        let (pack, rest) = run.split_at(fitting.count());
        packs.push(pack);
        run = rest;
    }
    packs
}

#[cfg(test)]
mod tests {
    use vltava_metadata::controller::remote::MAX_REMOTE_SEGMENTS;
    use vltava_metadata::remote::SegmentId;
    use vltava_types::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    const MIB: u64 = 1 << 20;

    fn limits(retention_ms: i64, retention_bytes: i64) -> Limits {
        Limits::new(&TopicConfig { retention_ms, retention_bytes, ..TopicConfig::default() }, DAY, 64 * MIB)
    }

    /// Its offset is its hour.
    fn upload(hour: i64, size_bytes: u64) -> RemoteSegment {
        let id = SegmentId {
            base_offset: Offset(hour),
            end_offset: Offset(hour + 1),
            leader_epoch: LeaderEpoch(0),
            nonce: 0,
        };
        RemoteSegment { id, size_bytes, max_timestamp: TimestampMs(hour * HOUR), uploaded_at: TimestampMs(hour * HOUR) }
    }

    /// The most segments at any time and the most rewrites of a byte, which the nonces count.
    fn year(size_bytes: u64, retention_ms: i64) -> (usize, u32) {
        let mut log = vec![];
        let mut most = 0;
        let mut rewrites = 0;
        for hour in 0..365 * 24 {
            log.push(upload(hour, size_bytes));
            log.retain(|segment| retention_ms < 0 || hour * HOUR - segment.max_timestamp.0 <= retention_ms);
            most = most.max(log.len());
            while let Some(parts) = due(&log, limits(retention_ms, -1)).first().map(|parts| parts.to_vec()) {
                let mut merged =
                    RemoteSegment { size_bytes: parts.iter().map(|it| it.size_bytes).sum(), ..parts[parts.len() - 1] };
                merged.id.base_offset = parts[0].id.base_offset;
                merged.id.nonce = 1 + parts.iter().map(|it| it.id.nonce).max().unwrap();
                assert!(merged.size_bytes <= 64 * MIB);
                assert!(
                    retention_ms < 0
                        || (merged.id.end_offset.0 - merged.id.base_offset.0 - 1) * HOUR <= retention_ms / 16
                );
                rewrites = rewrites.max(merged.id.nonce);
                let first = log.iter().position(|it| *it == parts[0]).unwrap();
                log.splice(first..first + parts.len(), [merged]);
            }
        }
        (most, rewrites)
    }

    #[test]
    fn a_year_of_hourly_uploads_from_ten_thousand_partitions_fits() {
        for (size_bytes, retention_ms, expected_rewrites) in
            [(MIB / 100, -1, 2), (MIB / 100, 365 * DAY, 2), (MIB / 100, 7 * DAY, 0), (MIB, -1, 1), (5 * MIB, -1, 1)]
        {
            let (most, rewrites) = year(size_bytes, retention_ms);
            println!("{size_bytes} bytes an hour, retention.ms={retention_ms}: {most} segments, {rewrites} rewrites");
            assert!(most * 10_000 <= MAX_REMOTE_SEGMENTS, "{most}");
            assert_eq!(rewrites, expected_rewrites);
        }
    }

    #[test]
    fn gaps_large_segments_and_retention_end_a_run() {
        let bases = |log: &[RemoteSegment], limits| {
            Vec::from_iter(due(log, limits).iter().map(|run| Vec::from_iter(run.iter().map(|it| it.id.base_offset.0))))
        };
        let mut log = [0, 1, 3, 4, 5, 6, 7, 24, 25].map(|hour| upload(hour, MIB));
        assert_eq!(bases(&log, limits(-1, -1)), [vec![0, 1], vec![3, 4, 5, 6, 7]]);
        assert_eq!(bases(&log, limits(-1, 64 << 20)), [vec![0, 1], vec![3, 4, 5, 6]]);
        (log[0].max_timestamp, log[4].size_bytes) = (TimestampMs(3 * DAY), 17 * MIB);
        assert_eq!(bases(&log, limits(32 * DAY, -1)), [[3, 4], [6, 7]]);
    }
}
