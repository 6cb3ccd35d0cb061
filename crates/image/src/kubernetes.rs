//! `vltava kubernetes`: the steps that the Helm chart runs in its hooks and its init containers, since the image may lack a shell.
//!
//! The chart of one release may run the image of a later one, so these commands must keep their flags.

mod api;
mod load_balancer;
mod rack;
mod scale_in;
mod scaling;

use vltava_cli::console::Console;

#[derive(clap::Subcommand)]
#[non_exhaustive]
pub enum Command {
    /// Before a StatefulSet is scaled: drain the brokers that it will lose, or fail if it needs them.
    BeforeScaling(scaling::Arguments),
    /// After a StatefulSet is scaled: unregister the brokers that it has lost.
    AfterScaling(scaling::Arguments),
    /// Write a label of a node to a file, for broker.rack.
    Rack(rack::Arguments),
    /// Write the address of a Service's load balancer to a file, for advertised.listeners.
    LoadBalancer(load_balancer::Arguments),
}

/// Returns the exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    let outcome = match command {
        Command::BeforeScaling(arguments) => scaling::before(&arguments, console).await,
        Command::AfterScaling(arguments) => scaling::after(&arguments, console).await,
        Command::Rack(arguments) => rack::run(&arguments, console).await,
        Command::LoadBalancer(arguments) => load_balancer::run(&arguments, console).await,
    };
    let Err(error) = outcome else { return 0 };
    let _ = console.complain(format_args!("vltava: {error:#}"));
    1
}
