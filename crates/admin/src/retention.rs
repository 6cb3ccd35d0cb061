//! Whether retention has deleted records that a group has not read, and when it will. The decisions are pure.
//!
//! A loss shows as a committed offset below the log start offset, until the group commits again. Events keep it.
//! Brokers delete whole segments, which clients cannot see. Each time here is therefore the earliest possible.

pub(crate) mod logs;

use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use crate::lag::Lag;

/// A group is close to retention once its unread records have used this share of a limit.
const CLOSE_PERCENT: i64 = 90;

/// The rate of writes is averaged over at least this long, so that one burst does not look like a flood.
const MIN_RATE_WINDOW_MS: i64 = 60_000;

/// The limits beyond which a topic's records are deleted. For a tiered topic they include the object store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<i64>,
    /// It has no limits, and keeps the last value of each key.
    pub is_only_compacted: bool,
    pub is_tiered: bool,
}

/// A partition as its leader reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    /// `None` if the topic's configs are unknown.
    pub retention: Option<Retention>,
    /// The bytes on the leader's disk, and the number of offsets in them. Read only for `retention.bytes`.
    pub local_size: Option<(i64, i64)>,
    /// The end of the records that are older than [`Retention::close_before_ms`]. Only the doctor reads it.
    pub old_end: Option<i64>,
}

/// What retention means for a group in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// The offsets that were deleted before the group had read them.
    pub missed: Option<i64>,
    pub expiry: Expiry,
}

/// When retention can delete the group's next record, if the group reads no further.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// The group has no unread records, or the topic has no limit.
    #[default]
    Never,
    InMs(i64),
    Unknown,
}

impl Retention {
    pub fn of(configs: &[DescribeConfigsResourceResult]) -> Self {
        Self::read(|name| Some(configs.iter().find(|it| it.name.as_str() == name)?.value.as_deref()?.trim().to_owned()))
    }

    /// `value` returns a topic config's effective value.
    pub fn read(value: impl Fn(&'static str) -> Option<String>) -> Self {
        let policy = value("cleanup.policy").unwrap_or_default();
        let limit = |name| value(name)?.parse().ok().filter(|limit| *limit >= 0 && policy.contains("delete"));
        Self {
            ms: limit("retention.ms"),
            bytes: limit("retention.bytes"),
            is_only_compacted: policy.contains("compact") && !policy.contains("delete"),
            is_tiered: value("remote.storage.enable").is_some_and(|value| value.eq_ignore_ascii_case("true")),
        }
    }

    pub const fn has_limit(&self) -> bool {
        self.ms.is_some() || self.bytes.is_some()
    }

    /// Records with an earlier timestamp are close to `retention.ms`.
    pub fn close_before_ms(&self, now_ms: i64) -> Option<i64> {
        Some(now_ms - close_to(self.ms?)).filter(|timestamp| *timestamp > 0)
    }
}

impl Log {
    /// The offsets from `committed` on that are gone. What compaction removes is no loss.
    pub fn missed(&self, committed: i64) -> i64 {
        let is_only_compacted = self.retention.is_some_and(|retention| retention.is_only_compacted);
        if is_only_compacted { 0 } else { self.start.saturating_sub(committed).max(0) }
    }

    /// The offsets from `committed` on that are close to a limit.
    pub fn expiring(&self, committed: i64) -> i64 {
        let next = committed.max(self.start);
        let by_age = self.old_end.map_or(0, |old_end| old_end.saturating_sub(next));
        // The active segment can be far larger than the limit, so a group in the newer half of the log is safe.
        let is_in_older_half = next - self.start <= self.end.saturating_sub(next);
        let limit = self.retention.and_then(|retention| retention.bytes);
        let is_full = limit.zip(self.bytes_from(next)).is_some_and(|(limit, unread)| unread >= close_to(limit));
        let by_size = if is_full && is_in_older_half { self.end - next } else { 0 };
        by_age.max(by_size).max(0)
    }

    pub fn expiry(&self, committed: i64, lag: Lag) -> Expiry {
        if lag.records == Some(0) || committed.max(self.start) >= self.end {
            return Expiry::Never;
        }
        match self.retention {
            Some(retention) if !retention.has_limit() => Expiry::Never,
            _ if committed < self.start => Expiry::InMs(0),
            _ => self.time_left_ms(committed, lag).map_or(Expiry::Unknown, Expiry::InMs),
        }
    }

