//! A node that is told to import, and finds empty directories.
//!
//! It may replace a node of an imported cluster, so it may join one. It never forms one, because clients would take that
//! for their cluster without its records. Until it finds a cluster, it neither listens to other nodes nor writes a file,
//! so no other voter can form one with it, and Kafka's data can still be put into its directories.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tracing::warn;
use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;
use vltava_host::task;
use vltava_metadata::Endpoint;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_peer::raft::RaftClient;

use crate::{own_endpoint, preflight, voter_endpoint};

const INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const KRAFT_ADVICE: &str = "Kafka's data is probably elsewhere: without KAFKA_LOG_DIRS, Apache's image often writes \
    to a directory in the container's /tmp, outside its volume. If Kafka's container still exists, do not remove it, \
    and copy that directory into the volume (docs/start/import.md). Otherwise check log.dirs and the mounts";

const ZOOKEEPER_ADVICE: &str = "These are settings for ZooKeeper, and Vltava does not import such a cluster. Copy its \
    records and offsets to a new cluster with `vltava mirror`; docs/start/migration.md has the recipe";

/// Returns once another node has a cluster's metadata log. Fails if the settings name no other node.
pub(super) async fn wait_for_cluster(config: &BrokerConfig) -> anyhow::Result<()> {
    let advice = if preflight::is_set_for_zookeeper(config) { ZOOKEEPER_ADVICE } else { KRAFT_ADVICE };
    let problem = format!(
        "vltava.import.kafka is set, but Kafka has not used {}; nothing was changed. {advice}. For a new cluster, \
         remove vltava.import.kafka",
        config.metadata_log_dir.display()
    );
    let others = other_controllers(config);
    if others.is_empty() || config.is_alone() || preflight::is_only_voter(config) {
        bail!(problem);
    }
    let owned = config.clone();
    task::blocking(move || Security::load(&owned)).await?.install();
    let mut logged_at: Option<Instant> = None;
    while !join_all(others.iter().map(has_cluster)).await.contains(&true) {
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            warn!(
                name: "every-30-seconds",
                "{problem}. This node waits to join a running cluster, and does not form one"
            );
            logged_at = Some(Instant::now());
        }
        sleep(INTERVAL).await;
    }
    warn!("vltava.import.kafka is set, but this node has no data of Kafka; it joins the running cluster empty");
    Ok(())
}

fn other_controllers(config: &BrokerConfig) -> BTreeSet<Endpoint> {
    let voters = config.quorum.voters.iter().filter(|(id, _)| **id != config.node_id).map(|(_, address)| address);
    let all = voters.chain(&config.quorum.bootstrap_servers).map(|address| voter_endpoint(config, address));
    all.filter(|endpoint| *endpoint != own_endpoint(config)).collect()
}

async fn has_cluster(endpoint: &Endpoint) -> bool {
    RaftClient::new(endpoint).describe(FIRST_CALL_TIMEOUT).await.is_ok_and(|other| other.term > 0)
}
