//! The share consumer (KIP-932). Members of a share group take records from the same partitions and acknowledge each.
//!
//! It fetches only during a poll that has nothing to return, because a prefetched record would be locked and its delivery
//! counted. Only heartbeats run in the background.

mod config;
mod error;
mod locks;
mod membership;
mod requests;
mod responses;
mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep};
use vltava_host::task;
use vltava_types::{ErrorCode, TopicId};

use crate::consumer::decode::payload_size;
use crate::network::Network;
use crate::{ApiError, ClusterView, ConsumerRecord, Security, SettingError, Settings, TopicPartition};
use locks::Run;
use membership::Membership;
use requests::Schedule;
use responses::{Completion, Failures};
use session::Session;

pub use config::{AcquireMode, ShareConsumerConfig};
pub use error::{AcknowledgeFailure, CommitError, ShareError};

/// How often a waiting call checks its back-offs and overdue requests.
const TICK: Duration = Duration::from_millis(50);

type PartitionId = (TopicId, i32);

/// What the application did with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledgement {
    /// It is processed.
    Accept,
    /// Deliver it again, unless it has reached the delivery limit.
    Release,
    /// It cannot be processed. It becomes a dead letter if the group has a dead-letter topic.
    Reject,
    /// It is still being processed. Restarts its lock, and those of the records that wait for a poll.
    Renew,
}

/// A record that is locked for this member. It dereferences to its [`ConsumerRecord`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareRecord {
    pub record: ConsumerRecord,
    /// 1 at the first delivery.
    pub delivery_count: i16,
    topic_id: TopicId,
    session: u64,
}

/// A member of a share group. Dropping it releases its records, including those whose acknowledgements are unsent.
pub struct ShareConsumer {
    config: ShareConsumerConfig,
    network: Network,
    membership: Arc<Membership>,
    heartbeat: Option<task::JoinHandle<()>>,
    view: ClusterView,
    /// By broker.
    sessions: BTreeMap<i32, Session>,
    schedule: Schedule,
    in_flight: FuturesUnordered<BoxFuture<'static, Completion>>,
    lock_duration: Option<Duration>,
    failures: Failures,
    /// For the next poll that has no records.
    error: Option<ShareError>,
}

impl ShareConsumer {
    /// Creates a consumer. It sends no request before the first poll.
    #[must_use]
    pub fn new(config: ShareConsumerConfig) -> Self {
        Self::with_security(config, Security::default())
    }

