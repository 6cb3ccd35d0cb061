//! Spreads replicas and preferred leaders evenly over the live brokers.
//!
//! A rebalance keeps no state. It plans from where the partitions will be once the reassignments in progress complete, and it
//! reads the throttles back from the cluster, so running it again resumes an interrupted run.

mod existing_throttles;
mod throttle;

use std::collections::BTreeSet;

use vltava_client::Admin;
use vltava_client::admin::ElectionType;
use vltava_types::ErrorCode;

use super::plan::{self, Plan, Sizes};
use super::{Assignment, Execution, Limits, Move, names};
use crate::Notices;
use crate::failures::cannot;
pub use throttle::Throttle;

pub struct Rebalance {
    pub moves: Vec<Move>,
    assignment: Assignment,
    throttle: Throttle,
}

impl Rebalance {
    /// Changes nothing. The `excluded` brokers neither gain nor lose replicas.
    pub async fn plan(
        admin: &mut Admin,
        excluded: &[i32],
        bytes_per_second: i64,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Self> {
        let assignment = Assignment::read(admin).await?;
        let mut excluded: BTreeSet<i32> = excluded.iter().copied().collect();
        assignment.check_registered(&excluded)?;
        let throttle = Throttle::read(admin, &assignment, bytes_per_second).await?;
        for id in draining(&assignment, &throttle) {
            notices.notice(format!("broker {id} is left out: another command is moving replicas off it"))?;
            excluded.insert(id);
        }
        for id in assignment.brokers.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id) {
            notices.notice(format!("broker {id} is fenced: it gets no replicas, and its partitions stay"))?;
        }
        if !assignment.leaderless.is_empty() {
            let leaderless = names(&assignment.leaderless);
            notices.notice(format!("partitions without a leader are left out: {leaderless}; see `vltava doctor`"))?;
        }
        let sizes = Sizes::read(admin, &assignment).await;
        let Plan { moves, obstacles } = plan::rebalance(&assignment, &sizes, &excluded);
        obstacles.iter().try_for_each(|obstacle| notices.notice(format!("warning: {obstacle}")))?;
        Ok(Self { moves, assignment, throttle })
    }

    pub async fn begin(
        self,
        admin: &mut Admin,
        limits: Limits,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Execution<Throttle>> {
        existing_throttles::announce_removal(admin, &self.assignment, &self.throttle, notices).await?;
        Ok(Execution::new(self.throttle, self.moves, &self.assignment, limits))
    }

    /// Call this after the moves.
    pub async fn finish(admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
        elect_preferred_leaders(admin, notices).await?;
        existing_throttles::report_default(admin, notices).await
    }
}

/// The brokers that lose replicas in reassignments without a throttle, which is how a drain moves them.
fn draining(assignment: &Assignment, throttle: &Throttle) -> BTreeSet<i32> {
    let others = assignment.hosted.iter().filter(|(partition, _)| !throttle.covers(partition));
    others.flat_map(|(_, hosted)| hosted.removing.iter().copied()).collect()
}

/// A reassignment changes the preferred leader, but keeps a leader that is still a replica.
pub(crate) async fn elect_preferred_leaders(admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
    admin.restart_time_limit();
    let outcomes = admin.elect_leaders(ElectionType::Preferred, None).await.map_err(cannot("elect leaders"))?;
    let mut unavailable = 0;
    for ((topic, index), outcome) in outcomes {
        let Err(error) = outcome else { continue };
        match error.code {
            ErrorCode::ElectionNotNeeded | ErrorCode::UnknownTopicOrPartition => {}
            ErrorCode::PreferredLeaderNotAvailable => unavailable += 1,
            _ => return Err(cannot(format!("elect the leader of {topic}-{index}"))(error.into())),
        }
    }
    if unavailable > 0 {
        notices.notice(format!(
            "the preferred leader of {unavailable} partitions is not available; run `vltava elect preferred` later"
        ))?;
    }
    Ok(())
}
