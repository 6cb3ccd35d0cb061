//! Replicas in full log directories. They lead only if no other in-sync replica can ([`super::elections::partition_update`]).
//!
//! The reports are part of the broker's session and not of the metadata log. A broker repeats its report while a directory
//! is full, so a new controller learns of it, and a report that is not repeated expires.

use vltava_types::{BrokerEpoch, BrokerId, TopicPartition};

use super::brokers::check_broker_epoch;
use super::draft::Draft;
use super::{Controller, ControllerError, Decision};
use crate::image::ClusterImage;

/// All of a broker's replicas that are in full log directories. Replaces its previous report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullReplicas {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub replicas: Vec<FullReplica>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullReplica {
    pub partition: TopicPartition,
    /// The replica had no space for its leader's records, and has stopped fetching.
    pub is_stalled: bool,
}

impl Controller {
    pub(super) fn report_full_replicas(
        &mut self,
        image: &ClusterImage,
        report: &FullReplicas,
        now_ms: i64,
    ) -> Decision<Result<(), ControllerError>> {
        let broker_id = report.broker_id;
        if let Err(refused) = check_broker_epoch(image, broker_id, report.broker_epoch) {
            return Decision { records: vec![], response: Err(refused) };
        }
        let session = self.sessions.get_or_begin(broker_id, report.broker_epoch, image.offset, now_ms);
        session.full = report.replicas.iter().map(|replica| replica.partition).collect();
        session.full_reported_ms = now_ms;

        let mut draft = Draft::new(image, &self.config, &self.sessions);
        for &FullReplica { partition, is_stalled } in &report.replicas {
            let Some(current) = draft.image.partition(partition.topic_id, partition.partition) else { continue };
            let leads = current.leader == Some(broker_id);
            if leads || (is_stalled && blocks_producers(&draft, partition, broker_id)) {
                let mut update = draft.update(partition);
                update.target.isr.retain(|member| leads || *member != broker_id);
                draft.apply(update);
            }
        }
        draft.decide(Ok(()))
    }
}

/// Whether acks=all would succeed without this stalled follower, instead of waiting `replica.lag.time.max.ms` for it.
fn blocks_producers(draft: &Draft<'_>, partition: TopicPartition, follower: BrokerId) -> bool {
    draft.image.partition(partition.topic_id, partition.partition).is_some_and(|current| {
        current.isr.contains(&follower)
            && current.isr.len() > draft.min_insync_replicas(partition.topic_id, current)
            && current.leader.is_some_and(|leader| !draft.is_full(leader, partition))
    })
}
