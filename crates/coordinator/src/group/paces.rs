//! How often each offset advances, for the findings about groups.
//!
//! The log holds a group's recent commits until it is compacted. So a new coordinator learns from its load what the
//! previous one had observed. Offsets that were first committed after the load are not followed.

use std::collections::BTreeMap;

use vltava_types::{PartitionIndex, TimestampMs};

use super::OffsetKey;

/// By topic and partition.
pub type GroupPaces = BTreeMap<String, BTreeMap<PartitionIndex, Pace>>;

#[derive(Debug, Default)]
pub(super) struct Paces {
    by_group: BTreeMap<String, GroupPaces>,
    pub is_loaded: bool,
}

/// The moves of one offset. A commit that repeats the offset is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    moved_at: TimestampMs,
    longest_interval_ms: i64,
    /// When that interval, or a similar one, last ended.
    longest_at: TimestampMs,
    intervals: u8,
}

impl Paces {
    pub fn of(&self, group_id: &str) -> GroupPaces {
        self.by_group.get(group_id).cloned().unwrap_or_default()
    }

    pub fn on_moved(&mut self, (group_id, topic, partition): &OffsetKey, at: TimestampMs) {
        let known = self.by_group.get_mut(group_id).and_then(|topics| topics.get_mut(topic)?.get_mut(partition));
        if let Some(pace) = known {
            pace.on_moved(at);
        } else if !self.is_loaded {
            let partitions = self.by_group.entry(group_id.clone()).or_default().entry(topic.clone()).or_default();
            partitions.insert(*partition, Pace { moved_at: at, longest_interval_ms: 0, longest_at: at, intervals: 0 });
        }
    }

    pub fn on_deleted(&mut self, (group_id, topic, partition): &OffsetKey) {
        let Some(topics) = self.by_group.get_mut(group_id) else { return };
        let Some(partitions) = topics.get_mut(topic) else { return };
        partitions.remove(partition);
        if partitions.is_empty() {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.by_group.remove(group_id);
        }
    }
}

impl Pace {
    #[must_use]
    pub const fn moved_at(self) -> TimestampMs {
        self.moved_at
    }

    /// The longest recent time between two moves. The first interval alone does not count, because it may be partial.
    #[must_use]
    pub fn interval_ms(self) -> Option<i64> {
        (self.intervals >= 2).then_some(self.longest_interval_ms)
    }

    /// A long interval is remembered for four times its length, as the findings remember a wait.
    fn on_moved(&mut self, at: TimestampMs) {
        let interval_ms = at.value().saturating_sub(self.moved_at.value()).max(0);
        if at.value().saturating_sub(self.longest_at.value()) / 4 > self.longest_interval_ms {
            self.longest_interval_ms = 0;
        }
        if interval_ms >= self.longest_interval_ms / 2 {
            self.longest_interval_ms = interval_ms.max(self.longest_interval_ms);
            self.longest_at = at;
        }
        self.intervals = self.intervals.saturating_add(1);
        self.moved_at = at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The interval after moves at these times.
    fn check(times_ms: impl IntoIterator<Item = i64>) -> Option<i64> {
        let mut paces = Paces::default();
        let key = ("g".to_owned(), "t".to_owned(), PartitionIndex(0));
        times_ms.into_iter().for_each(|at| paces.on_moved(&key, TimestampMs(at)));
        let interval_ms = paces.of("g")["t"][&key.2].interval_ms();
        paces.on_deleted(&key);
        assert!(paces.by_group.is_empty());
        interval_ms
    }

    #[test]
    fn a_long_interval_outlasts_a_burst_of_commits_and_then_fades() {
        assert_eq!(check([0, 600]), None);
        assert_eq!(check([0, 600, 602, 604]), Some(600));
        assert_eq!(check([0].into_iter().chain((600..3000).step_by(10))), Some(600));
        assert_eq!(check([0].into_iter().chain((600..4000).step_by(10))), Some(10));
    }
}
