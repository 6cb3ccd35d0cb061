//! Deprecated names from earlier releases.

use vltava_types::{BrokerId, TopicPartition};

use crate::controller::{Controller, Heartbeat};
use crate::{ClusterImage, Endpoint, PartitionImage};

impl Controller {
    #[deprecated(since = "0.1.2", note = "renamed to `compensate_for_pause`")]
    pub fn on_awake(&mut self, now_ms: i64) {
        self.compensate_for_pause(now_ms);
    }

    #[deprecated(since = "0.1.2", note = "renamed to `on_heartbeat_queued`")]
    pub fn on_heartbeat_waiting(&mut self, heartbeat: &Heartbeat, now_ms: i64) {
        self.on_heartbeat_queued(heartbeat, now_ms);
    }
}

impl PartitionImage {
    #[deprecated(since = "0.1.2", note = "renamed to `is_leader_candidate`")]
    #[must_use]
    pub fn counts_on(&self, broker_id: BrokerId) -> bool {
        self.is_leader_candidate(broker_id)
    }

    #[deprecated(since = "0.1.2", note = "renamed to `target_replicas`")]
    pub fn staying_replicas(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.target_replicas()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `can_complete_reassignment`")]
    #[must_use]
    pub fn may_end_reassignment(&self) -> bool {
        self.can_complete_reassignment()
    }

    #[deprecated(since = "0.1.2", note = "renamed to `removable_replicas`")]
    #[must_use]
    pub fn leaving_replicas(&self) -> &[BrokerId] {
        self.removable_replicas()
    }
}

impl ClusterImage {
    /// A partition's leader and its client endpoint on this listener.
    #[deprecated(since = "0.1.6", note = "use `partition` and `endpoint`")]
    #[must_use]
    pub fn leader_endpoint(&self, partition: TopicPartition, listener_name: &str) -> Option<(BrokerId, &Endpoint)> {
        let leader = self.partition(partition.topic_id, partition.partition)?.leader?;
        Some((leader, self.endpoint(leader, listener_name)?))
    }
}
