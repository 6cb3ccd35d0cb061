//! Dispatches requests to their handlers. Each API has its own file.
//!
//! To add an API:
//! 1. In a new file, write `pub async fn handle(context: &RequestContext<'_>, request: XRequest) -> XResponse`. A
//!    handler that authorizes individual resources takes an `AccessContext` instead.
//! 2. Declare its permissions in that file, as `pub const ACCESS: Access<XRequest>`. See `request/access.rs`.
//! 3. Declare the module here and list it in [`handlers!`]. An API that is not listed is neither advertised nor
//!    accepted.
//! 4. Give it an error response in `request/error_responses.rs`, for admission and authorization failures.
//! 5. List the response's error code fields in `request/error_codes.rs`.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
pub(crate) mod api_versions;
mod configs;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
pub(crate) mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
pub(crate) mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod extensions;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod remove_raft_voter;
pub(crate) mod request;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod write_txn_markers;

use std::sync::{LazyLock, OnceLock};

use bytes::Bytes;
use vltava_protocol::frame::{FrameError, Header, MeasuredBody};
use vltava_protocol::messages::{ApiVersion, FetchRequest, KafkaRequest as _, KafkaResponse, ProduceRequest};
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;

use crate::api::delegation_tokens::{
    create as create_delegation_token, describe as describe_delegation_token, expire as expire_delegation_token,
    renew as renew_delegation_token,
};
use crate::quotas::Meter;
use crate::shares::sessions::ShareConnection;
use crate::workarounds::ClientSoftware;
use request::answer::respond;
pub use request::answer::{Answer, Piece, Refusal};
pub(crate) use request::context::Caller;
pub use request::context::{CatchUpTimeout, ConnectionInfo, RequestContext};
use request::error_responses::{ErrorResponse, Failure};
pub(crate) use request::grants::Grants;
use request::memory::Budget;
use request::throttle_time::ThrottleTime;

/// Declares the dispatch table: API, then the file that handles it.
macro_rules! handlers {
    ($($request:ident => $module:ident,)*) => {
        /// The keys of the APIs that answer one request with one response.
        const HANDLED: &[i16] = &[$(vltava_protocol::messages::$request::API_KEY.value(),)*];

        async fn handle(
            caller: &Caller<'_>,
            context: &RequestContext<'_>,
            header: &Header,
            body: &MeasuredBody,
        ) -> Result<Answer, Refusal> {
            let broker = context.broker;
            let mut refusal = OnceLock::new();
            match header.api.code() {
                $(key if key == vltava_protocol::messages::$request::API_KEY.value() => {
                    let request: vltava_protocol::messages::$request = body.decode()?;
                    let context = &$module::ACCESS.context(context, header.api, caller).refusing_into(&refusal);
                    let handler = |request| $module::handle(context, request);
                    // Boxed, so that a connection's future is as large as its current request, not as the largest
                    // handler.
                    let mut response = Box::pin($module::ACCESS.serve(context, request, handler)).await;
                    if let Some(refusal) = refusal.take() {
                        return Err(refusal);
                    }
                    response.set_throttle_time(caller.meter.throttle_time_ms());
                    let answer = respond_within(caller.budget, header, &response);
                    // With an exhausted budget this response is discarded, and the request is retried or rejected.
                    if !caller.budget.is_exhausted() {
                        broker.counters.on_response(caller.meter.tally(), header.api, &response);
                    }
                    answer
                })*
                _ => Err(Refusal::NotServed { name: header.api.name() }),
            }
        }

        /// The error response to a request that admission refuses. `None` if no response can report the failure, or if
        /// that takes the request's entries and `body` is `None`.
        fn respond_with_failure(
            header: &Header,
            body: Option<&MeasuredBody>,
            failure: &Failure,
            throttle_time_ms: i32,
        ) -> Result<Option<Answer>, Refusal> {
            let encode = match header.api {
                // These versions have no error code.
                ApiKey::DescribeLogDirs if header.version < 3 => return Ok(None),
                ApiKey::Produce => encode_failure::<ProduceRequest>,
                ApiKey::Fetch => encode_failure::<FetchRequest>,
                $(api if api.code() == vltava_protocol::messages::$request::API_KEY.value() => {
                    encode_failure::<vltava_protocol::messages::$request>
                })*
                _ => return Ok(None),
            };
            encode(header, body, failure, throttle_time_ms)
        }
    };
}

