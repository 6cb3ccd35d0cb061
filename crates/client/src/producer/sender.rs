//! The producer's I/O task. It sends the accumulator's requests, handles the responses and refreshes the metadata.

mod shutdown;

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::produce_response::PartitionProduceResponse;
use vltava_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, MetadataResponse, ProduceRequest, ProduceResponse,
};
use vltava_types::{ErrorCode, Offset, ProducerIdAndEpoch, TimestampMs};

use super::accumulator::{Request, TopicPartition, Work};
use super::queue::Attempt;
use super::step::{Outcome, Written};
use super::{ProduceError, Shared, TransactionVersion};
use crate::error::check;
use crate::network::Purpose;
use crate::{ApiError, ClientError};

/// The newest versions that identify topics by name.
const PRODUCE_VERSION: i16 = 9;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
/// Tells the leader to add the partition to the transaction (KIP-890).
const TRANSACTION_V2_PRODUCE_VERSION: i16 = 12;

/// If a request has no response for this long, the sender checks whether the leader has changed. The broker may be
/// isolated without knowing it.
const LEADER_CHECK_AFTER: Duration = Duration::from_secs(1);

type InFlightRequest = Pin<Box<dyn Future<Output = Completion> + Send>>;

/// The result of a request that the sender started.
enum Completion {
    Produced { number: u64, response: Result<ProduceResponse, ClientError> },
    Metadata(Result<MetadataResponse, ClientError>),
    ProducerId(Result<InitProducerIdResponse, ClientError>),
}

/// Runs until the last producer handle is dropped and every record has an outcome.
pub(super) async fn run(shared: Arc<Shared>, owners: watch::Sender<()>) {
    let mut sender = Sender::new(shared);
    sender.run_until(owners.closed()).await;
    sender.finish().await;
}

struct Sender {
    shared: Arc<Shared>,
    in_flight: FuturesUnordered<InFlightRequest>,
    /// The Produce requests in flight, by their numbers.
    produce_requests: BTreeMap<u64, SentBatches>,
    metadata: RequestSchedule,
    identity: RequestSchedule,
    /// When the last Metadata response arrived.
    metadata_at: Option<Instant>,
    /// The send times of the requests in flight to each broker, oldest first.
    unanswered: BTreeMap<i32, VecDeque<Instant>>,
    /// When a late response last triggered a metadata refresh.
    leader_checked_at: Option<Instant>,
}

struct SentBatches {
    broker: i32,
    attempts: Vec<(TopicPartition, Attempt)>,
}

/// Schedules a Metadata or InitProducerId request: at most one is in flight, with a backoff between two.
struct RequestSchedule {
    is_in_flight: bool,
    is_wanted: bool,
    not_before: Instant,
    backoff: Duration,
}

impl RequestSchedule {
    fn new(backoff: Duration) -> Self {
        Self { is_in_flight: false, is_wanted: false, not_before: Instant::now(), backoff }
    }

    /// Returns whether to send the request now, and if so marks it as in flight.
    fn begin(&mut self) -> bool {
        let begin = self.is_wanted && !self.is_in_flight && self.not_before <= Instant::now();
        if begin {
            self.is_wanted = false;
            self.is_in_flight = true;
        }
        begin
    }

    fn end(&mut self) {
        self.is_in_flight = false;
        self.not_before = Instant::now() + self.backoff;
    }

    fn next_event(&self) -> Option<Instant> {
        (self.is_wanted && !self.is_in_flight).then_some(self.not_before)
    }
}

