//! The producer. It batches records, sends the batches to the partition leaders, and reports each record's outcome.
//!
//! The decision logic owns no socket or clock: see [`partitioner`], [`step`], [`queue`] and [`accumulator`]. The
//! [`sender`] task performs the I/O. Order within a partition is always preserved, even with retries and without
//! idempotence, where Kafka's producer can reorder.

mod accumulator;
mod config;
pub mod partitioner;
mod queue;
mod sender;
mod step;
mod transactional;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;
use vltava_host::{clock, random, task};
use vltava_protocol::batch::RecordHeader;
use vltava_protocol::compression::Compression;
use vltava_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TimestampMs};

use crate::network::Network;
use crate::{ApiError, ClusterView, Security, SettingError, Settings};
use accumulator::Accumulator;
use partitioner::{StickyPartitions, partition_of_key};
use queue::{Completed, Millis, RecordFields};

pub use config::ProducerConfig;
pub use transactional::{
    TransactionConfig, TransactionError, TransactionFailure, TransactionVersion, TransactionalProducer,
};

/// A record to be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerRecord {
    pub topic: String,
    /// If `None`, the partitioner hashes the key, or uses the sticky partition for a record without a key.
    pub partition: Option<i32>,
    /// Defaults to the current time.
    pub timestamp: Option<TimestampMs>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}

impl ProducerRecord {
    fn fields(&self, timestamp: TimestampMs) -> RecordFields<'_> {
        RecordFields { timestamp, key: self.key.as_deref(), value: self.value.as_deref(), headers: &self.headers }
    }
}

/// The partition, offset and timestamp of an acknowledged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    pub partition: i32,
    /// `None` if the broker returned no offset.
    pub offset: Option<Offset>,
    pub timestamp: TimestampMs,
}

/// A record that was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProduceError {
    #[error("topic {topic} not present in metadata after {after_ms} ms{}", why.map(|code| format!(" ({code})")).unwrap_or_default())]
    NoMetadata { topic: String, after_ms: u64, why: Option<ErrorCode> },
    #[error("invalid partition {partition} of topic {topic}, which has {count}")]
    NoSuchPartition { topic: String, partition: i32, count: i32 },
    #[error("the record is {size} bytes, which is more than max.request.size or buffer.memory, {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error("failed to allocate {size} bytes within max.block.ms, {after_ms} ms")]
    BufferFull { size: usize, after_ms: u64 },
    /// The record may have been written.
    #[error("{after_ms} ms have passed without an acknowledgement{}", last_refusal.map(|code| format!(" (last: {code})")).unwrap_or_default())]
    TimedOut { after_ms: u64, last_refusal: Option<ErrorCode> },
    /// The record may have been written.
    #[error("no answer from the broker, and no retries are left")]
    NoAnswer,
    #[error("the broker answered {0}")]
    Refused(ErrorCode),
    /// The TLS handshake or the SASL login was refused. An earlier attempt may have been written.
    #[error("{0}")]
    Authentication(String),
    #[error("the producer is closed")]
    Closed,
}

/// The subset of the settings that the batching and retry logic uses.
#[derive(Clone, Debug)]
pub struct Rules {
    pub is_idempotent: bool,
    pub batch_size: usize,
    pub linger_ms: u64,
    pub delivery_timeout_ms: u64,
    pub retries: u32,
    pub retry_backoff_ms: u64,
    pub retry_backoff_max_ms: u64,
    /// The maximum number of batches in flight for one partition.
    pub batches_in_flight: usize,
    /// The maximum number of requests in flight to one broker.
    pub requests_in_flight: usize,
    pub max_request_size: usize,
    pub compression: Compression,
    pub compression_level: Option<i32>,
}

