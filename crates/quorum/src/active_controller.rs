//! The active controller: decides while this node leads, and only on what it has applied.
//!
//! One entry at a time: whatever has queued up is decided, request after request, on a scratch copy of the image, and
//! proposed as one entry. The answers wait until it is committed and applied, but for those that rest on nothing in it. So
//! every decision is made on an image that contains all before it, and the scratch copy never outlives an entry that failed.
//!
//! A new leader first commits a `NoOp` of its own term. Once that is applied, so is everything that any earlier leader
//! has committed (trap 14). Entries are void in any other term than the one they were decided in.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{LinearizerOption, ServerState};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use vltava_host::{random, task};
use vltava_metadata::controller::{Controller, ControllerRequest, ControllerResponse, unclean_elections};
use vltava_metadata::{ClusterImage, MetadataRecord, codec};
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, TopicId};

use crate::features::{self, PendingUpdate};
use crate::identity::Identity;
use crate::membership;
use crate::metrics;
use crate::probe::is_gone;
use crate::standing::Standing;
use crate::types::{Applied, Raft, RecordSet, term_of};

/// Requests that wait to be decided.
pub(crate) const MAX_QUEUED_REQUESTS: usize = 1024;

/// Requests that are decided into one entry.
const MAX_BATCH: usize = 256;

/// No further request is decided into an entry whose records take so many bytes: it has to fit into a message to a follower.
const MAX_ENTRY_BYTES: usize = 1024 * 1024;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a broker whose session was reset is probed. After that, only the expiry of its session tells.
const PROBE_PATIENCE: Duration = Duration::from_secs(2);

/// A request, and where its answer goes: `None` means that this node is not the active controller, or ceased to be.
pub(crate) struct Request {
    pub request: ControllerRequest,
    pub reply: oneshot::Sender<Option<ControllerResponse>>,
}

/// Work for the controller other than a [`Request`].
#[derive(Debug)]
pub(crate) enum Event {
    /// The session of a node was reset: its process may have died.
    SessionReset(BrokerId),
    /// The process that registered under this epoch is gone.
    BrokerDown(BrokerId, BrokerEpoch),
    /// The nodes have reported their supported ranges for an update.
    UpdateFeatures(PendingUpdate),
}

/// When a leader of the quorum last reached this node, or a voter that has answered this node's candidacy. Every majority
/// that has acknowledged a leader shares a voter with the majority that elects the next: so the next knows for how long
/// the one before it can have gone on, also if it was cut off from this node long before.
pub(crate) struct LeaderContact(Mutex<(Option<u64>, Instant)>);

impl Default for LeaderContact {
    /// What was before the start of this process is forgotten: it may have been a moment ago.
    fn default() -> Self {
        Self(Mutex::new((None, Instant::now())))
    }
}

impl LeaderContact {
    pub fn heard_from(&self, leader_id: u64) {
        self.learn(Some(leader_id), Duration::ZERO);
    }

    /// A leader was last heard of so long ago, by this node or by a voter.
    pub fn learn(&self, leader_id: Option<u64>, silence: Duration) {
        let now = Instant::now();
        let heard_at = now.checked_sub(silence).unwrap_or(now);
        let mut last = self.0.lock();
        if heard_at >= last.1 {
            *last = (leader_id.or(last.0), heard_at);
        }
    }

    /// The last leader, and for how long it has been silent at least.
    pub fn silence(&self) -> (Option<u64>, Duration) {
        let (leader_id, heard_at) = *self.0.lock();
        (leader_id, heard_at.elapsed())
    }
}

pub(crate) struct ActiveController {
    pub identity: Arc<Identity>,
    pub leader_contact: Arc<LeaderContact>,
    pub raft: Raft,
    pub standing: watch::Receiver<Standing>,
    pub controller: Controller,
    pub images: watch::Receiver<Arc<ClusterImage>>,
    pub requests: mpsc::Receiver<Request>,
    pub events: mpsc::Receiver<Event>,
    /// For the probes that this starts.
    pub event_sender: mpsc::Sender<Event>,
    /// How long a leader that no majority has acknowledged may still answer. Shorter than the lease that followers
    /// give it, so that it has stopped before another can be elected, whatever their clocks do.
    pub lease: Duration,
    pub started_at: Instant,
}

