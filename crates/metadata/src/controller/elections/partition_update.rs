//! Partition leader election, and the maintenance of the ISR, the ELR and the last known ELR (KIP-966).
//!
//! Every change of an existing partition goes through [`PartitionUpdate`]. The caller states what must change, and
//! [`PartitionUpdate::resolve`] derives the three sets, the leader and the epochs.
//!
//! # The three sets
//!
//! Together they are the *candidates*: the last ISR that could have committed a record, and the replicas that have
//! joined it since.
//!
//! - **ISR.** Its members hold every committed record. It contains the leader, and no fenced or stopping broker.
//! - **ELR** (eligible leader replicas). A replica that leaves the ISR moves here. The high watermark does not advance
//!   while there is a candidate outside the ISR, so the replica still holds every committed record.
//! - **Last known ELR.** A member of the ISR or ELR moves here if it restarts after an unclean shutdown. It holds every
//!   committed record, unless the shutdown cost it the tail of its log. A replica whose log has failed is kept here only
//!   if all three sets would otherwise be empty.
//!
//! The sets are disjoint subsets of the replicas. The ELR and the last known ELR are cleared when the leader proposes an
//! ISR of at least `min.insync.replicas` members, which shows that it runs (ADR 29). Below `controller.version` 4 any
//! such ISR clears them. A candidate whose log is lost leaves the sets for [`crate::OutageState::lost`].
//!
//! # Order of election
//!
//! 1. An available member of the ISR.
//! 2. If the ISR is empty, an available member of the ELR.
//! 3. If the ISR is empty, the winner of the election by log end ([`super::log_comparison`]), once it can be decided.
//!    Brokers report the log ends of leaderless partitions in their heartbeats.
//! 4. Otherwise, if an unclean election is requested, or enabled and all available replicas have reported, the most
//!    up-to-date available replica. It is marked as recovering, because it may lack committed records.
//!
//! A leader that is still in the ISR is replaced only with its consent ([`super::planned_elections`]).

use std::sync::Arc;

use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition, mutation};

use super::log_comparison::Comparison;
use super::planned_elections;
use crate::controller::draft::Draft;
use crate::elections::{ElectionState, OutageState};
use crate::features::BALANCER_VERSION;
use crate::image::{ClusterImage, PartitionImage};
use crate::record::{MetadataRecord, PartitionChange};
use crate::recovery;

/// The kind of election that a change runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::controller) enum Election {
    /// Keeps the leader if it is still eligible. Otherwise elects one by steps 1 to 3 of the module comment, and by
    /// step 4 if the topic enables unclean elections.
    Online,
    /// Elects the first replica if it is eligible. Otherwise like [`Election::Online`].
    Preferred,
    /// Like [`Election::Online`], but goes on to an unclean election whatever the topic's config.
    Unclean,
}

/// A pending change of one partition. The caller edits the replicas, the ISR and the reassignment in `target`.
pub(in crate::controller) struct PartitionUpdate {
    pub(in crate::controller) target: PartitionImage,
    pub(in crate::controller) election: Election,
    pub(in crate::controller) state: ElectionState,
    /// The replica that is to lead next.
    pub(in crate::controller) successor: Option<BrokerId>,
    /// Whether the leader has proposed its ISR or a larger one. If it knows that it is to be replaced, that confirms
    /// that its successors have all its `acks=1` records.
    pub(in crate::controller) is_leader_ready: bool,
    /// Whether the leader has proposed the new ISR, and may therefore commit with it.
    pub(in crate::controller) is_proposal: bool,
    partition: TopicPartition,
    before: Arc<PartitionImage>,
    /// The replicas that may lead only after a comparison of the logs.
    to_compare: Vec<BrokerId>,
    failed: Vec<BrokerId>,
    lost: Vec<BrokerId>,
    /// Whether the leader is from the ISR or ELR, or a comparison has shown that its log is complete.
    is_leader_complete: bool,
}

impl PartitionUpdate {
    pub(in crate::controller) fn new(image: &ClusterImage, partition: TopicPartition) -> Self {
        let before = image.partition(partition.topic_id, partition.partition).expect("the partition exists");
        Self {
            target: PartitionImage::clone(before),
            election: Election::Online,
            state: ElectionState::of(image, partition),
            successor: image.successors.get(&partition).copied(),
            is_leader_ready: false,
            is_proposal: false,
            partition,
            before: Arc::clone(before),
            to_compare: vec![],
            failed: vec![],
            lost: vec![],
            is_leader_complete: true,
        }
    }

