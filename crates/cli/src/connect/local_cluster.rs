//! Finds the client settings of a `vltava cluster --secure` that runs in the current directory.

use std::path::Path;

use rustix::process::{Pid, test_kill_process};
use vltava_host::fs;

use super::read_settings;

/// The default `--data-dir` of `vltava cluster`.
pub const DEFAULT_DATA_DIR: &str = "vltava-cluster";

/// The administrator's client settings, in the data directory of a secured cluster.
pub const CLIENT_PROPERTIES: &str = "client.properties";

/// The cluster's client properties file, if the cluster runs and `bootstrap` names no broker outside it.
pub(crate) fn client_properties(bootstrap: Option<&str>) -> Option<String> {
    let file = format!("{DEFAULT_DATA_DIR}/{CLIENT_PROPERTIES}");
    let brokers = read_settings(&file).ok()?.remove("bootstrap.servers")?;
    let is_meant = bootstrap.is_none_or(|bootstrap| is_subset(bootstrap, &brokers));
    (is_meant && (1..=brokers.split(',').count()).any(runs)).then_some(file)
}

fn is_subset(addresses: &str, brokers: &str) -> bool {
    let is_broker = |address: &str| brokers.split(',').any(|broker| broker == address);
    addresses.split(',').all(|address| is_broker(&address.trim().replace("localhost:", "127.0.0.1:")))
}

/// A cluster that was killed leaves its pid files behind.
fn runs(node_id: usize) -> bool {
    let text = fs::read_to_string(Path::new(DEFAULT_DATA_DIR).join(format!("broker-{node_id}/pid")));
    let pid = text.ok().and_then(|text| Pid::from_raw(text.trim().parse::<i32>().ok().filter(|pid| *pid > 0)?));
    pid.is_some_and(|pid| test_kill_process(pid).is_ok())
}

#[cfg(test)]
mod tests {
    use super::is_subset;

    #[test]
    fn the_credentials_are_for_the_brokers_of_this_cluster_only() {
        let brokers = "127.0.0.1:9092,127.0.0.1:9093";
        assert!(is_subset("localhost:9093, 127.0.0.1:9092", brokers));
        assert!(!is_subset("localhost:9092,localhost:9094", brokers));
        assert!(!is_subset("kafka:9092", brokers));
    }
}
