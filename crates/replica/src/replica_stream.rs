//! The leading side of a replica stream: what one follower subscribed to, and what is sent to it.
//!
//! Partitions mark a subscription when it has news (records, a high watermark, the end of the leadership). The sender
//! looks at marked subscriptions only, so that idle partitions cost nothing, and sends ahead of the follower's word by
//! a limited number of bytes. Receiving and sending run side by side: neither waits for the other.
//!
//! What a follower missed may be on the disk only. It is read on threads that may wait, while all else of the stream goes on;
//! what was written lately is in the page cache, and read at once.
//!
//! A new high watermark alone is not worth a frame. It waits a moment for records of any partition to travel with.
//!
//! What an operator throttles (KIP-73) waits beside the backlog, and holds up nothing else of the stream.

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
    Acknowledge, FollowerFrame, FollowerFrames, Hello, LeaderFrame, News, Subscribe, SubscriptionId, Update,
};
use vltava_replication::FetchPosition;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};

use crate::dirty_set::DirtySet;
use crate::partition::{FollowerRead, Partition, Reach, ThrottledSides};
use crate::quota::Quota;

/// Bytes read of one partition at a time. Larger pieces fall out of the processor's caches between the socket and the
/// follower's log.
const CHUNK_BYTES: usize = 256 * 1024;

/// Bytes of records after which a frame is sent, even if more is at hand.
const FRAME_BYTES: usize = 1024 * 1024;

/// Updates after which a frame is sent.
const FRAME_UPDATES: usize = 1024;

/// Subscriptions of one stream; a follower with more is sent away.
const MAX_SUBSCRIPTIONS: usize = 1_000_000;

/// Reads of one stream that wait for disks at the same time. Each holds [`CHUNK_BYTES`] until they are sent.
const DISK_READS: usize = 4;

/// What is throttled is looked at again this often at least: its limit may be another by then, or the replica in sync.
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// How long a new high watermark may wait for a frame, unless consumers are sent to followers.
pub(crate) const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(50);

/// Bytes per second.
pub(crate) struct Rates {
    pub leader: u64,
    pub follower: u64,
}

/// What limits replication to replicas that are not in sync.
pub(crate) struct Throttle<'a> {
    /// Of all streams of this broker together.
    pub leader: &'a Quota,
    /// Of this stream. A follower of several leaders receives so much from each.
    pub follower: Quota,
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
        of(sides.leader, self.leader, rates.leader).max(of(sides.follower, &self.follower, rates.follower))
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

/// Serves one follower until its stream ends. `partition` finds what is hosted here.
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
                // Waits until what was read before is sent. Refused only when the stream ends.
                let _ = done.send(read).await;
                dirty.ring();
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
    /// Ends of subscriptions, to be sent before anything else.
    ends: Mutex<Vec<Update>>,
    /// Bytes of records that the follower has taken.
    received_bytes: AtomicU64,
}

/// A subscription whose log matched.
#[derive(Clone)]
struct Subscribed {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    /// What was last told besides records: high watermark, log start, and whether flushes are awaited.
    told: Option<(Offset, Offset, bool)>,
}

/// The next read of a subscription, where it may wait for the disk.
struct DiskRead {
    id: SubscriptionId,
    subscribed: Subscribed,
    sides: ThrottledSides,
}

/// What a [`DiskRead`] gave.
struct ReadFromDisk {
    id: SubscriptionId,
    sides: ThrottledSides,
    read: Result<Option<FollowerRead>, ErrorCode>,
}

impl Subscribed {
    fn read(&self, reach: Reach) -> Result<Option<FollowerRead>, ErrorCode> {
        self.partition.read_for_follower(self.leader_epoch, self.next_offset, CHUNK_BYTES, reach)
    }
}

