//! This broker's identity, static settings and registration, and what an image says about its replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_config::BrokerConfig;
use vltava_metadata::configs::Configs;
use vltava_metadata::{ClusterImage, Endpoint, PartitionImage};
use vltava_peer::failures::TransferFailures;
use vltava_types::{BrokerEpoch, BrokerId, TopicId, TopicPartition};

use crate::controller::Controller;
use crate::lost_leaders::LostLeaders;
use crate::memory::MemoryBudget;
use crate::partition_config::PartitionConfig;
use crate::replica_fetcher::FetcherContext;
use crate::stream_memory::{MemoryShare, StreamMemory};

/// This broker as a member of the cluster.
pub(super) struct LocalBroker {
    pub config: Arc<BrokerConfig>,
    pub controller: Arc<dyn Controller>,
    pub stream_memory: Arc<StreamMemory>,
    pub transfer_failures: TransferFailures,
    pub lost_leaders: Mutex<LostLeaders>,
    /// [`BrokerEpoch::NONE`] until the first registration.
    epoch: AtomicI64,
}

impl LocalBroker {
    pub fn new(config: Arc<BrokerConfig>, controller: Arc<dyn Controller>) -> Self {
        Self {
            stream_memory: StreamMemory::new(MemoryBudget::new(&config).replication_bytes()),
            transfer_failures: TransferFailures::default(),
            lost_leaders: Mutex::default(),
            config,
            controller,
            epoch: AtomicI64::new(BrokerEpoch::NONE.value()),
        }
    }

    pub fn id(&self) -> BrokerId {
        self.config.node_id
    }

    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Stores the epoch of a new registration and returns the former one.
    pub fn replace_epoch(&self, epoch: BrokerEpoch) -> BrokerEpoch {
        BrokerEpoch(self.epoch.swap(epoch.value(), Ordering::AcqRel))
    }

    /// The newest committed image, which the broker may not have applied yet.
    pub fn committed_image(&self) -> Arc<ClusterImage> {
        self.controller.images().borrow().clone()
    }

    /// Whether `image` holds the current registration.
    pub fn is_registered_in(&self, image: &ClusterImage) -> bool {
        image.broker(self.id()).is_some_and(|broker| broker.broker_epoch == self.epoch())
    }

    /// The partition, if `image` assigns one of its replicas to this broker.
    pub fn assignment<'a>(&self, id: TopicPartition, image: &'a ClusterImage) -> Option<&'a Arc<PartitionImage>> {
        image.partition(id.topic_id, id.partition).filter(|partition| partition.replicas.contains(&self.id()))
    }

    /// Whether this broker leads the partition or may be elected: it is in the ISR, the ELR or the last known ELR.
    pub fn is_leader_candidate(&self, partition: &PartitionImage) -> bool {
        partition.is_leader_candidate(self.id())
    }

    /// The settings of a topic's partitions on this broker, as of `image`.
    pub fn partition_config(&self, image: &ClusterImage, topic_id: TopicId) -> Arc<PartitionConfig> {
        let configs = Configs { image, broker_id: self.id(), properties: &self.config.properties };
        let phase = image.mirrors.topics.get(&topic_id).map(|topic| topic.phase);
        Arc::new(PartitionConfig::new(configs.topic(topic_id), &self.config).with_mirror_phase(phase))
    }
}

impl FetcherContext for LocalBroker {
    fn node_id(&self) -> BrokerId {
        self.id()
    }

    fn cluster_id(&self) -> String {
        self.committed_image().cluster_id.clone()
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        self.epoch()
    }

    fn peer(&self, broker: BrokerId) -> Option<Endpoint> {
        self.committed_image().broker(broker).map(|registration| registration.peer.clone())
    }

    fn memory_share(&self) -> MemoryShare {
        self.stream_memory.share()
    }

    fn failures(&self) -> &TransferFailures {
        &self.transfer_failures
    }

    fn min_shards(&self) -> usize {
        self.config.values().size("num.replica.fetchers")
    }

    fn on_stream_opened(&self, leader: BrokerId) {
        self.lost_leaders.lock().on_stream_opened(leader);
    }

    fn on_stream_lost(&self, leader: BrokerId) {
        if let Some(registration) = self.committed_image().broker(leader) {
            self.lost_leaders.lock().on_stream_lost(leader, registration.broker_epoch, Instant::now());
        }
    }

    fn credit_bytes(&self) -> u64 {
        self.config.replication.replica_fetch_response_max_bytes as u64
    }
}
