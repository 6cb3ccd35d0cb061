//! Runs the broker's one catch-up [`Budget`], within `follower.replication.throttled.rate`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use vltava_peer::replica::LeaderFlow;
use vltava_replication::catch_up::{Budget, Class, Grant, StreamId};

use crate::quota::Quota;

/// Waiting streams are checked at least this often, because the rate may have changed or a grant may be overdue.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Granter {
    state: Mutex<State>,
    changed: Notify,
    throttle: Quota,
    started: Instant,
}

#[derive(Default)]
struct State {
    budget: Budget,
    /// The budget bounds these queues.
    streams: BTreeMap<StreamId, mpsc::UnboundedSender<Grant>>,
    /// What throttled grants were charged and did not use. It pays for the next ones.
    refund_bytes: u64,
}

/// One stream's grants. Dropping it returns them to the budget.
pub(super) struct StreamGrants<'a> {
    granter: &'a Granter,
    id: StreamId,
    issued: mpsc::UnboundedReceiver<Grant>,
}

impl Granter {
    pub fn new() -> Self {
        Self { state: Mutex::default(), changed: Notify::new(), throttle: Quota::default(), started: Instant::now() }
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
        let State { budget, streams, refund_bytes } = &mut *self.state.lock();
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
        let State { budget, refund_bytes, .. } = &mut *self.granter.state.lock();
        for settlement in &flow.settlements {
            if let Some(grant) = budget.on_settled(self.id, *settlement, self.granter.now_ms())
                && grant.class == Class::Throttled
            {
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