impl DiskRead {
    fn run(self) -> ReadFromDisk {
        ReadFromDisk { id: self.id, sides: self.sides, read: self.subscribed.read(Reach::Disk) }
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

    /// Returns whether the stream goes on.
    fn receive(&self, frame: &FollowerFrame, partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>) -> bool {
        for id in &frame.unsubscribe {
            self.forget(*id);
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
            self.dirty.ring();
        }
        true
    }

    fn subscribe(&self, subscribe: &Subscribe, partition: impl Fn(TopicPartition) -> Option<Arc<Partition>>) {
        let Subscribe { id, subscription, .. } = *subscribe;
        // It may be deleted, or not be created here yet; the follower asks again as long as it is told to follow.
        let Some(partition) = partition(subscribe.partition) else {
            return self.end(id, News::Refused(ErrorCode::UnknownTopicOrPartition));
        };
        // Entered before the partition can mark it.
        let subscribed = Subscribed {
            partition: Arc::clone(&partition),
            leader_epoch: subscription.leader_epoch,
            next_offset: subscription.fetch_offset,
            told: None,
        };
        self.subscriptions.lock().insert(id, subscribed);
        match partition.on_follower_subscribed(&subscription, &self.dirty, id) {
            Ok(FetchPosition::Matches) => self.dirty.mark(id),
            Ok(FetchPosition::Diverging(end)) => self.end(id, News::Diverging(end)),
            Ok(FetchPosition::OutOfRange { log_start_offset, log_end_offset }) => {
                self.end(id, News::OutOfRange { log_start_offset, log_end_offset });
            }
            Err(code) => self.end(id, News::Refused(code)),
        }
    }

    fn acknowledge(&self, acknowledge: &Acknowledge) {
        let id = acknowledge.id;
        let Some(subscribed) = self.subscriptions.lock().get(&id).cloned() else { return };
        let Subscribed { partition, leader_epoch, .. } = subscribed;
        let taken = partition.on_follower_acknowledged(self.follower, leader_epoch, acknowledge, &self.dirty);
        if let Err(code) = taken {
            self.end(id, News::Refused(code));
        }
    }

    /// Ends a subscription and tells the follower why.
    fn end(&self, id: SubscriptionId, news: News) {
        self.forget(id);
        let update = last_update(id, news);
        self.ends.lock().push(update);
        self.dirty.ring();
    }

    fn forget(&self, id: SubscriptionId) {
        let subscribed = self.subscriptions.lock().remove(&id);
        if let Some(subscribed) = subscribed {
            subscribed.partition.on_follower_left(self.follower, &self.dirty, id);
        }
    }

    fn close(&self) {
        let subscriptions = std::mem::take(&mut *self.subscriptions.lock());
        for (id, subscribed) in subscriptions {
            subscribed.partition.on_follower_left(self.follower, &self.dirty, id);
        }
    }
}

/// Chooses what goes into the next frame.
struct Sender<'a> {
    stream: &'a FollowerStream,
    /// Subscriptions that have, or may have, something to send.
    backlog: BTreeSet<SubscriptionId>,
    /// Where the last frame stopped: the next one goes on from there, so that all get their turn.
    turn: SubscriptionId,
    sent_bytes: u64,
    throttle: Throttle<'a>,
    /// Subscriptions that have to wait, and how long.
    throttled: BTreeSet<SubscriptionId>,
    pause: Duration,
    /// Subscriptions whose next records are being read from the disk. Until these are sent, nothing else of them is.
    reading: BTreeSet<SubscriptionId>,
    to_disk: mpsc::UnboundedSender<DiskRead>,
    from_disk: mpsc::Receiver<ReadFromDisk>,
    /// Updates that bring only a high watermark, and when they are sent at the latest.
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
            turn: 0,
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

    /// How long there is nothing to do unless the stream has news; `None` if nothing is throttled or held.
    fn pause(&self) -> Option<Duration> {
        let held = self.held_until.map(|until| until.saturating_duration_since(Instant::now()));
        (!self.throttled.is_empty()).then_some(self.pause).into_iter().chain(held).min()
    }

