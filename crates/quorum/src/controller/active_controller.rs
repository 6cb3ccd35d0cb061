//! Runs the controller while this node is the Raft leader.
//!
//! One entry is in flight at a time. The queued requests are decided in order on a scratch copy of the image, and their
//! records are proposed as one entry. Responses wait until that entry is committed and applied, unless they do not
//! depend on it. Every decision therefore sees all earlier ones, and the scratch copy is discarded if the entry fails.
//! Heartbeats that only renew a session are answered while an entry is in flight.
//!
//! A new leader must not decide on stale metadata, so it first commits a `NoOp` in its own term. Once that is applied,
//! so is every entry that an earlier leader committed. An entry has no effect in any term other than the one in which
//! it was decided.
//!
//! A heartbeat that changes nothing needs only confirmed leadership.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::errors::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use tracing::{info, warn};
use vltava_host::events::emit;
use vltava_host::{random, task};
use vltava_metadata::balancer::{BalancerRequest, Plan};
use vltava_metadata::controller::mirrors::MirrorChange;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::controller::{Controller, ControllerRequest, ControllerResponse, Trigger, unclean_leaders};
use vltava_metadata::events::Coalescer;
use vltava_metadata::{ClusterImage, ElectionState, MetadataRecord, codec};
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, TopicId};

use super::balancing::{self, Previews};
use super::features::{self, PendingUpdate};
use super::probe::{incarnation_of, is_dead};
use super::reachability::Reachability;
use crate::events::QuorumEvent;
use crate::membership;
use crate::membership::identity::Identity;
use crate::raft::entry_size::{self, BATCH_BYTES, MAX_DECISION_BYTES, MAX_ENTRY_BYTES};
use crate::raft::role_state::RoleState;
use crate::raft::types::{Applied, RecordSet};
use crate::raft::{lease, metrics};
use crate::store::state_machine::Raft;

/// The maximum number of requests that wait to be decided.
pub(crate) const MAX_QUEUED_REQUESTS: usize = 1024;

/// The maximum number of requests that are taken from the queue for one entry.
const MAX_BATCH: usize = 256;

const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a broker is probed after its session stream was reset. If that proves nothing, only session expiry fences
/// it.
const PROBE_TIMEOUT: Duration = FIRST_CALL_TIMEOUT;

/// How old the view of the quorum's members may be for routine heartbeats.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(250);

/// How old the published status of the balancer and of pending elections may be.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The quorum counts as absent once its acknowledgement is this overdue. It exceeds two round trips of 300 ms.
const MAJORITY_DELAY: Duration = Duration::from_millis(750);

/// After this many election timeouts without a leader, the whole quorum was absent. The previous leader's broker is then
/// no more suspect than any other.
const MAX_FAILOVER_TIMEOUTS: u32 = 8;

/// A request and its reply channel. A reply of `None` means that this node is not, or no longer, the active controller.
pub(crate) struct Request {
    pub request: ControllerRequest,
    pub reply: oneshot::Sender<Option<ControllerResponse>>,
}

/// Work for the controller other than a [`Request`].
#[derive(Debug)]
pub(crate) enum Event {
    /// A node's session stream was reset, so its process may have died.
    SessionReset(BrokerId),
    /// A probe found that the process which registered with this epoch is dead.
    BrokerDown(BrokerId, BrokerEpoch),
    /// The nodes have reported their supported ranges for an update.
    UpdateFeatures(PendingUpdate),
    /// The balancer's plan for a survey of this term.
    Planned(u64, Box<Plan>),
}

/// The last time that a Raft leader contacted this node, or any voter that responded to this node's vote request.
///
/// Every majority that acknowledged a leader overlaps the majority that elects the next one. The new leader therefore
/// knows how long the old one can have been active, even if it lost contact with the old one much earlier.
pub(crate) struct LeaderContact(Mutex<(Option<u64>, Instant)>);

impl Default for LeaderContact {
    /// Contacts before this process started are unknown, so assume that there was one just now.
    fn default() -> Self {
        Self(Mutex::new((None, Instant::now())))
    }
}

impl LeaderContact {
    pub fn record_contact(&self, leader_id: u64) {
        self.record_silence(Some(leader_id), Duration::ZERO);
    }

    /// Records that this node or a voter last had contact with a leader `silence` ago.
    pub fn record_silence(&self, leader_id: Option<u64>, silence: Duration) {
        let now = Instant::now();
        let contact_at = now.checked_sub(silence).unwrap_or(now);
        let mut last = self.0.lock();
        if contact_at >= last.1 {
            *last = (leader_id.or(last.0), contact_at);
        }
    }

