//! `vltava brokers drain`: moves everything away from brokers that are to go, and says when they can.
//!
//! Nothing is remembered between two runs: each look at the cluster tells what is still there and what is on its way, so
//! that a drain that was broken off is gone on with by typing it again.

mod plan;

use std::collections::BTreeSet;

use clap::Args;
use vltava_client::Admin;

use super::moves::{Assignment, POLL_INTERVAL, begin, report};
use super::{Common, Outcome, cannot};
use crate::console::Console;
use crate::progress::Progress;
use plan::{Target, plan};

#[derive(Debug, Args)]
pub struct DrainArguments {
    #[command(flatten)]
    common: Common,
    /// The brokers that are to go.
    #[arg(required = true)]
    brokers: Vec<i32>,
    /// Only show what would be moved, and where to.
    #[arg(long)]
    dry_run: bool,
    /// How many partitions are moved at a time.
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    at_a_time: u16,
}

pub async fn run(arguments: DrainArguments, console: &mut Console<'_>) -> Outcome {
    let leaving: BTreeSet<i32> = arguments.brokers.iter().copied().collect();
    let mut admin = arguments.common.admin().await?;
    let mut assignment = Assignment::read(&mut admin).await?;
    assignment.check_registered(&leaving)?;
    if arguments.dry_run {
        return arguments
            .common
            .show(&report(&plan(&assignment.hosted, &leaving, &targets(&assignment, &leaving))?), console);
    }
    let mut progress: Option<Progress> = None;
    loop {
        // Refuses before anything is moved; later, topics may have been created on the brokers meanwhile.
        let moves = plan(&assignment.hosted, &leaving, &targets(&assignment, &leaving))?;
        let under_way = assignment.hosted.values().filter(|hosted| hosted.is_leaving(&leaving)).count();
        let left = moves.len() + under_way;
        let progress = progress.get_or_insert_with(|| Progress::new("partitions moved", left as u64));
        progress.show_left(left as u64, console)?;
        if left == 0 {
            break;
        }
        let free = usize::from(arguments.at_a_time).saturating_sub(under_way);
        begin(&mut admin, moves.into_iter().take(free)).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
        assignment = Assignment::read(&mut admin).await?;
    }
    if let Some(progress) = progress {
        progress.finish(console)?;
    }
    let ids = leaving.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    console.complain(format_args!("no replica is left on {ids}"))?;
    tell_what_is_next(&mut admin, &leaving, console).await
}

/// A drained broker may still vote, and new topics may still be put on it.
async fn tell_what_is_next(admin: &mut Admin, leaving: &BTreeSet<i32>, console: &mut Console<'_>) -> Outcome {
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
