//! `vltava cluster`: several broker processes on this machine, under one parent.
//!
//! The parent never touches data. It writes each broker's properties file, starts this binary with it, waits until
//! every broker is ready, and then monitors them. No broker is in the parent's process group, so that Ctrl-C reaches only
//! the parent, which then shuts the brokers down gracefully. If the parent is killed, the kernel sends them SIGTERM
//! (see `serve`).

mod apply;
mod arguments;
mod broker;
mod control;
mod directory;
mod plan;
pub(crate) mod ports;
mod registry;
mod registry_proxy;
mod secure;
pub mod temporary;

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::{error, info, warn};
use vltava_cli::bootstrap::local_cluster::CLIENT_PROPERTIES;
use vltava_client::{ClientError, Security};
use vltava_host::{fs, task};

pub use arguments::ClusterArguments;
pub(crate) use arguments::ClusterOutput;
pub(crate) use broker::Broker;
pub(crate) use plan::{Plan, plan};
use registry_proxy::RegistryProxy;
use secure::Secrets;
use vltava_server::signals::Signals;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long brokers may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long brokers may reject the administrator's login while the user is being created. After that, the stored
/// password is assumed to be out of date.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the supervisor waits for a write to standard output.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);

pub const MAX_BROKERS: u16 = 99;

pub fn run(mut arguments: ClusterArguments) -> anyhow::Result<()> {
    if !arguments.temporary {
        return run_in(&arguments, None, std::future::pending());
    }
    let parent_exit = temporary::parent_exit()?;
    // The registries' ports follow the others.
    let reservation = ports::reserve(arguments.host, 4 * arguments.brokers)?;
    let directory = temporary::Directory::create()?;
    (arguments.base_port, arguments.data_dir) = (reservation.first, directory.path.clone());
    let outcome = run_in(&arguments, Some(&directory.tether), parent_exit);
    directory.remove();
    outcome
}

/// Runs the cluster until a signal or `end`. Each broker holds `tether`.
fn run_in(
    arguments: &ClusterArguments,
    tether: Option<&Arc<temporary::Tether>>,
    end: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    // Bad arguments are reported before any file is written.
    plan(arguments, None)?;
    directory::check(arguments)?;
    // Use one thread, because the kernel sends the parent-death signal when the thread that started the child exits.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::new()?;
        // Check the ports before any file changes, because the files may belong to a running cluster.
        ports::check(arguments).await?;
        // A secure cluster creates its directory for the owner alone.
        let (plans, security, secrets) = prepare(arguments)?;
        if let Err(error) = directory::ignore_in_git(&arguments.data_dir) {
            warn!(%error, "cannot write .gitignore in {}", arguments.data_dir.display());
        }
        let mut brokers = Vec::with_capacity(plans.len());
        for plan in plans {
            brokers.push(Broker::start(Plan { tether: tether.cloned(), ..plan }).await?);
        }
        let stopping = |cause: &str| {
            info!(cause, "stopping the cluster");
            Ok(())
        };
        let outcome = tokio::select! {
            biased;
            signal = signals.next() => stopping(signal),
            () = end => stopping("the process that started it has exited"),
            outcome = supervise(arguments, &mut brokers, &security, secrets.as_ref()) => outcome,
        };
        if arguments.temporary {
            // Nobody will read the data again.
            futures::future::join_all(brokers.iter_mut().map(Broker::kill)).await;
        }
        stop(&mut brokers, &mut signals).await;
        outcome
    });
    // A write to standard output may still be blocked.
    runtime.shutdown_background();
    outcome
}

