//! Fetch: reads partitions for consumers, and waits until `min_bytes` are available.
//!
//! Followers replicate through replica streams, not through this API, so a Fetch never advances the high watermark. A
//! request that claims to be from a replica is rejected, whatever its replica id.

use std::sync::Arc;
use std::time::Duration;

use ::bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_host::{clock, random};
use vltava_protocol::fetch_frame::{Part, encode_fetch_response};
use vltava_protocol::frame::Header;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use vltava_protocol::messages::{FetchRequest, FetchResponse, WireId as _};
use vltava_security::Principal;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::api::configs::config_resources::configs;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::memory::ENTRY_BYTES;
use crate::api::request::routing::{LeaderHints, epoch_of_client, hosted_partition, isolation, node_endpoints};
use crate::api::{Answer, Piece, Refusal, RequestContext};
use crate::config::ReplicaSelector;
use crate::fetch::read_replica::{Candidate, preferred_follower};
use crate::fetch::sessions::{PartitionKey, PartitionUpdate, Plan, PlanKind, Position, SessionRequest, TopicKey};
use crate::fetch::unsent_records::MAX_SHARE;
use crate::metrics::{TopicCounter, TopicCounts};
use crate::partition::{FetchResult, Isolation, Partition, ReadRequest, ReadResult};
use crate::quotas::Meter;

/// The one negative replica id that is not a consumer's: in Kafka, a replica that moves between log directories.
const FUTURE_REPLICA: i32 = -3;

/// The memory of one partition of a waiting request, excluding its topic name.
const WAITING_PARTITION_BYTES: usize = 512;

/// A request that found no memory for its records ends after this long, so that its client asks again.
const MEMORY_BACKOFF: Duration = Duration::from_millis(250);

/// How long a request waits for this broker to learn of a leader epoch that its client knows already.
const ELECTION_WAIT: Duration = Duration::from_millis(100);

/// A fetch without any records gets this many downloads ahead of those of other fetches. They fill one response.
const URGENT_DOWNLOADS: usize = 4;

/// A list that needs no allocation for a request with few partitions.
type PerPartition<T> = SmallVec<[T; 8]>;

/// Every request of a session authorizes all of the session's partitions again.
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
    context.broker.counters.on_response(header.api, &response);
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
    let mut limits = match isolation(request.isolation_level) {
        Ok(isolation) => Limits::new(context, &request, isolation, allowance.unwrap_or(0)),
        Err(error) if context.version >= 7 => return make!(FetchResponse { error_code: error.code() }).into(),
        Err(error) => return refuse_partitions(request, error).into(),
    };
    let (begun, max_wait) = (Instant::now(), Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)));
    let session = session_request(context.principal, context.version, request);
    let named = session.partitions.len();
    let plan = match context.broker.fetch_sessions.lock().begin(session, clock::now()) {
        Ok(plan) => plan,
        Err(error) => return make!(FetchResponse { error_code: error.code() }).into(),
    };
    if allowance.is_none() {
        // The session has the new positions, and reports what has changed in its next response.
        let session_id = if let PlanKind::Incremental { session_id, .. } = plan.kind { session_id } else { 0 };
        return make!(FetchResponse { session_id }).into();
    }
    // Admission charged for the partitions in the request, but not for the others in its session. If admission retries
    // the request, its session epoch is stale, and the client falls back to a full request.
    if !context.budget.charge_and_continue(plan.partitions.len().saturating_sub(named) * ENTRY_BYTES).await {
        return FetchResponse::default().into();
    }
    let mut targets: Vec<Target> = plan.partitions.iter().map(|(key, at)| Target::new(context, key, *at)).collect();
    authorize(context, &plan, &mut targets);
    if let Some(client_rack) = &limits.client_rack {
        targets.iter_mut().for_each(|target| target.choose_replica(context, client_rack));
    }
    read_until(context, &plan, &mut targets, &limits, begun + max_wait).await;
    if targets.iter().any(|target| target.is_pending) && targets.iter().all(|target| target.record_bytes() == 0) {
        let wait_ms = configs(context).broker_number("remote.fetch.max.wait.ms").unwrap_or(0).unsigned_abs();
        limits.min_bytes = 1;
        read_until(context, &plan, &mut targets, &limits, begun + Duration::from_millis(wait_ms)).await;
    }
    if context.broker.authorizer.is_some() {
        // The client chooses how long it waits, so a permission may have been revoked since.
        let image = context.broker.image();
        if !Arc::ptr_eq(&image.acls, &context.image.acls) {
            authorize(&context.with(&RequestContext { image, ..**context }), &plan, &mut targets);
        }
    }
    count(context.broker, &targets);
    respond(context, &limits, &plan, &targets)
}

