//! Decides whether a partition without a committed offset was added to a topic that the group was already reading.
//!
//! Brokers do not report when a partition was created, so the consumer compares with what it found at its start. Later
//! commits do not count: another member of a new group may commit before this one has looked up its partitions.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::messages::MetadataResponse;
use vltava_types::ErrorCode;

use super::TopicPartition;

#[derive(Debug, Default)]
pub(super) struct AddedPartitions {
    pub(super) group_topics: GroupTopics,
    /// The partition count of each topic when the consumer first asked for it; 0 if the topic did not exist.
    first_counts: BTreeMap<String, i32>,
    /// Whether a response has listed all topics, so that any other one is newer.
    has_listed_all: bool,
}

/// The topics for which the group had offsets before this consumer joined it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum GroupTopics {
    #[default]
    Unknown,
    Requested,
    Known(BTreeSet<String>),
}

impl AddedPartitions {
    pub(super) fn on_metadata(&mut self, response: &MetadataResponse, lists_all: bool) {
        let is_conclusive = |code| code == ErrorCode::None.code() || code == ErrorCode::UnknownTopicOrPartition.code();
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            if is_conclusive(topic.error_code) && !self.first_counts.contains_key(name.as_str()) {
                let count = if self.has_listed_all { 0 } else { topic.partitions.len() as i32 };
                self.first_counts.insert(name.to_string(), count);
            }
        }
        self.has_listed_all |= lists_all;
    }

    /// For a partition without a committed offset.
    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        let was_read = matches!(&self.group_topics, GroupTopics::Known(topics) if topics.contains(&partition.topic));
        was_read || self.first_counts.get(&partition.topic).is_some_and(|count| *count <= partition.partition)
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;
    use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    fn metadata(topics: &[(&str, usize, ErrorCode)]) -> MetadataResponse {
        let topics = topics.iter().map(|&(name, count, code)| {
            let partitions = vec![MetadataResponsePartition::default(); count];
            make!(MetadataResponseTopic { name: Some(name.into()), partitions, error_code: code.code() })
        });
        make!(MetadataResponse { topics: topics.collect() })
    }

    fn of_topic(added: &AddedPartitions, topic: &str) -> Vec<i32> {
        (0..3).filter(|index| added.contains(&TopicPartition::new(topic, *index))).collect()
    }

    #[test]
    fn a_partition_is_added_if_it_is_newer_than_the_consumer_or_the_group_has_read_its_topic() {
        let group_topics = GroupTopics::Known(BTreeSet::from(["read".to_owned()]));
        let mut added = AddedPartitions { group_topics, ..AddedPartitions::default() };
        let first = [
            ("grown", 2, ErrorCode::None),
            ("missing", 0, ErrorCode::UnknownTopicOrPartition),
            ("forbidden", 0, ErrorCode::TopicAuthorizationFailed),
        ];
        added.on_metadata(&metadata(&first), false);
        let names = ["grown", "missing", "forbidden", "read", "subscribed-later"];
        added.on_metadata(&metadata(&names.map(|name| (name, 3, ErrorCode::None))), false);
        let expected = [vec![2], vec![0, 1, 2], vec![], vec![0, 1, 2], vec![]];
        assert_eq!(names.map(|name| of_topic(&added, name)), expected);
    }

    #[test]
    fn all_partitions_of_a_new_topic_are_added_to_a_pattern_subscription() {
        let mut added = AddedPartitions::default();
        added.on_metadata(&metadata(&[("old", 3, ErrorCode::None)]), true);
        added.on_metadata(&metadata(&[("old", 3, ErrorCode::None), ("new", 3, ErrorCode::None)]), true);
        assert_eq!(["old", "new"].map(|name| of_topic(&added, name)), [vec![], vec![0, 1, 2]]);
    }
}
