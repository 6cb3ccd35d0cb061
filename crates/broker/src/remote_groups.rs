//! Lets tiered storage save and restore the positions of this broker's groups.

use std::collections::BTreeSet;
use std::sync::Weak;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::time::Instant;
use vltava_coordinator::group::Caller;
use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::{OffsetCommitRequest, WireId};
use vltava_remote::{Coordinators, Group, Position};
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;

const OFFSET_COMMIT_VERSION: i16 = 9;

/// A backup point holds commits while it reads the groups, and a shard answers waiting requests together.
const CONCURRENT_READS: usize = 64;

pub struct RemoteGroups(pub Weak<Broker>);

impl Coordinators for RemoteGroups {
    fn groups(&self, partition: PartitionIndex) -> BoxFuture<'_, Result<Vec<Group<TopicId>>, ErrorCode>> {
        Box::pin(async move {
            let broker = &self.0.upgrade().ok_or(ErrorCode::NotCoordinator)?;
            let mut reads = vec![];
            for listed in broker.groups.groups_of(partition).await? {
                let id = listed.group_id.to_string();
                let is_share_group = listed.group_type.eq_ignore_ascii_case("share");
                let read = async move {
                    Ok(Group { positions: positions(broker, &id, is_share_group).await?, id, is_share_group })
                };
                reads.push(read.boxed());
            }
            stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
        })
    }

    fn restore(&self, mut group: Group<TopicId>) -> BoxFuture<'_, Result<usize, ErrorCode>> {
        Box::pin(async move {
            let broker = self.0.upgrade().ok_or(ErrorCode::NotCoordinator)?;
            if broker.image().topic_id(CONSUMER_OFFSETS_TOPIC).is_none() {
                let deadline = Instant::now() + broker.config.network.request_timeout;
                broker.topic_creation.create(&broker, &[CONSUMER_OFFSETS_TOPIC.to_owned()].into(), deadline).await;
            }
            let existing: BTreeSet<_> =
                positions(&broker, &group.id, group.is_share_group).await?.iter().map(partition_of).collect();
            group.positions.retain(|position| !existing.contains(&partition_of(position)));
            if !group.positions.is_empty() {
                commit(&broker, &group).await?;
            }
            Ok(group.positions.len())
        })
    }
}

async fn positions(broker: &Broker, group: &str, is_share_group: bool) -> Result<Vec<Position<TopicId>>, ErrorCode> {
    if is_share_group {
        let started = broker.groups.share_offsets(group).await?.into_iter().filter_map(|share| {
            let TopicPartition { topic_id: topic, partition: PartitionIndex(partition) } = share.partition;
            Some(Position { topic, partition, offset: share.summary?.start_offset.0, metadata: String::new() })
        });
        return Ok(started.collect());
    }
    let fetched =
        broker.groups.offset_fetch(make!(OffsetFetchRequestGroup { group_id: group.into(), topics: None })).await?;
    ErrorCode::check(fetched.error_code)?;
    let image = broker.image();
    let mut positions = vec![];
    for topic in fetched.topics {
        let stored_id = Some(TopicId::from_wire(topic.topic_id)).filter(|id| !id.is_zero());
        let Some(topic_id) = stored_id.or_else(|| image.topic_id(&topic.name)) else { continue };
        positions.extend(topic.partitions.iter().filter(|it| it.committed_offset >= 0).map(|it| Position {
            topic: topic_id,
            partition: it.partition_index,
            offset: it.committed_offset,
            metadata: it.metadata.as_deref().unwrap_or_default().to_owned(),
        }));
    }
    Ok(positions)
}

/// The coordinator refuses if the group has members.
async fn commit(broker: &Broker, group: &Group<TopicId>) -> Result<(), ErrorCode> {
    if group.is_share_group {
        let offsets =
            group.positions.iter().map(|position| (partition_of(position), Offset(position.offset))).collect();
        return broker.groups.alter_share_offsets(&group.id, offsets).await.map(drop).map_err(|(code, _)| code);
    }
    let image = broker.image();
    let mut topics = vec![];
    for positions in group.positions.chunk_by(|a, b| a.topic == b.topic) {
        let name = image.topic_name(positions[0].topic).ok_or(ErrorCode::UnknownTopicOrPartition)?.into();
        let partitions = positions.iter().map(|position| {
            make!(OffsetCommitRequestPartition {
                partition_index: position.partition,
                committed_offset: position.offset,
                committed_leader_epoch: -1,
                committed_metadata: Some(position.metadata.as_str().into()),
            })
        });
        topics.push(make!(OffsetCommitRequestTopic {
            name,
            topic_id: positions[0].topic.to_wire(),
            partitions: partitions.collect()
        }));
    }
    let request =
        make!(OffsetCommitRequest { group_id: group.id.as_str().into(), generation_id_or_member_epoch: -1, topics });
    let caller = Caller { version: OFFSET_COMMIT_VERSION, client_id: String::new(), client_host: String::new() };
    let response = broker.groups.offset_commit(caller, request).await?;
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .try_for_each(|partition| ErrorCode::check(partition.error_code))
}

const fn partition_of(position: &Position<TopicId>) -> TopicPartition {
    TopicPartition { topic_id: position.topic, partition: PartitionIndex(position.partition) }
}
