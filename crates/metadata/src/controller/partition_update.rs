//! Partition leader election, and the maintenance of the ISR, the ELR and the last known ELR (KIP-966).
//!
//! Every change of an existing partition goes through [`PartitionUpdate`]. The caller states what must change, and
//! [`PartitionUpdate::resolve`] derives the three sets, the leader and the epochs.
//!
//! # The three sets
//!
//! - **ISR.** Its members hold every committed record. It contains the leader, and no fenced or stopping broker.
//! - **ELR** (eligible leader replicas). The high watermark does not advance while the ISR is below
//!   `min.insync.replicas`. A replica that leaves such an ISR therefore still holds every committed record, and moves
//!   to the ELR.
//! - **Last known ELR.** A member of the ISR or ELR moves here if it restarts after an unclean shutdown while the ISR
//!   is below `min.insync.replicas`. It holds every committed record, unless the shutdown cost it the tail of its log.
//!   A replica whose log has failed is kept here only if all three sets would otherwise be empty.
//!
//! The sets are disjoint subsets of the replicas. Once the ISR has `min.insync.replicas` members, the high watermark
//! can advance without the other replicas, so the ELR and the last known ELR are cleared. All three are empty only if
//! the last copy is known to be lost.
//!
//! # Order of election
//!
//! 1. An available member of the ISR.
//! 2. If the ISR is empty, an available member of the ELR.
//! 3. If the ISR is empty, the winner of the election by log end (below), once it can be decided. Brokers report the
//!    log ends of leaderless partitions in their heartbeats.
//! 4. Otherwise, if an unclean election is requested, or enabled and all available replicas have reported, the most
//!    up-to-date available replica. It is marked as recovering, because it may lack committed records.
//!
//! # Election by log end
//!
//! After all brokers lose power at once, only the last known ELR is left. Any of its members may have lost its tail, so
//! electing the first one to return could truncate committed records on the others. Instead:
//!
//! - The controller waits until all members have reported, and elects the most up-to-date log: the highest last leader
//!   epoch, then the highest end offset, as in a Raft election. Each member holds a prefix of the committed records, so
//!   if the winner lacks one, all members lack it.
//! - A member whose log is complete ([`super::LogEnd::is_whole`]) has lost nothing that it acknowledged. It is elected
//!   without waiting for the other members.
//! - A sole member, as is usual with `min.insync.replicas=1`, is compared with all other replicas unless its log is
//!   complete. They may have left the ISR only because they were fenced first, and may hold the tail that it lost. The
//!   comparison skips failed logs and brokers that have been absent for a minute.
//!
//! The controller also waits for unavailable ELR members, because a disk that did not honour its flushes can make a log
//! look complete. That is unlikely, and the member may never return. A complete log is therefore elected once all ELR
//! members have been absent for a minute ([`Draft::is_long_absent`]). Without a complete log, the partition stays
//! leaderless until an ELR member returns or an unclean election runs.

use std::sync::Arc;

use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition, mutation};

use super::draft::Draft;
use crate::image::PartitionImage;
use crate::record::PartitionChange;

/// The kind of election that a change runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// Keeps the leader if it is still eligible. Otherwise elects one by steps 1 to 3 of the module comment, and by
    /// step 4 if the topic enables unclean elections.
    Online,
    /// Elects the first replica if it is eligible. Otherwise like [`Election::Online`].
    Preferred,
    /// Like [`Election::Online`], but goes on to an unclean election whatever the topic's config.
    Unclean,
}

/// The possible leaders if no member of the ISR or ELR is available.
#[derive(Clone, Copy, Default)]
struct Fallbacks {
    /// The winner of the election by log end, if it can be decided yet. Electing it is not an unclean election.
    clean_leader: Option<BrokerId>,
    /// The best available replica, for an unclean election. An unavailable replica may hold more.
    unclean_leader: Option<BrokerId>,
    /// Whether all available replicas have reported their log ends. A single one need not report.
    have_all_reported: bool,
}

/// A pending change of one partition. The caller edits the replicas, the ISR and the reassignment in `target`.
pub(super) struct PartitionUpdate {
    pub(super) target: PartitionImage,
    pub(super) election: Election,
    partition: TopicPartition,
    before: Arc<PartitionImage>,
    shut_down_uncleanly: Vec<BrokerId>,
    failed: Vec<BrokerId>,
    lost: Vec<BrokerId>,
}

impl PartitionUpdate {
    pub(super) fn new(partition: TopicPartition, before: &Arc<PartitionImage>) -> Self {
        Self {
            target: PartitionImage::clone(before),
            election: Election::Online,
            partition,
            before: Arc::clone(before),
            shut_down_uncleanly: vec![],
            failed: vec![],
            lost: vec![],
        }
    }

