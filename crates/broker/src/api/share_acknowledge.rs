//! ShareAcknowledge: accepts, releases, rejects or renews records, and may close the share session (KIP-932).

use std::collections::BTreeSet;

use vltava_acl::{Operation, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use vltava_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use vltava_protocol::share::{CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH};
use vltava_types::ErrorCode;

use super::request::access::{Access, AccessContext};
use super::request::refused::{error_fields, refuse};
use super::request::routing::{LeaderHints, node_endpoints};
use super::request::share_requests::{
    Outcome, acknowledge, authorize_group, batches_of, by_topic_id, current_leader, member, readable_partition,
};
use crate::shares::sessions::SessionRequest;

pub const ACCESS: Access<ShareAcknowledgeRequest> =
    Access::checked(|context, request: &ShareAcknowledgeRequest| authorize_group(context, request.group_id.as_ref()))
        .and_per_resource(&[(Operation::Read, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let outcome = serve(context, &request).await;
    let (error_code, error_message) = error_fields(&outcome);
    outcome.unwrap_or_else(|_| make!(ShareAcknowledgeResponse { error_code, error_message }))
}

async fn serve(context: &AccessContext<'_>, request: &ShareAcknowledgeRequest) -> Outcome<ShareAcknowledgeResponse> {
    let broker = context.broker;
    let epoch = request.share_session_epoch;
    let member = member(context, request.group_id.as_ref(), request.member_id.as_ref())?;
    if epoch == OPEN_SESSION_EPOCH {
        return Err(refuse(ErrorCode::InvalidShareSessionEpoch, "Only ShareFetch opens a share session."));
    }
    let config = broker.groups.share_config(&member.group_id);
    let change = SessionRequest {
        member,
        connection: context.share_connection.id,
        epoch,
        added: &BTreeSet::new(),
        forgotten: &[],
    };
    let session = broker.shares.sessions.begin(change).map_err(|error| refuse(error, ""))?;
    let batches = batches_of!(request);
    let mut outcomes = acknowledge(context, &session.member, &batches, request.is_renew_ack, &config).await;
    if epoch == CLOSE_SESSION_EPOCH {
        session.close(broker);
    }

    // As in Kafka, a request without any acknowledgement gets only its errors.
    let has_acknowledgements = !outcomes.is_empty();
    let mut hints = LeaderHints::default();
    let partitions = batches.into_keys().map(|id| {
        let without_batches = || readable_partition(context, id).map(drop).map_err(|error| refuse(error, ""));
        let (error_code, error_message) = error_fields(&outcomes.remove(&id).unwrap_or_else(without_batches));
        let (leader_id, leader_epoch) = current_leader(&mut hints, broker, id, &[error_code]);
        let current_leader = make!(LeaderIdAndEpoch { leader_id, leader_epoch });
        (id, make!(PartitionData { partition_index: id.partition.value(), error_code, error_message, current_leader }))
    });
    let partitions = partitions.filter(|(_, data)| has_acknowledgements || data.error_code != ErrorCode::None.code());
    let topics = by_topic_id(partitions)
        .map(|(topic_id, partitions)| make!(ShareAcknowledgeTopicResponse { topic_id, partitions }));
    Ok(make!(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: config.lock_duration_ms,
        responses: topics.collect(),
        node_endpoints: node_endpoints!(NodeEndpoint, context, hints),
    }))
}
