//! The election by log end, for a partition without an available member of the ISR or ELR (ADR 20).
//!
//! A *member* is a replica of the ELR or the last known ELR, or one whose lost log has returned. It had every committed
//! record when it left the ISR. Its broker cannot prove that it still has them: a disk snapshot from the same run looks
//! exactly like a crash. So no log is elected on its own word while another can be compared with it.
//!
//! [`Comparison::can_decide`] says whom the election waits for, and [`Comparison::best`] who wins. The table in
//! `docs/reference/durability.md` states both.

use std::cmp::Ordering;

use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition, mutation};

use super::log_evidence::{BLANK_LOG, ReportedLog};
use super::waits::{LogVerdict, WaitReason};
use crate::controller::draft::Draft;
use crate::elections::ElectionState;
use crate::image::PartitionImage;

/// The replicas of one leaderless partition.
pub(super) struct Comparison<'a> {
    /// The least preferred first, because `max_by_key` returns the last of equal elements.
    replicas: Vec<Replica<'a>>,
    unverified_epoch: LeaderEpoch,
    is_replaceable: bool,
    later_logs: Vec<BrokerId>,
}

struct Replica<'a> {
    id: BrokerId,
    is_member: bool,
    is_last_leader: bool,
    is_damaged: bool,
    is_overruled: bool,
    presence: Presence<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence<'a> {
    Reported(&'a ReportedLog),
    /// It may lead, and its report is on the way.
    Available,
    Absent,
    LongAbsent,
    /// Its log has failed, or its broker is unregistered.
    Gone,
}

type Candidate<'a> = (&'a Replica<'a>, &'a ReportedLog);

impl<'a> Comparison<'a> {
    pub(super) fn new(
        draft: &'a Draft<'_>,
        id: TopicPartition,
        partition: &PartitionImage,
        state: &ElectionState,
    ) -> Self {
        Self::with_absences(draft, id, partition, state, &|replica| draft.is_long_absent(replica))
    }

    /// The comparison as it will be if none of the absent replicas returns.
    pub(super) fn after_long_absence(
        draft: &'a Draft<'_>,
        id: TopicPartition,
        partition: &PartitionImage,
        state: &ElectionState,
    ) -> Self {
        Self::with_absences(draft, id, partition, state, &|_| true)
    }

