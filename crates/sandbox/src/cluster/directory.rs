//! Checks the arguments of `vltava cluster` against the cluster that its data directory holds already, and hides that
//! directory from git.

use std::path::Path;

use anyhow::{bail, ensure};
use tracing::warn;
use vltava_cli::bootstrap::local_cluster::{CLIENT_PROPERTIES, LocalCluster, SECRETS, broker_directory};
use vltava_host::fs;

use crate::cluster::ClusterArguments;

/// Changes no file.
pub fn check(arguments: &ClusterArguments) -> anyhow::Result<()> {
    let data_dir = &arguments.data_dir;
    let brokers = usize::from(arguments.brokers);
    let directory = data_dir.display();
    let last_started = LocalCluster::read(data_dir).ok();
    if let Some(cluster) = last_started.as_ref().filter(|cluster| cluster.has_processes(data_dir) && cluster.is_live())
    {
        bail!(
            "the cluster in {directory} is running already, at {}; to restart it, stop it first with Ctrl-C in its terminal",
            cluster.bootstrap()
        );
    }
    let has_data = |node_id: &usize| broker_directory(data_dir, *node_id).join("data").exists();
    let stored = (1..=usize::from(super::MAX_BROKERS)).rfind(has_data).unwrap_or(0);
    ensure!(
        2 * brokers > stored,
        "{directory} holds a cluster of {stored} brokers, and --brokers {brokers} is no majority of its quorum: start it \
         with --brokers {stored}, or choose another --data-dir for a new cluster (move away the directories of brokers \
         that have left the quorum)"
    );
    let size = last_started.map_or(0, |cluster| cluster.http_listeners().len()).max(stored);
    if brokers < size {
        warn!(
            "starting {brokers} of the {size} brokers of {directory}: the others still count as voters and replicas, \
             unless they were removed; --brokers {size} starts all"
        );
    }
    Ok(())
}

/// Does nothing if the directory also has files of the user, as a project's root has.
pub fn ignore_in_git(data_dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(data_dir)?;
    for entry in fs::read_dir(data_dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_broker = name.strip_prefix("broker-").is_some_and(|id| id.parse::<u16>().is_ok());
        if !is_broker && !["logs", SECRETS, CLIENT_PROPERTIES].contains(&name.as_str()) {
            return Ok(());
        }
    }
    fs::write(data_dir.join(".gitignore"), "*\n")
}