/// As in Kafka, errors that are expected in normal operation do not count as failures.
fn count(broker: &Broker, targets: &[Target]) {
    use ErrorCode::*;
    let topic_id = |target: &Target| target.id.map(|id| id.topic_id);
    for of_topic in targets.chunk_by(|left, right| topic_id(left) == topic_id(right)) {
        let Some(topic_id) = topic_id(&of_topic[0]) else { continue };
        let mut counts = TopicCounts::default();
        for target in of_topic {
            match &target.result {
                Ok(result) => counts.add(TopicCounter::BytesOut, result.record_bytes() as u64),
                Err(error) if is_unknown_or_denied(*error) => continue,
                Err(NotLeaderOrFollower | UnknownLeaderEpoch | FencedLeaderEpoch | ReplicaNotAvailable) => {}
                Err(KafkaStorageError | OffsetOutOfRange | OffsetNotAvailable) => {}
                Err(_) => counts.add(TopicCounter::FailedFetchRequests, 1),
            }
            counts.add(TopicCounter::FetchRequests, 1);
        }
        broker.counters.on_topic_request(topic_id, counts, || broker.image());
    }
}

/// Replaces the results of denied topics with the authorization error. Adjacent partitions of a topic share one
/// decision.
fn authorize(context: &AccessContext<'_>, plan: &Plan, targets: &mut [Target]) {
    if context.broker.authorizer.is_none() {
        return;
    }
    let mut last: Option<(&TopicKey, Result<(), ErrorCode>)> = None;
    for ((key, _), target) in plan.partitions.iter().zip(targets) {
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
            (target.partition, target.preferred_replica, target.result) = (None, None, Err(error));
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

pub(super) fn refuse_partitions(request: FetchRequest, error: ErrorCode) -> FetchResponse {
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
    client_rack: Option<String>,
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
            .then(|| request.rack_id.to_string()),
        }
    }
}

fn bytes(number: i32) -> usize {
    usize::try_from(number).unwrap_or(0)
}

fn session_request(principal: &Principal, version: i16, request: FetchRequest) -> SessionRequest {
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
        principal: principal.clone(),
        session_id: request.session_id,
        // Before version 7 there were no sessions.
        session_epoch: if version >= 7 { request.session_epoch } else { -1 },
        uses_topic_ids,
        partitions: partitions.collect(),
        forgotten: forgotten.collect(),
    }
}

/// The state of one partition during a request.
struct Target {
    id: Option<TopicPartition>,
    partition: Option<Arc<Partition>>,
    position: Position,
    /// The follower that the client should fetch from instead. If set, the broker responds at once and without records.
    preferred_replica: Option<BrokerId>,
    /// The result of the last read.
    result: Result<ReadResult, ErrorCode>,
    aborted: Vec<AbortedTransaction>,
    /// The records are being downloaded from the object store.
    is_pending: bool,
    /// The last read could not afford a large first batch.
    lacked_memory: bool,
}

impl Target {
    fn new(context: &RequestContext<'_>, key: &PartitionKey, position: Position) -> Self {
        let topic_id = match &key.topic {
            TopicKey::Id(id) if context.image.topic(*id).is_some() => Ok(*id),
            TopicKey::Id(_) => Err(ErrorCode::UnknownTopicId),
            TopicKey::Name(name) => context.image.topic_id(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        };
        let found = topic_id.and_then(|id| hosted_partition(context.broker, &context.image, id, key.partition));
        let id = topic_id.ok().map(|topic_id| TopicPartition { topic_id, partition: PartitionIndex(key.partition) });
        let result = Err(found.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError));
        Self {
            id,
            partition: found.ok(),
            position,
            preferred_replica: None,
            result,
            aborted: vec![],
            is_pending: false,
            lacked_memory: false,
        }
    }

    fn choose_replica(&mut self, context: &RequestContext<'_>, client_rack: &str) {
        let Some(partition) = &self.partition else { return };
        let rack = |id| context.image.broker(id).and_then(|broker| broker.rack.as_deref());
        let followers = partition.followers_with(Offset(self.position.fetch_offset));
        let candidates =
            followers.into_iter().map(|(id, log_end_offset)| Candidate { id, log_end_offset, rack: rack(id) });
        self.preferred_replica = preferred_follower(client_rack, rack(context.broker.node_id), candidates);
    }

