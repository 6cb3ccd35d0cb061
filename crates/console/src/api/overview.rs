//! Samples of the whole cluster.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use vltava_client::admin::LATEST;
use vltava_protocol::make;
use vltava_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use vltava_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use vltava_protocol::messages::{DescribeLogDirsRequest, DescribeQuorumRequest};
use vltava_types::ErrorCode;

use super::{Long, Reply};
use crate::cluster::{ByPartition, Cluster, Layout, address, lookup, may_describe};
use crate::sessions::User;

const DESCRIBE_QUORUM_VERSION: i16 = 2;
pub const DESCRIBE_LOG_DIRS_VERSION: i16 = 4;

/// During an election the sample goes out without a controller.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Deserialize)]
pub struct Known {
    /// The `version` of the page's last sample. If it is still current, `topics` is null.
    version: Option<String>,
}

/// The sizes of logs in bytes. Empty for a user who may not describe the cluster.
#[derive(Default)]
pub struct Sizes {
    /// Of each partition's leader.
    pub partitions: ByPartition<i64>,
    /// Of all replicas on each broker.
    brokers: BTreeMap<i32, Long>,
}

/// What DescribeQuorum says.
enum Quorum {
    Led(Value),
    /// The broker has no contact with a leader that a majority follows, so its metadata is stale.
    Lost,
    /// There was no answer in time, or the user may not ask.
    Unknown,
}

/// Brokers, the controller, and each partition as `[leader, leader epoch, replicas, ISR]`.
pub async fn cluster(User { cluster, .. }: User, Query(known): Query<Known>) -> Reply {
    let described = cluster.describe().await?;
    let quorum = if may_describe(&described) { quorum(&cluster).await } else { Quorum::Unknown };
    let layout = cluster.layout(None).await?;
    let topics = layout.topics.iter().map(|(name, topic)| {
        let partitions = topic.partitions.iter().map(|partition| {
            (partition.leader_id, partition.leader_epoch, &partition.replica_nodes, &partition.isr_nodes)
        });
        (name, topic.is_internal, partitions.collect::<Vec<_>>())
    });
    let topics: Vec<_> = topics.collect();
    let mut hasher = DefaultHasher::new();
    topics.hash(&mut hasher);
    let version = format!("{:x}", hasher.finish());
    let mut brokers: Vec<_> = described.brokers.iter().collect();
    brokers.sort_by_key(|broker| broker.broker_id);
    let brokers = brokers.into_iter().map(|broker| {
        json!({
            "id": broker.broker_id,
            "address": address(&broker.host, broker.port),
            "rack": broker.rack.as_deref(),
            // Metadata lists a fenced broker a little longer, and omits one that is isolated from the quorum.
            "live": !broker.is_fenced && layout.brokers.contains_key(&broker.broker_id),
        })
    });
    Ok(Json(json!({
        "id": described.cluster_id.as_str(),
        "brokers": brokers.collect::<Vec<_>>(),
        "may_describe": may_describe(&described),
        "quorum_lost": matches!(quorum, Quorum::Lost),
        "quorum": if let Quorum::Led(description) = quorum { Some(description) } else { None },
        "topics": (known.version.as_ref() != Some(&version)).then_some(topics),
        "version": version,
    })))
}

/// Each partition as `[leader, high watermark, size]`, for all topics but the internal ones.
pub async fn throughput(User { cluster, .. }: User) -> Reply {
    let mut layout = cluster.layout(None).await?;
    layout.topics.retain(|_, topic| !topic.is_internal);
    let (ends, sizes) = tokio::join!(cluster.offsets(&layout, LATEST, false), sizes(&cluster, &layout, true));
    let topics = layout.topics.iter().map(|(name, topic)| {
        let partitions = topic.partitions.iter().map(|partition| {
            let value = |values| lookup(values, name, partition.partition_index).map(Long);
            (partition.leader_id, value(&ends), value(&sizes.partitions))
        });
        (name, partitions.collect::<Vec<_>>())
    });
    Ok(Json(json!({ "topics": topics.collect::<Vec<_>>(), "stored": sizes.brokers })))
}

/// Asks every broker about the topics of `layout`, or about all.
pub async fn sizes(cluster: &Cluster, layout: &Layout, all_topics: bool) -> Sizes {
    let mut sizes = Sizes::default();
    if !cluster.describe().await.is_ok_and(|described| may_describe(&described)) {
        return sizes;
    }
    let wanted = (!all_topics).then(|| {
        let topics = layout.topics.iter().map(|(name, topic)| {
            let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
            make!(DescribableLogDirTopic { topic: name.as_str().into(), partitions })
        });
        topics.collect()
    });
    let request = make!(DescribeLogDirsRequest { topics: wanted });
    for (broker, response) in cluster.call_all(layout, DESCRIBE_LOG_DIRS_VERSION, request).await {
        let Ok(response) = response else { continue };
        let stored = sizes.brokers.entry(broker).or_insert(Long(0));
        for topic in response.results.iter().flat_map(|directory| &directory.topics) {
            let of_topic = sizes.partitions.entry(topic.name.to_string()).or_default();
            for partition in &topic.partitions {
                stored.0 += partition.partition_size;
                if !partition.is_future_key && layout.leader(&topic.name, partition.partition_index) == Some(broker) {
                    of_topic.insert(partition.partition_index, partition.partition_size);
                }
            }
        }
    }
    sizes
}

async fn quorum(cluster: &Cluster) -> Quorum {
    let partitions = vec![make!(PartitionData { partition_index: 0 })];
    let topics = vec![make!(TopicData { topic_name: "__cluster_metadata".into(), partitions })];
    let request = make!(DescribeQuorumRequest { topics });
    let response = tokio::time::timeout(QUORUM_TIMEOUT, cluster.call_any(DESCRIBE_QUORUM_VERSION, &request)).await;
    let Ok(Ok(response)) = response else { return Quorum::Unknown };
    match response.topics.first().and_then(|topic| topic.partitions.first()) {
        Some(quorum) if quorum.error_code == ErrorCode::LeaderNotAvailable.code() => Quorum::Lost,
        Some(quorum) if quorum.error_code == 0 && quorum.leader_id >= 0 => {
            let voters: Vec<i32> = quorum.current_voters.iter().map(|voter| voter.replica_id).collect();
            Quorum::Led(json!({ "leader": quorum.leader_id, "term": quorum.leader_epoch, "voters": voters }))
        }
        _ => Quorum::Unknown,
    }
}
