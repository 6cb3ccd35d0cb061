//! Sends ISR changes to the controller. They are batched into one AlterPartition request at a time, with at most one
//! change per partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_metadata::controller::{
    AlterPartition, AlterPartitions, AlteredPartition, ControllerRequest, ControllerResponse,
};
use vltava_replication::IsrProposal;
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, TopicPartition};

use crate::controller::Controller;
use crate::partition::Partition;

/// The timeout of a request. Unanswered proposals are sent again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The backoff after a request in which any change failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The proposals that wait to be sent. Each partition has at most one, which bounds the size.
#[derive(Default)]
pub struct IsrProposals {
    waiting: Mutex<BTreeMap<TopicPartition, IsrProposal>>,
    notify: Notify,
}

impl IsrProposals {
    /// Queues a proposal. It replaces an unsent one of the same partition.
    pub fn add(&self, partition: TopicPartition, proposal: IsrProposal) {
        self.waiting.lock().insert(partition, proposal);
        self.notify.notify_one();
    }

    fn take(&self) -> BTreeMap<TopicPartition, IsrProposal> {
        std::mem::take(&mut *self.waiting.lock())
    }
}

/// Sends proposals and reports the outcomes to their partitions, until the future is dropped. Outcomes of partitions
/// that are no longer hosted are discarded.
pub(crate) async fn send_proposals(
    proposals: &IsrProposals,
    controller: Arc<dyn Controller>,
    broker_id: BrokerId,
    broker_epoch: impl Fn() -> BrokerEpoch,
    partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>,
) {
    loop {
        proposals.notify.notified().await;
        let sent = proposals.take();
        if sent.is_empty() {
            continue;
        }
        let request = request(broker_id, broker_epoch(), &sent);
        let answer = controller.call(request, Instant::now() + CALL_TIMEOUT).await;
        let (mut outcomes, failure): (BTreeMap<_, _>, _) = match answer {
            Ok(ControllerResponse::AlterPartitions(Ok(outcomes))) => (outcomes.into_iter().collect(), None),
            Ok(ControllerResponse::AlterPartitions(Err(error))) => {
                tracing::warn!(
                    name: "every-30-seconds",
                    code = %error.code, reason = %error.message, "the controller rejected a request for isr changes"
                );
                (BTreeMap::new(), Some(error.code))
            }
            Ok(other) => unreachable!("unexpected response to AlterPartitions: {other:?}"),
            Err(unavailable) => {
                tracing::warn!(name: "every-30-seconds", %unavailable, "the controller did not answer a request for isr changes");
                (BTreeMap::new(), None)
            }
        };
        // A leader's confirmation changes nothing if no successor has space, so no image would end its proposal.
        for (id, outcome) in &mut outcomes {
            if outcome
                .as_ref()
                .is_ok_and(|it| sent.get(id).is_some_and(|sent| sent.partition_epoch == it.partition_epoch))
            {
                *outcome = Err(ErrorCode::OperationNotAttempted);
            }
        }
        // A rejected change may be proposed again at once, so give newer images time to arrive.
        let pause = sent.len() > outcomes.values().filter(|outcome| outcome.is_ok()).count();
        report_outcomes(&sent, &outcomes, failure, &partition);
        if pause {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

pub(crate) fn request(
    broker_id: BrokerId,
    broker_epoch: BrokerEpoch,
    sent: &BTreeMap<TopicPartition, IsrProposal>,
) -> ControllerRequest {
    let partitions = sent.iter().map(|(partition, proposal)| AlterPartition {
        partition: *partition,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        new_isr: proposal.new_isr.clone(),
        leader_recovered: true,
    });
    ControllerRequest::AlterPartitions(AlterPartitions { broker_id, broker_epoch, partitions: partitions.collect() })
}

fn report_outcomes(
    sent: &BTreeMap<TopicPartition, IsrProposal>,
    outcomes: &BTreeMap<TopicPartition, Result<AlteredPartition, ErrorCode>>,
    failure: Option<ErrorCode>,
    partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>,
) {
    for (id, proposal) in sent {
        let Some(partition) = partition(*id) else { continue };
        match outcomes.get(id) {
            Some(Ok(altered)) => {
                let AlteredPartition { leader_epoch, partition_epoch, isr, .. } = altered;
                let isr = isr.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
                tracing::debug!(partition = %partition.name(), %leader_epoch, %partition_epoch, isr, "isr changed");
                partition.on_isr_accepted(altered.leader_epoch, altered.partition_epoch, &altered.isr);
            }
            Some(Err(code)) => {
                let leader_epoch = proposal.leader_epoch;
                tracing::info!(partition = %partition.name(), %leader_epoch, %code, "isr change rejected");
                partition.on_isr_rejected(leader_epoch, proposal.partition_epoch, Some(*code));
            }
            None => partition.on_isr_rejected(proposal.leader_epoch, proposal.partition_epoch, failure),
        }
    }
}
