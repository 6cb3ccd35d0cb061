//! Fetch: reads partitions for consumers, and waits until `min_bytes` are available.
//!
//! Followers replicate through replica streams, not through this API, so a Fetch never advances the high watermark. A
//! request that claims to be from a replica is rejected, whatever its replica id.

mod reading;
mod target;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_host::{clock, random};
use vltava_peer::readers::Client;
use vltava_protocol::fetch_frame::{Part, encode_fetch_response};
use vltava_protocol::frame::Header;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use vltava_protocol::messages::{FetchRequest, FetchResponse, WireId as _};
use vltava_types::{ErrorCode, LeaderEpoch, TimestampMs, TopicId};

use crate::api::configs::config_resources::configs;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::api::request::memory::ENTRY_BYTES;
use crate::api::request::routing::{LeaderHints, isolation, node_endpoints};
use crate::api::{Answer, Piece, Refusal, RequestContext};
use crate::config::ReplicaSelector;
use crate::fetch::sessions::{
    ImageIdentity, PartitionKey, PartitionUpdate, Plan, PlanKind, Position, SessionRequest, TopicKey, View,
};
use crate::metrics::clients::printable;
use crate::metrics::{TopicCounter, TopicCounts};
use crate::partition::Isolation;
use crate::quotas::Meter;
use reading::Reading;
use target::Target;

/// The one negative replica id that is not a consumer's: in Kafka, a replica that moves between log directories.
const FUTURE_REPLICA: i32 = -3;

/// A response that only sends a consumer back to the leader takes at least this long. The leader may not know of the
/// reason yet and name this follower again, and clients follow either redirection without a backoff.
const RETURN_DELAY: Duration = Duration::from_millis(100);

/// A list that needs no allocation for a request with few partitions.
type PerPartition<T> = SmallVec<[T; 8]>;

/// A request authorizes each partition that it reads. After a change of the ACLs, it reads all of its session's.
pub const ACCESS: Access<FetchRequest> = Access::per_resource(&[(Operation::Read, ResourceType::Topic)]);

/// Handles a request. Long runs of records are sent from their files, without a copy.
pub async fn answer(
    context: &AccessContext<'_>,
    meter: &Meter<'_>,
    header: &Header,
    request: FetchRequest,
) -> Result<Answer, Refusal> {
    let Fetched { mut response, records } = handle(context, request, meter.fetch_allowance()).await;
    response.throttle_time_ms = meter.throttle_time_ms();
    context.broker.counters.on_response(meter.tally(), header.api, &response);
    let lengths: PerPartition<usize> = records.iter().map(Piece::len).collect();
    let parts = encode_fetch_response(header.version, header.correlation_id, &response, &lengths)?;
    let mut records = records.into_iter();
    let pieces = parts.into_iter().map(|part| match part {
        Part::Bytes(bytes) => Piece::Bytes(bytes),
        Part::Records(_) => records.next().expect("a part for each run of records"),
    });
    let pieces: Vec<Piece> = pieces.collect();
    meter.on_fetched(pieces.iter().map(Piece::len).sum());
    Ok(Answer::Pieces(pieces))
}

/// A response and its records. `records` has one entry for each partition whose `records` field is `None`, in order.
struct Fetched {
    response: FetchResponse,
    records: Vec<Piece>,
}

impl From<FetchResponse> for Fetched {
    fn from(response: FetchResponse) -> Self {
        Self { response, records: Vec::new() }
    }
}

