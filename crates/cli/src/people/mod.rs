//! Commands for people: `vltava topics list` and its like. Results can be had as JSON or YAML too.

mod acls;
mod brokers;
mod common;
mod configs;
mod consume;
mod doctor;
mod drain;
mod failures;
mod features;
mod groups;
mod moves;
mod partitions;
mod perf;
pub(crate) mod place;
mod probe;
mod produce;
mod quotas;
mod rebalance;
pub mod report;
mod stall;
pub(crate) mod streams;
mod topics;
mod transactions;
mod users;

use std::collections::BTreeMap;
use std::io;

use clap::Subcommand;
use vltava_client::admin::{ByPartition, Partition};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::console::Console;
use crate::install_links::{self, InstallLinks};
pub use common::Common;
use failures::Failures;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List, describe, create, grow and delete topics.
    #[command(subcommand)]
    Topics(topics::Command),
    /// Write records.
    Produce(produce::Produce),
    /// Show records.
    Consume(consume::Consume),
    /// Measure how fast records are written and read.
    #[command(subcommand)]
    Perf(perf::Perf),
    /// List, describe, reset and delete consumer groups.
    #[command(subcommand)]
    Groups(groups::Command),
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
    /// Move partitions to other brokers.
    #[command(subcommand)]
    Reassign(partitions::ReassignCommand),
    /// Elect leaders of partitions.
    Elect(partitions::ElectArguments),
    /// Show feature levels, or finalize an upgrade.
    Features(features::Arguments),
    /// Show the metadata quorum.
    Quorum(brokers::QuorumArguments),
    /// List, drain or rebalance the brokers of a cluster.
    Brokers(brokers::BrokersArguments),
    /// Examine the cluster, and list what is wrong or at risk with the commands that fix it.
    Doctor(doctor::Arguments),
    /// Show the log directories of brokers and what lies in them.
    LogDirs(partitions::LogDirsArguments),
    /// Show the producers that partitions remember.
    Producers(partitions::ProducersArguments),
    /// Show the first and the next offset of partitions.
    Offsets(partitions::OffsetsArguments),
    /// Make links by the names of Kafka's tools (kafka-topics.sh and so on) in a directory.
    InstallLinks(InstallLinks),
}

/// Why a command failed, for people.
pub type Outcome = anyhow::Result<()>;

/// Runs a command to its exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    let outcome = match command {
        Command::Topics(command) => topics::run(command, console).await,
        Command::Produce(arguments) => produce::run(arguments, console).await,
        Command::Consume(arguments) => consume::run(arguments, console).await,
        Command::Perf(command) => perf::run(command, console).await,
        Command::Groups(command) => groups::run(command, console).await,
        Command::Streams(command) => streams::run(command, console).await,
        Command::Transactions(command) => transactions::run(command, console).await,
        Command::Configs(command) => configs::run(command, console).await,
        Command::Users(command) => users::run(command, console).await,
        Command::Acls(command) => acls::run(command, console).await,
        Command::Quotas(command) => quotas::run(command, console).await,
        Command::Reassign(command) => partitions::reassign(command, console).await,
        Command::Elect(arguments) => partitions::elect(arguments, console).await,
        Command::Features(arguments) => features::run(arguments, console).await,
        Command::Quorum(arguments) => brokers::quorum(arguments, console).await,
        Command::Brokers(arguments) => brokers::brokers(arguments, console).await,
        Command::Doctor(arguments) => match doctor::run(&arguments, console).await {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::LogDirs(arguments) => partitions::log_dirs(arguments, console).await,
        Command::Producers(arguments) => partitions::producers(arguments, console).await,
        Command::Offsets(arguments) => partitions::offsets(arguments, console).await,
        Command::InstallLinks(arguments) => install_links::run(&arguments, console),
    };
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

/// An error with what was wanted.
fn cannot(what: impl std::fmt::Display) -> impl FnOnce(AdminError) -> anyhow::Error {
    move |error| anyhow::anyhow!("cannot {what}: {error}")
}

/// These topics, or all if none is named. Those that cannot be looked up are added to `failures`.
async fn find_topics(
    admin: &mut Admin,
    names: &[String],
    failures: &mut Failures,
) -> anyhow::Result<Vec<MetadataResponseTopic>> {
    let mut topics = admin.topics((!names.is_empty()).then_some(names)).await.map_err(cannot("list topics"))?;
    topics.retain(|topic| failures.check(topic_name(topic), ApiError::check(topic.error_code, None)).is_some());
    Ok(topics)
}

fn topic_name(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// The partitions of these topics in order, each with whether it has a leader.
fn partitions_of(topics: &[MetadataResponseTopic]) -> BTreeMap<Partition, bool> {
    let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)));
    partitions.map(|(topic, p)| ((topic_name(topic).to_owned(), p.partition_index), p.leader_id >= 0)).collect()
}

/// All partitions of these topics, or of all topics if none is named. The error names every topic that is missing.
async fn partitions(admin: &mut Admin, topics: &[String]) -> anyhow::Result<Vec<Partition>> {
    let mut failures = Failures::to("look up");
    let topics = find_topics(admin, topics, &mut failures).await?;
    failures.finish()?;
    Ok(partitions_of(&topics).into_keys().collect())
}

/// All outcomes, or an error that names every failure.
fn all<T>(outcomes: ByPartition<T>) -> anyhow::Result<BTreeMap<Partition, T>> {
    let mut failures = Failures::to("look up");
    let values = outcomes.into_iter().filter_map(|(partition, outcome)| {
        failures.check(moves::name(&partition), outcome).map(|value| (partition, value))
    });
    let values = values.collect();
    failures.finish().map(|()| values)
}

/// `NAME=VALUE`.
fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err("write it NAME=VALUE".to_owned()),
    }
}
