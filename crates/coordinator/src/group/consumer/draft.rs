//! The steps that both protocols take on a consumer group: membership, the group epoch and the target assignment.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::{ErrorCode, TimestampMs};

use super::assignors::{Subscriber, hash_of};
use super::member::Member;
use super::members::Members;
use super::state::ConsumerGroup;
use super::{ConsumerGroupConfig, GroupError, GroupTimings, TopicFilter, Topics, patterns, reconcile};
use crate::core::Now;
use crate::counts::Counts;
use crate::group::reconcile::INITIAL_EPOCH;
use crate::group::timers::{Timer, Timers};
use crate::records::consumer_group::{GroupMetadata, MemberMetadata, Partitions, ResolvedPattern, TargetMetadata};

/// One event's working copy of a group. It shares everything that the event does not change with the stored group.
pub(super) struct Draft<'a> {
    pub group_id: &'a str,
    pub group: Cow<'a, ConsumerGroup>,
    pub config: &'a ConsumerGroupConfig,
    pub topics: &'a Topics,
    pub topics_version: i64,
    pub timings: GroupTimings,
    pub timers: &'a mut Timers,
    pub now: Now,
    /// The topics that the heartbeat's sender may describe, if there is an authorizer.
    pub describable: Option<TopicFilter>,
    /// The resolved patterns and the topics hash agree with `topics`.
    pub are_topics_checked: bool,
    /// The topics that members named when the topics hash was computed. Meaningful while `are_topics_checked`.
    pub hashed_names: Counts<String>,
    /// Earlier topics with which the resolved patterns agree, if known.
    pub matched_topics: Option<Arc<Topics>>,
    /// Members, subscriptions or the assignor have changed.
    pub needs_new_epoch: bool,
}