    fn with_absences(
        draft: &'a Draft<'_>,
        id: TopicPartition,
        partition: &PartitionImage,
        state: &ElectionState,
        is_long_absent: &dyn Fn(BrokerId) -> bool,
    ) -> Self {
        let presence = |replica: BrokerId| {
            if draft.may_lead(replica, id) {
                draft.reported_log(replica, id, partition.leader_epoch).map_or(Presence::Available, Presence::Reported)
            } else if draft.is_offline(replica, id) {
                Presence::Gone
            } else if is_long_absent(replica) {
                draft.image.broker(replica).map_or(Presence::Gone, |_| Presence::LongAbsent)
            } else {
                Presence::Absent
            }
        };
        let has_returned = |replica: BrokerId| {
            let is_same_log = |log: &ReportedLog| {
                let latest_epoch = log.latest_epoch().unwrap_or(LeaderEpoch(0));
                log.history.is_original && log.later.is_none() && state.outage.abandoned_epoch <= latest_epoch
            };
            state.outage.lost.contains(&replica)
                && matches!(presence(replica), Presence::Reported(log) if is_same_log(log))
        };
        let replicas = partition.replicas.iter().rev().map(|&replica| Replica {
            id: replica,
            is_member: partition.eligible_leader_replicas.contains(&replica)
                || partition.last_known_eligible_replicas.contains(&replica)
                || has_returned(replica),
            is_last_leader: partition.last_known_leader == Some(replica),
            is_damaged: state.damaged.contains(&replica),
            is_overruled: state.overruled.contains(&replica),
            presence: presence(replica),
        });
        let is_recorded = ElectionState::is_recorded(&draft.image);
        let is_replaceable = is_recorded && state.is_replaceable(partition);
        let replicas = replicas.collect();
        let unverified_epoch = state.unverified_epoch;
        let mut comparison = Self { replicas, unverified_epoch, is_replaceable, later_logs: vec![] };
        if ElectionState::has_outages(&draft.image) {
            comparison.weigh_later_epochs(draft, &state.outage.later_logs);
        }
        let may_be_superseded = |(_, log): &Candidate<'_>| {
            let is_old = !is_recorded || log.latest_epoch().unwrap_or(LeaderEpoch(0)) < state.unverified_epoch;
            is_old && !comparison.is_metadata_stale()
        };
        let superseded = comparison.reported().filter(|log| may_be_superseded(log) && comparison.is_superseded(*log));
        let superseded: Vec<BrokerId> = superseded.map(|(replica, _)| replica.id).collect();
        for replica in comparison.replicas.iter_mut().filter(|replica| superseded.contains(&replica.id)) {
            (replica.presence, replica.is_overruled) = (Presence::Reported(&BLANK_LOG), true);
        }
        comparison
    }

    /// Decides whether logs with later epochs than the partition's may show stale metadata. `known` have reported such
    /// logs before. If only one broker has any, its disk may as well be foreign or corrupt. The only evidence of that
    /// is a committed record that it lacks. Any number of shorter logs may have been out of sync.
    fn weigh_later_epochs(&mut self, draft: &Draft<'_>, known: &[BrokerId]) {
        let is_later = |replica: &&Replica<'_>| match replica.presence {
            Presence::Reported(log) => log.later.is_some(),
            Presence::Gone => false,
            _ => known.contains(&replica.id),
        };
        self.later_logs = self.replicas.iter().filter(is_later).map(|replica| replica.id).collect();
        let [suspect] = self.later_logs[..] else { return };
        // The replacement of a lost log knows nothing.
        let is_other_original = |(replica, log): &Candidate<'_>| replica.id != suspect && log.history.is_original;
        let later = self.reported().find_map(|(_, log)| log.later.as_deref());
        let refutes = |(_, log): Candidate<'_>| later.is_some_and(|later| !later.contains_committed(log));
        let is_refuted = self.reported_members().filter(is_other_original).any(refutes);
        if is_refuted && draft.brokers_with_later_epochs().all(|id| id == suspect) {
            self.later_logs.clear();
            for replica in self.replicas.iter_mut().filter(|replica| replica.id == suspect) {
                (replica.is_member, replica.is_overruled) = (false, true);
                replica.presence = replica.log().map_or(Presence::Gone, |_| Presence::Reported(&BLANK_LOG));
            }
        }
    }

    /// The replicas whose logs suggest that the metadata is stale.
    pub(super) fn later_logs(&self) -> &[BrokerId] {
        &self.later_logs
    }

    /// Whether only an operator can elect a leader, because the metadata may be older than the logs.
    pub(super) const fn is_metadata_stale(&self) -> bool {
        !self.later_logs.is_empty()
    }

    /// The latest epoch of any log, if it is later than the partition's.
    pub(super) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.reported().filter_map(|(_, log)| Some(log.later.as_ref()?.end.last_epoch)).max()
    }

    /// Whether another log shows that an unverified election has replaced this one's history. Only pairs with an emptied
    /// log need this check, because they are otherwise compared by their end offsets.
    fn is_superseded(&self, (replica, log): Candidate<'_>) -> bool {
        let is_only_member = self.reported_members().all(|(member, _)| member.id == replica.id);
        let mut others =
            self.reported().filter(|(other, _)| !other.is_overruled && (other.is_member || is_only_member));
        let is_suspect = replica.is_damaged || !replica.is_member;
        let end_offset = log.end.log_end_offset;
        others.any(|(other, its)| match (log.is_empty(), log.history.start_epoch) {
            (true, Some(start_epoch)) => its.has_later_record(start_epoch, end_offset),
            // An older release has emptied the log, or its epoch is lost.
            (true, None) => is_suspect && !its.is_empty() && its.end.log_end_offset < end_offset,
            (false, _) => {
                let is_newer = its.is_empty() && log.latest_epoch() < its.latest_epoch();
                is_newer && replica.is_damaged && other.is_member && !other.is_damaged
            }
        })
    }

    /// The winner, if the election can be decided yet.
    pub(super) fn winner(&self) -> Option<BrokerId> {
        if self.is_metadata_stale() {
            return None;
        }
        if let [only] = &self.replicas[..] {
            return (only.is_member && only.is_available()).then_some(only.id);
        }
        if mutation::is_off("log-evidence")
            && let Some((first, _)) = self.reported_members().find(|(_, log)| log.end.is_whole)
        {
            return Some(first.id);
        }
        if self.can_decide() { self.best() } else { None }
    }

    /// Why there is no winner. `None` if there is one.
    pub(super) fn wait_reason(&self) -> Option<WaitReason> {
        let reason = match (self.members().count(), self.reported_members().count()) {
            _ if self.winner().is_some() => return None,
            _ if self.is_metadata_stale() => WaitReason::StaleMetadata,
            _ if self.replicas.len() > 1 && self.has(Presence::Available) => WaitReason::Reports,
            (0, _) => WaitReason::LostLogs,
            (_, 0) => WaitReason::NoCandidate,
            (1, 1) => WaitReason::DamagedLog,
            _ => WaitReason::NoCompleteLog,
        };
        Some(reason)
    }

    /// The replicas that have not been absent for long.
    pub(super) fn absent(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().filter(|replica| replica.presence == Presence::Absent).map(|replica| replica.id)
    }

    /// Whether a replica is a member, and how its report counts.
    pub(super) fn verdict(&self, id: BrokerId) -> (bool, LogVerdict) {
        let replica = self.replicas.iter().find(|replica| replica.id == id).expect("it is a replica of the partition");
        let verdict = match replica.log() {
            None => LogVerdict::NotReported,
            Some(_) if !replica.is_member && !replica.is_damaged => LogVerdict::OutOfSync,
            Some(log) if self.is_damaged((replica, log)) => LogVerdict::Damaged,
            Some(log) if self.is_complete((replica, log)) => LogVerdict::Complete,
            Some(_) => LogVerdict::PossiblyIncomplete,
        };
        (replica.is_member, verdict)
    }

    /// The best available replica, for an unclean election. While reports are missing, a member is the most likely to
    /// hold the most records, and then the last leader (KIP-966).
    pub(super) fn best_available(&self) -> Option<BrokerId> {
        let available = self.replicas.iter().filter(|replica| replica.is_available());
        let likeliest = available.max_by_key(|replica| {
            (replica.is_member, replica.is_last_leader, replica.log().map(ReportedLog::position))
        });
        let latest =
            self.reported().filter_map(|(replica, log)| Some((log.later.as_ref()?.position(), replica.id))).max();
        let best = latest.map(|(_, id)| id).or_else(|| self.best().filter(|_| self.have_all_reported()));
        best.or(likeliest.map(|replica| replica.id))
    }

    /// Whether an unclean election may run unasked. The replacement of a lost log would erase the whole partition, so it
    /// is not elected while a member may return.
    pub(super) fn is_ready_for_unclean_election(&self) -> bool {
        let is_blank = |log: &ReportedLog| log.end.log_end_offset == Offset(0) && !log.history.is_original;
        let is_wiped = |replica: &Replica<'_>| !replica.is_member && replica.log().map_or(replica.is_damaged, is_blank);
        let has_log = |replica: &Replica<'_>| replica.is_available() && !is_wiped(replica);
        let is_complete = self.have_all_reported() && !self.is_metadata_stale();
        is_complete && (self.replicas.iter().any(has_log) || !self.has_members())
    }

    /// Whether a member may still return.
    pub(super) fn awaits_member(&self) -> bool {
        self.members().any(|member| matches!(member.presence, Presence::Absent | Presence::LongAbsent))
    }

    /// Whether all available replicas have reported their logs. A single one need not report.
    pub(super) fn have_all_reported(&self) -> bool {
        !self.has(Presence::Available) || self.replicas.iter().filter(|replica| replica.is_available()).count() == 1
    }

    /// False if every log that was known to hold all committed records is lost.
    pub(super) fn has_members(&self) -> bool {
        self.members().next().is_some()
    }

    /// Records what the followers of `leader`, elected for `leader_epoch`, must know before they truncate.
    pub(super) fn record(&self, leader: BrokerId, leader_epoch: LeaderEpoch, state: &mut ElectionState) {
        let Some((winner, log)) = self.reported().find(|(replica, _)| replica.id == leader) else { return };
        // Both members may have been restored from a backup, so a log that was not compared may have later commits.
        let is_contained = |replica: &Replica<'_>| replica.log().is_some_and(|other| log.contains(other));
        let is_verified =
            winner.is_member && self.reported_members().count() >= 2 && self.replicas.iter().all(is_contained);
        let missing_below = log.history.missing_below;
        if !is_verified || missing_below > Offset(0) {
            state.unverified_epoch = leader_epoch;
            state.missing_below = state.missing_below.max(missing_below);
        }
        let losers = self
            .reported()
            .filter(|(replica, other)| replica.is_overruled || other.history.has_refused || !log.contains(other));
        state.overruled.extend(losers.map(|(loser, _)| loser.id));
    }

    /// Whether the log of `leader` has every committed record, unless two disks are damaged. That takes a member's complete
    /// log, and a second member: a single log may be a snapshot.
    pub(super) fn proves_complete(&self, leader: BrokerId) -> bool {
        let Some((_, log)) = self.reported().find(|(replica, _)| replica.id == leader) else { return false };
        let members = || self.reported_members().filter(|(member, _)| !member.is_overruled);
        members().count() >= 2 && members().any(|member| self.is_complete(member) && log.contains(member.1))
    }

    fn can_decide(&self) -> bool {
        if self.has(Presence::Available) {
            return false;
        }
        let complete = self.reported_members().filter(|member| self.is_complete(*member)).count();
        let has_waited = !self.has(Presence::Absent);
        match (self.members().count(), self.reported_members().count()) {
            // The last member's log is lost. The others replace it only if they are all intact and lack nothing.
            (0, _) => {
                let intact = self.reported().filter(|(_, log)| log.history.is_original).count();
                self.is_replaceable && intact + 1 >= self.replicas.len()
            }
            // The other replicas may have left the ISR only because they were fenced first. The wait for them has no
            // limit if the member is known to lack records.
            (1, 1) => {
                let is_damaged = self.reported_members().any(|member| self.is_damaged(member));
                has_waited && !(is_damaged && self.has(Presence::LongAbsent))
            }
            // An absent member may never return, so one complete log is enough after a while.
            (members, reported) => members == reported || complete >= 2 || (complete == 1 && has_waited),
        }
    }

    /// The most up-to-date member, unless another log proves to be better.
    fn best(&self) -> Option<BrokerId> {
        let incumbent = most_up_to_date(&self.reported_members().collect::<Vec<_>>());
        let challengers = self.reported().filter(|other| incumbent.is_none_or(|best| self.beats(*other, best)));
        most_up_to_date(&challengers.collect::<Vec<_>>()).or(incumbent).map(|(winner, _)| winner.id)
    }

    /// Whether the challenger has committed records, or deletions, that the best member has lost.
    fn beats(&self, (challenger, log): Candidate<'_>, incumbent: Candidate<'_>) -> bool {
        let best = incumbent.1;
        // The challenger may be the damaged one. If both histories have committed records, the members' stands.
        if challenger.is_overruled || !self.reported_members().all(|(_, member)| log.contains_committed(member)) {
            return false;
        }
        if !best.contains_committed(log) {
            return true;
        }
        // The challenger's high watermark lags. That matters only if the members' logs may all come from one disk.
        let is_alone = self.reported_members().count() == 1;
        let may_be_committed = is_alone || log.end.last_epoch < self.unverified_epoch;
        let is_longer = best.end.log_end_offset < log.end.log_end_offset;
        let continues = log.contains(best)
            && match log.history.deleted_below.cmp(&best.history.deleted_below) {
                // It has missed a deletion, so it is the older log.
                Ordering::Less => false,
                Ordering::Equal => is_longer,
                Ordering::Greater => is_longer || (is_alone && log.history.is_original),
            };
        // A higher epoch alone proves nothing, because a leader can commit older records without appending any.
        let is_newer = is_longer && !best.is_empty() && best.position() < log.position();
        (may_be_committed && continues) || (is_alone && is_newer && !self.is_complete(incumbent))
    }

    /// Whether the broker vouches for the log, and nothing contradicts it.
    fn is_complete(&self, candidate: Candidate<'_>) -> bool {
        candidate.1.end.is_whole && !self.is_damaged(candidate)
    }

    fn is_damaged(&self, (replica, log): Candidate<'_>) -> bool {
        replica.is_damaged || self.reported().any(|(other, its)| !other.is_overruled && !log.contains_committed(its))
    }

    fn has(&self, presence: Presence<'_>) -> bool {
        self.replicas.iter().any(|replica| replica.presence == presence)
    }

    fn members(&self) -> impl Iterator<Item = &Replica<'a>> {
        self.replicas.iter().filter(|replica| replica.is_member)
    }

    fn reported(&self) -> impl Iterator<Item = Candidate<'_>> {
        self.replicas.iter().filter_map(|replica| Some((replica, replica.log()?)))
    }

    fn reported_members(&self) -> impl Iterator<Item = Candidate<'_>> {
        self.reported().filter(|(replica, _)| replica.is_member)
    }
}

fn most_up_to_date<'a>(candidates: &[Candidate<'a>]) -> Option<Candidate<'a>> {
    // A log that retention or DeleteRecords has emptied has no last epoch, and counts by its end offset.
    let is_emptied = |(_, log): &&Candidate<'_>| log.is_empty() && log.history.missing_below == Offset(0);
    let emptied_end = candidates.iter().filter(is_emptied).map(|(_, log)| log.end.log_end_offset).max();
    candidates.iter().copied().max_by_key(|(replica, log)| {
        let is_outdated = emptied_end
            .is_some_and(|end| log.end.log_end_offset < end || (log.end.log_end_offset == end && !log.is_empty()));
        let has_first_records = log.history.missing_below == Offset(0);
        (!is_outdated, log.position(), has_first_records, !replica.is_damaged, log.history.deleted_below)
    })
}

impl<'a> Replica<'a> {
    const fn is_available(&self) -> bool {
        matches!(self.presence, Presence::Reported(_) | Presence::Available)
    }

    const fn log(&self) -> Option<&'a ReportedLog> {
        if let Presence::Reported(log) = self.presence { Some(log) } else { None }
    }
}
