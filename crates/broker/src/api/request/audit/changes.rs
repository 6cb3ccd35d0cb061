//! How the audit log describes each administrative request. A request that only validates changes nothing.

use std::collections::BTreeMap;

use vltava_protocol::messages::*;
use vltava_types::{ErrorCode, TopicId};

use super::Change;
use crate::api::configs::config_resource_type::ResourceType;

pub fn create_topics(request: &CreateTopicsRequest, response: &CreateTopicsResponse) -> Vec<Change> {
    let results = response.topics.iter().filter(|_| !request.validate_only);
    results.map(|topic| change(format!("create topic {}", topic.name), topic.error_code)).collect()
}

pub fn delete_topics(_: &DeleteTopicsRequest, response: &DeleteTopicsResponse) -> Vec<Change> {
    let results = response.responses.iter().map(|topic| match &topic.name {
        Some(name) => change(format!("delete topic {name}"), topic.error_code),
        None => change(format!("delete the topic with id {}", TopicId::from_wire(topic.topic_id)), topic.error_code),
    });
    results.collect()
}

pub fn create_partitions(request: &CreatePartitionsRequest, response: &CreatePartitionsResponse) -> Vec<Change> {
    let errors: BTreeMap<_, _> = response.results.iter().map(|topic| (topic.name.as_str(), topic.error_code)).collect();
    let topics = request.topics.iter().filter(|_| !request.validate_only).filter_map(|topic| {
        let description = format!("expand topic {} to {} partitions", topic.name, topic.count);
        Some(change(description, *errors.get(topic.name.as_str())?))
    });
    topics.collect()
}

pub fn delete_records(_: &DeleteRecordsRequest, response: &DeleteRecordsResponse) -> Vec<Change> {
    let results = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let mut description = format!("delete records of {}", partition(&topic.name, result.partition_index));
            if result.error_code == ErrorCode::None.code() {
                description += &format!(" before offset {}", result.low_watermark);
            }
            change(description, result.error_code)
        })
    });
    results.collect()
}

pub fn alter_configs(request: &AlterConfigsRequest, response: &AlterConfigsResponse) -> Vec<Change> {
    let resources = request.resources.iter().zip(&response.responses).filter(|_| !request.validate_only);
    let changes = resources.map(|(resource, result)| {
        let entries = resource.configs.iter().map(|config| ("set", &config.name, config.value.as_ref()));
        configs("replace", resource.resource_type, &resource.resource_name, entries, result.error_code)
    });
    changes.collect()
}

pub fn incremental_alter_configs(
    request: &IncrementalAlterConfigsRequest,
    response: &IncrementalAlterConfigsResponse,
) -> Vec<Change> {
    let resources = request.resources.iter().zip(&response.responses).filter(|_| !request.validate_only);
    let changes = resources.map(|(resource, result)| {
        let entries = resource.configs.iter().map(|config| match config.config_operation {
            0 => ("set", &config.name, config.value.as_ref()),
            1 => ("delete", &config.name, None),
            2 => ("append", &config.name, config.value.as_ref()),
            3 => ("subtract", &config.name, config.value.as_ref()),
            _ => ("unknown operation on", &config.name, None),
        });
        configs("alter", resource.resource_type, &resource.resource_name, entries, result.error_code)
    });
    changes.collect()
}

pub fn delete_groups(_: &DeleteGroupsRequest, response: &DeleteGroupsResponse) -> Vec<Change> {
    response.results.iter().map(|group| change(format!("delete group {}", group.group_id), group.error_code)).collect()
}

pub fn offset_delete(request: &OffsetDeleteRequest, response: &OffsetDeleteResponse) -> Vec<Change> {
    let group = shortened(&request.group_id);
    if response.error_code != ErrorCode::None.code() {
        return vec![change(format!("delete offsets of group {group}"), response.error_code)];
    }
    let results = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = partition(&topic.name, result.partition_index);
            change(format!("delete the offset of group {group} for {partition}"), result.error_code)
        })
    });
    results.collect()
}

pub fn alter_share_group_offsets(
    request: &AlterShareGroupOffsetsRequest,
    response: &AlterShareGroupOffsetsResponse,
) -> Vec<Change> {
    let group = shortened(&request.group_id);
    if response.error_code != ErrorCode::None.code() {
        return vec![change(format!("reset offsets of share group {group}"), response.error_code)];
    }
    let results = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = partition(&topic.topic_name, result.partition_index);
            change(format!("reset the offset of share group {group} for {partition}"), result.error_code)
        })
    });
    results.collect()
}

pub fn delete_share_group_offsets(
    request: &DeleteShareGroupOffsetsRequest,
    response: &DeleteShareGroupOffsetsResponse,
) -> Vec<Change> {
    let action = format!("delete offsets of share group {}", shortened(&request.group_id));
    if response.error_code != ErrorCode::None.code() {
        return vec![change(action, response.error_code)];
    }
    let topics = response.responses.iter();
    topics.map(|topic| change(format!("{action} for {}", shortened(&topic.topic_name)), topic.error_code)).collect()
}