impl Draft<'_> {
    pub fn member(&self, member_id: &str) -> &Arc<Member> {
        &self.group.members[member_id]
    }

    pub fn members_mut(&mut self) -> &mut Members {
        &mut self.group.to_mut().members
    }

    /// A returning static member may enter a full group.
    pub fn check_capacity(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        let members = &self.group.members;
        let max_size = self.config.max_size;
        if members.len() < max_size
            || members.contains_key(member_id)
            || self.group.static_member(instance_id).is_some()
        {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {max_size} members.");
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Adds a member unless it exists. A static member inherits the partitions of its instance id's last holder.
    pub fn admit(&mut self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        let holder = self.group.static_member(instance_id).cloned();
        if self.group.members.contains_key(member_id) {
            return self.group.member(self.group_id, member_id, holder.and(instance_id)).map(drop);
        }
        if self.group.is_empty() {
            // The first member does not wait for the assignment interval.
            self.group.to_mut().target.timestamp = TimestampMs(0);
        }
        let mut member = Arc::unwrap_or_clone(holder.and_then(|holder| self.take_member(&holder)).unwrap_or_default());
        (member.current.epoch, member.current.previous_epoch) = (0, 0);
        self.members_mut().insert(member_id, member);
        Ok(())
    }

    pub fn remove_members<'m>(&mut self, member_ids: impl IntoIterator<Item = &'m str>) {
        for member_id in member_ids {
            self.needs_new_epoch |= self.take_member(member_id).is_some();
        }
        if self.needs_new_epoch && self.group.is_empty() {
            // Offset retention starts now.
            self.group.to_mut().target.timestamp = self.now.wall_clock;
        }
        self.update_epoch();
    }

    /// The session timer stays, so that the member still expires if the log refuses its removal.
    fn take_member(&mut self, member_id: &str) -> Option<Arc<Member>> {
        self.cancel_rebalance_timeout(member_id);
        self.members_mut().remove(member_id)
    }

    /// Stores what a member reports, moves it one step towards its target and extends its session.
    pub fn advance(&mut self, member_id: &str, metadata: MemberMetadata, owned: Option<&Partitions>) {
        if metadata != self.member(member_id).metadata {
            let assignor = self.group.assignor(self.config);
            let stored = &self.member(member_id).metadata;
            let has_resubscribed = stored.topics != metadata.topics || stored.pattern != metadata.pattern;
            self.members_mut().set_metadata(member_id, metadata);
            self.needs_new_epoch |= has_resubscribed || assignor != self.group.assignor(self.config);
        }
        self.update_target();
        if let Some(next) = reconcile::next_assignment(&self.group, member_id, owned, self.topics) {
            self.members_mut().set_current(member_id, next);
        }
        self.extend_session(member_id);
    }

    /// Brings the group epoch up to date, and the target assignment too unless the last one is too recent.
    pub fn update_target(&mut self) {
        self.update_epoch();
        let age_ms = self.now.wall_clock.value().saturating_sub(self.group.target.timestamp.value());
        if !self.group.is_target_stale() || (0..self.timings.assignment_interval_ms.into()).contains(&age_ms) {
            return;
        }
        let targets = self.group.assignor(self.config).assign(&self.subscribers());
        let changed = self.group.members.iter().zip(targets).filter(|((_, member), target)| member.target != *target);
        let changed: Vec<_> = changed.map(|((member_id, _), target)| (member_id.clone(), target)).collect();
        let group = self.group.to_mut();
        for (member_id, target) in changed {
            group.members.set_target(&member_id, target);
        }
        group.target = TargetMetadata { epoch: group.metadata.epoch, timestamp: self.now.wall_clock };
    }

    /// Equal subscriptions are one allocation, and each is resolved once.
    fn subscribers(&self) -> Vec<Subscriber<'_>> {
        let mut resolved = BTreeMap::new();
        let subscribers = self.group.members.values().map(|member| {
            let subscription = (Arc::as_ptr(&member.metadata.topics), &member.metadata.pattern);
            let topics = resolved.entry(subscription).or_insert_with(|| {
                Arc::new(self.group.subscription(member).filter_map(|name| self.topics.get(name)).collect())
            });
            let instance_id = member.metadata.instance_id.as_deref();
            Subscriber { instance_id, topics: Arc::clone(topics), previous: &member.target }
        });
        subscribers.collect()
    }

    fn update_epoch(&mut self) {
        if self.are_topics_checked && !self.needs_new_epoch {
            return;
        }
        let mut is_hash_current = self.are_topics_checked && self.hashed_names == *self.group.members.named_topics();
        let patterns = self.resolve_patterns();
        if patterns != self.group.patterns {
            self.group.to_mut().patterns = patterns;
            self.needs_new_epoch = true;
            is_hash_current = false;
        }
        let topics_hash = if is_hash_current { self.group.metadata.topics_hash } else { self.topics_hash() };
        self.hashed_names = self.group.members.named_topics().clone();
        if self.needs_new_epoch || topics_hash != self.group.metadata.topics_hash {
            let epoch = self.group.metadata.epoch.checked_add(1).unwrap_or(INITIAL_EPOCH);
            self.group.to_mut().metadata = GroupMetadata { epoch, topics_hash };
        }
        self.are_topics_checked = true;
        self.needs_new_epoch = false;
    }

    /// With an authorizer, an event without a principal must not add topics to a pattern.
    pub fn can_resolve_patterns(&self) -> bool {
        !self.config.has_authorizer || self.describable.is_some()
    }

    fn resolve_patterns(&self) -> BTreeMap<String, Arc<ResolvedPattern>> {
        self.group.members.patterns().map(|pattern| (pattern.clone(), self.resolve_pattern(pattern))).collect()
    }

    fn resolve_pattern(&self, pattern: &str) -> Arc<ResolvedPattern> {
        let stored = self.group.patterns.get(pattern);
        // Members may have different permissions. Keep the first result for each version, so that the matches do not
        // flap.
        let is_settled = |stored: &ResolvedPattern| self.config.has_authorizer && stored.version == self.topics_version;
        let is_unaffected =
            || self.matched_topics.as_ref().is_some_and(|old| patterns::has_same_matches(pattern, old, self.topics));
        if let Some(stored) = stored
            && (self.are_topics_checked || !self.can_resolve_patterns() || is_settled(stored) || is_unaffected())
        {
            return Arc::clone(stored);
        }
        let mut topics = patterns::matching_topics(pattern, self.topics);
        if self.config.has_authorizer {
            topics.retain(|topic| self.describable.as_ref().is_some_and(|describable| describable(topic)));
        }
        match stored {
            Some(stored) if stored.topics == topics => Arc::clone(stored),
            _ => Arc::new(ResolvedPattern { topics, version: self.topics_version, timestamp: self.now.wall_clock }),
        }
    }

    /// An FNV-style hash of the subscribed topics' ids and partition counts; 0 without topics. It is stored, so a change
    /// of this function raises the epoch of every group once.
    fn topics_hash(&self) -> i64 {
        let named = self.group.members.named_topics().keys();
        let matched = self.group.patterns.values().flat_map(|pattern| &pattern.topics);
        let topics: BTreeSet<_> = named.chain(matched).filter_map(|name| self.topics.get(name)).collect();
        hash_of(&topics)
    }

    pub fn extend_session(&mut self, member_id: &str) {
        let timeout_ms = self.member(member_id).session_timeout_ms(self.timings);
        self.timers.schedule_after(Timer::session(self.group_id, member_id), self.now, timeout_ms);
    }

    /// Does not extend a timeout that is already running.
    pub fn start_rebalance_timeout(&mut self, member_id: &str) {
        let timer = Timer::rebalance(self.group_id, member_id);
        if !self.timers.is_scheduled(&timer) {
            let timeout_ms = self.member(member_id).metadata.rebalance_timeout_ms;
            self.timers.schedule_after(timer, self.now, timeout_ms);
        }
    }

    pub fn cancel_rebalance_timeout(&mut self, member_id: &str) {
        self.timers.cancel(&Timer::rebalance(self.group_id, member_id));
    }
}