/// The brokers' plans, and how a client connects to them.
fn prepare(arguments: &ClusterArguments) -> anyhow::Result<(Vec<Plan>, Security, Option<Secrets>)> {
    if !arguments.secure {
        secure::refuse_if_secured(&arguments.data_dir)?;
        // The client properties of an earlier secured cluster would make the other commands use TLS and SASL.
        secure::remove_client_properties(&arguments.data_dir)?;
        return Ok((plan(arguments, None)?, Security::default(), None));
    }
    let secrets = Secrets::prepare(&arguments.data_dir, arguments.host)?;
    let plans = plan(arguments, Some(&secrets))?;
    let addresses = Vec::from_iter(plans.iter().map(|plan| plan.address.as_str()));
    let security = secrets.write_client_properties(&addresses.join(","))?;
    info!("clients connect with --command-config {}", secrets.client_properties.display());
    Ok((plans, security, Some(secrets)))
}

/// The value of `bootstrap.servers`.
pub fn bootstrap(brokers: &[Broker]) -> String {
    Vec::from_iter(brokers.iter().map(|broker| broker.plan.address.as_str())).join(",")
}

/// Waits until the cluster is ready, prints its addresses, and monitors it until every broker has exited. With
/// `--control`, it returns at the end of the commands instead.
async fn supervise(
    arguments: &ClusterArguments,
    brokers: &mut [Broker],
    security: &Security,
    secrets: Option<&Secrets>,
) -> anyhow::Result<()> {
    let deadline = || Instant::now() + Duration::from_secs(arguments.start_timeout);
    wait_until_ready(brokers, security, deadline()).await?;
    if let Some(file) = &arguments.apply {
        apply::to_cluster(file, arguments, &bootstrap(brokers)).await?;
    }
    brokers.iter_mut().try_for_each(Broker::write_pid_file)?;
    let proxy = if arguments.temporary { Some(RegistryProxy::start(arguments.host, brokers).await?) } else { None };
    announce(arguments, brokers, secrets, proxy.as_ref()).await;
    let mut commands = arguments.control.then(control::commands);
    loop {
        let command = futures::future::OptionFuture::from(commands.as_mut().map(|commands| commands.recv()));
        let command = tokio::select! {
            biased;
            Some(line) = command => if line.is_some() { line } else { return Ok(()) },
            () = tokio::time::sleep(Duration::from_millis(200)) => None,
        };
        for broker in brokers.iter_mut() {
            let node_id = broker.plan.node_id;
            let log = broker.plan.log_file.display().to_string();
            match broker.poll_exit() {
                Some(status) if status.success() => {
                    info!(node_id, "a broker has shut down; the others continue")
                }
                Some(status) => error!(
                    node_id,
                    %status,
                    %log,
                    "a broker exited unexpectedly; the others continue without it until the cluster is restarted"
                ),
                None => {}
            }
        }
        ensure!(arguments.control || brokers.iter().any(Broker::is_running), "every broker has exited");
        let reply = match command {
            Some(line) => Some(control::execute(&line, brokers, security, deadline()).await),
            None => None,
        };
        if let Some(proxy) = &proxy {
            proxy.update(brokers);
        }
        if let Some(reply) = reply {
            let reply = reply.unwrap_or_else(|error| json!({ "error": format!("{error:#}") }));
            print(reply.to_string()).await;
        }
    }
}

