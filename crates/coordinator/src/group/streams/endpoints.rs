//! Tells the members which endpoint serves interactive queries for which partitions.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use vltava_protocol::make;
use vltava_protocol::messages::streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, TopicPartition};

use super::members::Member;
use super::state::StreamsGroup;
use crate::group::Topics;
use crate::records::streams_group::{Role, Topology, by_subtopology};

/// Identifies the result of [`list`]; 0 if no member has an endpoint. Members only compare it with the last one that
/// they got. A counter, as in Kafka, would start again after a failover and repeat a value for other contents.
pub(super) fn epoch(group: &StreamsGroup) -> i32 {
    match group.members.endpoints_hash {
        0 => 0,
        hash => (hash.wrapping_add(group.metadata.topics_hash).rem_euclid(i32::MAX.into()) + 1) as i32,
    }
}

/// A member's part of [`epoch`]. It is not stored, so another hash function only makes the coordinator send the list again.
pub(super) fn hash(member: &Member) -> i64 {
    let Some(endpoint) = &member.metadata.endpoint else { return 0 };
    let mut hasher = DefaultHasher::new();
    endpoint.hash(&mut hasher);
    member.current.assigned.keys().for_each(|task| task.hash(&mut hasher));
    hasher.finish().cast_signed()
}

/// One entry for each member that has an endpoint.
pub(super) fn list(group: &StreamsGroup, topology: &Topology, topics: &Topics) -> Vec<EndpointToPartitions> {
    if group.members.endpoints_hash == 0 {
        return Vec::new();
    }
    let entries = group.members.values().filter_map(|member| {
        let (host, port) = member.metadata.endpoint.as_ref()?;
        Some(make!(EndpointToPartitions {
            user_endpoint: make!(Endpoint { host: host.as_str().into(), port: *port }),
            active_partitions: partitions(member, Role::Active, topology, topics),
            standby_partitions: partitions(member, Role::Standby, topology, topics),
        }))
    });
    entries.collect()
}

/// The input partitions of a member's tasks. A topic may have fewer partitions than its subtopology has tasks.
fn partitions(member: &Member, role: Role, topology: &Topology, topics: &Topics) -> Vec<TopicPartition> {
    let mut found = Vec::new();
    for (id, tasks) in by_subtopology(member.current.assigned.keys(), role) {
        for topic in topology.subtopologies.get(id).into_iter().flat_map(|subtopology| subtopology.inputs()) {
            let count = topics.get(topic).map_or(0, |(_, count)| count);
            let partitions = &tasks[..tasks.partition_point(|task| *task < count)];
            if !partitions.is_empty() {
                found.push(make!(TopicPartition { topic: topic.into(), partitions: partitions.to_vec() }));
            }
        }
    }
    found
}
