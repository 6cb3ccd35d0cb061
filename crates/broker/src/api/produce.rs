//! Produce: appends batches in request order, then waits for replication while the connection starts later requests.
//!
//! A request waits for all its partitions concurrently, with one deadline.

mod join;
mod schemas;
mod transactional;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use smallvec::SmallVec;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_metadata::{ClusterImage, TopicImage};
use vltava_protocol::batch::{self, Origin, Rejection};
use vltava_protocol::frame::{self, Header};
use vltava_protocol::make;
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use vltava_protocol::messages::{ProduceRequest, ProduceResponse, StrBytes, Uuid, WireId as _};
use vltava_protocol::versions::ApiKey;
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::memory::Budget;
use crate::api::request::routing::{LeaderHints, hosted_partition};
use crate::api::{Answer, Refusal, RequestContext};
use crate::metrics::clients::{Closure, Kind, Tally, Trouble};
use crate::metrics::{TopicCounter, TopicCounts};
use crate::partition::{Acks, AppendError, AppendOptions, Appended, FlushGroup, Partition, ProduceError};
use crate::quotas::Meter;
use crate::topic_creation::is_internal;
use join::join;
use transactional::Verification;

/// The client id that Kafka lets write to internal topics.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// How long a request waits for the leader's own flush after its timeout has expired.
const LEADER_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

pub const ACCESS: Access<ProduceRequest> =
    Access::per_resource(&[(Operation::Write, ResourceType::Topic), (Operation::Write, ResourceType::TransactionalId)]);

/// Appends the request's batches. The response is deferred until `acks` is satisfied.
pub async fn begin(
    context: &AccessContext<'_>,
    meter: &Meter<'_>,
    header: &Header,
    request: ProduceRequest,
) -> Result<Answer, Refusal> {
    let acks = acks(request.acks);
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let topics = append_all(context, acks, &request).await;
    let appended_at = Instant::now();
    let mut pending = PendingProduce {
        broker: Arc::clone(context.broker),
        tally: meter.shared_tally(),
        listener: context.connection.listener.clone(),
        version: context.version,
        deadline: appended_at + timeout,
        topics,
    };
    match acks {
        Ok(Acks::None) => match pending.first_failure() {
            None => Ok(Answer::Nothing),
            Some((code, topic, index)) => {
                context.broker.counters.on_errors(meter.tally(), header.api, code.code(), 1);
                let trouble = Trouble::new(Kind::Closed(Closure::FailedWrite), context.connection.peer.ip());
                let trouble = trouble.of(context.principal, context.client_id).with_topic(&topic);
                context.broker.counters.clients.on_trouble(trouble, &format!("a write with acks=0 failed: {code}"));
                Err(Refusal::Unanswerable(format!("partition {index} of topic {topic:?}: {code}")))
            }
        },
        Ok(Acks::Leader | Acks::All) | Err(_) => {
            let acks = acks.unwrap_or(Acks::None);
            let Header { api, version, correlation_id, .. } = *header;
            let throttle_time_ms = meter.throttle_time_ms();
            let is_answered_early = meter.is_answered_early;
            Ok(Answer::Later(Box::pin(async move {
                let mut response = pending.finish(acks).await;
                pending.broker.replicas.on_produced(appended_at.elapsed());
                response.throttle_time_ms = throttle_time_ms;
                let encoded = frame::encode_response(api, version, correlation_id, &response)?;
                if !is_answered_early || encoded.len() <= usize::from(u16::MAX) {
                    return Ok(encoded);
                }
                omit_details(&mut response);
                Ok(frame::encode_response(api, version, correlation_id, &response)?)
            })))
        }
    }
}

/// Keeps each partition's error code, and its message if that is short.
fn omit_details(response: &mut ProduceResponse) {
    const MAX_MESSAGE_BYTES: usize = 256;
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
        partition.record_errors.clear();
        partition.error_message.take_if(|message| message.as_str().len() > MAX_MESSAGE_BYTES);
    }
}

fn acks(acks: i16) -> Result<Acks, ErrorCode> {
    match acks {
        -1 => Ok(Acks::All),
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        _ => Err(ErrorCode::InvalidRequiredAcks),
    }
}

/// A Produce request whose appends are done and which waits for acknowledgements. It keeps no reference to the request
/// frame: otherwise a slow follower would make every connection hold its records in memory.
struct PendingProduce {
    broker: Arc<Broker>,
    tally: Option<Arc<Tally>>,
    listener: String,
    version: i16,
    deadline: Instant,
    topics: PendingTopics,
}

type PendingTopics = SmallVec<[PendingTopic; 1]>;

struct PendingTopic {
    name: StrBytes,
    wire_id: Uuid,
    topic_id: Option<TopicId>,
    partitions: Vec<(i32, Result<Written, Failure>)>,
}

