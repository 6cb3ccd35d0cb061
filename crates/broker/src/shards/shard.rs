//! Runs one coordinator as a task, for one partition that this broker leads.
//!
//! The task owns the coordinator, so decisions are serialized without a lock. It first loads the state from the log.
//! For each request it then appends and replays the decided records, and responds once the high watermark has passed
//! them, so a failover cannot undo a response. The task ends with its leader epoch, and pending requests fail with
//! NOT_COORDINATOR.
//!
//! The task shares its thread with heartbeats and appends, so every loop in it is bounded by a [`Slice`].

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Duration, Instant};
use vltava_coordinator::{Coordinator, Decision, LogRecord, Now, Outcome, Reply, Token};
use vltava_host::work::{self, WorkTime};
use vltava_host::{events, task};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, mutation};

use super::log::{CoordinatorLog, LoadError, Marker, Transaction, replay, replay_batches, to_batches};
use super::slice::{Pace, Slice, is_large_request};

/// The capacity of the request queue. A full queue blocks the client connections that send to it.
const QUEUE_LENGTH: usize = 256;

/// The most requests to handle before timers run. Requests run first, so that heartbeats queued during a process pause
/// extend their sessions before those sessions expire.
const MAX_REQUESTS_BEFORE_TIMERS: usize = QUEUE_LENGTH;

/// The most decisions that may wait for the high watermark. At this limit the shard takes no requests.
const MAX_UNCOMMITTED: usize = 10_000;

/// From this many offsets in the log, the state may be too large to activate or free on a thread that other tasks need.
const LARGE_LOG_OFFSETS: i64 = 50_000;

/// How long to wait before a load is tried again.
const LOAD_RETRY: Duration = Duration::from_millis(500);
const SERVING_RETRY: Duration = Duration::from_millis(20);

/// The settings of a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardOptions {
    /// `offsets.commit.timeout.ms`
    pub commit_timeout: Duration,
    /// `offsets.load.buffer.size`
    pub load_buffer_bytes: usize,
}

/// A message to the shard's task. `Ask` expects a response, and `Tell` does not.
pub(crate) enum Request<C: Coordinator> {
    Ask {
        event: Box<dyn FnOnce(Token) -> C::Event + Send>,
        answer: oneshot::Sender<Outcome<C::Response>>,
        /// Whether to respond even if another broker may have become the coordinator.
        even_if_replaced: bool,
        transaction: Option<Transaction>,
        is_large: bool,
        /// That of a client with a `request_percentage` quota.
        work_time: Option<WorkTime>,
    },
    Tell(C::Event),
    WriteMarker(Marker, oneshot::Sender<Outcome<()>>),
    Expire(oneshot::Sender<Outcome<()>>),
}

impl<C: Coordinator> Request<C> {
    const fn is_large(&self) -> bool {
        matches!(self, Self::Ask { is_large: true, .. })
    }

    fn work_time(&self) -> Option<WorkTime> {
        if let Self::Ask { work_time, .. } = self { work_time.clone() } else { None }
    }
}

/// Owns a running shard. Dropping it stops the shard.
pub(crate) struct Shard<C: Coordinator> {
    pub leader_epoch: LeaderEpoch,
    requests: mpsc::Sender<Request<C>>,
    is_loaded: Arc<AtomicBool>,
    _stop: watch::Sender<()>,
}

/// Sends requests to a shard without keeping it alive.
pub(crate) struct ShardHandle<C: Coordinator> {
    requests: mpsc::Sender<Request<C>>,
    is_loaded: Arc<AtomicBool>,
}

impl<C: Coordinator> Shard<C> {
    /// Starts loading, and serves when that is done.
    pub fn start<L: CoordinatorLog>(
        coordinator: C,
        log: Arc<L>,
        leader_epoch: LeaderEpoch,
        options: ShardOptions,
    ) -> Self {
        let (requests, incoming) = mpsc::channel(QUEUE_LENGTH);
        let (stop, stopped) = watch::channel(());
        let is_loaded = Arc::new(AtomicBool::new(false));
        task::spawn(run(coordinator, log, leader_epoch, options, incoming, stopped, Arc::clone(&is_loaded)));
        Self { leader_epoch, requests, is_loaded, _stop: stop }
    }