    /// The last leader, and a lower bound on how long it has been silent.
    pub fn silence(&self) -> (Option<u64>, Duration) {
        let (leader_id, contact_at) = *self.0.lock();
        (leader_id, contact_at.elapsed())
    }
}

pub(crate) struct ActiveController {
    pub identity: Arc<Identity>,
    pub leader_contact: Arc<LeaderContact>,
    pub raft: Raft,
    pub role_state: watch::Receiver<RoleState>,
    pub controller: Controller,
    pub images: watch::Receiver<Arc<ClusterImage>>,
    pub requests: mpsc::Receiver<Request>,
    pub events: mpsc::Receiver<Event>,
    /// Probes send their results here.
    pub event_sender: mpsc::Sender<Event>,
    pub election_timeout: Duration,
    pub leadership: Leadership,
    pub started_at: Instant,
}

/// The state of one term.
#[derive(Default)]
pub(crate) struct Leadership {
    /// Whether the image is current and the brokers have sessions of this term.
    is_established: bool,
    /// Requests that were taken from the queue and are not decided yet.
    batch: Vec<Request>,
    quorum_observed_at: Option<Instant>,
    /// When a majority had last responded, as of the last observation.
    majority_at: Option<Instant>,
    reachability: Reachability,
    previews: Previews,
    status_published_at: Option<Instant>,
    /// The events of committed decisions that wait for others like them.
    unreported: Coalescer,
}

/// The backoff before the leader retries an entry that Raft refused to append.
const REFUSED_BACKOFF: Duration = Duration::from_millis(5);

/// The outcome of one attempt to write an entry.
enum WriteOutcome {
    Applied,
    /// Raft did not append the entry, and will not.
    Refused,
}

/// The active controller's next piece of work.
enum Work {
    Event(Event),
    Tick,
    /// Decide the requests in the batch.
    Requests,
}

/// Why this node stopped being the active controller.
enum Resignation {
    /// It is no longer the leader in this term.
    Deposed,
    /// Raft has shut down.
    Stopped,
}

impl ActiveController {
    pub async fn run(mut self) {
        loop {
            let Some(term) = self.wait_until_elected().await else {
                return;
            };
            info!(term, "this node is the active controller");
            let resignation = self.lead(term).await;
            std::mem::take(&mut self.leadership).unreported.take().into_iter().for_each(emit);
            *self.identity.balancer_status.lock() = None;
            *self.identity.election_waits.lock() = Arc::default();
            info!(term, "this node is no longer the active controller");
            if matches!(resignation, Resignation::Stopped) {
                return;
            }
        }
    }

    /// Rejects requests until this node is the leader, and returns the term. `None` once Raft has stopped.
    async fn wait_until_elected(&mut self) -> Option<u64> {
        let mut role_state = self.role_state.clone();
        loop {
            let current = metrics::role_state(&self.raft);
            if current.state == ServerState::Leader {
                return Some(current.term);
            }
            tokio::select! {
                biased;
                changed = role_state.changed() => changed.ok()?,
                request = self.requests.recv() => refuse(request?),
                event = self.events.recv() => {
                    event?;
                }
            }
        }
    }

    async fn lead(&mut self, term: u64) -> Resignation {
        // The cluster is formed in a separate entry. Until the NoOp is applied, the image may lack an existing
        // cluster's id.
        let mut image = match self.propose(term, vec![MetadataRecord::NoOp]).await {
            Ok(image) => image,
            Err(resignation) => return resignation,
        };
        if image.cluster_id.is_empty() {
            let levels = features::supported_levels(&self.identity).await;
            let formation = self.controller.form_cluster_at(&image, &self.identity.cluster_id(), levels);
            image = match self.propose(term, formation).await {
                Ok(image) => image,
                Err(resignation) => return resignation,
            };
        }
        self.begin_sessions(term, &image);
        let mut ticks = ticks();
        let mut role_state = self.role_state.clone();
        let mut are_requests_next = false;
        loop {
            if !self.leads(term) {
                return Resignation::Deposed;
            }
            image = self.images.borrow().clone();
            let batch = &mut self.leadership.batch;
            let work = tokio::select! {
                biased;
                changed = role_state.changed() => {
                    if changed.is_err() {
                        return Resignation::Stopped;
                    }
                    continue;
                }
                work = next_work(are_requests_next, &mut self.events, &mut ticks, &mut self.requests, batch) => work,
            };
            are_requests_next = !matches!(work, Some(Work::Requests));
            self.observe_quorum();
            let outcome = match work {
                None => return Resignation::Stopped,
                Some(Work::Event(event)) => self.on_event(term, &image, event).await,
                Some(Work::Tick) => self.tick(term, &image).await,
                Some(Work::Requests) => self.decide(term, &image).await,
            };
            if let Err(resignation) = outcome {
                return resignation;
            }
        }
    }

