//! How the events and the audit log describe each administrative request. A request that only validates changes nothing.

use std::collections::BTreeMap;

use vltava_metadata::configs::{Configs, broker_config};
use vltava_metadata::{ClusterImage, ConfigResource, TopicImage};
use vltava_protocol::messages::*;
use vltava_types::{BrokerId, ErrorCode, Offset, PartitionIndex, TopicId};

use super::change::{
    CLUSTER_CHANGED, CONFIGS_CHANGED, Change, ELECTION_REQUESTED, GROUP_DELETED, MOVE_REQUESTED, OFFSETS_DELETED,
    OFFSETS_RESET, PARTITIONS_ADDED, RECORDS_DELETED, TOPIC_CREATED, TOPIC_DELETED, TRANSACTION_ENDED,
};
use crate::api::RequestContext;
use crate::api::configs::config_resource_type::ResourceType;

/// The verb of AlterConfigs, which removes the configs that it does not name.
const REPLACE: &str = "replace";

pub fn create_topics(
    context: &RequestContext<'_>,
    request: &CreateTopicsRequest,
    response: &CreateTopicsResponse,
) -> Vec<Change> {
    let image = context.broker.image();
    let results = response.topics.iter().filter(|_| !request.validate_only).flat_map(|result| {
        let change = Change::new(TOPIC_CREATED, format!("create topic {}", result.name), result.error_code);
        with_layout(change.of_topic("create", result.name.clone()), &image, &result.name, |value| (None, Some(value)))
    });
    results.collect()
}

/// A topic that a Metadata request has asked for. `image` is from afterwards.
pub fn create_topic_automatically(image: &ClusterImage, name: &str, error_code: i16) -> Vec<Change> {
    let change = Change::new(TOPIC_CREATED, format!("create topic {name} automatically"), error_code);
    with_layout(change.of_topic("automatically create", name), image, name, |value| (None, Some(value)))
}

pub fn create_streams_topic(name: &str) -> Change {
    let description = format!("begin to create topic {name} for a streams group");
    Change::new(TOPIC_CREATED, description, ErrorCode::None.code()).of_topic("for a streams group, create", name)
}

pub fn delete_topics(
    context: &RequestContext<'_>,
    _: &DeleteTopicsRequest,
    response: &DeleteTopicsResponse,
) -> Vec<Change> {
    let results = response.responses.iter().flat_map(|topic| match &topic.name {
        Some(name) => {
            let change = Change::new(TOPIC_DELETED, format!("delete topic {name}"), topic.error_code);
            with_layout(change.of_topic("delete", name.clone()), &context.image, name, |value| (Some(value), None))
        }
        None => {
            let description = format!("delete the topic with id {}", TopicId::from_wire(topic.topic_id));
            vec![Change::new(TOPIC_DELETED, description, topic.error_code)]
        }
    });
    results.collect()
}

pub fn create_partitions(
    context: &RequestContext<'_>,
    request: &CreatePartitionsRequest,
    response: &CreatePartitionsResponse,
) -> Vec<Change> {
    let errors: BTreeMap<_, _> = response.results.iter().map(|topic| (topic.name.as_str(), topic.error_code)).collect();
    let topics = request.topics.iter().filter(|_| !request.validate_only).filter_map(|topic| {
        let description = format!("expand topic {} to {} partitions", topic.name, topic.count);
        let change = Change::new(PARTITIONS_ADDED, description, *errors.get(topic.name.as_str())?);
        let before = context.image.topic_by_name(&topic.name).map(|topic| topic.partitions.len().to_string());
        Some(change.of_topic("expand", topic.name.clone()).with_value(
            "partitions",
            before,
            Some(topic.count.to_string()),
        ))
    });
    topics.collect()
}

/// `starts` are the log start offsets from before the request.
pub fn delete_records(starts: &BTreeMap<(&str, i32), Offset>, response: &DeleteRecordsResponse) -> Vec<Change> {
    let mut changes = vec![];
    for topic in &response.topics {
        for result in &topic.partitions {
            let index = result.partition_index;
            let mut description = format!("delete records of {}", partition(&topic.name, index));
            if result.error_code == ErrorCode::None.code() {
                description += &format!(" before offset {}", result.low_watermark);
            }
            let before = starts.get(&(topic.name.as_str(), index)).map(ToString::to_string);
            let change = Change::new(RECORDS_DELETED, description, result.error_code)
                .of_partition("delete records of", &topic.name, index)
                .with_value(
                    format_args!("start of partition {index}:"),
                    before,
                    Some(result.low_watermark.to_string()),
                );
            // Kafka Streams purges these topics all the time.
            changes.push(if topic.name.ends_with("-repartition") { change.without_event() } else { change });
        }
    }
    changes
}