/// `allowance` is the most bytes that the client's quota allows, or `None` if it is throttled.
async fn handle(context: &AccessContext<'_>, request: FetchRequest, allowance: Option<usize>) -> Fetched {
    if !is_consumer(context.version, &request) {
        return refuse_replica(context, request).into();
    }
    if let Some(tally) = context.meter.tally().filter(|_| !request.rack_id.is_empty()) {
        tally.on_rack(&request.rack_id, context.broker.config.rack.as_deref());
    }
    let limits = match isolation(request.isolation_level) {
        Ok(isolation) => Limits::new(context, &request, isolation, allowance.unwrap_or(0)),
        Err(error) if context.version >= 7 => return make!(FetchResponse { error_code: error.code() }).into(),
        Err(error) => return refuse_partitions(request, error).into(),
    };
    let begun = Instant::now();
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let sessions = &context.broker.fetch_sessions;
    let now = clock::now();
    let session = session_request(context, &limits, request);
    // Admission has charged only for the named partitions. It repeats the request if this fails, so the session's epoch
    // must not have advanced.
    if !context.budget.charge_and_continue(sessions.unnamed_partitions(&session, now) * ENTRY_BYTES).await {
        return FetchResponse::default().into();
    }
    let plan = match sessions.begin(session, now) {
        Ok(plan) => plan,
        Err(error) => return make!(FetchResponse { error_code: error.code() }).into(),
    };
    if allowance.is_none() {
        return throttled(&plan);
    }
    let mut reading = Reading::new(context, &limits, plan);
    reading.read_added().await;
    reading.wait_for(limits.min_bytes, begun + max_wait).await;
    if reading.awaits_first_download() {
        let wait_ms = configs(context).broker_number("remote.fetch.max.wait.ms").unwrap_or(0).unsigned_abs();
        reading.wait_for(1, begun + Duration::from_millis(wait_ms)).await;
    }
    let (plan, mut targets) = reading.finish().await;
    if targets.iter().any(|it| it.return_to.is_some()) && targets.iter().all(|it| it.record_bytes() == 0) {
        tokio::time::sleep_until(begun + max_wait.min(RETURN_DELAY)).await;
    }
    if context.broker.authorizer.is_some() {
        // The client chooses how long it waits, so a permission may have been revoked since.
        let image = context.broker.image();
        if !Arc::ptr_eq(&image.acls, &context.image.acls) {
            authorize(&context.with(&RequestContext { image, ..**context }), &plan.partitions, &mut targets);
        }
    }
    if !context.meter.admit_records(|| targets.iter().map(Target::record_bytes).sum()) {
        return throttled(&plan);
    }
    count(context, &targets, &plan.take_request_counts());
    note_positions(context, &targets, now);
    respond(context, &limits, &plan, &targets)
}

fn note_positions(context: &AccessContext<'_>, targets: &[Target], now: TimestampMs) {
    let Some(tally) = context.meter.tally() else { return };
    let client = || Client {
        id: printable(context.client_id.unwrap_or_default()),
        address: context.connection.peer.ip().to_canonical().to_string(),
    };
    let fetched = targets.iter().filter_map(Target::delivered);
    context.broker.group_lags.watcher.fetches.on_fetch(tally, client, fetched, now.value());
}

/// A response without partitions. The session has the new positions, and reports what has changed in its next response.
fn throttled(plan: &Plan) -> Fetched {
    let session_id = if let PlanKind::Incremental { session_id, .. } = plan.kind { session_id } else { 0 };
    make!(FetchResponse { session_id }).into()
}

/// As in Kafka, errors that are expected in normal operation do not count as failures.
fn count(context: &AccessContext<'_>, targets: &[Target], mut request_counts: &[u64]) {
    use ErrorCode::*;
    let topic_id = |target: &Target| target.id.map(|id| id.topic_id);
    for of_topic in targets.chunk_by(|left, right| topic_id(left) == topic_id(right)) {
        let requests = request_counts.split_off(..of_topic.len()).expect("each target has a count");
        let Some(topic_id) = topic_id(&of_topic[0]) else { continue };
        let mut counts = TopicCounts::default();
        for (target, requests) in of_topic.iter().zip(requests) {
            match &target.result {
                Ok(result) => counts.add(TopicCounter::BytesOut, result.record_bytes() as u64),
                Err(error) if is_unknown_or_denied(*error) => continue,
                Err(NotLeaderOrFollower | UnknownLeaderEpoch | FencedLeaderEpoch | ReplicaNotAvailable) => {}
                Err(KafkaStorageError | OffsetOutOfRange | OffsetNotAvailable) => {}
                Err(_) => counts.add(TopicCounter::FailedFetchRequests, 1),
            }
            counts.add(TopicCounter::FetchRequests, *requests);
        }
        context.broker.counters.on_topic_request(context.meter.tally(), topic_id, counts, || context.broker.image());
    }
}

/// Replaces the results of denied topics with the authorization error. Adjacent partitions of a topic share one
/// decision.
fn authorize(context: &AccessContext<'_>, partitions: &[(PartitionKey, Position)], targets: &mut [Target]) {
    if context.broker.authorizer.is_none() {
        return;
    }
    let mut last: Option<(&TopicKey, Result<(), ErrorCode>)> = None;
    for ((key, _), target) in partitions.iter().zip(targets) {
        let decide = || {
            let name = match &key.topic {
                TopicKey::Id(id) => context.image.topic_name(*id).ok_or(ErrorCode::UnknownTopicId)?,
                TopicKey::Name(name) => name,
            };
            context.authorize(Operation::Read, Resource::topic(name))
        };
        let allowed = last.filter(|(topic, _)| **topic == key.topic).map_or_else(decide, |(_, allowed)| allowed);
        last = Some((&key.topic, allowed));
        if let Err(error) = allowed {
            target.deny(error);
        }
    }
}

