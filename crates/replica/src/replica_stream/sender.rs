//! Fills a leader's frames: first with the records that writes may wait for, then with granted catch-up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_peer::replica::{LeaderFlow, LeaderFrame, LeaderMessage, SubscriptionId, Update, UpdateKind};
use vltava_replication::catch_up::{Class, Demand};
use vltava_storage::PacedJob;
use vltava_types::ErrorCode;

use super::lane::{Lane, MAX_GRANT_WAIT};
use super::{DISK_READS, DiskRead, FollowerStream, ReadFromDisk, Subscribed, Throttle, last_update};
use crate::partition::{FollowerRead, ReadSource, ThrottledSides};
use crate::stream_memory::MemoryShare;

/// The most bytes read from one partition at a time. Larger chunks fall out of the CPU caches between the socket and
/// the follower's log.
const CHUNK_BYTES: usize = 256 * 1024;

/// A frame is sent once it has this many bytes of records, even if more are available.
const FRAME_BYTES: usize = 1024 * 1024;

/// A frame is sent once it has this many updates.
const FRAME_UPDATES: usize = 1024;

/// A throttled subscription is rechecked at least this often, because its rate may have changed or the replica may be
/// in sync.
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// Chooses what goes into the next frame.
pub(super) struct Sender<'a> {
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
    memory: MemoryShare,
    /// `None` for a follower of an older release, which issues no grants.
    follower_credit_bytes: Option<u64>,
    /// The credit for the current frame.
    credit_bytes: u64,
    /// The credit and the demand that the follower knows.
    announced: (u64, Demand),
    /// By [`Class`].
    lanes: [Lane; 2],
    /// When to check whether the subscriptions in the throttled lane still belong there.
    reclassify_at: Option<Instant>,
    /// Set after an in-sync frame, so that a busy stream does not keep its grants from being settled.
    is_catch_up_next: bool,
    /// When catch-up continues, if it had to pause for the commits of this broker's disks.
    catch_up_at: Option<Instant>,
}

/// A subscription that is ready to be read.
struct Ready {
    subscribed: Subscribed,
    /// The throttles that the leader applies.
    sides: ThrottledSides,
    /// The class of the grant that it needs, if any.
    class: Option<Class>,
}

