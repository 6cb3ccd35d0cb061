//! The parts of Confluent's `cub` and `dub` with which compose files wait for other services.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use vltava_cli::bootstrap::probe;
use vltava_cli::settings_file;
use vltava_client::{Security, Settings};
use vltava_types::HostPort;

use vltava_cli::bootstrap::ready;

const RETRY_BACKOFF: Duration = Duration::from_millis(250);

#[derive(Subcommand)]
#[allow(clippy::enum_variant_names, reason = "these are Confluent's names")]
pub enum Cub {
    /// Wait until the cluster has this many brokers.
    KafkaReady {
        expected_brokers: usize,
        seconds: u32,
        /// The brokers to ask [default: bootstrap.servers of --config].
        #[arg(short = 'b', long = "bootstrap_broker_list", value_name = "HOST:PORT")]
        bootstrap: Option<String>,
        /// A properties file with the client's TLS and SASL settings.
        #[arg(short, long, value_name = "FILE")]
        config: Option<String>,
        #[arg(short, long, value_name = "PROTOCOL")]
        security_protocol: Option<String>,
        #[arg(short = 'z', long = "zookeeper_connect", hide = true)]
        zookeeper: Option<String>,
    },
    /// Wait until a schema registry answers over HTTP.
    SrReady(Service),
    /// Wait until a Connect worker answers over HTTP.
    ConnectReady(Service),
}

#[derive(Subcommand)]
pub enum Dub {
    /// Wait until a port accepts connections.
    Wait(Service),
    /// Fail unless a variable is set.
    Ensure { name: String },
}

#[derive(Args)]
pub struct Service {
    host: String,
    port: u16,
    seconds: u32,
}

pub async fn cub(command: Cub) -> anyhow::Result<()> {
    match command {
        Cub::KafkaReady { expected_brokers, seconds, bootstrap, config, security_protocol, zookeeper } => {
            let file = config.map(|file| settings_file::read_settings(&file)).transpose()?;
            let mut settings: Settings = file.into_iter().flatten().collect();
            if let Some(protocol) = security_protocol {
                settings.set_default("security.protocol", protocol);
            }
            let Some(bootstrap) = bootstrap.or_else(|| settings.take("bootstrap.servers")) else {
                let instead = if zookeeper.is_some() { " instead of ZooKeeper's" } else { "" };
                bail!("give the address of a broker with -b{instead}");
            };
            let security = Security::from_settings(&mut settings)?;
            retry(seconds, async || {
                let found = ready::live_brokers(&bootstrap, &security).await;
                let found = found.with_context(|| format!("no broker answers at {bootstrap}"))?;
                ensure!(found >= expected_brokers, "expected {expected_brokers} brokers, but found only {found}");
                Ok(())
            })
            .await
        }
        Cub::SrReady(service) => retry(service.seconds, async || service.get("/config")).await,
        Cub::ConnectReady(service) => retry(service.seconds, async || service.get("/connectors")).await,
    }
}

pub async fn dub(command: Dub) -> anyhow::Result<()> {
    match command {
        Dub::Wait(Service { host, port, seconds }) => {
            let address = HostPort::join(&host, port);
            retry(seconds, async || {
                ensure!(probe::accepts_connections(&address), "nothing listens at {address}");
                Ok(())
            })
            .await
        }
        Dub::Ensure { name } => {
            ensure!(std::env::var_os(&name).is_some_and(|value| !value.is_empty()), "{name} is required");
            Ok(())
        }
    }
}

impl Service {
    fn get(&self, path: &str) -> anyhow::Result<()> {
        probe::get(&HostPort::join(&self.host, self.port), path).map(drop)
    }
}

async fn retry(seconds: u32, attempt: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(seconds.into());
    while let Err(error) = attempt().await {
        if deadline <= tokio::time::Instant::now() {
            return Err(anyhow!("not ready after {seconds} seconds: {error:#}"));
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    Ok(())
}
