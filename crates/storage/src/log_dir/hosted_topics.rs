//! Records which topics the broker hosted, so that a later start can tell a deleted topic from an unknown one.

use std::collections::BTreeSet;

use vltava_types::{IncarnationId, MetadataOffset, PartitionIndex, TopicId, TopicPartition};

use super::LogDir;
use crate::StorageError;
use crate::file::checked_file;

/// The metadata offset and its last change, then one topic id per line. With a last change, the partitions follow each id.
const FILE_NAME: &str = "vltava-hosted-topics";

/// The topics that had a replica on this broker at an offset of the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostedTopics {
    pub offset: MetadataOffset,
    pub topics: BTreeSet<TopicId>,
    /// The last change of that metadata: a controller's process and an offset.
    pub last_change: Option<(IncarnationId, MetadataOffset)>,
    /// Empty without a last change, because older releases cannot read them.
    pub partitions: BTreeSet<TopicPartition>,
}

impl HostedTopics {
    #[must_use]
    pub fn new(offset: MetadataOffset, topics: impl IntoIterator<Item = TopicId>) -> Self {
        Self { offset, topics: topics.into_iter().collect(), ..Self::default() }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut words = lines.next()?.split(' ');
        let offset = MetadataOffset(words.next()?.parse().ok()?);
        let last_change = match words.next() {
            Some(id) => Some((IncarnationId(id.parse().ok()?), MetadataOffset(words.next()?.parse().ok()?))),
            None => None,
        };
        let mut hosted = Self { offset, last_change, ..Self::default() };
        for mut words in lines.map(|line| line.split(' ')) {
            let topic_id = TopicId(words.next()?.parse().ok()?);
            hosted.topics.insert(topic_id);
            for word in words {
                hosted.partitions.insert(TopicPartition { topic_id, partition: PartitionIndex(word.parse().ok()?) });
            }
        }
        Some(hosted)
    }

    fn line_of(&self, topic_id: TopicId) -> String {
        let [first, last] = [0, i32::MAX].map(|index| TopicPartition { topic_id, partition: PartitionIndex(index) });
        let partitions: String = self.partitions.range(first..=last).map(|id| format!(" {}", id.partition)).collect();
        format!("{topic_id}{partitions}\n")
    }
}

impl LogDir {
    /// A missing or corrupt record lists no topic.
    #[must_use]
    pub fn hosted_topics(&self) -> HostedTopics {
        checked_file::read(&self.path.join(FILE_NAME)).and_then(|text| HostedTopics::parse(&text)).unwrap_or_default()
    }

    /// Durable on return.
    pub fn write_hosted_topics(&self, hosted: &HostedTopics) -> Result<(), StorageError> {
        // The old record is the only other evidence.
        self.write_other_history()?;
        let change = hosted.last_change.map(|(id, offset)| format!(" {id} {}", offset.0)).unwrap_or_default();
        let topics: String = hosted.topics.iter().map(|id| hosted.line_of(*id)).collect();
        checked_file::write(&self.path.join(FILE_NAME), &format!("{}{change}\n{topics}", hosted.offset.0))
    }
}
