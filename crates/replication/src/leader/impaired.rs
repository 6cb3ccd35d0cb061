//! Replicas that keep their session with the controller, but hold writes back: they are cut off, or their disk is slow.
//!
//! Such a follower leaves the ISR before `replica.lag.time.max.ms`, by an ordinary ISR change. Such a leader asks for a
//! handover, which changes nothing here, so it keeps serving if the controller is away.

use std::collections::BTreeSet;

use vltava_types::{BrokerId, mutation};

use super::{Durability, FollowerProgress, IsrProposal, LeaderAction, LeaderState, RemovalCause};
use crate::reachability::Reachability;

/// A follower for which writes have waited this long is probed.
const SUSPECT_AFTER_MS: i64 = 500;

/// How long writes wait for a follower that fails its probes.
const UNREACHABLE_AFTER_MS: i64 = 3_000;

/// How long writes wait for a follower that answers probes but has no stream. It may just be busy.
const DISCONNECTED_AFTER_MS: i64 = 7_000;

/// The time after a session's end in which the controller fences a dead broker.
const FENCING_MS: i64 = 1_000;

/// A follower that lags by more may be about to count as cut off too.
const RESPONSIVE_MS: i64 = 2_000;

/// How long a follower's report of its slow disk is valid.
const SLOW_REPORT_MS: i64 = 4_000;

/// A partition without an append for this long is left alone.
const IDLE_AFTER_MS: i64 = 10_000;

/// How many other replicas must be in sync to do without a slow one. Speed never justifies a single copy.
#[must_use]
pub fn required_without_slow_replica(min_in_sync_replicas: usize) -> usize {
    min_in_sync_replicas.max(2)
}

impl LeaderState {
    /// The followers whose [`Reachability`] matters: all that lag, once writes wait for one in the ISR, or one in the
    /// ISR has not subscribed in this epoch. That one would leave the ISR without any write, and could then not take over.
    #[must_use]
    pub fn suspects(&self, now_ms: i64) -> BTreeSet<BrokerId> {
        let is_live = |id: &BrokerId| self.brokers.get(id).is_some_and(|status| !status.fenced);
        let followers = self.followers.keys().copied().filter(is_live);
        let lagging: BTreeSet<_> = followers.filter(|id| self.lag_ms(*id, now_ms) >= SUSPECT_AFTER_MS).collect();
        let is_awaited = |id: &BrokerId| self.do_writes_wait() || self.follower_offsets(*id).is_none();
        if lagging.intersection(&self.isr).any(is_awaited) { lagging } else { BTreeSet::new() }
    }

    /// The subscribed ISR members that commits wait for, and how many milliseconds each lags.
    #[must_use]
    pub fn awaited_followers(&self, now_ms: i64) -> Vec<(BrokerId, i64)> {
        let is_awaited = |id: &BrokerId, follower: &FollowerProgress| {
            self.do_writes_wait() && follower.is_subscribed && self.isr.contains(id)
        };
        let awaited = self.followers.iter().filter(|(id, follower)| is_awaited(id, follower));
        // The lag of a follower that has just joined may be unknown.
        let lags = awaited.map(|(id, _)| (*id, self.lag_ms(*id, now_ms)));
        lags.filter(|(_, lag_ms)| (1..i64::MAX).contains(lag_ms)).collect()
    }

    /// The request for a handover, if this leader is cut off from most replicas and those can continue without it.
    #[must_use]
    pub fn handover_if_cut_off(
        &self,
        reachability: impl Fn(BrokerId) -> Reachability,
        now_ms: i64,
    ) -> Option<IsrProposal> {
        let cut = self.cut_followers(reachability, now_ms);
        (self.is_outnumbered_by(&cut) && !mutation::is_off("leader-handover")).then(|| self.proposal(&cut))
    }

    /// Proposes to remove the followers that are cut off, if the other members respond and are enough to commit.
    pub fn remove_cut_followers(
        &mut self,
        reachability: impl Fn(BrokerId) -> Reachability,
        now_ms: i64,
    ) -> Vec<LeaderAction> {
        let cut = self.cut_followers(reachability, now_ms);
        if self.proposed.is_some() || cut.is_disjoint(&self.isr) || self.is_outnumbered_by(&cut) {
            return vec![];
        }
        let staying = &self.isr - &cut;
        let may_remove = staying.len() >= self.required_in_sync_replicas()
            && staying.iter().all(|id| self.lag_ms(*id, now_ms) < RESPONSIVE_MS)
            && cut.iter().all(|id| self.has_lagged_for_a_session(*id, now_ms));
        if !may_remove || mutation::is_off("cut-follower") {
            return vec![];
        }
        for (id, follower) in &mut self.followers {
            follower.is_cut |= cut.contains(id);
        }
        self.propose_without_followers(staying, RemovalCause::CutOff, now_ms)
    }