    /// As [`ShareConsumer::new`], with TLS or SASL.
    #[must_use]
    pub fn with_security(config: ShareConsumerConfig, security: Security) -> Self {
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), security);
        Self {
            membership: Arc::new(Membership::new(network.clone(), config.clone())),
            config,
            network,
            heartbeat: None,
            view: ClusterView::default(),
            sessions: BTreeMap::new(),
            schedule: Schedule::default(),
            in_flight: FuturesUnordered::new(),
            lock_duration: None,
            failures: Failures::default(),
            error: None,
        }
    }

    /// Takes the settings of [`Security`] and [`ShareConsumerConfig`], and leaves the others.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let security = Security::from_settings(settings)?;
        Ok(Self::with_security(ShareConsumerConfig::from_settings(settings)?, security))
    }

    /// Replaces the subscription. The consumer joins the group at the next poll.
    pub fn subscribe<T: Into<String>>(&mut self, topics: impl IntoIterator<Item = T>) {
        self.membership.state.lock().topics = topics.into_iter().map(Into::into).collect();
        self.membership.subscribed.notify_one();
        self.schedule.wants_metadata = true;
    }

    /// Sends pending acknowledgements, and returns up to `max.poll.records` records, or none after `timeout`. Safe to cancel.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>, ShareError> {
        self.poll_up_to(usize::MAX, timeout).await
    }

    /// As [`ShareConsumer::poll`], for an application that has room for only `max_records`.
    pub async fn poll_up_to(&mut self, max_records: usize, timeout: Duration) -> Result<Vec<ShareRecord>, ShareError> {
        let started = Instant::now();
        let max_records = max_records.min(self.config.max_poll_records);
        self.accept_implicitly();
        loop {
            self.step();
            self.join()?;
            let records = self.take_up_to(max_records);
            if !records.is_empty() || max_records == 0 {
                return Ok(records);
            }
            self.error.take().map_or(Ok(()), Err)?;
            self.start_acknowledgements();
            self.start_fetches(max_records);
            let remaining = timeout.saturating_sub(started.elapsed());
            if remaining.is_zero() {
                // A loop of polls without a timeout must let the connections' tasks run.
                tokio::task::yield_now().await;
                return Ok(records);
            }
            self.wait(remaining.min(TICK)).await;
        }
    }

    /// Notes the outcome of a record. The next poll, commit or close sends it, and the next commit or close reports a failure.
    pub fn acknowledge(&mut self, record: &ShareRecord, acknowledgement: Acknowledgement) {
        let session = self.sessions.values_mut().find(|session| session.serial == record.session);
        let locks = session.and_then(|session| session.locks.get_mut(&(record.topic_id, record.partition)));
        if !locks.is_some_and(|locks| locks.acknowledge(record.offset.0, acknowledgement, Instant::now())) {
            let partition = TopicPartition::new(&*record.topic, record.partition);
            self.failures.add(&partition, &[Run::single(record.offset.0, acknowledgement)], &not_held());
        } else if acknowledgement == Acknowledgement::Renew {
            self.sessions.values_mut().for_each(|session| session.must_renew = true);
        }
    }

    /// Waits until every acknowledgement so far is durable or has failed. Safe to cancel.
    pub async fn commit(&mut self) -> Result<(), CommitError> {
        self.accept_implicitly();
        self.run_while(Session::has_acknowledgements).await;
        self.failures.take()
    }

    /// Commits the explicit acknowledgements, releases all other records, and leaves the group.
    pub async fn close(mut self) -> Result<(), CommitError> {
        self.run_while(Session::has_acknowledgements).await;
        self.close_sessions().await;
        if let Some(heartbeat) = self.heartbeat.take() {
            heartbeat.abort();
            let _ = heartbeat.await;
            self.membership.leave().await;
        }
        self.failures.take()
    }

    /// How long a record stays locked after its fetch or renewal. `None` before the first records.
    #[must_use]
    pub const fn lock_duration(&self) -> Option<Duration> {
        self.lock_duration
    }

    /// Whether the consumer is a member, and the last fetch from each of its leaders succeeded.
    #[must_use]
    pub fn is_fetching(&self) -> bool {
        let (leaders, is_complete) = self.leaders();
        let is_member = self.membership.state.lock().assignment.is_some();
        is_member && is_complete && leaders.keys().all(|id| self.sessions.get(id).is_some_and(|it| it.is_healthy))
    }

    fn join(&mut self) -> Result<(), ShareError> {
        let mut state = self.membership.state.lock();
        state.error.take().map_or(Ok(()), Err)?;
        if state.topics.is_empty() {
            return Err(ShareError::NotSubscribed);
        }
        if self.heartbeat.as_ref().is_none_or(task::JoinHandle::is_finished) {
            self.heartbeat = Some(task::spawn(Arc::clone(&self.membership).run()));
        }
        Ok(())
    }

    fn accept_implicitly(&mut self) {
        if !self.config.accepts_implicitly {
            return;
        }
        let now = Instant::now();
        for locks in self.sessions.values_mut().flat_map(|session| session.locks.values_mut()) {
            for offset in locks.held_offsets() {
                if !locks.acknowledge(offset, Acknowledgement::Accept, now) {
                    self.failures.add(&locks.name, &[Run::single(offset, Acknowledgement::Accept)], &not_held());
                }
            }
        }
    }

    /// Applies the responses that have arrived, and starts all requests but fetches.
    fn step(&mut self) {
        let now = Instant::now();
        self.membership.state.lock().last_poll = Some(now);
        while let Some(Some(completion)) = self.in_flight.next().now_or_never() {
            self.on_completion(completion);
        }
        self.sessions.values_mut().flat_map(|session| session.locks.values_mut()).for_each(|locks| locks.expire(now));
        self.start_acknowledgements();
        self.refresh_metadata();
    }

    async fn run_while(&mut self, is_busy: fn(&Session) -> bool) {
        self.step();
        while self.sessions.values().any(is_busy) {
            self.wait(TICK).await;
            self.step();
        }
    }

    async fn wait(&mut self, limit: Duration) {
        tokio::select! {
            biased;
            Some(completion) = self.in_flight.next() => self.on_completion(completion),
            () = self.membership.changed.notified() => {}
            () = sleep(limit) => {}
        }
    }

    fn take_up_to(&mut self, max_records: usize) -> Vec<ShareRecord> {
        // Compressed records can be far larger than their fetch.
        let mut taken = Vec::new();
        let mut bytes = 0;
        let max_bytes = self.config.fetch_max_bytes.max(1) as usize;
        for session in self.sessions.values_mut() {
            for (&(topic_id, _), locks) in &mut session.locks {
                while taken.len() < max_records && bytes < max_bytes {
                    match locks.next_record() {
                        Ok(Some((record, delivery_count))) => {
                            bytes += payload_size(record.key.as_ref(), record.value.as_ref());
                            taken.push(ShareRecord { record, delivery_count, topic_id, session: session.serial });
                        }
                        Ok(None) => break,
                        Err(cause) => {
                            self.error =
                                Some(ShareError::BadData { partition: locks.name.clone(), cause: cause.into() })
                        }
                    }
                }
            }
        }
        taken
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        if let Some(heartbeat) = &self.heartbeat {
            heartbeat.abort();
        }
    }
}

impl std::ops::Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

fn not_held() -> ApiError {
    let message = "the lock has expired, the share session has ended, or the record was acknowledged before";
    ApiError { code: ErrorCode::InvalidRecordState, message: Some(message.to_owned()) }
}
