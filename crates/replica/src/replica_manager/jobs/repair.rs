//! Decides whether a corrupt replica fetches its log again or keeps serving it as the last copy.
//!
//! A corrupt log is reset only after the controller can no longer elect it, because an empty leader would make the
//! intact replicas truncate their logs. If the controller has no other replica to elect, the log is the last copy.

use std::sync::Arc;

use vltava_metadata::ClusterImage;
use vltava_types::TopicPartition;

use crate::partition::{CorruptionResponse, Partition, corruption_response};
use crate::replica_fetcher::Fetchers;
use crate::replica_manager::local_broker::LocalBroker;

pub(crate) struct Repairer {
    broker: Arc<LocalBroker>,
    fetchers: Arc<Fetchers>,
}

impl Repairer {
    pub fn new(broker: &Arc<LocalBroker>, fetchers: &Arc<Fetchers>) -> Self {
        Self { broker: Arc::clone(broker), fetchers: Arc::clone(fetchers) }
    }

    /// Takes a corrupt last copy offline once another copy exists. A follower does not know the ISR, so the image
    /// decides.
    pub fn recheck_last_copy(&self, image: &ClusterImage, partition: &Partition) {
        if partition.is_last_copy() && !self.has_last_copy(image, partition.id()) {
            partition.stop_serving_if_other_copy();
        }
    }

    /// Resets the corrupt log of an offline replica if that is safe, or serves it if it is the last copy.
    pub fn repair(&self, image: &ClusterImage, partition: &Partition) {
        let id = partition.id();
        let Some(state) = image.partition(id.topic_id, id.partition) else { return };
        if self.broker.is_leader_candidate(state) {
            if self.has_last_copy(image, id) {
                partition.serve_as_last_copy();
            }
            return;
        }
        if partition.is_corruption_reported_at(image.offset) && partition.reset_if_corrupt() {
            // The fetchers know the current leader, which may come from a newer image than this one.
            self.fetchers.recheck(id);
        }
    }

    /// Whether this broker's replica is electable, and no other live replica is known to be complete.
    fn has_last_copy(&self, image: &ClusterImage, id: TopicPartition) -> bool {
        image.partition(id.topic_id, id.partition).is_some_and(|partition| {
            let complete = partition.isr.iter().chain(&partition.eligible_leader_replicas).copied();
            let live = complete.filter(|replica| image.is_live(*replica));
            self.broker.is_leader_candidate(partition)
                && corruption_response(self.broker.id(), live) == CorruptionResponse::Refuse
        })
    }
}
