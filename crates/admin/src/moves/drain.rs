//! Moves all replicas off some brokers.
//!
//! A drain keeps no state. Each round reads the assignment and the reassignments in progress from the cluster, so
//! running it again resumes an interrupted drain.

use std::collections::BTreeSet;

use vltava_client::Admin;
use vltava_client::admin::Partition;

use super::plan::{self, Plan, Sizes};
use super::{Assignment, Move, Operation, names};
use crate::Notices;
use crate::failures::cannot;

pub struct Drain {
    leaving: BTreeSet<i32>,
    /// As they were before the first move.
    sizes: Sizes,
}

impl Drain {
    /// Changes nothing.
    pub async fn new(admin: &mut Admin, assignment: &Assignment, leaving: BTreeSet<i32>) -> anyhow::Result<Self> {
        assignment.check_registered(&leaving)?;
        Ok(Self { leaving, sizes: Sizes::read(admin, assignment).await })
    }

    /// Fails if some partitions have no broker to move to. Nothing should be moved then.
    pub fn plan(&self, assignment: &Assignment) -> anyhow::Result<Vec<Move>> {
        let Plan { moves, obstacles } = plan::drain(assignment, &self.sizes, &self.leaving);
        anyhow::ensure!(obstacles.is_empty(), obstacles.join("\n"));
        Ok(moves)
    }

    /// Fails if the brokers have replicas after the moves.
    pub async fn finish(&self, admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let left = self.plan(&Assignment::read(admin).await?)?;
        let left = names(left.iter().map(|m| &m.partition));
        anyhow::ensure!(left.is_empty(), "replicas of {left} were put there meanwhile; run the command again");
        report_drained(admin, &self.leaving, notices).await?;
        Ok(notices.notice("stop them soon: topics that are created meanwhile may be put there".to_owned())?)
    }
}

impl Operation for &Drain {
    /// Topics may be created on the brokers meanwhile. While too few brokers are live, the previous plan waits for them.
    fn replan(&self, assignment: &Assignment) -> Option<Vec<Move>> {
        self.plan(assignment).ok()
    }

    fn awaited(&self, assignment: &Assignment) -> BTreeSet<Partition> {
        assignment
            .adding
            .keys()
            .filter(|partition| assignment.hosted[*partition].is_leaving(&self.leaving))
            .cloned()
            .collect()
    }

    async fn prepare(&mut self, _: &mut Admin, _: &Assignment, _: &[Move]) -> anyhow::Result<()> {
        Ok(())
    }

    async fn clean_up(&mut self, _: &mut Admin, _: &[Partition], _: &mut dyn Notices) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Also warns that a drained broker may still be a voter.
pub(crate) async fn report_drained(
    admin: &mut Admin,
    leaving: &BTreeSet<i32>,
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    let ids = leaving.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    notices.notice(format!("no replica is left on {ids}"))?;
    let quorum = admin.describe_quorum().await.map_err(cannot("describe the quorum"))?;
    let voters = quorum.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|quorum| &quorum.current_voters);
    let voting: Vec<i32> = voters.map(|voter| voter.replica_id).filter(|id| leaving.contains(id)).collect();
    for id in voting {
        notices.notice(format!(
            "broker {id} votes in the metadata quorum: without it a majority of the voters must still run"
        ))?;
    }
    Ok(())
}
