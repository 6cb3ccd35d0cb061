//! The next step for a user whose bootstrap addresses refuse connections.
//!
//! `vltava serve` starts an empty cluster, so it is advised only if there is no sign of another one.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::local_cluster::{
    DEFAULT_BASE_PORT, DEFAULT_BOOTSTRAP_SERVER, DEFAULT_BROKERS, DEFAULT_DATA_DIR, DEFAULT_HTTP_LISTENER,
    LocalCluster, SECRETS,
};
use super::{is_subset, probe};

pub(super) fn when_refused(bootstrap: &str) -> String {
    let is_default = is_subset(bootstrap, DEFAULT_BOOTSTRAP_SERVER);
    let is_meant = |cluster: &LocalCluster| is_default || is_subset(bootstrap, &cluster.bootstrap());
    let here = LocalCluster::in_this_directory().filter(is_meant);
    if let Some(cluster) = here.as_ref().filter(|cluster| cluster.is_live()) {
        if is_subset(&cluster.bootstrap(), bootstrap) {
            return format!("the cluster in ./{DEFAULT_DATA_DIR} is starting or stopping; see `vltava health`");
        }
        return format!(
            "the cluster in ./{DEFAULT_DATA_DIR} is running: use --bootstrap-server {}",
            cluster.bootstrap()
        );
    }
    // A cluster that was started in another directory, or by a compose file.
    let mut neighbors = Some(LocalCluster::on_default_ports()).filter(is_meant).into_iter().flat_map(|c| c.addresses);
    if let Some(address) =
        neighbors.find(|address| !is_subset(address, bootstrap) && probe::accepts_connections(address))
    {
        return format!("if {address} is another broker of this cluster, use --bootstrap-server {address}");
    }
    match here {
        Some(cluster) => how_to_start(&cluster),
        None if is_default && probe::is_live(DEFAULT_HTTP_LISTENER) => {
            "a node on this machine is starting, or listens at another address; see `vltava health`".to_owned()
        }
        None if is_default => "is one running? try `vltava serve`".to_owned(),
        None => "check the address and that the broker runs, or name more of the cluster's brokers".to_owned(),
    }
}

/// How to start the cluster in `./vltava-cluster`, if there is one.
#[must_use]
pub fn for_stopped_cluster() -> Option<String> {
    LocalCluster::in_this_directory().filter(|cluster| !cluster.is_live()).as_ref().map(how_to_start)
}

fn how_to_start(cluster: &LocalCluster) -> String {
    let mut command = "vltava cluster".to_owned();
    if cluster.addresses.len() != usize::from(DEFAULT_BROKERS) {
        command.push_str(&format!(" --brokers {}", cluster.addresses.len()));
    }
    if let Some(first) = cluster.addresses.first().and_then(|address| address.parse::<SocketAddr>().ok()) {
        if first.ip() != Ipv4Addr::LOCALHOST {
            command.push_str(&format!(" --host {}", first.ip()));
        }
        if first.port() != DEFAULT_BASE_PORT {
            command.push_str(&format!(" --base-port {}", first.port()));
        }
    }
    if Path::new(DEFAULT_DATA_DIR).join(SECRETS).exists() {
        command.push_str(" --secure");
    }
    format!("the cluster in ./{DEFAULT_DATA_DIR} is stopped: start it with `{command}`")
}