    /// The broker had an unclean shutdown, so its log may lack its tail. It moves from the ISR or ELR to the last known
    /// ELR.
    pub(in crate::controller) fn on_unclean_shutdown(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.to_compare.push(broker_id);
    }

    /// The broker's log is corrupt or its disk has failed. It leaves all three sets, unless no other candidate is left.
    /// In that case it goes to the last known ELR, because dropping it would lose the records that it still holds.
    pub(in crate::controller) fn on_log_failure(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.failed.push(broker_id);
    }

    /// The broker's log no longer exists. It leaves all three sets, even if it was the last copy.
    pub(in crate::controller) fn on_log_lost(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.lost.push(broker_id);
        self.state.damaged.push(broker_id);
    }

    /// A follower has records that the leader lacks, or a replica has later epochs than the partition. No replica stays
    /// eligible, so that all logs are compared.
    pub(in crate::controller) fn on_refusal(&mut self, broker_id: BrokerId) {
        // A leader refuses for no other reason.
        self.state.outage.later_logs.extend(self.before.leader.filter(|leader| *leader == broker_id));
        self.state.redundant.retain(|replica| *replica != broker_id);
        self.target.isr.clear();
        self.to_compare.clone_from(&self.target.replicas);
    }

    /// The next leader may lack records that were acknowledged with `acks=1`. The former one sets them aside.
    pub(in crate::controller) fn keep_former_leaders_tail(&mut self) {
        self.state.handover_epoch = LeaderEpoch(self.before.leader_epoch.value() + 1);
    }

    /// Returns the change as records. There are none if the partition is unchanged.
    pub(in crate::controller) fn resolve(mut self, draft: &Draft<'_>) -> Vec<MetadataRecord> {
        let partition = self.partition;
        let may_lead = |broker_id: BrokerId| draft.may_lead(broker_id, partition);
        let replicas = &self.target.replicas;
        self.target.isr.retain(|member| replicas.contains(member) && may_lead(*member));
        self.complete_reassignment(|broker_id| draft.is_stopping(broker_id));
        self.update_candidates(draft);
        let chosen = self.eligible_leader(draft);
        let successor = chosen.filter(|chosen| self.needs_confirmation(*chosen, &draft.image));
        if successor.is_none() {
            self.target.leader = chosen;
        }
        let is_new_isr = self.target.isr.is_empty();
        let unverified_epoch = self.state.unverified_epoch;
        // The last leader has gone on acknowledging `acks=1` records without the members of the ELR.
        if is_new_isr && chosen.is_some() && chosen != self.before.leader.or(self.before.last_known_leader) {
            self.keep_former_leaders_tail();
        }
        if is_new_isr && let Some(leader) = self.target.leader.or_else(|| self.elect_by_log_end(draft)) {
            self.start_isr(leader, draft);
        }
        let has_skipped = self.skip_lost_epochs(draft, is_new_isr);
        if unverified_epoch != self.state.unverified_epoch {
            let before = &self.before;
            let target = &self.target;
            let has_matched = |id: &BrokerId| target.isr.contains(id) || (before.isr.contains(id) && may_lead(*id));
            let absent = before.replicas.iter().copied().filter(|id| !has_matched(id));
            self.state.begin_fork(absent, target.leader.filter(|_| is_new_isr), self.is_leader_complete);
        }
        self.remember_last_leader();
        let was_lost = ElectionState::of(&draft.image, partition).outage.lost;
        let election_record = self.changed_state(&draft.image);
        // The leader waits for the lost candidates too, and takes them with the partition's other changes.
        let has_new_losses = election_record.as_ref().is_some_and(|state| state.outage.lost != was_lost);
        let election_record = election_record.map(|state| MetadataRecord::ElectionState { partition, state });
        let has_new_plan = successor != draft.image.successors.get(&partition).copied();
        let plan = has_new_plan.then_some(MetadataRecord::PlannedElection { partition, successor });
        let has_changed = has_new_plan || has_new_losses || *self.before != self.target;
        let change = has_changed.then(|| MetadataRecord::PartitionChange(self.into_change(has_skipped)));
        [election_record, plan, change].into_iter().flatten().collect()
    }

    /// The leader, unless this change takes it out of the ISR or has already replaced it.
    fn working_leader(&self) -> Option<BrokerId> {
        self.before.leader.filter(|leader| self.target.leader == Some(*leader) && self.target.isr.contains(leader))
    }