impl Rules {
    fn new(config: &ProducerConfig) -> Self {
        let millis = |duration: std::time::Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX / 4);
        Self {
            is_idempotent: config.enable_idempotence,
            batch_size: config.batch_size,
            linger_ms: millis(config.linger),
            delivery_timeout_ms: millis(config.delivery_timeout),
            retries: config.retries,
            retry_backoff_ms: millis(config.retry_backoff),
            retry_backoff_max_ms: millis(config.retry_backoff_max),
            batches_in_flight: config.batches_in_flight_per_partition(),
            requests_in_flight: config.max_in_flight,
            max_request_size: config.max_request_size,
            compression: config.compression_type,
            compression_level: config.compression_level,
        }
    }
}

type Report = Box<dyn FnOnce(Result<RecordMetadata, ProduceError>) + Send>;

/// The callback of a record that has no outcome yet. Holds the record's share of the buffer memory.
struct PendingRecord {
    report: Report,
    partition: i32,
    timestamp: TimestampMs,
    generation: u64,
    _memory: OwnedSemaphorePermit,
}

/// A record that has its partition and its share of the buffer memory, and is not in a batch yet.
struct Admitted {
    record: ProducerRecord,
    partition: i32,
    timestamp: TimestampMs,
    memory: OwnedSemaphorePermit,
}

/// Sends records. Clones share everything.
///
/// After the last clone is dropped, the producer still delivers its records in the background. A runtime that shuts
/// down waits for that, for up to `delivery.timeout.ms`. A warning reports the records that fail then.
/// [`std::process::exit`] waits for nothing, so call [`Producer::flush`] or [`Producer::close`] before it.
#[derive(Clone)]
pub struct Producer {
    shared: Arc<Shared>,
    /// The sender task begins to shut down when the last clone is dropped.
    _alive: watch::Receiver<()>,
}

struct Shared {
    config: ProducerConfig,
    /// The transactional id and protocol of a [`TransactionalProducer`].
    transactional: Option<(String, TransactionVersion)>,
    network: Network,
    started: Instant,
    pending: Mutex<Pending>,
    topics: Mutex<Topics>,
    /// Incremented whenever a Metadata request completes.
    metadata_updates: watch::Sender<u64>,
    /// Wakes the sender.
    wake: Notify,
    memory: Arc<Semaphore>,
    /// The number of callers that wait for buffer memory. Batches ignore `linger.ms` while it is not zero.
    memory_waiters: AtomicUsize,
    /// Incremented whenever all records of a generation have an outcome.
    finished: watch::Sender<u64>,
}

struct Pending {
    accumulator: Accumulator<PendingRecord>,
    generations: Generations,
    is_closed: bool,
    /// See [`Producer::take_refusal`].
    refusal: Option<ApiError>,
    /// See [`Producer::discard_on_drop`].
    discards_on_drop: bool,
    /// Present once the sender shuts down.
    losses: Option<Losses>,
}

/// The records that failed when the application could no longer react.
#[derive(Default)]
struct Losses {
    count: usize,
    first_cause: Option<ProduceError>,
}

/// Counts the records without an outcome by generation. Each flush starts a new generation and waits for earlier ones.
#[derive(Debug, Default)]
struct Generations {
    current: u64,
    unfinished: BTreeMap<u64, usize>,
}

impl Generations {
    fn begin_record(&mut self) -> u64 {
        *self.unfinished.entry(self.current).or_default() += 1;
        self.current
    }

    /// Returns whether this was the generation's last record.
    fn end_record(&mut self, generation: u64) -> bool {
        let count = self.unfinished.get_mut(&generation).expect("a record ends once");
        *count -= 1;
        let is_last = *count == 0;
        if is_last {
            self.unfinished.remove(&generation);
        }
        is_last
    }

    fn is_finished(&self, up_to: u64) -> bool {
        self.unfinished.range(..=up_to).next().is_none()
    }
}

#[derive(Default)]
struct Topics {
    view: ClusterView,
    refused: BTreeMap<String, ErrorCode>,
    /// The cause, if the last request for metadata failed to authenticate.
    authentication_failure: Option<String>,
    /// The topics that the application has sent to. The sender keeps their metadata up to date.
    used: BTreeSet<String>,
    sticky: StickyPartitions,
}