impl Sender {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            metadata: RequestSchedule::new(shared.config.retry_backoff),
            identity: RequestSchedule::new(shared.config.retry_backoff),
            metadata_at: None,
            unanswered: BTreeMap::new(),
            leader_checked_at: None,
            in_flight: FuturesUnordered::new(),
            produce_requests: BTreeMap::new(),
            shared,
        }
    }

    async fn run_until(&mut self, end: impl Future<Output = ()>) {
        let mut end = pin!(end);
        loop {
            let next = self.step();
            tokio::select! {
                biased;
                () = &mut end => break,
                Some(completion) = self.in_flight.next() => self.on_completion(completion),
                () = self.shared.wake.notified() => {}
                () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            }
        }
    }

    /// Starts all requests that are due. Returns when to run again.
    fn step(&mut self) -> Option<Instant> {
        let shared = Arc::clone(&self.shared);
        let ignore_linger = shared.memory_waiters.load(Ordering::Relaxed) > 0;
        let now = shared.now();
        let (Work { requests, needs_metadata, needs_identity, next_event }, completed) = {
            let topics = shared.topics.lock();
            let mut pending = shared.pending.lock();
            let ignore_linger = ignore_linger || pending.is_closed;
            pending.accumulator.work(&topics.view, ignore_linger, now)
        };
        shared.report(completed);
        for request in requests {
            self.dispatch(request);
        }
        let has_unknown_topics = {
            let topics = shared.topics.lock();
            topics.used.iter().any(|topic| topics.view.topic(topic).is_none_or(|view| view.partitions.is_empty()))
        };
        let is_stale = self.metadata_at.is_some_and(|at| at + shared.config.metadata_max_age <= Instant::now());
        if self.leader_check_at().is_some_and(|at| at <= Instant::now()) {
            self.leader_checked_at = Some(Instant::now());
            self.metadata.is_wanted = true;
        }
        self.metadata.is_wanted |= needs_metadata || has_unknown_topics || is_stale;
        let stale_at = self.metadata_at.map(|at| at + shared.config.metadata_max_age);
        self.identity.is_wanted |= needs_identity;
        self.start_scheduled_requests();
        let events = [
            next_event.map(|at| shared.started + Duration::from_millis(at)),
            self.metadata.next_event(),
            self.identity.next_event(),
            self.leader_check_at(),
            // Once the metadata is stale, the backoff of the Metadata request decides when to wake up.
            stale_at.filter(|_| !is_stale),
        ];
        events.into_iter().flatten().min()
    }

    /// When the oldest request in flight becomes so late that the sender should check for a new leader.
    fn leader_check_at(&self) -> Option<Instant> {
        let oldest = self.unanswered.values().filter_map(VecDeque::front).min()?;
        let since = self.leader_checked_at.map_or(*oldest, |checked| checked.max(*oldest));
        Some(since + LEADER_CHECK_AFTER)
    }

    fn start_scheduled_requests(&mut self) {
        if self.metadata.begin() {
            let network = self.shared.network.clone();
            let topics: Vec<String> = self.shared.topics.lock().used.iter().cloned().collect();
            self.in_flight
                .push(Box::pin(async move { Completion::Metadata(network.metadata(Some(&topics), true).await) }));
        }
        if self.identity.begin() {
            let network = self.shared.network.clone();
            let request = make!(InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 60_000,
                producer_id: -1,
                producer_epoch: -1,
            });
            self.in_flight.push(Box::pin(async move {
                Completion::ProducerId(network.call_any(INIT_PRODUCER_ID_VERSION, &request).await)
            }));
        }
    }

    fn dispatch(&mut self, request: Request) {
        let Request { broker, batches } = request;
        let mut topic_data: Vec<TopicProduceData> = Vec::new();
        let mut sent = Vec::with_capacity(batches.len());
        for ((topic, partition), to_send) in batches {
            let data = make!(PartitionProduceData { index: partition, records: Some(to_send.bytes) });
            match topic_data.iter_mut().find(|data| data.name.as_str() == topic) {
                Some(of_topic) => of_topic.partition_data.push(data),
                None => {
                    topic_data
                        .push(make!(TopicProduceData { name: topic.as_str().into(), partition_data: vec![data] }));
                }
            }
            sent.push(((topic, partition), to_send.attempt));
        }
        let number = self.produce_requests.last_key_value().map_or(0, |(last, _)| last + 1);
        self.produce_requests.insert(number, SentBatches { broker, attempts: sent });
        let config = &self.shared.config;
        let timeout = config.connection.timeout;
        let version = match self.shared.transactional {
            Some((_, TransactionVersion::V2)) => TRANSACTION_V2_PRODUCE_VERSION,
            _ => PRODUCE_VERSION,
        };
        let request = make!(ProduceRequest {
            transactional_id: self.shared.transactional.as_ref().map(|(id, _)| id.as_str().into()),
            acks: config.acks,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data,
        });
        let network = &self.shared.network;
        if config.acks == 0 {
            let response = network.submit_one_way(broker, version, &request);
            self.in_flight.push(Box::pin(async move {
                // With acks=0, a request counts as written once it is sent.
                let response = match response {
                    Ok(sent_signal) => sent_signal.await.unwrap_or(Err(ClientError::Closed)),
                    Err(error) => Err(error),
                };
                Completion::Produced { number, response: response.map(|()| ProduceResponse::default()) }
            }));
            return;
        }
        let response = network.submit(broker, Purpose::Data, version, &request, timeout);
        self.unanswered.entry(broker).or_default().push_back(Instant::now());
        self.in_flight.push(Box::pin(async move {
            let response = match response {
                Ok(response) => response.receive_throttled(|response| response.throttle_time_ms).await,
                Err(error) => Err(error),
            };
            Completion::Produced { number, response }
        }));
    }

    fn on_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Produced { number, response } => {
                let request = self.produce_requests.remove(&number).expect("a request completes once");
                self.on_produced(request, response);
            }
            Completion::Metadata(response) => self.on_metadata(response),
            Completion::ProducerId(response) => {
                self.identity.end();
                let response = response.and_then(|response| check(response.error_code).map(|()| response));
                match response {
                    Ok(response) => {
                        let identity = ProducerIdAndEpoch::new(response.producer_id, response.producer_epoch);
                        self.shared.pending.lock().accumulator.set_identity(identity);
                    }
                    Err(ClientError::Authentication(cause)) => self.fail_records(cause),
                    Err(error) => {
                        self.shared.network.ask_another();
                        if let ClientError::Refused(code) = error
                            && !error.is_retriable()
                        {
                            let refused = ProduceError::Refused(code);
                            let completed = self.shared.pending.lock().accumulator.abort(&refused);
                            self.shared.report(completed);
                        }
                    }
                }
            }
        }
    }

    fn on_produced(
        &mut self,
        SentBatches { broker, attempts }: SentBatches,
        response: Result<ProduceResponse, ClientError>,
    ) {
        let acks = self.shared.config.acks;
        let now = self.shared.now();
        let mut completed = Vec::new();
        let mut is_refused = false;
        {
            let mut pending = self.shared.pending.lock();
            pending.accumulator.request_ended(broker);
            for (partition, attempt) in attempts {
                let outcome = match &response {
                    Ok(_) if acks == 0 => {
                        Outcome::Written(Written { base_offset: None, log_append_time: TimestampMs::NONE })
                    }
                    Ok(response) => outcome_of(response, &partition),
                    Err(ClientError::Authentication(_)) => Outcome::Refused(ErrorCode::SaslAuthenticationFailed),
                    Err(error) if error.is_unsupported() => Outcome::Refused(ErrorCode::UnsupportedVersion),
                    Err(_) => Outcome::NoResponse,
                };
                is_refused |= !matches!(outcome, Outcome::Written(_));
                let ended = pending.accumulator.on_outcome(&partition, attempt, outcome, now);
                if pending.refusal.is_none()
                    && ended.iter().any(|batch| matches!(batch.result, Err(ProduceError::Refused(_))))
                    && let Some(entry) = response.as_ref().ok().and_then(|response| entry_of(response, &partition))
                {
                    let of_record = entry.record_errors.iter().find_map(|each| each.batch_index_error_message.as_ref());
                    let message = of_record.or(entry.error_message.as_ref());
                    pending.refusal = ApiError::check(entry.error_code, message).err();
                }
                completed.extend(ended);
            }
        }
        if let Err(ClientError::Authentication(cause)) = response {
            completed.iter_mut().for_each(|batch| batch.result = Err(ProduceError::Authentication(cause.clone())));
        }
        // Responses arrive in request order.
        self.unanswered.get_mut(&broker).and_then(VecDeque::pop_front);
        if is_refused {
            // The broker that sent the metadata may be isolated and keep naming itself as the leader.
            self.shared.network.ask_another();
            self.metadata.is_wanted = true;
        }
        self.shared.report(completed);
    }

    fn on_metadata(&mut self, response: Result<MetadataResponse, ClientError>) {
        self.metadata.end();
        self.shared.topics.lock().authentication_failure = None;
        match response {
            Ok(response) => {
                self.metadata_at = Some(Instant::now());
                let mut topics = self.shared.topics.lock();
                let before = topics.view.clone();
                topics.refused = topics.view.update(&response);
                if !topics.refused.is_empty() {
                    self.shared.network.ask_another();
                }
                self.shared.pending.lock().accumulator.on_metadata(&before, &topics.view);
            }
            Err(ClientError::Authentication(cause)) => {
                // Ask again only when the application sends again: each attempt is a failed login at a broker.
                self.metadata.is_wanted = false;
                self.metadata_at = self.metadata_at.map(|_| Instant::now());
                {
                    let topics = &mut *self.shared.topics.lock();
                    topics
                        .used
                        .retain(|topic| topics.view.topic(topic).is_some_and(|view| !view.partitions.is_empty()));
                    topics.authentication_failure = Some(cause.clone());
                }
                self.fail_records(cause);
            }
            // The retry goes to another broker.
            Err(_) => self.metadata.is_wanted = true,
        }
        self.shared.metadata_updates.send_modify(|count| *count += 1);
    }

    /// Fails every record without an outcome, because the cluster refuses this client.
    fn fail_records(&self, cause: String) {
        let completed = self.shared.pending.lock().accumulator.abort(&ProduceError::Authentication(cause));
        self.shared.report(completed);
    }
}

fn entry_of<'a>(response: &'a ProduceResponse, partition: &TopicPartition) -> Option<&'a PartitionProduceResponse> {
    let of_topic = response.responses.iter().filter(|topic| topic.name.as_str() == partition.0);
    of_topic.flat_map(|topic| &topic.partition_responses).find(|entry| entry.index == partition.1)
}

fn outcome_of(response: &ProduceResponse, partition: &TopicPartition) -> Outcome {
    let Some(entry) = entry_of(response, partition) else { return Outcome::NoResponse };
    match ErrorCode::from_code(entry.error_code) {
        Some(ErrorCode::None) => Outcome::Written(Written {
            base_offset: (entry.base_offset >= 0).then_some(Offset(entry.base_offset)),
            log_append_time: TimestampMs(entry.log_append_time_ms),
        }),
        Some(code) => Outcome::Refused(code),
        None => Outcome::Refused(ErrorCode::UnknownServerError),
    }
}