fn is_consumer(version: i16, request: &FetchRequest) -> bool {
    let replica_id = if version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    replica_id < 0 && replica_id != FUTURE_REPLICA
}

/// Returns the error that Kafka gives a client that is not authorized to act as a broker.
fn refuse_replica(context: &RequestContext<'_>, request: FetchRequest) -> FetchResponse {
    tracing::warn!(
        peer = %context.connection.peer,
        client_id = context.client_id,
        "refusing a fetch request that claims to come from a replica"
    );
    refuse_partitions(request, ErrorCode::TopicAuthorizationFailed)
}

impl ErrorResponse for FetchRequest {
    const TOP_LEVEL_VERSIONS: Range<i16> = 7..i16::MAX;

    fn error_response(self, failure: &Failure) -> FetchResponse {
        if failure.is_top_level::<Self>() {
            return make!(FetchResponse { error_code: failure.code() });
        }
        refuse_partitions(self, failure.error)
    }
}

fn refuse_partitions(request: FetchRequest, error: ErrorCode) -> FetchResponse {
    let responses = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter();
        make!(FetchableTopicResponse {
            partitions: partitions.map(|p| failed(p.partition, error)).collect(),
            topic: topic.topic,
            topic_id: topic.topic_id,
        })
    });
    make!(FetchResponse { responses: responses.collect() })
}

/// The parameters that apply to all partitions of a request.
struct Limits {
    min_bytes: usize,
    max_bytes: usize,
    isolation: Isolation,
    /// Clients that know of KIP-392 may read from followers.
    allow_follower: bool,
    /// `client.rack`, if the rack-aware replica selector is enabled.
    client_rack: Option<Arc<str>>,
}

impl Limits {
    fn new(context: &RequestContext<'_>, request: &FetchRequest, isolation: Isolation, allowance: usize) -> Self {
        let max_bytes = bytes(request.max_bytes).min(context.broker.config.replication.fetch_max_bytes).min(allowance);
        Self {
            min_bytes: bytes(request.min_bytes).min(max_bytes),
            max_bytes,
            isolation,
            allow_follower: context.version >= 11,
            client_rack: (context.broker.config.replication.replica_selector == ReplicaSelector::RackAware
                && !request.rack_id.is_empty())
            .then(|| request.rack_id[..].into()),
        }
    }
}

fn bytes(number: i32) -> usize {
    usize::try_from(number).unwrap_or(0)
}

fn session_request(context: &AccessContext<'_>, limits: &Limits, request: FetchRequest) -> SessionRequest {
    let version = context.version;
    // Copy the names, so that a session does not keep the request's buffer alive.
    let uses_topic_ids = version >= 13;
    let key = |name: &str, id| {
        if uses_topic_ids { TopicKey::Id(TopicId::from_wire(id)) } else { TopicKey::Name(name.into()) }
    };
    let partitions = request.topics.iter().flat_map(|topic| {
        let topic_key = key(&topic.topic, topic.topic_id);
        topic.partitions.iter().map(move |p| {
            let key = PartitionKey { topic: topic_key.clone(), partition: p.partition };
            let position = Position {
                fetch_offset: p.fetch_offset,
                max_bytes: p.partition_max_bytes,
                current_leader_epoch: p.current_leader_epoch,
                last_fetched_epoch: p.last_fetched_epoch,
            };
            (key, position)
        })
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let topic_key = key(&topic.topic, topic.topic_id);
        topic.partitions.iter().map(move |p| PartitionKey { topic: topic_key.clone(), partition: *p })
    });
    SessionRequest {
        principal: context.principal.clone(),
        session_id: request.session_id,
        // Before version 7 there were no sessions.
        session_epoch: if version >= 7 { request.session_epoch } else { -1 },
        uses_topic_ids,
        partitions: partitions.collect(),
        forgotten: forgotten.collect(),
        view: context.broker.replicas.has_lease().then(|| View {
            metadata: ImageIdentity::of(&context.image),
            address: context.connection.peer.ip(),
            version,
            isolation: limits.isolation,
            client_rack: limits.client_rack.clone(),
        }),
    }
}

