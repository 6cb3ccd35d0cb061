//! Lists what each group consumes, for the lag metrics and the findings about groups.

use std::collections::BTreeSet;

use vltava_types::{TimestampMs, TopicPartition};

use super::classic::ClassicGroup;
use super::consumer::assigned_partitions;
use super::paces::GroupPaces;
use super::{CommittedOffset, GroupCoordinator, Topics};

/// The assignor of Kafka Streams in a classic group.
const STREAMS_PROTOCOL: &str = "stream";

/// The committed offsets of one group, and its signs of life.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumption {
    pub group_id: String,
    pub has_members: bool,
    /// `None` without offsets.
    pub last_commit: Option<TimestampMs>,
    /// In the order of topic and partition.
    pub offsets: Vec<CommittedOffset>,
    /// The topics with offsets that none of its members reads any more. Empty without members.
    pub unsubscribed_topics: Vec<String>,
    pub members: Vec<Assignee>,
    /// Whether consumers have ever joined it. Otherwise its clients assign partitions themselves.
    pub has_had_members: bool,
    /// Whether it is an application of Kafka Streams, with either protocol.
    pub is_streams: bool,
    /// Of the offsets that it had before this coordinator took over.
    pub paces: GroupPaces,
}

/// A member, and the partitions that it may be consuming.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assignee {
    pub member_id: String,
    pub client_id: String,
    /// In Kafka's format: a slash and the address.
    pub client_host: String,
    pub partitions: Vec<TopicPartition>,
}

impl GroupCoordinator {
    /// Every group that has committed offsets, or that consumers have joined.
    pub(super) fn consumption(&self) -> Vec<Consumption> {
        let classic = self.live.iter().filter(|(_, group)| group.uses_consumer_protocol()).map(|(id, _)| id);
        let joined = classic.chain(self.consumers.ids()).chain(self.streams.ids());
        let group_ids = BTreeSet::from_iter(joined.chain(self.replicated.offsets.keys()));
        let cluster = (self.consumers.cluster)();
        group_ids.into_iter().map(|group_id| self.consumption_of(group_id, &cluster.topics)).collect()
    }

    fn consumption_of(&self, group_id: &str, known_topics: &Topics) -> Consumption {
        let has_members = match self.live.get(group_id) {
            Some(group) => !group.members.is_empty(),
            None => self.epoch_group(group_id).is_some_and(|group| !group.is_empty()),
        };
        let topics = self.replicated.offsets.get(group_id).into_iter().flatten();
        let is_subscribed = |topic: &str| match self.live.get(group_id) {
            Some(group) => group.is_subscribed_to(topic),
            None => self.epoch_group(group_id).is_some_and(|group| group.is_subscribed_to(topic)),
        };
        let unsubscribed = topics.clone().map(|(topic, _)| topic).filter(|topic| has_members && !is_subscribed(topic));
        let values = topics.flat_map(|(_, partitions)| partitions.values());
        let classic = self.live.get(group_id);
        let members = match classic {
            Some(group) => group.assignees(known_topics),
            None => self.epoch_group(group_id).map(|group| group.assignees(known_topics)).unwrap_or_default(),
        };
        Consumption {
            group_id: group_id.to_owned(),
            has_members,
            members,
            has_had_members: classic.is_some_and(ClassicGroup::uses_consumer_protocol)
                || self.epoch_group(group_id).is_some(),
            is_streams: classic.is_some_and(|group| group.protocol_name.as_deref() == Some(STREAMS_PROTOCOL))
                || self.streams_group(group_id).is_some(),
            paces: self.paces.of(group_id),
            last_commit: values.map(|value| value.commit_timestamp).max(),
            offsets: self.offsets_of(group_id).collect(),
            unsubscribed_topics: unsubscribed.cloned().collect(),
        }
    }

    pub(super) fn offsets_of(&self, group_id: &str) -> impl Iterator<Item = CommittedOffset> {
        self.replicated.offsets.get(group_id).into_iter().flatten().flat_map(move |(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| CommittedOffset {
                group_id: group_id.to_owned(),
                topic: topic.clone(),
                topic_id: value.topic_id,
                partition: *partition,
                offset: value.offset,
            })
        })
    }
}

impl ClassicGroup {
    fn assignees(&self, topics: &Topics) -> Vec<Assignee> {
        if !self.uses_consumer_protocol() {
            return vec![];
        }
        let assignees = self.members.values().map(|member| Assignee {
            member_id: member.member_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            partitions: assigned_partitions(&member.assignment, topics),
        });
        assignees.collect()
    }
}