struct Written {
    partition: Arc<Partition>,
    appended: Appended,
    is_acknowledged: bool,
}

impl Written {
    /// As in Kafka, the request's timeout bounds the wait for followers, not the leader's own write.
    async fn wait_past_deadline(&self, acks: Acks) -> Result<(), ErrorCode> {
        let timed_out = Err(ErrorCode::RequestTimedOut);
        tokio::time::timeout(LEADER_FLUSH_TIMEOUT, self.partition.wait_for_own_log(&self.appended))
            .await
            .unwrap_or(timed_out)?;
        self.partition.wait_for_acks(acks, &self.appended).now_or_never().unwrap_or(timed_out)
    }
}

struct Failure {
    code: ErrorCode,
    message: Option<String>,
    record_errors: Vec<Rejection>,
    log_start_offset: Option<Offset>,
}

impl Failure {
    /// Omits the errors of single records if the request cannot afford them. They can be many times the size of the batch.
    fn within(self, budget: &Budget<'_>) -> Self {
        // Each error is held three times: here, in the response and in the encoded frame.
        let bytes = |rejection: &Rejection| 3 * (size_of::<BatchIndexAndErrorMessage>() + rejection.message.len());
        let is_affordable = budget.try_charge(self.record_errors.iter().map(bytes).sum());
        if is_affordable { self } else { Self { record_errors: vec![], ..self } }
    }

    /// Adds the log start offset, from which a producer infers whether retention removed its state. Kafka reports it
    /// when the leader rejects a well-formed batch of an acceptable size.
    fn at(self, partition: &Partition) -> Self {
        let is_omitted = matches!(
            self.code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::KafkaStorageError
                | ErrorCode::CorruptMessage
                | ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
        );
        Self { log_start_offset: (!is_omitted).then(|| partition.log_start_offset()), ..self }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, record_errors: vec![], log_start_offset: None }
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        let record_errors = match &error {
            AppendError::Invalid(invalid) => invalid.record_errors().to_vec(),
            _ => vec![],
        };
        Self { code: error.code(), message: Some(error.to_string()), record_errors, log_start_offset: None }
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Append(error) => error.into(),
            error => Self { message: Some(error.to_string()), ..error.code().into() },
        }
    }
}

async fn append_all(
    context: &AccessContext<'_>,
    acks: Result<Acks, ErrorCode>,
    request: &ProduceRequest,
) -> PendingTopics {
    let id_allowed = transactional::authorize(context, request);
    let verification = match &request.transactional_id {
        Some(id) if acks.is_ok() && id_allowed.is_ok() => Some(Box::pin(Verification::run(context, request, id)).await),
        _ => None,
    };
    let mut topics = PendingTopics::with_capacity(request.topic_data.len());
    let mut flushes = FlushGroup::default();
    for data in request.topic_data.iter().filter(|data| !data.partition_data.is_empty()) {
        let authorize = |name: &str| context.authorize(Operation::Write, Resource::topic(name));
        let topic = id_allowed.and_then(|()| find_topic(context, data, authorize));
        let mut partitions = Vec::with_capacity(data.partition_data.len());
        for partition in &data.partition_data {
            if !topics.is_empty() || !partitions.is_empty() {
                // A request for thousands of partitions takes turns with other connections.
                tokio::task::coop::consume_budget().await;
            }
            let written = match (acks, topic) {
                (Err(code), _) | (_, Err(code)) => Err(code.into()),
                (Ok(acks), Ok(topic)) => {
                    append(context, acks, topic, partition, verification.as_ref(), &mut flushes).await
                }
            };
            partitions.push((partition.index, written.map_err(|failure| failure.within(context.budget))));
        }
        if let Ok(topic) = topic {
            let counts = count(&data.partition_data, &partitions);
            context
                .broker
                .counters
                .on_topic_request(context.meter.tally(), topic.topic_id, counts, || context.broker.image());
            note_rejection(context, topic, &data.partition_data, &partitions);
        }
        topics.push(PendingTopic {
            name: data.name.as_str().into(),
            wire_id: data.topic_id,
            topic_id: topic.ok().map(|topic| topic.topic_id),
            partitions,
        });
    }
    topics
}

/// As in Kafka, errors that are expected in normal operation do not count as failures.
fn count(sent: &[PartitionProduceData], outcomes: &[(i32, Result<Written, Failure>)]) -> TopicCounts {
    use ErrorCode::*;
    let mut counts = TopicCounts::default();
    for (data, (_, outcome)) in sent.iter().zip(outcomes) {
        counts.add(TopicCounter::ProduceRequests, 1);
        match outcome.as_ref().map_err(|failure| failure.code) {
            Ok(Written { appended, .. }) => {
                let records = appended.last_offset.value() - appended.base_offset.value() + 1;
                counts.add(TopicCounter::RecordsIn, records.unsigned_abs());
                counts.add(TopicCounter::BytesIn, data.records.as_ref().map_or(0, |records| records.len() as u64));
            }
            Err(
                UnknownTopicOrPartition
                | NotLeaderOrFollower
                | MessageTooLarge
                | RecordListTooLarge
                | CorruptMessage
                | KafkaStorageError,
            ) => {}
            Err(_) => counts.add(TopicCounter::FailedProduceRequests, 1),
        }
    }
    counts
}

