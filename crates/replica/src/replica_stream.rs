//! The leader side of a replica stream: one follower's subscriptions, and the updates sent to it.
//!
//! A partition marks its subscription dirty when it has new records, a new high watermark or a new leader. The sender
//! checks only dirty subscriptions, so idle partitions cost nothing. It sends at most the follower's credit ahead of
//! the bytes that the follower has confirmed. Receiving and sending run concurrently.
//!
//! Recent records are in the page cache and are read inline. A follower that is catching up may need records from the
//! disk. Those are read on blocking threads, while the rest of the stream continues.
//!
//! An update with only a new high watermark waits briefly, to share a frame with the records of any partition.
//!
//! A throttled subscription (KIP-73) waits outside the backlog and does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use vltava_host::task;
use vltava_peer::replica::{
    Acknowledge, FollowerFrame, FollowerFrames, Hello, LeaderFrame, Subscribe, SubscriptionId, Update, UpdateKind,
};
use vltava_replication::FetchPosition;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};

use crate::dirty_set::DirtySet;
use crate::partition::{FollowerRead, Partition, ReadSource, ThrottledSides};
use crate::quota::Quota;

/// The most bytes read from one partition at a time. Larger chunks fall out of the CPU caches between the socket and
/// the follower's log.
const CHUNK_BYTES: usize = 256 * 1024;

/// A frame is sent once it has this many bytes of records, even if more are available.
const FRAME_BYTES: usize = 1024 * 1024;

/// A frame is sent once it has this many updates.
const FRAME_UPDATES: usize = 1024;

/// The most subscriptions per stream. A stream with more is closed.
const MAX_SUBSCRIPTIONS: usize = 1_000_000;

/// The most concurrent disk reads per stream. Each holds up to [`CHUNK_BYTES`] until they are sent.
const DISK_READS: usize = 4;

/// A throttled subscription is rechecked at least this often, because its rate may have changed or the replica may be
/// in sync.
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// How long a new high watermark may wait for a frame, unless consumers are sent to followers.
pub(crate) const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(50);

/// The throttle rates, in bytes per second.
pub(crate) struct Rates {
    pub leader: u64,
    pub follower: u64,
}

/// The throttles on replication to out-of-sync replicas.
pub(crate) struct Throttle<'a> {
    /// Shared by all streams of this broker.
    pub leader: &'a Quota,
    /// Shared by the streams of this follower. A follower of several leaders receives the full rate from each.
    pub follower: &'a Quota,
    pub rates: &'a (dyn Fn() -> Rates + Sync),
}

impl Throttle<'_> {
    /// How long to wait before more is sent.
    fn pause(&self, sides: ThrottledSides) -> Duration {
        if sides == ThrottledSides::default() {
            return Duration::ZERO;
        }
        let rates = (self.rates)();
        let of = |counts: bool, quota: &Quota, rate| if counts { quota.pause(rate) } else { Duration::ZERO };
        of(sides.leader, self.leader, rates.leader).max(of(sides.follower, self.follower, rates.follower))
    }

    fn record(&self, sides: ThrottledSides, bytes: u64) {
        if sides.leader {
            self.leader.record(bytes);
        }
        if sides.follower {
            self.follower.record(bytes);
        }
    }
}

/// Serves one follower until its stream ends. `partition` looks up a local replica.
///
/// Boxed, so that it is compiled and optimized with this crate, and not with the one that polls it.
#[inline(never)]
pub(crate) fn serve<'a>(
    hello: &'a Hello,
    frames: FollowerFrames,
    updates: mpsc::Sender<LeaderFrame>,
    partition: &'a (dyn Fn(TopicPartition) -> Option<Arc<Partition>> + Sync),
    throttle: Throttle<'a>,
    high_watermark_delay: Duration,
) -> BoxFuture<'a, ()> {
    Box::pin(exchange(hello, frames, updates, partition, throttle, high_watermark_delay))
}

