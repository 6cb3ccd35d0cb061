//! The names under which a worker is reached.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;
use vltava_host::net;
use vltava_types::HostPort;

use crate::Worker;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// `host:port`. A worker of a group that listens on all interfaces advertises the one that leads to the brokers.
pub(super) async fn worker_id(worker: &Worker, listener: SocketAddr) -> String {
    let config = &worker.shared().config;
    let mut host = config.rest.advertised_host.clone();
    let port = config.rest.advertised_port.unwrap_or(listener.port());
    if worker.group().is_none() {
        return format!("{host}:{port}");
    }
    if host.parse().is_ok_and(|address: IpAddr| address.is_unspecified()) {
        host = "127.0.0.1".to_owned();
        for server in HostPort::normalize_list(config.values.get("bootstrap.servers").unwrap_or_default()) {
            let Some(server) = HostPort::parse(&server) else { continue };
            let connected = net::connect_to_node(&server.host, server.port, LOOKUP_TIMEOUT).await;
            if let Ok(address) = connected.and_then(|stream| stream.local_addr()) {
                host = address.ip().to_string();
                break;
            }
        }
        tracing::info!("other workers reach this one at {host}; rest.advertised.host.name sets another host");
    }
    HostPort { host, port }.to_string()
}

/// Whether `host` is a name without dots for the address that a request has reached, such as a compose service's.
/// Only the local network defines such names, so no web page can rebind one.
pub(super) async fn is_service_name(host: &str, local_address: IpAddr) -> bool {
    let local_address = local_address.to_canonical();
    if host.is_empty() || host.contains('.') {
        return false;
    }
    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.is_ok_and(|found| found.is_ok_and(|mut addresses| addresses.any(|address| address.ip() == local_address)))
}
