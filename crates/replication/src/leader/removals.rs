//! Why a leader has proposed to remove followers from the ISR. No decision depends on it.

use std::collections::BTreeSet;

use vltava_types::BrokerId;

use super::{LeaderAction, LeaderState, PartitionAssignment};

/// A follower that the leader removes from the ISR, as it was at the time of the proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowerRemoval {
    pub follower: BrokerId,
    pub cause: RemovalCause,
    /// Zero if the follower has not subscribed in this leader epoch.
    pub lag_offsets: i64,
    pub lag_ms: i64,
    /// The remaining ISR is smaller than `min.insync.replicas`.
    pub is_under_min_isr: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalCause {
    /// It is subscribed, but has been behind for `replica.lag.time.max.ms`.
    Lagging,
    /// It has been behind for as long, and is not subscribed.
    NoStream,
    CutOff,
    SlowDisk,
}

impl LeaderState {
    /// The removals that this leader has proposed and that `assignment` has made. Call it before
    /// [`LeaderState::on_image`].
    pub fn removals_in<'a>(
        &'a self,
        assignment: &'a PartitionAssignment,
    ) -> impl Iterator<Item = FollowerRemoval> + 'a {
        let is_decided = self.proposed.is_some() && self.assignment.partition_epoch < assignment.partition_epoch;
        self.removals.iter().copied().filter(move |it| is_decided && !assignment.isr.contains(&it.follower))
    }

    pub(super) fn propose_without_followers(
        &mut self,
        staying: BTreeSet<BrokerId>,
        cause: RemovalCause,
        now_ms: i64,
    ) -> Vec<LeaderAction> {
        let removals = self.isr.difference(&staying).map(|&follower| {
            let is_subscribed = self.followers.get(&follower).is_some_and(|progress| progress.is_subscribed);
            FollowerRemoval {
                follower,
                cause: if cause == RemovalCause::Lagging && !is_subscribed { RemovalCause::NoStream } else { cause },
                lag_offsets: self.follower_lags().find(|(id, _)| *id == follower).map_or(0, |(_, lag)| lag),
                // A follower without a time of its own saturates.
                lag_ms: Some(self.lag_ms(follower, now_ms)).filter(|lag_ms| *lag_ms < i64::MAX).unwrap_or(0),
                is_under_min_isr: staying.len() < self.required_in_sync_replicas(),
            }
        });
        let removals = removals.collect();
        let actions = self.propose(staying);
        self.removals = removals;
        actions
    }
}
