//! One change of one partition: given what must change, works out ISR, eligible replicas (ELR), leader and epochs.
//!
//! All decisions about partitions end here, so these hold after every change (KIP-966):
//! - ISR, ELR and the last known eligible replicas are disjoint subsets of the replicas; no fenced or stopping broker is in
//!   the ISR;
//! - the leader, if any, is in the ISR;
//! - while the ISR has `min.insync.replicas` members, nobody else is eligible. Below that the high watermark stands still,
//!   so whoever leaves the ISR still holds every committed record and is kept in the ELR;
//! - whoever was in the ISR or ELR then and has an unclean shutdown is last known eligible: it holds every committed
//!   record unless that shutdown has cost it some;
//! - all three together become empty only when the last copy is known to be gone.
//!
//! While anyone is left in ISR or ELR, only those are elected. When nobody is, all brokers may have lost power at once. Any
//! of the last known eligible replicas may have been cut short, and if none of them has everything, nobody has. So
//! - one whose broker knows of no reason why its log should lack anything ([`super::LogEnd::is_whole`]) is elected at once;
//! - otherwise they are waited for, all of them, and the log that reaches furthest is elected: two logs are equal up to the
//!   end of the shorter one, where the later leader epoch decides as in any election of Raft;
//! - one that is alone among them, as the last member of the ISR is with `min.insync.replicas=1`, is compared with the other
//!   replicas. They may be out of the ISR only because they were fenced first, and hold beyond its end what it has lost.
//!
//! Members of the ELR that are away are waited for as well, since a disk may have lied to the others. That it did is unlikely,
//! and they may never come back: after a while ([`Draft::is_long_away`]) a whole log is elected in their absence.

use std::sync::Arc;

use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition, mutation};

use super::draft::Draft;
use crate::image::PartitionImage;
use crate::record::PartitionChange;

/// Whom a change elects if the partition has no leader or asks for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// Keep the leader if it may stay; else any member of the ISR, or of the ELR if the ISR is empty.
    Online,
    /// The first replica if it may lead, else as [`Election::Online`].
    Preferred,
    /// As [`Election::Online`], and a replica that may lack committed records rather than none.
    Unclean,
}

/// Who may lead where nobody is there who is trusted.
#[derive(Clone, Copy, Default)]
struct Candidates {
    /// Nobody can hold more of what was committed.
    beyond_doubt: Option<BrokerId>,
    /// The furthest of the replicas that are there. Others may reach further.
    furthest: Option<BrokerId>,
    /// Whether all replicas that are there have told how far they reach.
    have_all_told: bool,
}

