//! Runs the broker's one catch-up [`Budget`], within `follower.replication.throttled.rate` and the pace of its disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use vltava_peer::replica::LeaderFlow;
use vltava_replication::catch_up::{Budget, Class, Grant, StreamId};
use vltava_storage::PacedJob;

use crate::disk::Disk;
use crate::quota::Quota;

/// Waiting streams are checked at least this often, because the rate may have changed or a grant may be overdue.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Granter {
    state: Mutex<State>,
    changed: Notify,
    throttle: Quota,
    disks: Vec<Arc<Disk>>,
    started: Instant,
}

#[derive(Default)]
struct State {
    budget: Budget,
    /// The budget bounds these queues.
    streams: BTreeMap<StreamId, mpsc::UnboundedSender<Grant>>,
    /// What throttled grants were charged and did not use. It pays for the next ones.
    refund_bytes: u64,
    /// Set while catch-up yields to the commits of the disks.
    paused_until: Option<Instant>,
}

/// One stream's grants. Dropping it returns them to the budget.
pub(super) struct StreamGrants<'a> {
    granter: &'a Granter,
    id: StreamId,
    issued: mpsc::UnboundedReceiver<Grant>,
}

impl Granter {
    pub fn new(disks: Vec<Arc<Disk>>) -> Self {
        Self {
            state: Mutex::default(),
            changed: Notify::new(),
            throttle: Quota::default(),
            disks,
            started: Instant::now(),
        }
    }

    pub fn register(&self, id: StreamId) -> StreamGrants<'_> {
        let (sender, issued) = mpsc::unbounded_channel();
        self.state.lock().streams.insert(id, sender);
        StreamGrants { granter: self, id, issued }
    }

    /// `throttled_rate` returns bytes per second.
    pub async fn run(self: Arc<Self>, throttled_rate: impl Fn() -> u64) {
        loop {
            let pause = self.issue(throttled_rate());
            match pause {
                Some(pause) => _ = timeout(pause, self.changed.notified()).await,
                None => self.changed.notified().await,
            }
        }
    }

    /// Issues all possible grants. Returns when to try again if nothing changes.
    fn issue(&self, throttled_rate: u64) -> Option<Duration> {
        let State { budget, streams, refund_bytes, paused_until } = &mut *self.state.lock();
        if let Some(until) = paused_until.filter(|until| *until > Instant::now()) {
            return Some(until.saturating_duration_since(Instant::now()));
        }
        let mut pause = self.throttle.pause(throttled_rate);
        while let Some((id, grant)) = budget.next_grant(pause.is_zero(), self.now_ms()) {
            streams[&id].send(grant).expect("a stream leaves the budget before it drops its receiver");
            if grant.class == Class::Throttled {
                self.throttle.record(grant.bytes.saturating_sub(*refund_bytes));
                *refund_bytes = refund_bytes.saturating_sub(grant.bytes);
                pause = self.throttle.pause(throttled_rate);
            }
        }
        let pause = if pause.is_zero() { RECHECK_INTERVAL } else { pause.min(RECHECK_INTERVAL) };
        Class::ALL.into_iter().any(|class| budget.has_demand(class)).then_some(pause)
    }

    /// Returns when catch-up may continue after these appends, unless it may now. A grant is for no particular disk, so
    /// each is charged an equal part.
    fn charge_disks(&self, bytes: u64) -> Option<Instant> {
        let charge =
            |disk: &Arc<Disk>| disk.log_dir.pacer().charge(PacedJob::CatchUpWrite, bytes / self.disks.len() as u64);
        self.disks.iter().filter_map(charge).max()
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

impl StreamGrants<'_> {
    /// Waits for grants, and adds them to `grants`. Cancel safe.
    pub async fn receive(&mut self, grants: &mut Vec<Grant>) {
        self.issued.recv_many(grants, usize::MAX).await;
    }

    /// Call it after the frame's records are appended, so that a slow disk slows the grants too.
    pub fn on_flow(&self, flow: &LeaderFlow, credit_bytes: u64) {
        let State { budget, refund_bytes, paused_until, .. } = &mut *self.granter.state.lock();
        for settlement in &flow.settlements {
            let Some(grant) = budget.on_settled(self.id, *settlement, self.granter.now_ms()) else { continue };
            // A leader exceeds a grant by at most half.
            *paused_until = self.granter.charge_disks(settlement.used_bytes.min(grant.bytes + grant.bytes / 2));
            if grant.class == Class::Throttled {
                self.granter.throttle.record(settlement.used_bytes.saturating_sub(grant.bytes));
                *refund_bytes += grant.bytes.saturating_sub(settlement.used_bytes);
            }
        }
        budget.on_demand(self.id, flow.demand, credit_bytes);
        self.granter.changed.notify_one();
    }
}

impl Drop for StreamGrants<'_> {
    fn drop(&mut self) {
        let State { budget, streams, .. } = &mut *self.granter.state.lock();
        budget.on_closed(self.id);
        streams.remove(&self.id);
        self.granter.changed.notify_one();
    }
}