    /// Whether the shard's task has ended, as it does when it sees a newer leader epoch before the image shows it.
    pub fn has_ended(&self) -> bool {
        self.requests.is_closed()
    }

    pub fn handle(&self) -> ShardHandle<C> {
        ShardHandle { requests: self.requests.clone(), is_loaded: Arc::clone(&self.is_loaded) }
    }
}

impl<C: Coordinator> Clone for ShardHandle<C> {
    fn clone(&self) -> Self {
        Self { requests: self.requests.clone(), is_loaded: Arc::clone(&self.is_loaded) }
    }
}

impl<C: Coordinator> ShardHandle<C> {
    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Sends an event to the coordinator and waits for the response. Fails with NOT_COORDINATOR while the broker has no
    /// lease, because another broker may have become the coordinator and committed newer state.
    pub async fn ask(self, event: impl FnOnce(Token) -> C::Event + Send + 'static) -> Outcome<C::Response> {
        self.put(Box::new(event), false, None).await
    }

    /// As [`ShardHandle::ask`], but also served without a lease. For requests where a stale response is harmless, and
    /// which should keep working if no other broker has taken over.
    pub async fn ask_even_if_replaced(
        self,
        event: impl FnOnce(Token) -> C::Event + Send + 'static,
    ) -> Outcome<C::Response> {
        self.put(Box::new(event), true, None).await
    }

    /// As [`ShardHandle::ask`], but the decision's records are written in a producer's transaction.
    pub async fn ask_in_transaction(
        self,
        transaction: Transaction,
        event: impl FnOnce(Token) -> C::Event + Send + 'static,
    ) -> Outcome<C::Response> {
        self.put(Box::new(event), false, Some(transaction)).await
    }

