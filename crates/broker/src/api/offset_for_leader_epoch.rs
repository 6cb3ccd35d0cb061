//! OffsetForLeaderEpoch: returns the end offset of a leader epoch, so that a consumer can detect truncation (KIP-320).

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_metadata::ClusterImage;
use vltava_protocol::make;
use vltava_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use vltava_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use vltava_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use crate::Broker;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::catch_up;
use crate::api::request::routing::{hosted_partition_by_name, strict_epoch_of_client};

/// ClusterAction covers every topic.
pub const ACCESS: Access<OffsetForLeaderEpochRequest> = Access::per_resource(&[
    (Operation::ClusterAction, ResourceType::Cluster),
    (Operation::Describe, ResourceType::Topic),
]);

pub async fn handle(context: &AccessContext<'_>, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let image = catch_up::image_for_epochs(context, &request).await;
    let may_see_all = context.allows(Operation::ClusterAction, Resource::CLUSTER);
    let topics = request.topics.into_iter().map(|topic| {
        let allowed =
            if may_see_all { Ok(()) } else { context.authorize(Operation::Describe, Resource::topic(&topic.topic)) };
        let end = |asked| allowed.and_then(|()| end_offset(context.broker, &image, &topic.topic, asked));
        let partitions = topic.partitions.iter().map(|asked| answer(asked, end(asked))).collect();
        make!(OffsetForLeaderTopicResult { topic: topic.topic, partitions })
    });
    make!(OffsetForLeaderEpochResponse { topics: topics.collect() })
}

fn answer(asked: &OffsetForLeaderPartition, end: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>) -> EpochEndOffset {
    let error = end.err().unwrap_or(ErrorCode::None);
    let (epoch, end) = end.ok().flatten().unwrap_or((LeaderEpoch::NONE, Offset(-1)));
    make!(EpochEndOffset {
        error_code: error.code(),
        partition: asked.partition,
        leader_epoch: epoch.value(),
        end_offset: end.value(),
    })
}

fn end_offset(
    broker: &Broker,
    image: &ClusterImage,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let partition = hosted_partition_by_name(broker, image, topic, asked.partition)?;
    let current_leader_epoch = strict_epoch_of_client(asked.current_leader_epoch);
    let end = partition.end_offset_for_epoch(LeaderEpoch(asked.leader_epoch), current_leader_epoch)?;
    Ok(end.map(|end| (end.epoch, end.end_offset)))
}
