//! Reads offsets and records from the source's partition leaders.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use vltava_admin_messages::mirrors::Failure;
use vltava_client::ClientError;
use vltava_client::admin::{EARLIEST, EARLIEST_LOCAL, LATEST};
use vltava_protocol::make;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::fetch_response::PartitionData;
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::messages::{FetchRequest, ListOffsetsRequest, StrBytes, WireId as _};
use vltava_protocol::versions::ApiKey;
use vltava_replica::partition::Isolation;
use vltava_types::{LeaderEpoch, Offset, TopicId};

use super::{Source, check};
use crate::batches::MAX_OFFSET;

/// The first version that names topics by id, so that it cannot read a recreated topic.
const FETCH_BY_ID: i16 = 13;

/// The first version of ListOffsets that knows tiered storage.
const LIST_LOCAL_OFFSETS: i16 = 8;

const MIN_PARTITION_BYTES: usize = 1 << 20;

/// Where a partition is on the source.
#[derive(Clone, Debug)]
pub struct Route {
    pub topic: StrBytes,
    pub topic_id: TopicId,
    pub partition: i32,
    /// -1 if there is none.
    pub leader: i32,
    pub leader_epoch: i32,
}

/// The limits of one fetch.
#[derive(Clone, Copy)]
pub struct FetchLimits {
    pub isolation: Isolation,
    pub max_bytes: usize,
    pub max_wait_ms: i32,
}

/// A result for each requested partition, in their order.
pub type Each<T> = Result<Vec<Result<T, Failure>>, Failure>;

/// One list for each leader.
pub fn by_leader(routes: impl Iterator<Item = Route>) -> Vec<Vec<Route>> {
    let mut runs = BTreeMap::<i32, Vec<Route>>::new();
    routes.for_each(|route| runs.entry(route.leader).or_default().push(route));
    runs.into_values().collect()
}

/// The topic's partitions by index.
pub fn routes(topic: &MetadataResponseTopic) -> BTreeMap<i32, Route> {
    let routes = topic.partitions.iter().map(|partition| Route {
        topic: topic.name.clone().unwrap_or_default(),
        topic_id: TopicId::from_wire(topic.topic_id),
        partition: partition.partition_index,
        leader: partition.leader_id,
        leader_epoch: partition.leader_epoch,
    });
    routes.map(|route| (route.partition, route)).collect()
}

impl Source {
    /// The log start offsets and high watermarks of partitions with the same leader.
    pub async fn offsets(&mut self, routes: &[&Route]) -> Each<Range<Offset>> {
        let starts = self.list_offsets(routes, EARLIEST, Isolation::ReadUncommitted).await?;
        let ends = self.list_offsets(routes, LATEST, Isolation::ReadUncommitted).await?;
        Ok(starts.into_iter().zip(ends).map(|(start, end)| Ok(start?..end?)).collect())
    }

    /// The offsets below which the records are only in an object store.
    pub async fn remote_ends(&mut self, routes: &[&Route]) -> Each<Offset> {
        let Some(leader) = routes.first().map(|route| route.leader) else { return Ok(vec![]) };
        if !self.supports(Some(leader), ApiKey::ListOffsets, LIST_LOCAL_OFFSETS).await? {
            return Ok(vec![Ok(Offset(0)); routes.len()]);
        }
        self.list_offsets(routes, EARLIEST_LOCAL, Isolation::ReadUncommitted).await
    }

    pub async fn last_stable_offsets(&mut self, routes: &[&Route]) -> Each<Offset> {
        self.list_offsets(routes, LATEST, Isolation::ReadCommitted).await
    }

