//! Reads the other nodes' clocks for the [`ClusterClock`], and logs when the local one is wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{info, warn};
use vltava_metadata::Endpoint;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress};
use vltava_types::BrokerId;

use crate::cluster_clock::{ClusterClock, MAX_READING_AGE_MS, NOTHING_EXPIRED, OtherClocks, TOLERANCE_MS, has_jumped};
use crate::replica_manager::local_broker::LocalBroker;

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval until two other clocks have been read, which are needed to outvote one, and while the
/// local clock is outvoted: after a sleep, the others may be set a moment later.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Also bounds the error of a reading.
const TIMEOUT: Duration = FIRST_CALL_TIMEOUT;

/// The most nodes that a broker asks.
const MAX_NODES: usize = 6;

pub(crate) struct ClockMonitor {
    broker: Arc<LocalBroker>,
    clock: Arc<ClusterClock>,
    readings: BTreeMap<BrokerId, Reading>,
    /// The last answer of each node whose release sends a cached time.
    cached: BTreeMap<BrokerId, Reading>,
    /// See [`OtherClocks::valid_until_ms`].
    valid_until_ms: i64,
    /// The last offsets that were published. They outlast their readings.
    offsets_ms: Vec<i64>,
    /// See [`OtherClocks::local_offset_ms`] and [`OtherClocks::compared_offset_ms`].
    local_offset_ms: Option<i64>,
    compared_offset_ms: Option<i64>,
    /// The state that was logged last.
    state: State,
    /// Dropped when the first comparison ends.
    first_comparison: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Copy)]
struct Reading {
    at_ms: i64,
    offset_ms: i64,
}

impl Reading {
    /// Whether the clock has advanced since `earlier`, by about the time that has passed.
    fn continues(self, earlier: Self) -> bool {
        let drift_ms = self.offset_ms.saturating_sub(earlier.offset_ms);
        earlier.at_ms - self.at_ms < drift_ms && drift_ms.saturating_abs() <= TOLERANCE_MS
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Right,
    Skewed,
    Unconfirmed,
}

impl ClockMonitor {
    /// From here on, a broker with peers deletes nothing by age until one of them has answered.
    pub fn new(broker: &Arc<LocalBroker>, clock: &Arc<ClusterClock>) -> Self {
        let mut monitor = Self {
            broker: Arc::clone(broker),
            clock: Arc::clone(clock),
            readings: BTreeMap::new(),
            cached: BTreeMap::new(),
            valid_until_ms: i64::MIN,
            offsets_ms: vec![],
            local_offset_ms: None,
            compared_offset_ms: None,
            state: State::Right,
            first_comparison: None,
        };
        monitor.publish();
        monitor
    }

    /// Completes once another clock agrees with the local one, or every node has answered or exceeded [`TIMEOUT`].
    pub fn first_comparison(&mut self) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = oneshot::channel();
        self.first_comparison = Some(sender);
        receiver.map(drop)
    }

    pub async fn run(mut self) {
        // An earlier image may lack the other brokers.
        drop(self.broker.controller.images().wait_for(|image| self.broker.is_registered_in(image)).await);
        loop {
            let nodes = self.nodes();
            let offset_ms = self.clock.local_offset_ms();
            self.read_clocks(&nodes).await;
            if self.first_comparison.is_some() && !self.cached.is_empty() {
                // A cached time counts from its second reading.
                tokio::time::sleep(RETRY_INTERVAL).await;
                self.read_clocks(&nodes).await;
            }
            self.on_compared(offset_ms);
            self.log_change();
            let is_settled = self.state != State::Skewed && nodes.len().min(2) <= self.readings.len();
            let _ = timeout(if is_settled { INTERVAL } else { RETRY_INTERVAL }, self.wait_for_jump()).await;
        }
    }

    async fn wait_for_jump(&self) {
        while !has_jumped(self.compared_offset_ms, self.clock.local_offset_ms()) {
            self.clock.has_jumped.notified().await;
        }
    }

    fn on_compared(&mut self, local_offset_ms: i64) {
        self.compared_offset_ms = Some(local_offset_ms);
        self.publish();
        self.first_comparison = None;
    }

    /// The other voters, then the live brokers, then the fenced ones.
    fn nodes(&self) -> BTreeMap<BrokerId, Endpoint> {
        let voters = self.broker.controller.voters().endpoints;
        let image = self.broker.committed_image();
        let mut brokers: Vec<_> = image.brokers.values().filter(|it| !voters.contains_key(&it.broker_id)).collect();
        brokers.sort_by_key(|broker| broker.fenced);
        let nodes = voters.into_iter().chain(brokers.iter().map(|broker| (broker.broker_id, broker.peer.clone())));
        nodes.filter(|(id, _)| *id != self.broker.id()).take(MAX_NODES).collect()
    }

