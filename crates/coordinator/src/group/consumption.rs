//! Lists what each group consumes, for the lag metrics.

use std::collections::BTreeSet;

use vltava_types::TimestampMs;

use super::{CommittedOffset, GroupCoordinator};

/// The offsets and subscriptions of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumption {
    pub group_id: String,
    pub has_members: bool,
    /// `None` without offsets.
    pub last_commit: Option<TimestampMs>,
    /// The topics to which its members subscribe, as far as the coordinator knows them.
    pub subscribed: BTreeSet<String>,
    /// In the order of topic and partition.
    pub offsets: Vec<CommittedOffset>,
}

impl GroupCoordinator {
    /// Every group that has offsets or a subscription, apart from share groups.
    pub(super) fn consumption(&self) -> Vec<Consumption> {
        let ids = self.replicated.offsets.keys().chain(self.live.keys());
        let ids: BTreeSet<&String> = ids.chain(self.consumers.ids()).chain(self.streams.ids()).collect();
        let groups = ids.into_iter().map(|group_id| self.consumption_of(group_id));
        groups.filter(|group| !group.offsets.is_empty() || !group.subscribed.is_empty()).collect()
    }

    fn consumption_of(&self, group_id: &str) -> Consumption {
        let subscribed = match (self.live.get(group_id), self.epoch_group(group_id)) {
            (Some(group), _) if !group.members.is_empty() => Some(group.subscribed_topics.clone().unwrap_or_default()),
            (None, Some(group)) if !group.is_empty() => Some(group.subscribed_topics()),
            _ => None,
        };
        let topics = self.replicated.offsets.get(group_id).into_iter().flatten();
        let values = topics.flat_map(|(_, partitions)| partitions.values());
        Consumption {
            group_id: group_id.to_owned(),
            has_members: subscribed.is_some(),
            last_commit: values.map(|value| value.commit_timestamp).max(),
            subscribed: subscribed.unwrap_or_default(),
            offsets: self.offsets_of(group_id).collect(),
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