handlers! {
    AddOffsetsToTxnRequest => add_offsets_to_txn,
    AddPartitionsToTxnRequest => add_partitions_to_txn,
    AddRaftVoterRequest => add_raft_voter,
    AlterClientQuotasRequest => alter_client_quotas,
    AlterConfigsRequest => alter_configs,
    AlterPartitionReassignmentsRequest => alter_partition_reassignments,
    AlterReplicaLogDirsRequest => alter_replica_log_dirs,
    AlterShareGroupOffsetsRequest => alter_share_group_offsets,
    AlterUserScramCredentialsRequest => alter_user_scram_credentials,
    ApiVersionsRequest => api_versions,
    ConsumerGroupDescribeRequest => consumer_group_describe,
    ConsumerGroupHeartbeatRequest => consumer_group_heartbeat,
    CreateAclsRequest => create_acls,
    CreateDelegationTokenRequest => create_delegation_token,
    CreatePartitionsRequest => create_partitions,
    CreateTopicsRequest => create_topics,
    DeleteAclsRequest => delete_acls,
    DeleteGroupsRequest => delete_groups,
    DeleteRecordsRequest => delete_records,
    DeleteShareGroupOffsetsRequest => delete_share_group_offsets,
    DeleteTopicsRequest => delete_topics,
    DescribeAclsRequest => describe_acls,
    DescribeClientQuotasRequest => describe_client_quotas,
    DescribeClusterRequest => describe_cluster,
    DescribeConfigsRequest => describe_configs,
    DescribeDelegationTokenRequest => describe_delegation_token,
    DescribeGroupsRequest => describe_groups,
    DescribeLogDirsRequest => describe_log_dirs,
    DescribeProducersRequest => describe_producers,
    DescribeQuorumRequest => describe_quorum,
    DescribeShareGroupOffsetsRequest => describe_share_group_offsets,
    DescribeTopicPartitionsRequest => describe_topic_partitions,
    DescribeTransactionsRequest => describe_transactions,
    DescribeUserScramCredentialsRequest => describe_user_scram_credentials,
    ElectLeadersRequest => elect_leaders,
    EndTxnRequest => end_txn,
    ExpireDelegationTokenRequest => expire_delegation_token,
    FindCoordinatorRequest => find_coordinator,
    HeartbeatRequest => heartbeat,
    IncrementalAlterConfigsRequest => incremental_alter_configs,
    InitProducerIdRequest => init_producer_id,
    JoinGroupRequest => join_group,
    LeaveGroupRequest => leave_group,
    ListConfigResourcesRequest => list_config_resources,
    ListGroupsRequest => list_groups,
    ListOffsetsRequest => list_offsets,
    ListPartitionReassignmentsRequest => list_partition_reassignments,
    ListTransactionsRequest => list_transactions,
    MetadataRequest => metadata,
    OffsetCommitRequest => offset_commit,
    OffsetDeleteRequest => offset_delete,
    OffsetFetchRequest => offset_fetch,
    OffsetForLeaderEpochRequest => offset_for_leader_epoch,
    RemoveRaftVoterRequest => remove_raft_voter,
    RenewDelegationTokenRequest => renew_delegation_token,
    SaslAuthenticateRequest => sasl_authenticate,
    SaslHandshakeRequest => sasl_handshake,
    ShareAcknowledgeRequest => share_acknowledge,
    ShareFetchRequest => share_fetch,
    ShareGroupDescribeRequest => share_group_describe,
    ShareGroupHeartbeatRequest => share_group_heartbeat,
    StreamsGroupDescribeRequest => streams_group_describe,
    StreamsGroupHeartbeatRequest => streams_group_heartbeat,
    SyncGroupRequest => sync_group,
    TxnOffsetCommitRequest => txn_offset_commit,
    UnregisterBrokerRequest => unregister_broker,
    UnregisterControllerRequest => unregister_controller,
    UpdateFeaturesRequest => update_features,
    WriteTxnMarkersRequest => write_txn_markers,
}