    fn begin_sessions(&mut self, term: u64, image: &ClusterImage) {
        let (leader_id, silence) = self.leader_contact.silence();
        let node_id = self.identity.node_id;
        let silent_ms = silence.as_millis();
        emit(QuorumEvent::ControllerElected { node_id, term, predecessor: leader_id, silent_ms });
        let metrics = metrics::current(&self.raft);
        let predecessor = leader_id.filter(|id| !membership::is_live(&metrics, *id));
        let predecessor = predecessor.and_then(|id| i32::try_from(id).ok()).map(BrokerId);
        for broker_id in self.controller.on_elected(image, self.now_ms()) {
            self.probe(image, broker_id, Some(broker_id) == predecessor);
        }
        if let Some(predecessor) = predecessor
            && silence < self.election_timeout * MAX_FAILOVER_TIMEOUTS
        {
            // The old leader may have renewed its own broker's session for one more lease. Count the session from then,
            // so that the broker stops serving before it is fenced.
            let silence = silence.saturating_sub(lease::duration(self.election_timeout));
            let silent_ms = i64::try_from(silence.as_millis()).unwrap_or(i64::MAX);
            self.controller.on_predecessor_silent(predecessor, silent_ms);
        }
        self.leadership.is_established = true;
    }

    async fn tick(&mut self, term: u64, image: &ClusterImage) -> Result<(), Resignation> {
        let now_ms = self.now_ms();
        self.discount_own_absence(now_ms);
        self.drain_requests(now_ms);
        if let Some(successor) = self.leadership.reachability.check(&self.identity, &mut self.controller, image, now_ms)
        {
            warn!(successor, "another voter reaches brokers that this node does not; handing over to it");
            self.raft.trigger().transfer_leader(successor).await.map_err(|_| Resignation::Stopped)?;
            // If the transfer fails, this node starts an election itself.
            let ended = self.role_state.wait_for(|role| role.term > term).await.map(drop);
            return Err(ended.map_or(Resignation::Stopped, |()| Resignation::Deposed));
        }
        self.leadership.unreported.take_due(now_ms).into_iter().for_each(emit);
        let mut records = self.controller.tick(image, now_ms);
        let explained = self.controller.explain(image, Trigger::Tick, &records);
        balancing::log(image, &records);
        if records.iter().all(|record| !matches!(record, MetadataRecord::Voters { .. })) {
            records.extend(membership::voters_to_record(&self.identity, image));
        }
        if let Some(survey) = records.is_empty().then(|| self.controller.survey(image, now_ms)).flatten() {
            balancing::plan(survey, term, self.event_sender.clone());
        }
        if self.leadership.status_published_at.is_none_or(|at| at.elapsed() >= STATUS_INTERVAL) {
            self.leadership.status_published_at = Some(Instant::now());
            *self.identity.balancer_status.lock() = self.controller.balancer_status(image, now_ms);
            *self.identity.election_waits.lock() = self.controller.election_waits(image).into();
        }
        self.propose_if_any(term, records).await?;
        self.report(explained);
        Ok(())
    }

    /// Reports the events of a decision that has committed.
    fn report(&mut self, explained: Coalescer) {
        self.leadership.unreported.on_committed(explained).into_iter().for_each(emit);
    }

    /// Keeps the time in which this node was paused or had no majority from counting as silence of the brokers.
    fn discount_own_absence(&mut self, now_ms: i64) {
        self.controller.compensate_for_pause(now_ms);
        let limit = MAJORITY_DELAY + self.election_timeout / 2;
        if metrics::majority_silence(&self.raft).is_none_or(|silence| silence > limit) {
            self.controller.on_quorum_absent(now_ms);
        }
    }