    /// `None` if there is nothing to send, or no credit to send it with.
    fn next_frame(&mut self) -> Option<LeaderFrame> {
        self.backlog.append(&mut self.stream.dirty.take());
        self.backlog.append(&mut self.throttled);
        self.pause = THROTTLE_PAUSE;
        let mut updates = std::mem::take(&mut *self.stream.ends.lock());
        let frame_end = self.sent_bytes + FRAME_BYTES as u64;
        let from_turn = self.backlog.range(self.turn..).chain(self.backlog.range(..self.turn));
        let ids: Vec<SubscriptionId> = from_turn.filter(|id| !self.reading.contains(id)).copied().collect();
        while self.has_room(frame_end, &updates)
            && let Ok(ReadFromDisk { id, sides, read }) = self.from_disk.try_recv()
        {
            self.reading.remove(&id);
            // It has its turn again in the next frame: there may be more.
            self.stream.dirty.mark(id);
            updates.extend(read.transpose().and_then(|read| self.update(id, sides, read)));
        }
        for id in ids {
            if !self.has_room(frame_end, &updates) {
                self.turn = id;
                break;
            }
            updates.extend(self.next_update(id));
        }
        let is_due = self.held.len() >= FRAME_UPDATES || self.held_until.is_some_and(|until| until <= Instant::now());
        if is_due || !updates.is_empty() {
            // A subscription's later update replaces the held one.
            for update in &updates {
                self.held.remove(&update.id);
            }
            updates.extend(std::mem::take(&mut self.held).into_values());
            self.held_until = None;
        }
        (!updates.is_empty()).then_some(LeaderFrame { updates })
    }

    /// Whether more may go into the frame that is to end at `frame_end`, in bytes sent.
    fn has_room(&self, frame_end: u64, updates: &[Update]) -> bool {
        self.has_credit() && self.sent_bytes < frame_end && updates.len() + self.held.len() < FRAME_UPDATES
    }

    fn has_credit(&self) -> bool {
        let under_way = self.sent_bytes.saturating_sub(self.stream.received_bytes.load(Ordering::Relaxed));
        under_way < self.stream.credit_bytes
    }

    /// What is new of one subscription; takes it off the backlog unless there is more.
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
        match subscribed.read(Reach::PageCache).transpose() {
            Some(read) => self.update(id, sides, read),
            None => {
                self.reading.insert(id);
                // Refused only when the stream ends.
                let _ = self.to_disk.send(DiskRead { id, subscribed, sides });
                None
            }
        }
    }

    /// What to tell of a read, if the subscription has not ended meanwhile.
    fn update(
        &mut self,
        id: SubscriptionId,
        sides: ThrottledSides,
        read: Result<FollowerRead, ErrorCode>,
    ) -> Option<Update> {
        let read = match read {
            Ok(read) => read,
            Err(code) => {
                self.stream.forget(id);
                let news = News::Refused(code);
                return Some(last_update(id, news));
            }
        };
        let news = (read.high_watermark, read.log_start_offset, read.awaits_flush);
        let told = {
            let mut subscriptions = self.stream.subscriptions.lock();
            let subscribed = subscriptions.get_mut(&id)?;
            subscribed.next_offset = read.next_offset;
            subscribed.told.replace(news)
        };
        if read.has_more {
            self.backlog.insert(id);
        }
        if read.records.is_empty() && told == Some(news) {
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
            news: News::Records(read.records),
        };
        if bytes == 0 && told.is_some_and(|(_, start, awaits_flush)| (start, awaits_flush) == (news.1, news.2)) {
            self.held.insert(id, update);
            self.held_until.get_or_insert_with(|| Instant::now() + self.high_watermark_delay);
            return None;
        }
        Some(update)
    }
}

/// The offsets of an update that ends its subscription say nothing.
const fn last_update(id: SubscriptionId, news: News) -> Update {
    let zero = Offset(0);
    Update { id, high_watermark: zero, log_start_offset: zero, replicated_offset: zero, awaits_flush: false, news }
}