impl<'a> Sender<'a> {
    pub fn new(
        stream: &'a FollowerStream,
        memory: MemoryShare,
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
            memory,
            follower_credit_bytes: None,
            credit_bytes: 0,
            announced: (0, Demand::default()),
            lanes: Default::default(),
            reclassify_at: None,
            is_catch_up_next: false,
            catch_up_at: None,
        }
    }

    /// How long the sender may sleep unless a subscription becomes dirty. `None` if nothing is throttled or held.
    pub fn pause(&self) -> Option<Duration> {
        let deadlines = self.held_until.into_iter().chain(self.reclassify_at).chain(self.catch_up_at);
        let pauses = deadlines.map(|until| until.saturating_duration_since(Instant::now()));
        (!self.throttled.is_empty()).then_some(self.pause).into_iter().chain(pauses).min()
    }

    /// `None` if there is nothing to send, or no credit to send it with.
    pub fn next_frame(&mut self) -> Option<LeaderMessage> {
        self.apply_flow();
        // The two kinds have separate frames, because a follower applies a frame only when all of it has arrived.
        let mut updates = if std::mem::take(&mut self.is_catch_up_next) { self.catch_up_updates() } else { Vec::new() };
        if updates.is_empty() {
            updates = self.in_sync_updates();
            self.is_catch_up_next = !updates.is_empty();
        }
        if updates.is_empty() {
            updates = self.catch_up_updates();
        }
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
        let flow = self.next_flow();
        (!updates.is_empty() || flow.is_some()).then_some((LeaderFrame { updates }, flow))
    }

    /// Takes the follower's grants, and works out the credit.
    fn apply_flow(&mut self) {
        if let Some(flow) = self.stream.flow.lock().take() {
            self.follower_credit_bytes = Some(flow.credit_bytes);
            for grant in flow.grants {
                self.lanes[grant.class as usize].on_grant(grant, Instant::now());
            }
        }
        self.credit_bytes = match self.follower_credit_bytes {
            Some(bytes) => self.own_credit_bytes().min(bytes),
            // It may confirm nothing until it has received a quarter of the credit that it asked for.
            None => self.own_credit_bytes().max(self.stream.credit_bytes.div_ceil(4)),
        };
    }

    fn own_credit_bytes(&self) -> u64 {
        self.memory.credit_bytes().min(self.stream.credit_bytes)
    }

    /// The flow control for the current frame, if the follower understands it and it has changed.
    fn next_flow(&mut self) -> Option<LeaderFlow> {
        self.follower_credit_bytes?;
        let mut settlements = Vec::new();
        for lane in &mut self.lanes {
            lane.settle_unused(|id| self.stream.subscriptions.lock().contains_key(&id), Instant::now);
            settlements.append(&mut lane.settlements);
            if self.throttled.is_empty() {
                lane.reset_if_empty();
            }
        }
        if !self.lanes[Class::Throttled as usize].waiting.is_empty() {
            self.reclassify_at.get_or_insert_with(|| Instant::now() + THROTTLE_PAUSE);
        }
        let credit_bytes = self.own_credit_bytes();
        let demand = self.lanes.each_ref().map(Lane::demand_bytes);
        let has_changed = std::mem::replace(&mut self.announced, (credit_bytes, demand)) != (credit_bytes, demand);
        (has_changed || !settlements.is_empty()).then(|| LeaderFlow::new(credit_bytes, demand, settlements))
    }

    /// The updates that need no grant, and those of finished disk reads.
    fn in_sync_updates(&mut self) -> Vec<Update> {
        self.backlog.extend(self.stream.dirty.take());
        self.backlog.extend(std::mem::take(&mut self.throttled));
        self.pause = THROTTLE_PAUSE;
        self.lanes.iter_mut().for_each(|lane| lane.is_paused = false);
        if self.reclassify_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.backlog.extend(&self.lanes[Class::Throttled as usize].waiting);
        }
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
            updates.extend(self.on_read(id, sides, read.transpose()));
            self.queue_if_catching_up(id);
        }
        for id in ids.drain(..) {
            if !self.frame_has_space(frame_end, &updates) {
                self.cursor = id;
                break;
            }
            updates.extend(self.next_update(id));
        }
        self.candidates = ids;
        updates
    }

    /// Spends grants until one ends, or each waiting subscription has had a turn. One disk read is left to in-sync
    /// replicas.
    fn catch_up_updates(&mut self) -> Vec<Update> {
        let mut updates = Vec::new();
        self.catch_up_at.take_if(|at| *at <= Instant::now());
        if self.catch_up_at.is_some() {
            return updates;
        }
        for class in Class::ALL {
            while updates.len() + self.held.len() < FRAME_UPDATES
                && self.lanes[class as usize].settlements.is_empty()
                && self.lanes.iter().map(Lane::reads).sum::<usize>() < DISK_READS - 1
                && let Some((id, max_bytes)) = self.lanes[class as usize].begin_read()
            {
                match self.ready(id) {
                    Some(ready) => updates.extend(self.read(id, ready, max_bytes)),
                    None => _ = self.lanes[class as usize].end_read(id, 0),
                }
            }
        }
        updates.iter().for_each(|update| self.queue_if_catching_up(update.id));
        updates
    }

    /// Returns a subscription to its lane straight after a read, so that the lane keeps its other grants.
    fn queue_if_catching_up(&mut self, id: SubscriptionId) {
        if let Some(Ready { class: Some(class), .. }) = self.ready(id) {
            self.backlog.remove(&id);
            self.set_lane(id, Some(class));
        }
    }

    /// A subscription waits in at most one lane, and in none while it is being read.
    fn set_lane(&mut self, id: SubscriptionId, class: Option<Class>) {
        self.lanes.iter_mut().for_each(|lane| _ = lane.waiting.remove(&id));
        if let Some(class) = class {
            self.lanes[class as usize].waiting.insert(id);
        }
    }

    /// Whether more fits into the current frame, which ends when `sent_bytes` reaches `frame_end`.
    fn frame_has_space(&self, frame_end: u64, updates: &[Update]) -> bool {
        self.has_credit() && self.sent_bytes < frame_end && updates.len() + self.held.len() < FRAME_UPDATES
    }

    fn has_credit(&self) -> bool {
        let in_flight = self.sent_bytes.saturating_sub(self.stream.received_bytes.load(Ordering::Relaxed));
        in_flight < self.credit_bytes
    }

    /// Reads one subscription's next update unless it needs a grant, and removes it from the backlog unless it has more.
    fn next_update(&mut self, id: SubscriptionId) -> Option<Update> {
        self.backlog.remove(&id);
        let ready = self.ready(id);
        self.set_lane(id, ready.as_ref().and_then(|ready| ready.class));
        self.read(id, ready.filter(|ready| ready.class.is_none())?, self.credit_bytes / DISK_READS as u64)
    }

    /// `None` if the subscription has ended, or must wait for a throttle that the leader applies.
    fn ready(&mut self, id: SubscriptionId) -> Option<Ready> {
        let subscribed = self.stream.subscriptions.lock().get(&id).cloned()?;
        let throttles = subscribed.partition.catch_up_throttles(self.stream.follower, subscribed.next_offset);
        let class = self.follower_credit_bytes.and(throttles).and_then(|sides| {
            // A replica that keeps up with the log end is about to join the ISR. Waiting for its turn among the others
            // would put it behind again.
            if sides.follower { Some(Class::Throttled) } else { (!subscribed.is_at_end).then_some(Class::Unthrottled) }
        });
        let mut sides = throttles.unwrap_or_default();
        sides.follower &= class.is_none();
        sides.balancer =
            throttles.is_some() && !subscribed.is_at_end && (self.throttle.is_balanced)(subscribed.partition.id());
        let pause = self.throttle.pause(sides);
        if pause.is_zero() {
            return Some(Ready { subscribed, sides, class });
        }
        self.throttled.insert(id);
        self.pause = self.pause.min(pause);
        if let Some(class) = class {
            self.lanes[class as usize].is_paused |= pause < MAX_GRANT_WAIT;
        }
        None
    }

    fn read(&mut self, id: SubscriptionId, Ready { subscribed, sides, .. }: Ready, max_bytes: u64) -> Option<Update> {
        let max_bytes = max_bytes.min(CHUNK_BYTES as u64) as usize;
        let read = subscribed.read(max_bytes, ReadSource::PageCache).transpose();
        if read.is_some() {
            return self.on_read(id, sides, read);
        }
        self.reading.insert(id);
        // Fails only when the stream ends.
        let _ = self.to_disk.send(DiskRead { id, subscribed, max_bytes, sides });
        None
    }

    /// Charges a read to its grant, and drops it if it does not fit.
    fn on_read(
        &mut self,
        id: SubscriptionId,
        sides: ThrottledSides,
        read: Option<Result<FollowerRead, ErrorCode>>,
    ) -> Option<Update> {
        let bytes = if let Some(Ok(read)) = &read { read.records.len() as u64 } else { 0 };
        if self.lanes.iter().any(|lane| lane.is_reading(id)) {
            let partition = self.stream.subscriptions.lock().get(&id).map(|subscribed| subscribed.partition.clone());
            let until =
                partition.and_then(|partition| partition.disk().log_dir.pacer().charge(PacedJob::CatchUpRead, bytes));
            self.catch_up_at = self.catch_up_at.max(until);
        }
        let fits = self.lanes.iter_mut().all(|lane| lane.end_read(id, bytes));
        self.update(id, sides, read.filter(|_| fits)?)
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
            subscribed.is_at_end = !read.has_more;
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
