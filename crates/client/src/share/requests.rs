//! Which requests a share consumer sends, and when.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use vltava_host::{random, task};
use vltava_protocol::messages::ShareAcknowledgeRequest;
use vltava_protocol::share::{BATCH_OPTIMIZED, RECORD_LIMIT, only_committed};

use super::locks::Locks;
use super::responses::{Completion, Response};
use super::session::{Partitions, Session};
use super::{AcquireMode, ShareConsumer};
use crate::link::PendingResponse;
use crate::network::Purpose;
use crate::{ClientError, TopicPartition, wire_millis};

/// Of ShareFetch and ShareAcknowledge. Kafka has it from 4.2.
const VERSION: i16 = 2;

/// A broker whose response is this late may hang, and may have lost its partitions.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// The longest wait at one of several leaders that are asked in turn.
const MAX_TURN: Duration = Duration::from_millis(100);

/// A session that is not closed by then ends with its connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Schedule {
    pub wants_metadata: bool,
    pub is_metadata_in_flight: bool,
    /// By broker: when a fetch last failed.
    pub failed_at: BTreeMap<i32, Instant>,
    /// Fetches since the last one that had records.
    pub empty_fetches: usize,
    metadata_requested_at: Option<Instant>,
    last_asked: Option<i32>,
}

impl ShareConsumer {
    /// The assigned partitions by leader, and whether all have one.
    pub(super) fn leaders(&self) -> (BTreeMap<i32, Partitions>, bool) {
        let state = self.membership.state.lock();
        let topics: BTreeMap<_, _> = self.view.topics().map(|(name, topic)| (topic.id, name)).collect();
        let mut leaders = BTreeMap::<i32, Partitions>::new();
        let mut is_complete = true;
        for &(topic_id, index) in state.assignment.iter().flatten() {
            match topics.get(&topic_id).and_then(|name| Some((*name, self.view.leader(name, index)?))) {
                Some((name, leader)) if state.topics.iter().any(|topic| topic == name) => {
                    leaders.entry(leader).or_default().insert((topic_id, index), TopicPartition::new(name, index));
                }
                Some(_) => {}
                None => is_complete = false,
            }
        }
        (leaders, is_complete)
    }

    pub(super) fn refresh_metadata(&mut self) {
        let now = Instant::now();
        let schedule = &mut self.schedule;
        let is_overdue = self.sessions.values().any(|session| session.due_at.is_some_and(|due| due < now));
        let interval = if schedule.wants_metadata { self.config.retry_backoff } else { OVERDUE_AFTER / 2 };
        let is_early = schedule.metadata_requested_at.is_some_and(|at| now - at < interval);
        if !(schedule.wants_metadata || is_overdue) || is_early || schedule.is_metadata_in_flight {
            return;
        }
        (schedule.wants_metadata, schedule.is_metadata_in_flight) = (false, true);
        schedule.metadata_requested_at = Some(now);
        let network = self.network.clone();
        let topics = self.membership.state.lock().topics.clone();
        let creates = self.config.allow_auto_create_topics;
        network.ask_another();
        self.in_flight
            .push(Box::pin(async move { Completion::Metadata(network.metadata(Some(&topics), creates).await) }));
    }

    pub(super) fn start_acknowledgements(&mut self) {
        let idle = self.sessions.iter_mut().filter(|(_, session)| session.due_at.is_none());
        let requests: Vec<_> = idle.filter_map(|(id, session)| Some((*id, session.acknowledge_request()?))).collect();
        for (broker, request) in requests {
            let pending = self.submit_acknowledge(broker, request);
            self.track(broker, Duration::ZERO, async {
                Ok(Response::Acknowledge(pending?.receive_throttled(|response| response.throttle_time_ms).await?))
            });
        }
    }

