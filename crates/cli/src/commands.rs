//! Vltava's own commands, such as `vltava topics list`. They print tables, JSON or YAML.

mod acls;
mod apply;
mod balancer;
mod brokers;
mod can_stop;
mod changing;
mod clients;
mod common;
mod configs;
mod consume;
mod doctor;
mod drain;
mod events;
mod expiry;
mod export;
mod features;
mod groups;
mod history;
mod listing;
mod mirror;
mod moves;
mod partitions;
mod perf;
mod produce;
pub mod profile;
mod purge;
mod queues;
mod quotas;
mod rebalance;
mod registry;
pub mod report;
pub mod republish;
mod reset;
mod restore;
mod schemas;
mod stall;
mod store;
mod streams;
mod topics;
mod transactions;
mod users;

use std::io;

use clap::Subcommand;
use vltava_admin::units;
pub use vltava_admin::units::quantity;

use crate::console::Console;
use crate::install_links::{self, InstallLinks};
use changing::{Changing, Guarded};
pub use common::Common;
use listing::Listing;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List, show, create, grow and delete topics.
    #[command(subcommand)]
    Topics(topics::Command),
    /// Write records.
    Produce(produce::Produce),
    /// Show records.
    Consume(consume::Consume),
    /// Delete a topic's records, or its oldest ones, and keep the topic.
    Purge(purge::Arguments),
    /// List, get, register, check and delete schemas.
    #[command(subcommand)]
    Schemas(schemas::Command),
    /// Measure how fast records are written and read.
    #[command(subcommand)]
    Perf(perf::Perf),
    /// List, describe, reset and delete consumer groups.
    #[command(subcommand)]
    Groups(groups::Command),
    /// Create, list and reset queues (share groups), and send their dead letters back.
    #[command(subcommand)]
    Queues(queues::Command),
    /// Reset a stream application, so that it processes its input again.
    #[command(subcommand)]
    Streams(streams::Command),
    /// List, describe and abort transactions.
    #[command(subcommand)]
    Transactions(transactions::Command),
    /// Describe, set and unset configs of topics, brokers and groups.
    #[command(subcommand)]
    Configs(configs::Command),
    /// List, create and delete SCRAM users.
    #[command(subcommand)]
    Users(users::Command),
    /// List, add, delete and explain ACLs.
    #[command(subcommand)]
    Acls(acls::Command),
    /// List, set and unset quotas of users and client ids.
    #[command(subcommand)]
    Quotas(quotas::Command),
    /// Make topics, configs, users, ACLs, quotas and schemas match a YAML file.
    Apply(apply::Arguments),
    /// Print the cluster's topics, configs, users, ACLs, quotas and schemas as a file for `apply`.
    Export(export::Arguments),
    /// Copy topics from Kafka or another Vltava with their offsets, and switch over.
    #[command(subcommand)]
    Mirror(mirror::Command),
    /// Bring another cluster's tiered topics and their groups' positions back from the object store.
    Restore(restore::Arguments),
    /// Let a backup or clone write to the object store again: in a new directory, or in the original's.
    #[command(subcommand)]
    Store(store::Command),
    /// Move partitions to other brokers.
    #[command(subcommand)]
    Reassign(partitions::ReassignCommand),
    /// Elect leaders of partitions.
    Elect(partitions::ElectArguments),
    /// Show feature levels, or finalize an upgrade.
    Features(features::Arguments),
    /// Show the metadata quorum.
    Quorum(brokers::QuorumArguments),
    /// List, drain or rebalance the brokers of a cluster, put them into maintenance, or ask whether they can stop.
    Brokers(brokers::BrokersArguments),
    /// Show, pause and resume the moves with which the cluster heals and balances itself.
    #[command(subcommand)]
    Balancer(balancer::Command),
    /// Examine the cluster, and list what is wrong or at risk with the commands that fix it.
    Doctor(doctor::Arguments),
    /// Show what has happened and why: elections, rebalances, changes and denials, from all nodes.
    Events(events::Arguments),
    /// Chart the past week's traffic, latency and lag, for the cluster, a broker, a topic, a group or the clients.
    History(history::Arguments),
    /// Show who uses the cluster or a topic, the noisiest client first.
    Clients(clients::Arguments),
    /// Show the log directories of brokers and the replicas in them.
    LogDirs(partitions::LogDirsArguments),
    /// Show the active producers of partitions.
    Producers(partitions::ProducersArguments),
    /// Show the first and the next offset of partitions.
    Offsets(partitions::OffsetsArguments),
    /// Create links with the names of Kafka's tools (kafka-topics.sh and so on) in a directory.
    InstallLinks(InstallLinks),
}

