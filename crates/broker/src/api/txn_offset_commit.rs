//! TxnOffsetCommit: stores offsets that take effect when the producer's transaction commits.

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::{Outcome, client_error_of_failed_append};
use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use vltava_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};

use super::RequestContext;
use super::offset_commit::commit_existing;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::shards::log::Transaction;
use crate::topic_creation::CONSUMER_OFFSETS_TOPIC;
use crate::transactions;

/// From this version on, the request itself adds the offsets partition to the transaction (KIP-890).
const FIRST_V2_VERSION: i16 = 5;

/// From this version on, ids take the place of topic names (KIP-1319).
const FIRST_TOPIC_ID_VERSION: i16 = 6;

pub const ACCESS: Access<TxnOffsetCommitRequest> = Access::checked(|context, request: &TxnOffsetCommitRequest| {
    context.authorize(Operation::Write, Resource::transactional_id(&request.transactional_id))?;
    context.authorize(Operation::Read, Resource::group(&request.group_id))
})
.and_per_resource(&[(Operation::Read, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let request = &request;
    let uses_topic_ids = context.version >= FIRST_TOPIC_ID_VERSION;
    let response = commit_existing(context, to_offset_commit(request), uses_topic_ids, |offsets| async move {
        commit(context, request, offsets).await.map_err(|error| match error {
            // Producers before Kafka 2.1 treat this error as fatal (KAFKA-7296).
            ErrorCode::CoordinatorLoadInProgress if context.version < 2 => ErrorCode::CoordinatorNotAvailable,
            ErrorCode::TransactionAbortable if context.version < 4 => ErrorCode::InvalidTxnState,
            error => error,
        })
    });
    from_offset_commit(response.await)
}

async fn commit(
    context: &RequestContext<'_>,
    request: &TxnOffsetCommitRequest,
    offsets: OffsetCommitRequest,
) -> Outcome<OffsetCommitResponse> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let broker = context.broker;
    let id = context.image.topic_id(CONSUMER_OFFSETS_TOPIC).zip(broker.groups.partition_of(&request.group_id));
    let partition = id
        .and_then(|(topic_id, partition)| broker.replicas.partition(TopicPartition { topic_id, partition }))
        .filter(|partition| partition.leader_epoch().is_some())
        .ok_or(ErrorCode::NotCoordinator)?;
    let producer_id = ProducerId(request.producer_id);
    let producer_epoch = ProducerEpoch(request.producer_epoch);
    let is_v2 = context.version >= FIRST_V2_VERSION;
    transactions::verify(broker, &partition, &request.transactional_id, producer_id, producer_epoch, is_v2)
        .await
        .map_err(verification_error)?;
    broker.groups.txn_offset_commit(Transaction { producer_id, producer_epoch }, context.version, offsets).await
}

fn verification_error(error: ErrorCode) -> ErrorCode {
    match error {
        // These errors concern the transaction coordinator. The producer should retry without rediscovering the group
        // coordinator.
        ErrorCode::NetworkException
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
        error => client_error_of_failed_append(error),
    }
}

fn to_offset_commit(request: &TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            make!(OffsetCommitRequestPartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                committed_metadata: partition.committed_metadata.clone(),
            })
        });
        make!(OffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect()
        })
    });
    make!(OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        topics: topics.collect(),
    })
}

fn from_offset_commit(response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            make!(TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: partition.error_code
            })
        });
        make!(TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect()
        })
    });
    make!(TxnOffsetCommitResponse { topics: topics.collect() })
}

impl ErrorResponse for TxnOffsetCommitRequest {
    fn error_response(self, failure: &Failure) -> TxnOffsetCommitResponse {
        from_offset_commit(to_offset_commit(&self).error_response(failure))
    }
}