    /// For `retention.bytes`, writes are taken to go on at the rate at which the unread records arrived.
    fn time_left_ms(&self, committed: i64, lag: Lag) -> Option<i64> {
        let retention = self.retention?;
        let age_ms = lag.millis?;
        let by_age = retention.ms.map_or(i64::MAX, |limit| limit - age_ms);
        let Some(limit) = retention.bytes else { return Some(by_age.max(0)) };
        let unread = self.bytes_from(committed)?.max(1);
        Some(by_age.min(scale(age_ms.max(MIN_RATE_WINDOW_MS), (limit - unread).max(0), unread)).max(0))
    }

    /// An estimate from the average size of a record.
    fn bytes_from(&self, offset: i64) -> Option<i64> {
        let (bytes, offsets) = self.local_size.filter(|(_, offsets)| *offsets > 0)?;
        Some(scale(bytes, self.end.saturating_sub(offset).max(0), offsets))
    }
}

const fn close_to(limit: i64) -> i64 {
    limit / 100 * CLOSE_PERCENT
}

/// `value * numerator / denominator`, saturating. None of them is negative.
pub(crate) fn scale(value: i64, numerator: i64, denominator: i64) -> i64 {
    i64::try_from(i128::from(value) * i128::from(numerator) / i128::from(denominator)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Offsets 100 to 1099, of 10 bytes each.
    fn log(policy: &str, ms: i64, bytes: i64) -> Log {
        let configs =
            [("cleanup.policy", policy), ("retention.ms", &ms.to_string()), ("retention.bytes", &bytes.to_string())]
                .map(|(name, value)| {
                    make!(DescribeConfigsResourceResult { name: name.into(), value: Some(value.into()) })
                });
        let retention = Some(Retention::of(&configs));
        Log { start: 100, end: 1_100, retention, local_size: Some((10_000, 1_000)), old_end: None }
    }

    fn behind(hours: i64) -> Lag {
        Lag { records: Some(1), millis: Some(hours * HOUR_MS) }
    }

    #[test]
    fn offsets_below_the_log_start_are_missed_unless_compaction_removed_them() {
        assert_eq!([40, 100, i64::MAX].map(|committed| log("delete", -1, -1).missed(committed)), [60, 0, 0]);
        assert_eq!(log("compact,delete", 1, -1).missed(40), 60);
        assert_eq!(log("compact", 1, -1).missed(40), 0);
    }

    #[test]
    fn the_nearer_limit_decides_the_time_left() {
        let expiry = |policy, ms, bytes| log(policy, ms, bytes).expiry(600, behind(2));
        assert_eq!(expiry("delete", 10 * HOUR_MS, -1), Expiry::InMs(8 * HOUR_MS));
        assert_eq!(expiry("delete", HOUR_MS, -1), Expiry::InMs(0));
        assert_eq!(expiry("delete", 10 * HOUR_MS, 7_500), Expiry::InMs(HOUR_MS));
        assert_eq!(expiry("delete", 10 * HOUR_MS, i64::MAX), Expiry::InMs(8 * HOUR_MS));
        assert_eq!(expiry("delete", -1, -1), Expiry::Never);
        assert_eq!(expiry("compact", 1, 1), Expiry::Never);
    }

    #[test]
    fn only_unread_records_expire_and_a_missing_fact_is_not_safety() {
        let log = log("delete", HOUR_MS, 20_000);
        assert_eq!(log.expiry(1_099, Lag { records: Some(0), millis: Some(0) }), Expiry::Never, "a marker is left");
        assert_eq!(log.expiry(40, Lag::default()), Expiry::InMs(0));
        assert_eq!(log.expiry(600, behind(0)), Expiry::InMs(3 * MIN_RATE_WINDOW_MS));
        assert_eq!(log.expiry(600, Lag { records: Some(500), millis: None }), Expiry::Unknown);
        assert_eq!(Log { retention: None, ..log }.expiry(600, behind(0)), Expiry::Unknown);
        assert_eq!(Log { local_size: None, ..log }.expiry(600, behind(0)), Expiry::Unknown);
    }

    #[test]
    fn a_group_is_close_to_retention_by_age_or_by_size() {
        let expiring = |log: Log| [150, 300, 1_000, i64::MAX].map(|committed| log.expiring(committed));
        assert_eq!(expiring(Log { old_end: Some(200), ..log("delete", HOUR_MS, -1) }), [50, 0, 0, 0]);
        assert_eq!(expiring(log("delete", -1, 10_000)), [950, 0, 0, 0]);
        assert_eq!(expiring(log("delete", -1, 100)), [950, 800, 0, 0], "the segment is larger than the limit");
        assert_eq!(expiring(log("delete", -1, 1_000_000)), [0; 4]);
    }
}
