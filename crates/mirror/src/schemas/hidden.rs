//! Finds the topics that use a registry which the mirror's user may not see.
//!
//! A source refuses to describe `_schemas` whether it exists or not, so only the records can tell.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_admin_messages::mirrors::Failure;
use vltava_host::task;
use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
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

pub fn is_hidden(registry: &MetadataResponseTopic) -> bool {
    registry.error_code == ErrorCode::TopicAuthorizationFailed.code()
}

/// Those of `topics` whose last records have schema ids, with the reason. Empty unless this cluster has a registry, and
/// the source hides `_schemas`.
pub async fn users(
    node: &Node,
    source: &mut Source,
    topics: &[&MetadataResponseTopic],
) -> Result<BTreeMap<String, String>, Failure> {
    let mut found = BTreeMap::new();
    if topics.is_empty() || !(serves_registry(node) || node.image().topic_id(SCHEMAS_TOPIC).is_some()) {
        return Ok(found);
    }
    let registry = source.metadata(Some(vec![SCHEMAS_TOPIC])).await?.remove(SCHEMAS_TOPIC);
    if !registry.as_ref().is_some_and(is_hidden) {
        return Ok(found);
    }
    let runs = by_leader(topics.iter().flat_map(|topic| routes(topic).into_values()).filter(|route| route.leader >= 0));
    for run in runs {
        let run: Vec<&Route> = run.iter().collect();
        let (offsets, mut counts, mut wanted) = (source.offsets(&run).await?, BTreeMap::<&str, usize>::new(), vec![]);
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
                if has_schema_id(data.ok().and_then(|data| data.records).unwrap_or_default()).await {
                    found.insert(route.topic.to_string(), REASON.to_owned());
                }
            }
        }
    }
    Ok(found)
}

/// Whether any key or value begins with Confluent's framing: a zero byte and an id.
pub async fn has_schema_id(records: Bytes) -> bool {
    let is_framed = |data: Option<&[u8]>| match data {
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
