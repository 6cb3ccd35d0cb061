//! Mirrors of other clusters, and the topics that they copy. Everything here needs `mirror.version` 1.

mod configs;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use vltava_acl::AclBinding;
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::error::ControllerError;
use crate::map::ImageMap;
use crate::quotas::QuotaEntity;

pub use configs::{is_local_config, with_local_configs};

/// The mirrors' part of the image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorsImage {
    pub by_name: BTreeMap<String, Arc<MirrorImage>>,
    /// The topics that are read-only. Promotion and deletion remove a topic.
    pub topics: ImageMap<TopicId, Arc<MirroredTopic>>,
    pub flags: ImageMap<TopicPartition, PartitionFlag>,
}

/// One mirror, and what it has done to this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorImage {
    pub settings: MirrorSettings,
    /// Where the copy of each partition ended. These names are never mirrored again, even if the topic is deleted.
    pub promoted: ImageMap<String, Vec<Offset>>,
    /// The ACLs and quotas that the mirror created. It changes and removes no others.
    pub owned: ImageMap<Owned, ()>,
    /// The kinds of state that the administrator does not need here. Needs `mirror.version` 2.
    pub leaves_behind: Vec<String>,
}

/// What an administrator sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSettings {
    /// Random. Distinguishes a retried creation from a second one.
    pub id: i64,
    pub source: String,
    /// The addresses that the source advertised when `source` was set, in case that names one broker and it is down.
    pub source_brokers: Vec<String>,
    /// Another cluster at the same address is not mirrored.
    pub source_cluster_id: String,
    pub source_config: SourceConfig,
    /// A Java regular expression for whole topic names.
    pub topics: String,
    /// Likewise. The empty expression excludes nothing.
    pub exclude: String,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    /// A partition that the source's retention has overtaken continues at the source's log start offset.
    pub skips_deleted: bool,
    /// Bytes per second for each broker, or 0 for no limit.
    pub throttle: i64,
    pub is_paused: bool,
    /// All topics were promoted, and the source is no longer contacted.
    pub is_finished: bool,
}

/// The client settings for the source. `Debug` omits the values, which include credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SourceConfig {
    pub values: BTreeMap<String, String>,
}

/// A read-only topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredTopic {
    pub mirror: String,
    /// Zero if the source has no topic ids.
    pub source_topic_id: TopicId,
    pub phase: Phase,
}

/// How far a topic's promotion has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Leaders append the source's batches.
    Mirroring,
    /// Nothing is appended, so what this attempt to promote observes stays true.
    Frozen { attempt: i64 },
    /// Leaders abort the open transactions. The markers take offsets, so mirroring cannot resume.
    Aborting,
}

/// What the next leader of a mirrored partition cannot tell from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionFlag {
    /// Copying began at offset 0 and no record has arrived, so a later log start offset on the source is a loss.
    Empty,
    /// The source looks diverged. The partition will become stopped or unverified.
    Suspect,
    /// The source's compaction may have removed tombstones or markers before they were copied. Copying continues, and
    /// the leader compares both logs once it has caught up.
    Unverified,
    /// The source's log does not continue this one.
    Stopped {
        reason: String,
        /// Every offset here still means the same on the source, so group offsets are still copied.
        is_prefix: bool,
    },
}

/// An ACL or a quota that a mirror created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owned {
    Acl(AclBinding),
    Quota(QuotaEntity),
}

/// One change to the [`MirrorsImage`]. `None` removes an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorRecord {
    Settings { mirror: String, settings: Option<Box<MirrorSettings>> },
    Topic { topic_id: TopicId, topic: Option<MirroredTopic> },
    Flag { partition: TopicPartition, flag: Option<PartitionFlag> },
    Promoted { mirror: String, topic: String, end_offsets: Vec<Offset> },
    Owned { mirror: String, item: Owned, is_owned: bool },
    LeaveBehind { mirror: String, kinds: Vec<String> },
}

impl MirrorsImage {
    /// The topics that a mirror copies.
    pub fn topics_of<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = (TopicId, &'a MirroredTopic)> {
        self.topics.iter().filter(move |(_, topic)| topic.mirror == mirror).map(|(id, topic)| (*id, &**topic))
    }

    pub fn flags_of(&self, topic_id: TopicId) -> impl Iterator<Item = (&TopicPartition, &PartitionFlag)> {
        let [first, last] = [0, i32::MAX].map(|index| TopicPartition { topic_id, partition: PartitionIndex(index) });
        self.flags.range(first..=last)
    }

