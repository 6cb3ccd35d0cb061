//! Lists what each group consumes, for the lag metrics.

use vltava_types::TimestampMs;

use super::{CommittedOffset, GroupCoordinator};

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
}

impl GroupCoordinator {
    /// Every group that has committed offsets.
    pub(super) fn consumption(&self) -> Vec<Consumption> {
        self.replicated.offsets.keys().map(|group_id| self.consumption_of(group_id)).collect()
    }

    fn consumption_of(&self, group_id: &str) -> Consumption {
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
        Consumption {
            group_id: group_id.to_owned(),
            has_members,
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
