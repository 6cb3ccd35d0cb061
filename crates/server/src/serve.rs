//! `vltava serve`: runs one node until a signal or a fatal failure shuts it down.

mod stall;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::sync::watch;
use tracing::{info, warn};
use vltava_broker::config::{BrokerConfig, Durability};
use vltava_host::{data_threads, task};
use vltava_metadata::controller::CreateTopic;
use vltava_node::{Node, events, import};
use vltava_storage::LoadProgress;

use crate::http::{self, Phase};
use crate::logging::{self, LogFile};
use crate::signals::Signals;
use crate::zookeeper::{Discovery, uses_discovery};
use crate::{apply, initial_topics, schema_registry, settings};

#[derive(clap::Args)]
#[non_exhaustive]
pub struct ServeArguments {
    /// A properties file with Kafka's names of settings. KAFKA_* variables override it.
    pub file: Option<PathBuf>,
    /// Set one property, over file and environment. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub overrides: Vec<String>,
    /// Validate and print the settings, then exit without starting the node.
    #[arg(long)]
    pub check: bool,
    /// Shut down when this process, which must be the parent, exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<i32>,
    /// Log to this file instead of standard error, and rotate it.
    #[arg(long, value_name = "FILE")]
    pub log_file: Option<PathBuf>,
    #[command(flatten)]
    rotation: logging::Rotation,
}

pub fn run(arguments: &ServeArguments) -> anyhow::Result<()> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    crate::allocator::configure();
    logging::init(arguments.log_file.clone().map(|path| LogFile { path, rotation: arguments.rotation }))?;
    if let Some(parent) = arguments.parent {
        exit_with_parent(parent)?;
    }
    let read = settings::read(arguments)?;
    logging::audit::open_file(&read.config)?;
    events::install(read.config.node_id);
    announce(&read.config);
    // Open logs may use half of the limit; the rest is for connections.
    info!("the limit on open files and connections is {}", vltava_host::fs::raise_max_open_files());
    for warning in &read.warnings {
        warn!("{warning}");
    }
    if read.config.roles.broker {
        data_threads::start(read.config.values().size("vltava.data.threads"))
            .context("cannot start the data threads (vltava.data.threads); each needs a few open files")?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_name("broker").enable_all().build()?;
    let outcome = runtime.block_on(serve(read.config, arguments.file.as_deref(), initial_topics::requested()));
    events::on_exit(outcome.is_ok());
    // Do not wait for remaining tasks, such as long-polling fetches.
    runtime.shutdown_background();
    outcome
}

async fn serve(mut config: BrokerConfig, file: Option<&Path>, topics: Vec<CreateTopic>) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let handover_timeout = config.lifecycle.controlled_shutdown_timeout;
    let is_broker = config.roles.broker;
    let file_to_apply = apply::requested(&config);
    let progress = LoadProgress::default();
    let (phase, phases) = watch::channel(Phase::Starting(progress.clone()));
    let registry_listener = schema_registry::bind(&mut config).await?;
    http::start(&config, file, phases, crate::console::from_config(&config)?).await?;
    let start = async {
        import::run_if_requested(&config).await?;
        let discovery = Discovery::start(&mut config).await?;
        anyhow::Ok((Node::start_observed(config, progress).await?, discovery))
    };
    let (mut node, discovery) = tokio::select! {
        biased;
        signal = signals.next() => {
            info!(signal, "stopped before the node was up");
            return Ok(());
        }
        started = start => started?,
    };
    let discovery = discovery.map(|discovery| task::spawn(discovery.maintain(node.quorum().clone())));
    phase.send_replace(Phase::Up(node.view(), schema_registry::start(&node, registry_listener)));
    let creation = task::spawn(initial_topics::create(topics, node.opened(), node.quorum().clone()));
    let application = task::spawn(apply::keep_trying(file_to_apply, node.opened()));
    if !is_broker {
        // Start scripts wait for this phrase. A broker logs it when it opens to clients.
        info!("the controller is up: Kafka Server started");
    }
    let failure = tokio::select! {
        biased;
        signal = signals.next() => {
            info!(signal, "shutting down; a second signal ends the process at once");
            events::on_stopping(&format!("it has received {signal}"));
            logging::on_shutdown();
            None
        }
        failure = node.failed() => {
            events::on_stopping(&format!("{failure:#}"));
            Some(failure)
        }
    };
    discovery.iter().for_each(task::JoinHandle::abort);
    creation.abort();
    application.abort();
    // Drop the HTTP listener's view of the node, whose references would keep the node's components alive.
    phase.send_replace(Phase::Stopping);
    let stalled = stall::detect(handover_timeout, node.shutdown_steps(), vltava_host::fs::dirty_bytes);
    let stopped = tokio::select! {
        biased;
        signal = signals.next() => {
            warn!(signal, "exiting immediately; the next start will recover the logs");
            logging::flush();
            std::process::exit(1);
        }
        stopped = node.try_stop() => stopped.inspect(|()| info!("shut down")),
        stalled = stalled => return Err(failure.map_or_else(|| stalled.into(), |failure| failure.context(stalled))),
    };
    failure.map_or(stopped, Err)
}

/// Logs the main settings before the node starts.
fn announce(config: &BrokerConfig) {
    let roles = match (config.roles.broker, config.roles.controller) {
        (true, true) => "broker,controller",
        (true, false) => "broker",
        (false, _) => "controller",
    };
    info!("vltava {} starts as node {} ({roles})", vltava_node::build::version(), config.node_id);
    for listener in &config.listeners {
        info!(
            "listener {} ({}) on {}: clients of listener {} will be told {}",
            listener.name,
            listener.security_protocol.name(),
            listener.bind.bind_address(),
            listener.name,
            listener.advertised
        );
    }
    let sharing = if config.peer_shares_client_port() { ", the same port as clients" } else { "" };
    info!("other nodes reach this one at {} (listener {}{sharing})", config.peer.advertised, config.peer.name);
    if let Some(protocol) = config.record_protocol() {
        let listener = &config.inter_broker_listener;
        let protocol = protocol.name();
        info!(
            "records between brokers use listener {listener} ({protocol}), because {} protects less",
            config.peer.name
        );
    }
    let voters: Vec<String> = config.quorum.voters.iter().map(|(id, address)| format!("{id}@{address}")).collect();
    let servers: Vec<String> = config.quorum.bootstrap_servers.iter().map(ToString::to_string).collect();
    if uses_discovery(config) {
        info!("metadata quorum: the brokers with the same zookeeper.connect");
    } else {
        info!("metadata quorum: {}", if voters.is_empty() { servers } else { voters }.join(", "));
    }
    match config.durability {
        Durability::Flush => info!("durability flush: a record is acknowledged once it is on disk"),
        Durability::PageCache => info!(
            "durability page-cache: a record is acknowledged once it is in the operating system's page cache; \
             replication alone protects it from power loss"
        ),
    }
    let directories: Vec<String> = config.log_dirs.iter().map(|directory| directory.display().to_string()).collect();
    info!("data in {}, metadata in {}", directories.join(", "), config.metadata_log_dir.display());
}

/// Asks the kernel to send SIGTERM when the parent exits, for any reason.
fn exit_with_parent(parent: i32) -> anyhow::Result<()> {
    vltava_host::process::terminate_with_parent().context("cannot monitor the parent process")?;
    let current = rustix::process::getppid().map(rustix::process::Pid::as_raw_pid);
    // The parent may have exited before the request.
    anyhow::ensure!(current == Some(parent), "the parent process {parent} has exited");
    Ok(())
}
