//! Deletes expired offsets and the offsets of deleted topics. Both jobs run in rounds, between which the shell serves
//! requests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use vltava_types::{ErrorCode, TimestampMs};

use super::classic::GroupState;
use super::offsets::offset_record;
use super::timers::Timer;
use super::{Decision, GroupCompletion, GroupCoordinator, TopicExists};
use crate::core::{LogRecord, Now};
use crate::records::{GroupRecord, OffsetCommitValue};

/// A round ends after the group with which it reaches this many tombstones.
const MAX_EXPIRED_PER_ROUND: usize = 1000;

/// A round also ends after the group with which it has examined this many groups and offsets.
const MAX_EXAMINED_PER_ROUND: usize = 4000;

/// The progress of both jobs.
#[derive(Default)]
pub(super) struct OffsetExpiry {
    /// The last group that the current retention check has examined.
    pub last_examined: Option<String>,
    orphans: Option<Orphans>,
    pub deletion_time: Option<TimestampMs>,
}

/// Offsets of deleted topics that have yet to be removed.
struct Orphans {
    exists: TopicExists,
    /// Pairs of group id and topic name.
    remaining: BTreeSet<(String, String)>,
}

impl GroupCoordinator {
    pub(super) fn delete_offsets_of_missing_topics(&mut self, exists: TopicExists, now: Now) -> Decision {
        // A committed offset is either among the orphans or belongs to a new topic of the same name.
        let pending = self.pending_offsets.iter();
        let pending =
            pending.filter(|(key, topic_id)| self.replicated.offset(key).is_none() && !exists(&key.1, *topic_id));
        let pending: Vec<_> =
            pending.map(|((group_id, topic, partition), _)| offset_record(group_id, topic, *partition, None)).collect();
        let remaining = self.offset_index.of_deleted_topics(&exists).collect();
        self.offset_expiry.orphans = Some(Orphans { exists, remaining });
        let mut decision = self.delete_orphaned_offsets(now);
        decision.records.extend(pending);
        decision
    }

    /// One round. Each offset is checked again, because it may have been committed for a new topic meanwhile.
    pub(super) fn delete_orphaned_offsets(&mut self, now: Now) -> Decision {
        let Some(mut orphans) = self.offset_expiry.orphans.take() else { return Decision::nothing() };
        let mut records = Vec::new();
        while records.len() < MAX_EXPIRED_PER_ROUND
            && let Some((group_id, topic)) = orphans.remaining.pop_first()
        {
            let partitions = self.replicated.offsets.get(&group_id).and_then(|topics| topics.get(&topic));
            for (partition, value) in partitions.into_iter().flatten() {
                if !(orphans.exists)(&topic, value.topic_id) {
                    self.emptied.insert(group_id.clone());
                    records.push(offset_record(&group_id, &topic, *partition, None));
                }
            }
        }
        if !orphans.remaining.is_empty() {
            self.offset_expiry.orphans = Some(orphans);
            self.timers.schedule(Timer::DeletedTopics, now.monotonic_ms);
        }
        Decision { records, ..Decision::nothing() }
    }

    /// One round of `offsets.retention.minutes`. The next follows as soon as its records are durable.
    pub(super) fn expire_offsets(&mut self, now: Now) -> Decision {
        let mut last = self.offset_expiry.last_examined.take();
        if last.is_none() {
            self.emptied.clear();
        }
        self.schedule_retention(now);
        let mut records = Vec::new();
        let mut examined = 0;
        while let Some(group_id) = self.next_stored_group(last.as_deref()) {
            if records.len() >= MAX_EXPIRED_PER_ROUND || examined >= MAX_EXAMINED_PER_ROUND {
                self.offset_expiry.last_examined = last;
                return Decision { records, completion: Some(GroupCompletion::GoOnExpiring), ..Decision::nothing() };
            }
            self.expire_group(group_id, self.offset_expiry.deletion_time.unwrap_or(now.wall_clock), &mut records);
            let topics = self.replicated.offsets.get(group_id).into_iter().flat_map(BTreeMap::values);
            examined += 1 + topics.map(BTreeMap::len).sum::<usize>();
            last = Some(group_id.clone());
        }
        Decision { records, ..Decision::nothing() }
    }

