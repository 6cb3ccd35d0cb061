//! The main fields of the records of consumer groups (KIP-848), share groups (KIP-932) and streams groups (KIP-1071).

use serde_json::{Value, json};
use vltava_coordinator::LogRecord;
use vltava_coordinator::records::RecordError;
use vltava_coordinator::records::consumer_group::{ConsumerGroupRecord, by_topic};
use vltava_coordinator::records::share_group::ShareGroupRecord;
use vltava_coordinator::records::streams_group::{Role, StreamsGroupRecord, Task, by_subtopology};
use vltava_types::TopicPartition;

use super::Entry;

pub fn decode(record: &LogRecord) -> Result<Option<Entry>, RecordError> {
    let decoded = if let Some((group, record)) = ConsumerGroupRecord::decode(record)? {
        Some((group, of_consumer_group(record)))
    } else if let Some((group, record)) = ShareGroupRecord::decode(record)? {
        Some((group, of_share_group(record)))
    } else {
        StreamsGroupRecord::decode(record)?.map(|(group, record)| (group, of_streams_group(record)))
    };
    Ok(decoded.map(|(group, mut entry)| {
        entry.key.insert(0, ("group", json!(group)));
        entry
    }))
}

fn of_consumer_group(record: ConsumerGroupRecord) -> Entry {
    use ConsumerGroupRecord as Record;
    match record {
        Record::GroupMetadata(value) => {
            entry("ConsumerGroupMetadata", vec![], value, |group| json!({ "epoch": group.epoch }))
        }
        Record::MemberMetadata(id, value) => entry("ConsumerGroupMemberMetadata", member(id), value, |member| {
            json!({
                "instanceId": member.instance_id,
                "rackId": member.rack_id,
                "clientId": member.client_id,
                "clientHost": member.client_host,
                "subscribedTopicNames": *member.topics,
                "subscribedTopicRegex": member.pattern,
                "rebalanceTimeoutMs": member.rebalance_timeout_ms,
                "serverAssignor": member.assignor,
            })
        }),
        Record::TargetMetadata(value) => entry(
            "ConsumerGroupTargetAssignmentMetadata",
            vec![],
            value,
            |target| json!({ "assignmentEpoch": target.epoch }),
        ),
        Record::MemberTarget(id, value) => entry(
            "ConsumerGroupTargetAssignmentMember",
            member(id),
            value,
            |target| json!({ "topicPartitions": partitions(&target) }),
        ),
        Record::CurrentAssignment(id, value) => {
            entry("ConsumerGroupCurrentMemberAssignment", member(id), value, |current| {
                json!({
                    "memberEpoch": current.epoch,
                    "previousMemberEpoch": current.previous_epoch,
                    "state": current.state as i8,
                    "assignedPartitions": partitions(current.assigned.keys()),
                    "partitionsPendingRevocation": partitions(current.revoking.keys()),
                })
            })
        }
        Record::Pattern(pattern, value) => {
            let key = vec![("regularExpression", json!(pattern))];
            entry("ConsumerGroupRegularExpression", key, value, |resolved| json!({ "topics": resolved.topics }))
        }
    }
}

