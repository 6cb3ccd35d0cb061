//! A decision under construction: the records so far, and the image that results once they commit.

use vltava_types::{BrokerId, DirectoryId, LeaderEpoch, MetadataOffset, TopicId, TopicPartition};

use super::elections::log_evidence::ReportedLog;
use super::elections::partition_update::PartitionUpdate;
use super::sessions::Sessions;
use super::{ControllerConfig, ControllerError, Decision};
use crate::balancer::{LoadReport, Settings};
use crate::image::{ClusterImage, PartitionImage};
use crate::record::{ConfigResource, MetadataRecord, PartitionChange};
use crate::replica_defaults::MIN_INSYNC_REPLICAS;

/// How long the controller waits for an absent broker before it continues without it, where that is possible.
pub(super) const MAX_ABSENCE_MS: i64 = 60_000;

/// The controller's scratch image. Each step of a decision reads it, and so sees the effects of the earlier steps.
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

    /// The lowest offset at which this decision can be committed. The quorum puts the actual one into the response.
    pub(super) fn decided(&self) -> MetadataOffset {
        MetadataOffset(self.image.offset.0 + i64::from(!self.records.is_empty()))
    }

    pub(super) fn decide<T>(self, response: T) -> Decision<T> {
        Decision { records: self.records, response }
    }

    /// Starts a change of an existing partition.
    pub(super) fn update(&self, partition: TopicPartition) -> PartitionUpdate {
        PartitionUpdate::new(&self.image, partition)
    }

    /// Resolves the change and adds its records. Returns false if the partition is unchanged.
    pub(super) fn apply(&mut self, update: PartitionUpdate) -> bool {
        let records = update.resolve(self);
        let has_changed = !records.is_empty();
        records.into_iter().for_each(|record| self.push(record));
        has_changed
    }

    /// Whether the broker may lead the partition or be in its ISR: it is active, and its log has not failed.
    pub(super) fn may_lead(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.image.is_active(broker_id) && !self.sessions.is_offline(broker_id, partition)
    }

    /// Whether the broker has reported that the partition's log directory is full.
    pub(super) fn is_full(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.sessions.is_full(broker_id, partition)
    }

    /// Whether the broker should lead the partition only if no other replica can.
    pub(super) fn is_last_choice(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.is_full(broker_id, partition) || self.image.balancer.is_in_maintenance(broker_id)
    }

    pub(super) fn bump_partition_epoch(&mut self, TopicPartition { topic_id, partition }: TopicPartition) {
        self.push(MetadataRecord::PartitionChange(PartitionChange {
            topic_id,
            partition,
            ..PartitionChange::default()
        }));
    }

    /// The broker's recent report of its load.
    pub(super) fn load(&self, broker_id: BrokerId) -> Option<&LoadReport> {
        self.sessions.load(&self.image, broker_id).map(|report| &**report)
    }

    /// Whether all the broker's log directories are cordoned.
    pub(super) fn is_cordoned(&self, broker_id: BrokerId) -> bool {
        self.sessions.is_cordoned(&self.image, broker_id)
    }

    pub(super) fn is_directory_cordoned(&self, broker_id: BrokerId, directory_id: DirectoryId) -> bool {
        let mut directories = self.sessions.directories(&self.image, broker_id);
        directories.any(|(directory, is_cordoned)| is_cordoned && directory.directory_id == directory_id)
    }

    /// Whether every log directory in which the broker could put a replica is above the balancer's limit.
    pub(super) fn lacks_space(&self, broker_id: BrokerId, settings: &Settings) -> bool {
        let usable = self.sessions.directories(&self.image, broker_id).filter(|(_, is_cordoned)| !is_cordoned);
        usable.map(|(it, _)| it.used_percent()).min().is_some_and(|percent| percent >= settings.max_disk_percent)
    }

    /// Whether the broker has reported its offline logs to this controller. The image does not record them, so the
    /// previous controller may have known of failed logs that this one does not.
    pub(super) fn has_reported_offline_logs(&self, broker_id: BrokerId) -> bool {
        self.sessions.offline(broker_id).is_some()
    }

    /// Whether the broker has sent this controller a heartbeat within `within_ms`.
    pub(super) fn was_heard(&self, broker_id: BrokerId, within_ms: i64) -> bool {
        let session = self.image.broker(broker_id).and_then(|broker| self.sessions.get(broker_id, broker.broker_epoch));
        self.has_reported_offline_logs(broker_id) && self.sessions.silent_ms(session) <= within_ms
    }

    /// How many leader epochs to skip, if an absent replica may have used them in a history that the quorum has lost.
    pub(super) fn epochs_to_skip(&self, replicas: &[BrokerId], is_new_isr: bool) -> Option<i32> {
        let is_absent = |replica: &BrokerId| {
            (is_new_isr && !self.has_reported_offline_logs(*replica))
                || (self.sessions.may_be_rolled_back && !self.image.is_live(*replica))
        };
        Some(self.sessions.skip_count).filter(|count| *count > 0 && replicas.iter().any(is_absent))
    }

    /// Whether the broker is in controlled shutdown. It may not know yet that its leaderships have moved.
    pub(super) fn is_stopping(&self, broker_id: BrokerId) -> bool {
        self.image.is_live(broker_id) && !self.image.is_active(broker_id)
    }

    /// The log that the broker has reported in this leader epoch.
    pub(super) fn reported_log(
        &self,
        broker_id: BrokerId,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> Option<&ReportedLog> {
        let broker_epoch = self.image.broker(broker_id)?.broker_epoch;
        let reported = self.sessions.get(broker_id, broker_epoch)?.log_ends.get(&partition);
        reported.filter(|log| log.end.leader_epoch == leader_epoch)
    }

    /// Whether the broker is fenced or unregistered, and has been silent for [`MAX_ABSENCE_MS`]. It may never return.
    pub(super) fn is_long_absent(&self, broker_id: BrokerId) -> bool {
        !self.image.is_unfenced(broker_id) && self.long_absent_in_ms(broker_id) == 0
    }

    /// How much longer the broker must be silent to reach [`MAX_ABSENCE_MS`].
    pub(super) fn long_absent_in_ms(&self, broker_id: BrokerId) -> u64 {
        let broker = self.image.broker(broker_id);
        let session = broker.and_then(|broker| self.sessions.get(broker_id, broker.broker_epoch));
        u64::try_from(MAX_ABSENCE_MS.saturating_sub(self.sessions.silent_ms(session))).unwrap_or(0)
    }

    /// Whether the broker has reported that its log has failed.
    pub(super) fn is_offline(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.sessions.is_offline(broker_id, partition)
    }

    /// Whether the broker runs, and has reported that it has no log of the partition.
    pub(super) fn has_lost(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.image.is_active(broker_id) && self.sessions.is_lost(broker_id, partition)
    }

    /// The active brokers that report any log with a later leader epoch than its partition's.
    pub(super) fn brokers_with_later_epochs(&self) -> impl Iterator<Item = BrokerId> {
        self.sessions.brokers_with_later_epochs().filter(|id| self.image.is_active(*id))
    }

    /// The value in the broker's properties file, which may be none. `None` if the broker is down or has not reported.
    pub(super) fn reported_min_insync_replicas(&self, broker_id: BrokerId) -> Option<Option<i32>> {
        if !self.image.is_active(broker_id) || !self.has_reported_offline_logs(broker_id) {
            return None;
        }
        let broker_epoch = self.image.broker(broker_id)?.broker_epoch;
        Some(self.sessions.get(broker_id, broker_epoch)?.min_insync_replicas)
    }

    /// The partition's `min.insync.replicas`, capped at [`PartitionImage::filled_replicas`].
    pub(super) fn min_insync_replicas(&self, topic_id: TopicId, partition: &PartitionImage) -> usize {
        let stored = self.effective_config(topic_id, MIN_INSYNC_REPLICAS).and_then(|value| value.trim().parse().ok());
        if stored.is_none() && self.image.is_min_insync_unset() {
            return partition.default_min_insync_replicas();
        }
        let configured = stored.or(self.config.min_insync_replicas).unwrap_or(1);
        usize::try_from(configured).unwrap_or(1).clamp(1, partition.filled_replicas().max(1))
    }

    pub(super) fn allows_unclean_election(&self, topic_id: TopicId) -> bool {
        self.effective_config(topic_id, "unclean.leader.election.enable")
            .map_or(self.config.unclean_leader_election_enable, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// The partition's name for error messages.
    pub(super) fn describe(&self, partition: TopicPartition) -> String {
        let name = self.image.topic_name(partition.topic_id).unwrap_or("");
        format!("{name}-{}", partition.partition)
    }

    /// The topic's value, or else the cluster default. Per-broker values are ignored, because the controller and all
    /// leaders must use the same one.
    fn effective_config(&self, topic_id: TopicId, name: &str) -> Option<&str> {
        let own = self.image.config(&ConfigResource::Topic(topic_id), name);
        own.or_else(|| self.image.config(&ConfigResource::ClusterDefault, name))
    }
}

/// Shorthand for a [`ControllerError`].
pub(super) fn error(code: vltava_types::ErrorCode, message: impl Into<String>) -> ControllerError {
    ControllerError { code, message: message.into() }
}