/// Tells the doctor of the first batch that a retry would not get in. Only a message about sizes quotes no record.
fn note_rejection(
    context: &AccessContext<'_>,
    topic: &TopicImage,
    sent: &[PartitionProduceData],
    outcomes: &[(i32, Result<Written, Failure>)],
) {
    use ErrorCode::*;
    let mut failures = sent.iter().zip(outcomes).filter_map(|(data, (_, it))| Some((data, it.as_ref().err()?)));
    let is_rejection = |code: ErrorCode| {
        matches!(
            code,
            MessageTooLarge
                | RecordListTooLarge
                | InvalidRecord
                | CorruptMessage
                | InvalidTimestamp
                | UnsupportedCompressionType
                | PolicyViolation
        )
    };
    if let Some((data, Failure { code, message, .. })) = failures.find(|(_, failure)| is_rejection(failure.code)) {
        let trouble = Trouble::new(Kind::RejectedRecords, context.connection.peer.ip());
        let trouble = trouble.of(context.principal, context.client_id).with_topic(&topic.name);
        let bytes = data.records.as_ref().map_or(0, |records| records.len());
        let cause = match message {
            Some(message) if *code == MessageTooLarge => format!("{}: {}", code.name(), message.trim_end_matches('.')),
            _ => format!("{} for a batch of {bytes} bytes", code.name()),
        };
        context.broker.counters.clients.on_trouble(trouble, &cause);
    }
}

/// By id from version 13 on, by name before. A name is authorized before it is looked up.
fn find_topic<'a>(
    context: &'a RequestContext<'_>,
    data: &TopicProduceData,
    authorize: impl FnOnce(&str) -> Result<(), ErrorCode>,
) -> Result<&'a TopicImage, ErrorCode> {
    let image: &ClusterImage = &context.image;
    let topic = if context.version >= 13 {
        let topic = image.topic(TopicId::from_wire(data.topic_id)).ok_or(ErrorCode::UnknownTopicId)?;
        authorize(&topic.name)?;
        topic
    } else {
        authorize(&data.name)?;
        image.topic_by_name(&data.name).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    if is_internal(&topic.name) && context.client_id != Some(ADMIN_CLIENT_ID) {
        return Err(ErrorCode::InvalidTopicException);
    }
    Ok(topic)
}

async fn append(
    context: &AccessContext<'_>,
    acks: Acks,
    topic: &TopicImage,
    data: &PartitionProduceData,
    verification: Option<&Verification>,
    flushes: &mut FlushGroup,
) -> Result<Written, Failure> {
    let writable = context.image.mirrors.check_writable(topic.topic_id);
    writable.map_err(|error| Failure { message: Some(error.message), ..error.code.into() })?;
    let partition = hosted_partition(context.broker, &context.image, topic.topic_id, data.index)?;
    flushes.before_append(&partition);
    let records = data.records.clone().unwrap_or_default();
    let records = batch::validate_produce_format(context.version, &records).map_err(|invalid| match invalid {
        // Kafka detects invalid offsets only during the append, so this error carries the log start offset.
        batch::InvalidBatch::InvalidRecord(_) => Failure::from(AppendError::Invalid(invalid)).at(&partition),
        _ => AppendError::Invalid(invalid).into(),
    })?;
    let header = batch::BatchHeader::parse(&records)
        .map_err(|error| AppendError::Invalid(batch::InvalidBatch::Corrupt(error)))?;
    context.broker.counters.producers.on_batch(context, &topic.name, &header);
    if header.is_transactional() {
        verification.ok_or(ErrorCode::TransactionalIdAuthorizationFailed)?.check(partition.id(), &header)?;
    }
    let options = AppendOptions { origin: Origin::Client, acks, leader_epoch: None };
    let appended = match schemas::Condition::of(context, topic) {
        None => match partition.validate_from_client(&records, &options, None).await {
            Ok(batch) => partition.append_in_group(batch, &options, None, flushes).map_err(Failure::from),
            Err(error) => Err(error.into()),
        },
        Some(condition) => {
            flushes.request_flushes();
            Box::pin(condition.append(context, &partition, &records, &options)).await
        }
    };
    let appended = appended.map_err(|failure| failure.at(&partition))?;
    Ok(Written { partition, appended, is_acknowledged: false })
}

