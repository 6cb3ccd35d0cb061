//! Finds a `vltava cluster` on this machine, for commands that were given no address.
//!
//! A single node on the default ports comes first, then the cluster in `./vltava-cluster`, then one on the default ports.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::process::{Pid, test_kill_process};
use vltava_host::fs;
use vltava_types::HostPort;

use super::{is_subset, probe};
use crate::settings_file::read_settings;

/// The default `--data-dir` of `vltava cluster`.
pub const DEFAULT_DATA_DIR: &str = "vltava-cluster";
pub const DEFAULT_BROKERS: u16 = 3;
pub const DEFAULT_BASE_PORT: u16 = 9092;

/// The default of `vltava.http.listener`.
pub const DEFAULT_HTTP_LISTENER: &str = "localhost:9644";

/// Where `vltava serve` listens by default.
pub(super) const DEFAULT_BOOTSTRAP_SERVER: &str = "localhost:9092";

/// The administrator's client settings, in the data directory of a secured cluster.
pub const CLIENT_PROPERTIES: &str = "client.properties";

/// The directory that holds the certificates of a secured cluster.
pub const SECRETS: &str = "secrets";

/// The brokers of a `vltava cluster`, which may be stopped. Both lists are in the order of node ids, from 1.
#[derive(Debug)]
pub struct LocalCluster {
    pub(super) addresses: Vec<String>,
    http_listeners: Vec<String>,
}

impl LocalCluster {
    /// The running cluster that a command without an address should use. `None` if it should use a single node.
    #[must_use]
    pub fn find() -> Option<Self> {
        Self::find_among(Self::in_this_directory().into_iter().chain([Self::on_default_ports()]))
    }

    fn find_among(candidates: impl IntoIterator<Item = Self>) -> Option<Self> {
        if probe::accepts_connections(DEFAULT_HTTP_LISTENER) {
            return None;
        }
        candidates.into_iter().find(Self::is_live)
    }

    /// The cluster that was last started in `data_dir`.
    pub fn read(data_dir: &Path) -> anyhow::Result<Self> {
        let setting = |node_id: usize, name: &str| {
            let file = broker_directory(data_dir, node_id).join("server.properties");
            let mut settings = read_settings(&file.to_string_lossy())?;
            settings.remove(name).with_context(|| format!("{} does not set {name}", file.display()))
        };
        let mut cluster = Self { addresses: vec![], http_listeners: vec![] };
        for node_id in 1..=setting(1, "controller.quorum.voters")?.split(',').count() {
            let listeners = setting(node_id, "advertised.listeners")?;
            cluster.addresses.push(HostPort::normalize_list(&listeners).next().unwrap_or_default());
            cluster.http_listeners.push(setting(node_id, "vltava.http.listener")?);
        }
        Ok(cluster)
    }

    pub(crate) fn in_this_directory() -> Option<Self> {
        Self::read(DEFAULT_DATA_DIR.as_ref()).ok()
    }

    pub(super) fn on_default_ports() -> Self {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let http_listener = |index| address(http_port(DEFAULT_BASE_PORT, DEFAULT_BROKERS, index));
        Self {
            addresses: (0..DEFAULT_BROKERS).map(|index| address(DEFAULT_BASE_PORT + index)).collect(),
            http_listeners: (0..DEFAULT_BROKERS).map(http_listener).collect(),
        }
    }

    /// The value of `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.addresses.join(",")
    }

    #[must_use]
    pub fn http_listeners(&self) -> &[String] {
        &self.http_listeners
    }

    /// Whether any of its brokers answers.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.http_listeners.iter().any(|listener| probe::is_live(listener))
    }

    /// Whether a pid file in `data_dir` names a process. A cluster that was killed leaves its pid files behind.
    #[must_use]
    pub fn has_processes(&self, data_dir: &Path) -> bool {
        (1..=self.addresses.len()).any(|node_id| runs(data_dir, node_id))
    }
}

/// The HTTP ports follow those of the clients and those of the quorum.
#[must_use]
pub const fn http_port(base_port: u16, brokers: u16, index: u16) -> u16 {
    base_port + 2 * brokers + index
}

#[must_use]
pub fn broker_directory(data_dir: &Path, node_id: usize) -> PathBuf {
    data_dir.join(format!("broker-{node_id}"))
}

/// The brokers of a command that was given none.
pub(crate) fn default_bootstrap() -> String {
    let here = LocalCluster::in_this_directory();
    // A broker at the default address takes precedence over a local cluster on other ports.
    let cluster = if probe::accepts_connections(DEFAULT_BOOTSTRAP_SERVER) {
        LocalCluster::find_among(here.filter(|cluster| is_subset(DEFAULT_BOOTSTRAP_SERVER, &cluster.bootstrap())))
    } else {
        LocalCluster::find_among(here.into_iter().chain([LocalCluster::on_default_ports()]))
    };
    cluster.map_or_else(|| DEFAULT_BOOTSTRAP_SERVER.to_owned(), |cluster| cluster.bootstrap())
}

/// The cluster's client properties file, if the cluster runs and `bootstrap` names no broker outside it.
pub(crate) fn client_properties(bootstrap: Option<&str>) -> Option<String> {
    let file = format!("{DEFAULT_DATA_DIR}/{CLIENT_PROPERTIES}");
    let brokers = read_settings(&file).ok()?.remove("bootstrap.servers")?;
    let is_meant = bootstrap.is_none_or(|bootstrap| is_subset(bootstrap, &brokers));
    let is_running = (1..=brokers.split(',').count()).any(|node_id| runs(DEFAULT_DATA_DIR.as_ref(), node_id));
    (is_meant && is_running).then_some(file)
}

fn runs(data_dir: &Path, node_id: usize) -> bool {
    let text = fs::read_to_string(broker_directory(data_dir, node_id).join("pid"));
    let pid = text.ok().and_then(|text| Pid::from_raw(text.trim().parse::<i32>().ok().filter(|pid| *pid > 0)?));
    pid.is_some_and(|pid| test_kill_process(pid).is_ok())
}

#[cfg(test)]
mod tests {
    use super::is_subset;

    #[test]
    fn the_credentials_are_for_the_brokers_of_this_cluster_only() {
        let brokers = "127.0.0.1:9092,127.0.0.1:9093";
        assert!(is_subset("SSL://localhost:9093, 127.0.0.1:9092", brokers));
        assert!(!is_subset("localhost:9092,localhost:9094", brokers));
        assert!(!is_subset("kafka:9092", brokers));
    }
}
