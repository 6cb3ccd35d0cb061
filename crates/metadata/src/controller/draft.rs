//! A decision in the making: the records so far, and the image as it will be once they commit.

use vltava_types::{BrokerId, LeaderEpoch, MetadataOffset, TopicId, TopicPartition};

use super::partition_update::PartitionUpdate;
use super::sessions::Sessions;
use super::{ControllerConfig, ControllerError, Decision, LogEnd};
use crate::image::{ClusterImage, PartitionImage};
use crate::record::{ConfigResource, MetadataRecord};

/// How long a replica that is trusted is waited for where another one seems to be as good.
pub(super) const LONGEST_WAIT_MS: i64 = 60_000;

/// Every step of a decision sees what the steps before it have decided, because it reads this image.
pub(super) struct Draft<'a> {
    pub(super) image: ClusterImage,
    pub(super) config: &'a ControllerConfig,
    sessions: &'a Sessions,
    records: Vec<MetadataRecord>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(image: &ClusterImage, config: &'a ControllerConfig, sessions: &'a Sessions) -> Self {
        Self { image: image.clone(), config, sessions, records: vec![] }
    }

    pub(super) fn push(&mut self, record: MetadataRecord) {
        self.image.replay(&record);
        self.records.push(record);
    }

    pub(super) fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    /// Where the metadata log ends once this decision, which is one entry, is in it.
    pub(super) fn decided(&self) -> MetadataOffset {
        MetadataOffset(self.image.offset.0 + i64::from(!self.records.is_empty()))
    }

    pub(super) fn decide<T>(self, response: T) -> Decision<T> {
        Decision { records: self.records, response }
    }

    /// Begins a change of an existing partition.
    pub(super) fn update(&self, partition: TopicPartition) -> PartitionUpdate {
        let before = self.image.partition(partition.topic_id, partition.partition).expect("the partition exists");
        PartitionUpdate::new(partition, before)
    }

    /// Decides a change of a partition. False if nothing needs to change after all.
    pub(super) fn apply(&mut self, update: PartitionUpdate) -> bool {
        let Some(change) = update.resolve(self) else { return false };
        self.push(MetadataRecord::PartitionChange(change));
        true
    }

    /// Whether this broker may lead the partition or be in its ISR: it is active, and its log there has not failed.
    pub(super) fn may_lead(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.image.is_active(broker_id) && !self.sessions.is_offline(broker_id, partition)
    }

    /// Whether the broker has reported that the partition's log directory is full.
    pub(super) fn is_full(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.sessions.is_full(broker_id, partition)
    }

    /// Whether the broker has told this controller which of its logs do not work. The controller before it may have known of some
    /// of which the image says nothing.
    pub(super) fn has_told_of_logs(&self, broker_id: BrokerId) -> bool {
        self.sessions.offline(broker_id).is_some()
    }

    /// Whether the broker is shutting down, and may not know yet who leads in its place.
    pub(super) fn is_stopping(&self, broker_id: BrokerId) -> bool {
        self.image.is_live(broker_id) && !self.image.is_active(broker_id)
    }

    /// How far the broker's log reaches, as it has told under this epoch of the partition. An epoch that was never
    /// given out is damage, which no CRC covers.
    pub(super) fn log_end(
        &self,
        broker_id: BrokerId,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> Option<LogEnd> {
        let broker_epoch = self.image.broker(broker_id)?.broker_epoch;
        let told = self.sessions.get(broker_id, broker_epoch)?.log_ends.get(&partition)?;
        let last_epoch = if told.last_epoch <= leader_epoch { told.last_epoch } else { LeaderEpoch::NONE };
        (told.leader_epoch == leader_epoch).then_some(LogEnd { last_epoch, ..*told })
    }

    /// Whether nothing was heard of the broker for so long that it may never come back.
    pub(super) fn is_long_away(&self, broker_id: BrokerId) -> bool {
        let broker = self.image.broker(broker_id);
        let session = broker.and_then(|broker| self.sessions.get(broker_id, broker.broker_epoch));
        !self.image.is_unfenced(broker_id) && self.sessions.silent_ms(session) >= LONGEST_WAIT_MS
    }

    /// Whether nobody waits for the broker's log of the partition where others would do: the broker may never come back, or the
    /// log does not work.
    pub(super) fn is_given_up(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.is_long_away(broker_id) || self.sessions.is_offline(broker_id, partition)
    }

    /// `min.insync.replicas` of a topic, at most as many as can be in sync.
    pub(super) fn min_insync_replicas(&self, topic_id: TopicId, partition: &PartitionImage) -> usize {
        let configured = self
            .effective_config(topic_id, "min.insync.replicas")
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(self.config.min_insync_replicas);
        usize::try_from(configured).unwrap_or(1).clamp(1, partition.filled_replicas().max(1))
    }

    pub(super) fn allows_unclean_election(&self, topic_id: TopicId) -> bool {
        self.effective_config(topic_id, "unclean.leader.election.enable")
            .map_or(self.config.unclean_leader_election_enable, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// A partition as error messages name it.
    pub(super) fn describe(&self, partition: TopicPartition) -> String {
        let name = self.image.topic_name(partition.topic_id).unwrap_or("");
        format!("{name}-{}", partition.partition)
    }

    /// The topic's own value, else the cluster's. Values of single brokers do not count: the controller and all leaders
    /// must see the same one.
    fn effective_config(&self, topic_id: TopicId, name: &str) -> Option<&str> {
        let own = self.image.config(&ConfigResource::Topic(topic_id), name);
        own.or_else(|| self.image.config(&ConfigResource::ClusterDefault, name))
    }
}

/// Reads as `error(ErrorCode::InvalidPartitions, "…")` where a decision refuses.
pub(super) fn error(code: vltava_types::ErrorCode, message: impl Into<String>) -> ControllerError {
    ControllerError { code, message: message.into() }
}
