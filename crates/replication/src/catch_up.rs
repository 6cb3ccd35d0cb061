//! Flow control for replicas that are catching up (docs/internals/replica-streams.md).
//!
//! A leader reports its [`Demand`], and sends committed records to a replica outside the ISR only against a [`Grant`].
//! It ends each grant with a [`Settlement`], behind the records. The time from grant to settlement is a round trip plus
//! every queue on the way, and the follower's [`Budget`] keeps the queues' part short, as LEDBAT does (RFC 6817).
//!
//! Invariant: in-sync replicas never wait for a grant. One [`Budget`] for each broker paces the others.

use std::collections::BTreeMap;

use vltava_types::BrokerId;

/// The smallest grant. It takes 65 ms at 2 Mbit/s.
pub const MIN_GRANT_BYTES: u64 = 16 * 1024;

/// The largest grant, unless one batch needs more.
const MAX_GRANT_BYTES: u64 = 256 * 1024;

const INITIAL_WINDOW_BYTES: u64 = 128 * 1024;

/// The queueing that catch-up may cause, in addition to half of the base delay.
const TARGET_QUEUE_MS: u64 = 50;

/// A longer delay is never taken for the link's round trip.
const MAX_BASE_DELAY_MS: u64 = 500;

/// After this time a grant no longer holds up other streams, and an unused window is measured again.
const STALE_AFTER_MS: u64 = 10_000;

/// Whether `follower.replication.throttled.replicas` lists a replica. A grant is valid for one class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Unthrottled,
    Throttled,
}

impl Class {
    /// In the order of their discriminants.
    pub const ALL: [Self; 2] = [Self::Unthrottled, Self::Throttled];
}

/// For each [`Class`], the smallest grant in bytes that a stream's leader can use. Zero if it has nothing to send.
pub type Demand = [u64; 2];

/// A follower's permission to send about `bytes` of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    pub id: u64,
    pub class: Class,
    pub bytes: u64,
}

/// The end of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settlement {
    pub grant_id: u64,
    pub used_bytes: u64,
}

impl Grant {
    #[must_use]
    pub const fn new(id: u64, class: Class, bytes: u64) -> Self {
        Self { id, class, bytes }
    }
}

impl Settlement {
    #[must_use]
    pub const fn new(grant_id: u64, used_bytes: u64) -> Self {
        Self { grant_id, used_bytes }
    }
}

/// A stream's leader and number.
pub type StreamId = (BrokerId, u64);

/// Decides which of a broker's streams gets the next grant.
///
/// One window covers all leaders, for the broker's own link. Each leader has another, so that one behind a slow link
/// does not fill the window that faster ones have earned. One batch can exceed both, so a leader sees at most half of
/// the shared window taken by much slower ones.
#[derive(Debug, Default)]
pub struct Budget {
    window: Window,
    leaders: BTreeMap<BrokerId, Leader>,
    /// The streams with demand or grants.
    streams: BTreeMap<StreamId, Stream>,
    last_grant_id: u64,
}

#[derive(Debug, Default)]
struct Leader {
    window: Window,
    /// The delay of a grant that waits behind no other.
    base_delay_ms: Option<u64>,
    /// The delay of the last grant that carried records.
    last_delay_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct Stream {
    demand: Demand,
    credit_bytes: u64,
    /// The id of each class's last grant. The lowest has the next turn.
    last_grant_ids: [u64; 2],
    /// Oldest first.
    grants: Vec<OpenGrant>,
}

#[derive(Debug)]
struct OpenGrant {
    grant: Grant,
    at_ms: u64,
    /// What was granted at that time, with this grant: to all leaders, and to its own.
    total_bytes: u64,
    leader_bytes: u64,
    /// Whether only much slower leaders had other grants.
    was_alone: bool,
    /// An overdue grant counts in no window.
    is_overdue: bool,
}

impl Budget {
    /// Records what a stream's leader has to send, and how many bytes the stream may have in flight.
    pub fn on_demand(&mut self, id: StreamId, demand: Demand, credit_bytes: u64) {
        self.leaders.entry(id.0).or_default();
        let stream = self.streams.entry(id).or_default();
        (stream.demand, stream.credit_bytes) = (demand, credit_bytes);
        if demand == Demand::default() && stream.grants.is_empty() {
            self.streams.remove(&id);
        }
    }