    /// If the log has refused a round, the next periodic check starts from the first group.
    pub(super) fn continue_retention(&mut self, result: Result<(), ErrorCode>, now: Now) {
        match result {
            Ok(()) => self.timers.schedule(Timer::Retention, now.monotonic_ms),
            Err(_) => self.offset_expiry.last_examined = None,
        }
    }

    /// The first group after `last` that has a record or offsets.
    fn next_stored_group(&self, last: Option<&str>) -> Option<&String> {
        let rest = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let classic = self.replicated.groups.range::<str, _>(rest).next().map(|(group_id, _)| group_id);
        let committed = self.replicated.offsets.range::<str, _>(rest).next().map(|(group_id, _)| group_id);
        [classic, committed, self.consumers.first_id(rest), self.streams.first_id(rest)].into_iter().flatten().min()
    }

    pub(super) fn schedule_retention(&mut self, now: Now) {
        if let pause_ms @ 1.. = self.config.offsets_retention_check_interval_ms {
            self.timers.schedule(Timer::Retention, now.monotonic_ms + pause_ms);
        }
    }

    fn expire_group(&self, group_id: &str, now: TimestampMs, records: &mut Vec<LogRecord>) {
        let group = self.live.get(group_id);
        let mut keeps_offsets = self.pending_offsets.has_group(group_id);
        for (topic, partitions) in self.replicated.offsets.get(group_id).into_iter().flatten() {
            for (partition, value) in partitions {
                // The tombstone would delete a pending offset too.
                if self.is_expired(group_id, topic, value, now)
                    && !self.pending_offsets.contains(group_id, topic, *partition)
                {
                    records.push(offset_record(group_id, topic, *partition, None));
                } else {
                    keeps_offsets = true;
                }
            }
        }
        let is_empty = group.is_none_or(|group| group.state == GroupState::Empty && group.pending_join.is_empty());
        if keeps_offsets || !is_empty || self.epoch_group(group_id).is_some_and(|group| !group.is_empty()) {
            return;
        }
        records.extend(self.consumers.tombstones(group_id));
        records.extend(self.streams.tombstones(group_id));
        if self.replicated.groups.contains_key(group_id) {
            records.push(GroupRecord::GroupMetadata { group_id: group_id.to_owned(), value: None }.encode());
        }
    }

    /// Applies Kafka's rules (KIP-211). Retention starts:
    /// - when the group became empty;
    /// - at the commit, for consumers without group membership;
    /// - at the commit, in a stable group, for topics to which no member subscribes.
    ///
    /// Unlike in Kafka, it never starts before the commit: an administrator may have set the offset of a long-empty
    /// group.
    fn is_expired(&self, group_id: &str, topic: &str, value: &OffsetCommitValue, now: TimestampMs) -> bool {
        let base = match (self.live.get(group_id), self.epoch_group(group_id)) {
            (_, Some(group)) => match group.retention_start(topic, value.commit_timestamp) {
                Some(start) => start,
                None => return false,
            },
            (Some(group), _) if group.protocol_type.is_some() => match group.state {
                GroupState::Empty => value.commit_timestamp.max(group.current_state_timestamp.unwrap_or_default()),
                GroupState::Stable if group.subscribed_topics.is_some() && !group.is_subscribed_to(topic) => {
                    value.commit_timestamp
                }
                GroupState::Stable | GroupState::PreparingRebalance | GroupState::CompletingRebalance => return false,
            },
            _ => value.commit_timestamp,
        };
        match value.expire_timestamp {
            Some(expire_timestamp) => now >= expire_timestamp,
            None => now.value().saturating_sub(base.value()) >= self.config.offsets_retention_ms,
        }
    }
}
