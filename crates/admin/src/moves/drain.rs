//! Moves all replicas off some brokers.
//!
//! A drain keeps no state. Each round reads the assignment and the reassignments in progress from the cluster, so
//! running it again resumes an interrupted drain.

mod plan;

use std::collections::BTreeSet;

use vltava_client::Admin;
use vltava_client::admin::Partition;

use super::{Assignment, Move, Operation, names};
use crate::Notices;
use crate::failures::cannot;
pub use plan::NoPlace;
use plan::{Target, plan};

/// The brokers to drain.
#[derive(Clone, Copy)]
pub struct Drain<'a>(pub &'a BTreeSet<i32>);

impl Drain<'_> {
    pub fn plan(&self, assignment: &Assignment) -> Result<Vec<Move>, NoPlace> {
        plan(&assignment.hosted, self.0, &targets(assignment, self.0))
    }

    /// Fails if the brokers have replicas after the moves.
    pub async fn finish(self, admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let left = self.plan(&Assignment::read(admin).await?)?;
        let left = names(left.iter().map(|m| &m.partition));
        anyhow::ensure!(left.is_empty(), "replicas of {left} were put there meanwhile; run the command again");
        let ids = self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        notices.notice(format!("no replica is left on {ids}"))?;
        report_next_steps(admin, self.0, notices).await
    }
}

impl Operation for Drain<'_> {
    /// Topics may be created on the brokers meanwhile. While too few brokers are live, the previous plan waits for them.
    fn replan(&self, assignment: &Assignment) -> Option<Vec<Move>> {
        self.plan(assignment).ok()
    }

    fn awaited(&self, assignment: &Assignment) -> BTreeSet<Partition> {
        assignment.adding.keys().filter(|partition| assignment.hosted[*partition].is_leaving(self.0)).cloned().collect()
    }

    async fn prepare(&mut self, _: &mut Admin, _: &Assignment, _: &[Move]) -> anyhow::Result<()> {
        Ok(())
    }

    async fn clean_up(&mut self, _: &mut Admin, _: &[Partition], _: &mut dyn Notices) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Warns that a drained broker may still be a voter, and may still receive new topics.
async fn report_next_steps(
    admin: &mut Admin,
    leaving: &BTreeSet<i32>,
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    let quorum = admin.describe_quorum().await.map_err(cannot("describe the quorum"))?;
    let voters = quorum.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|quorum| &quorum.current_voters);
    let voting: Vec<i32> = voters.map(|voter| voter.replica_id).filter(|id| leaving.contains(id)).collect();
    for id in voting {
        notices.notice(format!(
            "broker {id} votes in the metadata quorum: without it a majority of the voters must still run"
        ))?;
    }
    Ok(notices.notice("stop them soon: topics that are created meanwhile may be put there".to_owned())?)
}

fn targets(assignment: &Assignment, leaving: &BTreeSet<i32>) -> Vec<Target> {
    let staying = assignment.brokers.iter().filter(|broker| !broker.is_fenced && !leaving.contains(&broker.broker_id));
    staying.map(|broker| Target { id: broker.broker_id, rack: broker.rack.as_ref().map(ToString::to_string) }).collect()
}