fn of_share_group(record: ShareGroupRecord) -> Entry {
    use ShareGroupRecord as Record;
    match record {
        Record::Group(value) => entry("ShareGroupMetadata", vec![], value, |group| json!({ "epoch": group.epoch })),
        Record::Member(id, value) => entry("ShareGroupMemberMetadata", member(id), value, |member| {
            json!({
                "rackId": member.rack_id,
                "clientId": member.client_id,
                "clientHost": member.client_host,
                "subscribedTopicNames": member.topics,
            })
        }),
        Record::Assignment(id, value) => entry("ShareGroupCurrentMemberAssignment", member(id), value, |current| {
            json!({
                "memberEpoch": current.epoch,
                "previousMemberEpoch": current.previous_epoch,
                "assignedPartitions": partitions(&current.partitions),
            })
        }),
        Record::Partition(id, value) => {
            let key = vec![("topicId", json!(id.topic_id.to_string())), ("partition", json!(id.partition.0))];
            entry("SharePartition", key, value, |stored| {
                let start_offset = stored.snapshot.map(|snapshot| snapshot.summary().start_offset.0);
                let mut fields = json!({ "leaderEpoch": stored.leader_epoch.0, "startOffset": start_offset });
                if stored.paged_end.0 > 0 {
                    // Pages may have earlier unfinished records.
                    fields["pagedEnd"] = json!(stored.paged_end.0);
                }
                fields
            })
        }
        Record::Page(id, slot, value) => {
            let topic_id = json!(id.topic_id.to_string());
            let partition = json!(id.partition.0);
            let key = vec![("topicId", topic_id), ("partition", partition), ("slot", json!(slot))];
            entry("SharePartitionPage", key, value, |page| json!({ "startOffset": page.start_offset().0 }))
        }
    }
}

fn of_streams_group(record: StreamsGroupRecord) -> Entry {
    use StreamsGroupRecord as Record;
    match record {
        Record::GroupMetadata(value) => {
            entry("StreamsGroupMetadata", vec![], value, |group| json!({ "epoch": group.epoch }))
        }
        Record::Topology(value) => entry("StreamsGroupTopology", vec![], value, |topology| {
            let subtopologies = topology.subtopologies.iter();
            let subtopologies =
                subtopologies.map(|(id, it)| json!({ "subtopologyId": **id, "sourceTopics": it.source_topics }));
            json!({ "epoch": topology.epoch, "subtopologies": subtopologies.collect::<Value>() })
        }),
        Record::MemberMetadata(id, value) => entry("StreamsGroupMemberMetadata", member(id), value, |member| {
            json!({
                "instanceId": member.instance_id,
                "clientId": member.client_id,
                "clientHost": member.client_host,
                "processId": *member.process_id,
                "userEndpoint": member.endpoint.map(|(host, port)| json!({ "host": host, "port": port })),
            })
        }),
        Record::TargetMetadata(value) => entry(
            "StreamsGroupTargetAssignmentMetadata",
            vec![],
            value,
            |target| json!({ "assignmentEpoch": target.epoch }),
        ),
        Record::MemberTarget(id, value) => entry(
            "StreamsGroupTargetAssignmentMember",
            member(id),
            value,
            |target| json!({ "activeTasks": tasks(&target, Role::Active), "standbyTasks": tasks(&target, Role::Standby) }),
        ),
        Record::CurrentAssignment(id, value) => {
            entry("StreamsGroupCurrentMemberAssignment", member(id), value, |current| {
                json!({
                    "memberEpoch": current.epoch,
                    "previousMemberEpoch": current.previous_epoch,
                    "activeTasks": tasks(current.assigned.keys(), Role::Active),
                    "standbyTasks": tasks(current.assigned.keys(), Role::Standby),
                    "activeTasksPendingRevocation": tasks(current.revoking.keys(), Role::Active),
                    "standbyTasksPendingRevocation": tasks(current.revoking.keys(), Role::Standby),
                })
            })
        }
    }
}

fn tasks<'a>(all: impl IntoIterator<Item = &'a Task>, role: Role) -> Value {
    by_subtopology(all, role)
        .iter()
        .map(|(id, indexes)| json!({ "subtopologyId": id, "partitions": indexes }))
        .collect()
}

fn entry<T>(name: &'static str, key: Vec<(&'static str, Value)>, value: Option<T>, fields: fn(T) -> Value) -> Entry {
    Entry { name, key, value: value.map(|value| fields(value).to_string()) }
}

fn member(id: String) -> Vec<(&'static str, Value)> {
    vec![("memberId", id.into())]
}

fn partitions<'a>(all: impl IntoIterator<Item = &'a TopicPartition>) -> Value {
    by_topic(all).iter().map(|(id, indexes)| json!({ "topicId": id.to_string(), "partitions": indexes })).collect()
}