    /// Appends and replays a marker, and waits until it is committed. Fails with a partition's error codes.
    pub async fn write_marker(self, marker: Marker) -> Outcome<()> {
        let (answer, answered) = oneshot::channel();
        if !self.is_loaded.load(Ordering::Acquire)
            || self.requests.send(Request::WriteMarker(marker, answer)).await.is_err()
        {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        answered.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
    }

    /// Deletes the state that has expired, and waits until that is committed.
    pub async fn expire(self) -> Outcome<()> {
        let (answer, answered) = oneshot::channel();
        // A shard that has ended drops the request.
        let _ = self.requests.send(Request::Expire(answer)).await;
        answered.await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Completes when the shard has ended.
    pub async fn closed(&self) {
        self.requests.closed().await;
    }

    async fn put(
        self,
        event: Box<dyn FnOnce(Token) -> C::Event + Send>,
        even_if_replaced: bool,
        transaction: Option<Transaction>,
    ) -> Outcome<C::Response> {
        if !self.is_loaded() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let (answer, answered) = oneshot::channel();
        let is_large = is_large_request();
        let work_time = WorkTime::current();
        let request = Request::Ask { event, answer, even_if_replaced, transaction, is_large, work_time };
        if self.requests.send(request).await.is_err() {
            return Err(ErrorCode::NotCoordinator);
        }
        // A shard that ends drops its pending requests.
        answered.await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Sends an event that has no response. The coordinator handles it after loading.
    pub async fn tell(self, event: C::Event) {
        // A shard that has ended does not need the event.
        let _ = self.requests.send(Request::Tell(event)).await;
    }
}

async fn run<C: Coordinator, L: CoordinatorLog>(
    coordinator: C,
    log: Arc<L>,
    leader_epoch: LeaderEpoch,
    options: ShardOptions,
    requests: mpsc::Receiver<Request<C>>,
    mut stopped: watch::Receiver<()>,
    is_loaded: Arc<AtomicBool>,
) {
    let changed = Arc::new(Notify::new());
    let _subscription = log.subscribe(&changed);
    let mut running = Running {
        coordinator,
        log,
        leader_epoch,
        options,
        started: Instant::now(),
        waiting: BTreeMap::new(),
        next_token: 0,
        uncommitted: BTreeMap::new(),
        next_sequence: 0,
        timeouts: VecDeque::new(),
        last_written: BTreeMap::new(),
        last_marker: None,
        taken: 0,
        has_expired_waits: false,
        expiry: None,
    };
    let serve = async {
        if running.load(&changed).await.is_continue() {
            is_loaded.store(true, Ordering::Release);
            running.serve(requests, &changed).await;
        }
    };
    tokio::select! {
        biased;
        // Nothing is ever sent: the channel closes when the handle is dropped.
        _ = stopped.changed() => {}
        () = serve => {}
    }
    hand_over_if_large(&*Arc::clone(&running.log), || running.unload());
}

/// A decision that waits for the high watermark.
struct Uncommitted<C: Coordinator> {
    /// The key under which the decision wrote records, if it wrote any.
    key: Option<String>,
    waiter: Option<Waiter<C>>,
}

enum Waiter<C: Coordinator> {
    Decision(C::Completion),
    Answer(oneshot::Sender<Outcome<()>>),
}

struct Running<C: Coordinator, L: CoordinatorLog> {
    coordinator: C,
    log: Arc<L>,
    leader_epoch: LeaderEpoch,
    options: ShardOptions,
    started: Instant,
    waiting: BTreeMap<Token, oneshot::Sender<Outcome<C::Response>>>,
    next_token: u64,
    /// By the last offset that must be committed, then in the order of the decisions.
    uncommitted: BTreeMap<(Offset, u64), Uncommitted<C>>,
    next_sequence: u64,
    /// The deadlines of uncommitted decisions, earliest first. May include decisions that have completed.
    timeouts: VecDeque<(Instant, (Offset, u64))>,
    /// The last uncommitted offset that was written under a key.
    last_written: BTreeMap<String, Offset>,
    /// The offset of the last transaction marker, which counts as a write to every key.
    last_marker: Option<Offset>,
    /// The number of requests handled since the timers last ran.
    taken: usize,
    /// The last slice ended before all expired waits were failed.
    has_expired_waits: bool,
    /// Waits for the search for expired state.
    expiry: Option<oneshot::Sender<Outcome<()>>>,
}

impl<C: Coordinator, L: CoordinatorLog> Running<C, L> {
    /// Replays the whole log. Returns `Break` if leadership ends first.
    ///
    /// A new leader's high watermark may lag behind what the previous leader committed, so this first waits until it
    /// reaches the log end. Every record is then committed and cannot be truncated. Only this shard appends in its
    /// epoch, so no record can be missed.
    async fn load(&mut self, changed: &Arc<Notify>) -> ControlFlow<()> {
        loop {
            let mut pause = LOAD_RETRY;
            match self.leadership() {
                // The image names this broker as leader, but the partition has not taken the role yet.
                None => {}
                Some(ControlFlow::Break(())) => return ControlFlow::Break(()),
                // Regaining the lease sends no notification and usually takes milliseconds, so poll.
                Some(ControlFlow::Continue(())) if !self.log.is_serving() => pause = SERVING_RETRY,
                Some(ControlFlow::Continue(())) if self.log.high_watermark() >= self.log.log_end_offset() => break,
                Some(ControlFlow::Continue(())) => {}
            }
            // The timeout covers a missed notification, in particular the start of leadership.
            let _ = tokio::time::timeout(pause, changed.notified()).await;
        }
        let began = Instant::now();
        let mut next_offset = self.log.log_start_offset();
        let end = self.log.high_watermark();
        while next_offset < end {
            let log = Arc::clone(&self.log);
            let max_bytes = self.options.load_buffer_bytes;
            let read = task::blocking(move || log.read(next_offset, max_bytes)).await;
            let replayed = match read {
                Ok(batches) if batches.is_empty() => Ok(end),
                Ok(batches) => replay_batches(&mut self.coordinator, &batches, next_offset).await,
                Err(error) => Err(LoadError::Log(error)),
            };
            match replayed {
                Ok(offset) => next_offset = offset,
                Err(error) => {
                    if self.leadership() == Some(ControlFlow::Break(())) {
                        return ControlFlow::Break(());
                    }
                    let partition = self.log.name();
                    tracing::error!(
                        name: "every-second",
                        partition, %next_offset, "cannot load a coordinator's state; retrying: {error}"
                    );
                    tokio::time::sleep(LOAD_RETRY).await;
                    // The unreadable records may have been deleted.
                    next_offset = next_offset.max(self.log.log_start_offset());
                }
            }
        }
        let now = self.now();
        let decision = hand_over_if_large(&*self.log, || self.coordinator.loaded(now));
        self.execute(decision);
        let partition = self.log.name();
        let leader_epoch = self.leader_epoch;
        if end > self.log.log_start_offset() {
            tracing::info!(partition, %leader_epoch, %end, took = ?began.elapsed(), "loaded a coordinator");
        } else {
            tracing::debug!(partition, %leader_epoch, "loaded a coordinator from an empty log");
        }
        ControlFlow::Continue(())
    }

    async fn serve(&mut self, mut requests: mpsc::Receiver<Request<C>>, changed: &Arc<Notify>) {
        let mut pace = Pace::default();
        let mut received = None;
        loop {
            if self.leadership() != Some(ControlFlow::Continue(())) {
                return;
            }
            if received.as_ref().is_some_and(Request::is_large) {
                pace.expect_large_request();
            }
            let is_idle = pace.run(|| self.work(&mut received, &mut requests));
            // Waiting below does not yield if something is ready at once.
            if !is_idle || pace.is_yield_due() {
                pace.yield_now().await;
                continue;
            }
            let has_capacity = self.has_capacity();
            let deadline = self.next_deadline();
            tokio::select! {
                biased;
                () = changed.notified() => {}
                request = requests.recv(), if has_capacity => match request {
                    Some(request) => received = Some(request),
                    None => return,
                },
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Does a slice of each kind of work, most urgent first. Returns whether nothing is left.
    fn work(&mut self, received: &mut Option<Request<C>>, requests: &mut mpsc::Receiver<Request<C>>) -> bool {
        if !self.complete_committed() || !self.expire_waits() {
            return false;
        }
        let is_drained = self.take_requests(received, requests);
        // Respond to committed decisions before taking more requests.
        let is_answered = self.taken == 0 || self.complete_committed();
        if !is_drained && self.taken < MAX_REQUESTS_BEFORE_TIMERS {
            return false;
        }
        self.taken = 0;
        self.expire_timers() && is_drained && is_answered
    }

    /// Handles queued requests for one slice. Returns whether the queue is empty or [`MAX_UNCOMMITTED`] is reached.
    ///
    /// A request that does not fit the slice stays in `received`. So does a large request, so that the next iteration
    /// can run it off the async worker.
    fn take_requests(&mut self, received: &mut Option<Request<C>>, requests: &mut mpsc::Receiver<Request<C>>) -> bool {
        let mut slice = Slice::begin();
        let is_large_expected = received.as_ref().is_some_and(Request::is_large);
        while let Some(request) = received.take().or_else(|| self.has_capacity().then(|| requests.try_recv().ok())?) {
            if !slice.admit() || (request.is_large() && !is_large_expected) {
                *received = Some(request);
                return false;
            }
            let work_time = request.work_time();
            work::count(work_time.as_ref(), || self.take(request));
            self.taken += 1;
        }
        true
    }

    /// Returns whether no timer is due any more.
    fn expire_timers(&mut self) -> bool {
        self.coordinator.set_deletion_time(self.log.deletion_time());
        let mut slice = Slice::begin();
        while slice.admit() {
            let Some(decision) = self.coordinator.expire(self.now()) else {
                if let Some(answer) = self.expiry.take_if(|_| !self.coordinator.is_expiring()) {
                    match self.uncommitted.last_key_value() {
                        Some((&(offset, _), _)) => self.wait_for_commit(offset, None, Some(Waiter::Answer(answer))),
                        None => self.finish(Some(Waiter::Answer(answer)), Ok(())),
                    }
                }
                return true;
            };
            self.execute(decision);
        }
        false
    }

    fn has_capacity(&self) -> bool {
        self.uncommitted.len() < MAX_UNCOMMITTED
    }

    /// `Continue` while the partition leads in this shard's epoch, `Break` if it leads in a later one, and else `None`.
    fn leadership(&self) -> Option<ControlFlow<()>> {
        match self.log.leader_epoch() {
            Some(epoch) if epoch == self.leader_epoch => Some(ControlFlow::Continue(())),
            Some(epoch) if epoch > self.leader_epoch => Some(ControlFlow::Break(())),
            Some(_) | None => None,
        }
    }

    fn take(&mut self, request: Request<C>) {
        let (event, transaction) = match request {
            Request::Tell(event) => (event, None),
            Request::WriteMarker(marker, answer) => return self.write_marker(marker, answer),
            Request::Expire(answer) => {
                self.expiry = Some(answer);
                return self.coordinator.begin_expiry(self.now());
            }
            Request::Ask { answer, even_if_replaced: false, .. } if !self.log.is_serving() => {
                // The requester may have disconnected.
                let _ = answer.send(Err(ErrorCode::NotCoordinator));
                return;
            }
            Request::Ask { event, answer, transaction, .. } => {
                let token = Token(self.next_token);
                self.next_token += 1;
                self.waiting.insert(token, answer);
                (event(token), transaction)
            }
        };
        let decision = self.coordinator.handle(event, self.now());
        self.execute_in(transaction, decision);
    }

    fn write_marker(&mut self, marker: Marker, answer: oneshot::Sender<Outcome<()>>) {
        let waiter = Some(Waiter::Answer(answer));
        match (marker.append)(self.leader_epoch) {
            Ok(offset) => {
                self.coordinator.replay_marker(marker.producer_id, marker.committed);
                self.last_marker = Some(offset);
                self.wait_for_commit(offset, None, waiter);
            }
            Err(error) => self.finish(waiter, Err(error)),
        }
    }

    /// Executes a decision, and the decisions that its completion produces.
    fn execute(&mut self, decision: Decision<C>) {
        self.execute_in(None, decision);
    }

    /// Only the records of `decision` itself belong to the transaction.
    fn execute_in(&mut self, mut transaction: Option<Transaction>, decision: Decision<C>) {
        let mut work = VecDeque::from([decision]);
        while let Some(Decision { records, replies, completion, key }) = work.pop_front() {
            let transaction = transaction.take();
            self.send(replies);
            if records.is_empty() && completion.is_none() {
                continue;
            }
            let wait_for = if records.is_empty() {
                Ok(self.last_uncommitted(key.as_deref()))
            } else {
                self.append(&records, transaction).map(Some)
            };
            let result = match wait_for {
                Ok(Some(last_offset)) => {
                    let has_written = !records.is_empty();
                    self.wait_for_commit(last_offset, key.filter(|_| has_written), completion.map(Waiter::Decision));
                    continue;
                }
                Ok(None) => Ok(()),
                Err(error) => {
                    let partition = self.log.name();
                    let count = records.len();
                    tracing::warn!(name: "every-30-seconds", partition, %error, count, "cannot append a coordinator's records");
                    Err(error)
                }
            };
            work.extend(completion.map(|completion| self.coordinator.complete(completion, result, self.now())));
        }
        self.coordinator.take_events().into_iter().for_each(events::emit);
    }

    /// Appends and replays, and returns the last offset.
    fn append(&mut self, records: &[LogRecord], transaction: Option<Transaction>) -> Result<Offset, ErrorCode> {
        let mut last_offset = Offset(-1);
        for (batch, records) in to_batches(records, transaction, self.log.now()) {
            last_offset = self.log.append(&batch, self.leader_epoch)?;
            for record in records {
                replay(&mut self.coordinator, transaction.map(|transaction| transaction.producer_id), record)
                    .expect("a coordinator can replay its own records");
            }
        }
        Ok(last_offset)
    }

    /// The last offset written under this key, if it is not committed yet.
    fn last_uncommitted(&self, key: Option<&str>) -> Option<Offset> {
        let last_offset = self.last_written.get(key?).copied().max(self.last_marker)?;
        (last_offset >= self.log.high_watermark()).then_some(last_offset)
    }

    fn wait_for_commit(&mut self, last_offset: Offset, key: Option<String>, waiter: Option<Waiter<C>>) {
        if let Some(key) = &key {
            self.last_written.insert(key.clone(), last_offset);
        }
        let id = (last_offset, self.next_sequence);
        self.next_sequence += 1;
        self.uncommitted.insert(id, Uncommitted { key, waiter });
        self.timeouts.push_back((Instant::now() + self.options.commit_timeout, id));
    }

    /// Completes the decisions that the high watermark has passed. Returns `false` if the slice ran out first.
    fn complete_committed(&mut self) -> bool {
        let high_watermark = self.log.high_watermark();
        // Check leadership after reading the high watermark: that of a later epoch does not prove our records
        // committed.
        if self.leadership() != Some(ControlFlow::Continue(())) {
            return true;
        }
        let mut slice = Slice::begin();
        while let Some(entry) = self.uncommitted.first_entry() {
            let (last_offset, _) = *entry.key();
            if last_offset >= high_watermark && !mutation::is_off("replicated-offset-commit") {
                break;
            }
            if !slice.admit() {
                return false;
            }
            let Uncommitted { key, waiter } = entry.remove();
            if let Some(key) = key
                && self.last_written.get(&key) == Some(&last_offset)
            {
                self.last_written.remove(&key);
            }
            self.finish(waiter, Ok(()));
        }
        while self.timeouts.front().is_some_and(|(_, id)| !self.uncommitted.contains_key(id)) {
            self.timeouts.pop_front();
        }
        if self.uncommitted.is_empty() {
            // The remaining entries belong to decisions that timed out.
            self.last_written.retain(|_, last_offset| *last_offset >= high_watermark);
        }
        true
    }

    /// Fails the decisions that have waited too long with REQUEST_TIMED_OUT. Their records are in the log and may still
    /// commit, so the client retries. Without a lease, all waits fail at once. Returns `false` if the slice ran out
    /// first.
    fn expire_waits(&mut self) -> bool {
        // A completion may start a new wait. Expiring new waits before the earlier ones are done would loop forever.
        if !std::mem::take(&mut self.has_expired_waits) && !self.log.is_serving() {
            let now = Instant::now();
            self.timeouts.iter_mut().for_each(|(deadline, _)| *deadline = now);
        }
        let mut slice = Slice::begin();
        while let Some((deadline, id)) = self.timeouts.front().copied() {
            if deadline > Instant::now() {
                break;
            }
            if !slice.admit() {
                self.has_expired_waits = true;
                return false;
            }
            self.timeouts.pop_front();
            let uncommitted = self.uncommitted.remove(&id);
            self.finish(uncommitted.and_then(|uncommitted| uncommitted.waiter), Err(ErrorCode::RequestTimedOut));
        }
        true
    }

    fn finish(&mut self, waiter: Option<Waiter<C>>, result: Result<(), ErrorCode>) {
        match waiter {
            Some(Waiter::Decision(completion)) => {
                let decision = self.coordinator.complete(completion, result, self.now());
                self.execute(decision);
            }
            Some(Waiter::Answer(answer)) => {
                // The transaction coordinator may have stopped waiting.
                let _ = answer.send(result);
            }
            None => {}
        }
    }

    fn send(&mut self, replies: Vec<Reply<C::Response>>) {
        for Reply { token, outcome } in replies {
            if let Some(answer) = self.waiting.remove(&token) {
                // The client may have disconnected.
                let _ = answer.send(outcome);
            }
        }
    }

    fn unload(mut self) {
        let replies = self.coordinator.unload();
        self.send(replies);
        // Dropping the senders fails the requests that still wait for a commit with NOT_COORDINATOR.
        tracing::debug!(partition = self.log.name(), leader_epoch = %self.leader_epoch, "unloaded a coordinator");
    }

    fn now(&self) -> Now {
        let monotonic = self.started.elapsed().as_millis();
        Now {
            monotonic_ms: u64::try_from(monotonic).expect("the uptime in milliseconds fits in a u64"),
            wall_clock: self.log.now(),
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let timer = self.coordinator.next_deadline_ms().map(|ms| self.started + Duration::from_millis(ms));
        let wait = self.timeouts.front().map(|(deadline, _)| *deadline);
        timer.into_iter().chain(wait).min()
    }
}

/// Runs a step that visits the whole state and cannot be divided.
fn hand_over_if_large<T>(log: &impl CoordinatorLog, step: impl FnOnce() -> T) -> T {
    let is_large = log.log_end_offset().value() - log.log_start_offset().value() >= LARGE_LOG_OFFSETS;
    if is_large { task::block_in_place(step) } else { step() }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
