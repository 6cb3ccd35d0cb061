//! What triggers elections besides broker events: ElectLeaders requests, expired waits, and preferred leader balancing.
//!
//! [`partition_update`] chooses the leader.

mod log_comparison;
pub(super) mod log_evidence;
pub(super) mod partition_update;
pub(super) mod planned_elections;
pub(super) mod waits;

use std::collections::BTreeMap;

use vltava_types::{BrokerId, ErrorCode, TopicPartition};

use super::draft::{Draft, error};
use super::{Controller, ControllerError, Decision, ElectionType};
use crate::balancer::LeaderRacks;
use crate::elections::ElectionState;
use crate::image::{ClusterImage, PartitionImage};
use crate::record::MetadataRecord;
use partition_update::Election;

/// Bounds the size of one decision. A later tick handles the remaining partitions.
const MAX_ELECTIONS_PER_BALANCING: usize = 1000;

/// How often leaderless and reassigning partitions are checked again.
pub(super) const RETRY_INTERVAL_MS: i64 = 1000;

type Elections = Vec<(TopicPartition, Result<(), ControllerError>)>;

impl Controller {
    /// ElectLeaders (KIP-183, KIP-460). If `partitions` is `None`, the response omits those that need no election.
    /// An election that is planned counts as a success, and the image shows how it ends.
    pub(super) fn elect_leaders(
        &self,
        image: &ClusterImage,
        election_type: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Decision<Elections> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let answers = match partitions {
            Some(partitions) => {
                partitions.iter().map(|&partition| (partition, elect(&mut draft, election_type, partition))).collect()
            }
            None => {
                let needed = image.partitions().filter(|(_, partition)| is_needed(election_type, partition));
                needed.map(|(partition, _)| (partition, elect(&mut draft, election_type, partition))).collect()
            }
        };
        draft.decide(answers)
    }

    /// Retries the election of each leaderless partition, because the wait for an absent broker may have expired. Also
    /// completes reassignments that no other event would complete, and cancels planned elections that are overdue.
    pub(super) fn retry_pending_changes(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        if self.next_retry_ms.is_some_and(|due_at_ms| now_ms < due_at_ms) {
            return vec![];
        }
        self.next_retry_ms = Some(now_ms.saturating_add(RETRY_INTERVAL_MS));
        let waiting =
            image.partitions().filter(|(_, partition)| partition.awaits_log_ends() || partition.is_reassigning());
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        self.planned_elections.cancel_overdue(&mut draft, now_ms);
        let mut elections = 0;
        for (partition, _) in waiting {
            let update = draft.update(partition);
            elections += usize::from(draft.apply(update));
            if elections == MAX_ELECTIONS_PER_BALANCING {
                break;
            }
        }
        draft.into_records()
    }

    /// Moves leaderships back to preferred leaders that are in the ISR again, for each broker that lacks more than
    /// `leader.imbalance.per.broker.percentage` of its preferred leaderships and has not asked for a handover lately.
    /// The percentage does not apply to topics with leader racks.
    pub(super) fn balance_leaders(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        let interval_ms = self.config.leader_imbalance_check_interval_ms;
        let due_at_ms = *self.next_balancing_ms.get_or_insert(now_ms.saturating_add(interval_ms));
        if !self.config.auto_leader_rebalance_enable || now_ms < due_at_ms {
            return vec![];
        }
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let mut elections = 0;
        let percentage = self.config.leader_imbalance_per_broker_percentage;
        for partition in imbalanced_partitions(image, percentage, &self.config.leader_racks(image)) {
            let mut update = draft.update(partition);
            let is_impaired = update.target.preferred_leader().is_some_and(|it| self.handovers.is_impaired(it));
            // A move of the balancer ends with its own election.
            if is_impaired || image.balancer.moves.contains_key(&partition) {
                continue;
            }
            update.election = Election::Preferred;
            elections += usize::from(draft.apply(update));
            if elections == MAX_ELECTIONS_PER_BALANCING {
                return draft.into_records();
            }
        }
        self.next_balancing_ms = Some(now_ms.saturating_add(interval_ms));
        draft.into_records()
    }
}

/// Counts the records that elect a leader which may lack committed records. `image` is the image before `records`.
#[must_use]
pub fn unclean_elections(image: &ClusterImage, records: &[MetadataRecord]) -> usize {
    unclean_leaders(image, records).len()
}