    pub(super) fn start_fetches(&mut self, max_records: usize) {
        let now = Instant::now();
        let (mut leaders, is_complete) = self.leaders();
        self.schedule.wants_metadata |= !is_complete;
        self.end_unused_sessions(&leaders);
        let leader_count = leaders.len();
        self.schedule.failed_at.retain(|_, at| now - *at < self.config.retry_backoff);
        leaders.retain(|id, _| {
            !self.schedule.failed_at.contains_key(id) && self.sessions.get(id).is_none_or(|it| it.due_at.is_none())
        });
        let mut wait = self.config.fetch_max_wait;
        if self.config.acquire_mode == AcquireMode::RecordLimit {
            if self.sessions.values().any(|session| session.due_at.is_some_and(|due| now < due)) {
                return;
            }
            let next =
                leaders.keys().find(|id| Some(**id) > self.schedule.last_asked).or(leaders.keys().next()).copied();
            leaders.retain(|id, _| Some(*id) == next);
            if leader_count > 1 {
                // An idle leader must not delay the records of a busy one.
                wait = if self.schedule.empty_fetches < leader_count { Duration::ZERO } else { wait.min(MAX_TURN) };
            }
        }
        for (broker, partitions) in leaders {
            self.start_fetch(broker, &partitions, max_records, wait);
        }
    }

    /// Returns once the brokers have released this member's records.
    pub(super) async fn close_sessions(&mut self) {
        let mut responses = Vec::new();
        for (broker, session) in std::mem::take(&mut self.sessions) {
            if session.due_at.is_some() && session.locks.values().all(Locks::is_empty) {
                // The waiting fetch would lock records, even those that this member has just released.
                self.network.disconnect(broker, Purpose::Fetch);
            } else if let Ok(pending) = self.submit_acknowledge(broker, Session::close_request()) {
                responses.push(pending.receive());
            }
        }
        let _ = timeout(CLOSE_TIMEOUT, join_all(responses)).await;
    }

    fn end_unused_sessions(&mut self, leaders: &BTreeMap<i32, Partitions>) {
        self.sessions.retain(|broker, session| {
            let is_used = leaders.contains_key(broker)
                || session.due_at.is_some()
                || !session.locks.values().all(Locks::is_empty);
            if !is_used {
                self.network.disconnect(*broker, Purpose::Fetch);
            }
            is_used
        });
    }

    fn start_fetch(&mut self, broker: i32, partitions: &Partitions, max_records: usize, wait: Duration) {
        let session = self.sessions.entry(broker).or_insert_with(|| Session::new(random::u64()));
        let mut request = session.fetch_request(partitions);
        let config = &self.config;
        request.group_id = Some(config.group_id.as_str().into());
        request.member_id = Some(self.membership.member_id.as_str().into());
        request.max_wait_ms = wire_millis(wait);
        (request.min_bytes, request.max_bytes) = (config.fetch_min_bytes, config.fetch_max_bytes);
        request.max_records = max_records.try_into().unwrap_or(i32::MAX);
        request.batch_size = request.max_records;
        request.share_acquire_mode = match config.acquire_mode {
            AcquireMode::BatchOptimized => BATCH_OPTIMIZED,
            AcquireMode::RecordLimit => RECORD_LIMIT,
        };
        if config.wants_only_committed {
            request.unknown_tagged_fields = only_committed();
        }
        let pending = self.network.submit(broker, Purpose::Fetch, VERSION, &request, config.connection.timeout + wait);
        self.schedule.last_asked = Some(broker);
        self.schedule.empty_fetches += 1;
        self.track(broker, wait, async {
            Ok(Response::Fetch(pending?.receive_throttled(|response| response.throttle_time_ms).await?))
        });
    }

    fn submit_acknowledge(
        &self,
        broker: i32,
        mut request: ShareAcknowledgeRequest,
    ) -> Result<PendingResponse<ShareAcknowledgeRequest>, ClientError> {
        request.group_id = Some(self.config.group_id.as_str().into());
        request.member_id = Some(self.membership.member_id.as_str().into());
        self.network.submit(broker, Purpose::Fetch, VERSION, &request, self.config.connection.timeout)
    }

    /// A task notes when the response arrives, because its locks run while the application does not poll.
    fn track(
        &mut self,
        broker: i32,
        wait: Duration,
        response: impl Future<Output = Result<Response, ClientError>> + Send + 'static,
    ) {
        let session = self.sessions.get_mut(&broker).expect("the request is from a session");
        session.due_at = Some(Instant::now() + wait + OVERDUE_AFTER);
        let received = task::spawn(async { (response.await, Instant::now()) });
        self.in_flight.push(Box::pin(async move {
            let (response, received_at) = received.await.unwrap_or_else(|_| (Err(ClientError::Closed), Instant::now()));
            Completion::Session { broker, response, received_at }
        }));
    }
}