pub fn elect_leaders(request: &ElectLeadersRequest, response: &ElectLeadersResponse) -> Vec<Change> {
    let kind = if request.election_type == 0 { "preferred" } else { "unclean" };
    if response.error_code != ErrorCode::None.code() {
        return vec![change(format!("{kind} leader election"), response.error_code)];
    }
    let results = response.replica_election_results.iter().flat_map(|topic| {
        topic.partition_result.iter().map(|result| {
            let partition = partition(&topic.topic, result.partition_id);
            change(format!("{kind} leader election for {partition}"), result.error_code)
        })
    });
    results.collect()
}

pub fn alter_partition_reassignments(
    request: &AlterPartitionReassignmentsRequest,
    response: &AlterPartitionReassignmentsResponse,
) -> Vec<Change> {
    let results = request.topics.iter().zip(&response.responses).flat_map(|(topic, results)| {
        topic.partitions.iter().zip(&results.partitions).map(|(asked, result)| {
            let partition = partition(&topic.name, asked.partition_index);
            match &asked.replicas {
                Some(replicas) => change(format!("reassign {partition} to {replicas:?}"), result.error_code),
                None => change(format!("cancel the reassignment of {partition}"), result.error_code),
            }
        })
    });
    results.collect()
}

pub fn alter_replica_log_dirs(_: &AlterReplicaLogDirsRequest, response: &AlterReplicaLogDirsResponse) -> Vec<Change> {
    let results = response.results.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = partition(&topic.topic_name, result.partition_index);
            change(format!("move {partition} to another log directory"), result.error_code)
        })
    });
    results.collect()
}

pub fn unregister_broker(request: &UnregisterBrokerRequest, response: &UnregisterBrokerResponse) -> Vec<Change> {
    vec![change(format!("unregister broker {}", request.broker_id), response.error_code)]
}

pub fn unregister_controller(
    request: &UnregisterControllerRequest,
    response: &UnregisterControllerResponse,
) -> Vec<Change> {
    vec![change(format!("unregister controller {}", request.controller_id), response.error_code)]
}

pub fn add_raft_voter(request: &AddRaftVoterRequest, response: &AddRaftVoterResponse) -> Vec<Change> {
    vec![change(format!("add voter {}", request.voter_id), response.error_code)]
}

pub fn remove_raft_voter(request: &RemoveRaftVoterRequest, response: &RemoveRaftVoterResponse) -> Vec<Change> {
    vec![change(format!("remove voter {}", request.voter_id), response.error_code)]
}

pub fn update_features(request: &UpdateFeaturesRequest, response: &UpdateFeaturesResponse) -> Vec<Change> {
    let updates = request.feature_updates.iter().filter(|_| !request.validate_only).map(|update| {
        change(format!("set feature {} to level {}", update.feature, update.max_version_level), response.error_code)
    });
    updates.collect()
}

pub fn write_txn_markers(_: &WriteTxnMarkersRequest, response: &WriteTxnMarkersResponse) -> Vec<Change> {
    let topics = response.markers.iter().flat_map(|marker| marker.topics.iter().map(|t| (marker.producer_id, t)));
    let results = topics.flat_map(|(producer_id, topic)| {
        topic.partitions.iter().map(move |result| {
            let partition = partition(&topic.name, result.partition_index);
            change(format!("end the transaction of producer {producer_id} in {partition}"), result.error_code)
        })
    });
    results.collect()
}

/// Values appear only once a topic, group or logger has accepted them. A broker's values and rejected ones may be passwords.
fn configs<'a>(
    verb: &str,
    type_code: i8,
    name: &str,
    entries: impl Iterator<Item = (&'static str, &'a StrBytes, Option<&'a StrBytes>)>,
    error_code: i16,
) -> Change {
    let (kind, has_no_secrets) = match ResourceType::from_code(type_code) {
        Some(ResourceType::Topic) => ("topic", true),
        Some(ResourceType::Group) => ("group", true),
        Some(ResourceType::Broker) if name.is_empty() => ("all brokers", false),
        Some(ResourceType::Broker) => ("broker", false),
        Some(ResourceType::BrokerLogger) => ("the loggers of broker", true),
        Some(ResourceType::ClientMetrics) => ("client metrics subscription", false),
        None => ("unknown resource", false),
    };
    let shows_values = has_no_secrets && error_code == ErrorCode::None.code();
    let entries = entries.map(|(operation, name, value)| match value {
        Some(value) if shows_values => format!("{operation} {name}={value}"),
        _ => format!("{operation} {name}"),
    });
    let resource = format!("{kind} {name}");
    change(format!("{verb} configs of {}: {}", resource.trim_end(), entries.collect::<Vec<_>>().join(", ")), error_code)
}

fn partition(topic: &str, index: i32) -> String {
    format!("{}-{index}", shortened(topic))
}

/// For names that are repeated in each partition's description, so that a small request cannot fill the memory.
fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(249)]
}

const fn change(description: String, error_code: i16) -> Change {
    Change { description, error_code }
}
