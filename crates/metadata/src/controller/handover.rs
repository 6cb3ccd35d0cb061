//! Leaders that ask to be replaced, because they cannot reach their followers or their disk is slow.
//!
//! The request is an AlterPartition that lists the replicas which can continue, and not the leader. A request without
//! partitions says that the broker is still impaired.
//!
//! A handover is a clean election that leaves the ISR as it is, so a late or repeated request is safe. The former leader
//! serves until it learns of the election, and its successor commits nothing without it until then.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, ErrorCode, PartitionEpoch, TopicPartition};

use super::AlterPartition;
use super::draft::Draft;

/// How long a request keeps leaderships away from its broker.
const HOLD_MS: i64 = 60_000;

/// A leader waits twice as long before it asks, so a follower with such a recent heartbeat has not simply died.
const MAX_SILENCE_MS: i64 = 1_500;

/// A single other replica is as likely to be at fault as the leader.
const MIN_SUCCESSORS: usize = 2;

/// The requests of the last [`HOLD_MS`].
#[derive(Debug, Default)]
pub(super) struct Handovers {
    requested_at_ms: BTreeMap<BrokerId, i64>,
    chains: BTreeMap<TopicPartition, Chain>,
}

/// Handovers of one partition with no other change between them. No replica leads twice in a chain, so the leadership
/// does not circle among replicas that are all cut from each other.
#[derive(Debug)]
struct Chain {
    former_leaders: Vec<BrokerId>,
    partition_epoch: PartitionEpoch,
    at_ms: i64,
}

pub(super) fn is_handover(leader: BrokerId, proposal: &AlterPartition) -> bool {
    proposal.new_isr.len() >= MIN_SUCCESSORS && proposal.new_isr.iter().all(|(member, _)| *member != leader)
}

impl Handovers {
    pub(super) fn on_request(&mut self, broker_id: BrokerId, now_ms: i64) {
        self.requested_at_ms.insert(broker_id, now_ms);
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        self.requested_at_ms.retain(|_, at_ms| now_ms - *at_ms < HOLD_MS);
        self.chains.retain(|_, chain| now_ms - chain.at_ms < HOLD_MS);
    }

    pub(super) fn is_impaired(&self, broker_id: BrokerId) -> bool {
        self.requested_at_ms.contains_key(&broker_id)
    }

    /// Decides a valid request of the current leader. Returns NEW_LEADER_ELECTED if the leadership has moved.
    pub(super) fn decide(
        &mut self,
        draft: &mut Draft<'_>,
        leader: BrokerId,
        proposal: &AlterPartition,
        now_ms: i64,
    ) -> ErrorCode {
        let partition = proposal.partition;
        let mut update = draft.update(partition);
        let target = &update.target;
        let is_listed = |id: BrokerId| {
            draft.image.broker(id).is_some_and(|broker| proposal.new_isr.contains(&(id, broker.broker_epoch)))
        };
        let mut alive = target.replicas.clone();
        alive.retain(|&id| is_listed(id) && draft.may_lead(id, partition) && draft.was_heard(id, MAX_SILENCE_MS));
        if alive.len() < draft.min_insync_replicas(partition.topic_id, target).max(MIN_SUCCESSORS) {
            return ErrorCode::EligibleLeadersNotAvailable;
        }
        self.on_request(leader, now_ms);

        let chain = self.chains.get(&partition).filter(|chain| chain.partition_epoch == target.partition_epoch);
        let mut former_leaders = chain.map(|chain| chain.former_leaders.clone()).unwrap_or_default();
        let candidates = alive.into_iter().filter(|id| {
            let is_staying = target.isr.contains(id) && !target.removable_replicas().contains(id);
            is_staying && !draft.is_full(*id, partition) && !former_leaders.contains(id)
        });
        let Some(successor) = candidates.min_by_key(|id| (draft.is_last_choice(*id, partition), self.is_impaired(*id)))
        else {
            return ErrorCode::EligibleLeadersNotAvailable;
        };
        (update.target.leader, update.successor) = (Some(successor), None);
        update.keep_former_leaders_tail();
        draft.apply(update);
        former_leaders.push(leader);
        let partition_epoch = PartitionEpoch(proposal.partition_epoch.value() + 1);
        self.chains.insert(partition, Chain { former_leaders, partition_epoch, at_ms: now_ms });
        ErrorCode::NewLeaderElected
    }
}
