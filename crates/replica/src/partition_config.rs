//! A topic's settings as a partition needs them.

use std::sync::Arc;
use std::time::Duration;

use vltava_metadata::PartitionImage;
use vltava_metadata::configs::{CompressionType, TopicConfig};
use vltava_metadata::mirrors::Phase;
use vltava_protocol::batch::{CompressionPolicy, Origin, ValidationRules};
use vltava_protocol::compression::Compression;
use vltava_replication::{Durability, ReplicationConfig};
use vltava_storage::{Log, LogConfig};
use vltava_types::TimestampMs;

use vltava_config::BrokerConfig;

/// A topic's settings, and the log and replication settings derived from them.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionConfig {
    pub topic: TopicConfig,
    pub log: Arc<LogConfig>,
    pub replication: ReplicationConfig,
    /// `None` unless the topic is mirrored.
    pub mirror_phase: Option<Phase>,
    /// `follower.fetch.last.tiered.offset.enable` (KIP-1023).
    pub followers_skip_uploaded: bool,
}

impl PartitionConfig {
    #[must_use]
    pub fn new(mut topic: TopicConfig, broker: &BrokerConfig) -> Self {
        // A change of the brokers' default policy must not compact a tiered topic.
        topic.is_compacted &= topic.tiering.is_none();
        let log = Arc::new(LogConfig {
            segment_bytes: topic.segment_bytes.unsigned_abs(),
            segment_ms: topic.segment_ms,
            segment_jitter_ms: topic.segment_jitter_ms,
            segment_index_bytes: topic.segment_index_bytes.unsigned_abs(),
            index_interval_bytes: topic.index_interval_bytes.unsigned_abs(),
            retention_ms: topic.tiering.map_or(topic.retention_ms, |tiering| tiering.local_retention_ms),
            retention_bytes: topic.tiering.map_or(topic.retention_bytes, |tiering| tiering.local_retention_bytes),
            delete_by_retention: topic.is_deleted || topic.tiering.is_some(),
            file_delete_delay_ms: topic.file_delete_delay_ms,
            is_compacted: topic.is_compacted,
            min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: topic.min_compaction_lag_ms,
            max_compaction_lag_ms: topic.max_compaction_lag_ms,
            delete_retention_ms: topic.delete_retention_ms,
        });
        let replication = ReplicationConfig {
            durability: if topic.flushes_before_acknowledging { Durability::Flush } else { Durability::PageCache },
            min_in_sync_replicas: topic.min_insync_replicas.map(|it| usize::try_from(it).unwrap_or(1).max(1)),
            lag_time_max_ms: millis(broker.replication.replica_lag_time_max),
            session_timeout_ms: millis(broker.lifecycle.session_timeout),
        };
        let followers_skip_uploaded = broker.values().boolean("follower.fetch.last.tiered.offset.enable");
        Self { topic, log, replication, mirror_phase: None, followers_skip_uploaded }
    }

    /// A mirrored log has no retention of its own. It follows the source's log start offset. If it is tiered, local
    /// retention still deletes what is uploaded.
    pub(crate) fn with_mirror_phase(mut self, mirror_phase: Option<Phase>) -> Self {
        Arc::make_mut(&mut self.log).delete_by_retention &= mirror_phase.is_none() || self.topic.tiering.is_some();
        Self { mirror_phase, ..self }
    }

    /// The `min.insync.replicas` of one of the topic's partitions.
    pub(crate) fn min_in_sync_replicas(&self, partition: &PartitionImage) -> usize {
        self.replication.min_in_sync_replicas.unwrap_or_else(|| partition.default_min_insync_replicas())
    }

    /// Applies the settings to a log.
    pub(crate) fn configure(&self, log: &mut Log) {
        log.set_config(Arc::clone(&self.log));
        log.set_journaled(self.replication.durability == Durability::Flush);
    }

    /// What a batch has to satisfy to be appended now.
    #[must_use]
    pub fn validation_rules(&self, origin: Origin, now: TimestampMs) -> ValidationRules {
        ValidationRules {
            origin,
            now,
            timestamp_type: self.topic.message_timestamp_type,
            timestamp_before_max_ms: self.topic.message_timestamp_before_max_ms,
            timestamp_after_max_ms: self.topic.message_timestamp_after_max_ms,
            is_compacted: self.topic.is_compacted,
            max_message_bytes: usize::try_from(self.topic.max_message_bytes).unwrap_or(0),
            max_decompressed_record_bytes: usize::try_from(self.topic.max_decompressed_message_bytes).unwrap_or(0),
            compression: self.compression(),
        }
    }

    fn compression(&self) -> CompressionPolicy {
        let (codec, level) = match self.topic.compression_type {
            CompressionType::Producer => return CompressionPolicy::Producer,
            CompressionType::Uncompressed => (Compression::None, None),
            CompressionType::Gzip => (Compression::Gzip, Some(self.topic.compression_gzip_level)),
            CompressionType::Snappy => (Compression::Snappy, None),
            CompressionType::Lz4 => (Compression::Lz4, Some(self.topic.compression_lz4_level)),
            CompressionType::Zstd => (Compression::Zstd, Some(self.topic.compression_zstd_level)),
        };
        CompressionPolicy::Codec { codec, level }
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