async fn exchange(
    hello: &Hello,
    mut frames: FollowerFrames,
    updates: mpsc::Sender<LeaderFrame>,
    partition: &(dyn Fn(TopicPartition) -> Option<Arc<Partition>> + Sync),
    throttle: Throttle<'_>,
    high_watermark_delay: Duration,
) {
    let stream = FollowerStream::new(hello.follower, hello.credit_bytes);
    let receive = async {
        loop {
            match frames.next().await {
                Some(Ok(frame)) => {
                    if !stream.receive(&frame, partition) {
                        return;
                    }
                }
                None => return,
                Some(Err(error)) => {
                    tracing::debug!(follower = %hello.follower, %error, "replica stream broke");
                    return;
                }
            }
        }
    };
    let (to_disk, mut to_read) = mpsc::unbounded_channel::<DiskRead>();
    let (done, from_disk) = mpsc::channel(1);
    let read_from_disk =
        futures::stream::poll_fn(|context| to_read.poll_recv(context)).for_each_concurrent(DISK_READS, |read| {
            let (done, dirty) = (&done, &stream.dirty);
            async move {
                let read = task::blocking(move || read.run()).await;
                // Waits until the sender has taken the previous read. Fails only when the stream ends.
                let _ = done.send(read).await;
                dirty.wake();
            }
        });
    let send = async {
        let mut sender = Sender::new(&stream, throttle, high_watermark_delay, to_disk, from_disk);
        loop {
            while let Some(frame) = sender.next_frame() {
                if updates.send(frame).await.is_err() {
                    return;
                }
            }
            match sender.pause() {
                None => stream.dirty.wait().await,
                Some(pause) => _ = timeout(pause, stream.dirty.wait()).await,
            }
        }
    };
    tokio::select! {
        biased;
        () = receive => {}
        () = send => {}
        () = read_from_disk => {}
    }
    stream.close();
}

struct FollowerStream {
    follower: BrokerId,
    credit_bytes: u64,
    dirty: Arc<DirtySet>,
    subscriptions: Mutex<BTreeMap<SubscriptionId, Subscribed>>,
    /// Updates that end subscriptions. They are sent first.
    ends: Mutex<Vec<Update>>,
    /// The bytes of records that the follower has confirmed.
    received_bytes: AtomicU64,
}

/// A subscription whose log matched.
#[derive(Clone)]
struct Subscribed {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    /// The high watermark, log start offset and `awaits_flush` of the last update.
    last_sent: Option<(Offset, Offset, bool)>,
}

/// A subscription's next read, which may block on the disk.
struct DiskRead {
    id: SubscriptionId,
    subscribed: Subscribed,
    sides: ThrottledSides,
}

/// The result of a [`DiskRead`].
struct ReadFromDisk {
    id: SubscriptionId,
    sides: ThrottledSides,
    read: Result<Option<FollowerRead>, ErrorCode>,
}

impl Subscribed {
    fn read(&self, source: ReadSource) -> Result<Option<FollowerRead>, ErrorCode> {
        self.partition.read_for_follower(self.leader_epoch, self.next_offset, CHUNK_BYTES, source)
    }
}

impl DiskRead {
    fn run(self) -> ReadFromDisk {
        ReadFromDisk { id: self.id, sides: self.sides, read: self.subscribed.read(ReadSource::Disk) }
    }
}

impl FollowerStream {
    fn new(follower: BrokerId, credit_bytes: u64) -> Self {
        Self {
            follower,
            credit_bytes,
            dirty: Arc::default(),
            subscriptions: Mutex::default(),
            ends: Mutex::default(),
            received_bytes: AtomicU64::new(0),
        }
    }

    /// Handles a follower's frame. Returns false if the stream must be closed.
    fn receive(&self, frame: &FollowerFrame, partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>) -> bool {
        for id in &frame.unsubscribe {
            self.remove_subscription(*id);
        }
        for acknowledge in &frame.acknowledge {
            self.acknowledge(acknowledge);
        }
        for subscribe in &frame.subscribe {
            if self.subscriptions.lock().len() >= MAX_SUBSCRIPTIONS {
                tracing::warn!(follower = %self.follower, "too many subscriptions in one stream");
                return false;
            }
            self.subscribe(subscribe, &partition);
        }
        if self.received_bytes.swap(frame.received_bytes, Ordering::Relaxed) != frame.received_bytes {
            self.dirty.wake();
        }
        true
    }

    fn subscribe(&self, subscribe: &Subscribe, partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>) {
        let Subscribe { id, subscription, .. } = *subscribe;
        // The partition may be deleted or not created yet. The follower retries for as long as its metadata says to
        // follow.
        let Some(partition) = partition(subscribe.partition) else {
            return self.end(id, UpdateKind::Refused(ErrorCode::UnknownTopicOrPartition));
        };
        if let Some(moved) = partition.moved_to_remote(&subscription) {
            return self.end(id, moved);
        }
        // Insert the subscription before the partition can mark it dirty.
        let subscribed = Subscribed {
            partition: Arc::clone(&partition),
            leader_epoch: subscription.leader_epoch,
            next_offset: subscription.fetch_offset,
            last_sent: None,
        };
        self.subscriptions.lock().insert(id, subscribed);
        match partition.on_follower_subscribed(&subscription, &self.dirty, id) {
            Ok(FetchPosition::Matches) => self.dirty.mark(id),
            Ok(FetchPosition::Diverging(end)) => self.end(id, UpdateKind::Diverging(end)),
            Ok(FetchPosition::OutOfRange { log_start_offset, log_end_offset }) => {
                // Retention may have passed the follower since the check above. It still needs the producer state.
                let moved = partition.moved_to_remote(&subscription);
                self.end(id, moved.unwrap_or(UpdateKind::OutOfRange { log_start_offset, log_end_offset }));
            }
            Err(code) => self.end(id, UpdateKind::Refused(code)),
        }
    }