    /// Whether `chosen` would replace a working leader, and may lack some of its `acks=1` records.
    fn needs_confirmation(&self, chosen: BrokerId, image: &ClusterImage) -> bool {
        let Some(leader) = self.working_leader().filter(|leader| *leader != chosen) else { return false };
        let has_awaited_isr =
            image.balancer.is_in_maintenance(leader) || self.before.removing_replicas.contains(&leader);
        let has_awaited_chosen = has_awaited_isr || image.successors.get(&self.partition) == Some(&chosen);
        planned_elections::are_enabled(image) && !(self.is_leader_ready && has_awaited_chosen)
    }

    /// Completes a reassignment once enough target replicas are in the ISR and no removing replica is.
    ///
    /// A removing replica may be a former leader that does not know of its successor yet, and still serves clients. The
    /// new leader, a target replica, removes it from the ISR only after it has begun to follow. A stopping broker
    /// leaves the ISR without following, so the reassignment waits until it is fenced.
    fn complete_reassignment(&mut self, is_stopping: impl Fn(BrokerId) -> bool) {
        let target = &mut self.target;
        let may_still_lead = |replica: &BrokerId| target.isr.contains(replica) || is_stopping(*replica);
        let is_complete = target.can_complete_reassignment() && !target.removing_replicas.iter().any(may_still_lead);
        if !target.is_reassigning() || !is_complete {
            return;
        }
        target.replicas = target.target_replicas().collect();
        target.adding_replicas.clear();
        target.removing_replicas.clear();
    }

    /// Whether the leader may commit with the new ISR, which then has the only candidates.
    fn may_commit(&self, draft: &Draft<'_>) -> bool {
        let is_confirmed = self.is_proposal || !ElectionState::has_outages(&draft.image);
        is_confirmed && self.target.isr.len() >= draft.min_insync_replicas(self.partition.topic_id, &self.target)
    }

    /// Recomputes the candidates outside the new ISR.
    fn update_candidates(&mut self, draft: &Draft<'_>) {
        let may_commit = self.may_commit(draft);
        let before = &self.before;
        let target = &mut self.target;
        let lost = &mut self.state.outage.lost;
        target.eligible_leader_replicas.clear();
        target.last_known_eligible_replicas.clear();
        if may_commit {
            return lost.clear();
        }
        lost.extend(self.lost.iter().chain(&self.failed).filter(|id| before.is_leader_candidate(**id)));
        let mut failed = vec![];
        let elr_and_isr = before.eligible_leader_replicas.iter().chain(&before.isr);
        // The three sets are disjoint, so no candidate is visited twice.
        for candidate in elr_and_isr.chain(&before.last_known_eligible_replicas).copied() {
            let has_copy = target.replicas.contains(&candidate) && !self.lost.contains(&candidate);
            if !has_copy || target.isr.contains(&candidate) {
                continue;
            }
            if self.failed.contains(&candidate) {
                failed.push(candidate);
            } else if self.to_compare.contains(&candidate) || before.last_known_eligible_replicas.contains(&candidate) {
                target.last_known_eligible_replicas.push(candidate);
            } else {
                target.eligible_leader_replicas.push(candidate);
            }
        }
        let are_isr_and_elr_empty = target.isr.is_empty() && target.eligible_leader_replicas.is_empty();
        if are_isr_and_elr_empty && target.last_known_eligible_replicas.is_empty() {
            target.last_known_eligible_replicas = failed;
        }
    }

