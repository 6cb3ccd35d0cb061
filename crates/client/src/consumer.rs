//! The consumer. It subscribes to topics or is assigned partitions, fetches their records, and commits offsets.
//!
//! The decision logic owns no socket or clock: see [`positions`], [`assignor`] and [`group::group_step`]. Like Kafka's
//! consumer, it makes progress only during a poll. Only heartbeats run in the background.

mod added;
pub mod assignor;
mod committed;
mod config;
pub(crate) mod decode;
mod epochs;
mod group;
mod offsets;
mod positions;
mod rebalance;
mod reconciliation;
mod requests;
mod resets;
mod session;
mod stream;
#[cfg(test)]
mod tests;
mod topic_partition;
#[cfg(test)]
mod truncation_tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_host::task;
use vltava_types::{ErrorCode, Offset};

use crate::network::Network;
use crate::{ClientError, ClusterView, Security, SettingError, Settings};
use added::AddedPartitions;
use committed::CommittedOffset;
use group::{Group, Joined, Membership, Signal};
use positions::{PartitionRequest, Positions};
use requests::{Completion, InFlightRequest};
use session::Session;

pub use committed::OffsetAndMetadata;
pub use config::{ConsumerConfig, GroupProtocol, IsolationLevel, OffsetReset};
pub use decode::ConsumerRecord;
pub use offsets::GroupMetadata;
pub use positions::Start;
pub use rebalance::{ConsumerEvent, RebalanceListener};
pub use resets::{PositionReset, ResetCause};
pub use topic_partition::TopicPartition;

/// An error that the consumer cannot resolve by retrying.
#[derive(Debug, thiserror::Error)]
pub enum ConsumeError {
    #[error("group {group}: {cause}")]
    Group { group: String, cause: ClientError },
    #[error("{partition}: the broker answered {code}")]
    Partition { partition: TopicPartition, code: ErrorCode },
    #[error("topic {topic}: the broker answered {code}")]
    Topic { topic: String, code: ErrorCode },
    #[error("undefined offset with no reset policy for partition {0}")]
    NoOffset(TopicPartition),
    #[error("{partition}: {cause}")]
    BadData { partition: TopicPartition, cause: ClientError },
    #[error("group.id is not set")]
    NoGroup,
    #[error("{0}")]
    Client(#[from] ClientError),
}

/// What the consumer reads.
#[derive(Clone)]
enum Subscription {
    None,
    Assigned,
    Topics(BTreeSet<String>),
    /// All existing topics that match the predicate.
    Matching(Arc<dyn Fn(&str) -> bool + Send + Sync>),
}

/// Reads records from assigned or subscribed partitions.
pub struct Consumer {
    config: Arc<ConsumerConfig>,
    network: Network,
    group: Option<Group>,
    /// `client.rack`; empty if there is none.
    rack: String,
    subscription: Subscription,
    view: ClusterView,
    positions: Positions,
    added: AddedPartitions,
    buffered: VecDeque<Buffered>,
    in_flight: FuturesUnordered<InFlightRequest>,
    /// The brokers with a fetch in flight, and when each fetch was sent.
    fetching: BTreeMap<i32, Instant>,
    metadata: Metadata,
    membership: Member,
    /// An assignment change to report. Nothing else is processed until the application has received it.
    event: Option<ConsumerEvent>,
    started: Instant,
    last_poll: Arc<AtomicU64>,
    signals: mpsc::Receiver<Signal>,
    signal_sender: mpsc::Sender<Signal>,
    next_commit: Option<Instant>,
    /// The offsets of the latest commit in this generation, which may be in flight. Empty if that commit failed.
    committed: BTreeMap<TopicPartition, Offset>,
    rebalance_times: Vec<Duration>,
    /// The end of the backoff after a failed offset lookup or fetch.
    not_before: Instant,
}

/// Fetched records that the application has not received yet.
struct Buffered {
    requested: PartitionRequest,
    records: VecDeque<ConsumerRecord>,
    next_offset: Offset,
    rest: decode::Decoder,
}

/// The state of metadata refreshes.
#[derive(Default)]
struct Metadata {
    is_wanted: bool,
    is_in_flight: bool,
    requested_at: Option<Instant>,
    received_at: Option<Instant>,
}

#[derive(Default)]
struct Member {
    state: MemberState,
    heartbeat: Option<task::JoinHandle<()>>,
    /// The subscribed topics that the current assignment is based on.
    topics: Vec<String>,
    watched: Option<BTreeMap<String, i32>>,
    /// Present in [`MemberState::InSession`].
    session: Option<Session>,
    /// The partitions that were reported as revoked but are not released yet.
    revoking: Vec<TopicPartition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum MemberState {
    #[default]
    Outside,
    Joining {
        since: Instant,
        /// With auto commit, the generation that the member is leaving and its final offsets.
        last_commit: Option<(Membership, BTreeMap<TopicPartition, CommittedOffset>)>,
    },
    Stable(Membership),
    /// Under KIP-848, where heartbeats do the joining.
    InSession,
}

impl Consumer {
    /// Creates a consumer. It sends no request before the first poll.
    #[must_use]
    pub fn new(config: ConsumerConfig) -> Self {
        Self::with_protocol(config, GroupProtocol::Classic)
    }