    async fn read_clocks(&mut self, nodes: &BTreeMap<BrokerId, Endpoint>) {
        let began_ms = self.clock.monotonic_ms();
        let local_offset_ms = self.clock.local_offset_ms();
        self.readings.retain(|id, reading| nodes.contains_key(id) && began_ms - reading.at_ms < MAX_READING_AGE_MS);
        self.cached.retain(|id, _| nodes.contains_key(id));
        self.publish();
        let mut answers = FuturesUnordered::new();
        for (id, endpoint) in nodes {
            answers
                .push(async move { (*id, vltava_peer::clock::read(&NodeAddress::new(*id, endpoint), TIMEOUT).await) });
        }
        while let Some((id, answer)) = answers.next().await {
            let at_ms = self.clock.monotonic_ms();
            // A process that was paused or asleep can get an old answer before it notices the timeout.
            let is_recent = Duration::from_millis(at_ms.abs_diff(began_ms)) <= TIMEOUT
                && !has_jumped(Some(local_offset_ms), self.clock.local_offset_ms());
            if let (true, Ok(answer)) = (is_recent, answer) {
                let reading = Reading { at_ms, offset_ms: answer.time.value().saturating_sub(at_ms) };
                if answer.is_cached && !self.cached.insert(id, reading).is_some_and(|last| reading.continues(last)) {
                    self.readings.remove(&id);
                    self.publish();
                    continue;
                }
                if has_jumped(self.local_offset_ms.replace(local_offset_ms), local_offset_ms) {
                    self.readings.clear();
                }
                self.readings.insert(id, reading);
                self.valid_until_ms = at_ms + MAX_READING_AGE_MS;
                self.publish();
                if self.clock.read().skew_ms.saturating_abs() <= TOLERANCE_MS {
                    self.on_compared(local_offset_ms);
                }
            }
        }
    }

    fn publish(&mut self) {
        let is_alone = self.nodes().is_empty();
        if !self.readings.is_empty() || is_alone {
            self.offsets_ms = self.readings.values().map(|reading| reading.offset_ms).collect();
            self.offsets_ms.sort_unstable();
        }
        // A sole voter is fully operational without the other brokers, so it keeps extrapolating their clocks.
        let is_sole_voter = self.broker.controller.voters().endpoints.keys().all(|id| *id == self.broker.id());
        let now_ms = self.clock.monotonic_ms();
        if is_sole_voter && now_ms <= self.valid_until_ms {
            self.valid_until_ms = now_ms + MAX_READING_AGE_MS;
        }
        self.clock.set(OtherClocks {
            offsets_ms: self.offsets_ms.clone(),
            valid_until_ms: self.valid_until_ms,
            are_required: !is_alone,
            local_offset_ms: self.local_offset_ms,
            compared_offset_ms: self.compared_offset_ms,
        });
    }

    fn log_change(&mut self) {
        let time = self.clock.read();
        let state = if time.deletion_time == NOTHING_EXPIRED {
            State::Unconfirmed
        } else if time.skew_ms.saturating_abs() > TOLERANCE_MS {
            State::Skewed
        } else {
            State::Right
        };
        if std::mem::replace(&mut self.state, state) == state {
            return;
        }
        match state {
            State::Right => info!("this broker relies on its own clock again"),
            State::Skewed => warn!(
                ahead_ms = time.skew_ms,
                "this broker's clock differs from the other nodes'; data expires by the earlier time. Synchronize the clocks"
            ),
            State::Unconfirmed if time.awaits_reading => warn!(
                "no other node has reported its clock; nothing expires until one does, and LogAppendTime topics reject \
                 writes. Start another node, or remove retired brokers with `kafka-cluster unregister`"
            ),
            State::Unconfirmed => {
                warn!("no other node has reported its clock; nothing expires until one does")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_time_counts_only_while_it_advances() {
        let reading = |at_ms, time_ms: i64| Reading { at_ms, offset_ms: time_ms - at_ms };
        for (at_ms, time_ms, continues) in [
            (1_100, 501_000, true),
            (10_000, 509_000, true),
            (1_100, 500_000, false),
            // Each of the server's threads has its own cache.
            (10_000, 501_000, false),
            (1_100, 900_000, false),
        ] {
            assert_eq!(reading(at_ms, time_ms).continues(reading(0, 500_000)), continues, "{at_ms} {time_ms}");
        }
    }
}