    fn record_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, ReadResult::record_bytes)
    }

    /// The size of the records that were copied into memory.
    fn copied_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, |result| result.records.len())
    }

    /// The records that were read, if there are any.
    fn records(&self) -> Option<Piece> {
        let result = self.result.as_ref().ok()?;
        let in_file = result.region.clone().map(Piece::File);
        in_file.or_else(|| (!result.records.is_empty()).then(|| Piece::Bytes(result.records.clone())))
    }

    /// Whether a size limit or the end of a segment left readable records behind.
    fn has_backlog(&self, isolation: Isolation) -> bool {
        let Ok(result) = &self.result else { return false };
        let end_offset = match isolation {
            Isolation::ReadUncommitted => result.high_watermark,
            Isolation::ReadCommitted => result.last_stable_offset,
        };
        result.next_offset().unwrap_or(Offset(self.position.fetch_offset)) < end_offset
    }

    /// Whether the object store has failed. Clients retry at once, so the request waits as if there were no records.
    fn has_remote_error(&self) -> bool {
        let is_remote = |partition: &Arc<Partition>| {
            partition.is_serving() && Offset(self.position.fetch_offset) < partition.local_log_start_offset()
        };
        matches!(self.result, Err(ErrorCode::KafkaStorageError)) && self.partition.as_ref().is_some_and(is_remote)
    }

    /// Whether another read could return a different result.
    fn has_changed(&self) -> bool {
        match (&self.partition, &self.result) {
            (Some(partition), Ok(result)) => {
                self.is_pending
                    || partition.high_watermark() != result.high_watermark
                    || partition.log_start_offset() != result.log_start_offset
                    || partition.leadership().leader_epoch != result.leader_epoch
                    || !partition.is_serving()
            }
            (Some(_), Err(_)) => true,
            (None, _) => false,
        }
    }

    async fn read(&mut self, broker: &Broker, limits: &Limits, left: BytesLeft, at_least_one_batch: bool) {
        let Some(partition) = &self.partition else { return };
        let is_redirected = self.preferred_replica.is_some();
        let request = ReadRequest {
            offset: Offset(self.position.fetch_offset),
            max_bytes: if is_redirected { 0 } else { bytes(self.position.max_bytes).min(left.records) },
            max_copied_bytes: left.copied,
            at_least_one_batch: at_least_one_batch && !is_redirected,
            isolation: limits.isolation,
            current_leader_epoch: epoch_of_client(self.position.current_leader_epoch),
            last_fetched_epoch: epoch_of_client(self.position.last_fetched_epoch),
            allow_follower: limits.allow_follower,
        };
        let read = match partition.fetch_warm(&request) {
            Ok(Some(result)) => Ok(result),
            Ok(None) => {
                let (disk, partition) = (partition.disk(), Arc::clone(partition));
                let unsent_records = broker.unsent_records.clone();
                let read = move || {
                    // Other reads may have used up memory while this one was queued.
                    let max_copied_bytes = request.max_copied_bytes.min(unsent_records.share());
                    let lacked_memory = unsent_records.is_exhausted();
                    let at_least_one_batch = request.at_least_one_batch && !lacked_memory;
                    (partition.fetch(&ReadRequest { max_copied_bytes, at_least_one_batch, ..request }), lacked_memory)
                };
                let (read, lacked_memory) = disk.cold_reads.run(read).await;
                self.lacked_memory = lacked_memory;
                read
            }
            Err(error) => Err(error),
        };
        self.is_pending = read.as_ref().is_ok_and(|read| read.is_pending);
        self.result = read.map(|FetchResult { read, aborted, .. }| {
            let aborted = aborted.iter().map(|aborted| {
                let (producer_id, first_offset) = (aborted.producer_id.value(), aborted.first_offset.value());
                make!(AbortedTransaction { producer_id, first_offset })
            });
            self.aborted = aborted.collect();
            ReadResult { records: broker.unsent_records.count(read.records), ..read }
        });
    }
}

/// The remaining byte limits of a response.
#[derive(Clone, Copy)]
struct BytesLeft {
    records: usize,
    copied: usize,
}

