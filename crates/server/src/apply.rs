//! Applies the file of `VLTAVA_APPLY` once the broker serves clients.
//!
//! `vltava apply` runs as a child process, so that its signal handlers and its memory stay out of the broker.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::process::Command;
use tracing::{info, warn};
use vltava_broker::config::{BrokerConfig, SecurityProtocol};
use vltava_types::{Backoff, HostPort};

pub const VARIABLE: &str = "VLTAVA_APPLY";
const BOOTSTRAP_SERVER: &str = "VLTAVA_BOOTSTRAP_SERVER";
const COMMAND_CONFIG: &str = "VLTAVA_COMMAND_CONFIG";

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The lines of the command's errors that are passed on.
const MAX_LINES: usize = 20;

pub struct Request {
    file: PathBuf,
    bootstrap: String,
}

/// `None` without the variable, and on a node that is only a controller.
pub fn requested(config: &BrokerConfig) -> Option<Request> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let file = PathBuf::from(variable(VARIABLE)?);
    // Other listeners often advertise addresses that only work outside the container.
    let has_credentials = variable(COMMAND_CONFIG).is_some();
    let listener = config.listeners.iter().min_by_key(|listener| {
        let is_plaintext = listener.security_protocol == SecurityProtocol::Plaintext;
        (is_plaintext == has_credentials, listener.name != config.inter_broker_listener)
    })?;
    let own = match listener.security_protocol {
        // A certificate has the advertised name.
        SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => listener.advertised.to_string(),
        _ if listener.bind.is_wildcard() => HostPort::join("localhost", listener.bind.port),
        _ => listener.bind.to_string(),
    };
    Some(Request { file, bootstrap: variable(BOOTSTRAP_SERVER).unwrap_or(own) })
}

/// Tries until it succeeds, because the file may need brokers that have not started yet.
pub async fn keep_trying(request: Option<Request>, opened: impl Future<Output = ()>) {
    let Some(Request { file, bootstrap }) = request else { return };
    opened.await;
    let mut backoff = BACKOFF;
    let mut reported = String::new();
    loop {
        let attempt = async { run(command(&file)?.args(["--bootstrap-server", bootstrap.as_str()])).await };
        let Err(error) = attempt.await else { return };
        let cause = format!("{error:#}");
        if cause != reported {
            warn!(?cause, "cannot apply the file of {VARIABLE} yet; trying again");
            reported = cause;
        }
        tokio::time::sleep(backoff.on_failure()).await;
    }
}

/// `vltava apply` for this file, without the options that select the cluster.
pub fn command(file: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's executable")?);
    command.args(["apply", "--yes", "--keep-passwords", "--file"]).arg(file);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

/// Logs the command's warnings and its summary, or returns its errors.
pub async fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.spawn().context("cannot start `vltava apply`")?.wait_with_output().await?;
    let text = String::from_utf8_lossy(&output.stderr);
    let lines = Vec::from_iter(text.lines().map(|line| line.trim_start_matches("vltava: ")));
    let last = &lines[lines.len().saturating_sub(MAX_LINES)..];
    ensure!(output.status.success(), "{}", if last.is_empty() { output.status.to_string() } else { last.join("\n") });
    for line in last {
        info!("vltava apply: {line}");
    }
    Ok(())
}