/// Completes when a Fetch or ShareFetch of this many partitions must be answered with what it has.
pub(super) async fn end_of_wait(context: &AccessContext<'_>, partitions: usize, deadline: Instant) {
    tokio::select! {
        biased;
        _ = tokio::time::timeout_at(deadline, context.budget.contended()) => {}
        () = context.broker.short_waits.end_of_wait(partitions) => {}
    }
}

fn respond(context: &RequestContext<'_>, limits: &Limits, plan: &Plan, targets: &[Target]) -> Fetched {
    let updates: PerPartition<PartitionUpdate> = targets.iter().map(Target::update).collect();
    let finished = context.broker.fetch_sessions.finish(plan, &updates, clock::now(), random::u64);
    let outcome = match finished {
        Ok(outcome) => outcome,
        Err(error) => return make!(FetchResponse { error_code: error.code() }).into(),
    };
    let mut records = Vec::new();
    let mut hints = LeaderHints::default();
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut last_topic = None;
    for (((key, _), target), _) in plan.partitions.iter().zip(targets).zip(&outcome.included).filter(|(_, i)| **i) {
        if last_topic != Some(&key.topic) {
            last_topic = Some(&key.topic);
            responses.push(match &key.topic {
                TopicKey::Id(id) => make!(FetchableTopicResponse { topic_id: id.to_wire() }),
                TopicKey::Name(name) => make!(FetchableTopicResponse { topic: name[..].into() }),
            });
        }
        let topic = responses.last_mut().expect("one was pushed for this partition's topic");
        topic.partitions.push(describe(context, limits, key.partition, target, &mut hints));
        records.extend(target.records());
        target.partition.iter().for_each(|partition| partition.on_fetched(target.record_bytes()));
    }
    let mut response = make!(FetchResponse { session_id: outcome.session_id, responses });
    if context.version >= 16 {
        response.node_endpoints = node_endpoints!(NodeEndpoint, context, hints);
    }
    Fetched { response, records }
}

fn describe(
    context: &RequestContext<'_>,
    limits: &Limits,
    partition_index: i32,
    target: &Target,
    hints: &mut LeaderHints,
) -> PartitionData {
    let result = match &target.result {
        Ok(result) => result,
        Err(error) => {
            let mut data = failed(partition_index, *error);
            if target.partition.is_some() {
                // For Kafka, a topic that was deleted during the wait is a failed read.
                data.aborted_transactions = None;
            }
            if let Some(leader) = target.return_to {
                data.preferred_read_replica = leader.value();
            }
            let is_misdirected = matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
            if context.version >= 16
                && is_misdirected
                && let Some((leader, epoch)) = target.id.and_then(|id| hints.name(context.broker, id))
            {
                data.current_leader =
                    make!(LeaderIdAndEpoch { leader_id: leader.value(), leader_epoch: epoch.value() });
            }
            return data;
        }
    };
    let mut data = make!(PartitionData {
        partition_index,
        high_watermark: result.high_watermark.value(),
        last_stable_offset: result.last_stable_offset.value(),
        log_start_offset: result.log_start_offset.value(),
        // Never null on the wire, because some clients fail on null. `None` marks where the encoder inserts the
        // records.
        records: (result.record_bytes() == 0).then(Bytes::new),
    });
    if context.version >= 11
        && let Some(replica) = target.preferred_replica.or(target.return_to)
    {
        data.preferred_read_replica = replica.value();
    }
    // Null unless the client reads committed.
    data.aborted_transactions = (limits.isolation == Isolation::ReadCommitted).then(|| target.aborted.clone());
    if context.version >= 12
        && let Some(diverging) = result.diverging
    {
        let LeaderEpoch(epoch) = diverging.epoch;
        let end_offset = diverging.end_offset.value();
        data.diverging_epoch = make!(EpochEndOffset { epoch, end_offset });
    }
    data
}

fn failed(partition_index: i32, error: ErrorCode) -> PartitionData {
    make!(PartitionData {
        partition_index,
        error_code: error.code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        // As in Kafka: empty for an unknown or denied partition, null for a failed read.
        aborted_transactions: is_unknown_or_denied(error).then(Vec::new),
        records: Some(Bytes::new()),
    })
}

pub(super) const fn is_unknown_or_denied(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed
    )
}
