//! Commands for people: `vltava topics list` and its like. Results can be had as JSON or YAML too.

mod acls;
mod brokers;
mod configs;
mod consume;
mod drain;
mod features;
pub(crate) mod groups;
mod moves;
mod partitions;
mod perf;
mod produce;
mod quotas;
mod rebalance;
pub mod report;
pub(crate) mod streams;
mod topics;
mod transactions;
mod users;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use vltava_client::admin::{ByPartition, Partition};
use vltava_client::{Admin, AdminError, ApiError, ClientError, Settings};

use crate::connect::{self, Target, local_cluster};
use crate::console::Console;
use crate::install_links::{self, InstallLinks};
use report::{Format, Report};

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const DEFAULT_BOOTSTRAP_SERVER: &str = "localhost:9092";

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
    /// Show the log directories of brokers and what lies in them.
    LogDirs(partitions::LogDirsArguments),
    /// Show the producers that partitions remember.
    Producers(partitions::ProducersArguments),
    /// Show the first and the next offset of partitions.
    Offsets(partitions::OffsetsArguments),
    /// Make links by the names of Kafka's tools (kafka-topics.sh and so on) in a directory.
    InstallLinks(InstallLinks),
}

/// Where the cluster is, and how to show what it says.
#[derive(Debug, Args)]
pub struct Common {
    /// Brokers to begin with, host:port, separated by commas [default: those of --command-config, or localhost:9092].
    #[arg(short, long, env = "VLTAVA_BOOTSTRAP_SERVER", value_name = "HOST:PORT")]
    #[arg(alias = "broker-list")]
    bootstrap_server: Option<String>,
    /// A properties file with settings of the client, such as TLS and SASL [default: that of a `vltava cluster --secure`
    /// running in this directory].
    #[arg(long, env = "VLTAVA_COMMAND_CONFIG", value_name = "FILE")]
    command_config: Option<String>,
    /// Give up after so many seconds.
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    timeout: u64,
    /// How to show results.
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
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
        Command::LogDirs(arguments) => partitions::log_dirs(arguments, console).await,
        Command::Producers(arguments) => partitions::producers(arguments, console).await,
        Command::Offsets(arguments) => partitions::offsets(arguments, console).await,
        Command::InstallLinks(arguments) => install_links::run(&arguments, console),
    };
    match outcome {
        Ok(()) => 0,
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == io::ErrorKind::BrokenPipe) => 0,
        Err(error) => {
            let _ = console.complain(format_args!("vltava: {error:#}"));
            1
        }
    }
}

impl Common {
    async fn admin(&self) -> anyhow::Result<Admin> {
        self.admin_with(&[]).await
    }

    /// A client that has reached the cluster, with these `NAME=VALUE` pairs among its settings.
    async fn admin_with(&self, pairs: &[String]) -> anyhow::Result<Admin> {
        let mut settings = self.settings(pairs)?;
        settings.insert("default.api.timeout.ms".to_owned(), (self.timeout.saturating_mul(1000)).to_string());
        let mut target = Target::from_settings(&settings[BOOTSTRAP_SERVERS], &settings)?;
        target.options.connect_timeout = target.options.connect_timeout.min(Duration::from_secs(3));
        let mut admin = target.client();
        // A broker that is starting is waited for a moment; people do not want to wait for one that is not there.
        let mut reached = admin.reach_within(target.limit.min(Duration::from_secs(3))).await;
        if target.is_secured() && matches!(reached, Err(ClientError::TimedOut)) {
            // A login can take longer: brokers delay failures, and tokens come from another server.
            reached = admin.reach(|_| ()).await;
        }
        reached.map_err(|error| anyhow::anyhow!(target.explain(&error)))?;
        Ok(admin)
    }

    /// Settings of a producer or consumer: those of the file, then these `NAME=VALUE` pairs.
    fn client_settings(&self, pairs: &[String]) -> anyhow::Result<Settings> {
        Ok(self.settings(pairs)?.into_iter().collect())
    }

    /// The settings of the file, then `--bootstrap-server`, then the pairs. They always have `bootstrap.servers`.
    fn settings(&self, pairs: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
        let mut settings = self.config_file().as_deref().map(connect::read_settings).transpose()?.unwrap_or_default();
        let bootstrap = self.bootstrap_server.clone().or_else(|| settings.remove(BOOTSTRAP_SERVERS));
        settings.insert(BOOTSTRAP_SERVERS.to_owned(), bootstrap.unwrap_or_else(|| DEFAULT_BOOTSTRAP_SERVER.to_owned()));
        for pair in pairs {
            let (name, value) = pair.split_once('=').with_context(|| format!("{pair:?} is not written NAME=VALUE"))?;
            settings.insert(name.to_owned(), value.to_owned());
        }
        Ok(settings)
    }

    fn config_file(&self) -> Option<String> {
        let named = self.command_config.clone().filter(|file| !file.is_empty());
        named.or_else(|| local_cluster::client_properties(self.bootstrap_server.as_deref()))
    }

    fn show(&self, report: &Report, console: &mut Console<'_>) -> Outcome {
        let text = report.show(self.output, console.colours);
        Ok(console.text(text)?)
    }
}

/// An error with what was wanted.
fn cannot(what: impl std::fmt::Display) -> impl FnOnce(AdminError) -> anyhow::Error {
    move |error| anyhow::anyhow!("cannot {what}: {error}")
}

/// All partitions of these topics, or of all topics if none is named.
async fn partitions(admin: &mut Admin, topics: &[String]) -> anyhow::Result<Vec<Partition>> {
    let wanted = (!topics.is_empty()).then_some(topics);
    let mut partitions = vec![];
    for topic in admin.topics(wanted).await.map_err(cannot("list topics"))? {
        let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
        ApiError::check(topic.error_code, None).map_err(|error| cannot(format!("look up {name}"))(error.into()))?;
        partitions.extend(topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index)));
    }
    partitions.sort();
    Ok(partitions)
}

/// All outcomes, or the first failure.
fn all<T>(outcomes: ByPartition<T>) -> anyhow::Result<BTreeMap<Partition, T>> {
    let each = outcomes.into_iter().map(|((topic, index), outcome)| match outcome {
        Ok(value) => Ok(((topic, index), value)),
        Err(error) => Err(anyhow::anyhow!("{topic}-{index}: {error}")),
    });
    each.collect()
}

/// `NAME=VALUE`.
fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err("write it NAME=VALUE".to_owned()),
    }
}
