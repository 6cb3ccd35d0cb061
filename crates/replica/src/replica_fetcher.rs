//! The follower side of replica streams: for each shard, one stream to each broker that leads one of its partitions.
//! A shard is a fixed share of the partitions, and its streams run on one data thread.
//!
//! A stream is opened when there is a partition to follow, and reopened after a backoff when it breaks. In a new stream
//! every partition subscribes again from its log end offset, so only its truncation in progress outlasts a stream.

mod granter;
mod truncations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, MissedTickBehavior};
use vltava_host::data_threads;
use vltava_host::task::{self, JoinHandle};
use vltava_metadata::Endpoint;
use vltava_peer::client::{NodeAddress, NodeChannel};
use vltava_peer::failures::{Transfer, TransferFailures};
use vltava_peer::replica::{
    FollowerFlow, FollowerFrame, FollowerMessage, Hello, LeaderFrame, LeaderFrames, Subscribe, SubscriptionId, Update,
    UpdateKind, follow_with_flow,
};
use vltava_peer::{CallError, Plane};
use vltava_replication::catch_up::Grant;
use vltava_types::{Backoff, BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, TopicPartition, mutation};

use self::granter::{Granter, StreamGrants};
use self::truncations::Truncations;
use crate::dirty_set::DirtySet;
use crate::disk::Disk;
use crate::partition::{LeaderUpdateError, Partition};
use crate::stream_memory::MemoryShare;

/// After a stream breaks. It grows while no stream can be opened.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// How long opening a stream may take. The connection's own timeouts detect a silent leader much sooner.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader closes a silent connection, and a follower has nothing else to send while a large batch arrives.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1500);

/// The most subscriptions in one frame, so that the leader serves the first while the others cross a slow link.
const FRAME_SUBSCRIPTIONS: usize = 256;

/// The pause before a partition resubscribes when one side has not learned of an election yet.
const ELECTION_PAUSE: Duration = Duration::from_millis(20);

/// A partition whose log the leader has not created yet waits one more [`ELECTION_PAUSE`] for every 40 partitions that
/// already wait. Otherwise thousands of retries would slow the creation down.
const PAUSED_PER_STEP: usize = 40;
const MAX_CREATION_PAUSE: Duration = Duration::from_millis(500);

/// The pause before a partition resubscribes after any other rejection, or after it failed to apply an update.
const REJECTION_PAUSE: Duration = Duration::from_millis(200);

/// The pause before a partition resubscribes when its disk is full or hangs.
const DISK_PAUSE: Duration = Duration::from_secs(1);

/// Each stream has a connection and a credit of its own.
const MAX_SHARDS: usize = 64;

/// What fetchers need from their broker.
pub(crate) trait FetcherContext: Send + Sync + 'static {
    fn node_id(&self) -> BrokerId;
    fn cluster_id(&self) -> String;
    /// This broker's current epoch, which subscriptions carry (KIP-903).
    fn broker_epoch(&self) -> BrokerEpoch;
    /// Another broker's gRPC endpoint, from the latest image.
    fn peer(&self, broker: BrokerId) -> Option<Endpoint>;
    /// The most bytes of records that may be in flight in one stream.
    fn credit_bytes(&self) -> u64;
    fn memory_share(&self) -> MemoryShare;
    fn failures(&self) -> &TransferFailures;
    /// `num.replica.fetchers`.
    fn min_shards(&self) -> usize;
    fn on_stream_opened(&self, leader: BrokerId);
    /// A stream that was open has broken.
    fn on_stream_lost(&self, leader: BrokerId);
}

/// The fetchers of one broker, one for each shard and leader.
pub(crate) struct Fetchers {
    context: Arc<dyn FetcherContext>,
    shards: Vec<Mutex<BTreeMap<BrokerId, Fetcher>>>,
    /// The number of streams opened so far. A leader uses a stream's number to recognize the latest one.
    streams: Arc<AtomicU64>,
    granter: Arc<Granter>,
    granting: JoinHandle<()>,
}

struct Fetcher {
    assignment: Arc<Assignment>,
    task: JoinHandle<()>,
}

/// The partitions assigned to one fetcher.
#[derive(Default)]
struct Assignment {
    assigned: Mutex<AssignedPartitions>,
    changed: Notify,
}