    fn acknowledge(&self, acknowledge: &Acknowledge) {
        let id = acknowledge.id;
        let Some(subscribed) = self.subscriptions.lock().get(&id).cloned() else { return };
        let Subscribed { partition, leader_epoch, .. } = subscribed;
        let outcome = partition.on_follower_acknowledged(self.follower, leader_epoch, acknowledge, &self.dirty);
        if let Err(code) = outcome {
            self.end(id, UpdateKind::Refused(code));
        }
    }

    /// Ends a subscription and tells the follower why.
    fn end(&self, id: SubscriptionId, kind: UpdateKind) {
        // A follower that must truncate needs to know whether other records are committed in place of its own.
        let partition = self.subscriptions.lock().get(&id).map(|subscribed| Arc::clone(&subscribed.partition));
        let high_watermark = partition.map_or(Offset(0), |partition| partition.high_watermark());
        self.remove_subscription(id);
        let update = Update { high_watermark, ..last_update(id, kind) };
        self.ends.lock().push(update);
        self.dirty.wake();
    }

    fn remove_subscription(&self, id: SubscriptionId) {
        let subscribed = self.subscriptions.lock().remove(&id);
        if let Some(subscribed) = subscribed {
            subscribed.partition.on_follower_unsubscribed(self.follower, &self.dirty, id);
        }
    }

    fn close(&self) {
        let subscriptions = std::mem::take(&mut *self.subscriptions.lock());
        for (id, subscribed) in subscriptions {
            subscribed.partition.on_follower_unsubscribed(self.follower, &self.dirty, id);
        }
    }
}

/// Chooses what goes into the next frame.
struct Sender<'a> {
    stream: &'a FollowerStream,
    /// Subscriptions that have, or may have, something to send.
    backlog: BTreeSet<SubscriptionId>,
    /// Where the last frame stopped. The next frame starts there, so that subscriptions are served round-robin.
    cursor: SubscriptionId,
    /// The subscriptions to check for the current frame. Empty between frames; kept for its capacity.
    candidates: Vec<SubscriptionId>,
    sent_bytes: u64,
    throttle: Throttle<'a>,
    /// The throttled subscriptions, and the shortest of their pauses.
    throttled: BTreeSet<SubscriptionId>,
    pause: Duration,
    /// The subscriptions with a disk read in progress. They send nothing else until its records are sent.
    reading: BTreeSet<SubscriptionId>,
    to_disk: mpsc::UnboundedSender<DiskRead>,
    from_disk: mpsc::Receiver<ReadFromDisk>,
    /// The updates that carry only a high watermark, and the deadline for sending them.
    held: BTreeMap<SubscriptionId, Update>,
    held_until: Option<Instant>,
    high_watermark_delay: Duration,
}

impl<'a> Sender<'a> {
    const fn new(
        stream: &'a FollowerStream,
        throttle: Throttle<'a>,
        high_watermark_delay: Duration,
        to_disk: mpsc::UnboundedSender<DiskRead>,
        from_disk: mpsc::Receiver<ReadFromDisk>,
    ) -> Self {
        Self {
            stream,
            backlog: BTreeSet::new(),
            cursor: 0,
            candidates: Vec::new(),
            sent_bytes: 0,
            throttle,
            throttled: BTreeSet::new(),
            pause: THROTTLE_PAUSE,
            reading: BTreeSet::new(),
            to_disk,
            from_disk,
            held: BTreeMap::new(),
            held_until: None,
            high_watermark_delay,
        }
    }

    /// How long the sender may sleep unless a subscription becomes dirty. `None` if nothing is throttled or held.
    fn pause(&self) -> Option<Duration> {
        let held = self.held_until.map(|until| until.saturating_duration_since(Instant::now()));
        (!self.throttled.is_empty()).then_some(self.pause).into_iter().chain(held).min()
    }

