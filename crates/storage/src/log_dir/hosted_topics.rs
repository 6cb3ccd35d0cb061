//! Records which topics the broker hosted, so that a later start can tell a deleted topic from an unknown one.

use std::collections::BTreeSet;

use vltava_types::{MetadataOffset, TopicId};

use super::LogDir;
use crate::{StorageError, checked_file};

/// The metadata offset, then one topic id per line.
const FILE_NAME: &str = "vltava-hosted-topics";

/// The topics that had a replica on this broker at an offset of the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostedTopics {
    pub offset: MetadataOffset,
    pub topics: BTreeSet<TopicId>,
}

impl HostedTopics {
    #[must_use]
    pub fn new(offset: MetadataOffset, topics: impl IntoIterator<Item = TopicId>) -> Self {
        Self { offset, topics: topics.into_iter().collect() }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let offset = MetadataOffset(lines.next()?.parse().ok()?);
        Some(Self { offset, topics: lines.map(|line| line.parse().ok().map(TopicId)).collect::<Option<_>>()? })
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
        let topics: String = hosted.topics.iter().map(|id| format!("{id}\n")).collect();
        checked_file::write(&self.path.join(FILE_NAME), &format!("{}\n{topics}", hosted.offset.0))
    }
}