    /// Steps 1 and 2 of the order of election.
    fn eligible_leader(&self, draft: &Draft<'_>) -> Option<BrokerId> {
        let target = &self.target;
        // The leader of an older release sends no confirmation.
        let awaited = target.leader.filter(|_| !self.is_leader_ready && BALANCER_VERSION.level(&draft.image) >= 1);
        let is_leaving = |id: &BrokerId| target.removable_replicas().contains(id) && awaited != Some(*id);
        let is_clean = |candidate: &BrokerId| {
            let eligible = if target.isr.is_empty() { &target.eligible_leader_replicas } else { &target.isr };
            let is_staying = target.replicas.contains(candidate) && !is_leaving(candidate);
            is_staying && eligible.contains(candidate) && draft.may_lead(*candidate, self.partition)
        };
        // The other candidates may lack `acks=1` records, and the leader can no longer wait for them.
        if let Some(successor) = self.successor.filter(|id| self.working_leader().is_none() && is_clean(id)) {
            return Some(successor);
        }
        let preferred = target.preferred_leader().filter(|_| self.election == Election::Preferred);
        let wanted = [preferred, self.successor, target.leader].into_iter().flatten();
        let mut clean = wanted.chain(target.replicas.iter().copied()).filter(is_clean);
        // A replica with a full disk or in maintenance is elected only if all candidates are. In that case the leader
        // stays. Maintenance yields to a full disk.
        let is_fit = |id: &BrokerId| match awaited == Some(*id) {
            true => !draft.is_full(*id, self.partition),
            false => !draft.is_last_choice(*id, self.partition),
        };
        let fit = clean.clone().find(is_fit);
        let with_space = fit.or_else(|| clean.clone().find(|candidate| !draft.is_full(*candidate, self.partition)));
        with_space.or_else(|| target.leader.filter(is_clean)).or_else(|| clean.next())
    }

    /// Steps 3 and 4 of the order of election.
    fn elect_by_log_end(&mut self, draft: &Draft<'_>) -> Option<BrokerId> {
        let target = &mut self.target;
        let state = &mut self.state;
        let comparison = Comparison::new(draft, self.partition, target, state);
        let leader_epoch = LeaderEpoch(target.leader_epoch.value() + 1);
        state.outage.later_logs = comparison.later_logs().to_vec();
        let winner = comparison.winner();
        self.is_leader_complete = winner.is_some_and(|leader| comparison.proves_complete(leader));
        if let Some(leader) = winner {
            comparison.record(leader, leader_epoch, state);
            if !comparison.has_members() {
                target.leader_recovering = true;
                state.outage.abandoned_epoch = leader_epoch;
            }
            return Some(leader);
        }
        // A recovery or an import starts all brokers anew, so the first one to arrive says nothing about the others.
        let is_starting = self.before.leader.is_none()
            && self.before.leader_epoch == state.unverified_epoch
            && recovery::count(draft.image.offset) > 0
            && comparison.awaits_member();
        let may_be_unclean = self.election == Election::Unclean
            || (state.outage.is_loss_accepted && comparison.have_all_reported() && !comparison.is_metadata_stale())
            || (draft.allows_unclean_election(self.partition.topic_id)
                && !is_starting
                && comparison.is_ready_for_unclean_election())
            || mutation::is_off("clean-election");
        let leader = comparison.best_available().filter(|_| may_be_unclean)?;
        // The new leader may lack committed records, so the other replicas' eligibility ends.
        comparison.record(leader, leader_epoch, state);
        // The image continues at this epoch.
        state.unverified_epoch = comparison.latest_epoch().map_or(leader_epoch, |epoch| LeaderEpoch(epoch.value() + 1));
        state.outage = OutageState { abandoned_epoch: state.unverified_epoch, ..OutageState::default() };
        state.overruled.clone_from(&target.replicas);
        target.eligible_leader_replicas.clear();
        target.last_known_eligible_replicas.clear();
        target.leader_recovering = true;
        Some(leader)
    }

    /// Makes a leader from outside the ISR its only member.
    fn start_isr(&mut self, leader: BrokerId, draft: &Draft<'_>) {
        self.target.leader = Some(leader);
        self.target.isr.push(leader);
        (self.state.outage.is_loss_accepted, self.state.outage.later_logs) = (false, vec![]);
        let may_commit = self.may_commit(draft);
        let target = &mut self.target;
        target.eligible_leader_replicas.retain(|replica| *replica != leader && !may_commit);
        target.last_known_eligible_replicas.retain(|replica| *replica != leader && !may_commit);
    }

    /// Before the partition continues without a replica, skips the epochs that a history that the quorum has lost may have given to it.
    /// Returns whether it did.
    fn skip_lost_epochs(&mut self, draft: &Draft<'_>, is_new_isr: bool) -> bool {
        let before = &self.before;
        let target = &self.target;
        let has_changed = is_new_isr || target.leader != before.leader || target.isr.len() < before.isr.len();
        let skipped = draft.epochs_to_skip(&target.replicas, is_new_isr);
        // The upper half is left to ordinary elections.
        let has_room = target.leader_epoch.value() < i32::MAX / 2;
        let Some(skipped) = skipped.filter(|_| has_changed && has_room && target.leader.is_some()) else {
            return false;
        };
        self.state.unverified_epoch =
            self.state.unverified_epoch.max(LeaderEpoch(target.leader_epoch.value() + skipped));
        true
    }

