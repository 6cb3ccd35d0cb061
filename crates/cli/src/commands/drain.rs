//! `vltava brokers drain`: moves all replicas off brokers that are being removed, and reports when they can be stopped.

use std::collections::BTreeSet;

use clap::Args;
use tokio::time::Instant;
use vltava_admin::balancer::{Client, Goal};
use vltava_admin::moves::drain::Drain;
use vltava_admin::moves::{Assignment, Execution};

use super::moves::{execute, limits, plan_in_controller, report};
use super::{Common, Outcome};
use crate::console::Console;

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

pub async fn run(arguments: DrainArguments, console: &mut Console<'_>) -> Outcome {
    let DrainArguments { common, brokers, dry_run, at_a_time } = arguments;
    let began = Instant::now();
    let leaving = BTreeSet::from_iter(brokers);
    let mut client = Client::new(common.admin(console).await?);
    let limits = limits(&common, at_a_time, began);
    // Plan first, so that an impossible drain fails before anything changes.
    if let Some(mut task) =
        plan_in_controller(&mut client, Goal::Drain(leaving.clone()), limits, dry_run, console).await?
    {
        if dry_run {
            return common.show(&report(&task.moves), console);
        }
        execute(&mut task, &mut client, console).await?;
        return task.finish(&mut client, console).await.map(drop);
    }
    let admin = client.admin();
    let assignment = Assignment::read(admin).await?;
    let drain = Drain::new(admin, &assignment, leaving).await?;
    let moves = drain.plan(&assignment)?;
    if dry_run {
        return common.show(&report(&moves), console);
    }
    execute(&mut Execution::new(&drain, moves, &assignment, limits), admin, console).await?;
    drain.finish(admin, console).await
}
