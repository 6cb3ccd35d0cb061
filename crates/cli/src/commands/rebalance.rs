//! `vltava brokers rebalance`: spreads bytes, replicas and preferred leaders evenly over the live brokers.

use clap::Args;
use tokio::time::Instant;
use vltava_admin::balancer::{Client, Goal, messages};
use vltava_admin::moves::rebalance::Rebalance;
use vltava_admin::units::Unit;

use super::{Common, Outcome, moves};
use crate::console::Console;

const COMPLETE: &str = "the rebalance is complete";

#[derive(Debug, Args)]
pub struct RebalanceArguments {
    #[command(flatten)]
    common: Common,
    /// Only show what would be moved, and where to.
    #[arg(long)]
    dry_run: bool,
    /// The bytes per second that each broker may send to new replicas, such as 100MB.
    #[arg(long, default_value_t = 50 << 20, value_name = "BYTES")]
    #[arg(value_parser = super::quantity::<i64>(Unit::BytesPerSecond, 1))]
    throttle: i64,
    /// How many partitions are moved at a time.
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    at_a_time: u16,
    /// Brokers that neither gain nor lose replicas in this rebalance.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    exclude: Vec<i32>,
}

pub async fn run(arguments: RebalanceArguments, console: &mut Console<'_>) -> Outcome {
    let RebalanceArguments { common, dry_run, throttle, at_a_time, exclude } = arguments;
    let began = Instant::now();
    let mut client = Client::new(common.admin(console).await?);
    let limits = moves::limits(&common, at_a_time, began);
    let excluded = exclude.clone();
    let bytes_per_second = throttle.unsigned_abs();
    let goal = Goal::Rebalance(messages::Rebalance { excluded, bytes_per_second, max_moves: at_a_time });
    if let Some(mut task) = moves::plan_in_controller(&mut client, goal, limits, dry_run, console).await? {
        if dry_run {
            return common.show(&moves::report(&task.moves), console);
        }
        moves::execute(&mut task, &mut client, console).await?;
        let caveat = if task.finish(&mut client, console).await? { "" } else { ", as far as the cluster allows" };
        return Ok(console.complain(format_args!("{COMPLETE}{caveat}"))?);
    }
    let admin = client.admin();
    let rebalance = Rebalance::plan(admin, &exclude, throttle, console).await?;
    if dry_run {
        return common.show(&moves::report(&rebalance.moves), console);
    }
    moves::execute(&mut rebalance.begin(admin, limits, console).await?, admin, console).await?;
    Rebalance::finish(admin, console).await?;
    Ok(console.complain(COMPLETE)?)
}
