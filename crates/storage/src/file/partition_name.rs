//! `<topic>-<partition>`: the name of a partition's directory, and its key in Kafka's checkpoint files.

use std::fmt;
use std::str::FromStr;

use vltava_types::PartitionIndex;

/// A partition identified by topic name, for naming files only. A deleted and recreated topic has the same name, so
/// code that opens a directory must also compare the topic id in `partition.metadata`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionName {
    pub topic: String,
    pub partition: PartitionIndex,
}

/// Not of the form `<topic>-<partition>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a partition: <topic>-<partition> is expected")]
pub struct ParsePartitionNameError;

impl PartitionName {
    #[must_use]
    pub fn new(topic: impl Into<String>, partition: PartitionIndex) -> Self {
        Self { topic: topic.into(), partition }
    }

    /// The name as it appears in `-delete`, `-future` and `-stray` directories. If those would exceed the 255 bytes of
    /// a file name, the end of the topic is replaced by `~` and a checksum of the topic.
    #[must_use]
    pub fn shortened(&self) -> Self {
        const MAX_BYTES: usize = 255 - ".".len() - 32 - "-delete".len();
        let excess = self.to_string().len().saturating_sub(MAX_BYTES);
        if excess == 0 {
            return self.clone();
        }
        let checksum = format!("~{:08x}", crc32c::crc32c(self.topic.as_bytes()));
        let longest = self.topic.len() - excess - checksum.len();
        let prefix = (0..=longest).rev().find_map(|end| self.topic.get(..end)).unwrap_or_default();
        Self::new(format!("{prefix}{checksum}"), self.partition)
    }
}

impl fmt::Display for PartitionName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.partition)
    }
}

impl FromStr for PartitionName {
    type Err = ParsePartitionNameError;

    fn from_str(text: &str) -> Result<Self, ParsePartitionNameError> {
        let (topic, partition) = text.rsplit_once('-').ok_or(ParsePartitionNameError)?;
        if topic.is_empty() || !partition.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(ParsePartitionNameError);
        }
        let partition = partition.parse().map_err(|_| ParsePartitionNameError)?;
        Ok(Self { topic: topic.to_owned(), partition: PartitionIndex(partition) })
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::PartitionIndex;

    use super::PartitionName;

    #[test]
    fn the_last_hyphen_separates_topic_and_partition() {
        assert_eq!("a-b-7".parse(), Ok(PartitionName::new("a-b", PartitionIndex(7))));
        assert_eq!(PartitionName::new("a-b", PartitionIndex(7)).to_string(), "a-b-7");
        for text in ["", "a", "-1", "a-", "a--", "a-x", "a-99999999999", "a-+1"] {
            assert!(text.parse::<PartitionName>().is_err(), "{text}");
        }
    }
}
