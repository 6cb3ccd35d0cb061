//! `vltava brokers rebalance`: spreads replicas and preferred leaders evenly over the live brokers.

use clap::Args;
use tokio::time::Instant;
use vltava_admin::moves::rebalance::Rebalance;

use super::{Common, Outcome, moves};
use crate::console::Console;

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
    let rebalance = Rebalance::plan(&mut admin, &arguments.exclude, arguments.throttle, console).await?;
    if arguments.dry_run {
        return arguments.common.show(&moves::report(&rebalance.moves), console);
    }
    let limits = moves::limits(&arguments.common, arguments.at_a_time, began);
    moves::execute(rebalance.begin(&mut admin, limits, console).await?, &mut admin, console).await?;
    Rebalance::finish(&mut admin, console).await?;
    Ok(console.complain("the rebalance is complete")?)
}
