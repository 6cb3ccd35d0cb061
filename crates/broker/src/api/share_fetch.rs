//! ShareFetch: applies a member's acknowledgements, then acquires records for it (KIP-932).
//!
//! The acknowledgements are replicated first, so that the new locks do not run meanwhile.

mod poll;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_acl::{Operation, ResourceType};
use vltava_coordinator::share::Acquisition;
use vltava_protocol::make;
use vltava_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use vltava_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use vltava_protocol::share::{
    BATCH_OPTIMIZED, CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH, RECORD_LIMIT, wants_only_committed,
};
use vltava_types::{ErrorCode, TopicPartition};

use super::request::access::{Access, AccessContext};
use super::request::memory::ENTRY_BYTES;
use super::request::refused::{error_fields, refuse};
use super::request::routing::{LeaderHints, node_endpoints};
use super::request::share_requests::{
    Batches, Outcome, acknowledge, authorize_group, batches_of, by_topic_id, current_leader, member, partition_id,
};
use crate::metrics::{TopicCounter, TopicCounts};
use crate::shares::sessions::SessionRequest;
use poll::{Fetched, Poll};

/// Every request of a session authorizes all of the session's partitions again.
pub const ACCESS: Access<ShareFetchRequest> =
    Access::checked(|context, request: &ShareFetchRequest| authorize_group(context, request.group_id.as_ref()))
        .and_per_resource(&[(Operation::Read, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: ShareFetchRequest) -> ShareFetchResponse {
    let outcome = serve(context, &request).await;
    let (error_code, error_message) = error_fields(&outcome);
    outcome.unwrap_or_else(|_| make!(ShareFetchResponse { error_code, error_message }))
}

async fn serve(context: &AccessContext<'_>, request: &ShareFetchRequest) -> Outcome<ShareFetchResponse> {
    let broker = context.broker;
    let epoch = request.share_session_epoch;
    let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0));
    let member = member(context, request.group_id.as_ref(), request.member_id.as_ref())?;
    let batches = batches_of!(request);
    validate(request, &batches).map_err(|message| refuse(ErrorCode::InvalidRequest, message))?;
    // Admission has charged only for the named partitions. It repeats the request if this fails.
    let unnamed = broker.shares.sessions.partition_count(&member).saturating_sub(batches.len());
    if !context.budget.charge_and_continue(unnamed * ENTRY_BYTES).await {
        return Ok(ShareFetchResponse::default());
    }

    let mut config = broker.groups.share_config(&member.group_id);
    if wants_only_committed(&request.unknown_tagged_fields) {
        Arc::make_mut(&mut config).is_read_committed = true;
    }
    let added = &batches.keys().copied().collect();
    let forgotten = &forgotten(request);
    let session = match broker.shares.sessions.begin(SessionRequest {
        member,
        connection: context.share_connection.id,
        epoch,
        added,
        forgotten,
    }) {
        Err(error @ ErrorCode::ShareSessionLimitReached) => {
            // Clients retry at once.
            let _ = tokio::time::timeout_at(deadline, context.budget.contended()).await;
            return Err(refuse(
                error,
                "The broker has reached group.share.max.share.sessions or its limit of partitions in share sessions.",
            ));
        }
        session => session.map_err(|error| refuse(error, ""))?,
    };
    let acknowledged = acknowledge(context, &session.member, &batches, request.is_renew_ack, &config).await;
    let mut fetched = Fetched::new();
    if epoch == CLOSE_SESSION_EPOCH {
        session.close(broker);
    } else if let Some(allowance) = context.meter.fetch_allowance().filter(|_| !request.is_renew_ack) {
        fetched = Poll::new(context, &session, request, &config, allowance).run(deadline).await;
        let ids = Vec::from_iter(fetched.keys().copied());
        let has_records = fetched.values().any(Result::is_ok);
        let empty = session.on_response(&ids, has_records, epoch == OPEN_SESSION_EPOCH);
        fetched.extend(empty.into_iter().map(|id| (id, Ok(Default::default()))));
    }
    let mut response = respond(context, request, acknowledged, fetched);
    response.acquisition_lock_timeout_ms = config.lock_duration_ms;
    Ok(response)
}

