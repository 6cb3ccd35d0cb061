//! The cluster that a demo starts for itself, and removes afterwards.

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use tokio::time::Instant;
use vltava_console::{Access, Config, Console};
use vltava_host::{fs, net, random, task};

use super::{BROKERS, STEP_TIMEOUT};
use crate::ClusterArguments;
use crate::cluster::{self, Broker};
use crate::logging::Rotation;
use crate::signals::Signals;

#[derive(Args)]
pub struct SandboxArguments {
    /// Keep the brokers' data and logs, and say where they are.
    #[arg(long)]
    keep: bool,
    /// Where data and logs go; a temporary directory if not given.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// The first of nine consecutive ports; free ones are chosen if not given.
    #[arg(long)]
    base_port: Option<u16>,
}

/// Calls `demo` with the brokers and their bootstrap servers once all are ready. A signal cancels it.
pub fn run(
    arguments: &SandboxArguments,
    overrides: &[&str],
    demo: impl AsyncFnOnce(&mut [Broker], &str) -> anyhow::Result<()>,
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
    let outcome = runtime.block_on(run_in(&data_dir, arguments, overrides, demo));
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
    overrides: &[&str],
    demo: impl AsyncFnOnce(&mut [Broker], &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let cluster = ClusterArguments {
        brokers: BROKERS,
        schema_registry_port: 0,
        data_dir: data_dir.to_owned(),
        base_port: match arguments.base_port {
            Some(port) => port,
            None => free_ports(3 * BROKERS).context("cannot find nine consecutive free ports")?,
        },
        host: IpAddr::V4(Ipv4Addr::LOCALHOST),
        overrides: overrides.iter().map(ToString::to_string).collect(),
        start_timeout: STEP_TIMEOUT.as_secs(),
        secure: false,
        rotation: Rotation::DEFAULT,
    };
    let plans = cluster::plan(&cluster, None)?;
    cluster::check_ports(&cluster).await?;
    println!("starting {BROKERS} brokers in {}", data_dir.display());
    let mut brokers = Vec::new();
    for plan in plans {
        brokers.push(Broker::start(plan).await?);
    }
    let work = async {
        let bootstrap = cluster::bootstrap(&cluster, &brokers);
        cluster::wait_until_ready(
            &mut brokers,
            &bootstrap,
            &vltava_client::Security::default(),
            Instant::now() + STEP_TIMEOUT,
        )
        .await?;
        // This process serves the console, since any broker may be killed.
        let socket = net::bind("127.0.0.1", 0).await?;
        println!("console at http://{}/", socket.local_addr()?);
        task::spawn(Console::new(Config::new(Ok(Access::plaintext(&bootstrap.join(","))))).serve(socket));
        demo(&mut brokers, &bootstrap.join(",")).await
    };
    let outcome = tokio::select! {
        biased;
        signal = signals.next() => Err(anyhow::anyhow!("interrupted by {signal}")),
        outcome = work => outcome,
    };
    cluster::stop(&mut brokers, &mut signals).await;
    outcome
}

/// The first of `count` consecutive free ports, below the ephemeral port range.
fn free_ports(count: u16) -> Option<u16> {
    let begin = 20_000 + (random::u64() % 10_000) as u16;
    (begin..32_000)
        .step_by(usize::from(count))
        .find(|port| (*port..*port + count).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()))
}