    /// Whether any stream waits for a grant of this class.
    #[must_use]
    pub fn has_demand(&self, class: Class) -> bool {
        self.streams.values().any(|stream| stream.demand[class as usize] > 0)
    }

    /// Issues the next grant, if the windows allow one. Streams take turns.
    pub fn next_grant(&mut self, allows_throttled: bool, now_ms: u64) -> Option<(StreamId, Grant)> {
        self.release_overdue(now_ms);
        let has_room = |leader: &Leader| leader.window.is_open() && self.charged_bytes(leader) < self.window.bytes;
        let open: Vec<_> = self.leaders.iter().filter(|(_, leader)| has_room(leader)).map(|(id, _)| *id).collect();
        if open.is_empty() {
            return None;
        }
        let ready = self.streams.iter().filter(|(id, stream)| open.contains(&id.0) && stream.is_open());
        let turns = ready.flat_map(|(id, stream)| {
            let wanted = Class::ALL.into_iter().filter(move |class| stream.demand[*class as usize] > 0);
            wanted.map(move |class| (stream.last_grant_ids[class as usize], *id, class))
        });
        let (_, id, class) = turns.filter(|(_, _, class)| allows_throttled || *class == Class::Unthrottled).min()?;
        let charged_bytes = self.charged_bytes(&self.leaders[&id.0]);
        let was_alone = self.window.granted_bytes == self.slower_bytes(&self.leaders[&id.0]);

        // Several grants share a window, so that the link stays busy and every stream soon has its turn.
        let shares = self.streams.len().max(4) as u64;
        let stream = self.streams.get_mut(&id).expect("it was chosen above");
        let leader = self.leaders.get_mut(&id.0).expect("every stream's leader is known");
        // A leader's first grant waits until the link is empty, or its base delay would include the others' queue.
        if leader.base_delay_ms.is_none() && leader.window.granted_bytes == 0 {
            if self.window.granted_bytes > 0 {
                return None;
            }
            // The empty window refills in one burst.
            self.window.bytes = (self.window.bytes / 2).max(self.window.bytes.min(INITIAL_WINDOW_BYTES));
        }
        self.window.restart_if_idle(now_ms);
        leader.window.restart_if_idle(now_ms);
        let share = (self.window.bytes.min(leader.window.bytes) / shares).min(stream.credit_bytes / 4);
        let bytes = share.clamp(MIN_GRANT_BYTES, MAX_GRANT_BYTES).max(stream.demand[class as usize]);
        self.last_grant_id += 1;
        let grant = Grant { id: self.last_grant_id, class, bytes };
        stream.last_grant_ids[class as usize] = grant.id;
        self.window.on_granted(bytes, now_ms);
        let total_bytes = charged_bytes + bytes;
        let leader_bytes = leader.window.on_granted(bytes, now_ms);
        stream.grants.push(OpenGrant { grant, at_ms: now_ms, total_bytes, leader_bytes, was_alone, is_overdue: false });
        Some((id, grant))
    }

    /// Adapts the windows to the grant's delay. Returns the grant, or `None` if the stream has no such grant.
    pub fn on_settled(&mut self, id: StreamId, settlement: Settlement, now_ms: u64) -> Option<Grant> {
        let grants = &mut self.streams.get_mut(&id)?.grants;
        let open = grants.remove(grants.iter().position(|open| open.grant.id == settlement.grant_id)?);
        self.release(id.0, &open);
        let leader = self.leaders.get_mut(&id.0).expect("every stream's leader is known");
        let delay_ms = now_ms.saturating_sub(open.at_ms).max(1);
        leader.base_delay_ms.get_or_insert(delay_ms.min(MAX_BASE_DELAY_MS));
        if settlement.used_bytes > 0 {
            // A lone grant's delay is not caused by catch-up, so it replaces the minimum. Otherwise a longer route or a
            // busy disk would keep the window closed for good.
            let known_ms = leader.base_delay_ms.filter(|_| !open.was_alone).unwrap_or(MAX_BASE_DELAY_MS);
            let base_delay_ms = *leader.base_delay_ms.insert(known_ms.min(delay_ms));
            let target_ms = base_delay_ms + base_delay_ms / 2 + TARGET_QUEUE_MS;
            let bytes = settlement.used_bytes.clamp(MIN_GRANT_BYTES, open.grant.bytes);
            leader.window.adapt(bytes, open.leader_bytes, delay_ms, target_ms);
            leader.last_delay_ms = Some(delay_ms);
            let mut active = self.leaders.values().filter(|other| other.window.granted_bytes > 0);
            if delay_ms <= target_ms || !active.any(|other| self.leaders[&id.0].is_much_slower_than(other)) {
                self.window.adapt(bytes, open.total_bytes, delay_ms, target_ms);
            }
        }
        Some(open.grant)
    }