#[derive(Default)]
struct AssignedPartitions {
    partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    /// The partitions added, changed or removed since the stream last checked, so that the cost of an image is
    /// proportional to its changes.
    changes: BTreeSet<TopicPartition>,
}

impl Fetchers {
    /// `throttled_rate` returns the current `follower.replication.throttled.rate`.
    pub(crate) fn new(
        context: Arc<dyn FetcherContext>,
        disks: &[Arc<Disk>],
        throttled_rate: impl Fn() -> u64 + Send + 'static,
    ) -> Self {
        let shards = context.min_shards().max(data_threads::count()).min(MAX_SHARDS);
        let granter = Arc::new(Granter::new(disks.to_vec()));
        let granting = task::spawn(task::critical("catch-up grants", Arc::clone(&granter).run(throttled_rate)));
        Self {
            context,
            shards: (0..shards).map(|_| Mutex::default()).collect(),
            streams: Arc::default(),
            granter,
            granting,
        }
    }

    /// A topic's partitions are hashed and not dealt out in turn: leaders are, so one leader's would share a shard. The
    /// shard never changes, because a leader rejects a subscription in an older stream than the last one's.
    fn shard_of(&self, partition: TopicPartition) -> usize {
        /// 2^32 divided by the golden ratio, whose multiples are evenly spread.
        const SPREAD: u32 = 0x9E37_79B9;
        let topic = u128::from_be_bytes(partition.topic_id.0.0) as u32;
        let hash = topic.wrapping_add_signed(partition.partition.value()).wrapping_mul(SPREAD);
        ((u64::from(hash) * self.shards.len() as u64) >> u32::BITS) as usize
    }

    /// Assigns the partition to the fetcher for `leader`, and removes it from all others.
    pub(crate) fn follow(&self, leader: BrokerId, partition: &Arc<Partition>) {
        let shard = self.shard_of(partition.id());
        let mut by_leader = self.shards[shard].lock();
        for (_, fetcher) in by_leader.iter().filter(|(other, _)| **other != leader) {
            fetcher.assignment.remove(partition.id());
        }
        let fetcher = by_leader.entry(leader).or_insert_with(|| {
            let assignment = Arc::<Assignment>::default();
            let context = Arc::clone(&self.context);
            let streams = Arc::clone(&self.streams);
            let task = data_threads::spawn(
                shard,
                task::critical(
                    "replica fetcher",
                    run(context, leader, Arc::clone(&assignment), streams, Arc::clone(&self.granter)),
                ),
            );
            Fetcher { assignment, task }
        });
        fetcher.assignment.add(partition);
    }

    /// Removes the partition from all fetchers.
    pub(crate) fn unfollow(&self, partition: TopicPartition) {
        for fetcher in self.shards[self.shard_of(partition)].lock().values() {
            fetcher.assignment.remove(partition);
        }
    }

    /// Makes the partition subscribe again to its current leader, as after a log reset.
    pub(crate) fn recheck(&self, partition: TopicPartition) {
        for fetcher in self.shards[self.shard_of(partition)].lock().values() {
            fetcher.assignment.recheck(partition);
        }
    }

    /// Reopens the streams with the broker epoch of a new registration.
    pub(crate) fn on_registered(&self) {
        for shard in &self.shards {
            shard.lock().values().for_each(|fetcher| fetcher.assignment.changed.notify_one());
        }
    }

    /// Ends all streams.
    pub(crate) fn stop(&self) {
        for fetcher in self.shards.iter().flat_map(|shard| std::mem::take(&mut *shard.lock()).into_values()) {
            fetcher.task.abort();
        }
    }
}

impl Drop for Fetchers {
    fn drop(&mut self) {
        self.stop();
        self.granting.abort();
    }
}

impl Assignment {
    fn add(&self, partition: &Arc<Partition>) {
        let mut assigned = self.assigned.lock();
        assigned.partitions.insert(partition.id(), Arc::clone(partition));
        assigned.changes.insert(partition.id());
        self.changed.notify_one();
    }

