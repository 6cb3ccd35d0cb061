//! Reads the address that a cloud has given the load balancer of a broker's Service.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use vltava_cli::console::Console;
use vltava_host::fs;
use vltava_types::HostPort;

use super::api::{ApiServer, Unavailable};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const NEEDED_ROLE: &str = "a Role that allows `get` on that Service";

#[derive(clap::Args)]
pub struct Arguments {
    /// The namespace of the Service.
    #[arg(long)]
    namespace: String,
    /// The name of the Service.
    #[arg(long)]
    service: String,
    /// The file to write, as host:port.
    #[arg(long)]
    file: PathBuf,
    /// How long to wait for an address. If the API server is still unavailable then, an address in the file is kept.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    #[command(flatten)]
    api_server: ApiServer,
}

/// A pod's containers start again after a restart of its node, and then find the file of the previous run.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let Arguments { namespace, service, file, timeout, api_server } = arguments;
    let path = format!("namespaces/{namespace}/services/{service}");
    let deadline = Instant::now() + Duration::from_secs((*timeout).into());
    console.line(format_args!("waiting for the load balancer of Service {service}"))?;
    let address = loop {
        let described = api_server.get(&path, "application/json", NEEDED_ROLE).await;
        let is_late = deadline <= Instant::now();
        match described.with_context(|| format!("cannot read Service {service}")) {
            Ok(described) => {
                if let Some(address) = address(&described) {
                    break address;
                }
                ensure!(
                    !is_late,
                    "Service {service} has no load balancer after {timeout} s; `kubectl describe service` may say why"
                );
            }
            Err(error) if !error.is::<Unavailable>() => return Err(error),
            Err(error) if !is_late => console.line(format_args!("{error:#}; retrying"))?,
            Err(error) if fs::read(file).is_ok_and(|previous| !previous.is_empty()) => {
                return Ok(console.line(format_args!("{error:#}; keeping the previous address"))?);
            }
            Err(error) => return Err(error),
        }
        sleep(POLL_INTERVAL).await;
    };
    fs::write(file, &address).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(console.line(format_args!("Service {service} is at {address}"))?)
}

/// Prefers a name, which outlasts the addresses behind it.
fn address(service: &Value) -> Option<String> {
    let ingress = &service["status"]["loadBalancer"]["ingress"][0];
    let host = ["hostname", "ip"].into_iter().filter_map(|key| ingress[key].as_str()).find(|host| !host.is_empty())?;
    let port = service["spec"]["ports"][0]["port"].as_u64()?;
    Some(HostPort::join(host, port))
}
