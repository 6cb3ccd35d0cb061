//! Builds and reads the messages that this crate, the console and the mirror all use. It is not a stable interface.

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::metadata_request::MetadataRequestTopic;
use vltava_protocol::messages::{ListOffsetsRequest, MetadataRequest, MetadataResponse};

/// The newest version of Metadata that identifies topics by name.
pub const METADATA_VERSION: i16 = 12;

/// A request for the metadata of `topics`, or of all topics if `None`.
#[must_use]
pub fn metadata_request(topics: Option<&[impl AsRef<str>]>, create_missing: bool) -> MetadataRequest {
    let named = |name: &str| make!(MetadataRequestTopic { name: Some(name.into()) });
    let topics = topics.map(|names| names.iter().map(|name| named(name.as_ref())).collect());
    make!(MetadataRequest { topics, allow_auto_topic_creation: create_missing })
}

/// Each broker's `host:port`, by its id.
#[must_use]
pub fn broker_addresses(response: &MetadataResponse) -> BTreeMap<i32, String> {
    response.brokers.iter().map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port))).collect()
}

/// A request for the offset of each `(topic, partition, timestamp)`. A topic's partitions should be adjacent.
#[must_use]
pub fn list_offsets_request<'a>(wanted: impl IntoIterator<Item = (&'a str, i32, i64)>) -> ListOffsetsRequest {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (name, partition_index, timestamp) in wanted {
        let partition = make!(ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp });
        match topics.last_mut() {
            Some(topic) if topic.name.as_str() == name => topic.partitions.push(partition),
            _ => topics.push(make!(ListOffsetsTopic { name: name.into(), partitions: vec![partition] })),
        }
    }
    make!(ListOffsetsRequest { replica_id: -1, topics })
}