    /// Drops what the new ISR has made obsolete. Returns the election state if it has changed.
    fn changed_state(&mut self, image: &ClusterImage) -> Option<ElectionState> {
        let target = &self.target;
        let mut state = std::mem::take(&mut self.state);
        let out_of_sync = || target.replicas.iter().copied().filter(|replica| !target.isr.contains(replica));
        state.overruled = out_of_sync().filter(|replica| state.overruled.contains(replica)).collect();
        state.damaged = out_of_sync().filter(|replica| state.damaged.contains(replica)).collect();
        let is_lost = |replica: &BrokerId| state.outage.lost.contains(replica) && !target.is_leader_candidate(*replica);
        state.outage.lost = out_of_sync().filter(is_lost).collect();
        if !ElectionState::has_outages(image) {
            state.outage = OutageState::default();
        }
        state.sole_copy.take_if(|sole| target.isr.iter().any(|member| member != sole));
        // A removed replica keeps its fork point, because its broker may return with the log. A winner needs its own
        // until it has taken its role, because a remote log may replace its records.
        let is_unreported = state.unreported_fork.is_some();
        state.fork_points.retain(|(id, known)| target.leader != Some(*id) || (is_unreported && known.is_some()));
        state.unreported_fork.take_if(|_| state.fork_points.is_empty());
        let has_fork_point = |replica: &BrokerId| state.fork_points.iter().any(|(id, _)| id == replica);
        let is_recorded = ElectionState::has_redundant_replicas(image);
        state.redundant.retain(|replica| is_recorded && target.replicas.contains(replica) && has_fork_point(replica));
        // The leader that lacked these records has handed over and fetched them, unless a removed replica has them.
        let are_all_in_sync = self.before.replicas.iter().chain(&target.replicas).all(|id| target.isr.contains(id));
        if are_all_in_sync && state.fork_points.is_empty() && state.unverified_epoch < target.leader_epoch {
            state.missing_below = Offset(0);
        }
        if target.replicas.len() == 1 {
            let ElectionState { unverified_epoch, missing_below, unreported_fork, fork_points, outage, .. } = state;
            state = ElectionState { outage, ..ElectionState::default() };
            let skips_epochs = target.leader_epoch.value() + 1 < unverified_epoch.value();
            if !fork_points.is_empty() || skips_epochs {
                state = ElectionState { unverified_epoch, missing_below, unreported_fork, fork_points, ..state };
            }
        }
        let has_changed = ElectionState::is_recorded(image) && state != ElectionState::of(image, self.partition);
        has_changed.then_some(state)
    }

    fn remember_last_leader(&mut self) {
        let last_leader = self.before.leader.or(self.before.last_known_leader);
        let is_leaderless = self.target.leader.is_none();
        self.target.last_known_leader = last_leader.filter(|leader| is_leaderless && !self.lost.contains(leader));
    }

    fn into_change(self, has_skipped_epochs: bool) -> PartitionChange {
        fn changed<T: Clone + PartialEq>(before: &T, target: &T) -> Option<T> {
            (before != target).then(|| target.clone())
        }
        let before = &*self.before;
        let target = &self.target;
        // A removed replica must not continue to act as a member. Bumping the leader epoch fences it.
        let loses_a_replica = before.replicas.iter().any(|replica| !target.replicas.contains(replica));
        PartitionChange {
            topic_id: self.partition.topic_id,
            partition: self.partition.partition,
            replicas: changed(&before.replicas, &target.replicas),
            isr: changed(&before.isr, &target.isr),
            eligible_leader_replicas: changed(&before.eligible_leader_replicas, &target.eligible_leader_replicas),
            last_known_eligible_replicas: changed(
                &before.last_known_eligible_replicas,
                &target.last_known_eligible_replicas,
            ),
            last_known_leader: changed(&before.last_known_leader, &target.last_known_leader),
            adding_replicas: changed(&before.adding_replicas, &target.adding_replicas),
            removing_replicas: changed(&before.removing_replicas, &target.removing_replicas),
            leader: changed(&before.leader, &target.leader),
            leader_recovering: changed(&before.leader_recovering, &target.leader_recovering),
            bump_leader_epoch: before.leader != target.leader || loses_a_replica || has_skipped_epochs,
        }
    }
}
