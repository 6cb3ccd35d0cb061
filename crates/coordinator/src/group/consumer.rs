//! Consumer groups (KIP-848): the coordinator assigns partitions, and members converge on that assignment one by one.
//!
//! Three epochs drive a group. The *group epoch* rises when members, subscriptions or topics change. The *assignment
//! epoch* is the group epoch for which the target assignment was computed. A *member epoch* moves to the assignment epoch
//! once the member has revoked everything outside its target.
//!
//! All state but the timers is replicated. An event edits a [`Draft`] of its group, the difference from the stored group
//! becomes the decision's records, and only their replay changes the stored group. A refused request or a failed append
//! therefore changes nothing.

pub(super) mod assignors;
mod classic_members;
mod config;
mod converging;
mod describe;
mod draft;
mod embedded;
mod heartbeat;
mod member;
mod members;
mod migration;
mod patterns;
mod reconcile;
mod state;
mod storage;
#[cfg(test)]
pub(super) mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use vltava_types::ErrorCode;

use super::timers::Timer;
use super::{Decision, GroupCoordinator};
use crate::core::{LogRecord, Now};
use crate::records::MAX_STRING_LENGTH;
use crate::records::consumer_group::GroupMetadata;
pub use assignors::Assignor;
pub use config::{
    ClusterSnapshot, ClusterSource, ConsumerGroupConfig, GroupTimings, MigrationPolicy, TopicFilter, Topics,
};
use draft::Draft;
pub(super) use embedded::assigned_partitions;
pub use patterns::is_valid_pattern;
use state::ConsumerGroup;

/// The limit for a member's subscription and for a downgraded group, so that each fits the default `message.max.bytes`.
pub(super) const MAX_RECORD_BYTES: usize = 900 * 1024;

/// How soon the removal of an expired member is tried again if the log refuses it.
pub(super) const EXPIRY_RETRY_MS: u64 = 1_000;

/// The consumer groups of one partition of `__consumer_offsets`.
pub(super) struct ConsumerGroups {
    config: ConsumerGroupConfig,
    pub cluster: ClusterSource,
    /// Changed by replay alone.
    stored: BTreeMap<String, ConsumerGroup>,
    checks: BTreeMap<String, TopicsCheck>,
}

/// The last topics with which a group's patterns and topics hash were found to agree.
struct TopicsCheck {
    /// [`ClusterSnapshot::topics_version`]
    version: i64,
    /// The check holds only while the stored group has this epoch and hash. The log may have refused them.
    metadata: GroupMetadata,
    /// Kept for patterns, which then need to be matched only against the names that change.
    topics: Option<Arc<Topics>>,
}

impl ConsumerGroups {
    pub fn new(config: ConsumerGroupConfig, cluster: ClusterSource) -> Self {
        Self { config, cluster, stored: BTreeMap::new(), checks: BTreeMap::new() }
    }

    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.stored.keys()
    }

    /// The first group id in `range`.
    pub fn first_id(&self, range: (Bound<&str>, Bound<&str>)) -> Option<&String> {
        self.stored.range::<str, _>(range).next().map(|(group_id, _)| group_id)
    }

    pub fn contains(&self, group_id: &str) -> bool {
        self.stored.contains_key(group_id)
    }
}

impl Default for ConsumerGroups {
    fn default() -> Self {
        Self::new(ConsumerGroupConfig::default(), Arc::new(Arc::default))
    }
}

/// An error code with Kafka's message.
#[derive(Debug)]
pub(super) struct GroupError {
    pub code: ErrorCode,
    pub message: String,
}

impl GroupError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        // A message quotes strings of the request and must still fit a string itself.
        while message.len() > MAX_STRING_LENGTH {
            message.pop();
        }
        Self { code, message }
    }
}

impl From<GroupError> for ErrorCode {
    fn from(error: GroupError) -> Self {
        error.code
    }
}

impl GroupCoordinator {
    /// The consumer group of this id. A classic group hides the records that an interrupted migration left behind.
    pub(super) fn consumer_group(&self, group_id: &str) -> Option<&ConsumerGroup> {
        self.consumers.stored.get(group_id).filter(|_| !self.live.contains_key(group_id))
    }