async fn announce(
    arguments: &ClusterArguments,
    brokers: &[Broker],
    secrets: Option<&Secrets>,
    proxy: Option<&RegistryProxy>,
) {
    let describe = |Broker { plan, .. }: &Broker| {
        let file = plan.directory.join("server.properties");
        json!({
            "node_id": plan.node_id,
            "address": plan.address,
            "schema_registry_url": registry::url(plan, &file),
            "console_url": vltava_server::console::url(&file),
            "log_file": plan.log_file.display().to_string(),
        })
    };
    let described: Vec<Value> = brokers.iter().map(describe).collect();
    let warnings = brokers[0].plan.warnings(&arguments.overrides);
    warnings.iter().for_each(|warning| warn!("{warning}"));
    let line = if arguments.control || arguments.output == ClusterOutput::Json {
        let data_dir = std::path::absolute(&arguments.data_dir).unwrap_or_else(|_| arguments.data_dir.clone());
        let scheme = described[0]["schema_registry_url"].as_str().and_then(|url| url.split("://").next());
        let cluster = json!({
            "bootstrap_servers": bootstrap(brokers),
            "data_dir": data_dir.display().to_string(),
            "client_properties": arguments.secure.then(|| data_dir.join(CLIENT_PROPERTIES).display().to_string()),
            // Without --control, the output is likely to end up in a terminal or a log.
            "login": secrets.filter(|_| arguments.control).map(Secrets::login),
            "single_registry_url": scheme.zip(proxy).map(|(scheme, proxy)| format!("{scheme}://{}", proxy.address)),
            "brokers": described,
            "warnings": warnings,
        });
        cluster.to_string()
    } else {
        format!("bootstrap.servers={}", bootstrap(brokers))
    };
    print(line).await;
    // Each broker serves its own console, so the others remain available when one is killed.
    for (broker, described) in brokers.iter().zip(&described) {
        for (service, field) in [("schema registry", "schema_registry_url"), ("console", "console_url")] {
            if let Some(url) = described[field].as_str() {
                info!(node_id = broker.plan.node_id, "{service} at {url}");
            }
        }
    }
}

/// A blocked or closed standard output must not stop the cluster.
async fn print(line: String) {
    let _ = tokio::time::timeout(PRINT_TIMEOUT, task::blocking(move || writeln!(std::io::stdout(), "{line}"))).await;
}

/// The cluster is ready when every broker reports all brokers as live.
pub async fn wait_until_ready(brokers: &mut [Broker], security: &Security, deadline: Instant) -> anyhow::Result<()> {
    let mut refused_since = None;
    loop {
        for broker in brokers.iter_mut() {
            if let Some(status) = broker.poll_exit() {
                bail!(
                    "broker {} exited during start-up ({status}); last lines of {}:\n{}",
                    broker.plan.node_id,
                    broker.plan.log_file.display(),
                    last_lines(&broker.plan.log_file, 15)
                );
            }
        }
        let mut behind = None;
        for address in brokers.iter().map(|broker| &broker.plan.address) {
            let live = vltava_cli::bootstrap::ready::live_brokers(address, security).await;
            if !live.as_ref().is_ok_and(|live| *live == brokers.len()) {
                behind = Some((address, live));
                break;
            }
        }
        let Some((address, live)) = behind else { return Ok(()) };
        if let Err(ClientError::Authentication(cause)) = &live {
            // The administrator's password may have been changed, which is no reason to stop the cluster.
            if refused_since.get_or_insert_with(Instant::now).elapsed() >= LOGIN_TIMEOUT {
                warn!("the brokers run, but client.properties needs correcting: {cause}");
                return Ok(());
            }
        }
        if Instant::now() >= deadline {
            let known = live.map_or_else(
                |error| format!("does not answer ({error})"),
                |live| format!("reports {live} of {} brokers as live", brokers.len()),
            );
            bail!("the cluster was not ready in time: the broker at {address} {known}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends SIGTERM to all brokers. Kills those that are still running after [`STOP_TIMEOUT`] or at the next signal.
pub async fn stop(brokers: &mut [Broker], signals: &mut Signals) {
    for broker in brokers.iter() {
        broker.signal(rustix::process::Signal::TERM);
    }
    let all_exited = async {
        for broker in brokers.iter_mut() {
            if broker.exit_status.is_none() {
                broker.exit_status = broker.process.wait().await.ok();
            }
        }
    };
    tokio::select! {
        biased;
        _ = signals.next() => warn!("second signal: killing the remaining brokers"),
        () = all_exited => return,
        () = tokio::time::sleep(STOP_TIMEOUT) => warn!("brokers did not stop in time: killing them"),
    }
    for broker in brokers.iter_mut().filter(|broker| broker.exit_status.is_none()) {
        let _ = broker.process.kill().await;
    }
}

/// The end of a log file, for an error message.
fn last_lines(path: &Path, count: usize) -> String {
    let text = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
