//! `vltava kubernetes`: the steps that the Helm chart runs in its hooks and its init containers, since the image may lack a shell.
//!
//! The chart of one release may run the image of a later one, so these commands must keep their flags.

mod api;
mod load_balancer;
mod rack;
mod scale_in;
mod scaling;

use vltava_cli::console::Console;

/// Every subcommand. New ones go here, because [`Command`] is exhaustive.
#[derive(clap::Subcommand)]
#[non_exhaustive]
pub enum Step {
    #[command(flatten)]
    Command(Command),
    /// Write the address of a Service's load balancer to a file, for advertised.listeners.
    LoadBalancer(load_balancer::Arguments),
}

#[derive(clap::Subcommand)]
pub enum Command {
    /// Before a StatefulSet is scaled: drain the brokers that it will lose, or fail if it needs them.
    BeforeScaling(scaling::Arguments),
    /// After a StatefulSet is scaled: unregister the brokers that it has lost.
    AfterScaling(scaling::Arguments),
    /// Write a label of a node to a file, for broker.rack.
    Rack(rack::Arguments),
}

/// Returns the exit code.
pub async fn run_step(step: Step, console: &mut Console<'_>) -> u8 {
    let outcome = match step {
        Step::Command(Command::BeforeScaling(arguments)) => scaling::before(&arguments, console).await,
        Step::Command(Command::AfterScaling(arguments)) => scaling::after(&arguments, console).await,
        Step::Command(Command::Rack(arguments)) => rack::run(&arguments, console).await,
        Step::LoadBalancer(arguments) => load_balancer::run(&arguments, console).await,
    };
    let Err(error) = outcome else { return 0 };
    let _ = console.complain(format_args!("vltava: {error:#}"));
    1
}

/// Returns the exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    run_step(Step::Command(command), console).await
}
