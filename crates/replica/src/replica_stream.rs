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
//! A subscription that is catching up waits for the follower's grants, and for its throttles (KIP-73). It waits outside
//! the backlog and does not delay the others.
//!
//! Invariant: only this stream changes a leader's view of a follower. A client's Fetch as a follower is rejected.

mod lane;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use vltava_host::task;
use vltava_peer::replica::{
    Acknowledge, FollowerFlow, FollowerFrame, FollowerFrames, Hello, Subscribe, SubscriptionId, Update, UpdateKind,
};
use vltava_replication::FetchPosition;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};

use self::sender::Sender;
use crate::dirty_set::DirtySet;
use crate::partition::{FollowerRead, Partition, ReadSource, ThrottledSides};
use crate::quota::Quota;
use crate::stream_memory::MemoryShare;

/// The most subscriptions per stream. A stream with more is closed.
const MAX_SUBSCRIPTIONS: usize = 1_000_000;

/// The most concurrent disk reads per stream. Each holds one chunk until it is sent.
const DISK_READS: usize = 4;

/// How long a new high watermark may wait for a frame, unless consumers are sent to followers.
pub(crate) const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(50);

/// The throttle rates, in bytes per second.
pub(crate) struct Rates {
    pub leader: u64,
    pub follower: u64,
    pub balancer: u64,
}

/// The throttles on replication to out-of-sync replicas.
pub(crate) struct Throttle<'a> {
    /// Shared by all streams of this broker.
    pub leader: &'a Quota,
    /// Shared by the streams of this follower. It applies only if the follower issues no grants.
    pub follower: &'a Quota,
    /// Shared by all streams of this broker.
    pub balancer: &'a Quota,
    /// Whether the balancer is adding this follower to a partition.
    pub is_balanced: &'a (dyn Fn(TopicPartition) -> bool + Sync),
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
        let of_user =
            of(sides.leader, self.leader, rates.leader).max(of(sides.follower, self.follower, rates.follower));
        of_user.max(of(sides.balancer, self.balancer, rates.balancer))
    }

    fn record(&self, sides: ThrottledSides, bytes: u64) {
        if sides.leader {
            self.leader.record(bytes);
        }
        if sides.follower {
            self.follower.record(bytes);
        }
        if sides.balancer {
            self.balancer.record(bytes);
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
    memory: MemoryShare,
    partition: &'a (dyn Fn(TopicPartition) -> Option<Arc<Partition>> + Sync),
    throttle: Throttle<'a>,
    high_watermark_delay: Duration,
    on_frame: &'a (dyn Fn() + Sync),
) -> BoxFuture<'a, ()> {
    Box::pin(exchange(hello, frames, memory, partition, throttle, high_watermark_delay, on_frame))
}

async fn exchange(
    hello: &Hello,
    mut frames: FollowerFrames,
    memory: MemoryShare,
    partition: &(dyn Fn(TopicPartition) -> Option<Arc<Partition>> + Sync),
    throttle: Throttle<'_>,
    high_watermark_delay: Duration,
    on_frame: &(dyn Fn() + Sync),
) {
    let stream = FollowerStream::new(hello.follower, hello.credit_bytes);
    let replies = frames.replies();
    let receive = async {
        loop {
            match frames.next_with_flow().await {
                Some(Ok((frame, flow))) => {
                    on_frame();
                    if let Some(flow) = flow {
                        stream.on_flow(flow);
                    }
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
            let done = &done;
            let dirty = &stream.dirty;
            async move {
                let read = task::blocking(move || read.run()).await;
                // Waits until the sender has taken the previous read. Fails only when the stream ends.
                let _ = done.send(read).await;
                dirty.wake();
            }
        });
    let send = async {
        let mut sender = Sender::new(&stream, memory, throttle, high_watermark_delay, to_disk, from_disk);
        loop {
            while let Some(frame) = sender.next_frame() {
                if replies.send(frame).await.is_err() {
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
    /// The flow control that the sender has not taken yet.
    flow: Mutex<Option<FollowerFlow>>,
}

/// A subscription whose log matched.
#[derive(Clone)]
struct Subscribed {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    /// The high watermark, log start offset and `awaits_flush` of the last update.
    last_sent: Option<(Offset, Offset, bool)>,
    /// Whether the last read reached the log end.
    is_at_end: bool,
}

/// A subscription's next read, which may block on the disk.
struct DiskRead {
    id: SubscriptionId,
    subscribed: Subscribed,
    max_bytes: usize,
    sides: ThrottledSides,
}

/// The result of a [`DiskRead`].
struct ReadFromDisk {
    id: SubscriptionId,
    sides: ThrottledSides,
    read: Result<Option<FollowerRead>, ErrorCode>,
}

impl Subscribed {
    fn read(&self, max_bytes: usize, source: ReadSource) -> Result<Option<FollowerRead>, ErrorCode> {
        self.partition.read_for_follower(self.leader_epoch, self.next_offset, max_bytes, source)
    }
}

impl DiskRead {
    fn run(self) -> ReadFromDisk {
        ReadFromDisk { id: self.id, sides: self.sides, read: self.subscribed.read(self.max_bytes, ReadSource::Disk) }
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
            flow: Mutex::default(),
        }
    }

    fn on_flow(&self, mut flow: FollowerFlow) {
        let mut pending = self.flow.lock();
        if let Some(earlier) = pending.take() {
            flow.grants.splice(..0, earlier.grants);
        }
        *pending = Some(flow);
        self.dirty.wake();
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
            is_at_end: false,
        };
        self.subscriptions.lock().insert(id, subscribed);
        match partition.on_follower_subscribed(&subscription, &self.dirty, id) {
            Ok(FetchPosition::Matches) => self.dirty.mark(id),
            Ok(FetchPosition::Diverging(end)) => self.end(id, UpdateKind::Diverging(end)),
            Ok(FetchPosition::OtherBatch) => self.end(id, UpdateKind::OtherBatch),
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
