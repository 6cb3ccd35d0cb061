//! The members of a consumer group, indexed so that no heartbeat or expiry has to visit them all.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;
use vltava_types::TopicPartition;

use super::member::Member;
use crate::counts::Counts;
use crate::group::classic::count_protocols;
use crate::group::instances::Instances;
use crate::records::consumer_group::{CurrentAssignment, MemberMetadata, Partitions};

/// Dereferences to the members by id. Cloning takes constant time, and a change copies only what it touches.
///
/// Invariant: all other fields are derived from `by_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    by_id: OrdMap<String, Arc<Member>>,
    /// The sets of topics that members name. Members with equal sets share the key.
    subscriptions: Counts<Arc<BTreeSet<String>>>,
    /// How many of the distinct `subscriptions` contain each topic.
    named_topics: Counts<String>,
    patterns: Counts<String>,
    assignors: Counts<String>,
    pub instances: Instances,
    /// The partitions that members are assigned or are revoking.
    held: Counts<TopicPartition>,
    classic_count: usize,
    classic_protocols: Counts<String>,
}

impl Deref for Members {
    type Target = OrdMap<String, Arc<Member>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Members {
    pub fn named_topics(&self) -> &Counts<String> {
        &self.named_topics
    }

    /// The patterns to which members subscribe.
    pub fn patterns(&self) -> impl Iterator<Item = &String> {
        self.patterns.keys()
    }

    /// How many members ask for this server-side assignor.
    pub fn votes(&self, assignor: &str) -> usize {
        self.assignors.count(assignor)
    }

    pub fn is_held_by_another(&self, member_id: &str, partition: &TopicPartition) -> bool {
        let current = &self.by_id[member_id].current;
        let own = [&current.assigned, &current.revoking].into_iter().filter(|held| held.contains_key(partition));
        self.held.count(partition) > own.count()
    }

    pub fn are_all_classic(&self) -> bool {
        self.classic_count == self.by_id.len()
    }

    /// Whether every classic member supports this client-side assignor.
    pub fn support_classic_protocol(&self, name: &str) -> bool {
        self.classic_protocols.count(name) == self.classic_count
    }

    pub fn insert(&mut self, member_id: &str, member: Member) {
        self.set_metadata(member_id, member.metadata);
        self.set_target(member_id, member.target);
        self.set_current(member_id, member.current);
    }

    pub fn remove(&mut self, member_id: &str) -> Option<Arc<Member>> {
        let member = self.by_id.remove(member_id)?;
        self.unindex(member_id, &member.metadata);
        self.remove_subscription(&member.metadata.topics);
        for partition in member.held() {
            self.held.remove(partition);
        }
        Some(member)
    }

    /// Like the other setters, this adds the member unless it exists.
    pub fn set_metadata(&mut self, member_id: &str, mut metadata: MemberMetadata) {
        let old = std::mem::take(&mut self.member_mut(member_id).metadata);
        self.unindex(member_id, &old);
        self.index(member_id, &metadata);
        metadata.topics = self.add_subscription(metadata.topics);
        self.remove_subscription(&old.topics);
        self.member_mut(member_id).metadata = metadata;
    }

    pub fn set_target(&mut self, member_id: &str, target: Partitions) {
        self.member_mut(member_id).target = target;
    }

    pub fn set_current(&mut self, member_id: &str, current: CurrentAssignment) {
        for partition in current.assigned.keys().chain(current.revoking.keys()) {
            self.held.add(partition);
        }
        let old = std::mem::replace(&mut self.member_mut(member_id).current, current);
        for partition in old.assigned.keys().chain(old.revoking.keys()) {
            self.held.remove(partition);
        }
    }

    /// A default member appears in no index.
    fn member_mut(&mut self, member_id: &str) -> &mut Member {
        Arc::make_mut(self.by_id.entry(member_id.to_owned()).or_default())
    }

    /// Returns the shared copy of the set.
    fn add_subscription(&mut self, topics: Arc<BTreeSet<String>>) -> Arc<BTreeSet<String>> {
        if !topics.is_empty() && self.subscriptions.add(&topics) {
            for topic in topics.iter() {
                self.named_topics.add(topic);
            }
        }
        self.subscriptions.find(&topics).cloned().unwrap_or_else(|| Arc::clone(&NO_TOPICS))
    }

    fn remove_subscription(&mut self, topics: &Arc<BTreeSet<String>>) {
        if !topics.is_empty() && self.subscriptions.remove(topics) {
            for topic in topics.iter() {
                self.named_topics.remove(topic);
            }
        }
    }

    fn index(&mut self, member_id: &str, metadata: &MemberMetadata) {
        self.count_names(metadata, Counts::add);
        self.classic_count += usize::from(metadata.classic.is_some());
        self.instances.insert(metadata.instance_id.as_ref(), member_id);
    }

    fn unindex(&mut self, member_id: &str, metadata: &MemberMetadata) {
        self.count_names(metadata, Counts::remove);
        self.classic_count -= usize::from(metadata.classic.is_some());
        self.instances.remove(metadata.instance_id.as_ref(), member_id);
    }

    fn count_names(&mut self, metadata: &MemberMetadata, count: fn(&mut Counts<String>, &String) -> bool) {
        if !metadata.pattern.is_empty() {
            count(&mut self.patterns, &metadata.pattern);
        }
        if let Some(assignor) = &metadata.assignor {
            count(&mut self.assignors, assignor);
        }
        if let Some(classic) = &metadata.classic {
            count_protocols(&mut self.classic_protocols, &classic.protocols, count);
        }
    }
}

/// The set that members with only a pattern share.
static NO_TOPICS: LazyLock<Arc<BTreeSet<String>>> = LazyLock::new(Arc::default);
