//! Reads whose metadata log a directory holds, without opening the log.

use std::path::Path;

use vltava_storage::METADATA_TOPIC_DIRECTORY;
use vltava_types::BrokerId;

use super::state_file::StateFile;

/// The member that a metadata directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMember {
    pub node_id: BrokerId,
    /// False if the node stopped before it formed or joined a cluster.
    pub has_cluster: bool,
}

impl StoredMember {
    /// `None` if `quorum-state` is missing or unreadable.
    #[must_use]
    pub fn read(metadata_log_dir: &Path) -> Option<Self> {
        let state = StateFile::read_if_present(&metadata_log_dir.join(METADATA_TOPIC_DIRECTORY)).ok()??;
        Some(Self { node_id: BrokerId(state.node_id.try_into().ok()?), has_cluster: !state.cluster_id.is_empty() })
    }
}