impl Producer {
    /// Starts a producer. It sends no request before the first record.
    #[must_use]
    pub fn new(config: ProducerConfig) -> Self {
        Self::with_security(config, Security::default())
    }

    /// As [`Producer::new`], with TLS or SASL.
    #[must_use]
    pub fn with_security(config: ProducerConfig, security: Security) -> Self {
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), security);
        Self::start(config, network, None)
    }

    /// An idempotent producer with a given id and epoch, which it never changes. Its first batch in a partition fences
    /// the lower epochs there. No two producers may have the same id and epoch, or a broker drops records as duplicates.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fixed_epoch(config: ProducerConfig, security: Security, id: ProducerId, epoch: ProducerEpoch) -> Self {
        let producer = Self::with_security(config, security);
        producer.shared.pending.lock().accumulator.set_fixed_identity(ProducerIdAndEpoch { id, epoch });
        producer
    }

    /// Takes the settings of [`Security`] and [`ProducerConfig`], and leaves the others.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let security = Security::from_settings(settings)?;
        Ok(Self::with_security(ProducerConfig::from_settings(settings)?, security))
    }

    /// Makes the drop of the last clone fail the unacknowledged records at once, with [`ProduceError::Closed`]. This is
    /// for an application that checks every outcome, and must neither wait nor write more after it has given up.
    #[must_use]
    pub fn discard_on_drop(self) -> Self {
        self.shared.pending.lock().discards_on_drop = true;
        self
    }

    fn start(config: ProducerConfig, network: Network, transactional: Option<(String, TransactionVersion)>) -> Self {
        let memory = config.buffer_memory.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        let discards_on_drop = transactional.is_some();
        let shared = Arc::new(Shared {
            transactional,
            network,
            started: Instant::now(),
            pending: Mutex::new(Pending {
                accumulator: Accumulator::new(Rules::new(&config)),
                generations: Generations::default(),
                is_closed: false,
                refusal: None,
                discards_on_drop,
                losses: None,
            }),
            topics: Mutex::default(),
            metadata_updates: watch::Sender::new(0),
            wake: Notify::new(),
            memory: Arc::new(Semaphore::new(memory)),
            memory_waiters: AtomicUsize::new(0),
            finished: watch::Sender::new(0),
            config,
        });
        let (owner, alive) = watch::channel(());
        task::spawn(sender::run(Arc::clone(&shared), owner));
        Self { shared, _alive: alive }
    }

    /// Buffers a record, after waiting for its topic's metadata and for buffer memory. Calls `report` once with the
    /// record's outcome. An error means that the record was not buffered, and `report` is not called.
    pub async fn produce(
        &self,
        record: ProducerRecord,
        report: impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + 'static,
    ) -> Result<(), ProduceError> {
        let admitted = self.admit(record).await?;
        self.append(admitted, Box::new(report))
    }

    async fn admit(&self, record: ProducerRecord) -> Result<Admitted, ProduceError> {
        let shared = &self.shared;
        let timestamp = record.timestamp.unwrap_or_else(clock::now);
        let size = record.fields(timestamp).size_bound();
        let limit = shared.config.max_request_size.min(shared.config.buffer_memory);
        if size > limit {
            return Err(ProduceError::TooLarge { size, limit });
        }
        let deadline = Instant::now() + shared.config.max_block;
        let partition =
            self.choose_partition(&record.topic, record.partition, record.key.as_deref(), size, deadline).await?;
        let memory = self.reserve(size, deadline).await?;
        Ok(Admitted { record, partition, timestamp, memory })
    }

    fn append(&self, admitted: Admitted, report: Report) -> Result<(), ProduceError> {
        let shared = &self.shared;
        let Admitted { mut record, partition, timestamp, memory } = admitted;
        let topic = std::mem::take(&mut record.topic);
        let fields = record.fields(timestamp);
        let must_wake = {
            let mut pending = shared.pending.lock();
            if pending.is_closed {
                return Err(ProduceError::Closed);
            }
            let generation = pending.generations.begin_record();
            let waiting = PendingRecord { report, partition, timestamp, generation, _memory: memory };
            pending.accumulator.append((topic, partition), &fields, waiting, shared.now())
        };
        if must_wake {
            shared.wake.notify_one();
        }
        Ok(())
    }

    /// As [`Producer::produce`], with the outcome as a future.
    pub async fn send(
        &self,
        record: ProducerRecord,
    ) -> Result<impl Future<Output = Result<RecordMetadata, ProduceError>> + use<>, ProduceError> {
        let (report, outcome) = oneshot::channel();
        self.produce(record, move |result| {
            // The caller may have dropped the future.
            let _ = report.send(result);
        })
        .await?;
        Ok(async move { outcome.await.unwrap_or(Err(ProduceError::Closed)) })
    }

    /// Sends all buffered records regardless of `linger.ms`, and waits until each has an outcome.
    pub async fn flush(&self) {
        self.shared.flush().await;
    }

    /// Rejects further records, and waits up to `timeout` for the outcomes of the buffered ones. Records that remain
    /// after that fail.
    pub async fn close(&self, timeout: std::time::Duration) {
        self.shared.pending.lock().is_closed = true;
        if tokio::time::timeout(timeout, self.flush()).await.is_err() {
            let completed = self.shared.pending.lock().accumulator.abort(&ProduceError::Closed);
            self.shared.report(completed);
        }
    }

    /// The broker's code and message for the first batch that has failed with [`ProduceError::Refused`] since the last
    /// call. It is available before the batch's records report their outcome.
    #[must_use]
    pub fn take_refusal(&self) -> Option<ApiError> {
        self.shared.pending.lock().refusal.take()
    }

    /// The number of the topic's partitions. Waits up to `max.block.ms` for the metadata if it is not cached.
    pub async fn partition_count(&self, topic: &str) -> Result<i32, ProduceError> {
        let deadline = Instant::now() + self.shared.config.max_block;
        self.with_topic(topic, deadline, |view, _| view.partitions.len() as i32).await
    }

    async fn choose_partition(
        &self,
        topic: &str,
        requested: Option<i32>,
        key: Option<&[u8]>,
        size: usize,
        deadline: Instant,
    ) -> Result<i32, ProduceError> {
        let config = &self.shared.config;
        self.with_topic(topic, deadline, |view, sticky| {
            let count = view.partitions.len() as i32;
            match (requested, key) {
                (Some(partition), _) if (0..count).contains(&partition) => Ok(partition),
                (Some(partition), _) => {
                    Err(ProduceError::NoSuchPartition { topic: topic.to_owned(), partition, count })
                }
                (None, Some(key)) if !config.partitioner_ignore_keys => Ok(partition_of_key(key, count)),
                (None, _) => {
                    let chosen = sticky.next(topic, view, size, config.batch_size, random::u64);
                    Ok(chosen.expect("a known topic has partitions"))
                }
            }
        })
        .await?
    }

    /// Waits for a topic's metadata, then calls `read` with it.
    async fn with_topic<R>(
        &self,
        topic: &str,
        deadline: Instant,
        read: impl Fn(&crate::TopicView, &mut StickyPartitions) -> R,
    ) -> Result<R, ProduceError> {
        let shared = &self.shared;
        let mut updates = None;
        let mut has_waited = false;
        loop {
            let why = {
                let mut topics = shared.topics.lock();
                let topics = &mut *topics;
                if let Some(view) = topics.view.topic(topic).filter(|view| !view.partitions.is_empty()) {
                    return Ok(read(view, &mut topics.sticky));
                }
                if let Some(cause) = topics.authentication_failure.as_ref().filter(|_| has_waited) {
                    return Err(ProduceError::Authentication(cause.clone()));
                }
                topics.used.insert(topic.to_owned());
                let why = topics.refused.get(topic).copied();
                if let Some(code) = why.filter(|code| !crate::error::is_retriable(*code)) {
                    return Err(ProduceError::Refused(code));
                }
                why
            };
            // Subscribe and then check again, so that an update between the check and the wait is not missed.
            let Some(receiver) = &mut updates else {
                updates = Some(shared.metadata_updates.subscribe());
                shared.wake.notify_one();
                continue;
            };
            let waited = tokio::time::timeout_at(deadline, receiver.changed()).await;
            if !matches!(waited, Ok(Ok(()))) {
                let after_ms = u64::try_from(shared.config.max_block.as_millis()).unwrap_or(u64::MAX);
                return Err(ProduceError::NoMetadata { topic: topic.to_owned(), after_ms, why });
            }
            has_waited = true;
        }
    }

    async fn reserve(&self, size: usize, deadline: Instant) -> Result<OwnedSemaphorePermit, ProduceError> {
        let shared = &self.shared;
        let permits = u32::try_from(size).expect("compared with buffer.memory before");
        if let Ok(memory) = Arc::clone(&shared.memory).try_acquire_many_owned(permits) {
            return Ok(memory);
        }
        let _waiter = MemoryWaiter::new(shared);
        let acquired = tokio::time::timeout_at(deadline, Arc::clone(&shared.memory).acquire_many_owned(permits)).await;
        match acquired {
            Ok(memory) => Ok(memory.expect("the semaphore is never closed")),
            Err(_) => {
                let after_ms = u64::try_from(shared.config.max_block.as_millis()).unwrap_or(u64::MAX);
                Err(ProduceError::BufferFull { size, after_ms })
            }
        }
    }
}