    /// Fails with POLICY_VIOLATION, which clients do not retry, if the topic is mirrored.
    pub fn check_writable(&self, topic_id: TopicId) -> Result<(), ControllerError> {
        let Some(topic) = self.topics.get(&topic_id) else { return Ok(()) };
        let message = format!(
            "The topic is a read-only mirror. Change it on the source, or run `vltava mirror promote {}`.",
            topic.mirror
        );
        Err(ControllerError { code: ErrorCode::PolicyViolation, message })
    }

    pub(crate) fn replay(&mut self, record: &MirrorRecord) {
        match record.clone() {
            MirrorRecord::Settings { mirror, settings: Some(settings) } => {
                Arc::make_mut(self.by_name.entry(mirror).or_default()).settings = *settings;
            }
            MirrorRecord::Settings { mirror, settings: None } => _ = self.by_name.remove(&mirror),
            MirrorRecord::Topic { topic_id, topic: Some(topic) } => _ = self.topics.insert(topic_id, Arc::new(topic)),
            MirrorRecord::Topic { topic_id, topic: None } => self.remove_topic(topic_id),
            MirrorRecord::Flag { partition, flag: Some(flag) } => _ = self.flags.insert(partition, flag),
            MirrorRecord::Flag { partition, flag: None } => _ = self.flags.remove(&partition),
            MirrorRecord::Promoted { mirror, topic, end_offsets } => {
                _ = self.mirror_mut(&mirror).promoted.insert(topic, end_offsets)
            }
            MirrorRecord::Owned { mirror, item, is_owned: true } => _ = self.mirror_mut(&mirror).owned.insert(item, ()),
            MirrorRecord::Owned { mirror, item, is_owned: false } => _ = self.mirror_mut(&mirror).owned.remove(&item),
            MirrorRecord::LeaveBehind { mirror, kinds } => self.mirror_mut(&mirror).leaves_behind = kinds,
        }
    }

    pub(crate) fn remove_topic(&mut self, topic_id: TopicId) {
        self.topics.remove(&topic_id);
        for partition in self.flags_of(topic_id).map(|(partition, _)| *partition).collect::<Vec<_>>() {
            self.flags.remove(&partition);
        }
    }

    pub(crate) fn to_records(&self) -> Vec<MirrorRecord> {
        let mut records = vec![];
        for (name, image) in &self.by_name {
            let mirror = || name.clone();
            records.push(MirrorRecord::Settings { mirror: mirror(), settings: Some(image.settings.clone().into()) });
            let promoted = image.promoted.iter();
            let owned = image.owned.keys().cloned();
            records.extend(promoted.map(|(topic, ends)| MirrorRecord::Promoted {
                mirror: mirror(),
                topic: topic.clone(),
                end_offsets: ends.clone(),
            }));
            records.extend(owned.map(|item| MirrorRecord::Owned { mirror: mirror(), item, is_owned: true }));
            if !image.leaves_behind.is_empty() {
                records.push(MirrorRecord::LeaveBehind { mirror: mirror(), kinds: image.leaves_behind.clone() });
            }
        }
        for (&topic_id, topic) in self.topics.iter() {
            records.push(MirrorRecord::Topic { topic_id, topic: Some(MirroredTopic::clone(topic)) });
        }
        for (&partition, flag) in self.flags.iter() {
            records.push(MirrorRecord::Flag { partition, flag: Some(flag.clone()) });
        }
        records
    }

    fn mirror_mut(&mut self, name: &str) -> &mut MirrorImage {
        Arc::make_mut(self.by_name.get_mut(name).expect("a changed mirror exists"))
    }
}

impl MirroredTopic {
    /// Whether the source's topic of this name can be the one that was copied. A source may have no topic ids.
    #[must_use]
    pub fn is_copy_of(&self, source_topic_id: TopicId) -> bool {
        self.source_topic_id.is_zero() || source_topic_id.is_zero() || self.source_topic_id == source_topic_id
    }
}

impl PartitionFlag {
    /// Whether the source's offsets may mean other records than here.
    #[must_use]
    pub const fn has_diverged(&self) -> bool {
        matches!(self, Self::Suspect | Self::Stopped { is_prefix: false, .. })
    }
}

impl fmt::Debug for SourceConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SourceConfig({} hidden)", self.values.len())
    }
}