    /// Answers a routine heartbeat while `uncommitted` is being written. Any other request joins the next batch.
    fn on_request_during_write(&mut self, term: u64, uncommitted: &[MetadataRecord], waiting: Request) {
        if let ControllerRequest::Heartbeat(heartbeat) = &waiting.request {
            let image = self.images.borrow().clone();
            let now_ms = self.now_ms();
            if let Some(reply) = self.controller.handle_routine_heartbeat(&image, uncommitted, heartbeat, now_ms) {
                let answers = vec![(waiting.reply, ControllerResponse::Heartbeat(Ok(reply)))];
                task::spawn(lease::respond(self.raft.clone(), term, self.election_timeout, answers));
                return;
            }
            self.controller.on_heartbeat_queued(heartbeat, now_ms);
        }
        self.leadership.batch.push(waiting);
    }

    /// Updates the controller's view of the members. That copies Raft's metrics, so routine heartbeats share one view.
    fn observe_quorum(&mut self) {
        let Leadership { batch, quorum_observed_at, .. } = &mut self.leadership;
        let is_routine = |waiting: &Request| matches!(&waiting.request, ControllerRequest::Heartbeat(heartbeat) if heartbeat.is_routine());
        if !batch.iter().all(is_routine) || quorum_observed_at.is_none_or(|at| at.elapsed() >= OBSERVATION_INTERVAL) {
            *quorum_observed_at = Some(Instant::now());
            self.observe_majority();
            self.controller.observe_quorum(membership::observe(&self.identity, &self.raft));
        }
    }

    /// Detects a time without a majority. Call it during writes too, because a gap between two calls counts as one.
    fn observe_majority(&mut self) {
        let now = Instant::now();
        let confirmed_at = metrics::majority_silence(&self.raft).and_then(|silence| now.checked_sub(silence));
        let mut logs = self.identity.voter_logs.lock();
        confirmed_at.into_iter().for_each(|at| logs.on_quorum_contact(at));
        // The others may have elected another leader meanwhile, which a rollback has made one of them forget.
        if std::mem::replace(&mut self.leadership.majority_at, confirmed_at)
            .is_some_and(|at| at + MAJORITY_DELAY + OBSERVATION_INTERVAL < now)
        {
            logs.on_outage();
        }
        if logs.has_unheard_voter(now) {
            self.controller.on_voter_unheard();
        }
    }

    /// Moves the queued requests into the batch, and renews sessions for the heartbeats among them. A broker must not be
    /// fenced while its heartbeat is queued.
    fn drain_requests(&mut self, now_ms: i64) {
        let batch = &mut self.leadership.batch;
        while batch.len() < MAX_QUEUED_REQUESTS
            && let Ok(request) = self.requests.try_recv()
        {
            batch.push(request);
        }
        for waiting in batch {
            if let ControllerRequest::Heartbeat(heartbeat) = &waiting.request {
                self.controller.on_heartbeat_queued(heartbeat, now_ms);
            }
        }
    }

    /// Decides as many requests of the batch as fit into one entry. Heartbeats come first: most change nothing, and
    /// need not wait for a commit that may take as long as a session.
    async fn decide(&mut self, term: u64, image: &ClusterImage) -> Result<(), Resignation> {
        let now_ms = self.now_ms();
        let mut batch = std::mem::take(&mut self.leadership.batch);
        batch.sort_by_key(|waiting| !matches!(waiting.request, ControllerRequest::Heartbeat(_)));
        let mut scratch = image.clone();
        let mut records = Vec::new();
        // The records of the last decision, if they need entries of their own.
        let mut oversized = Vec::new();
        let mut explained = Vec::new();
        let mut bytes = 0;
        let mut answers = Vec::with_capacity(batch.len());
        // This many leading responses depend only on committed state.
        let mut independent = 0;
        let mut delayed_heartbeats = Vec::new();
        let mut waiting = batch.into_iter();
        while bytes < BATCH_BYTES
            && let Some(Request { mut request, reply }) = waiting.next()
        {
            if reply.is_closed() {
                // The caller has timed out, and would never learn the outcome.
                continue;
            }
            if let ControllerRequest::Balancer(BalancerRequest::Preview { drain, rebalance }) = &request {
                let survey = self.controller.survey_for_preview(image, drain, rebalance.as_ref(), now_ms);
                self.leadership.previews.answer(survey, reply);
                continue;
            }
            draw_topic_ids(&mut request);
            let mut decision = self.controller.handle(&scratch, &request, now_ms);
            let decision_bytes = codec::encode_records(&decision.records).len();
            bytes += decision_bytes;
            if decision_bytes > MAX_DECISION_BYTES {
                let too_many = std::mem::take(&mut decision.records);
                match entry_size::refusal(&decision.response) {
                    Some(refusal) => decision.response = refusal,
                    None => oversized = too_many,
                }
            }
            // An oversized decision is the last of its batch.
            let decided = if oversized.is_empty() { &decision.records } else { &oversized };
            if !decided.is_empty() {
                explained.push(self.controller.explain(&scratch, Trigger::Request(&request), decided));
            }
            scratch.replay_all(&decision.records);
            if let Some(broker_id) = duplicate_broker(&request, &decision.response) {
                self.probe(image, broker_id, true);
            }
            records.extend(decision.records);
            answers.push((reply, decision.response));
            if records.is_empty() && oversized.is_empty() {
                independent = answers.len();
            } else if let ControllerRequest::Heartbeat(heartbeat) = request {
                delayed_heartbeats.push(heartbeat);
            }
        }
        self.leadership.batch = waiting.collect();
        if independent > 0 {
            let answers = answers.drain(..independent).collect();
            task::spawn(lease::respond(self.raft.clone(), term, self.election_timeout, answers));
        }
        // The remaining responses wait for the entry, whose commit proves that this node still leads.
        let outcome = match self.propose_if_any(term, records).await {
            Ok(()) => self.propose_if_any(term, oversized).await,
            failed => failed,
        };
        let now_ms = self.now_ms();
        for heartbeat in &delayed_heartbeats {
            // Its broker was waiting for the response, and was not silent.
            self.controller.on_heartbeat_queued(heartbeat, now_ms);
        }
        let committed_at = self.images.borrow().offset;
        for (reply, mut response) in answers {
            response.set_committed_at(committed_at);
            let _ = reply.send(outcome.is_ok().then_some(response));
        }
        outcome.map(|()| explained.into_iter().for_each(|decision| self.report(decision)))
    }

