//! Asks the controller to move leaderships away from this broker, which serves until an image names their successors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::{Duration, Instant};
use tracing::{debug, warn};
use vltava_host::events::emit;
use vltava_metadata::controller::ControllerResponse;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_replication::IsrProposal;
use vltava_types::{ErrorCode, TopicPartition};

use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;
use crate::{events, isr};

/// An unanswered request is not sent again as it is, because its reason may have passed.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Handovers {
    broker: Arc<LocalBroker>,
    hosted: Arc<HostedPartitions>,
    completed: AtomicU64,
}

impl Handovers {
    pub fn new(broker: &Arc<LocalBroker>, hosted: &Arc<HostedPartitions>) -> Arc<Self> {
        Arc::new(Self { broker: Arc::clone(broker), hosted: Arc::clone(hosted), completed: AtomicU64::new(0) })
    }

    pub fn are_enabled(&self) -> bool {
        CONTROLLER_VERSION.level(&self.broker.committed_image()) >= 3
    }

    pub fn completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    /// Without `partitions`, this only keeps the preferred leader rebalance away from this broker.
    pub async fn request(&self, partitions: &BTreeMap<TopicPartition, IsrProposal>, reason: &str) {
        let request = isr::request(self.broker.id(), self.broker.epoch(), partitions);
        let response = self.broker.controller.call(request, Instant::now() + CALL_TIMEOUT).await;
        let Ok(ControllerResponse::AlterPartitions(Ok(outcomes))) = response else {
            warn!(
                name: "every-30-seconds",
                reason,
                "the controller did not decide a handover; this broker keeps its leaderships"
            );
            return;
        };
        let image = self.broker.committed_image();
        let mut event = events::handed_over(self.broker.id(), reason);
        for (id, _) in outcomes.iter().filter(|(_, outcome)| *outcome == Err(ErrorCode::NewLeaderElected)) {
            if let (Some(partition), Some(request)) = (self.hosted.get(*id), partitions.get(id)) {
                partition.on_handed_over(request.leader_epoch);
            }
            self.completed.fetch_add(1, Ordering::Relaxed);
            let topic = image.topic_name(id.topic_id).unwrap_or_default();
            event = event.with_topic(topic, [id.partition]);
            let partition = format!("{topic}-{}", id.partition);
            debug!(%partition, "handed over the leadership: {reason}");
        }
        if !event.topics.is_empty() {
            emit(event);
        }
    }
}
