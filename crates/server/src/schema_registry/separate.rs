//! `vltava schema-registry`: a registry in a process of its own, which is a client of the cluster (ADR 15).

mod config;
mod host;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tracing::{info, warn};
use vltava_host::task;
use vltava_registry::{Host as _, Listener, LogError, Registry};

use crate::logging;
use crate::signals::Signals;
use config::Config;
pub use config::listeners;
use host::ClientHost;

const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Serves until a signal arrives. `properties` has the names of Confluent's registry.
pub fn run(properties: BTreeMap<String, String>) -> anyhow::Result<()> {
    logging::init(None)?;
    let config = Config::new(properties)?;
    info!(
        "vltava {} starts as a schema registry of the cluster at {}",
        vltava_node::build::version(),
        config.bootstrap
    );
    config.warnings.iter().for_each(|warning| warn!("{warning}"));
    vltava_host::fs::raise_max_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_name("registry").enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::new()?;
        tokio::select! {
            outcome = serve(&config) => outcome,
            signal = signals.next() => {
                info!(signal, "shut down");
                Ok(())
            }
        }
    });
    runtime.shutdown_background();
    outcome
}

/// Validates the settings, and prints their warnings.
pub fn check(properties: BTreeMap<String, String>) -> anyhow::Result<()> {
    Config::new(properties)?.warnings.iter().for_each(|warning| logging::print(format_args!("warning: {warning}")));
    Ok(())
}

async fn serve(config: &Config) -> anyhow::Result<()> {
    let host = Arc::new(ClientHost::new(config));
    let registry = Registry::new(host.clone());
    persist(async || host.leader().await).await?;
    persist(async || registry.load().await).await?;
    if let Some(level) = config.compatibility {
        let stored = persist(async || registry.initialize_compatibility(level).await).await?;
        if stored != level {
            let stored = stored.name();
            let level = level.name();
            warn!("the compatibility level is {stored}, not {level}: it is stored, and PUT /config changes it");
        }
    }
    // Scripts take an open port for a registry that is ready, so it is bound last.
    let mut servers = vec![];
    for (address, tls) in &config.listeners {
        let bound = crate::http::bind(address).await;
        let socket = bound.with_context(|| format!("cannot listen on {address}; set listeners to another address"))?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        info!("schema registry at {scheme}://{}", socket.local_addr()?);
        if let Some(tls) = tls {
            task::spawn(tls.clone().watch());
        }
        servers.push(registry.clone().serve(Listener { socket, tls: tls.clone(), sasl: None }));
    }
    // Start scripts and Testcontainers wait for this phrase.
    info!("Server started, listening for requests...");
    futures::future::join_all(servers).await;
    Ok(())
}

/// Waits for brokers that start later than this process.
async fn persist<T>(attempt: impl AsyncFn() -> Result<T, LogError>) -> anyhow::Result<T> {
    let mut reported = String::new();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(LogError::Transient(cause)) if cause != reported => {
                warn!("waiting for the cluster: {cause}");
                reported = cause;
            }
            Err(LogError::Transient(_)) => {}
            Err(LogError::Permanent(cause) | LogError::ReadOnly(cause)) => bail!("the registry cannot start: {cause}"),
            Err(other) => bail!("the registry cannot start: {other:?}"),
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