    async fn on_event(&mut self, term: u64, image: &ClusterImage, event: Event) -> Result<(), Resignation> {
        match event {
            Event::SessionReset(broker_id) => self.probe(image, broker_id, true),
            Event::BrokerDown(broker_id, broker_epoch) => {
                warn!(%broker_id, %broker_epoch, "the broker's process is dead");
                let records = self.controller.on_broker_down(image, broker_id, broker_epoch);
                let explained = self.controller.explain(image, Trigger::BrokerDown, &records);
                self.propose_if_any(term, records).await?;
                self.report(explained);
            }
            Event::Planned(planned_in, plan) if planned_in == term => self.controller.on_planned(*plan),
            Event::Planned(..) => {}
            Event::UpdateFeatures(PendingUpdate { request, nodes, reply }) => {
                let outcome = match request.decide(image, &nodes) {
                    Ok(records) if !records.is_empty() => self.propose(term, records).await.map(|_| Ok(()))?,
                    // Without an entry, only the lease proves that the image is current.
                    outcome if lease::confirm(&self.raft, term, self.election_timeout).await.is_some() => {
                        outcome.map(drop)
                    }
                    _ => return Ok(()),
                };
                // The caller may have timed out.
                let _ = reply.send(outcome);
            }
        }
        Ok(())
    }

    /// Checks in the background whether a broker's process is alive. The epoch is read before the probe, so that a
    /// result cannot apply to a process that has restarted since.
    ///
    /// A broker that is not suspect is first asked over the existing connection, which needs no lookup or handshake.
    fn probe(&self, image: &ClusterImage, broker_id: BrokerId, is_suspect: bool) {
        let Some(broker) = image.broker(broker_id).filter(|broker| !broker.fenced).cloned() else {
            return;
        };
        let Ok(node_id) = u64::try_from(broker_id.value()) else { return };
        let events = self.event_sender.clone();
        if broker.incarnation_id == self.identity.incarnation_id {
            return;
        }
        let identity = Arc::clone(&self.identity);
        task::spawn(async move {
            if let Some(client) = identity.peers.known(node_id).filter(|_| !is_suspect)
                && incarnation_of(&client, PROBE_TIMEOUT).await == Some(broker.incarnation_id)
            {
                return;
            }
            if is_dead(&identity.peers, &broker.peer, node_id, Some(broker.incarnation_id), PROBE_TIMEOUT).await {
                // If the queue is full, expiry of the session fences the broker a little later.
                let _ = events.try_send(Event::BrokerDown(broker_id, broker.broker_epoch));
            }
        });
    }

    async fn propose_if_any(&mut self, term: u64, records: Vec<MetadataRecord>) -> Result<(), Resignation> {
        if records.is_empty() {
            return Ok(());
        }
        self.propose(term, records).await.map(|_| ())
    }

