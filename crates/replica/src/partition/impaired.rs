//! Applies the leader's decisions about replicas that are cut off or slow.
//!
//! A slow disk may hold the partition lock, so a locked partition is skipped. The callers repeat their calls.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use vltava_replication::{IsrProposal, LeaderAction, LeaderState};
use vltava_types::{BrokerId, LeaderEpoch};

use super::{Partition, PartitionContext, Role};

impl PartitionContext {
    /// The partitions that are not idle.
    pub(crate) fn active_partitions(&self) -> Vec<Arc<Partition>> {
        self.scheduled.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Partition {
    pub(crate) fn suspects(&self) -> BTreeSet<BrokerId> {
        self.ask_leader(LeaderState::suspects).unwrap_or_default()
    }

    pub(crate) fn awaited_followers(&self) -> Vec<(BrokerId, i64)> {
        self.ask_leader(LeaderState::awaited_followers).unwrap_or_default()
    }

    /// Removes followers that are cut off from the ISR, or returns the request for a handover if this leader is.
    pub(crate) fn work_around_cut(&self) -> Option<IsrProposal> {
        let reachability = |id| self.context.follower_links.reachability(id);
        self.shrink_isr("it is cut off from this leader", |leader, now_ms| {
            leader.remove_cut_followers(reachability, now_ms)
        });
        self.ask_leader(|leader, now_ms| leader.handover_if_cut_off(reachability, now_ms))?
    }

    pub(crate) fn handover_if_slow(&self, faster: &BTreeSet<BrokerId>) -> Option<IsrProposal> {
        self.ask_leader(|leader, now_ms| leader.handover_if_slow(faster, now_ms))?
    }

    pub(crate) fn on_slow_follower(&self, follower: BrokerId) {
        self.shrink_isr("its flushes are slow", |leader, now_ms| leader.on_slow_follower(follower, now_ms));
    }

    /// The controller has elected a successor, which will not fetch the records that it lacks.
    pub(crate) fn on_handed_over(&self, leader_epoch: LeaderEpoch) {
        self.handed_over_in.fetch_max(leader_epoch.value(), Ordering::Relaxed);
    }

    pub(super) fn has_handed_over(&self, leader_epoch: LeaderEpoch) -> bool {
        self.handed_over_in.load(Ordering::Relaxed) == leader_epoch.value()
    }

    fn ask_leader<T>(&self, ask: impl FnOnce(&LeaderState, i64) -> T) -> Option<T> {
        let state = self.state.try_lock()?;
        let Role::Leader(leader) = &state.role else { return None };
        Some(ask(leader, self.context.now_ms()))
    }

    fn shrink_isr(&self, reason: &str, decide: impl FnOnce(&mut LeaderState, i64) -> Vec<LeaderAction>) {
        let Some(mut state) = self.state.try_lock() else { return };
        let Role::Leader(leader) = &mut state.role else { return };
        let actions = decide(leader, self.context.now_ms());
        if let [LeaderAction::ProposeIsr(IsrProposal { new_isr, .. })] = actions.as_slice() {
            for follower in leader.isr().iter().filter(|id| new_isr.iter().all(|(member, _)| member != *id)) {
                tracing::warn!(name: "every-30-seconds", %follower, "removing a follower from the isr: {reason}");
            }
        }
        self.execute_leader_actions(&mut state, actions);
    }
}
