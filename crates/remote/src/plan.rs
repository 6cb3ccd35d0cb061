//! Decides what a leader uploads, and what retention deletes from both tiers.

pub mod merges;

use vltava_metadata::configs::{TieringConfig, TopicConfig};
use vltava_metadata::remote::RemoteLog;
use vltava_replica::partition::TierPosition;
use vltava_storage::SegmentInfo;
use vltava_types::{Offset, TimestampMs};

/// The default of `message.timestamp.after.max.ms`.
const MAX_CLOCK_SKEW_MS: i64 = 60 * 60 * 1000;

/// The part of one local segment that is not uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    pub end_offset: Offset,
    /// Too low if the segment begins within a remote one. Retention then keeps more than it must, never less.
    pub size_bytes: u64,
    pub max_timestamp: TimestampMs,
    pub is_closed: bool,
}

/// Oldest first.
pub fn pending(position: &TierPosition) -> Vec<Pending> {
    let remote = position.tier.log.clone().unwrap_or_default();
    pending_of(&position.segments, position.pending_offset(), position.reader.log_end_offset(), &remote)
}

fn pending_of(segments: &[SegmentInfo], from: Offset, log_end_offset: Offset, remote: &RemoteLog) -> Vec<Pending> {
    let pending = segments.iter().enumerate().filter_map(|(index, segment)| {
        let next = segments.get(index + 1);
        let end_offset = next.map_or(log_end_offset, |next| next.base_offset);
        (from.max(segment.base_offset) < end_offset).then(|| {
            let first = remote.segment_from(segment.base_offset);
            let uploaded = std::iter::successors(first, |uploaded| remote.segment_from(uploaded.id.end_offset));
            let uploaded_bytes = uploaded.map(|uploaded| uploaded.size_bytes).sum();
            // It is not known how many of its bytes lie below the log start offset.
            let is_partly_deleted = segment.base_offset < remote.start_offset() && first.is_some();
            let size_bytes = if is_partly_deleted { 0 } else { segment.size_bytes.saturating_sub(uploaded_bytes) };
            Pending { end_offset, size_bytes, max_timestamp: segment.largest_timestamp, is_closed: next.is_some() }
        })
    });
    pending.collect()
}

/// The offset below which records are due for upload. It never exceeds the last stable offset, so that the outcome of
/// every uploaded transaction is known.
///
/// A segment is due once it is closed and its copy lag has passed (KIP-1241). It need not be closed if its records have
/// waited for the upload interval (`is_overdue`), or if local retention waits for them.
pub fn upload_end(
    pending: &[Pending],
    config: &TieringConfig,
    last_stable_offset: Offset,
    is_overdue: bool,
    now: TimestampMs,
) -> Option<Offset> {
    let mut later_bytes: u64 = pending.iter().map(|range| range.size_bytes).sum();
    let due = pending.iter().take_while(|range| {
        later_bytes -= range.size_bytes;
        let has_age = |age_ms: i64| age_ms == 0 || (0..=now.0.saturating_sub(range.max_timestamp.0)).contains(&age_ms);
        // A producer with a wrong clock must not hold back the partition's uploads.
        let is_in_future = range.max_timestamp.0.saturating_sub(now.0) > MAX_CLOCK_SKEW_MS;
        let has_lagged = has_age(config.copy_lag_ms)
            || (is_in_future && config.copy_lag_ms >= 0)
            || u64::try_from(config.copy_lag_bytes).is_ok_and(|lag| lag <= later_bytes)
            || (config.copy_lag_ms < 0 && config.copy_lag_bytes < 0);
        let is_expired =
            config.local_retention_bytes == 0 || (range.max_timestamp.0 >= 0 && has_age(config.local_retention_ms));
        let is_complete = range.is_closed && range.end_offset <= last_stable_offset;
        !config.is_copy_disabled && has_lagged && (is_complete || is_overdue || is_expired)
    });
    due.last().map(|range| range.end_offset.min(last_stable_offset))
}

/// The log start offset that `retention.ms` and `retention.bytes` call for, if they delete anything. A record that is
/// in both tiers counts once, and an upload that was not recorded does not count.
pub fn retention_start(
    remote: &RemoteLog,
    pending: &[Pending],
    config: &TopicConfig,
    high_watermark: Offset,
    now: TimestampMs,
) -> Option<Offset> {
    let or = |timestamp: TimestampMs, fallback| if timestamp.0 < 0 { fallback } else { timestamp };
    let uploaded = remote.segments().map(|it| (it.id.end_offset, it.size_bytes, or(it.max_timestamp, it.uploaded_at)));
    let local = pending.iter().map(|it| (it.end_offset, it.size_bytes, or(it.max_timestamp, now)));
    let mut kept_bytes = remote.size_bytes() + pending.iter().map(|range| range.size_bytes).sum::<u64>();
    let deleted = uploaded.chain(local).take_while(|(end_offset, size_bytes, timestamp)| {
        kept_bytes -= size_bytes;
        let is_excess = u64::try_from(config.retention_bytes).is_ok_and(|limit| limit <= kept_bytes);
        let is_expired = (0..now.0.saturating_sub(timestamp.0)).contains(&config.retention_ms);
        config.is_deleted && *end_offset <= high_watermark && (is_excess || is_expired)
    });
    deleted.last().map(|(end_offset, ..)| end_offset)
}

#[cfg(test)]
mod tests;