    /// Commits and applies records, and returns an image that contains them. After an error they may still commit.
    async fn propose(&mut self, term: u64, mut records: Vec<MetadataRecord>) -> Result<Arc<ClusterImage>, Resignation> {
        let image = self.images.borrow().clone();
        let count = records.len();
        let proposed_at = Instant::now();
        let unclean = unclean_leaders(&image, &records);
        // The image is not current until the term's NoOp is applied.
        if self.leadership.is_established && ElectionState::has_outages(&image) {
            let controller = self.identity.incarnation_id;
            let offset = image.offset;
            records.insert(0, MetadataRecord::Lineage { controller, offset });
        }
        let mut entries = vec![codec::encode_records(&records)];
        if entries[0].len() > MAX_ENTRY_BYTES {
            entries = entry_size::split(&records, BATCH_BYTES).iter().map(|part| codec::encode_records(part)).collect();
        }
        for entry in entries {
            let set = RecordSet { term, records: Bytes::from(entry) };
            while let WriteOutcome::Refused = self.write(term, set.clone(), &records).await? {
                self.discount_own_absence(self.now_ms());
                sleep(REFUSED_BACKOFF).await;
            }
        }
        self.identity.commits.lock().record(count, unclean.len(), proposed_at, Instant::now());
        for (id, leader) in unclean {
            let partition = format!("{}-{}", image.topic_name(id.topic_id).unwrap_or_default(), id.partition);
            warn!(
                %partition,
                %leader,
                "unclean leader election: the new leader may lack committed records"
            );
        }
        Ok(self.images.borrow().clone())
    }

    /// Writes one entry. Waits until it is applied, Raft refuses to append it, or this node loses its leadership.
    async fn write(
        &mut self,
        term: u64,
        set: RecordSet,
        records: &[MetadataRecord],
    ) -> Result<WriteOutcome, Resignation> {
        let raft = self.raft.clone();
        let mut role_state = self.role_state.clone();
        let mut ticks = ticks();
        let write = raft.client_write(set);
        tokio::pin!(write);
        loop {
            let takes_requests = self.leadership.is_established && self.leadership.batch.len() < MAX_QUEUED_REQUESTS;
            tokio::select! {
                biased;
                written = &mut write => {
                    let error = match written {
                        Ok(response) if response.data == Applied::Replayed => return Ok(WriteOutcome::Applied),
                        Ok(_) => return Err(Resignation::Deposed),
                        Err(error) => error,
                    };
                    // Raft refuses entries on a leader that no majority has acknowledged recently.
                    let is_refused = matches!(&error, RaftError::APIError(ClientWriteError::ForwardToLeader(_)));
                    if is_refused && self.leads(term) {
                        return Ok(WriteOutcome::Refused);
                    }
                    info!(term, %error, "an entry was not committed");
                    let is_fatal = matches!(error, RaftError::Fatal(_));
                    return Err(if is_fatal { Resignation::Stopped } else { Resignation::Deposed });
                }
                changed = role_state.changed() => {
                    if changed.is_err() {
                        return Err(Resignation::Stopped);
                    }
                    if !self.leads(term) {
                        return Err(Resignation::Deposed);
                    }
                }
                _ = ticks.tick() => {
                    self.observe_majority();
                    self.discount_own_absence(self.now_ms());
                    self.leadership.batch.retain(|waiting| !waiting.reply.is_closed());
                }
                Some(request) = self.requests.recv(), if takes_requests => {
                    self.on_request_during_write(term, records, request);
                }
            }
        }
    }

    fn leads(&self, term: u64) -> bool {
        let current = metrics::role_state(&self.raft);
        current.state == ServerState::Leader && current.term == term
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.started_at.elapsed().as_millis()).expect("the uptime in milliseconds fits into an i64")
    }
}

/// Gives each topic a new id. A request is retried if its response is late, and the topic may have been deleted in
/// between. If the second topic had the same id, a replica that missed the deletion would serve the first one's
/// records.
fn draw_topic_ids(request: &mut ControllerRequest) {
    let draw = || TopicId::from_random(random::bytes());
    match request {
        ControllerRequest::CreateTopics(request) => request.topics.iter_mut().for_each(|topic| topic.topic_id = draw()),
        ControllerRequest::ChangeRemote(
            RemoteChange::BeginRestore(request) | RemoteChange::BeginBackupRestore { request, .. },
        ) => request.topic.topic_id = draw(),
        ControllerRequest::ChangeMirror { change: MirrorChange::FollowTopics(topics), .. } => {
            topics.iter_mut().for_each(|topic| topic.topic_id = draw());
        }
        _ => {}
    }
}

