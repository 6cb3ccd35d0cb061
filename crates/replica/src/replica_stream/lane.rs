//! A leader's account of one class of catch-up in one stream: who waits, and which grants are open. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use vltava_peer::replica::SubscriptionId;
use vltava_replication::catch_up::{Grant, MIN_GRANT_BYTES, Settlement};

/// How long a grant may wait for the leader's throttle. Returning it costs a round trip, and keeping it delays the
/// follower's other streams.
pub(super) const MAX_GRANT_WAIT: Duration = Duration::from_millis(250);

/// Invariant: every grant is settled exactly once.
#[derive(Default)]
pub(super) struct Lane {
    /// The subscriptions that wait for a grant. They take turns, from `cursor`.
    pub waiting: BTreeSet<SubscriptionId>,
    /// Whether a subscription waits for the leader's throttle, for less than [`MAX_GRANT_WAIT`].
    pub is_paused: bool,
    pub settlements: Vec<Settlement>,
    cursor: SubscriptionId,
    free: VecDeque<OpenGrant>,
    /// The grants of the reads in progress.
    in_use: BTreeMap<SubscriptionId, OpenGrant>,
    /// The largest read that did not fit its grant, since the lane was last empty.
    needed_bytes: u64,
}

struct OpenGrant {
    grant: Grant,
    used_bytes: u64,
    received: Instant,
}

impl Lane {
    pub fn on_grant(&mut self, grant: Grant, now: Instant) {
        self.free.push_back(OpenGrant { grant, used_bytes: 0, received: now });
    }

    pub fn reads(&self) -> usize {
        self.in_use.len()
    }

    pub fn is_reading(&self, id: SubscriptionId) -> bool {
        self.in_use.contains_key(&id)
    }

    /// Gives a grant to the next subscription. Returns it and how many bytes it may read.
    pub fn begin_read(&mut self) -> Option<(SubscriptionId, u64)> {
        let id = *self.waiting.range(self.cursor..).next().or(self.waiting.first())?;
        let mut open = self.free.pop_front()?;
        while open.grant.bytes < self.needed_bytes {
            self.settle(&open);
            open = self.free.pop_front()?;
        }
        let max_bytes = open.grant.bytes - open.used_bytes;
        self.waiting.remove(&id);
        self.cursor = id.wrapping_add(1);
        self.in_use.insert(id, open);
        Some((id, max_bytes))
    }

    /// Charges a read to its grant, if it has one. Returns false if it must not be sent: batches are sent whole, so the
    /// subscription then keeps its turn and waits for a larger grant.
    ///
    /// A grant ends once half of it is used, and may be exceeded by half. A batch of its size therefore always fits.
    pub fn end_read(&mut self, id: SubscriptionId, bytes: u64) -> bool {
        let Some(mut open) = self.in_use.remove(&id) else { return true };
        let half = open.grant.bytes / 2;
        let fits = open.used_bytes + bytes <= open.grant.bytes + half;
        if fits {
            open.used_bytes += bytes;
        } else {
            self.needed_bytes = self.needed_bytes.max(bytes);
            self.waiting.insert(id);
            self.cursor = id;
        }
        if fits && open.used_bytes < half {
            self.free.push_front(open);
        } else {
            self.settle(&open);
        }
        fits
    }

    /// Settles the grants that nothing will use soon. The read of an ended subscription may hang with its disk.
    pub fn settle_unused(&mut self, is_subscribed: impl Fn(SubscriptionId) -> bool, now: impl Fn() -> Instant) {
        while let Some(id) = self.in_use.keys().copied().find(|id| !is_subscribed(*id)) {
            self.end_read(id, 0);
        }
        if !self.waiting.is_empty() || !self.in_use.is_empty() {
            return;
        }
        while let Some(open) = self.free.pop_front() {
            if self.is_paused && now() < open.received + MAX_GRANT_WAIT {
                return self.free.push_front(open);
            }
            self.settle(&open);
        }
    }

    /// Forgets the size of the batches, once nothing is left to catch up on.
    pub fn reset_if_empty(&mut self) {
        if self.demand_bytes() == 0 {
            self.needed_bytes = 0;
        }
    }

    /// The smallest grant that is of use, or zero if none is.
    pub fn demand_bytes(&self) -> u64 {
        let is_empty = self.waiting.is_empty() && self.in_use.is_empty() && !self.is_paused;
        if is_empty { 0 } else { self.needed_bytes.max(MIN_GRANT_BYTES) }
    }

    fn settle(&mut self, open: &OpenGrant) {
        self.settlements.push(Settlement::new(open.grant.id, open.used_bytes));
    }
}

#[cfg(test)]
mod tests {
    use vltava_replication::catch_up::Class;

    use super::*;

    fn lane(waiting: &[SubscriptionId], grants: &[u64], now: Instant) -> Lane {
        let mut lane = Lane { waiting: waiting.iter().copied().collect(), ..Lane::default() };
        (0..).zip(grants).for_each(|(id, bytes)| lane.on_grant(Grant::new(id, Class::Unthrottled, *bytes), now));
        lane
    }

    fn used(lane: &Lane) -> Vec<u64> {
        lane.settlements.iter().map(|settlement| settlement.used_bytes).collect()
    }

    #[test]
    fn small_reads_share_a_grant_and_a_large_batch_waits_for_its_own() {
        let mut lane = lane(&[1, 2, 3], &[20_000, 20_000, 90_000], Instant::now());
        for (turn, bytes, fits) in [((1, 20_000), 100, true), ((2, 19_900), 90_000, false), ((2, 90_000), 90_000, true)]
        {
            assert_eq!(lane.begin_read(), Some(turn));
            assert_eq!(lane.end_read(turn.0, bytes), fits);
        }
        assert_eq!((lane.begin_read(), used(&lane), lane.demand_bytes()), (None, vec![100, 0, 90_000], 90_000));
    }

    #[test]
    fn grants_return_from_an_ended_subscription_and_from_a_long_pause() {
        let now = Instant::now();
        let mut lane = Lane { is_paused: true, ..lane(&[1], &[20_000, 20_000], now) };
        lane.begin_read();
        lane.settle_unused(|_| false, || now);
        assert_eq!((lane.reads(), used(&lane)), (0, vec![]));
        lane.settle_unused(|_| false, || now + MAX_GRANT_WAIT);
        assert_eq!(used(&lane), [0, 0]);
    }
}
