//! DescribeShareGroupOffsets: the start offsets and lag of share groups (KIP-932, KIP-1226), and on request their
//! [`ShareDetails`].

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as AskedTopic;
use vltava_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use vltava_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, WireId as _};
use vltava_protocol::share::ShareDetails;
use vltava_types::{TimestampMs, TopicId, TopicPartition};

use super::request::access::{Access, AccessContext};
use super::request::memory::ENTRY_BYTES;
use super::request::refused::{denied, error_fields, refuse};
use super::request::share_requests::{Outcome, by_topic_id, check_describable, partition_id};
use crate::shares::progress;

pub const ACCESS: Access<DescribeShareGroupOffsetsRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)]);

type Partitions = BTreeMap<TopicPartition, Partition>;

pub async fn handle(
    context: &AccessContext<'_>,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let with_details = ShareDetails::is_requested(&request.unknown_tagged_fields);
    let Some(stored) = read(context, &request, with_details).await else { return Default::default() };
    let mut groups = Vec::new();
    for asked in &request.groups {
        let outcome = &stored[asked.group_id.as_str()];
        let topics = match (outcome, &asked.topics) {
            (Ok(partitions), Some(topics)) => {
                topics.iter().map(|topic| named_topic(context, partitions, topic)).collect()
            }
            (Ok(partitions), None) if context.budget.charge(partitions.len() * ENTRY_BYTES / 2) => {
                all_topics(context, partitions)
            }
            // Admission discards the response if a charge fails.
            _ => Vec::new(),
        };
        let (error_code, error_message) = error_fields(outcome);
        groups.push(make!(Group { group_id: asked.group_id.clone(), topics, error_code, error_message }));
    }
    make!(DescribeShareGroupOffsetsResponse { groups })
}

/// Reads each group once, and asks each leader once for all of them. `None` if the budget is exhausted.
async fn read<'a>(
    context: &AccessContext<'_>,
    request: &'a DescribeShareGroupOffsetsRequest,
    with_details: bool,
) -> Option<BTreeMap<&'a str, Outcome<Partitions>>> {
    let mut groups: BTreeMap<_, _> =
        request.groups.iter().map(|group| (group.group_id.as_str(), Ok(Partitions::new()))).collect();
    let mut offsets = Vec::new();
    for (group_id, outcome) in &mut groups {
        let stored = async {
            check_describable(context, group_id)?;
            context.broker.groups.share_offsets(group_id).await.map_err(|error| refuse(error, ""))
        };
        match stored.await {
            Ok(stored) if context.budget.charge(stored.len() * (ENTRY_BYTES + 2 * group_id.len())) => {
                offsets.extend(stored)
            }
            Ok(_) => return None,
            Err(error) => *outcome = Err(error),
        }
    }
    let details = progress::details(context.broker, &offsets, |_| (!with_details).then_some(TimestampMs::NONE)).await;
    for (offset, details) in offsets.into_iter().zip(details) {
        let partition = make!(Partition {
            partition_index: offset.partition.partition.value(),
            start_offset: offset.summary.map_or(-1, |summary| summary.start_offset.value()),
            leader_epoch: offset.leader_epoch.value(),
            lag: details.as_ref().map_or(-1, ShareDetails::lag),
            unknown_tagged_fields: details.filter(|_| with_details).map(|details| details.encode()).unwrap_or_default(),
        });
        if let Some(Ok(partitions)) = groups.get_mut(offset.group_id.as_str()) {
            partitions.insert(offset.partition, partition);
        }
    }
    Some(groups)
}

fn all_topics(context: &AccessContext<'_>, partitions: &Partitions) -> Vec<Topic> {
    let topics = by_topic_id(partitions.clone().into_iter()).filter_map(|(topic_id, partitions)| {
        let name = context.image.topic_name(TopicId::from_wire(topic_id))?;
        context
            .allows(Operation::Describe, Resource::topic(name))
            .then(|| make!(Topic { topic_name: name.into(), topic_id, partitions }))
    });
    topics.collect()
}

/// A partition without a state, even an unknown one, has the start offset -1.
fn named_topic(context: &AccessContext<'_>, stored: &Partitions, asked: &AskedTopic) -> Topic {
    let allowed = context.authorize(Operation::Describe, Resource::topic(&asked.topic_name)).map_err(denied);
    let topic_id =
        context.image.topic_id(&asked.topic_name).filter(|_| allowed.is_ok()).unwrap_or(TopicId::ZERO).to_wire();
    let partitions = asked.partitions.iter().map(|index| {
        stored.get(&partition_id(topic_id, *index)).cloned().unwrap_or_else(|| {
            let (error_code, error_message) = error_fields(&allowed);
            make!(Partition { partition_index: *index, start_offset: -1, error_code, error_message })
        })
    });
    make!(Topic { topic_name: asked.topic_name.clone(), topic_id, partitions: partitions.collect() })
}