    /// The request for a handover to the replicas whose disks are `faster`, if enough of them are in sync.
    #[must_use]
    pub fn handover_if_slow(&self, faster: &BTreeSet<BrokerId>, now_ms: i64) -> Option<IsrProposal> {
        let successors: BTreeSet<_> = self.healthy_members().filter(|id| faster.contains(id)).collect();
        let are_enough = successors.len() >= required_without_slow_replica(self.required_in_sync_replicas());
        (are_enough && self.awaits_flushes(now_ms)).then(|| self.proposal(&successors))
    }

    /// Handles a follower's report that its disk is much slower than the other replicas'. It keeps fetching, but stays
    /// out of the ISR while it repeats the report and is not needed.
    pub fn on_slow_follower(&mut self, id: BrokerId, now_ms: i64) -> Vec<LeaderAction> {
        let awaits_flushes = self.awaits_flushes(now_ms);
        let Some(follower) = self.followers.get_mut(&id) else { return vec![] };
        if !awaits_flushes && follower.slow_until_ms.is_none() {
            return vec![];
        }
        follower.slow_until_ms = Some(now_ms + SLOW_REPORT_MS);
        // A diverging subscription counts too, because truncation takes a slow disk several syncs.
        let knows_epoch = follower.last_stream != FollowerProgress::default().last_stream;
        let has_stopped_leading = knows_epoch || self.has_lagged_for_a_session(id, now_ms);
        if has_stopped_leading && self.proposed.is_none() && self.isr.contains(&id) && self.can_spare_slow_followers() {
            return self.propose_without_followers(&self.isr - &BTreeSet::from([id]), RemovalCause::SlowDisk, now_ms);
        }
        vec![]
    }

    pub(super) fn expire_slow_reports(&mut self, now_ms: i64) {
        for (id, follower) in &mut self.followers {
            if follower.slow_until_ms.take_if(|until_ms| *until_ms <= now_ms).is_some() && !self.isr.contains(id) {
                follower.start_catching_up();
            }
        }
    }

    /// Whether the follower may neither join the ISR nor hold back the high watermark from outside it.
    pub(super) fn is_kept_out(&self, follower: &FollowerProgress) -> bool {
        follower.is_cut || (follower.slow_until_ms.is_some() && self.can_spare_slow_followers())
    }

    fn can_spare_slow_followers(&self) -> bool {
        self.healthy_members().count() >= required_without_slow_replica(self.required_in_sync_replicas())
    }

    /// This replica, and the in-sync followers that are subscribed and not slow.
    fn healthy_members(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let is_healthy = |follower: &FollowerProgress| follower.is_subscribed && follower.slow_until_ms.is_none();
        self.isr.iter().copied().filter(move |id| self.followers.get(id).is_none_or(is_healthy))
    }

    fn do_writes_wait(&self) -> bool {
        self.offsets.high_watermark < self.offsets.log_end_offset
    }

    fn awaits_flushes(&self, now_ms: i64) -> bool {
        let is_written = self.do_writes_wait() || now_ms.saturating_sub(self.last_append_ms) < IDLE_AFTER_MS;
        is_written && self.config.durability == Durability::Flush
    }

    fn cut_followers(&self, reachability: impl Fn(BrokerId) -> Reachability, now_ms: i64) -> BTreeSet<BrokerId> {
        let mut cut = self.suspects(now_ms);
        cut.retain(|id| match reachability(*id) {
            Reachability::Reachable => false,
            // A broker that creates many logs opens its stream late.
            Reachability::Disconnected => self.do_writes_wait() && self.lag_ms(*id, now_ms) >= DISCONNECTED_AFTER_MS,
            Reachability::Unreachable => self.lag_ms(*id, now_ms) >= UNREACHABLE_AFTER_MS,
        });
        cut
    }

    fn is_outnumbered_by(&self, cut: &BTreeSet<BrokerId>) -> bool {
        !cut.is_disjoint(&self.isr)
            && cut.len() > self.isr.difference(cut).count()
            && cut.len() >= self.required_in_sync_replicas()
    }

    /// By then a dead follower is fenced, and a former leader that has missed the election has stopped serving.
    fn has_lagged_for_a_session(&self, id: BrokerId, now_ms: i64) -> bool {
        self.lag_ms(id, now_ms) >= self.config.session_timeout_ms.saturating_add(FENCING_MS)
    }

    /// How long ago the replica last had every record. For an ISR member, at most the age of this leader epoch.
    pub(super) fn lag_ms(&self, id: BrokerId, now_ms: i64) -> i64 {
        let log_end_offset = Some(self.offsets.log_end_offset);
        let behind = self.followers.get(&id).filter(|it| it.acknowledged(self.config.durability) != log_end_offset);
        behind.map_or(0, |follower| now_ms.saturating_sub(follower.last_caught_up_ms))
    }
}

impl FollowerProgress {
    /// Keeps the high watermark from waiting for the backlog of a follower outside the ISR.
    pub(super) const fn start_catching_up(&mut self) {
        self.last_caught_up_ms = i64::MIN;
        self.end_offset_sample = None;
    }
}
