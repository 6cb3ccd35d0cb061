//! Serves other brokers' requests to the partitions that this broker leads: replica streams and consumer lag queries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use vltava_config::ReplicaSelector;
use vltava_host::task;
use vltava_peer::CallError;
use vltava_peer::disks::DiskComparison;
use vltava_peer::positions::{Position, PositionsRequest, WithLogStart};
use vltava_peer::replica::{FollowerFrames, Hello, LeaderFrame};
use vltava_types::{BrokerId, ErrorCode};

use super::dynamic_config::DynamicConfig;
use super::hosted_partitions::HostedPartitions;
use super::local_broker::LocalBroker;
use crate::partition::{Partition, PartitionContext};
use crate::quota::Quota;
use crate::replica_stream::{self, Rates, Throttle};

pub(super) struct PeerRequests {
    broker: Arc<LocalBroker>,
    config: DynamicConfig,
    partitions: Arc<HostedPartitions>,
    /// Limits what all streams together send to replicas that are not in sync.
    leader_quota: Quota,
    /// The same for the replicas that the balancer adds.
    balancer_quota: Quota,
    /// The same for the streams of each follower that issues no grants.
    follower_quotas: Mutex<BTreeMap<BrokerId, Arc<Quota>>>,
}

impl PeerRequests {
    pub fn new(broker: &Arc<LocalBroker>, config: &DynamicConfig, partitions: &Arc<HostedPartitions>) -> Self {
        Self {
            broker: Arc::clone(broker),
            config: config.clone(),
            partitions: Arc::clone(partitions),
            leader_quota: Quota::default(),
            balancer_quota: Quota::default(),
            follower_quotas: Mutex::default(),
        }
    }

    /// Serves one follower's replica stream until it ends.
    pub async fn serve_follower(
        &self,
        context: &PartitionContext,
        hello: Hello,
        frames: FollowerFrames,
        updates: mpsc::Sender<LeaderFrame>,
    ) {
        if !self.is_recipient(hello.leader, &hello.cluster_id) {
            tracing::warn!(name: "every-30-seconds", ?hello, "rejected a replica stream that is addressed to another broker");
            return;
        }
        tracing::debug!(follower = %hello.follower, "a follower opened its stream");
        let rates = || Rates {
            leader: self.config.rate("leader.replication.throttled.rate"),
            follower: self.config.rate_of(hello.follower, "follower.replication.throttled.rate"),
            balancer: self.config.balancer_rate(),
        };
        let is_balanced = |id| {
            let image = self.broker.committed_image();
            let is_added =
                self.broker.assignment(id, &image).is_some_and(|it| it.adding_replicas.contains(&hello.follower));
            (is_added && image.balancer.moves.contains_key(&id))
                || image.balancer.repair_directory(id, hello.follower).is_some()
        };
        let follower_quota = self.quota_of(hello.follower);
        let throttle = Throttle {
            leader: &self.leader_quota,
            follower: &follower_quota,
            balancer: &self.balancer_quota,
            is_balanced: &is_balanced,
            rates: &rates,
        };
        let has_follower_reads = self.broker.config.replication.replica_selector == ReplicaSelector::RackAware;
        let delay = if has_follower_reads { Duration::ZERO } else { replica_stream::HIGH_WATERMARK_DELAY };
        let memory = self.broker.stream_memory.share();
        let _open = context.follower_links.on_stream_opened(hello.follower);
        let on_frame = || context.follower_links.on_frame(hello.follower, || context.now_ms());
        replica_stream::serve(&hello, frames, memory, &|id| self.partitions.get(id), throttle, delay, &on_frame).await;
        // This ends the response.
        drop(updates);
    }

    /// Passes a follower's report of its slow disk to the partitions.
    pub fn on_slow_replicas(&self, request: &DiskComparison) -> Result<(), CallError> {
        if !self.is_recipient(request.recipient, &request.cluster_id) {
            return Err(CallError::Refused("the request is addressed to another broker".to_owned()));
        }
        for partition in request.slow_replicas.iter().filter_map(|id| self.partitions.get(*id)) {
            partition.on_slow_follower(request.sender);
        }
        Ok(())
    }

    /// Looks up consumer positions in the logs, for a group coordinator's lag metrics.
    pub async fn find_positions(&self, request: PositionsRequest) -> Result<Vec<WithLogStart>, CallError> {
        if !self.is_recipient(request.leader, &request.cluster_id) {
            return Err(CallError::Refused("the request is addressed to another broker".to_owned()));
        }
        let lookups: Vec<(Position, Option<Arc<Partition>>)> =
            request.positions.into_iter().map(|position| (position, self.partitions.get(position.partition))).collect();
        let look_up = |(position, partition): (Position, Option<Arc<Partition>>)| {
            let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            Ok((partition.lag_info(position.offset, position.with_timestamp)?, Some(partition.log_start_offset())))
        };
        Ok(task::blocking(move || lookups.into_iter().map(look_up).collect()).await)
    }

    fn quota_of(&self, follower: BrokerId) -> Arc<Quota> {
        let mut quotas = self.follower_quotas.lock();
        quotas.retain(|_, quota| Arc::strong_count(quota) > 1);
        Arc::clone(quotas.entry(follower).or_default())
    }

    pub fn is_recipient(&self, broker_id: BrokerId, cluster_id: &str) -> bool {
        broker_id == self.broker.id() && cluster_id == self.broker.committed_image().cluster_id
    }
}