    /// The broker had an unclean shutdown, so its log may lack its tail. It moves from the ISR or ELR to the last known
    /// ELR.
    pub(super) fn on_unclean_shutdown(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.shut_down_uncleanly.push(broker_id);
    }

    /// The broker's log is corrupt or its disk has failed. It leaves all three sets, unless no other candidate is left.
    /// In that case it goes to the last known ELR, because dropping it would lose the records that it still holds.
    pub(super) fn on_log_failure(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.failed.push(broker_id);
    }

    /// The broker's log no longer exists. It leaves all three sets, even if it was the last copy.
    pub(super) fn on_log_lost(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.lost.push(broker_id);
    }

    /// Returns the change as a record, or `None` if the partition is unchanged.
    pub(super) fn resolve(mut self, draft: &Draft<'_>) -> Option<PartitionChange> {
        let partition = self.partition;
        let may_lead = |broker_id: BrokerId| draft.may_lead(broker_id, partition);
        let replicas = &self.target.replicas;
        self.target.isr.retain(|member| replicas.contains(member) && may_lead(*member));
        self.complete_reassignment(|broker_id| draft.is_stopping(broker_id));
        let min_isr = |target: &PartitionImage| draft.min_insync_replicas(partition.topic_id, target);
        self.update_elr(min_isr(&self.target));
        let fallbacks = self.fallbacks(draft);
        let may_be_unclean = self.election == Election::Unclean
            || (draft.allows_unclean_election(partition.topic_id) && fallbacks.have_all_reported);
        self.elect(may_lead, |broker_id| draft.is_full(broker_id, partition), fallbacks, min_isr, may_be_unclean);
        self.remember_last_leader();
        self.into_change()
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

    /// Recomputes the ELR and the last known ELR for the new ISR.
    fn update_elr(&mut self, min_isr: usize) {
        let (before, target) = (&self.before, &mut self.target);
        target.eligible_leader_replicas.clear();
        target.last_known_eligible_replicas.clear();
        if target.isr.len() >= min_isr {
            return;
        }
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
            } else if self.shut_down_uncleanly.contains(&candidate)
                || before.last_known_eligible_replicas.contains(&candidate)
            {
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

    /// Runs the election by log end, and picks the replica for an unclean election.
    fn fallbacks(&self, draft: &Draft<'_>) -> Fallbacks {
        if !self.target.isr.is_empty() {
            return Fallbacks::default();
        }
        let PartitionImage { last_known_eligible_replicas: last_known, eligible_leader_replicas, .. } = &self.target;
        let is_last_known = |replica: &BrokerId| last_known.contains(replica);
        let may_lead = |replica: &BrokerId| draft.may_lead(*replica, self.partition);
        let log_end = |replica: &BrokerId| draft.log_end(*replica, self.partition, self.before.leader_epoch);
        // Two exceptions to ranking logs by last epoch, then by end offset:
        // - A higher epoch does not always mean more committed records, because a leader can commit older records
        //   without appending any. The log of a last known ELR member is a prefix of the committed log, so a non-member
        //   can hold more committed records only beyond its end. (A tail there that was never committed cannot be
        //   recognized, unless its epoch is lower.)
        // - An empty log has no last epoch, but retention may have emptied it. A member's empty log counts by its end
        //   offset.
        let is_outranked = |replica: &BrokerId, end: Offset| {
            let mut known_ends = last_known.iter().copied().filter(may_lead).filter_map(|known| log_end(&known));
            if is_last_known(replica) {
                known_ends.any(|known| known.last_epoch == LeaderEpoch::NONE && end < known.log_end_offset)
            } else {
                known_ends.any(|known| end <= known.log_end_offset)
            }
        };
        let rank = |replica: &BrokerId| {
            log_end(replica).map(|end| (!is_outranked(replica, end.log_end_offset), end.last_epoch, end.log_end_offset))
        };
        let have_reported = |replicas: &[BrokerId]| replicas.len() <= 1 || replicas.iter().all(|id| rank(id).is_some());
        // `max_by_key` returns the last of equal elements. Reversing makes a tie go to the preferred replica.
        let in_reverse = || self.target.replicas.iter().rev().copied();

        // A member with a complete log need not wait for the other members, but does wait for the ELR.
        let complete = in_reverse().filter(|replica| {
            is_last_known(replica) && may_lead(replica) && log_end(replica).is_some_and(|end| end.is_whole)
        });
        let is_elr_long_absent = eligible_leader_replicas.iter().all(|replica| draft.is_long_absent(*replica));
        let complete = complete.max_by_key(rank).filter(|_| is_elr_long_absent);

        // The comparison is decided once the ELR is empty and every compared replica is available and has reported.
        let is_sole_member = last_known.len() == 1;
        let is_compared = |replica: &BrokerId| {
            is_last_known(replica) || (is_sole_member && !draft.is_skippable(*replica, self.partition))
        };
        let compared: Vec<BrokerId> = in_reverse().filter(is_compared).collect();
        let can_decide = eligible_leader_replicas.is_empty()
            && !last_known.is_empty()
            && compared.iter().all(may_lead)
            && have_reported(&compared);

        let available: Vec<BrokerId> = in_reverse().filter(may_lead).collect();
        let have_all_reported = have_reported(&available);
        // While reports are missing, a last known ELR member is the most likely to hold the most records, and then the
        // last leader (KIP-966). With all reports, these two only break ties.
        let unclean_rank = |replica: &BrokerId| {
            let prior = (is_last_known(replica), self.before.last_known_leader == Some(*replica));
            (Some(prior).filter(|_| !have_all_reported), rank(replica), prior)
        };
        let most_up_to_date = compared.iter().copied().max_by_key(|replica| (rank(replica), is_last_known(replica)));
        let winner = most_up_to_date.filter(|_| can_decide);
        Fallbacks {
            // A sole member with a complete log wins: the other replicas were not in sync, and can be better only than
            // an incomplete log.
            clean_leader: if is_sole_member { complete.or(winner) } else { winner.or(complete) },
            unclean_leader: available.iter().copied().max_by_key(unclean_rank),
            have_all_reported,
        }
    }

    /// Sets the leader, by the order of election in the module comment.
    fn elect(
        &mut self,
        may_lead: impl Fn(BrokerId) -> bool,
        is_full: impl Fn(BrokerId) -> bool,
        fallbacks: Fallbacks,
        min_isr: impl Fn(&PartitionImage) -> usize,
        may_be_unclean: bool,
    ) {
        let target = &mut self.target;
        let leaving = target.removable_replicas();
        let is_clean = |candidate: &BrokerId| {
            let eligible = if target.isr.is_empty() { &target.eligible_leader_replicas } else { &target.isr };
            let is_staying = target.replicas.contains(candidate) && !leaving.contains(candidate);
            is_staying && eligible.contains(candidate) && may_lead(*candidate)
        };
        let preferred = target.preferred_leader().filter(|_| self.election == Election::Preferred);
        let mut clean =
            preferred.into_iter().chain(target.leader).chain(target.replicas.iter().copied()).filter(is_clean);
        // A replica with a full disk is elected only if all candidates are full. In that case the leader stays.
        let with_space = clean.clone().find(|candidate| !is_full(*candidate));
        target.leader = with_space.or_else(|| target.leader.filter(is_clean)).or_else(|| clean.next());
        if target.isr.is_empty() {
            target.leader = target.leader.or(fallbacks.clean_leader);
        }
        if let Some(leader) = target.leader {
            if target.isr.is_empty() {
                target.isr.push(leader);
                target.eligible_leader_replicas.retain(|replica| *replica != leader);
                target.last_known_eligible_replicas.retain(|replica| *replica != leader);
                if target.isr.len() >= min_isr(target) {
                    target.eligible_leader_replicas.clear();
                    target.last_known_eligible_replicas.clear();
                }
            }
            return;
        }
        // An unclean election. The new leader may lack committed records, so the other replicas' eligibility ends.
        if !may_be_unclean && !mutation::is_off("clean-election") {
            return;
        }
        target.leader = fallbacks.unclean_leader;
        if let Some(leader) = target.leader {
            target.isr = vec![leader];
            target.eligible_leader_replicas.clear();
            target.last_known_eligible_replicas.clear();
            target.leader_recovering = true;
        }
    }

    fn remember_last_leader(&mut self) {
        let last_leader = self.before.leader.or(self.before.last_known_leader);
        let is_leaderless = self.target.leader.is_none();
        self.target.last_known_leader = last_leader.filter(|leader| is_leaderless && !self.lost.contains(leader));
    }

    fn into_change(self) -> Option<PartitionChange> {
        fn changed<T: Clone + PartialEq>(before: &T, target: &T) -> Option<T> {
            (before != target).then(|| target.clone())
        }
        let (before, target) = (&*self.before, &self.target);
        if before == target {
            return None;
        }
        // A removed replica must not continue to act as a member. Bumping the leader epoch fences it.
        let loses_a_replica = before.replicas.iter().any(|replica| !target.replicas.contains(replica));
        Some(PartitionChange {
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
            bump_leader_epoch: before.leader != target.leader || loses_a_replica,
        })
    }
}