/// The partitions that [`unclean_elections`] counts, each with its new leader.
#[must_use]
pub fn unclean_leaders(image: &ClusterImage, records: &[MetadataRecord]) -> Vec<(TopicPartition, BrokerId)> {
    let unclean_leader = |record: &MetadataRecord| {
        let MetadataRecord::PartitionChange(change) = record else { return None };
        let before = image.partition(change.topic_id, change.partition);
        let leader = change.leader.unwrap_or_else(|| before?.leader)?;
        // The flag does not change if the leader of an earlier unclean election failed before it had recovered.
        let is_unclean = change.leader_recovering.unwrap_or_else(|| {
            before.is_some_and(|before| before.leader_recovering && !before.is_leader_candidate(leader))
        });
        is_unclean.then_some((TopicPartition { topic_id: change.topic_id, partition: change.partition }, leader))
    };
    records.iter().filter_map(unclean_leader).collect()
}

fn elect(draft: &mut Draft<'_>, election_type: ElectionType, partition: TopicPartition) -> Result<(), ControllerError> {
    let Some(image) = draft.image.partition(partition.topic_id, partition.partition) else {
        return Err(error(ErrorCode::UnknownTopicOrPartition, "No such topic or partition."));
    };
    if !is_needed(election_type, image) {
        return Err(error(ErrorCode::ElectionNotNeeded, "Leader election not needed for topic partition."));
    }
    let mut update = draft.update(partition);
    update.election = match election_type {
        ElectionType::Preferred => Election::Preferred,
        ElectionType::Unclean => Election::Unclean,
    };
    draft.apply(update);
    let image = draft
        .image
        .partition(partition.topic_id, partition.partition)
        .expect("the partition existed before the election");
    let is_planned = draft.image.successors.get(&partition).copied() == image.preferred_leader();
    if is_planned || !is_needed(election_type, image) {
        return Ok(());
    }
    if election_type == ElectionType::Unclean && accept_loss(draft, partition) {
        return Ok(());
    }
    Err(match election_type {
        ElectionType::Preferred => {
            error(ErrorCode::PreferredLeaderNotAvailable, "The preferred leader was not available.")
        }
        ElectionType::Unclean => {
            error(ErrorCode::EligibleLeadersNotAvailable, "Eligible topic partition leaders are not available.")
        }
    })
}

/// Lets the running brokers that have lost the partition's log start with an empty one, which is then elected. Returns
/// whether there is any.
fn accept_loss(draft: &mut Draft<'_>, partition: TopicPartition) -> bool {
    let mut update = draft.update(partition);
    let lost = Vec::from_iter(update.target.replicas.iter().copied().filter(|id| draft.has_lost(*id, partition)));
    if lost.is_empty() || !ElectionState::has_outages(&draft.image) {
        return false;
    }
    lost.into_iter().for_each(|id| update.on_log_lost(id));
    update.state.outage.is_loss_accepted = true;
    draft.apply(update);
    true
}

fn is_needed(election_type: ElectionType, partition: &PartitionImage) -> bool {
    match election_type {
        ElectionType::Preferred => partition.leader != partition.preferred_leader(),
        ElectionType::Unclean => partition.leader.is_none(),
    }
}

/// The partitions to return to the brokers that lack more than `percentage` of their preferred leaderships.
/// Those of topics with leader racks return in any case.
fn imbalanced_partitions(image: &ClusterImage, percentage: i32, leader_racks: &LeaderRacks) -> Vec<TopicPartition> {
    let mut leaderships: BTreeMap<BrokerId, (i64, Vec<TopicPartition>)> = BTreeMap::new();
    for (partition, image) in image.partitions() {
        let Some(preferred) = image.preferred_leader() else { continue };
        let (total, missing) = leaderships.entry(preferred).or_default();
        *total += 1;
        if image.leader != Some(preferred) {
            missing.push(partition);
        }
    }
    let is_imbalanced = |total: i64, missing: usize| missing as i64 * 100 > total * i64::from(percentage);
    let mut partitions = vec![];
    for (total, mut missing) in leaderships.into_values() {
        if !is_imbalanced(total, missing.len()) {
            missing.retain(|partition| !leader_racks.of_topic(partition.topic_id).is_empty());
        }
        partitions.extend(missing);
    }
    partitions
}