fn validate(request: &ShareFetchRequest, batches: &Batches<'_>) -> Result<(), &'static str> {
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        return Err("MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 if IsRenewAck is true.");
    }
    if request.share_session_epoch == OPEN_SESSION_EPOCH && batches.values().any(|batches| !batches.is_empty()) {
        return Err("The request that opens a share session cannot have acknowledgements.");
    }
    match request.share_acquire_mode {
        BATCH_OPTIMIZED | RECORD_LIMIT => Ok(()),
        _ => Err("ShareAcquireMode must be 0 or 1."),
    }
}

/// As in Kafka, a request that opens a session forgets nothing.
fn forgotten(request: &ShareFetchRequest) -> Vec<TopicPartition> {
    let topics = request.forgotten_topics_data.iter().filter(|_| request.share_session_epoch != OPEN_SESSION_EPOCH);
    topics.flat_map(|topic| topic.partitions.iter().map(|index| partition_id(topic.topic_id, *index))).collect()
}

/// The response has the partitions that were fetched or acknowledged.
fn respond(
    context: &AccessContext<'_>,
    request: &ShareFetchRequest,
    mut acknowledged: BTreeMap<TopicPartition, Outcome<()>>,
    mut fetched: Fetched,
) -> ShareFetchResponse {
    for id in acknowledged.keys() {
        fetched.entry(*id).or_insert_with(|| Ok(Default::default()));
    }
    let mut hints = LeaderHints::default();
    let partitions = fetched.into_iter().map(|(id, result)| {
        let error_code = result.as_ref().err().map_or(0, |error| error.code());
        let (acknowledge_error_code, acknowledge_error_message) =
            error_fields(&acknowledged.remove(&id).unwrap_or(Ok(())));
        let (leader_id, leader_epoch) =
            current_leader(&mut hints, context.broker, id, &[error_code, acknowledge_error_code]);
        let (records, acquisition) = result.unwrap_or_default();
        count(context, id, &records);
        let data = make!(PartitionData {
            partition_index: id.partition.value(),
            error_code,
            acknowledge_error_code,
            acknowledge_error_message,
            current_leader: make!(LeaderIdAndEpoch { leader_id, leader_epoch }),
            records,
            acquired_records: acquired_records(&acquisition, request),
        });
        (id, data)
    });
    let topics = by_topic_id(partitions)
        .map(|(topic_id, partitions)| make!(ShareFetchableTopicResponse { topic_id, partitions }));
    make!(ShareFetchResponse {
        responses: topics.collect(),
        node_endpoints: node_endpoints!(NodeEndpoint, context, hints)
    })
}

/// Joins adjacent ranges, in `batch_optimized` mode only until they have `BatchSize` records.
fn acquired_records(acquisition: &Acquisition, request: &ShareFetchRequest) -> Vec<AcquiredRecords> {
    let size = if request.share_acquire_mode == RECORD_LIMIT { i64::MAX } else { request.batch_size.into() };
    let mut ranges: Vec<AcquiredRecords> = Vec::new();
    for acquired in &acquisition.ranges {
        let first_offset = acquired.offsets.start.value();
        let last_offset = acquired.offsets.end.value() - 1;
        let delivery_count = acquired.delivery_count;
        match ranges
            .last_mut()
            .filter(|last| last.last_offset + 1 == first_offset && last.delivery_count == delivery_count)
        {
            Some(last) if first_offset - last.first_offset < size => last.last_offset = last_offset,
            _ => ranges.push(make!(AcquiredRecords { first_offset, last_offset, delivery_count })),
        }
    }
    ranges
}

fn count(context: &AccessContext<'_>, id: TopicPartition, records: &Bytes) {
    if !records.is_empty() {
        let mut counts = TopicCounts::default();
        counts.add(TopicCounter::BytesOut, records.len() as u64);
        context.broker.counters.on_topic_request(context.meter.tally(), id.topic_id, counts, || context.broker.image());
    }
}