    /// The error for an id that no group of this type has.
    pub(super) fn group_not_found(&self, group_id: &str, group_type: &str) -> GroupError {
        let reason = if self.exists(group_id) { &format!("is not a {group_type} group") } else { "not found" };
        GroupError::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} {reason}."))
    }

    fn require_consumer_group(&self, group_id: &str) -> Result<&ConsumerGroup, GroupError> {
        self.consumer_group(group_id).ok_or_else(|| self.group_not_found(group_id, "consumer"))
    }

    /// Runs `edit` on a draft of `new_group`, or else of the stored group, and returns the records of its changes.
    fn edit_consumer_group<T, E>(
        &mut self,
        group_id: &str,
        new_group: Option<ConsumerGroup>,
        now: Now,
        edit: impl FnOnce(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<(Vec<LogRecord>, T), E> {
        let consumers = &mut self.consumers;
        let cluster = (consumers.cluster)();
        let stored = consumers.stored.get(group_id).filter(|_| new_group.is_none());
        let group = new_group.map_or_else(|| Cow::Borrowed(&consumers.stored[group_id]), Cow::Owned);
        let check =
            consumers.checks.get(group_id).filter(|check| stored.is_some_and(|it| it.metadata == check.metadata));
        let was_checked = check.is_some_and(|check| check.version == cluster.topics_version);
        let mut draft = Draft {
            group_id,
            hashed_names: group.members.named_topics().clone(),
            group,
            config: &consumers.config,
            topics: &cluster.topics,
            topics_version: cluster.topics_version,
            timings: cluster.timings(group_id),
            timers: &mut self.timers,
            now,
            describable: None,
            are_topics_checked: was_checked,
            matched_topics: check.and_then(|check| check.topics.clone()),
            needs_new_epoch: false,
        };
        let response = edit(&mut draft)?;
        let has_patterns = !draft.group.patterns.is_empty();
        let are_patterns_checked = draft.can_resolve_patterns() || !has_patterns;
        // The log may accept the new epoch and refuse a pattern's new matches. A pattern that is not stored is resolved anyway.
        let is_current = |(pattern, old)| draft.group.patterns.get::<String>(pattern).is_none_or(|new| new == old);
        let are_patterns_stored = stored.is_some_and(|stored| stored.patterns.iter().all(is_current));
        let is_checked = was_checked || (draft.are_topics_checked && are_patterns_checked && are_patterns_stored);
        let Draft { group, .. } = draft;
        let has_new_epoch = stored.is_none_or(|stored| stored.metadata != group.metadata);
        if is_checked && (has_new_epoch || !was_checked) {
            // With an authorizer, the ACLs may change the matches of any name.
            let keeps_topics = has_patterns && are_patterns_stored && !consumers.config.has_authorizer;
            let topics = keeps_topics.then(|| Arc::clone(&cluster.topics));
            let check = TopicsCheck { version: cluster.topics_version, metadata: group.metadata, topics };
            consumers.checks.insert(group_id.to_owned(), check);
        } else if has_new_epoch {
            consumers.checks.remove(group_id);
        }
        let Cow::Owned(group) = group else { return Ok((Vec::new(), response)) };
        let downgrade = self.downgrade(group_id, &group, &cluster.topics, now);
        Ok((downgrade.unwrap_or_else(|| self.consumers.changes(group_id, &group)), response))
    }

    /// After a failover, every member's timeouts start again.
    pub(super) fn restart_consumer_sessions(&mut self, now: Now) {
        for (group_id, group) in self.consumers.stored.iter().filter(|(id, _)| !self.live.contains_key(*id)) {
            let timings = (self.consumers.cluster)().timings(group_id);
            for (member_id, member) in group.members.iter() {
                self.timers.schedule_after(
                    Timer::session(group_id, member_id),
                    now,
                    member.session_timeout_ms(timings),
                );
                if member.is_revoking() {
                    self.timers.schedule_after(
                        Timer::rebalance(group_id, member_id),
                        now,
                        member.metadata.rebalance_timeout_ms,
                    );
                }
            }
        }
    }

    pub(super) fn expire_consumer_rebalance(&mut self, group_id: &str, member_id: &str, now: Now) -> Decision {
        let member = self.consumer_group(group_id).and_then(|group| group.members.get(member_id));
        if member.is_some_and(|member| member.is_revoking() || member.is_classic()) {
            self.expire_consumer(Timer::rebalance(group_id, member_id), group_id, member_id, now)
        } else {
            Decision::nothing()
        }
    }

    /// Removes the member of an existing group whose `timer` has expired.
    pub(super) fn expire_consumer(&mut self, timer: Timer, group_id: &str, member_id: &str, now: Now) -> Decision {
        let removal = self.edit_consumer_group(group_id, None, now, |draft| {
            draft.group.member(group_id, member_id, None).map(drop).map(|()| draft.remove_members([member_id]))
        });
        let Ok((records, ())) = removal else { return Decision::nothing() };
        self.observe_expiry(&timer, group_id, member_id, now);
        self.timers.schedule(timer, now.monotonic_ms + EXPIRY_RETRY_MS);
        Decision { records, key: Some(group_id.to_owned()), ..Decision::nothing() }
    }
}
