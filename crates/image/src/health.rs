//! `vltava health`: queries a node's HTTP listener, for probes that run a command.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use vltava_cli::bootstrap::local_cluster::{DEFAULT_HTTP_LISTENER, LocalCluster};
use vltava_cli::bootstrap::{advice, probe};
use vltava_types::HostPort;

use vltava_server::logging;

#[derive(clap::Args)]
pub struct HealthArguments {
    /// Check that the node is serving and that all its replicas are in sync.
    #[arg(long, conflicts_with = "live")]
    ready: bool,
    /// Check only that the process is alive, as it is during log recovery. The default also warns if it is not ready.
    #[arg(long)]
    live: bool,
    /// The node's vltava.http.listener. Default: localhost:9644, or else every broker of a running `vltava cluster`.
    #[arg(long, env = "KAFKA_VLTAVA_HTTP_LISTENER", value_name = "HOST:PORT")]
    address: Option<String>,
    /// Check every broker of the `vltava cluster` that uses this directory, instead of one address.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
}

/// Prints the state of a node, or of each broker of a local cluster. Fails if one is unhealthy or does not answer.
pub fn run(arguments: &HealthArguments) -> anyhow::Result<()> {
    if arguments.address.is_none()
        && arguments.data_dir.is_none()
        && let Some(state) = crate::role_health(arguments.live)?
    {
        print(state);
        return Ok(());
    }
    let Some(cluster) = find_cluster(arguments)? else {
        let (state, warnings) = check_node(arguments)?;
        print(&state);
        warnings.iter().for_each(|warning| logging::print(format_args!("warning: {warning}")));
        return Ok(());
    };
    let listeners = cluster.http_listeners();
    let mut unhealthy = 0;
    for (node_id, listener) in (1..).zip(listeners) {
        let (state, warnings) = check(arguments, listener).unwrap_or_else(|error| {
            unhealthy += 1;
            (format!("{error:#}"), vec![])
        });
        print(&format!("broker {node_id} ({listener}): {state}"));
        warnings.iter().for_each(|warning| logging::print(format_args!("warning: broker {node_id}: {warning}")));
    }
    ensure!(unhealthy == 0, "{unhealthy} of {} brokers failed the check", listeners.len());
    Ok(())
}

fn check_node(arguments: &HealthArguments) -> anyhow::Result<(String, Vec<String>)> {
    match &arguments.address {
        Some(address) => {
            let parsed = HostPort::parse(address.trim_end_matches('/'));
            check(arguments, &parsed.map_or_else(|| address.clone(), |address| address.to_string()))
        }
        None => check(arguments, DEFAULT_HTTP_LISTENER).map_err(|error| match advice::for_stopped_cluster() {
            Some(advice) => anyhow!("{error:#}; {advice}"),
            None => error,
        }),
    }
}

/// The node's state in a word, and what else its operator should know.
fn check(arguments: &HealthArguments, listener: &str) -> anyhow::Result<(String, Vec<String>)> {
    let mut answer = probe::get(listener, if arguments.ready { "/readyz" } else { "/livez" })?;
    if !arguments.ready && !arguments.live {
        // "live" alone would read as "all is well".
        answer = format!(
            "{answer}\n{}",
            probe::get(listener, "/readyz?verbose").unwrap_or_else(|error| format!("{error:#}"))
        );
    }
    let mut lines = answer.lines();
    let state = lines.next().unwrap_or_default().to_owned();
    let warnings = lines.filter(|line| *line != "ready").map(|line| line.trim_start_matches("warning: ").to_owned());
    Ok((state, warnings.collect()))
}

/// Ignores write errors, because the exit code must report the node's health even if standard output is closed.
fn print(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// The `vltava cluster` to check, or `None` to check a single node.
fn find_cluster(arguments: &HealthArguments) -> anyhow::Result<Option<LocalCluster>> {
    match (&arguments.data_dir, &arguments.address) {
        (Some(data_dir), _) => LocalCluster::read(data_dir).map(Some),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(LocalCluster::find()),
    }
}
