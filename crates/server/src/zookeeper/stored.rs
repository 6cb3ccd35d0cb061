//! What a broker's directories say about its cluster, so that it restarts without ZooKeeper.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_host::fs;
use vltava_quorum::StoredMember;
use vltava_storage::Survey;
use vltava_types::BrokerId;

use super::format_addresses;

/// The other brokers' addresses, separated by commas. Every directory has a copy, so any of them may be lost.
const PEERS_FILE: &str = "vltava-discovered-brokers";

pub struct Stored {
    /// No directory can hold any data of a cluster.
    pub is_empty: bool,
    /// A directory holds the metadata log of a cluster.
    pub has_metadata: bool,
    pub cluster_id: Option<String>,
    pub node_id: Option<BrokerId>,
    pub peers: Vec<HostPort>,
}

impl Stored {
    /// `None` for directories of Apache Kafka, which the node refuses.
    pub fn read(config: &BrokerConfig) -> Option<Self> {
        let mut stored = Self { is_empty: true, has_metadata: false, cluster_id: None, node_id: None, peers: vec![] };
        for directory in config.log_dirs.iter().chain([&config.metadata_log_dir]) {
            let Ok(survey) = Survey::of(directory) else {
                stored.is_empty = false;
                continue;
            };
            if survey.is_apache_kafka {
                return None;
            }
            stored.cluster_id = survey.meta_properties.as_ref().map(|it| it.cluster_id.clone()).or(stored.cluster_id);
            let member = StoredMember::read(directory);
            let owner = survey.meta_properties.map(|found| found.node_id);
            let may_have_joined = survey.has_metadata_log && member.is_none_or(|member| member.has_cluster);
            stored.has_metadata |= may_have_joined;
            stored.is_empty &= !survey.has_partitions && !may_have_joined && owner.is_none();
            stored.node_id = member.map(|member| member.node_id).or(stored.node_id).or(owner);
            stored.peers = read_peers(directory).unwrap_or(stored.peers);
        }
        Some(stored)
    }
}

/// Writes nothing for a lone broker. A failed directory does not keep the others from being written.
pub fn write_peers(
    directories: &BTreeSet<PathBuf>,
    own_id: BrokerId,
    mut brokers: BTreeMap<BrokerId, HostPort>,
) -> io::Result<()> {
    brokers.remove(&own_id);
    if brokers.is_empty() {
        return Ok(());
    }
    let text = format_addresses(brokers.values());
    let write = |directory: &PathBuf| fs::write_atomically(&directory.join(PEERS_FILE), text.as_bytes());
    Vec::from_iter(directories.iter().map(write)).into_iter().collect()
}

fn read_peers(directory: &Path) -> Option<Vec<HostPort>> {
    fs::read_to_string(directory.join(PEERS_FILE)).ok()?.split(',').map(HostPort::parse).collect()
}