pub fn alter_configs(
    context: &RequestContext<'_>,
    request: &AlterConfigsRequest,
    response: &AlterConfigsResponse,
) -> Vec<Change> {
    let resources = request.resources.iter().zip(&response.responses).filter(|_| !request.validate_only);
    let changes = resources.map(|(resource, result)| {
        let entries = resource.configs.iter().map(|config| ("set", &config.name, config.value.as_ref()));
        configs(context, REPLACE, resource.resource_type, &resource.resource_name, entries, result.error_code)
    });
    changes.collect()
}

pub fn incremental_alter_configs(
    context: &RequestContext<'_>,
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
        configs(context, "alter", resource.resource_type, &resource.resource_name, entries, result.error_code)
    });
    changes.collect()
}

pub fn delete_groups(_: &RequestContext<'_>, _: &DeleteGroupsRequest, response: &DeleteGroupsResponse) -> Vec<Change> {
    let results = response.results.iter().map(|group| {
        Change::new(GROUP_DELETED, format!("delete group {}", group.group_id), group.error_code)
            .of_group(&group.group_id)
    });
    results.collect()
}

pub fn offset_delete(
    _: &RequestContext<'_>,
    request: &OffsetDeleteRequest,
    response: &OffsetDeleteResponse,
) -> Vec<Change> {
    let group = shortened(&request.group_id);
    if response.error_code != ErrorCode::None.code() {
        return vec![
            Change::new(OFFSETS_DELETED, format!("delete offsets of group {group}"), response.error_code)
                .of_group(&request.group_id),
        ];
    }
    let results = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = partition(&topic.name, result.partition_index);
            Change::new(
                OFFSETS_DELETED,
                format!("delete the offset of group {group} for {partition}"),
                result.error_code,
            )
            .of_partition(&format!("delete offsets of group {group} for"), &topic.name, result.partition_index)
            .of_group(&request.group_id)
            .without_event_on_success()
        })
    });
    results.collect()
}

pub fn alter_share_group_offsets(
    _: &RequestContext<'_>,
    request: &AlterShareGroupOffsetsRequest,
    response: &AlterShareGroupOffsetsResponse,
) -> Vec<Change> {
    let group = shortened(&request.group_id);
    if response.error_code != ErrorCode::None.code() {
        return vec![
            Change::new(OFFSETS_RESET, format!("reset offsets of share group {group}"), response.error_code)
                .of_group(&request.group_id),
        ];
    }
    let results = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let index = result.partition_index;
            let description =
                format!("reset the offset of share group {group} for {}", partition(&topic.topic_name, index));
            Change::new(OFFSETS_RESET, description, result.error_code)
                .of_partition(&format!("reset offsets of share group {group} for"), &topic.topic_name, index)
                .of_group(&request.group_id)
                .without_event_on_success()
        })
    });
    results.collect()
}

pub fn delete_share_group_offsets(
    _: &RequestContext<'_>,
    request: &DeleteShareGroupOffsetsRequest,
    response: &DeleteShareGroupOffsetsResponse,
) -> Vec<Change> {
    let action = format!("delete offsets of share group {}", shortened(&request.group_id));
    if response.error_code != ErrorCode::None.code() {
        return vec![Change::new(OFFSETS_DELETED, action, response.error_code).of_group(&request.group_id)];
    }
    let topics = response.responses.iter().map(|topic| {
        Change::new(OFFSETS_DELETED, format!("{action} for {}", shortened(&topic.topic_name)), topic.error_code)
            .of_topic(&format!("{action} for"), topic.topic_name.clone())
            .of_group(&request.group_id)
            .without_event_on_success()
    });
    topics.collect()
}

pub fn elect_leaders(
    _: &RequestContext<'_>,
    request: &ElectLeadersRequest,
    response: &ElectLeadersResponse,
) -> Vec<Change> {
    let kind = if request.election_type == 0 { "preferred" } else { "unclean" };
    if response.error_code != ErrorCode::None.code() {
        return vec![Change::new(ELECTION_REQUESTED, format!("{kind} leader election"), response.error_code)];
    }
    let results = response.replica_election_results.iter().flat_map(|topic| {
        topic.partition_result.iter().map(|result| {
            let partition = partition(&topic.topic, result.partition_id);
            Change::new(ELECTION_REQUESTED, format!("{kind} leader election for {partition}"), result.error_code)
                .of_partition(&format!("{kind} leader election for"), &topic.topic, result.partition_id)
        })
    });
    results.collect()
}

