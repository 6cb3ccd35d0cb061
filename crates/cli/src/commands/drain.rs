//! `vltava brokers drain`: moves all replicas off brokers that are being removed, and reports when they can be stopped.
//!
//! The command keeps no state. Each round reads the assignment and the reassignments in progress from the cluster, so
//! running it again resumes an interrupted drain.

mod plan;

use std::collections::BTreeSet;

use clap::Args;
use tokio::time::Instant;
use vltava_client::Admin;
use vltava_client::admin::Partition;

use super::moves::{Assignment, Execution, Move, Operation, names, report};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::cannot;
use plan::{NoPlace, Target, plan};

#[derive(Debug, Args)]
pub struct DrainArguments {
    #[command(flatten)]
    common: Common,
    /// The brokers to drain.
    #[arg(required = true)]
    brokers: Vec<i32>,
    /// Only show what would be moved, and where to.
    #[arg(long)]
    dry_run: bool,
    /// How many partitions are moved at a time.
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    at_a_time: u16,
}

/// The brokers to drain.
struct Drain<'a>(&'a BTreeSet<i32>);

pub async fn run(arguments: DrainArguments, console: &mut Console<'_>) -> Outcome {
    let began = Instant::now();
    let leaving: BTreeSet<i32> = arguments.brokers.iter().copied().collect();
    let mut admin = arguments.common.admin(console).await?;
    let assignment = Assignment::read(&mut admin).await?;
    assignment.check_registered(&leaving)?;
    // Plan first, so that an impossible drain fails before anything moves.
    let moves = Drain(&leaving).plan(&assignment)?;
    if arguments.dry_run {
        return arguments.common.show(&report(&moves), console);
    }
    let execution = Execution::new(&arguments.common, Drain(&leaving), moves, &assignment, arguments.at_a_time);
    execution.run(&mut admin, began, console).await?;
    let left = Drain(&leaving).plan(&Assignment::read(&mut admin).await?)?;
    let left = names(left.iter().map(|m| &m.partition));
    anyhow::ensure!(left.is_empty(), "replicas of {left} were put there meanwhile; run the command again");
    let ids = leaving.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    console.complain(format_args!("no replica is left on {ids}"))?;
    print_next_steps(&mut admin, &leaving, console).await
}

impl Drain<'_> {
    fn plan(&self, assignment: &Assignment) -> Result<Vec<Move>, NoPlace> {
        plan(&assignment.hosted, self.0, &targets(assignment, self.0))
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

    async fn prepare(&mut self, _: &mut Admin, _: &Assignment, _: &[Move]) -> Outcome {
        Ok(())
    }

    async fn clean_up(&mut self, _: &mut Admin, _: &[Partition], _: &mut Console<'_>) -> Outcome {
        Ok(())
    }
}

/// Warns that a drained broker may still be a voter, and may still receive new topics.
async fn print_next_steps(admin: &mut Admin, leaving: &BTreeSet<i32>, console: &mut Console<'_>) -> Outcome {
    let quorum = admin.describe_quorum().await.map_err(cannot("describe the quorum"))?;
    let voters = quorum.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|quorum| &quorum.current_voters);
    let voting: Vec<i32> = voters.map(|voter| voter.replica_id).filter(|id| leaving.contains(id)).collect();
    for id in voting {
        console.complain(format_args!(
            "broker {id} votes in the metadata quorum: without it a majority of the voters must still run"
        ))?;
    }
    Ok(console.complain("stop them soon: topics that are created meanwhile may be put there")?)
}

fn targets(assignment: &Assignment, leaving: &BTreeSet<i32>) -> Vec<Target> {
    let staying = assignment.brokers.iter().filter(|broker| !broker.is_fenced && !leaving.contains(&broker.broker_id));
    staying.map(|broker| Target { id: broker.broker_id, rack: broker.rack.as_ref().map(ToString::to_string) }).collect()
}
