//! The cluster that a demo starts for itself, and removes afterwards.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use tokio::time::Instant;
use vltava_cli::bootstrap::local_cluster::broker_directory;
use vltava_console::{Access, Config, Console};
use vltava_host::{fs, net, random, task};

use super::{BROKERS, STEP_TIMEOUT};
use crate::cluster::ClusterArguments;
use crate::cluster::{self, Broker, Plan};
use vltava_server::logging::Rotation;
use vltava_server::signals::Signals;

#[derive(Args)]
pub struct SandboxArguments {
    /// Keep the brokers' data and logs, and say where they are.
    #[arg(long)]
    keep: bool,
    /// Where data and logs go; a temporary directory if not given.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// The first of nine consecutive ports, or 18 for self-healing; free ones are chosen if not given.
    #[arg(long)]
    base_port: Option<u16>,
}

#[derive(Clone, Copy)]
pub struct Size {
    /// The brokers that form the cluster. All of them vote.
    pub brokers: u16,
    /// The brokers that the demo can add.
    pub spares: u16,
}

/// A running cluster.
pub struct Sandbox {
    pub bootstrap: String,
    brokers: Vec<Broker>,
    spares: std::vec::IntoIter<Plan>,
    data_dir: PathBuf,
}

impl Sandbox {
    /// Kills a broker with SIGKILL, and deletes its data.
    pub async fn destroy_broker(&mut self, id: i32) -> anyhow::Result<()> {
        let broker = self.brokers.iter_mut().find(|it| i32::from(it.node_id()) == id).context("unknown broker")?;
        broker.kill().await?;
        let directory = broker_directory(&self.data_dir, broker.node_id().into());
        fs::remove_dir_all(&directory).with_context(|| format!("cannot delete {}", directory.display()))
    }

    /// Starts a spare broker, and returns its id.
    pub async fn add_broker(&mut self) -> anyhow::Result<i32> {
        let broker = Broker::start(self.spares.next().context("no spare broker is left")?).await?;
        let id = broker.node_id().into();
        self.brokers.push(broker);
        Ok(id)
    }
}

/// Calls `demo` with three brokers and their bootstrap servers once all are ready. A signal cancels it.
pub fn run(
    arguments: &SandboxArguments,
    overrides: &[&str],
    demo: impl AsyncFnOnce(&mut [Broker], &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    run_sized(arguments, Size { brokers: BROKERS, spares: 0 }, overrides, async |sandbox| {
        demo(&mut sandbox.brokers, &sandbox.bootstrap).await
    })
}

/// As [`run`], for any size.
pub fn run_sized(
    arguments: &SandboxArguments,
    size: Size,
    overrides: &[&str],
    demo: impl AsyncFnOnce(&mut Sandbox) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let is_temporary = arguments.data_dir.is_none();
    let data_dir = arguments
        .data_dir
        .clone()
        .unwrap_or_else(|| std::env::temp_dir().join(format!("vltava-demo-{:016x}", random::u64())));
    ensure!(
        fs::read_dir(&data_dir).is_ok_and(|mut entries| entries.next().is_none()) || !data_dir.exists(),
        "{} is not empty: the demo writes a cluster of its own there",
        data_dir.display()
    );
    // Use one thread, because the kernel sends the parent-death signal when the thread that started the child exits.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(run_in(&data_dir, arguments, size, overrides, demo));
    if arguments.keep || (outcome.is_err() && !is_temporary) {
        println!("data and logs are kept in {}", data_dir.display());
    } else if is_temporary {
        let _ = fs::remove_dir_all(&data_dir);
    }
    outcome
}

async fn run_in(
    data_dir: &Path,
    arguments: &SandboxArguments,
    size: Size,
    overrides: &[&str],
    demo: impl AsyncFnOnce(&mut Sandbox) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let count = size.brokers + size.spares;
    let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let reservation = cluster::ports::reserve(host, 3 * count)?;
    let mut cluster = ClusterArguments {
        brokers: count,
        schema_registry_port: 0,
        data_dir: data_dir.to_owned(),
        base_port: arguments.base_port.unwrap_or(reservation.first),
        host,
        overrides: overrides.iter().map(ToString::to_string).collect(),
        start_timeout: STEP_TIMEOUT.as_secs(),
        secure: false,
        temporary: false,
        control: false,
        apply: None,
        output: crate::cluster::ClusterOutput::Text,
        rotation: Rotation::DEFAULT,
    };
    if size.spares > 0 {
        cluster.overrides.extend(first_voters(&cluster, size.brokers));
    }
    let mut plans = cluster::plan(&cluster, None)?.into_iter();
    cluster::ports::check(&cluster).await?;
    println!("starting {} brokers in {}", size.brokers, data_dir.display());
    let mut brokers = Vec::new();
    for plan in plans.by_ref().take(size.brokers.into()) {
        brokers.push(Broker::start(plan).await?);
    }
    let mut sandbox =
        Sandbox { bootstrap: cluster::bootstrap(&brokers), brokers, spares: plans, data_dir: data_dir.to_owned() };
    let work = async {
        cluster::wait_until_ready(
            &mut sandbox.brokers,
            &vltava_client::Security::default(),
            Instant::now() + STEP_TIMEOUT,
        )
        .await?;
        // This process serves the console, since any broker may be killed.
        let socket = net::bind("127.0.0.1", 0).await?;
        println!("console at http://{}/", socket.local_addr()?);
        task::spawn(Console::new(Config::new(Ok(Access::plaintext(&sandbox.bootstrap)))).serve(socket));
        demo(&mut sandbox).await
    };
    let outcome = tokio::select! {
        biased;
        signal = signals.next() => Err(anyhow::anyhow!("interrupted by {signal}")),
        outcome = work => outcome,
    };
    // A frozen broker would not act on SIGTERM.
    for broker in sandbox.brokers.iter_mut().filter(|broker| broker.is_paused()) {
        broker.set_paused(false);
    }
    cluster::stop(&mut sandbox.brokers, &mut signals).await;
    outcome
}

/// The overrides with which the first `count` brokers form the quorum, and the others can join it later.
fn first_voters(cluster: &ClusterArguments, count: u16) -> [String; 2] {
    // The quorum's ports follow the clients'. `cluster::plan` checks their range.
    let first_port = u32::from(cluster.base_port) + u32::from(cluster.brokers);
    let servers = (first_port..).take(count.into()).map(|port| format!("{}:{port}", cluster.host));
    let servers = Vec::from_iter(servers).join(",");
    ["controller.quorum.voters=".to_owned(), format!("controller.quorum.bootstrap.servers={servers}")]
}