pub fn alter_partition_reassignments(
    context: &RequestContext<'_>,
    request: &AlterPartitionReassignmentsRequest,
    response: &AlterPartitionReassignmentsResponse,
) -> Vec<Change> {
    let results = request.topics.iter().zip(&response.responses).flat_map(|(topic, results)| {
        topic.partitions.iter().zip(&results.partitions).map(|(asked, result)| {
            let index = asked.partition_index;
            let image = &context.image;
            let partition = partition(&topic.name, index);
            let state = image.topic_by_name(&topic.name).and_then(|topic| topic.partition(PartitionIndex(index)));
            let before = state.map(|state| format!("{:?}", Vec::from_iter(state.replicas.iter().map(|id| id.value()))));
            match &asked.replicas {
                Some(replicas) => {
                    Change::new(MOVE_REQUESTED, format!("reassign {partition} to {replicas:?}"), result.error_code)
                        .of_partition("reassign", &topic.name, index)
                        .with_value(format_args!("partition {index}:"), before, Some(format!("{replicas:?}")))
                }
                None => {
                    Change::new(MOVE_REQUESTED, format!("cancel the reassignment of {partition}"), result.error_code)
                        .of_partition("cancel the reassignment of", &topic.name, index)
                }
            }
        })
    });
    results.collect()
}

pub fn alter_replica_log_dirs(
    _: &RequestContext<'_>,
    _: &AlterReplicaLogDirsRequest,
    response: &AlterReplicaLogDirsResponse,
) -> Vec<Change> {
    let results = response.results.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = partition(&topic.topic_name, result.partition_index);
            Change::new(MOVE_REQUESTED, format!("move {partition} to another log directory"), result.error_code)
                .of_partition("change the log directory of", &topic.topic_name, result.partition_index)
        })
    });
    results.collect()
}

pub fn unregister_broker(
    _: &RequestContext<'_>,
    request: &UnregisterBrokerRequest,
    response: &UnregisterBrokerResponse,
) -> Vec<Change> {
    node_change("unregister broker", request.broker_id, response.error_code)
}

pub fn unregister_controller(
    _: &RequestContext<'_>,
    request: &UnregisterControllerRequest,
    response: &UnregisterControllerResponse,
) -> Vec<Change> {
    node_change("unregister controller", request.controller_id, response.error_code)
}

pub fn add_raft_voter(
    _: &RequestContext<'_>,
    request: &AddRaftVoterRequest,
    response: &AddRaftVoterResponse,
) -> Vec<Change> {
    node_change("add voter", request.voter_id, response.error_code)
}

pub fn remove_raft_voter(
    _: &RequestContext<'_>,
    request: &RemoveRaftVoterRequest,
    response: &RemoveRaftVoterResponse,
) -> Vec<Change> {
    node_change("remove voter", request.voter_id, response.error_code)
}

pub fn update_features(
    context: &RequestContext<'_>,
    request: &UpdateFeaturesRequest,
    response: &UpdateFeaturesResponse,
) -> Vec<Change> {
    let updates =
        request.feature_updates.iter().filter(|_| !request.validate_only).map(|update| {
            let name = update.feature.as_str();
            let level = update.max_version_level;
            let before = context.image.features.get(name).copied().unwrap_or(0);
            Change::new(CLUSTER_CHANGED, format!("set feature {name} to level {level}"), response.error_code)
                .with_value("level", Some(before.to_string()), Some(level.to_string()))
        });
    updates.collect()
}

pub fn write_txn_markers(
    _: &RequestContext<'_>,
    _: &WriteTxnMarkersRequest,
    response: &WriteTxnMarkersResponse,
) -> Vec<Change> {
    let topics = response.markers.iter().flat_map(|marker| marker.topics.iter().map(|t| (marker.producer_id, t)));
    let results = topics.flat_map(|(producer_id, topic)| {
        topic.partitions.iter().map(move |result| {
            let partition = partition(&topic.name, result.partition_index);
            Change::new(
                TRANSACTION_ENDED,
                format!("end the transaction of producer {producer_id} in {partition}"),
                result.error_code,
            )
            .of_partition(
                &format!("end the transaction of producer {producer_id} in"),
                &topic.name,
                result.partition_index,
            )
        })
    });
    results.collect()
}

/// Adds a created or deleted topic's partitions and replication factor. Its configs follow as a change of their own,
/// because seeing them needs another permission. `place` makes a value that from before or from after.
fn with_layout(
    change: Change,
    image: &ClusterImage,
    name: &str,
    place: fn(String) -> (Option<String>, Option<String>),
) -> Vec<Change> {
    let error_code = change.error_code;
    let Some(topic) = image.topic_by_name(name).filter(|_| error_code == ErrorCode::None.code()) else {
        return vec![change];
    };
    let add = |change: Change, name: &str, value: String| {
        let (before, after) = place(value);
        change.with_value(name, before, after)
    };
    let TopicImage { topic_id, partitions, .. } = &**topic;
    let replication_factor = partitions.first().map_or(0, |partition| partition.target_replicas().count());
    let change = add(change, "partition count", partitions.len().to_string());
    let mut changes = vec![add(change, "replication factor", replication_factor.to_string())];
    if let Some(configs) = image.configs.get(&ConfigResource::Topic(*topic_id)).filter(|it| !it.is_empty()) {
        let change = Change::unaudited(CONFIGS_CHANGED, String::new(), error_code).of_topic("configs of", name);
        changes.push(configs.iter().fold(change, |change, (name, value)| add(change, name, value.clone())));
    }
    changes
}