    /// As [`Consumer::with_protocol`], with TLS or SASL.
    #[must_use]
    pub fn with_security(config: ConsumerConfig, protocol: GroupProtocol, security: Security) -> Self {
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), security);
        let config = Arc::new(config);
        let mut group = config.group_id.as_deref().map(|id| Group::new(network.clone(), Arc::clone(&config), id));
        if let Some(group) = &mut group {
            group.protocol = protocol;
        }
        let (signal_sender, signals) = mpsc::channel(4);
        Self {
            positions: Positions::new(config.auto_offset_reset),
            added: AddedPartitions::default(),
            group,
            rack: String::new(),
            network,
            subscription: Subscription::None,
            view: ClusterView::default(),
            buffered: VecDeque::new(),
            in_flight: FuturesUnordered::new(),
            fetching: BTreeMap::new(),
            metadata: Metadata::default(),
            membership: Member::default(),
            event: None,
            started: Instant::now(),
            last_poll: Arc::default(),
            signals,
            signal_sender,
            next_commit: None,
            committed: BTreeMap::new(),
            rebalance_times: Vec::new(),
            not_before: Instant::now(),
            config,
        }
    }

    /// As [`Consumer::new`], which uses the classic group protocol.
    #[must_use]
    pub fn with_protocol(config: ConsumerConfig, protocol: GroupProtocol) -> Self {
        Self::with_security(config, protocol, Security::default())
    }

    /// Sets `client.rack`. A leader with a rack-aware replica selector then sends the consumer to an in-sync replica in
    /// that rack (KIP-392). An empty name means no rack.
    #[must_use]
    pub fn with_rack(mut self, rack: &str) -> Self {
        rack.trim().clone_into(&mut self.rack);
        self
    }

