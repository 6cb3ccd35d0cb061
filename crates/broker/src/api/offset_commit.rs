//! OffsetCommit: stores a group's offsets.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::Outcome;
use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use vltava_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, WireId};
use vltava_types::{ErrorCode, PartitionIndex, TopicId};

use super::join_group::caller;
use super::request::access::{Access, AccessContext};
use super::request::error_responses::{ErrorResponse, Failure};
use super::request::offset_resets;
use super::request::routing::merge_topics;

pub const ACCESS: Access<OffsetCommitRequest> = Access::checked(|context, request: &OffsetCommitRequest| {
    context.authorize(Operation::Read, Resource::group(&request.group_id))
})
.and_per_resource(&[(Operation::Read, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let commit = |request| context.broker.groups.offset_commit(caller(context), request);
    let commit = |request| offset_resets::observe(context, request, commit);
    commit_existing(context, request, context.version >= 10, commit).await
}

/// Passes the partitions that are authorized and exist to `commit`, and answers the others with an error.
pub(super) async fn commit_existing<F: Future<Output = Outcome<OffsetCommitResponse>>>(
    context: &AccessContext<'_>,
    mut request: OffsetCommitRequest,
    uses_topic_ids: bool,
    commit: impl FnOnce(OffsetCommitRequest) -> F,
) -> OffsetCommitResponse {
    let mut topics = Vec::new();
    let mut valid = Vec::new();
    for mut topic in std::mem::take(&mut request.topics) {
        match resolve(context, &mut topic, uses_topic_ids) {
            Err(error) => topics.push(with_error(&topic, &topic.partitions, error)),
            Ok(()) => {
                let topic_id = TopicId::from_wire(topic.topic_id);
                let exists = |partition: &OffsetCommitRequestPartition| {
                    context.image.partition(topic_id, PartitionIndex(partition.partition_index)).is_some()
                };
                let (known, unknown): (Vec<_>, Vec<_>) =
                    std::mem::take(&mut topic.partitions).into_iter().partition(exists);
                if !unknown.is_empty() {
                    topics.push(with_error(&topic, &unknown, ErrorCode::UnknownTopicOrPartition));
                }
                topic.partitions = known;
                if !topic.partitions.is_empty() {
                    valid.push(topic);
                }
            }
        }
    }
    if valid.is_empty() {
        return make!(OffsetCommitResponse { topics });
    }
    request.topics = valid.clone();
    let decided = match commit(request).await {
        Ok(response) => response.topics,
        Err(error) => valid.iter().map(|topic| with_error(topic, &topic.partitions, error)).collect(),
    };
    if topics.is_empty() {
        return make!(OffsetCommitResponse { topics: decided });
    }
    let key = |topic: &OffsetCommitResponseTopic| (topic.name.clone(), topic.topic_id.to_bytes());
    merge_topics(&mut topics, decided, key, |topic| &mut topic.partitions);
    make!(OffsetCommitResponse { topics })
}

impl ErrorResponse for OffsetCommitRequest {
    fn error_response(self, failure: &Failure) -> OffsetCommitResponse {
        let topics = self.topics.iter().map(|topic| with_error(topic, &topic.partitions, failure.error));
        make!(OffsetCommitResponse { topics: topics.collect() })
    }
}

/// Authorizes a topic and fills in its name or id, whichever the request version omits.
fn resolve(
    context: &AccessContext<'_>,
    topic: &mut OffsetCommitRequestTopic,
    uses_topic_ids: bool,
) -> Result<(), ErrorCode> {
    let image = &context.image;
    if uses_topic_ids {
        let known = image.topic(TopicId::from_wire(topic.topic_id)).ok_or(ErrorCode::UnknownTopicId)?;
        context.authorize(Operation::Read, Resource::topic(&known.name))?;
        topic.name = known.name.as_str().into();
    } else {
        context.authorize(Operation::Read, Resource::topic(&topic.name))?;
        let known = image.topic_by_name(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        topic.topic_id = known.topic_id.to_wire();
    }
    Ok(())
}

fn with_error(
    topic: &OffsetCommitRequestTopic,
    partitions: &[OffsetCommitRequestPartition],
    error: ErrorCode,
) -> OffsetCommitResponseTopic {
    let partitions = partitions.iter().map(|partition| {
        make!(OffsetCommitResponsePartition { partition_index: partition.partition_index, error_code: error.code() })
    });
    make!(OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    })
}
