//! AlterPartition: leaders propose ISRs by compare-and-set (KIP-497, KIP-841, KIP-903).

use vltava_types::{BrokerId, ErrorCode, TopicPartition};

use super::brokers::check_broker_epoch;
use super::draft::Draft;
use super::handover::is_handover;
use super::{
    AlterPartition, AlterPartitions, AlteredPartition, AlteredPartitions, Controller, ControllerError, Decision,
};
use crate::image::ClusterImage;

impl Controller {
    pub(super) fn alter_partitions(
        &mut self,
        image: &ClusterImage,
        request: &AlterPartitions,
        now_ms: i64,
    ) -> Decision<Result<AlteredPartitions, ControllerError>> {
        if let Err(refused) = check_broker_epoch(image, request.broker_id, request.broker_epoch) {
            return Decision { records: vec![], response: Err(refused) };
        }
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let broker_id = request.broker_id;
        if request.partitions.is_empty() {
            self.handovers.on_request(broker_id, now_ms);
        }
        let mut decide = |proposal: &AlterPartition| {
            check_proposal(&draft, broker_id, proposal)?;
            if is_handover(broker_id, proposal) {
                return Err(self.handovers.decide(&mut draft, broker_id, proposal, now_ms));
            }
            alter_partition(&mut draft, broker_id, proposal)
        };
        let answers = request.partitions.iter().map(|proposal| (proposal.partition, decide(proposal))).collect();
        draft.decide(Ok(answers))
    }
}

fn alter_partition(
    draft: &mut Draft<'_>,
    broker_id: BrokerId,
    proposal: &AlterPartition,
) -> Result<AlteredPartition, ErrorCode> {
    let partition = proposal.partition;
    if let Err(refusal) = check_members(draft, broker_id, proposal) {
        if refusal == ErrorCode::IneligibleReplica {
            // The leader now advances the high watermark without the replica. A delayed duplicate of this proposal
            // could arrive when the replica is eligible again but lacks committed records. An empty change bumps the
            // partition epoch, so that the duplicate is rejected.
            draft.bump_partition_epoch(partition);
        }
        return Err(refusal);
    }
    let mut update = draft.update(partition);
    let isr = Vec::from_iter(proposal.new_isr.iter().map(|(member, _)| *member));
    // A leader that is to be replaced proposes its ISR, or a larger one, only when it is ready.
    update.is_leader_ready = update.target.isr.iter().all(|member| isr.contains(member));
    update.target.isr = isr;
    update.is_proposal = true;
    update.target.leader_recovering &= !proposal.leader_recovered;
    draft.apply(update);

    let altered =
        draft.image.partition(partition.topic_id, partition.partition).expect("the partition was just changed");
    if altered.leader != Some(broker_id) {
        // The change is accepted, but it has moved the leadership away from the proposer, as at the end of a
        // reassignment.
        return Err(ErrorCode::NewLeaderElected);
    }
    Ok(AlteredPartition {
        leader: altered.leader,
        leader_epoch: altered.leader_epoch,
        isr: altered.isr.clone(),
        partition_epoch: altered.partition_epoch,
    })
}

fn check_proposal(draft: &Draft<'_>, broker_id: BrokerId, proposal: &AlterPartition) -> Result<(), ErrorCode> {
    let topic = draft.image.topic(proposal.partition.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    let current = topic.partition(proposal.partition.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if proposal.leader_epoch > current.leader_epoch || proposal.partition_epoch > current.partition_epoch {
        // The proposer has seen a newer controller's decisions.
        return Err(ErrorCode::NotController);
    }
    if proposal.leader_epoch < current.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if current.leader != Some(broker_id) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.partition_epoch < current.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let new_isr: Vec<BrokerId> = proposal.new_isr.iter().map(|(member, _)| *member).collect();
    let is_duplicate = |index: usize| new_isr[..index].contains(&new_isr[index]);
    if (0..new_isr.len()).any(|index| is_duplicate(index) || !current.replicas.contains(&new_isr[index])) {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(())
}

fn check_members(draft: &Draft<'_>, broker_id: BrokerId, proposal: &AlterPartition) -> Result<(), ErrorCode> {
    let TopicPartition { topic_id, partition } = proposal.partition;
    let current = draft.image.partition(topic_id, partition).expect("the proposal was checked");
    if proposal.new_isr.iter().all(|(member, _)| *member != broker_id) {
        return Err(ErrorCode::InvalidRequest);
    }
    // No follower can be in sync with a leader that has not recovered from its unclean election.
    if current.leader_recovering && !proposal.leader_recovered && proposal.new_isr.len() > 1 {
        return Err(ErrorCode::InvalidRequest);
    }
    // Reject a broker that is fenced, stopping, unregistered (KIP-841) or restarted (KIP-903), whatever the leader
    // believes. Also reject a new member that has sent this controller no heartbeat yet: it may have reported a corrupt
    // log to the previous controller, and be resetting that log now.
    for (member, broker_epoch) in &proposal.new_isr {
        let is_current = draft.image.broker(*member).is_some_and(|broker| broker.broker_epoch == *broker_epoch);
        let is_known = current.isr.contains(member) || draft.has_reported_offline_logs(*member);
        if !is_current || !is_known || !draft.may_lead(*member, proposal.partition) {
            return Err(ErrorCode::IneligibleReplica);
        }
    }
    Ok(())
}