/// How long a leader waits that Raft does not let write at the moment.
const REFUSED_PAUSE: Duration = Duration::from_millis(5);

/// What became of an entry.
enum Written {
    Applied,
    /// It was not appended, and will not be.
    Refused,
}

/// What the active controller does next.
enum Turn {
    Event(Event),
    Tick,
    /// Those in the batch.
    Requests,
}

/// Why this node decides nothing any more.
enum Ended {
    /// It does not lead, or not in the same term.
    Deposed,
    /// Raft has stopped for good.
    Stopped,
}

impl ActiveController {
    pub async fn run(mut self) {
        loop {
            let Some(term) = self.wait_until_elected().await else {
                return;
            };
            tracing::info!(term, "this node is the active controller");
            let ended = self.lead(term).await;
            tracing::info!(term, "this node is no longer the active controller");
            if matches!(ended, Ended::Stopped) {
                return;
            }
        }
    }

    /// Refuses requests until this node leads. `None` once Raft has stopped.
    async fn wait_until_elected(&mut self) -> Option<u64> {
        let mut standing = self.standing.clone();
        loop {
            let current = metrics::standing(&self.raft);
            if current.state == ServerState::Leader {
                return Some(current.term);
            }
            tokio::select! {
                biased;
                changed = standing.changed() => changed.ok()?,
                request = self.requests.recv() => refuse(request?),
                event = self.events.recv() => {
                    event?;
                }
            }
        }
    }

    async fn lead(&mut self, term: u64) -> Ended {
        // Formed in an entry of its own: until the NoOp is applied, the image may not tell of a cluster that exists.
        let mut image = match self.propose(term, vec![MetadataRecord::NoOp]).await {
            Ok(image) => image,
            Err(ended) => return ended,
        };
        let mut formation = self.controller.form_cluster(&image, &self.identity.cluster_id());
        if !formation.is_empty() {
            features::retain_supported(&self.identity, &mut formation).await;
            image = match self.propose(term, formation).await {
                Ok(image) => image,
                Err(ended) => return ended,
            };
        }
        for broker_id in self.controller.on_elected(&image, self.now_ms()) {
            self.probe(&image, broker_id);
        }
        if let (Some(leader_id), silence) = self.leader_contact.silence()
            && leader_id != self.identity.node_id
            && let Ok(predecessor) = i32::try_from(leader_id)
        {
            // It may have answered its own broker for another lease, which went on serving then: its session begins
            // with that, so that the broker has stopped before it is fenced (trap 15).
            let silence = silence.saturating_sub(self.lease);
            let silent_ms = i64::try_from(silence.as_millis()).unwrap_or(i64::MAX);
            self.controller.on_predecessor_silent(BrokerId(predecessor), silent_ms);
        }
        let mut ticks = ticks();
        let mut standing = self.standing.clone();
        let mut batch = Vec::new();
        let mut are_requests_next = false;
        loop {
            if !self.leads(term) {
                return Ended::Deposed;
            }
            image = self.images.borrow().clone();
            let turn = tokio::select! {
                biased;
                changed = standing.changed() => {
                    if changed.is_err() {
                        return Ended::Stopped;
                    }
                    continue;
                }
                turn = next_turn(are_requests_next, &mut self.events, &mut ticks, &mut self.requests, &mut batch) => turn,
            };
            are_requests_next = !matches!(turn, Some(Turn::Requests));
            let outcome = match turn {
                None => return Ended::Stopped,
                Some(Turn::Event(event)) => self.on_event(term, &image, event).await,
                Some(Turn::Tick) => {
                    let now_ms = self.now_ms();
                    self.hear(&mut batch, now_ms);
                    let mut records = self.controller.tick(&image, now_ms);
                    records.extend(membership::voters_to_record(&self.identity, &image));
                    self.propose_if_any(term, records).await
                }
                Some(Turn::Requests) => self.decide(term, &image, &mut batch).await,
            };
            if let Err(ended) = outcome {
                return ended;
            }
        }
    }