/// Reads until the response is ready (see [`is_enough`]), the deadline passes, leaders change, or another request needs the
/// memory.
async fn read_until(
    context: &AccessContext<'_>,
    plan: &Plan,
    targets: &mut [Target],
    limits: &Limits,
    deadline: Instant,
) {
    let broker = context.broker;
    read_all(broker, targets, limits, |_| true).await;
    if is_enough(broker, targets, limits) || Instant::now() >= deadline {
        return;
    }
    let lacked_memory = targets.iter().any(|target| target.lacked_memory);
    let deadline = if lacked_memory { deadline.min(Instant::now() + MEMORY_BACKOFF) } else { deadline };
    let is_behind = targets.iter().any(|target| matches!(target.result, Err(ErrorCode::UnknownLeaderEpoch)));
    let deadline = if is_behind { deadline.min(Instant::now() + ELECTION_WAIT) } else { deadline };
    context.budget.shrink_to(waiting_bytes(plan));
    let mut ended = std::pin::pin!(end_of_wait(context, targets.len(), deadline));
    let changed = Arc::new(Notify::new());
    // Subscribe before checking again, so that no change is missed.
    let _subscriptions: PerPartition<_> =
        targets.iter().map(|target| target.partition.as_ref().map(|partition| partition.subscribe(&changed))).collect();
    loop {
        read_all(broker, targets, limits, Target::has_changed).await;
        if is_enough(broker, targets, limits) {
            return;
        }
        tokio::select! {
            biased;
            () = &mut ended => return,
            () = changed.notified() => {}
        }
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

fn waiting_bytes(plan: &Plan) -> usize {
    let name_bytes = |key: &PartitionKey| if let TopicKey::Name(name) = &key.topic { name.len() } else { 0 };
    plan.partitions.iter().map(|(key, _)| WAITING_PARTITION_BYTES + name_bytes(key)).sum()
}

/// Reads the partitions in order, within the byte limits. The first partition with records returns at least one batch,
/// however large, so that a consumer always makes progress (KIP-74).
async fn read_all(broker: &Broker, targets: &mut [Target], limits: &Limits, needs_reading: impl Fn(&Target) -> bool) {
    let mut left = BytesLeft { records: limits.max_bytes, copied: broker.unsent_records.share() };
    let mut is_empty = true;
    for target in &mut *targets {
        if let Some(partition) = &target.partition {
            partition.wait_for_short_queue().await;
        }
        if needs_reading(target) {
            // Other requests may have used up memory during the wait.
            left.copied = left.copied.min(broker.unsent_records.share());
            target.read(broker, limits, left, is_empty).await;
        }
        let found = target.record_bytes();
        left.records = left.records.saturating_sub(found);
        left.copied = left.copied.saturating_sub(target.copied_bytes());
        is_empty &= found == 0;
    }
    if is_empty {
        for target in targets.iter().filter(|target| target.is_pending).take(URGENT_DOWNLOADS) {
            if let Some(partition) = &target.partition {
                broker.remote.expedite(partition, Offset(target.position.fetch_offset));
            }
        }
    }
}

fn is_enough(broker: &Broker, targets: &[Target], limits: &Limits) -> bool {
    // Clients keep fetching a deleted or denied topic for a while. That must not end the wait for their other topics.
    let is_gone = |target: &Target| target.result.as_ref().is_err_and(|error| is_unknown_or_denied(*error));
    let must_report = |target: &Target| match &target.result {
        Ok(result) => result.diverging.is_some() || target.preferred_replica.is_some(),
        Err(ErrorCode::UnknownLeaderEpoch) => false,
        Err(_) => !is_gone(target) && !target.has_remote_error(),
    };
    let found: usize = targets.iter().map(Target::record_bytes).sum();
    // A batch may have exceeded the remaining memory share, and waiting would not make it fit.
    let (copied, share) = (targets.iter().map(Target::copied_bytes).sum::<usize>(), broker.unsent_records.share());
    let is_full = copied >= share / 2 || (copied > 0 && share < MAX_SHARE);
    // Reads return whole batches, so a full response is usually a little smaller than its limit.
    let has_backlog = || found > 0 && targets.iter().any(|target| target.has_backlog(limits.isolation));
    targets.iter().all(is_gone)
        || found >= limits.min_bytes
        || is_full
        || has_backlog()
        || targets.iter().any(must_report)
}

fn respond(context: &RequestContext<'_>, limits: &Limits, plan: &Plan, targets: &[Target]) -> Fetched {
    let updates: PerPartition<PartitionUpdate> = targets.iter().map(partition_update).collect();
    let finished = context.broker.fetch_sessions.lock().finish(plan, &updates, clock::now(), random::u64);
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
    }
    let mut response = make!(FetchResponse { session_id: outcome.session_id, responses });
    if context.version >= 16 {
        response.node_endpoints = node_endpoints!(NodeEndpoint, context, hints);
    }
    Fetched { response, records }
}

fn partition_update(target: &Target) -> PartitionUpdate {
    match &target.result {
        Ok(result) => PartitionUpdate {
            has_records: result.record_bytes() > 0,
            high_watermark: result.high_watermark,
            log_start_offset: result.log_start_offset,
            must_report: result.diverging.is_some() || target.preferred_replica.is_some(),
            is_error: false,
        },
        Err(_) => PartitionUpdate {
            has_records: false,
            high_watermark: Offset(-1),
            log_start_offset: Offset(-1),
            must_report: true,
            is_error: true,
        },
    }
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
        && let Some(replica) = target.preferred_replica
    {
        data.preferred_read_replica = replica.value();
    }
    // Null unless the client reads committed.
    data.aborted_transactions = (limits.isolation == Isolation::ReadCommitted).then(|| target.aborted.clone());
    if context.version >= 12
        && let Some(diverging) = result.diverging
    {
        let (LeaderEpoch(epoch), end_offset) = (diverging.epoch, diverging.end_offset.value());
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