/// The broker whose registration was rejected because its previous incarnation still has a session. If a probe finds
/// that incarnation dead, the next attempt succeeds.
fn duplicate_broker(request: &ControllerRequest, response: &ControllerResponse) -> Option<BrokerId> {
    match (request, response) {
        (ControllerRequest::RegisterBroker(request), ControllerResponse::RegisterBroker(Err(error)))
            if error.code == ErrorCode::DuplicateBrokerRegistration =>
        {
            Some(request.broker_id)
        }
        _ => None,
    }
}

/// The first tick comes after one interval.
fn ticks() -> Interval {
    let mut ticks = interval_at(Instant::now() + TICK_INTERVAL, TICK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Picks the next piece of work. `None` once a channel has closed.
///
/// Events and ticks take priority over requests, but not twice in a row. Each may write an entry, and after a slow
/// write the next tick is already due. Heartbeats would then stay unread while one broker after another is fenced.
/// Requests left over in the batch come before new ones.
async fn next_work<T>(
    are_requests_next: bool,
    events: &mut mpsc::Receiver<Event>,
    ticks: &mut Interval,
    requests: &mut mpsc::Receiver<T>,
    batch: &mut Vec<T>,
) -> Option<Work> {
    let are_requests_next = are_requests_next && !(batch.is_empty() && requests.is_empty());
    tokio::select! {
        biased;
        event = events.recv(), if !are_requests_next => event.map(Work::Event),
        _ = ticks.tick(), if !are_requests_next => Some(Work::Tick),
        () = std::future::ready(()), if !batch.is_empty() => Some(Work::Requests),
        count = requests.recv_many(batch, MAX_BATCH) => (count > 0).then_some(Work::Requests),
    }
}

fn refuse(request: Request) {
    // An error means that the caller is no longer waiting.
    let _ = request.reply.send(None);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::sync::{mpsc, oneshot, watch};
    use tokio::time::{Instant, advance, sleep, timeout};
    use vltava_host::task;
    use vltava_metadata::ConfigResource;
    use vltava_metadata::controller::remote::RemoteChange;
    use vltava_metadata::controller::{
        AlterConfigs, ConfigOperation, Controller, ControllerConfig, ControllerRequest, ControllerResponse, Heartbeat,
    };
    use vltava_metadata::remote::{Claim, Holder, StoreId};
    use vltava_types::{BrokerEpoch, BrokerId, MetadataOffset};

    use super::{ActiveController, Event, LeaderContact, Leadership, Request, Work, next_work, ticks};
    use crate::raft::metrics::publish_role_state;
    use crate::testing::{hang_disk, start_raft, with_one_disk_thread};

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Several brokers have died, and the quorum's disk is slow.
    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_handled_between_slow_entries() {
        let (event_sender, mut events) = mpsc::channel(10);
        let (request_sender, mut requests) = mpsc::channel(10);
        let mut ticks = ticks();
        let mut batch = vec![];
        let mut handled = 0;
        for id in 1..=2 {
            event_sender.try_send(Event::SessionReset(BrokerId(id))).expect("the queue has capacity");
        }
        let mut sequence = vec![];
        for _ in 0..8 {
            request_sender.try_send("heartbeat").expect("the queue has capacity");
            let are_requests_next = sequence.last().is_some_and(|last| *last != "requests");
            let work = next_work(are_requests_next, &mut events, &mut ticks, &mut requests, &mut batch).await;
            sequence.push(match work.expect("the channels are open") {
                Work::Event(_) => "event",
                Work::Tick => "tick",
                Work::Requests => {
                    handled += std::mem::take(&mut batch).len();
                    "requests"
                }
            });
            advance(ms(500)).await;
        }
        assert_eq!(sequence, ["event", "requests", "event", "requests", "tick", "requests", "tick", "requests"]);
        assert_eq!(handled, 8);
    }

    #[tokio::test(start_paused = true)]
    async fn leftover_requests_are_decided_without_waiting_for_a_new_one() {
        let (_event_sender, mut events) = mpsc::channel(1);
        let (_request_sender, mut requests) = mpsc::channel(1);
        let mut ticks = ticks();
        let mut batch = vec!["left"];
        let work = next_work(true, &mut events, &mut ticks, &mut requests, &mut batch).await;
        assert!(matches!(work, Some(Work::Requests)));
        assert_eq!(batch, ["left"]);
    }

    #[test]
    fn a_heartbeat_does_not_wait_until_an_entry_is_on_disk() {
        with_one_disk_thread(async |directory| {
            let (identity, raft, _log_store, images) = start_raft(directory, openraft::Config::default()).await;
            identity.log_store.bind("cluster", None).await.expect("stored");
            raft.initialize(BTreeMap::from([(1, identity.member())])).await.expect("a quorum of one");
            let (role_state_sender, role_state) = watch::channel(crate::raft::metrics::role_state(&raft));
            task::spawn(publish_role_state(raft.clone(), role_state_sender, watch::channel(None).0));
            let (requests, request_queue) = mpsc::channel(10);
            let (event_sender, events) = mpsc::channel(10);
            let active_controller = ActiveController {
                identity,
                leader_contact: Arc::default(),
                raft: raft.clone(),
                role_state,
                controller: Controller::new(ControllerConfig::default()),
                images,
                requests: request_queue,
                events,
                event_sender,
                election_timeout: ms(500),
                leadership: Leadership::default(),
                started_at: Instant::now(),
            };
            task::spawn(active_controller.run());
            let ask = |request: &ControllerRequest| {
                let (reply, answer) = oneshot::channel();
                assert!(
                    requests.try_send(Request { request: request.clone(), reply }).is_ok(),
                    "the queue has capacity"
                );
                answer
            };
            // The controller rejects this heartbeat, so it writes no records.
            let heartbeat = ControllerRequest::Heartbeat(Heartbeat {
                broker_id: BrokerId(1),
                broker_epoch: BrokerEpoch(1),
                applied: MetadataOffset(0),
                want_fence: false,
                want_shutdown: false,
                offline_log_dirs: vec![],
                offline_partitions: vec![],
                log_ends: vec![],
                evidence: Default::default(),
                sequence: 1,
                min_insync_replicas: None,
            });
            while ask(&heartbeat).await.expect("an answer").is_none() {
                sleep(ms(10)).await;
            }

            let hung = hang_disk();
            let retention = ConfigOperation::Set { name: "log.retention.ms".to_owned(), value: "7".to_owned() };
            let mut altered = ask(&ControllerRequest::AlterConfigs(AlterConfigs {
                resources: vec![(ConfigResource::ClusterDefault, vec![retention])],
                replace_all: false,
                validate_only: false,
            }));
            let answered =
                timeout(ms(20_000), ask(&heartbeat)).await.expect("the heartbeat does not wait for the disk");
            assert!(answered.expect("an answer").is_some());
            assert!(altered.try_recv().is_err(), "the entry cannot be on disk");
            drop(hung);
            assert!(altered.await.expect("an answer").is_some());

            // The repetition has no records, and rests on those of the first request.
            let claim = ControllerRequest::ChangeRemote(RemoteChange::ClaimStore {
                store_id: StoreId(1),
                claim: Claim { sequence: 1, nonce: 1 },
                holder: Holder { broker_id: BrokerId(1), interval_ms: 1 },
                moves_segments: false,
            });
            let (first, repeated) = tokio::join!(ask(&claim), ask(&claim));
            assert!(matches!(first, Ok(Some(ControllerResponse::ChangeRemote(Ok(_))))), "{first:?}");
            assert_eq!(first, repeated, "both responses have the entry's offset");
            raft.shutdown().await.expect("raft shuts down");
        });
    }

    /// Leader 1 loses contact with this node, but keeps its majority through node 3.
    #[tokio::test(start_paused = true)]
    async fn a_voters_later_contact_shortens_the_leaders_silence() {
        let contact = LeaderContact::default();
        contact.record_contact(1);
        advance(ms(10_000)).await;
        assert_eq!(contact.silence(), (Some(1), ms(10_000)));
        contact.record_silence(Some(1), ms(700));
        assert_eq!(contact.silence(), (Some(1), ms(700)));
        contact.record_silence(Some(2), ms(9_000));
        assert_eq!(contact.silence(), (Some(1), ms(700)), "an earlier contact is ignored");
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_voter_counts_its_start_as_a_leader_contact() {
        let contact = LeaderContact::default();
        contact.record_contact(1);
        advance(ms(900)).await;
        contact.record_silence(None, ms(20));
        assert_eq!(contact.silence(), (Some(1), ms(20)));
    }
}