/// A change in the making. The caller edits `target`'s replicas, ISR and reassignment; the rest follows.
pub(super) struct PartitionUpdate {
    pub(super) target: PartitionImage,
    pub(super) election: Election,
    partition: TopicPartition,
    before: Arc<PartitionImage>,
    distrusted: Vec<BrokerId>,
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
            distrusted: vec![],
            failed: vec![],
            lost: vec![],
        }
    }

    /// The broker's copy may lack its end: it had an unclean shutdown. It leaves ISR and ELR, and is last known eligible.
    pub(super) fn distrust(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.distrusted.push(broker_id);
    }

    /// The broker's copy does not work: its disk has failed, or it is damaged. It counts for nothing unless no other copy is
    /// left: then it is as good as it gets, and giving it up would lose what it does hold.
    pub(super) fn fail(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.failed.push(broker_id);
    }

    /// The broker's copy is known to be gone.
    pub(super) fn lose(&mut self, broker_id: BrokerId) {
        self.target.isr.retain(|member| *member != broker_id);
        self.lost.push(broker_id);
    }

    /// The change as a record, or `None` if the partition stays as it is.
    pub(super) fn resolve(mut self, draft: &Draft<'_>) -> Option<PartitionChange> {
        let partition = self.partition;
        let may_lead = |broker_id: BrokerId| draft.may_lead(broker_id, partition);
        let replicas = &self.target.replicas;
        self.target.isr.retain(|member| replicas.contains(member) && may_lead(*member));
        self.complete_reassignment(|broker_id| draft.is_stopping(broker_id));
        let min_isr = |target: &PartitionImage| draft.min_insync_replicas(partition.topic_id, target);
        self.keep_eligible_replicas(min_isr(&self.target));
        let candidates = self.candidates(draft);
        let may_be_unclean = self.election == Election::Unclean
            || (draft.allows_unclean_election(partition.topic_id) && candidates.have_all_told);
        self.elect(may_lead, |broker_id| draft.is_full(broker_id, partition), candidates, min_isr, may_be_unclean);
        self.remember_last_leader();
        self.difference()
    }

    /// A reassignment is complete once enough target replicas are in the ISR and no other one is. Those that go may lead, or have
    /// led until just now and not know better: the leader, by then a target replica, proposes an ISR without them when they
    /// follow it (trap 15). One that is stopping is out of the ISR without having followed: it is waited for until it is fenced.
    fn complete_reassignment(&mut self, is_stopping: impl Fn(BrokerId) -> bool) {
        let target = &mut self.target;
        let may_lead_yet = |replica: &BrokerId| target.isr.contains(replica) || is_stopping(*replica);
        let is_complete = target.may_end_reassignment() && !target.removing_replicas.iter().any(may_lead_yet);
        if !target.is_reassigning() || !is_complete {
            return;
        }
        target.replicas = target.staying_replicas().collect();
        target.adding_replicas.clear();
        target.removing_replicas.clear();
    }

    fn keep_eligible_replicas(&mut self, min_isr: usize) {
        let (before, target) = (&self.before, &mut self.target);
        target.eligible_leader_replicas.clear();
        target.last_known_eligible_replicas.clear();
        if target.isr.len() >= min_isr {
            return;
        }
        let mut failed = vec![];
        let held_all = before.eligible_leader_replicas.iter().chain(&before.isr);
        // Each is in one of the three.
        for candidate in held_all.chain(&before.last_known_eligible_replicas).copied() {
            let has_copy = target.replicas.contains(&candidate) && !self.lost.contains(&candidate);
            if !has_copy || target.isr.contains(&candidate) {
                continue;
            }
            if self.failed.contains(&candidate) {
                failed.push(candidate);
            } else if self.distrusted.contains(&candidate) || before.last_known_eligible_replicas.contains(&candidate) {
                target.last_known_eligible_replicas.push(candidate);
            } else {
                target.eligible_leader_replicas.push(candidate);
            }
        }
        let is_nobody_left = target.isr.is_empty() && target.eligible_leader_replicas.is_empty();
        if is_nobody_left && target.last_known_eligible_replicas.is_empty() {
            target.last_known_eligible_replicas = failed;
        }
    }

    fn candidates(&self, draft: &Draft<'_>) -> Candidates {
        if !self.target.isr.is_empty() {
            return Candidates::default();
        }
        let PartitionImage { last_known_eligible_replicas: last_known, eligible_leader_replicas, .. } = &self.target;
        let is_last_known = |replica: &BrokerId| last_known.contains(replica);
        let may_lead = |replica: &BrokerId| draft.may_lead(*replica, self.partition);
        let log_end = |replica: &BrokerId| draft.log_end(*replica, self.partition, self.before.leader_epoch);
        // A later epoch does not always mean more: a leader commits what was written before it without writing anything itself.
        // What a last known replica has left is the beginning of all that was committed, so others hold more of that only beyond
        // its end. (A tail there that was never committed cannot be told from it, unless its epoch is an earlier one.) An empty
        // log knows no epoch: retention may have deleted what was there, so it counts by its end.
        let is_outdone = |replica: &BrokerId, end: Offset| {
            let mut known_ends = last_known.iter().copied().filter(may_lead).filter_map(|known| log_end(&known));
            if is_last_known(replica) {
                known_ends.any(|known| known.last_epoch == LeaderEpoch::NONE && end < known.log_end_offset)
            } else {
                known_ends.any(|known| end <= known.log_end_offset)
            }
        };
        let reach = |replica: &BrokerId| {
            log_end(replica).map(|end| (!is_outdone(replica, end.log_end_offset), end.last_epoch, end.log_end_offset))
        };
        let have_told = |replicas: &[BrokerId]| replicas.len() <= 1 || replicas.iter().all(|id| reach(id).is_some());
        // Of equals the last one is found, and the first one is preferred.
        let in_order = || self.target.replicas.iter().rev().copied();

        let whole = in_order().filter(|replica| {
            is_last_known(replica) && may_lead(replica) && log_end(replica).is_some_and(|end| end.is_whole)
        });
        let is_trusted_long_away = eligible_leader_replicas.iter().all(|replica| draft.is_long_away(*replica));
        let whole = whole.max_by_key(reach).filter(|_| is_trusted_long_away);

        let is_alone = last_known.len() == 1;
        let is_compared =
            |replica: &BrokerId| is_last_known(replica) || (is_alone && !draft.is_given_up(*replica, self.partition));
        let compared: Vec<BrokerId> = in_order().filter(is_compared).collect();
        let is_decided = eligible_leader_replicas.is_empty()
            && !last_known.is_empty()
            && compared.iter().all(may_lead)
            && have_told(&compared);

        let present: Vec<BrokerId> = in_order().filter(may_lead).collect();
        let have_all_told = have_told(&present);
        // Where not all have told, who had everything is the likeliest to have the most, and then the last leader (KIP-966).
        let likelihood = |replica: &BrokerId| {
            let standing = (is_last_known(replica), self.before.last_known_leader == Some(*replica));
            (Some(standing).filter(|_| !have_all_told), reach(replica), standing)
        };
        let furthest = compared.iter().copied().max_by_key(|replica| (reach(replica), is_last_known(replica)));
        let furthest_of_all = furthest.filter(|_| is_decided);
        Candidates {
            // Others than the last known ones were not in sync: they are better than one that lacks something, and no other.
            beyond_doubt: if is_alone { whole.or(furthest_of_all) } else { furthest_of_all.or(whole) },
            furthest: present.iter().copied().max_by_key(likelihood),
            have_all_told,
        }
    }

    fn elect(
        &mut self,
        may_lead: impl Fn(BrokerId) -> bool,
        is_full: impl Fn(BrokerId) -> bool,
        candidates: Candidates,
        min_isr: impl Fn(&PartitionImage) -> usize,
        may_be_unclean: bool,
    ) {
        let target = &mut self.target;
        let leaving = target.leaving_replicas();
        let is_clean = |candidate: &BrokerId| {
            let holds_all = if target.isr.is_empty() { &target.eligible_leader_replicas } else { &target.isr };
            let is_staying = target.replicas.contains(candidate) && !leaving.contains(candidate);
            is_staying && holds_all.contains(candidate) && may_lead(*candidate)
        };
        let preferred = target.preferred_leader().filter(|_| self.election == Election::Preferred);
        let mut clean =
            preferred.into_iter().chain(target.leader).chain(target.replicas.iter().copied()).filter(is_clean);
        // A replica with a full disk leads only if all others are full too, and then the leader stays.
        let with_space = clean.clone().find(|candidate| !is_full(*candidate));
        target.leader = with_space.or_else(|| target.leader.filter(is_clean)).or_else(|| clean.next());
        if target.isr.is_empty() {
            target.leader = target.leader.or(candidates.beyond_doubt);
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
        if !may_be_unclean && !mutation::is_off("trap-32") {
            return;
        }
        target.leader = candidates.furthest;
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

    fn difference(self) -> Option<PartitionChange> {
        fn changed<T: Clone + PartialEq>(before: &T, target: &T) -> Option<T> {
            (before != target).then(|| target.clone())
        }
        let (before, target) = (&*self.before, &self.target);
        if before == target {
            return None;
        }
        // A replica that leaves must not be able to go on as if it belonged: its leader epoch becomes an old one.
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