    /// Takes in what has come while an entry was written, so that nobody counts as silent whose heartbeat is here.
    fn hear(&mut self, batch: &mut Vec<Request>, now_ms: i64) {
        while batch.len() < MAX_QUEUED_REQUESTS
            && let Ok(request) = self.requests.try_recv()
        {
            batch.push(request);
        }
        for waiting in batch {
            if let ControllerRequest::Heartbeat(heartbeat) = &waiting.request {
                self.controller.on_heartbeat_waiting(heartbeat, now_ms);
            }
        }
    }

    /// Decides a batch of requests as one entry, or as many of them as it can hold. Heartbeats go first: most change nothing, and
    /// need not wait for an entry that may take as long as a session.
    async fn decide(&mut self, term: u64, image: &ClusterImage, batch: &mut Vec<Request>) -> Result<(), Ended> {
        let now_ms = self.now_ms();
        batch.sort_by_key(|waiting| !matches!(waiting.request, ControllerRequest::Heartbeat(_)));
        let mut scratch = image.clone();
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut answers = Vec::with_capacity(batch.len());
        // So many of the answers rest on nothing but what is committed.
        let mut settled = 0;
        let mut waiting = std::mem::take(batch).into_iter();
        while bytes < MAX_ENTRY_BYTES
            && let Some(Request { mut request, reply }) = waiting.next()
        {
            if reply.is_closed() {
                // Whoever asked has given up, and will not learn what happened.
                continue;
            }
            draw_topic_ids(&mut request);
            if matches!(request, ControllerRequest::ChangeVoter(_)) {
                self.controller.observe_quorum(membership::observe(&self.identity, &self.raft));
            }
            let decision = self.controller.handle(&scratch, &request, now_ms);
            scratch.replay_all(&decision.records);
            if let Some(broker_id) = duplicate(&request, &decision.response) {
                self.probe(image, broker_id);
            }
            bytes += codec::encode_records(&decision.records).len();
            records.extend(decision.records);
            answers.push((reply, decision.response));
            if records.is_empty() {
                settled = answers.len();
            }
        }
        *batch = waiting.collect();
        if settled > 0 && self.has_lease(term).await {
            for (reply, response) in answers.drain(..settled) {
                // An error means that nobody waits any more.
                let _ = reply.send(Some(response));
            }
        }
        // The others wait for the entry. It proves that this node still leads; without one, nothing does.
        let has_entry = !records.is_empty();
        let outcome = self.propose_if_any(term, records).await;
        let is_answered = has_entry && outcome.is_ok();
        for (reply, response) in answers {
            let _ = reply.send(is_answered.then_some(response));
        }
        outcome
    }

    async fn on_event(&mut self, term: u64, image: &ClusterImage, event: Event) -> Result<(), Ended> {
        match event {
            Event::SessionReset(broker_id) => self.probe(image, broker_id),
            Event::BrokerDown(broker_id, broker_epoch) => {
                tracing::warn!(%broker_id, %broker_epoch, "the broker's process is dead");
                let records = self.controller.on_broker_down(image, broker_id, broker_epoch);
                self.propose_if_any(term, records).await?;
            }
            Event::UpdateFeatures(PendingUpdate { request, nodes, reply }) => {
                let outcome = match request.decide(image, &nodes) {
                    Ok(records) if !records.is_empty() => self.propose(term, records).await.map(|_| Ok(()))?,
                    // Without an entry, only the lease proves that the image is current.
                    outcome if self.has_lease(term).await => outcome.map(drop),
                    _ => return Ok(()),
                };
                // The caller may have timed out.
                let _ = reply.send(outcome);
            }
        }
        Ok(())
    }