/// Begins a request of `User:ANONYMOUS`, in the order of its connection and without quotas.
pub async fn dispatch(context: &RequestContext<'_>, header: &Header, body: Bytes) -> Result<Answer, Refusal> {
    static ANONYMOUS: LazyLock<Principal> = LazyLock::new(Principal::anonymous);
    let api = header.api;
    let size = body.len();
    let budget = Budget::new(&context.broker.request_memory);
    let caller = Caller {
        principal: &ANONYMOUS,
        grants: &Grants::default(),
        meter: &Meter::default(),
        budget: &budget,
        share_connection: &ShareConnection::default(),
        software: &ClientSoftware::default(),
    };
    let answer = request::admission::serve(&caller, context, header, body).await?;
    answer.ok_or(FrameError::TooLarge { api, size, limit: budget.limit() }.into())
}

/// Decodes, authorizes and starts a request that [`admission`] has admitted.
async fn begin(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: &MeasuredBody,
) -> Result<Answer, Refusal> {
    let Caller { grants, meter, .. } = *caller;
    if header.api == ApiKey::Produce {
        let context = produce::ACCESS.context(context, header.api, caller).remembering(grants);
        let request = match produce::ACCESS.admit(&context, body.decode()?) {
            Ok(request) => request,
            Err(denied) => return respond(header, &denied),
        };
        let image = request::catch_up::image_for_produce(&context, &request).await;
        return produce::begin(&context.with(&RequestContext { image, ..*context }), meter, header, request).await;
    }
    if header.api == ApiKey::Fetch {
        let context = fetch::ACCESS.context(context, header.api, caller).remembering(grants);
        let request = match fetch::ACCESS.admit(&context, body.decode()?) {
            Ok(request) => request,
            Err(denied) => return respond(header, &denied),
        };
        return Box::pin(fetch::answer(&context, meter, header, request)).await;
    }
    match handle(caller, context, header, body).await? {
        Answer::Frame(frame) if header.api == ApiKey::ShareFetch => {
            meter.on_fetched(frame.len());
            Ok(Answer::Frame(context.broker.unsent_records.count(frame)))
        }
        answer => Ok(answer),
    }
}

/// Whether requests of this key are served.
pub fn is_served(api: ApiKey) -> bool {
    matches!(api, ApiKey::Produce | ApiKey::Fetch) || HANDLED.contains(&api.code())
}

fn encode_failure<R: ErrorResponse<Response: ThrottleTime + 'static>>(
    header: &Header,
    body: Option<&MeasuredBody>,
    failure: &Failure,
    throttle_time_ms: i32,
) -> Result<Option<Answer>, Refusal> {
    let request = match body {
        Some(body) => body.decode()?,
        None if failure.is_top_level::<R>() => R::default(),
        None => return Ok(None),
    };
    if !request.expects_response() {
        return Ok(None);
    }
    let mut response = request.error_response(failure);
    response.set_throttle_time(throttle_time_ms);
    respond(header, &response).map(Some)
}

/// Encodes a response. For a repeatable request it first charges the frame to the budget; if that fails, admission
/// discards the result.
fn respond_within<R: KafkaResponse + 'static>(
    budget: &Budget<'_>,
    header: &Header,
    response: &R,
) -> Result<Answer, Refusal> {
    if request::admission::is_repeatable(header.api)
        && !budget.charge_frame(response.encoded_len(ApiVersion::new(header.version))?)
    {
        return Ok(Answer::Nothing);
    }
    respond(header, response)
}