    fn remove(&self, partition: TopicPartition) {
        let mut assigned = self.assigned.lock();
        if assigned.partitions.remove(&partition).is_some() {
            assigned.changes.insert(partition);
            self.changed.notify_one();
        }
    }

    fn recheck(&self, partition: TopicPartition) {
        let mut assigned = self.assigned.lock();
        if assigned.partitions.contains_key(&partition) {
            assigned.changes.insert(partition);
            self.changed.notify_one();
        }
    }

    fn get(&self, partition: TopicPartition) -> Option<Arc<Partition>> {
        self.assigned.lock().partitions.get(&partition).cloned()
    }

    fn take_changes(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.assigned.lock().changes)
    }

    /// Returns all partitions, for a new stream, and clears the changes.
    fn take_all(&self) -> BTreeSet<TopicPartition> {
        let mut assigned = self.assigned.lock();
        assigned.changes.clear();
        assigned.partitions.keys().copied().collect()
    }

    fn is_empty(&self) -> bool {
        self.assigned.lock().partitions.is_empty()
    }
}

/// Keeps a stream to `leader` open while any partition is assigned to it.
async fn run(
    context: Arc<dyn FetcherContext>,
    leader: BrokerId,
    assignment: Arc<Assignment>,
    streams: Arc<AtomicU64>,
    granter: Arc<Granter>,
) {
    let mut backoff = BACKOFF;
    let mut truncations = Truncations::new();
    loop {
        while assignment.is_empty() {
            assignment.changed.notified().await;
        }
        if let Some(peer) = context.peer(leader) {
            let hello = Hello {
                cluster_id: context.cluster_id(),
                follower: context.node_id(),
                leader,
                credit_bytes: context.credit_bytes(),
            };
            let channel = NodeChannel::new(&NodeAddress::new(leader, &peer), Plane::Data);
            let outcome = match follow_with_flow(channel, hello, OPEN_TIMEOUT).await {
                Ok((frames, updates)) => {
                    tracing::debug!(%leader, "opened a replica stream");
                    context.on_stream_opened(leader);
                    let number = streams.fetch_add(1, Ordering::Relaxed);
                    let mut stream =
                        Stream::new(&*context, leader, number, &assignment, frames, &granter, &mut truncations);
                    let outcome = stream.run(updates).await;
                    if outcome.is_err() {
                        context.on_stream_lost(leader);
                    }
                    if stream.has_received || outcome.is_ok() {
                        backoff.reset();
                    }
                    outcome
                }
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                context.failures().record(Transfer::ReplicaStream, leader, &error);
            }
        }
        tokio::time::sleep(backoff.on_failure()).await;
    }
}

/// One open stream.
struct Stream<'a> {
    context: &'a dyn FetcherContext,
    leader: BrokerId,
    /// Greater than those of all earlier streams.
    number: u64,
    assignment: &'a Assignment,
    frames: mpsc::Sender<FollowerMessage>,
    /// The broker epoch of all subscriptions in this stream.
    broker_epoch: BrokerEpoch,
    /// Marked by partitions that have something to acknowledge, or whose leadership changed.
    dirty: Arc<DirtySet>,
    subscriptions: BTreeMap<SubscriptionId, Following>,
    /// Partitions that are subscribed.
    subscribed: BTreeMap<TopicPartition, SubscriptionId>,
    /// The partitions that wait to resubscribe, and until when.
    paused: BTreeMap<TopicPartition, Instant>,
    /// The partitions whose disk had no space for the leader's records.
    out_of_space: BTreeSet<TopicPartition>,
    truncations: &'a mut Truncations,
    next_id: SubscriptionId,
    received_bytes: u64,
    reported_bytes: u64,
    outgoing: FollowerFrame,
    has_received: bool,
    grants: StreamGrants<'a>,
    outgoing_grants: Vec<Grant>,
    memory: MemoryShare,
    /// The credits that each side has announced last. The lower one applies.
    own_credit_bytes: Option<u64>,
    leader_credit_bytes: u64,
}

struct Following {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
}