/// Counts a caller while it waits for buffer memory. The drop also covers a timeout or cancellation.
struct MemoryWaiter<'a>(&'a Shared);

impl<'a> MemoryWaiter<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.memory_waiters.fetch_add(1, Ordering::Relaxed);
        shared.wake.notify_one();
        Self(shared)
    }
}

impl Drop for MemoryWaiter<'_> {
    fn drop(&mut self) {
        self.0.memory_waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    async fn flush(&self) {
        let mut finished = self.finished.subscribe();
        let generation = {
            let mut pending = self.pending.lock();
            pending.accumulator.make_urgent();
            pending.generations.current += 1;
            pending.generations.current - 1
        };
        self.wake.notify_one();
        while !self.pending.lock().generations.is_finished(generation) {
            if finished.changed().await.is_err() {
                return;
            }
        }
    }

    fn now(&self) -> Millis {
        u64::try_from(self.started.elapsed().as_millis()).expect("the uptime in milliseconds fits in a u64")
    }

    /// Calls the records' callbacks. The caller must hold no lock, because callbacks are application code.
    fn report(&self, completed: impl IntoIterator<Item = Completed<PendingRecord>>) {
        let mut generations = Vec::new();
        for Completed { waiting, result } in completed {
            if let Err(cause) = &result
                && let Some(losses) = &mut self.pending.lock().losses
            {
                losses.count += waiting.len();
                losses.first_cause.get_or_insert_with(|| cause.clone());
            }
            for (index, waiting) in waiting.into_iter().enumerate() {
                let result = result.clone().map(|written| RecordMetadata {
                    partition: waiting.partition,
                    offset: written.base_offset.map(|base| Offset(base.0 + index as i64)),
                    timestamp: if written.log_append_time == TimestampMs::NONE {
                        waiting.timestamp
                    } else {
                        written.log_append_time
                    },
                });
                (waiting.report)(result);
                generations.push(waiting.generation);
            }
        }
        if generations.is_empty() {
            return;
        }
        let mut is_some_finished = false;
        {
            let mut pending = self.pending.lock();
            for generation in generations {
                is_some_finished |= pending.generations.end_record(generation);
            }
        }
        if is_some_finished {
            self.finished.send_modify(|count| *count += 1);
        }
    }
}