    /// `None` if there is nothing to send, or no credit to send it with.
    fn next_frame(&mut self) -> Option<LeaderFrame> {
        self.backlog.extend(self.stream.dirty.take());
        self.backlog.extend(std::mem::take(&mut self.throttled));
        self.pause = THROTTLE_PAUSE;
        let mut updates = std::mem::take(&mut *self.stream.ends.lock());
        let frame_end = self.sent_bytes + FRAME_BYTES as u64;
        let from_cursor = self.backlog.range(self.cursor..).chain(self.backlog.range(..self.cursor));
        let mut ids = std::mem::take(&mut self.candidates);
        ids.extend(from_cursor.filter(|id| !self.reading.contains(id)));
        while self.frame_has_space(frame_end, &updates)
            && let Ok(ReadFromDisk { id, sides, read }) = self.from_disk.try_recv()
        {
            self.reading.remove(&id);
            // Check it again for the next frame, because it may have more records.
            self.stream.dirty.mark(id);
            updates.extend(read.transpose().and_then(|read| self.update(id, sides, read)));
        }
        for id in ids.drain(..) {
            if !self.frame_has_space(frame_end, &updates) {
                self.cursor = id;
                break;
            }
            updates.extend(self.next_update(id));
        }
        self.candidates = ids;
        let is_due = self.held.len() >= FRAME_UPDATES || self.held_until.is_some_and(|until| until <= Instant::now());
        if is_due || !updates.is_empty() {
            // A subscription's later update replaces the held one.
            for update in &updates {
                self.held.remove(&update.id);
            }
            updates.reserve(self.held.len());
            // Unlike taking the map, this keeps its root node allocated.
            updates.extend(std::iter::from_fn(|| self.held.pop_first()).map(|(_, update)| update));
            self.held_until = None;
        }
        (!updates.is_empty()).then_some(LeaderFrame { updates })
    }

    /// Whether more fits into the current frame, which ends when `sent_bytes` reaches `frame_end`.
    fn frame_has_space(&self, frame_end: u64, updates: &[Update]) -> bool {
        self.has_credit() && self.sent_bytes < frame_end && updates.len() + self.held.len() < FRAME_UPDATES
    }

    fn has_credit(&self) -> bool {
        let in_flight = self.sent_bytes.saturating_sub(self.stream.received_bytes.load(Ordering::Relaxed));
        in_flight < self.stream.credit_bytes
    }

    /// Reads one subscription's next update, and removes it from the backlog unless it has more.
    fn next_update(&mut self, id: SubscriptionId) -> Option<Update> {
        self.backlog.remove(&id);
        let subscribed = self.stream.subscriptions.lock().get(&id).cloned()?;
        let sides = subscribed.partition.throttled_sides(self.stream.follower);
        let pause = self.throttle.pause(sides);
        if !pause.is_zero() {
            self.throttled.insert(id);
            self.pause = self.pause.min(pause);
            return None;
        }
        match subscribed.read(ReadSource::PageCache).transpose() {
            Some(read) => self.update(id, sides, read),
            None => {
                self.reading.insert(id);
                // Fails only when the stream ends.
                let _ = self.to_disk.send(DiskRead { id, subscribed, sides });
                None
            }
        }
    }

    /// Turns a read into an update. `None` if the subscription has ended, nothing has changed, or the update is held
    /// for a later frame.
    fn update(
        &mut self,
        id: SubscriptionId,
        sides: ThrottledSides,
        read: Result<FollowerRead, ErrorCode>,
    ) -> Option<Update> {
        let read = match read {
            Ok(read) => read,
            Err(code) => {
                self.stream.remove_subscription(id);
                let kind = UpdateKind::Refused(code);
                return Some(last_update(id, kind));
            }
        };
        let offsets = (read.high_watermark, read.log_start_offset, read.awaits_flush);
        let last_sent = {
            let mut subscriptions = self.stream.subscriptions.lock();
            let subscribed = subscriptions.get_mut(&id)?;
            subscribed.next_offset = read.next_offset;
            subscribed.last_sent.replace(offsets)
        };
        if read.has_more {
            self.backlog.insert(id);
        }
        if read.records.is_empty() && last_sent == Some(offsets) {
            return None;
        }
        let bytes = read.records.len() as u64;
        self.throttle.record(sides, bytes);
        self.sent_bytes += bytes;
        let update = Update {
            id,
            high_watermark: read.high_watermark,
            log_start_offset: read.log_start_offset,
            replicated_offset: read.replicated_offset,
            awaits_flush: read.awaits_flush,
            news: UpdateKind::Records(read.records),
        };
        if bytes == 0
            && last_sent.is_some_and(|(_, start, awaits_flush)| (start, awaits_flush) == (offsets.1, offsets.2))
        {
            self.held.insert(id, update);
            self.held_until.get_or_insert_with(|| Instant::now() + self.high_watermark_delay);
            return None;
        }
        Some(update)
    }
}

/// An update that ends its subscription. Its offsets are unused.
const fn last_update(id: SubscriptionId, kind: UpdateKind) -> Update {
    let zero = Offset(0);
    Update {
        id,
        high_watermark: zero,
        log_start_offset: zero,
        replicated_offset: zero,
        awaits_flush: false,
        news: kind,
    }
}
