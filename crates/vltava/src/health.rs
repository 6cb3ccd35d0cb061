//! `vltava health`: asks a node's HTTP listener, for probes that run a command. Starts no runtime, so that it is over in
//! a few milliseconds.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use crate::{HealthArguments, cluster, logging};

/// The default of `vltava.http.listener`.
const DEFAULT_ADDRESS: &str = "localhost:9644";

const TIMEOUT: Duration = Duration::from_secs(2);

/// The longest answer that is read.
const MAX_ANSWER_BYTES: u64 = 64 * 1024;

/// Prints the state of a node, or of each broker of a local cluster. Fails if one is unhealthy or does not answer.
pub fn run(arguments: &HealthArguments) -> anyhow::Result<()> {
    let Some(listeners) = find_cluster(arguments)? else {
        let (state, warnings) = check(arguments, arguments.address.as_deref().unwrap_or(DEFAULT_ADDRESS))?;
        print(&state);
        warnings.iter().for_each(|warning| logging::print(format_args!("warning: {warning}")));
        return Ok(());
    };
    let mut unhealthy = 0;
    for (node_id, listener) in (1..).zip(&listeners) {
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

/// The node's state in a word, and what else its operator should know.
fn check(arguments: &HealthArguments, listener: &str) -> anyhow::Result<(String, Vec<String>)> {
    let mut answer = probe(listener, if arguments.ready { "/readyz" } else { "/livez" })?;
    if !arguments.ready && !arguments.live {
        // "live" alone would read as "all is well".
        answer = format!("{answer}\n{}", probe(listener, "/readyz").unwrap_or_else(|error| format!("{error:#}")));
    }
    let mut lines = answer.lines();
    let state = lines.next().unwrap_or_default().to_owned();
    let warnings = lines.filter(|line| *line != "ready").map(|line| line.trim_start_matches("warning: ").to_owned());
    Ok((state, warnings.collect()))
}

/// The exit code reports the node's health, whether or not anybody reads this.
fn print(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// The listeners of the `vltava cluster` to check, or `None` to check a single node.
fn find_cluster(arguments: &HealthArguments) -> anyhow::Result<Option<Vec<String>>> {
    if let Some(data_dir) = &arguments.data_dir {
        return cluster::http_listeners(data_dir).map(Some);
    }
    if arguments.address.is_some() || connect(DEFAULT_ADDRESS).is_ok() {
        return Ok(None);
    }
    // Other programs use these ports too: 9100 is the default of Prometheus's node exporter.
    let is_broker = |listener: &String| probe(listener, "/livez").is_ok_and(|state| state == "live");
    let in_this_directory = cluster::http_listeners(cluster::DEFAULT_DATA_DIR.as_ref()).unwrap_or_default();
    Ok([in_this_directory, cluster::default_http_listeners()]
        .into_iter()
        .find(|listeners| listeners.iter().any(is_broker)))
}

fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let mut candidates = address.to_socket_addrs()?;
    candidates.find_map(|candidate| TcpStream::connect_timeout(&candidate, TIMEOUT).ok()).context("cannot connect")
}

/// The body of the response, which is an error unless the status is 200.
fn probe(listener: &str, path: &str) -> anyhow::Result<String> {
    let address = reachable(listener);
    let nobody = || format!("no node answers at http://{address}{path}");
    let mut connection = connect(&address).with_context(nobody)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    connection.set_write_timeout(Some(TIMEOUT))?;
    write!(connection, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").with_context(nobody)?;
    let mut answer = String::new();
    connection.take(MAX_ANSWER_BYTES).read_to_string(&mut answer).with_context(nobody)?;
    let (head, body) = answer.split_once("\r\n\r\n").with_context(nobody)?;
    if head.split_whitespace().nth(1) != Some("200") {
        bail!("{}", body.trim_end());
    }
    Ok(body.trim_end().to_owned())
}

/// A listener on all interfaces is reached on this machine at the loopback address.
fn reachable(listener: &str) -> String {
    match listener.rsplit_once(':') {
        Some(("" | "0.0.0.0" | "[::]", port)) => format!("127.0.0.1:{port}"),
        _ => listener.to_owned(),
    }
}