    /// Takes back the grants of a stream that has ended.
    pub fn on_closed(&mut self, id: StreamId) {
        for open in self.streams.remove(&id).unwrap_or_default().grants {
            self.release(id.0, &open);
        }
    }

    /// The bytes in the shared window that count against the next grant to `leader`.
    fn charged_bytes(&self, leader: &Leader) -> u64 {
        self.window.granted_bytes - self.slower_bytes(leader).saturating_sub(self.window.bytes / 2)
    }

    fn slower_bytes(&self, leader: &Leader) -> u64 {
        let slower = self.leaders.values().filter(|other| other.is_much_slower_than(leader));
        slower.map(|other| other.window.granted_bytes).sum()
    }

    fn release(&mut self, leader: BrokerId, open: &OpenGrant) {
        if !open.is_overdue {
            self.window.granted_bytes -= open.grant.bytes;
            self.leaders.entry(leader).or_default().window.granted_bytes -= open.grant.bytes;
        }
    }

    fn release_overdue(&mut self, now_ms: u64) {
        for ((leader, _), stream) in &mut self.streams {
            let old = stream.grants.iter_mut().take_while(|open| open.at_ms + STALE_AFTER_MS <= now_ms);
            for open in old.filter(|open| !open.is_overdue) {
                open.is_overdue = true;
                self.window.granted_bytes -= open.grant.bytes;
                self.leaders.entry(*leader).or_default().window.granted_bytes -= open.grant.bytes;
            }
        }
    }
}

impl Leader {
    /// A queue on the follower's link delays all leaders alike, so such a difference arises elsewhere.
    fn is_much_slower_than(&self, other: &Self) -> bool {
        let delays = self.last_delay_ms.zip(other.last_delay_ms);
        delays.is_some_and(|(own_ms, other_ms)| own_ms > 2 * other_ms + TARGET_QUEUE_MS)
    }
}

impl Stream {
    /// A quarter of the credit is left to in-sync replicas.
    fn is_open(&self) -> bool {
        let granted_bytes = || self.grants.iter().map(|open| open.grant.bytes).sum::<u64>();
        self.grants.first().is_none_or(|oldest| !oldest.is_overdue && granted_bytes() < self.credit_bytes / 4 * 3)
    }
}

/// A limit on the bytes that are granted and not settled. The last grant may exceed it.
#[derive(Debug)]
struct Window {
    bytes: u64,
    granted_bytes: u64,
    last_grant_ms: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: INITIAL_WINDOW_BYTES, granted_bytes: 0, last_grant_ms: 0 }
    }
}

impl Window {
    const fn is_open(&self) -> bool {
        self.granted_bytes < self.bytes
    }

    fn restart_if_idle(&mut self, now_ms: u64) {
        if self.last_grant_ms + STALE_AFTER_MS <= now_ms {
            self.bytes = self.bytes.min(INITIAL_WINDOW_BYTES);
        }
    }

    /// Returns all granted bytes.
    const fn on_granted(&mut self, bytes: u64, now_ms: u64) -> u64 {
        self.granted_bytes += bytes;
        self.last_grant_ms = now_ms;
        self.granted_bytes
    }

    /// `in_flight_bytes` took `delay_ms`. The window grows towards what that rate carries in `target_ms`, and at most
    /// doubles in a round trip. A late grant shrinks its own part of the window in proportion.
    fn adapt(&mut self, settled_bytes: u64, in_flight_bytes: u64, delay_ms: u64, target_ms: u64) {
        self.bytes = if delay_ms <= target_ms {
            let supported = (in_flight_bytes * target_ms / delay_ms).min(2 * in_flight_bytes);
            supported.clamp(self.bytes, self.bytes + settled_bytes)
        } else {
            (self.bytes + settled_bytes * target_ms / delay_ms).saturating_sub(settled_bytes).max(MIN_GRANT_BYTES)
        };
    }
}

#[cfg(test)]
mod tests;