/// The result of a command. The error is printed for the user.
pub type Outcome = anyhow::Result<()>;

/// Runs a command and returns its exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    let outcome = match command {
        Command::Topics(command) => topics::run(command, console).await,
        Command::Produce(arguments) => produce::run(arguments, console).await,
        Command::Consume(arguments) => consume::run(arguments, console).await,
        Command::Purge(arguments) => purge::run(arguments, console).await,
        Command::Schemas(command) => schemas::run(command, console).await,
        Command::Perf(command) => perf::run(command, console).await,
        Command::Groups(command) => groups::run(command, console).await,
        Command::Queues(command) => queues::run(command, console).await,
        Command::Streams(command) => streams::run(command, console).await,
        Command::Transactions(command) => transactions::run(command, console).await,
        Command::Configs(command) => configs::run(command, console).await,
        Command::Users(command) => users::run(command, console).await,
        Command::Acls(command) => acls::run(command, console).await,
        Command::Quotas(command) => quotas::run(command, console).await,
        Command::Apply(arguments) => match Box::pin(apply::run(&arguments, console)).await {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Export(arguments) => Box::pin(export::run(arguments, console)).await,
        Command::Mirror(command) => mirror::run(command, console).await,
        Command::Restore(arguments) => restore::run(arguments, console).await,
        Command::Store(command) => store::run(command, console).await,
        Command::Reassign(command) => partitions::reassign(command, console).await,
        Command::Elect(arguments) => partitions::elect(arguments, console).await,
        Command::Features(arguments) => features::run(arguments, console).await,
        Command::Quorum(arguments) => brokers::quorum(arguments, console).await,
        Command::Brokers(arguments) => match brokers::brokers(arguments, console).await {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Balancer(command) => balancer::run(command, console).await,
        Command::Doctor(arguments) => match doctor::run(&arguments, console).await {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Events(arguments) => events::run(arguments, console).await,
        Command::History(arguments) => Box::pin(history::run(arguments, console)).await,
        Command::Clients(arguments) => clients::run(arguments, console).await,
        Command::LogDirs(arguments) => partitions::log_dirs(arguments, console).await,
        Command::Producers(arguments) => partitions::producers(arguments, console).await,
        Command::Offsets(arguments) => partitions::offsets(arguments, console).await,
        Command::InstallLinks(arguments) => install_links::run(&arguments, console),
    };
    exit_code(outcome, console)
}

/// Prints the error, if there is one.
fn exit_code(outcome: Outcome, console: &mut Console<'_>) -> u8 {
    match outcome {
        Ok(()) => 0,
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == io::ErrorKind::BrokenPipe) => 0,
        Err(error) => {
            for line in format!("{error:#}").lines() {
                let _ = console.complain(format_args!("vltava: {line}"));
            }
            1
        }
    }
}

/// `NAME=VALUE`.
fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err("write it NAME=VALUE".to_owned()),
    }
}

/// `NAME=VALUE` of a config or a quota, whose value may have a unit.
fn config(text: &str) -> Result<(String, String), String> {
    let (name, value) = pair(text)?;
    let value = units::config_value(&name, &value).map_err(|error| error.to_string())?;
    Ok((name, value))
}