impl PendingProduce {
    /// The first error of an `acks=0` request, which is logged as the reason for closing the connection.
    fn first_failure(&self) -> Option<(ErrorCode, String, i32)> {
        let mut partitions = self.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
        partitions.find_map(|(topic, (index, written))| {
            let failure = written.as_ref().err()?;
            let name: String = topic.name.chars().take(249).collect();
            Some((failure.code, name, *index))
        })
    }

    async fn finish(&mut self, acks: Acks) -> ProduceResponse {
        self.wait(acks).await;
        let mut hints = LeaderHints::default();
        let mut responses = Vec::with_capacity(self.topics.len());
        for topic in std::mem::take(&mut self.topics) {
            let partitions = topic.partitions.iter();
            let partition_responses =
                partitions.map(|(index, written)| self.describe(&topic, *index, written, &mut hints)).collect();
            responses.push(make!(TopicProduceResponse {
                name: topic.name,
                topic_id: topic.wire_id,
                partition_responses,
            }));
        }
        let mut response = make!(ProduceResponse { responses });
        self.broker.counters.on_response(self.tally.as_deref(), ApiKey::Produce, &response);
        if self.version >= 10 {
            let addresses = hints.addresses(&self.broker, &self.listener);
            response.node_endpoints = addresses
                .into_iter()
                .map(|address| {
                    make!(NodeEndpoint {
                        node_id: address.node_id.value(),
                        host: address.host.into(),
                        port: i32::from(address.port),
                        rack: address.rack.map(Into::into),
                    })
                })
                .collect();
        }
        response
    }

    /// Waits for all partitions concurrently. A partition that is not acknowledged by the deadline fails with
    /// REQUEST_TIMED_OUT, although its records may still be committed.
    async fn wait(&mut self, acks: Acks) {
        let deadline = self.deadline;
        {
            let settled = pin!(self.settle_all(acks, Phase::BeforeDeadline));
            tokio::select! {
                biased;
                () = settled => return,
                // Most requests of a busy connection are acknowledged before their turn, and need no timer.
                () = async { tokio::time::sleep_until(deadline).await } => {}
            }
        }
        self.settle_all(acks, Phase::PastDeadline).await;
    }

    fn settle_all(&mut self, acks: Acks, phase: Phase) -> impl Future<Output = ()> + Send {
        let topics = self.topics.iter_mut();
        join(topics.map(|topic| join(topic.partitions.iter_mut().map(|(_, result)| settle(result, acks, phase)))))
    }

    fn describe(
        &self,
        topic: &PendingTopic,
        index: i32,
        written: &Result<Written, Failure>,
        hints: &mut LeaderHints,
    ) -> PartitionProduceResponse {
        let failure = match written {
            Ok(Written { appended, .. }) => {
                return make!(PartitionProduceResponse {
                    index,
                    base_offset: appended.base_offset.value(),
                    log_append_time_ms: appended.log_append_time.value(),
                    log_start_offset: appended.log_start_offset.value(),
                });
            }
            Err(failure) => failure,
        };
        let mut response = make!(PartitionProduceResponse {
            index,
            error_code: failure.code.code(),
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: failure.log_start_offset.map_or(-1, Offset::value),
        });
        if self.version >= 8 {
            response.error_message = failure.message.as_deref().map(Into::into);
            response.record_errors = failure.record_errors.iter().map(record_error).collect();
        }
        if self.version >= 10
            && failure.code == ErrorCode::NotLeaderOrFollower
            && let Some(topic_id) = topic.topic_id
        {
            let partition = TopicPartition { topic_id, partition: PartitionIndex(index) };
            if let Some((leader, epoch)) = hints.name(&self.broker, partition) {
                response.current_leader =
                    make!(LeaderIdAndEpoch { leader_id: leader.value(), leader_epoch: epoch.value() });
            }
        }
        response
    }
}

#[derive(Clone, Copy)]
enum Phase {
    BeforeDeadline,
    PastDeadline,
}

/// Records a partition's outcome as soon as it is known, so that a later change of leader cannot fail committed records.
async fn settle(result: &mut Result<Written, Failure>, acks: Acks, phase: Phase) {
    let Ok(written @ Written { is_acknowledged: false, .. }) = result else { return };
    let outcome = match phase {
        Phase::BeforeDeadline => written.partition.wait_for_acks(acks, &written.appended).await,
        Phase::PastDeadline => Box::pin(written.wait_past_deadline(acks)).await,
    };
    match outcome {
        Ok(()) => written.is_acknowledged = true,
        Err(code) => *result = Err(code.into()),
    }
}

fn record_error(rejection: &Rejection) -> BatchIndexAndErrorMessage {
    make!(BatchIndexAndErrorMessage {
        batch_index: rejection.batch_index,
        batch_index_error_message: Some(rejection.message.as_str().into()),
    })
}