    /// Finds out whether a broker's process is alive. The epoch is taken before the probe: a process that has started
    /// meanwhile registers with another.
    fn probe(&self, image: &ClusterImage, broker_id: BrokerId) {
        let Some(broker) = image.broker(broker_id).filter(|broker| !broker.fenced).cloned() else {
            return;
        };
        let Ok(node_id) = u64::try_from(broker_id.value()) else { return };
        let events = self.event_sender.clone();
        task::spawn(async move {
            if is_gone(&broker.peer, node_id, Some(broker.incarnation_id), PROBE_PATIENCE).await {
                // If the queue is full, expiry of the session fences the broker a little later.
                let _ = events.try_send(Event::BrokerDown(broker_id, broker.broker_epoch));
            }
        });
    }

    async fn propose_if_any(&mut self, term: u64, records: Vec<MetadataRecord>) -> Result<(), Ended> {
        if records.is_empty() {
            return Ok(());
        }
        self.propose(term, records).await.map(|_| ())
    }

    /// Commits and applies records, and returns an image that contains them. An error leaves open whether they
    /// will be.
    async fn propose(&mut self, term: u64, records: Vec<MetadataRecord>) -> Result<Arc<ClusterImage>, Ended> {
        let set = RecordSet { term, records: Bytes::from(codec::encode_records(&records)) };
        let (proposed_at, unclean) = (Instant::now(), unclean_elections(&self.images.borrow(), &records));
        loop {
            match self.write(term, set.clone()).await? {
                Written::Applied => {
                    self.identity.commits.lock().record(records.len(), unclean, proposed_at, Instant::now());
                    return Ok(self.images.borrow().clone());
                }
                Written::Refused => sleep(REFUSED_PAUSE).await,
            }
        }
    }

    /// Writes one entry, or learns that Raft would not even append it, and waits as long as this node leads.
    async fn write(&mut self, term: u64, set: RecordSet) -> Result<Written, Ended> {
        let raft = self.raft.clone();
        let mut standing = self.standing.clone();
        let mut ticks = ticks();
        let write = raft.client_write(set);
        tokio::pin!(write);
        loop {
            tokio::select! {
                biased;
                written = &mut write => {
                    let error = match written {
                        Ok(response) if response.data == Applied::Replayed => return Ok(Written::Applied),
                        Ok(_) => return Err(Ended::Deposed),
                        Err(error) => error,
                    };
                    // A leader whose majority has not answered for a while, or not yet, takes no entries.
                    let is_refused = matches!(&error, RaftError::APIError(ClientWriteError::ForwardToLeader(_)));
                    if is_refused && self.leads(term) {
                        return Ok(Written::Refused);
                    }
                    tracing::info!(term, %error, "an entry was not committed");
                    let is_fatal = matches!(error, RaftError::Fatal(_));
                    return Err(if is_fatal { Ended::Stopped } else { Ended::Deposed });
                }
                changed = standing.changed() => {
                    if changed.is_err() {
                        return Err(Ended::Stopped);
                    }
                    if !self.leads(term) {
                        return Err(Ended::Deposed);
                    }
                }
                _ = ticks.tick() => {
                    let now_ms = self.now_ms();
                    self.controller.on_awake(now_ms);
                }
            }
        }
    }

    fn leads(&self, term: u64) -> bool {
        let current = metrics::standing(&self.raft);
        current.state == ServerState::Leader && current.term == term
    }

    /// Whether a majority has acknowledged this leader so recently that no other can have been elected when this is asked. If
    /// not, they are asked to at once: while their disks were busy with an entry, they acknowledged nothing.
    async fn has_lease(&self, term: u64) -> bool {
        let option = LinearizerOption::new(Some(self.lease), true).with_wait_timeout(self.lease);
        let read = self.raft.get_read_linearizer(option).await;
        read.is_ok_and(|read| term_of(read.read_log_id().log_id()) == term)
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.started_at.elapsed().as_millis()).expect("a process does not run that long")
    }
}

/// A request comes twice where its answer was late, and the topic may have been deleted in between. What is created then is
/// another topic: under the same identity, a replica that was away would show the earlier one's records.
fn draw_topic_ids(request: &mut ControllerRequest) {
    if let ControllerRequest::CreateTopics(request) = request {
        request.topics.iter_mut().for_each(|topic| topic.topic_id = TopicId::from_random(random::bytes()));
    }
}

