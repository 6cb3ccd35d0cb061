//! `vltava brokers drain`: moves all replicas off brokers that are being removed, and reports when they can be stopped.

use clap::Args;
use tokio::time::Instant;
use vltava_admin::moves::drain::Drain;
use vltava_admin::moves::{Assignment, Execution};

use super::moves::{execute, limits, report};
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
    let began = Instant::now();
    let leaving = arguments.brokers.iter().copied().collect();
    let drain = Drain(&leaving);
    let mut admin = arguments.common.admin(console).await?;
    let assignment = Assignment::read(&mut admin).await?;
    assignment.check_registered(&leaving)?;
    // Plan first, so that an impossible drain fails before anything moves.
    let moves = drain.plan(&assignment)?;
    if arguments.dry_run {
        return arguments.common.show(&report(&moves), console);
    }
    let limits = limits(&arguments.common, arguments.at_a_time, began);
    execute(Execution::new(drain, moves, &assignment, limits), &mut admin, console).await?;
    drain.finish(&mut admin, console).await
}
