//! Records which topics the broker hosted, so that a later start can tell a deleted topic from an unknown one.

use std::collections::BTreeSet;

use vltava_types::{IncarnationId, MetadataOffset, TopicId};

use super::LogDir;
use crate::{StorageError, checked_file};

/// The metadata offset and its last change, then one topic id per line.
const FILE_NAME: &str = "vltava-hosted-topics";

/// The topics that had a replica on this broker at an offset of the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostedTopics {
    pub offset: MetadataOffset,
    pub topics: BTreeSet<TopicId>,
    /// The last change of that metadata: a controller's process and an offset.
    pub last_change: Option<(IncarnationId, MetadataOffset)>,
}

impl HostedTopics {
    #[must_use]
    pub fn new(offset: MetadataOffset, topics: impl IntoIterator<Item = TopicId>) -> Self {
        Self { offset, topics: topics.into_iter().collect(), last_change: None }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut words = lines.next()?.split(' ');
        let offset = MetadataOffset(words.next()?.parse().ok()?);
        let last_change = match words.next() {
            Some(id) => Some((IncarnationId(id.parse().ok()?), MetadataOffset(words.next()?.parse().ok()?))),
            None => None,
        };
        let topics = lines.map(|line| line.parse().ok().map(TopicId)).collect::<Option<_>>()?;
        Some(Self { offset, topics, last_change })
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
        self.write_distrust()?;
        let change = hosted.last_change.map(|(id, offset)| format!(" {id} {}", offset.0)).unwrap_or_default();
        let topics: String = hosted.topics.iter().map(|id| format!("{id}\n")).collect();
        checked_file::write(&self.path.join(FILE_NAME), &format!("{}{change}\n{topics}", hosted.offset.0))
    }
}