    /// Fetches partitions with the same leader, each from an offset and with its last fetched epoch. Returns no
    /// results if a quota on the source is exceeded.
    pub async fn fetch(
        &mut self,
        wanted: &[(&Route, Offset, LeaderEpoch)],
        limits: FetchLimits,
    ) -> Each<PartitionData> {
        let Some(leader) = wanted.first().map(|(route, ..)| Some(route.leader)) else { return Ok(vec![]) };
        let has_ids = wanted.iter().all(|(route, ..)| !route.topic_id.is_zero());
        let is_by_id = has_ids && self.supports(leader, ApiKey::Fetch, FETCH_BY_ID).await?;
        let key = |route: &Route| match is_by_id {
            true => (StrBytes::default(), route.topic_id),
            false => (route.topic.clone(), TopicId::ZERO),
        };
        // With a throttle, a response is worth at most a quarter of a second.
        let throttled = usize::try_from(self.settings.throttle).ok().filter(|rate| *rate > 0);
        let max_bytes = throttled.map_or(limits.max_bytes, |rate| rate.div_ceil(4).min(limits.max_bytes));
        let topics = wanted.chunk_by(|one, next| one.0.topic == next.0.topic).map(|run| {
            let partitions = run.iter().map(|(route, offset, last_epoch)| {
                make!(FetchPartition {
                    partition: route.partition,
                    current_leader_epoch: route.leader_epoch,
                    fetch_offset: offset.value(),
                    last_fetched_epoch: last_epoch.value(),
                    partition_max_bytes: (max_bytes / wanted.len()).max(MIN_PARTITION_BYTES) as i32,
                })
            });
            let (topic, topic_id) = key(run[0].0);
            make!(FetchTopic { topic, topic_id: topic_id.to_wire(), partitions: partitions.collect() })
        });
        let request = make!(FetchRequest {
            replica_id: -1,
            max_wait_ms: limits.max_wait_ms,
            min_bytes: 1,
            max_bytes: max_bytes as i32,
            isolation_level: i8::from(limits.isolation == Isolation::ReadCommitted),
            session_epoch: -1,
            topics: topics.collect(),
        });
        let version = FETCH_BY_ID - i16::from(!is_by_id);
        let response = self.call(leader, version, &request).await?;
        check(response.error_code, "Read on the topic")?;
        if let Ok(delay_ms @ 1..) = u64::try_from(response.throttle_time_ms) {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            if response.responses.is_empty() {
                // A broker that enforces a quota returns no partitions (KIP-219).
                return Ok(vec![]);
            }
        }
        let mut found = BTreeMap::new();
        for topic in response.responses {
            let key = (topic.topic, TopicId::from_wire(topic.topic_id));
            found.extend(topic.partitions.into_iter().map(|data| ((key.clone(), data.partition_index), data)));
        }
        let results = wanted.iter().map(|(route, ..)| {
            let data = found.remove(&(key(route), route.partition)).ok_or(ClientError::Incomplete)?;
            check(data.error_code, "Read on the topic")?;
            valid(data.high_watermark.max(data.log_start_offset).max(0)).map(|_| data)
        });
        Ok(results.collect())
    }

    async fn list_offsets(&mut self, routes: &[&Route], timestamp: i64, isolation: Isolation) -> Each<Offset> {
        let Some(leader) = routes.first().map(|route| route.leader) else { return Ok(vec![]) };
        let mut by_topic: BTreeMap<StrBytes, Vec<_>> = BTreeMap::new();
        for route in routes {
            let partition_index = route.partition;
            let current_leader_epoch = route.leader_epoch;
            let partition = make!(ListOffsetsPartition { partition_index, current_leader_epoch, timestamp });
            by_topic.entry(route.topic.clone()).or_default().push(partition);
        }
        let topics =
            by_topic.into_iter().map(|(name, partitions)| make!(ListOffsetsTopic { name, partitions })).collect();
        let isolation_level = i8::from(isolation == Isolation::ReadCommitted);
        let request = make!(ListOffsetsRequest { replica_id: -1, isolation_level, topics });
        let response = self.call(Some(leader), LIST_LOCAL_OFFSETS, &request).await?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            found.extend(topic.partitions.iter().map(|listed| ((&topic.name, listed.partition_index), listed)));
        }
        let results = routes.iter().map(|route| {
            let listed = found.get(&(&route.topic, route.partition)).ok_or(ClientError::Incomplete)?;
            // A source without tiered storage may know no local offset.
            let offset = if timestamp == EARLIEST_LOCAL { listed.offset.max(0) } else { listed.offset };
            check(listed.error_code, "Describe on the topic").and_then(|()| valid(offset))
        });
        Ok(results.collect())
    }
}

fn valid(offset: i64) -> Result<Offset, Failure> {
    let valid = Some(Offset(offset)).filter(|offset| (Offset(0)..MAX_OFFSET).contains(offset));
    valid.ok_or_else(|| Failure::retriable(format!("the source reported the invalid offset {offset}")))
}
