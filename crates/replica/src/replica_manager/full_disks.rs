//! Which replicas are in full log directories.

use std::sync::atomic::Ordering;

use vltava_metadata::controller::FullReplica;

use super::ReplicaManager;

impl ReplicaManager {
    /// Whether a log directory works and has room for producers.
    #[must_use]
    pub fn has_writable_log_dir(&self) -> bool {
        self.disks.iter().any(|disk| !disk.has_failed.load(Ordering::Acquire) && !disk.room.refuses_clients())
    }

    /// The replicas whose log directory refuses producers, ordered by partition.
    #[must_use]
    pub fn full_replicas(&self) -> Vec<FullReplica> {
        if !self.disks.iter().any(|disk| disk.room.refuses_clients()) {
            return vec![];
        }
        let partitions = self.partitions.read();
        let full = partitions.iter().filter_map(|(&id, partition)| {
            let disk = partition.disk();
            disk.room.refuses_clients().then(|| FullReplica { partition: id, is_stalled: disk.room.is_stalled(id) })
        });
        full.collect()
    }
}