impl<'a> Stream<'a> {
    fn new(
        context: &'a dyn FetcherContext,
        leader: BrokerId,
        number: u64,
        assignment: &'a Assignment,
        frames: mpsc::Sender<FollowerMessage>,
        granter: &'a Granter,
        truncations: &'a mut Truncations,
    ) -> Self {
        Self {
            context,
            leader,
            number,
            assignment,
            frames,
            broker_epoch: context.broker_epoch(),
            dirty: Arc::default(),
            subscriptions: BTreeMap::new(),
            subscribed: BTreeMap::new(),
            paused: BTreeMap::new(),
            out_of_space: BTreeSet::new(),
            truncations,
            next_id: 1,
            received_bytes: 0,
            reported_bytes: 0,
            outgoing: FollowerFrame::default(),
            has_received: false,
            grants: granter.register((leader, number)),
            outgoing_grants: Vec::new(),
            memory: context.memory_share(),
            own_credit_bytes: None,
            leader_credit_bytes: u64::MAX,
        }
    }

    /// Runs until the stream breaks or is no longer needed.
    async fn run(&mut self, mut updates: LeaderFrames) -> Result<(), CallError> {
        self.reconcile(self.assignment.take_all());
        let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.send().await?;
            let next_retry = self.paused.values().min().copied();
            tokio::select! {
                biased;
                () = self.dirty.wait() => self.acknowledge(),
                () = self.assignment.changed.notified() => {
                    if self.assignment.is_empty() || self.context.broker_epoch() != self.broker_epoch {
                        return Ok(());
                    }
                    self.reconcile(self.assignment.take_changes());
                }
                Some((partition, outcome)) = self.truncations.next() => self.resubscribe(&partition, outcome),
                // Retries come before the leader's frames, which could otherwise starve them.
                () = sleep_until(next_retry) => {
                    let now = Instant::now();
                    let is_due = |(_, until): &(&TopicPartition, &Instant)| **until <= now;
                    self.reconcile(self.paused.iter().filter(is_due).map(|(partition, _)| *partition).collect());
                }
                // A heartbeat announces the credit again.
                _ = heartbeats.tick() => self.own_credit_bytes = None,
                () = self.grants.receive(&mut self.outgoing_grants) => {}
                message = updates.next_with_flow() => {
                    let (frame, flow) = message.ok_or_else(closed)??;
                    self.has_received = true;
                    self.receive(frame);
                    if let Some(flow) = flow {
                        self.leader_credit_bytes = flow.credit_bytes;
                        self.grants.on_flow(&flow, self.credit_bytes().min(flow.credit_bytes));
                    }
                }
            }
        }
    }

    /// Subscribes or unsubscribes these partitions to match the assignment.
    fn reconcile(&mut self, partitions: BTreeSet<TopicPartition>) {
        for partition in partitions {
            self.paused.remove(&partition);
            let subscribed = self.subscribed.get(&partition).copied();
            match (self.assignment.get(partition), subscribed) {
                (Some(_), None) if self.truncations.contains(partition) => {}
                (Some(partition), None) if self.is_out_of_space(&partition) || partition.is_disk_hung() => {
                    self.paused.insert(partition.id(), Instant::now() + DISK_PAUSE);
                }
                (Some(partition), None) => self.subscribe(partition),
                (None, Some(_)) if mutation::is_off("subscription") => {}
                (None, Some(id)) => {
                    self.remove_subscription(id);
                    self.outgoing.unsubscribe.push(id);
                }
                (Some(partition), Some(id)) if mutation::is_off("subscription") => {
                    self.remove_subscription(id);
                    self.outgoing.unsubscribe.push(id);
                    self.subscribe(partition);
                }
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
    }

    /// Whether the partition ran out of space and still has none. A partition on a full disk subscribes until that
    /// happens, because it may have every record already and then stays in sync.
    fn is_out_of_space(&mut self, partition: &Partition) -> bool {
        if partition.has_free_space() {
            self.out_of_space.remove(&partition.id());
        }
        self.out_of_space.contains(&partition.id())
    }

    fn subscribe(&mut self, partition: Arc<Partition>) {
        let id = self.next_id;
        // `None` means that a newer image has changed the role. The assignment then changes too.
        let subscription = partition.subscription_to(self.leader, self.broker_epoch, self.number, &self.dirty, id);
        let Some(subscription) = subscription else { return };
        self.next_id += 1;
        self.outgoing.subscribe.push(Subscribe { id, partition: partition.id(), subscription });
        self.subscribed.insert(partition.id(), id);
        self.subscriptions.insert(id, Following { partition, leader_epoch: subscription.leader_epoch });
    }

    fn remove_subscription(&mut self, id: SubscriptionId) -> Option<Following> {
        let following = self.subscriptions.remove(&id)?;
        self.subscribed.remove(&following.partition.id());
        Some(following)
    }

    /// Collects the acknowledgements of dirty subscriptions. Partitions whose subscription has ended subscribe again.
    fn acknowledge(&mut self) {
        for id in self.dirty.take() {
            let Some(following) = self.subscriptions.get(&id) else { continue };
            match following.partition.acknowledgement(following.leader_epoch, &self.dirty, id) {
                Some(acknowledge) => self.outgoing.acknowledge.push(acknowledge),
                None if mutation::is_off("subscription") => {}
                None => {
                    let following = self.remove_subscription(id).expect("it was found above");
                    self.outgoing.unsubscribe.push(id);
                    self.reconcile(BTreeSet::from([following.partition.id()]));
                }
            }
        }
    }

    fn receive(&mut self, frame: LeaderFrame) {
        for update in frame.updates {
            // Count the bytes even if the subscription has ended, because the leader's credit covers everything that it
            // sent.
            if let UpdateKind::Records(records) = &update.news {
                self.received_bytes += records.len() as u64;
            }
            self.apply(update);
        }
    }

    /// Applies one update. Any but records ends the subscription.
    ///
    /// Another thread may have moved the partition to a new leader epoch, so the partition checks the epoch again under
    /// its lock.
    fn apply(&mut self, update: Update) {
        let Update { id, high_watermark, log_start_offset, replicated_offset, awaits_flush, news } = update;
        let Some(following) = self.subscriptions.get(&id) else { return };
        let partition = &following.partition;
        let epoch = following.leader_epoch;
        if !matches!(news, UpdateKind::Refused(_)) && partition.reset_if_stale(epoch, high_watermark) {
            return self.unsubscribe_and_retry(id, Ok(()));
        }
        match news {
            UpdateKind::Records(records) => {
                match partition.on_leader_records(epoch, &records, high_watermark, log_start_offset, awaits_flush) {
                    Ok(()) => partition.on_replicated(replicated_offset),
                    Err(error) => self.unsubscribe_and_retry(id, Err(error)),
                }
            }
            UpdateKind::Diverging(end) => {
                self.truncate(id, move |it| it.on_leader_diverging(epoch, end, high_watermark))
            }
            UpdateKind::OtherBatch => self.truncate(id, move |it| it.on_other_batch(epoch, high_watermark)),
            UpdateKind::OutOfRange { log_start_offset: start, log_end_offset: end } => {
                self.truncate(id, move |it| it.on_leader_out_of_range(epoch, start, end, high_watermark));
            }
            UpdateKind::MovedToRemote { offset, producers } => {
                self.truncate(id, move |it| it.on_moved_to_remote(epoch, offset, &producers));
            }
            UpdateKind::Refused(code) => {
                tracing::debug!(
                    partition = %partition.name(), leader = %self.leader, %code, "the leader rejected a subscription"
                );
                if code == ErrorCode::PositionOutOfRange {
                    partition.on_found_incomplete();
                }
                let following = self.remove_subscription(id).expect("it was found above");
                self.resubscribe_after(following.partition.id(), rejection_pause(code, self.paused.len()));
            }
        }
    }

    /// Forgets a subscription that the leader has ended. The partition subscribes again after `work`.
    fn truncate(
        &mut self,
        id: SubscriptionId,
        work: impl FnOnce(&Partition) -> Result<(), LeaderUpdateError> + Send + 'static,
    ) {
        let following = self.remove_subscription(id).expect("the update has a subscription");
        self.truncations.start(following.partition, work);
    }

    /// Stops the leader from sending more, and subscribes again.
    fn unsubscribe_and_retry(&mut self, id: SubscriptionId, outcome: Result<(), LeaderUpdateError>) {
        self.outgoing.unsubscribe.push(id);
        let following = self.remove_subscription(id).expect("the update has a subscription");
        self.resubscribe(&following.partition, outcome);
    }

    /// Subscribes again, after a pause if the last update has failed.
    fn resubscribe(&mut self, partition: &Partition, outcome: Result<(), LeaderUpdateError>) {
        let pause = match outcome {
            Ok(()) => Duration::ZERO,
            Err(LeaderUpdateError::Full) => {
                tracing::debug!(
                    partition = %partition.name(), leader = %self.leader, "no free space for the leader's records"
                );
                self.out_of_space.insert(partition.id());
                partition.disk().room.on_stalled(partition.id());
                DISK_PAUSE
            }
            Err(error) => {
                tracing::warn!(
                    name: "every-30-seconds",
                    partition = %partition.name(), leader = %self.leader, %error, "rejected an update from the leader"
                );
                REJECTION_PAUSE
            }
        };
        self.resubscribe_after(partition.id(), pause);
    }

    fn resubscribe_after(&mut self, id: TopicPartition, pause: Duration) {
        if pause > Duration::ZERO {
            self.paused.insert(id, Instant::now() + pause);
        } else {
            self.reconcile(BTreeSet::from([id]));
        }
    }

    /// Sends the collected messages, or only the received byte count once it has grown by a quarter of the credit.
    async fn send(&mut self) -> Result<(), CallError> {
        let unreported = self.received_bytes - self.reported_bytes;
        let credit_bytes = self.credit_bytes();
        let is_new_credit = self.own_credit_bytes.replace(credit_bytes) != Some(credit_bytes);
        let flow = (is_new_credit || !self.outgoing_grants.is_empty())
            .then(|| FollowerFlow::new(credit_bytes, std::mem::take(&mut self.outgoing_grants)));
        let outgoing = &mut self.outgoing;
        let should_send = flow.is_some()
            || !outgoing.subscribe.is_empty()
            || !outgoing.unsubscribe.is_empty()
            || !outgoing.acknowledge.is_empty()
            || unreported * 4 >= credit_bytes.min(self.leader_credit_bytes);
        if !should_send {
            return Ok(());
        }
        let received_bytes = self.received_bytes;
        self.reported_bytes = received_bytes;
        let later = outgoing.subscribe.split_off(outgoing.subscribe.len().min(FRAME_SUBSCRIPTIONS));
        let frame = FollowerFrame { received_bytes, ..std::mem::take(outgoing) };
        self.frames.send((frame, flow)).await.map_err(|_| closed())?;
        for subscribe in later.chunks(FRAME_SUBSCRIPTIONS) {
            let frame = FollowerFrame { subscribe: subscribe.to_vec(), received_bytes, ..FollowerFrame::default() };
            self.frames.send((frame, None)).await.map_err(|_| closed())?;
        }
        Ok(())
    }

    fn credit_bytes(&self) -> u64 {
        self.context.credit_bytes().min(self.memory.credit_bytes())
    }
}

fn closed() -> CallError {
    CallError::Unreachable("the stream was closed".to_owned())
}

/// `paused` is the number of the stream's partitions that already wait to retry.
fn rejection_pause(code: ErrorCode, paused: usize) -> Duration {
    match code {
        // The leader's retention has passed this follower. Resubscribe at once to learn its log start offset.
        ErrorCode::OffsetOutOfRange => Duration::ZERO,
        ErrorCode::UnknownLeaderEpoch | ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch => ELECTION_PAUSE,
        ErrorCode::UnknownTopicOrPartition => {
            let steps = u32::try_from(1 + paused / PAUSED_PER_STEP).unwrap_or(u32::MAX);
            ELECTION_PAUSE.saturating_mul(steps).min(MAX_CREATION_PAUSE)
        }
        _ => REJECTION_PAUSE,
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::{ErrorCode, rejection_pause};

    #[test]
    fn only_retries_for_missing_logs_slow_down_with_their_number() {
        let pauses_ms = |code| [0, 39, 400, 10_000].map(|paused| rejection_pause(code, paused).as_millis());
        assert_eq!(pauses_ms(ErrorCode::UnknownTopicOrPartition), [20, 20, 220, 500]);
        assert_eq!(pauses_ms(ErrorCode::NotLeaderOrFollower), [20; 4]);
    }
}
