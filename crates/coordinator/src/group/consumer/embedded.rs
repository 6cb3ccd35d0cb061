//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes, BytesMut};
use vltava_protocol::make;
use vltava_protocol::messages::{
    ApiVersion, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DecodeLimits, Decoder, KafkaDecode,
    consumer_protocol_assignment, encode_consumer_protocol_assignment,
};
use vltava_types::TopicPartition;

use super::Topics;
use super::member::Member;
use crate::records::consumer_group::{Partitions, by_topic, of_topic};

/// Later versions only append fields, so they are read as this one.
const LATEST_VERSION: i16 = 3;

pub(super) struct Subscription {
    pub topics: BTreeSet<String>,
    pub rack_id: Option<String>,
    /// What a cooperative consumer keeps during the rebalance.
    pub owned: Partitions,
}

#[derive(Default)]
pub(super) struct Assignment {
    pub partitions: Partitions,
    pub has_user_data: bool,
}

pub(super) fn decode_subscription(bytes: &Bytes, topics: &Topics) -> Option<Subscription> {
    let decoded: ConsumerProtocolSubscription = decode(bytes)?;
    Some(Subscription {
        topics: decoded.topics.iter().map(|name| name.as_str().to_owned()).collect(),
        rack_id: decoded.rack_id.as_deref().filter(|rack| !rack.is_empty()).map(str::to_owned),
        owned: decoded.owned_partitions.iter().flat_map(|it| resolve(&it.topic, &it.partitions, topics)).collect(),
    })
}

pub(super) fn decode_assignment(bytes: &Bytes, topics: &Topics) -> Option<Assignment> {
    if bytes.is_empty() {
        return Some(Assignment::default());
    }
    let decoded: ConsumerProtocolAssignment = decode(bytes)?;
    Some(Assignment {
        partitions: decoded
            .assigned_partitions
            .iter()
            .flat_map(|it| resolve(&it.topic, &it.partitions, topics))
            .collect(),
        has_user_data: decoded.user_data.is_some_and(|data| !data.is_empty()),
    })
}

/// None if the assignment cannot be read.
pub(in crate::group) fn assigned_partitions(bytes: &Bytes, topics: &Topics) -> Vec<TopicPartition> {
    decode_assignment(bytes, topics).unwrap_or_default().partitions.into_iter().collect()
}

/// A member's current assignment, in the version of its subscription.
pub(super) fn encode_assignment(member: &Member, topics: &Topics) -> Bytes {
    let assigned = by_topic(member.current.assigned.keys()).into_iter().filter_map(|(topic_id, partitions)| {
        Some(make!(consumer_protocol_assignment::TopicPartition { topic: topics.name(topic_id)?.into(), partitions }))
    });
    let assignment = make!(ConsumerProtocolAssignment { assigned_partitions: assigned.collect() });
    let version = member.classic_protocols().first().and_then(|(_, bytes)| take_version(&mut bytes.clone()));
    let mut bytes = BytesMut::new();
    encode_consumer_protocol_assignment(&mut bytes, &assignment, version.unwrap_or(ApiVersion::new(0)))
        .expect("the names of existing topics fit every version");
    bytes.freeze()
}

fn decode<M: KafkaDecode>(bytes: &Bytes) -> Option<M> {
    let mut bytes = bytes.clone();
    let version = take_version(&mut bytes)?;
    M::decode(&mut Decoder::new(bytes, DecodeLimits::default()).ok()?, version).ok()
}

fn take_version(bytes: &mut Bytes) -> Option<ApiVersion> {
    let version = bytes.try_get_i16().ok().filter(|version| *version >= 0)?;
    Some(ApiVersion::new(version.min(LATEST_VERSION)))
}

/// Partitions of deleted topics are left out.
fn resolve(name: &str, indexes: &[i32], topics: &Topics) -> impl Iterator<Item = TopicPartition> {
    topics.get(name).into_iter().flat_map(|(topic_id, _)| of_topic(topic_id, indexes.iter().copied()))
}
