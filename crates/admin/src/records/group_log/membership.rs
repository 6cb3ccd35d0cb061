//! The main fields of the records of consumer groups (KIP-848) and share groups (KIP-932).

use serde_json::{Value, json};
use vltava_coordinator::LogRecord;
use vltava_coordinator::records::RecordError;
use vltava_coordinator::records::consumer_group::{ConsumerGroupRecord, by_topic};
use vltava_coordinator::records::share_group::ShareGroupRecord;
use vltava_types::TopicPartition;

use super::Entry;

pub fn decode(record: &LogRecord) -> Result<Option<Entry>, RecordError> {
    let decoded = match ConsumerGroupRecord::decode(record)? {
        Some((group, record)) => Some((group, of_consumer_group(record))),
        None => ShareGroupRecord::decode(record)?.map(|(group, record)| (group, of_share_group(record))),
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
            let (topic_id, partition) = (json!(id.topic_id.to_string()), json!(id.partition.0));
            let key = vec![("topicId", topic_id), ("partition", partition), ("slot", json!(slot))];
            entry("SharePartitionPage", key, value, |page| json!({ "startOffset": page.start_offset().0 }))
        }
    }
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