    /// Takes `client.rack` and the settings of [`Security`], [`GroupProtocol`] and [`ConsumerConfig`], and leaves the
    /// others.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let protocol = GroupProtocol::from_settings(settings)?;
        let security = Security::from_settings(settings)?;
        let rack = settings.take("client.rack").unwrap_or_default();
        Ok(Self::with_security(ConsumerConfig::from_settings(settings)?, protocol, security).with_rack(&rack))
    }

    /// Subscribes to these topics. The consumer joins the group at the next poll.
    pub fn subscribe<T: Into<String>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<(), ConsumeError> {
        self.subscribe_to(Subscription::Topics(topics.into_iter().map(Into::into).collect()))
    }

    /// Subscribes to all current and future topics that match.
    pub fn subscribe_matching(
        &mut self,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<(), ConsumeError> {
        self.subscribe_to(Subscription::Matching(Arc::new(matches)))
    }

    fn subscribe_to(&mut self, subscription: Subscription) -> Result<(), ConsumeError> {
        self.group.as_ref().ok_or(ConsumeError::NoGroup)?;
        self.subscription = subscription;
        self.metadata.is_wanted = true;
        Ok(())
    }

    /// Assigns these partitions manually, without joining a group.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        self.subscription = Subscription::Assigned;
        self.positions.assign(partitions);
        self.buffered.clear();
        self.metadata.is_wanted = true;
    }

    /// Moves the position of an assigned partition.
    pub fn seek(&mut self, partition: TopicPartition, start: Start) {
        self.positions.seek(partition, start);
    }

    /// Stops fetching and delivering a partition until it is resumed or revoked. Returns false if it is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition) -> bool {
        self.positions.set_paused(partition, true)
    }

    /// Continues with the first record that was not delivered. Returns false if the partition is not assigned.
    pub fn resume(&mut self, partition: &TopicPartition) -> bool {
        self.positions.set_paused(partition, false)
    }

    /// The partitions that are paused.
    pub fn paused(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assignment().filter(|partition| self.positions.is_paused(partition))
    }

    /// The currently assigned partitions.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.positions.assignment()
    }

    /// The next offset to be delivered from each partition, where it is known.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        self.positions.consumed()
    }

    /// The next offset to be delivered from a partition, if it is known.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.position(partition)
    }

    /// The offsets between the position and the end that the isolation level may read, as of the last fetch. `None`
    /// before the first fetch, and after a seek or a failed fetch.
    #[must_use]
    pub fn current_lag(&self, partition: &TopicPartition) -> Option<i64> {
        Some((self.positions.log_ends(partition)?.readable.0 - self.position(partition)?.0).max(0))
    }

    /// The high watermark as of the last fetch. It is known when [`Consumer::current_lag`] is.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        Some(self.positions.log_ends(partition)?.high_watermark)
    }

    /// When the last fetch of a partition returned, and so how recent [`Consumer::current_lag`] is. Partitions of one
    /// response have the same time.
    #[must_use]
    pub fn last_fetched_at(&self, partition: &TopicPartition) -> Option<Instant> {
        Some(self.positions.log_ends(partition)?.fetched_at)
    }

    /// The group generation, or the member epoch under KIP-848. `None` if the consumer is not a member.
    #[must_use]
    pub fn generation_id(&self) -> Option<i32> {
        self.generation().map(|membership| membership.generation)
    }

    /// How long each rebalance took so far.
    #[must_use]
    pub fn rebalance_times(&self) -> &[Duration] {
        &self.rebalance_times
    }

    /// Returns up to `max.poll.records` records, or none after `timeout`. The records of earlier polls now count as
    /// processed, so auto commit includes them. Safe to cancel.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        self.poll_with(timeout, &mut ()).await
    }

    /// As [`Consumer::poll`], but also returns for each assignment change. Safe to cancel.
    pub async fn poll_event(&mut self, timeout: Duration) -> Result<ConsumerEvent, ConsumeError> {
        self.poll_up_to(self.config.max_poll_records, timeout).await
    }

    async fn poll_up_to(&mut self, max_records: usize, timeout: Duration) -> Result<ConsumerEvent, ConsumeError> {
        let deadline = Instant::now() + timeout;
        loop {
            self.last_poll.store(self.millis_since_start(), Ordering::Relaxed);
            if self.event.is_none() {
                self.complete_revocation().await;
            }
            self.auto_commit();
            // Handle signals before returning records, so that a backlog here does not delay the group's rebalance.
            while self.event.is_none()
                && let Ok(signal) = self.signals.try_recv()
            {
                self.on_signal(signal)?;
            }
            // Drive the requests in flight too. Commits in particular must not wait for the end of a backlog.
            while self.event.is_none()
                && let Some(Some(completion)) = self.in_flight.next().now_or_never()
            {
                self.on_completion(completion)?;
            }
            if self.event.is_none() {
                self.reconcile();
            }
            if let Some(event) = self.event.take() {
                return Ok(event);
            }
            self.step();
            let records = self.take_up_to(max_records);
            if !records.is_empty() {
                // Prefetch while the application processes these records.
                self.start_fetches();
                return Ok(ConsumerEvent::Records(records));
            }
            let wake = self.next_event().map_or(deadline, |at| at.min(deadline));
            tokio::select! {
                biased;
                Some(completion) = self.in_flight.next() => self.on_completion(completion)?,
                Some(signal) = self.signals.recv() => self.on_signal(signal)?,
                () = tokio::time::sleep_until(wake) => {
                    if deadline <= Instant::now() {
                        return Ok(ConsumerEvent::Records(vec![]));
                    }
                }
            }
        }
    }

    /// Commits the positions of all delivered records, and waits for the result.
    pub async fn commit(&mut self) -> Result<(), ConsumeError> {
        let offsets = self.positions.consumed();
        self.commit_offsets(offsets.clone()).await?;
        self.committed = offsets;
        Ok(())
    }

    /// The number of partitions of a topic; `None` if it does not exist.
    pub async fn partition_count(&mut self, topic: &str) -> Result<Option<i32>, ConsumeError> {
        let response = self.network.metadata(Some(&[topic.to_owned()]), false).await?;
        if let Some((topic, code)) = self.view.update(&response).into_iter().next()
            && code != ErrorCode::UnknownTopicOrPartition
        {
            return Err(ConsumeError::Topic { topic, code });
        }
        Ok(self.view.partition_count(topic))
    }

    /// Looks up the offset of each partition of a topic for a timestamp in milliseconds, or for Kafka's -1 (latest), -2
    /// (earliest) and so on. The offset is -1 if there is none. Does not retry.
    pub async fn offsets(
        &mut self,
        topic: &str,
        timestamp: i64,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumeError> {
        self.partition_count(topic).await?;
        let mut by_leader: BTreeMap<i32, Vec<(PartitionRequest, i64)>> = BTreeMap::new();
        let partitions = self.view.topic(topic).map(|view| view.partitions.clone()).unwrap_or_default();
        for (partition, view) in partitions {
            let leader = view.leader.ok_or(ClientError::Refused(ErrorCode::LeaderNotAvailable))?;
            let partition = TopicPartition::new(topic, partition);
            let requested = PartitionRequest { partition, serial: 0, offset: Offset(-1) };
            by_leader.entry(leader).or_default().push((requested, timestamp));
        }
        let mut found = BTreeMap::new();
        for (leader, requested) in by_leader {
            let listed = requests::list_offsets(&self.network, leader, &requested, self.config.isolation_level).await?;
            for (requested, result) in listed {
                let offset = result.map_err(ClientError::Refused)?;
                found.insert(requested.partition, offset.unwrap_or(Offset(-1)));
            }
        }
        Ok(found)
    }

    /// Commits if auto commit is enabled, and leaves the group.
    pub async fn close(mut self) -> Result<(), ConsumeError> {
        let mut outcome = Ok(());
        if let Some(group) = self.group.clone() {
            if self.config.enable_auto_commit {
                // Closing cancels the requests in flight, so repeat a commit that is not known to be stored.
                let is_stored = group.is_newest_commit_stored();
                outcome = match &self.membership.state {
                    MemberState::Joining { last_commit: Some((generation, offsets)), .. } if !is_stored => {
                        let timeout = self.config.connection.timeout;
                        group.commit(Some(generation.clone()), offsets.clone(), timeout).await
                    }
                    _ if !is_stored || self.positions.consumed() != self.committed => self.commit().await,
                    _ => Ok(()),
                };
            }
            self.stop_heartbeat();
            match &self.membership.session {
                Some(session) => session.leave().await,
                None if group.protocol == GroupProtocol::Classic => group.leave().await,
                None => {}
            }
        }
        outcome
    }

    fn millis_since_start(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn generation(&self) -> Option<Membership> {
        match &self.membership.state {
            MemberState::Stable(membership) => Some(membership.clone()),
            MemberState::InSession => self.membership.session.as_ref()?.membership(),
            MemberState::Outside | MemberState::Joining { .. } => None,
        }
    }

    /// Starts a commit of the delivered records if `auto.commit.interval.ms` has passed.
    fn auto_commit(&mut self) {
        let Some(group) = self.group.clone().filter(|_| self.config.enable_auto_commit) else { return };
        let now = Instant::now();
        if *self.next_commit.get_or_insert(now + self.config.auto_commit_interval) > now {
            return;
        }
        self.next_commit = Some(now + self.config.auto_commit_interval);
        let is_member_or_assigned = self.generation().is_some() || matches!(self.subscription, Subscription::Assigned);
        let offsets = self.positions.consumed();
        if !is_member_or_assigned || offsets.is_empty() || offsets == self.committed {
            return;
        }
        self.committed = offsets.clone();
        let commit = group.commit(self.generation(), self.with_epochs(offsets), self.config.auto_commit_interval);
        // If this commit fails, the next one covers its offsets. The heartbeats detect a rebalance independently.
        self.in_flight.push(Box::pin(async move { Completion::Committed(commit.await) }));
    }

    /// Takes buffered records. Drops those that a revocation or a seek has made stale.
    fn take_up_to(&mut self, max_records: usize) -> Vec<ConsumerRecord> {
        let mut taken = Vec::new();
        let mut paused = 0;
        // Compressed records can be far larger than their fetch.
        let mut bytes = 0;
        let max_bytes = self.config.fetch_max_bytes.max(1) as usize;
        while taken.len() < max_records && bytes < max_bytes {
            let Some(front) = self.buffered.get_mut(paused) else { break };
            if !self.positions.is_current(&front.requested) {
                self.buffered.remove(paused);
                continue;
            }
            if self.positions.is_paused(&front.requested.partition) {
                paused += 1;
                continue;
            }
            let count = front.records.len().min(max_records - taken.len());
            taken.extend(front.records.drain(..count).inspect(|record| {
                bytes += decode::payload_size(record.key.as_ref(), record.value.as_ref());
            }));
            // A batch that cannot be decoded is fetched again, and its error is reported then.
            if front.records.is_empty()
                && let Ok(decoded) = front.rest.decode()
            {
                self.positions.on_epochs(&front.requested, &decoded.epochs);
                front.records = decoded.records.into();
                front.next_offset = front.next_offset.max(decoded.next_offset.unwrap_or(front.next_offset));
            }
            let is_all = front.records.is_empty();
            let next_offset = front.records.front().map_or(front.next_offset, |record| record.offset);
            self.positions.on_delivered(&front.requested, next_offset, is_all);
            if is_all {
                self.buffered.remove(paused);
            }
        }
        taken
    }

    fn on_signal(&mut self, signal: Signal) -> Result<(), ConsumeError> {
        match (signal, &self.membership.state) {
            (Signal::Fatal(code), _) => {
                let group = self.config.group_id.clone().unwrap_or_default();
                self.lose_membership();
                return Err(ConsumeError::Group { group, cause: ClientError::Refused(code) });
            }
            (Signal::Unsupported(cause), _) => {
                let group = self.config.group_id.clone().unwrap_or_default();
                self.lose_membership();
                return Err(ConsumeError::Group { group, cause: cause.into() });
            }
            (Signal::AuthenticationFailed(cause), _) => {
                self.lose_membership();
                return Err(ClientError::Authentication(cause).into());
            }
            (Signal::Rejoin, MemberState::Stable(_)) => self.revoke_and_rejoin(),
            (Signal::JoinAsNewMember, MemberState::Stable(_)) => {
                self.group.as_ref().expect("only a consumer with a group joins").forget_member();
                self.lose_membership();
            }
            (Signal::JoinAsNewMember | Signal::Rejoin, MemberState::InSession) => self.lose_membership(),
            // It only wakes the poll.
            (Signal::Reconcile, _) => {}
            // The signal predates the current join.
            (_, MemberState::Outside | MemberState::Joining { .. }) => {}
        }
        Ok(())
    }

    fn join(&mut self) {
        let group = self.group.clone().expect("subscribe checked that there is a group");
        let GroupProtocol::Consumer { remote_assignor } = group.protocol.clone() else { return self.start_join(None) };
        self.positions.assign([]);
        self.committed.clear();
        let session = Session::new(group, self.wanted_topics(), remote_assignor);
        let heartbeat = session.clone().run(self.started, Arc::clone(&self.last_poll), self.signal_sender.clone());
        self.membership.heartbeat = Some(task::spawn(heartbeat));
        self.membership.session = Some(session);
        self.membership.state = MemberState::InSession;
    }

    /// Commits if auto commit is enabled, releases all partitions, and rejoins with the same member id.
    fn rejoin(&mut self) {
        let last_commit = self
            .generation()
            .filter(|_| self.config.enable_auto_commit)
            .map(|generation| (generation, self.with_epochs(self.positions.consumed())));
        self.start_join(last_commit.filter(|(_, offsets)| !offsets.is_empty()));
    }

    fn start_join(&mut self, last_commit: Option<(Membership, BTreeMap<TopicPartition, CommittedOffset>)>) {
        let group = self.group.clone().expect("subscribe checked that there is a group");
        self.stop_heartbeat();
        self.positions.assign([]);
        self.buffered.clear();
        self.committed.clear();
        let topics = self.wanted_topics();
        self.membership.topics.clone_from(&topics);
        let timeout = self.config.max_poll_interval.min(self.config.connection.timeout);
        let commit = last_commit.clone().map(|(generation, offsets)| group.commit(Some(generation), offsets, timeout));
        self.membership.state = MemberState::Joining { since: Instant::now(), last_commit };
        let create_missing = self.creates_topics();
        self.in_flight.push(Box::pin(async move {
            if let Some(commit) = commit {
                // The coordinator rejects this commit only if another member already owns the partitions.
                let _ = commit.await;
            }
            Completion::Joined(group.join(topics, create_missing).await)
        }));
    }

    fn on_joined(&mut self, joined: Joined) {
        let MemberState::Joining { since, .. } = self.membership.state else { return };
        self.rebalance_times.push(since.elapsed());
        let Joined { membership, assignment, watched } = joined;
        self.membership.state = MemberState::Stable(membership.clone());
        self.membership.watched = watched;
        self.positions.assign([]);
        self.add_partitions(assignment);
        self.metadata.is_wanted = true;
        let group = self.group.clone().expect("only a consumer with a group joins");
        let heartbeat =
            group.heartbeat(membership, self.started, Arc::clone(&self.last_poll), self.signal_sender.clone());
        self.membership.heartbeat = Some(task::spawn(heartbeat));
    }

    fn stop_heartbeat(&mut self) {
        if let Some(heartbeat) = self.membership.heartbeat.take() {
            heartbeat.abort();
        }
        // Discard its pending signals, which belong to the previous generation.
        while self.signals.try_recv().is_ok() {}
    }

    /// Whether Metadata requests may create topics. A pattern subscription must not recreate a deleted topic.
    fn creates_topics(&self) -> bool {
        self.config.allow_auto_create_topics && !matches!(self.subscription, Subscription::Matching(_))
    }

    /// The subscribed topics. For a pattern, these are the matching topics in the cached metadata.
    fn wanted_topics(&self) -> Vec<String> {
        match &self.subscription {
            Subscription::None | Subscription::Assigned => vec![],
            Subscription::Topics(topics) => topics.iter().cloned().collect(),
            Subscription::Matching(matches) => {
                let is_hidden = |is_internal: bool| is_internal && self.config.exclude_internal_topics;
                let all = self.view.topics().filter(|(name, view)| matches(name) && !is_hidden(view.is_internal));
                all.map(|(name, _)| name.to_owned()).collect()
            }
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.stop_heartbeat();
    }
}
