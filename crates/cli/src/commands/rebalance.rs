//! `vltava brokers rebalance`: spreads replicas and preferred leaders evenly over the live brokers.
//!
//! The command keeps no state. It plans from where the partitions will be once the reassignments in progress complete, and it
//! reads the throttles back from the cluster, so running it again resumes an interrupted run.

mod existing_throttles;
mod plan;
mod throttle;

use std::collections::BTreeSet;

use clap::Args;
use tokio::time::Instant;
use vltava_client::Admin;
use vltava_client::admin::ElectionType;
use vltava_types::ErrorCode;

use super::moves::{self, Assignment, Execution, names};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::cannot;
use plan::{Broker, State, plan};
use throttle::Throttle;

#[derive(Debug, Args)]
pub struct RebalanceArguments {
    #[command(flatten)]
    common: Common,
    /// Only show what would be moved, and where to.
    #[arg(long)]
    dry_run: bool,
    /// The bytes per second that each broker may send to new replicas.
    #[arg(long, default_value_t = 50 << 20, value_name = "BYTES", value_parser = clap::value_parser!(i64).range(1..))]
    throttle: i64,
    /// How many partitions are moved at a time.
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    at_a_time: u16,
    /// Brokers that neither gain nor lose replicas, such as drained ones that still run.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    exclude: Vec<i32>,
}

pub async fn run(arguments: RebalanceArguments, console: &mut Console<'_>) -> Outcome {
    let began = Instant::now();
    let mut admin = arguments.common.admin(console).await?;
    let assignment = Assignment::read(&mut admin).await?;
    let mut excluded: BTreeSet<i32> = arguments.exclude.iter().copied().collect();
    assignment.check_registered(&excluded)?;
    let throttle = Throttle::read(&mut admin, &assignment, arguments.throttle).await?;
    for id in draining(&assignment, &throttle) {
        console.complain(format_args!("broker {id} is left out: another command is moving replicas off it"))?;
        excluded.insert(id);
    }
    let brokers = brokers(&assignment, &excluded);
    for Broker { id, .. } in brokers.iter().filter(|broker| broker.state == State::Fenced) {
        console.complain(format_args!("broker {id} is fenced: it gets no replicas, and its partitions stay"))?;
    }
    let mut movable = assignment.hosted.clone();
    movable.retain(|partition, _| !assignment.leaderless.contains(partition));
    if !assignment.leaderless.is_empty() {
        let leaderless = names(&assignment.leaderless);
        console
            .complain(format_args!("partitions without a leader are left out: {leaderless}; see `vltava doctor`"))?;
    }
    let moves = plan(&movable, &brokers);
    if arguments.dry_run {
        return arguments.common.show(&moves::report(&moves), console);
    }
    existing_throttles::announce_removal(&mut admin, &assignment, &throttle, console).await?;
    let execution = Execution::new(&arguments.common, throttle, moves, &assignment, arguments.at_a_time);
    execution.run(&mut admin, began, console).await?;
    elect_preferred_leaders(&mut admin, console).await?;
    existing_throttles::report_default(&mut admin, console).await?;
    Ok(console.complain("the rebalance is complete")?)
}

/// The brokers that lose replicas in reassignments without a throttle, which is how a drain moves them.
fn draining(assignment: &Assignment, throttle: &Throttle) -> BTreeSet<i32> {
    let others = assignment.hosted.iter().filter(|(partition, _)| !throttle.covers(partition));
    others.flat_map(|(_, hosted)| hosted.removing.iter().copied()).collect()
}

fn brokers(assignment: &Assignment, excluded: &BTreeSet<i32>) -> Vec<Broker> {
    let brokers = assignment.brokers.iter().map(|broker| Broker {
        id: broker.broker_id,
        rack: broker.rack.as_ref().map(ToString::to_string),
        state: match (broker.is_fenced, excluded.contains(&broker.broker_id)) {
            (true, _) => State::Fenced,
            (false, true) => State::Excluded,
            (false, false) => State::Live,
        },
    });
    brokers.collect()
}

/// A reassignment changes the preferred leader, but keeps a leader that is still a replica.
async fn elect_preferred_leaders(admin: &mut Admin, console: &mut Console<'_>) -> Outcome {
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
        console.complain(format_args!(
            "the preferred leader of {unavailable} partitions is not available; run `vltava elect preferred` later"
        ))?;
    }
    Ok(())
}
