//! Finds the topics that use a registry which the mirror's user may not see.
//!
//! A source refuses to describe `_schemas` whether it exists or not. Its log directories tell, if the user may describe
//! the cluster. The mirror holds records back only if the topic exists, because managed services have none.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_admin_messages::mirrors::Failure;
use vltava_host::task;
use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES};
use vltava_protocol::make;
use vltava_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use vltava_replica::partition::Isolation;
use vltava_types::{ErrorCode, LeaderEpoch};

use super::serves_registry;
use crate::batches;
use crate::node::Node;
use crate::source::Source;
use crate::source::partitions::{FetchLimits, Route, by_leader, routes};

/// Of the last offsets of a partition, some may be markers.
const SAMPLED_OFFSETS: i64 = 10;
const SAMPLED_PARTITIONS: usize = 3;
const PARTITIONS_PER_FETCH: usize = 16;

/// Higher ids are more likely other binary data.
const MAX_LIKELY_ID: u32 = 1 << 20;

pub const REASON: &str = "its records have schema ids, and the mirror's user needs Read on the source's _schemas";

const UNKNOWN_REASON: &str = "its records seem to have schema ids that the mirror cannot compare, so this cluster's \
                              registry may need their schemas under the same ids";

/// How long a fetcher relies on what the log directories have shown. Each search asks every broker of the source.
const PRESENCE_LIFETIME: Duration = Duration::from_secs(60);

/// Whether a source has the `_schemas` that it hides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Present,
    Absent,
    Unknown,
}

pub fn is_hidden(registry: &MetadataResponseTopic) -> bool {
    registry.error_code == ErrorCode::TopicAuthorizationFailed.code()
}

/// Follows a metadata request for which the source has hidden `_schemas`.
pub async fn presence(source: &mut Source) -> Presence {
    let earlier = source.hidden_registry;
    if let Some((presence, _)) = earlier.filter(|(_, checked_at)| checked_at.elapsed() < PRESENCE_LIFETIME) {
        return presence;
    }
    let presence = match (search_log_dirs(source).await, earlier) {
        // A broker that fails to answer must not release the records.
        (Presence::Unknown, Some((Presence::Present, _))) => Presence::Present,
        (found, _) => found,
    };
    source.hidden_registry = Some((presence, Instant::now()));
    presence
}

async fn search_log_dirs(source: &mut Source) -> Presence {
    let topic = make!(DescribableLogDirTopic { topic: SCHEMAS_TOPIC.into(), partitions: vec![0] });
    let request = make!(DescribeLogDirsRequest { topics: Some(vec![topic]) });
    let mut presence = Presence::Absent;
    for broker in source.broker_ids() {
        let Ok(DescribeLogDirsResponse { results: directories, .. }) = source.call(Some(broker), 4, &request).await
        else {
            presence = Presence::Unknown;
            continue;
        };
        // A broker that denies the request lists no directory, and the others would deny it too.
        if directories.is_empty() {
            return Presence::Unknown;
        }
        if directories.iter().flat_map(|directory| &directory.topics).any(|topic| !topic.partitions.is_empty()) {
            return Presence::Present;
        }
        if directories.iter().any(|directory| directory.error_code != ErrorCode::None.code()) {
            presence = Presence::Unknown;
        }
    }
    presence
}

/// Those of `topics` whose last records have schema ids, with the reason. Empty unless this cluster has a registry, the
/// source hides `_schemas`, and its presence is among `reported`.
pub async fn users(
    node: &Node,
    source: &mut Source,
    topics: &[&MetadataResponseTopic],
    reported: &[Presence],
) -> Result<BTreeMap<String, String>, Failure> {
    let mut found = BTreeMap::new();
    if topics.is_empty() || !(serves_registry(node) || node.image().topic_id(SCHEMAS_TOPIC).is_some()) {
        return Ok(found);
    }
    let registry = source.metadata(Some(vec![SCHEMAS_TOPIC])).await?.remove(SCHEMAS_TOPIC);
    if !registry.as_ref().is_some_and(is_hidden) {
        return Ok(found);
    }
    let presence = presence(source).await;
    if !reported.contains(&presence) {
        return Ok(found);
    }
    let reason = if presence == Presence::Present { REASON } else { UNKNOWN_REASON };
    let runs = by_leader(topics.iter().flat_map(|topic| routes(topic).into_values()).filter(|route| route.leader >= 0));
    for run in runs {
        let run: Vec<&Route> = run.iter().collect();
        let offsets = source.offsets(&run).await?;
        let mut counts = BTreeMap::<&str, usize>::new();
        let mut wanted = vec![];
        for (route, offsets) in run.into_iter().zip(offsets) {
            let count = counts.entry(route.topic.as_str()).or_default();
            if let Some(offsets) = offsets.ok().filter(|it| !it.is_empty() && *count < SAMPLED_PARTITIONS) {
                wanted.push((route, offsets.start.max(offsets.end.plus(-SAMPLED_OFFSETS)), LeaderEpoch::NONE));
                *count += 1;
            }
        }
        for wanted in wanted.chunks(PARTITIONS_PER_FETCH) {
            let limits =
                FetchLimits { isolation: Isolation::ReadUncommitted, max_bytes: wanted.len() << 20, max_wait_ms: 500 };
            for ((route, ..), data) in wanted.iter().zip(source.fetch(wanted, limits).await?) {
                if has_schema_id(data.ok().and_then(|data| data.records).unwrap_or_default(), presence).await {
                    found.insert(route.topic.to_string(), reason.to_owned());
                }
            }
        }
    }
    Ok(found)
}

/// Whether any key or value begins with Confluent's framing: a zero byte and an id.
pub async fn has_schema_id(records: Bytes, registry: Presence) -> bool {
    let is_framed = move |data: Option<&[u8]>| match data {
        // A timestamp or a large id from Kafka's `LongSerializer` begins in the same way.
        Some(data) if data.len() == size_of::<i64>() && registry != Presence::Present => false,
        Some(&[0, a, b, c, d, ..]) => (1..MAX_LIKELY_ID).contains(&u32::from_be_bytes([a, b, c, d])),
        _ => false,
    };
    task::blocking(move || {
        let batches = batches::split(records).unwrap_or_default();
        let data = batches.iter().filter(|it| !it.header.is_control());
        let mut records = data
            .filter_map(|it| batch::records(&it.bytes, MAX_DECOMPRESSED_BYTES).ok())
            .flat_map(|it| it.map_while(Result::ok));
        records.any(|record| is_framed(record.key.as_deref()) || is_framed(record.value.as_deref()))
    })
    .await
}