/// The broker whose registration was refused because an earlier run of it counts as alive. If it is not, the next
/// attempt should succeed.
fn duplicate(request: &ControllerRequest, response: &ControllerResponse) -> Option<BrokerId> {
    match (request, response) {
        (ControllerRequest::RegisterBroker(request), ControllerResponse::RegisterBroker(Err(error)))
            if error.code == ErrorCode::DuplicateBrokerRegistration =>
        {
            Some(request.broker_id)
        }
        _ => None,
    }
}

/// Not at once: an attempt to write that Raft refuses must not count as time in which brokers were silent.
fn ticks() -> Interval {
    let mut ticks = interval_at(Instant::now() + TICK_INTERVAL, TICK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Events and ticks go before requests, but not twice in a row. Each may write an entry, and when that takes long, the next tick
/// is due already: heartbeats would lie unread while one broker after another is fenced for its silence. Of requests, those that
/// are left in the batch go first. `None` at the end.
async fn next_turn<T>(
    are_requests_next: bool,
    events: &mut mpsc::Receiver<Event>,
    ticks: &mut Interval,
    requests: &mut mpsc::Receiver<T>,
    batch: &mut Vec<T>,
) -> Option<Turn> {
    let are_requests_next = are_requests_next && !(batch.is_empty() && requests.is_empty());
    tokio::select! {
        biased;
        event = events.recv(), if !are_requests_next => event.map(Turn::Event),
        _ = ticks.tick(), if !are_requests_next => Some(Turn::Tick),
        () = std::future::ready(()), if !batch.is_empty() => Some(Turn::Requests),
        count = requests.recv_many(batch, MAX_BATCH) => (count > 0).then_some(Turn::Requests),
    }
}

fn refuse(request: Request) {
    // An error means that nobody waits any more.
    let _ = request.reply.send(None);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::sync::{mpsc, oneshot, watch};
    use tokio::time::{Instant, advance, sleep, timeout};
    use vltava_host::task;
    use vltava_metadata::ConfigResource;
    use vltava_metadata::controller::{
        AlterConfigs, ConfigOperation, Controller, ControllerConfig, ControllerRequest, Heartbeat,
    };
    use vltava_types::{BrokerEpoch, BrokerId, MetadataOffset};

    use super::{ActiveController, Event, LeaderContact, REFUSED_PAUSE, Request, Turn, next_turn, ticks};
    use crate::standing::follow;
    use crate::testing::start_raft;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Several brokers have died, and the disk of the quorum is slow.
    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_heard_between_entries_that_take_long() {
        let (event_sender, mut events) = mpsc::channel(10);
        let (request_sender, mut requests) = mpsc::channel(10);
        let (mut ticks, mut batch, mut heard) = (ticks(), vec![], 0);
        for id in 1..=2 {
            event_sender.try_send(Event::SessionReset(BrokerId(id))).expect("there is room");
        }
        let mut turns = vec![];
        for _ in 0..8 {
            request_sender.try_send("heartbeat").expect("there is room");
            let are_requests_next = turns.last().is_some_and(|last| *last != "requests");
            let turn = next_turn(are_requests_next, &mut events, &mut ticks, &mut requests, &mut batch).await;
            turns.push(match turn.expect("it goes on") {
                Turn::Event(_) => "event",
                Turn::Tick => "tick",
                Turn::Requests => {
                    heard += std::mem::take(&mut batch).len();
                    "requests"
                }
            });
            advance(ms(500)).await;
        }
        assert_eq!(turns, ["event", "requests", "event", "requests", "tick", "requests", "tick", "requests"]);
        assert_eq!(heard, 8);
    }

    /// Or all brokers would be fenced for that time when the network is back.
    #[tokio::test(start_paused = true)]
    async fn while_raft_refuses_entries_nobody_counts_as_silent() {
        assert!(timeout(REFUSED_PAUSE, ticks().tick()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn what_one_entry_could_not_hold_goes_into_the_next_without_another_request() {
        let (_event_sender, mut events) = mpsc::channel(1);
        let (_request_sender, mut requests) = mpsc::channel(1);
        let (mut ticks, mut batch) = (ticks(), vec!["left"]);
        let turn = next_turn(true, &mut events, &mut ticks, &mut requests, &mut batch).await;
        assert!(matches!(turn, Some(Turn::Requests)));
        assert_eq!(batch, ["left"]);
    }

    #[test]
    fn a_heartbeat_does_not_wait_until_an_entry_is_on_disk() {
        // There is one thread to wait for disks, and it is kept busy below.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let (identity, raft, _log_store, images) = start_raft(directory.path(), openraft::Config::default()).await;
            identity.log_store.bind("cluster", None).await.expect("stored");
            raft.initialize(BTreeMap::from([(1, identity.member())])).await.expect("a quorum of one");
            let (standing_sender, standing) = watch::channel(crate::metrics::standing(&raft));
            task::spawn(follow(raft.clone(), standing_sender, watch::channel(None).0));
            let (requests, request_queue) = mpsc::channel(10);
            let (event_sender, events) = mpsc::channel(10);
            let active_controller = ActiveController {
                identity,
                leader_contact: Arc::default(),
                raft: raft.clone(),
                standing,
                controller: Controller::new(ControllerConfig::default()),
                images,
                requests: request_queue,
                events,
                event_sender,
                lease: ms(250),
                started_at: Instant::now(),
            };
            task::spawn(active_controller.run());
            let ask = |request: &ControllerRequest| {
                let (reply, answer) = oneshot::channel();
                assert!(requests.try_send(Request { request: request.clone(), reply }).is_ok(), "there is room");
                answer
            };
            // It is refused, which changes nothing either.
            let heartbeat = ControllerRequest::Heartbeat(Heartbeat {
                broker_id: BrokerId(1),
                broker_epoch: BrokerEpoch(1),
                applied: MetadataOffset(0),
                want_fence: false,
                want_shutdown: false,
                offline_log_dirs: vec![],
                offline_partitions: vec![],
                log_ends: vec![],
                sequence: 1,
            });
            while ask(&heartbeat).await.expect("an answer").is_none() {
                sleep(ms(10)).await;
            }

            let (free, freed) = std::sync::mpsc::channel::<()>();
            let mut disk = Box::pin(task::blocking(move || freed.recv()));
            assert!((&mut disk).now_or_never().is_none(), "the disk is busy");
            let retention = ConfigOperation::Set { name: "log.retention.ms".to_owned(), value: "7".to_owned() };
            let mut altered = ask(&ControllerRequest::AlterConfigs(AlterConfigs {
                resources: vec![(ConfigResource::ClusterDefault, vec![retention])],
                replace_all: false,
                validate_only: false,
            }));
            let answered = timeout(ms(20_000), ask(&heartbeat)).await.expect("it waits for no disk");
            assert!(answered.expect("an answer").is_some());
            assert!(altered.try_recv().is_err(), "the entry cannot be on disk");
            drop(free);
            assert!(altered.await.expect("an answer").is_some());
            raft.shutdown().await.expect("it stops");
        });
    }

    /// Node 1 leads, and reaches node 3 for longer than this one: a majority all the while.
    #[tokio::test(start_paused = true)]
    async fn a_leader_that_has_gone_on_for_others_was_silent_for_less() {
        let contact = LeaderContact::default();
        contact.heard_from(1);
        advance(ms(10_000)).await;
        assert_eq!(contact.silence(), (Some(1), ms(10_000)));
        contact.learn(Some(1), ms(700));
        assert_eq!(contact.silence(), (Some(1), ms(700)));
        contact.learn(Some(2), ms(9_000));
        assert_eq!(contact.silence(), (Some(1), ms(700)), "an earlier one");
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_restarted_voter_has_forgotten_may_have_been_just_before() {
        let contact = LeaderContact::default();
        contact.heard_from(1);
        advance(ms(900)).await;
        contact.learn(None, ms(20));
        assert_eq!(contact.silence(), (Some(1), ms(20)));
    }
}
