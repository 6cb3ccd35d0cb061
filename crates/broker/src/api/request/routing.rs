//! Resolves the topics and partitions of a request to local replicas, or to hints about their leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_metadata::ClusterImage;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::partition::{Isolation, Partition};

/// How often a response that waits for an election checks whether one is still expected.
const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The local replica of a partition. Fails with NOT_LEADER_OR_FOLLOWER if only other brokers host it, which means that
/// the client's metadata is stale.
pub fn hosted_partition(
    broker: &Broker,
    image: &ClusterImage,
    topic_id: TopicId,
    partition: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let partition = PartitionIndex(partition);
    if image.partition(topic_id, partition).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    match broker.replicas.partition(TopicPartition { topic_id, partition }) {
        Some(replica) => Ok(replica),
        // The topic was deleted since the request took its image.
        None if broker.image().topic(topic_id).is_none() => Err(ErrorCode::UnknownTopicOrPartition),
        None => Err(ErrorCode::NotLeaderOrFollower),
    }
}

/// As [`hosted_partition`], for requests that name their topics.
pub fn hosted_partition_by_name(
    broker: &Broker,
    image: &ClusterImage,
    topic: &str,
    partition: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let topic_id = image.topic_id(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    hosted_partition(broker, image, topic_id, partition)
}

/// This broker's id, if it is probably fenced although its image says otherwise. Clients request metadata over existing
/// connections, so a broker that is cut off must stop naming itself as a leader.
pub fn presumed_fenced(broker: &Broker, image: &ClusterImage) -> Option<BrokerId> {
    let own_id = broker.node_id;
    let has_others =
        || image.brokers.values().any(|other| other.is_broker && !other.fenced && other.broker_id != own_id);
    (broker.replicas.may_be_replaced() && image.is_live(own_id) && has_others()).then_some(own_id)
}

/// `image`, or a later one if the response `names` a broker that has probably just died. A client that is sent to that
/// broker asks again only after its backoff, which is much longer than the election.
pub async fn image_after_failover(
    broker: &Broker,
    mut image: Arc<ClusterImage>,
    names: impl Fn(&ClusterImage, BrokerId) -> bool,
) -> Arc<ClusterImage> {
    let mut awaited = broker.replicas.lost_leaders(&image);
    awaited.retain(|id| names(&image, *id));
    while !awaited.is_empty() {
        let mut images = broker.replicas.assigned_images();
        let newer = images.wait_for(|newer| image.offset < newer.offset);
        let is_closed = tokio::time::timeout(RECHECK_INTERVAL, newer).await.is_ok_and(|newer| newer.is_err());
        image = broker.image();
        let lost = broker.replicas.lost_leaders(&image);
        awaited.retain(|id| lost.contains(id) && !is_closed);
    }
    image
}

/// The leader epoch in a client's request. A negative value means none (KIP-320).
pub fn epoch_of_client(leader_epoch: i32) -> Option<LeaderEpoch> {
    (leader_epoch >= 0).then_some(LeaderEpoch(leader_epoch))
}

/// As [`epoch_of_client`], for the APIs in which Kafka treats epochs below -1 as stale.
pub fn strict_epoch_of_client(leader_epoch: i32) -> Option<LeaderEpoch> {
    Some(LeaderEpoch(leader_epoch)).filter(|epoch| *epoch != LeaderEpoch::NONE)
}

/// Reads Kafka's `IsolationLevel`.
pub const fn isolation(level: i8) -> Result<Isolation, ErrorCode> {
    match level {
        0 => Ok(Isolation::ReadUncommitted),
        1 => Ok(Isolation::ReadCommitted),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Groups a request's entries by topic, in the order of first mention. As in Kafka, the last entry for a partition counts.
pub fn by_topic<'a, T>(entries: impl Iterator<Item = (&'a str, i32, T)>) -> Vec<(&'a str, Vec<(i32, T)>)> {
    let mut topics: Vec<(&str, Vec<(i32, T)>)> = vec![];
    let mut topic_positions = BTreeMap::new();
    let mut partition_positions = BTreeMap::new();
    for (name, index, entry) in entries {
        let topic = *topic_positions.entry(name).or_insert_with(|| {
            topics.push((name, vec![]));
            topics.len() - 1
        });
        let partitions = &mut topics[topic].1;
        let position = *partition_positions.entry((topic, index)).or_insert(partitions.len());
        match partitions.get_mut(position) {
            Some(earlier) => earlier.1 = entry,
            None => partitions.push((index, entry)),
        }
    }
    topics
}

/// Adds the partitions of each of `more` to the first of `topics` with the same key, or appends the topic if there is none.
pub fn merge_topics<T, K: Ord, P>(
    topics: &mut Vec<T>,
    more: Vec<T>,
    key: impl Fn(&T) -> K,
    partitions: impl Fn(&mut T) -> &mut Vec<P>,
) {
    let mut positions = BTreeMap::new();
    for (position, topic) in topics.iter().enumerate() {
        positions.entry(key(topic)).or_insert(position);
    }
    for mut topic in more {
        let position = *positions.entry(key(&topic)).or_insert(topics.len());
        match topics.get_mut(position) {
            Some(first) => partitions(first).append(partitions(&mut topic)),
            None => topics.push(topic),
        }
    }
}

/// Leaders named in a response, so that clients find them without asking for metadata first (KIP-951).
#[derive(Default)]
pub struct LeaderHints {
    leaders: BTreeSet<BrokerId>,
}

/// The endpoint of a hinted leader.
pub struct NodeAddress {
    pub node_id: BrokerId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

/// The hinted leaders as a response's `NodeEndpoints`, whose generated type differs between APIs.
macro_rules! node_endpoints {
    ($endpoint:path, $context:expr, $hints:expr) => {{
        let addresses = $hints.addresses($context.broker, &$context.connection.listener).into_iter();
        let endpoints = addresses.map(|address| {
            vltava_protocol::make!($endpoint {
                node_id: address.node_id.value(),
                host: address.host.into(),
                port: i32::from(address.port),
                rack: address.rack.map(Into::into),
            })
        });
        endpoints.collect()
    }};
}
pub(crate) use node_endpoints;

impl LeaderHints {
    /// Returns and records a partition's leader. Uses the newest image, because the request's own image may be stale.
    pub fn name(&mut self, broker: &Broker, partition: TopicPartition) -> Option<(BrokerId, LeaderEpoch)> {
        let image = broker.image();
        let partition = image.partition(partition.topic_id, partition.partition)?;
        let leader = partition.leader.filter(|leader| Some(*leader) != presumed_fenced(broker, &image))?;
        self.leaders.insert(leader);
        Some((leader, partition.leader_epoch))
    }

    /// The endpoints, on the client's listener, of the leaders named so far.
    pub fn addresses(&self, broker: &Broker, listener: &str) -> Vec<NodeAddress> {
        let image = broker.image();
        let address = |node_id: &BrokerId| {
            let registration = image.broker(*node_id)?;
            let endpoint = registration.listeners.get(listener)?;
            Some(NodeAddress {
                node_id: *node_id,
                host: endpoint.host.clone(),
                port: endpoint.port,
                rack: registration.rack.clone(),
            })
        };
        self.leaders.iter().filter_map(address).collect()
    }
}
