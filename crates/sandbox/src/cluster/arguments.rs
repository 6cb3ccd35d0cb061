//! The options of `vltava cluster`.

use std::net::IpAddr;
use std::path::PathBuf;

use vltava_admin::units::{Unit, quantity};
use vltava_cli::bootstrap::local_cluster;
use vltava_server::logging::Rotation;

use super::MAX_BROKERS;

#[derive(clap::Args)]
pub struct ClusterArguments {
    /// How many brokers to run. Each votes in the metadata quorum.
    #[arg(long, default_value_t = local_cluster::DEFAULT_BROKERS)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_BROKERS)))]
    pub(crate) brokers: u16,
    /// The directory for data and logs. A cluster that is restarted on the same directory keeps its data.
    #[arg(long, default_value = local_cluster::DEFAULT_DATA_DIR)]
    pub(crate) data_dir: PathBuf,
    /// The first broker's port. The others follow, and after them the ports that brokers use among themselves.
    #[arg(long, default_value_t = local_cluster::DEFAULT_BASE_PORT)]
    pub(crate) base_port: u16,
    /// The first broker's schema registry port. Each further broker's is 100 higher. 0 turns the registry off.
    #[arg(long, default_value_t = 8081, value_name = "PORT")]
    pub(crate) schema_registry_port: u16,
    /// The address that brokers listen on and are reached at.
    #[arg(long, default_value = "127.0.0.1")]
    pub(crate) host: IpAddr,
    /// Set one property on every broker. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub(crate) overrides: Vec<String>,
    /// How long to wait for all brokers to be ready.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    #[arg(value_parser = quantity::<u64>(Unit::SECONDS, 0))]
    pub(crate) start_timeout: u64,
    /// Require TLS, SCRAM logins and ACLs. Makes certificates, the user `admin` and its `client.properties`.
    #[arg(long)]
    pub(crate) secure: bool,
    /// For tests: take free ports and a new directory, and leave nothing behind. It also ends when its parent does.
    #[arg(long, conflicts_with_all = ["data_dir", "base_port", "schema_registry_port"])]
    pub(crate) temporary: bool,
    /// Read commands from standard input until its end: kill ID, pause ID, resume ID, restart ID, leader TOPIC PARTITION,
    /// create TOPIC PARTITIONS, recover, logs.
    ///
    /// All output is JSON, one line for each command.
    #[arg(long, requires = "temporary", conflicts_with_all = ["data_dir", "base_port", "schema_registry_port"])]
    pub(crate) control: bool,
    /// Apply this file, as `vltava apply` does, before the cluster counts as ready.
    #[arg(long, value_name = "FILE")]
    pub(crate) apply: Option<PathBuf>,
    /// What to print once the cluster is ready.
    #[arg(short, long, value_enum, default_value_t = ClusterOutput::Text)]
    pub(crate) output: ClusterOutput,
    #[command(flatten)]
    pub(crate) rotation: Rotation,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ClusterOutput {
    /// The line bootstrap.servers=...
    Text,
    /// One line with all addresses and paths.
    Json,
}
