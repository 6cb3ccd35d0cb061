//! What a scrape reads once and publishes under several names.

use std::sync::Arc;

use vltava_broker::Broker;
use vltava_broker::partition::{Partition, Replication};
use vltava_broker::replica_manager::LogDirStatus;
use vltava_metadata::ClusterImage;
use vltava_quorum::{Activity, QuorumStatus};
use vltava_types::BrokerId;

use crate::NodeView;

/// The cluster as this node knows it.
pub(super) struct ClusterState {
    pub image: Arc<ClusterImage>,
    pub status: QuorumStatus,
    pub activity: Activity,
    pub is_quorum_lost: bool,
    /// `None` also while the quorum is lost.
    pub leader: Option<BrokerId>,
    pub is_controller: bool,
    pub live_brokers: u64,
    pub partitions: u64,
    pub offline_partitions: u64,
}

/// One broker's replicas. The counts are of partitions that it leads, except for `out_of_sync`.
#[derive(Default)]
pub(super) struct ReplicaState {
    pub hosted: Vec<Arc<Partition>>,
    pub led_here: Vec<(Arc<Partition>, Replication)>,
    pub log_dirs: Vec<LogDirStatus>,
    pub led: u64,
    pub under_replicated: u64,
    pub under_min_isr: u64,
    pub at_min_isr: u64,
    pub reassigning: u64,
    pub out_of_sync: u64,
}

impl ClusterState {
    pub(super) fn read(view: &NodeView) -> Self {
        let status = view.quorum.status();
        let image = view.quorum.images().borrow().clone();
        let is_quorum_lost = view.is_quorum_lost();
        let leader = status.leader.filter(|_| !is_quorum_lost);
        Self {
            activity: view.quorum.activity(),
            is_quorum_lost,
            leader,
            is_controller: leader == Some(view.node_id),
            live_brokers: image.live_brokers().count() as u64,
            partitions: image.topics.values().map(|topic| topic.partitions.len() as u64).sum(),
            offline_partitions: image.partitions().filter(|(_, partition)| partition.leader.is_none()).count() as u64,
            status,
            image,
        }
    }
}

impl ReplicaState {
    pub(super) fn read(broker: &Broker, image: &ClusterImage) -> Self {
        let node_id = broker.node_id;
        let replicas = &broker.replicas;
        let mut state = Self { hosted: replicas.partitions(), log_dirs: replicas.log_dirs(), ..Self::default() };
        for (_, partition) in image.partitions() {
            if partition.leader == Some(node_id) {
                state.led += 1;
                state.under_replicated += u64::from(partition.isr.len() < partition.replicas.len());
                state.reassigning += u64::from(partition.is_reassigning());
            }
            state.out_of_sync += u64::from(partition.replicas.contains(&node_id) && !partition.isr.contains(&node_id));
        }
        for partition in &state.hosted {
            let Some(replication) = partition.replication() else { continue };
            state.under_min_isr += u64::from(replication.spare_in_sync_replicas < 0);
            state.at_min_isr += u64::from(replication.spare_in_sync_replicas == 0);
            state.led_here.push((Arc::clone(partition), replication));
        }
        state
    }
}