/// An operation, the config's name and a value.
type ConfigEntry<'a> = (&'static str, &'a StrBytes, Option<&'a StrBytes>);

fn configs<'a>(
    context: &RequestContext<'_>,
    verb: &str,
    type_code: i8,
    name: &StrBytes,
    entries: impl Iterator<Item = ConfigEntry<'a>>,
    error_code: i16,
) -> Change {
    let entries: Vec<_> = entries.collect();
    let description = describe_configs(verb, type_code, name, &entries, error_code);
    let change = Change::new(CONFIGS_CHANGED, description, error_code);
    let action = format!("{verb} configs of");
    let (mut change, resource) = match (ResourceType::from_code(type_code), name.parse::<i32>()) {
        (Some(ResourceType::Topic), _) => {
            (change.of_topic(&action, name.clone()), context.image.topic_id(name).map(ConfigResource::Topic))
        }
        (Some(ResourceType::Group), _) => {
            let change = change.worded(format!("{action} group {name}")).of_group(name);
            (change, Some(ConfigResource::Group(name.to_string())))
        }
        (Some(ResourceType::Broker), Ok(id)) => {
            (change.worded(format!("{action} broker {id}")).of_broker(id), Some(ConfigResource::Broker(BrokerId(id))))
        }
        (Some(ResourceType::Broker), Err(_)) => {
            (change.worded(format!("{action} all brokers")), Some(ConfigResource::ClusterDefault))
        }
        _ => return change,
    };
    let overrides = resource.as_ref().and_then(|resource| context.image.configs.get(resource));
    let replaced = overrides.into_iter().flat_map(|overrides| overrides.keys()).filter(|_| verb == REPLACE);
    let mut operations: BTreeMap<&str, _> = replaced.map(|name| (name.as_str(), ("delete", None))).collect();
    operations.extend(entries.iter().map(|(operation, name, value)| (name.as_str(), (*operation, *value))));
    let is_of_brokers = type_code == ResourceType::Broker.code();
    for (name, (operation, value)) in operations {
        if is_of_brokers && broker_config(name).is_none_or(|config| config.is_sensitive()) {
            change = change.with_value(name, None, Some(format!("[{operation}, value hidden]")));
            continue;
        }
        let before = overrides.and_then(|it| it.get(name).cloned());
        let before = before.unwrap_or_else(|| inherited(context, resource.as_ref(), name));
        let after = match (operation, value) {
            ("set", Some(value)) => value.to_string(),
            (_, Some(value)) => format!("[{operation} {value}]"),
            (_, None) => "default".to_owned(),
        };
        change = change.with_value(name, Some(before), Some(after));
    }
    change
}

/// The value of a config that was not overridden. This broker does not know the files of other brokers.
fn inherited(context: &RequestContext<'_>, resource: Option<&ConfigResource>, name: &str) -> String {
    let broker_id = context.broker.node_id;
    let properties = &context.broker.config.properties;
    let configs = Configs { image: &context.image, broker_id, properties };
    let value = match resource {
        Some(ConfigResource::Topic(topic_id)) => configs.topic_value(*topic_id, name).and_then(|it| it.value),
        Some(ConfigResource::Broker(id)) if *id == broker_id => configs.broker_value(name).value,
        _ => None,
    };
    value.map_or("default".to_owned(), |value| format!("{value} (default)"))
}

/// Values appear only once a topic, group or logger has accepted them. A broker's values and rejected ones may be passwords.
fn describe_configs(verb: &str, type_code: i8, name: &str, entries: &[ConfigEntry<'_>], error_code: i16) -> String {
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
    let entries = entries.iter().map(|(operation, name, value)| match value {
        Some(value) if shows_values => format!("{operation} {name}={value}"),
        _ => format!("{operation} {name}"),
    });
    let resource = format!("{kind} {name}");
    format!("{verb} configs of {}: {}", resource.trim_end(), entries.collect::<Vec<_>>().join(", "))
}

fn partition(topic: &str, index: i32) -> String {
    format!("{}-{index}", shortened(topic))
}

fn node_change(action: &str, node_id: i32, error_code: i16) -> Vec<Change> {
    vec![Change::new(CLUSTER_CHANGED, format!("{action} {node_id}"), error_code).of_broker(node_id)]
}

/// For names that are repeated in each partition's description, so that a small request cannot fill the memory.
fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(249)]
}
