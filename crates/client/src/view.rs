//! A client's cache of topics and partition leaders.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::messages::{MetadataResponse, WireId as _};
use vltava_types::{ErrorCode, LeaderEpoch, TopicId};

/// Cached topic metadata. An update with an older leader epoch is ignored, so that a lagging broker cannot send the
/// client back to a former leader (KIP-320).
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    topics: BTreeMap<String, TopicView>,
}

/// One topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicView {
    pub id: TopicId,
    pub is_internal: bool,
    pub partitions: BTreeMap<i32, PartitionView>,
}

/// One partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionView {
    pub leader: Option<i32>,
    pub leader_epoch: LeaderEpoch,
}

impl ClusterView {
    /// Applies a Metadata response. Returns the topics for which it has an error.
    pub fn update(&mut self, response: &MetadataResponse) -> BTreeMap<String, ErrorCode> {
        let mut refused = BTreeMap::new();
        for topic in &response.topics {
            let Some(name) = topic.name.as_ref().map(|name| name.as_str()) else { continue };
            match ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                ErrorCode::None | ErrorCode::LeaderNotAvailable => {}
                code => {
                    if code == ErrorCode::UnknownTopicOrPartition {
                        self.topics.remove(name);
                    }
                    refused.insert(name.to_owned(), code);
                    continue;
                }
            }
            let known = self.topics.entry(name.to_owned()).or_default();
            let id = TopicId::from_wire(topic.topic_id);
            if known.id != id {
                // The leader epochs of a recreated topic restart at 0.
                *known = TopicView { id, ..TopicView::default() };
            }
            known.is_internal = topic.is_internal;
            for partition in &topic.partitions {
                let reported = PartitionView {
                    leader: Some(partition.leader_id).filter(|leader| *leader >= 0),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                };
                let known = known.partitions.entry(partition.partition_index).or_insert(reported);
                if known.leader_epoch <= reported.leader_epoch {
                    *known = reported;
                }
            }
        }
        refused
    }

    /// Removes the topics that are missing from a response for all topics, because they were deleted.
    pub fn forget_missing(&mut self, all: &MetadataResponse) {
        let listed: BTreeSet<&str> =
            all.topics.iter().filter_map(|topic| topic.name.as_ref().map(|name| name.as_str())).collect();
        self.topics.retain(|name, _| listed.contains(name.as_str()));
    }

    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicView> {
        self.topics.get(name)
    }

    #[must_use]
    pub fn partition(&self, topic: &str, partition: i32) -> Option<PartitionView> {
        self.topics.get(topic)?.partitions.get(&partition).copied()
    }

    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.partition(topic, partition)?.leader
    }

    #[must_use]
    pub fn partition_count(&self, topic: &str) -> Option<i32> {
        self.topics.get(topic).map(|topic| topic.partitions.len() as i32).filter(|count| *count > 0)
    }

    /// All known topics by name.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &TopicView)> {
        self.topics.iter().map(|(name, topic)| (name.as_str(), topic))
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;
    use vltava_protocol::messages::Uuid;
    use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    fn metadata(id: u8, leader_id: i32, leader_epoch: i32) -> MetadataResponse {
        let partition = make!(MetadataResponsePartition { partition_index: 0, leader_id, leader_epoch });
        let topic = make!(MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: Uuid::from_bytes([id; 16]),
            partitions: vec![partition],
        });
        make!(MetadataResponse { topics: vec![topic] })
    }

    #[test]
    fn stale_metadata_does_not_restore_a_former_leader() {
        let mut view = ClusterView::default();
        view.update(&metadata(1, 1, 5));
        view.update(&metadata(1, 2, 6));
        view.update(&metadata(1, 1, 5));
        assert_eq!(view.leader("t", 0), Some(2));
        view.update(&metadata(1, -1, 7));
        assert_eq!(view.leader("t", 0), None);
    }

    #[test]
    fn a_recreated_topic_restarts_its_leader_epochs() {
        let mut view = ClusterView::default();
        view.update(&metadata(1, 1, 5));
        view.update(&metadata(2, 3, 0));
        assert_eq!(view.leader("t", 0), Some(3));
    }
}
