//! Decides which of the clusters that were started from the same disks keeps their directory (ADR 19).
//!
//! A cluster records a claim in its metadata, writes it to the store, and lists the claims. It records the next one only if
//! the listing has no rival. Of two clusters that write different claims of one sequence number, at least one sees the
//! other's, so at most one continues. No conditional write is needed.

use std::time::Duration;

use tokio::time::Instant;
use vltava_metadata::remote::{Claim, Holder};
use vltava_types::mutation;

/// After this many intervals, another running broker replaces the holder.
const TAKEOVER_INTERVALS: u32 = 2;

/// A starting broker waits this many for a running cluster to renew first, and again for the loser's hold.
const STARTING_INTERVALS: u32 = 3;

/// What a listing says about a cluster's newest claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Held,
    Unwritten,
    /// The store lacks the previous claim too, so it is a copy that the cluster has not written to.
    Outdated,
    Lost,
}

pub fn standing(own: Claim, stored: &[Claim]) -> Standing {
    let is_rival = |other: &Claim| *other != own && own.sequence <= other.sequence;
    if stored.iter().any(is_rival) {
        if mutation::is_off("remote-claim") { Standing::Held } else { Standing::Lost }
    } else if stored.contains(&own) {
        Standing::Held
    } else if own.sequence == 0 || stored.iter().any(|other| other.sequence + 1 == own.sequence) {
        Standing::Unwritten
    } else {
        Standing::Outdated
    }
}

/// The previous claim stays, because a listing is not atomic and must find one of the two.
pub fn superseded(held: Claim, stored: &[Claim]) -> impl Iterator<Item = Claim> {
    stored.iter().copied().filter(move |other| other.sequence < held.sequence.saturating_sub(1))
}

/// When one broker acts on its cluster's claim.
pub struct Schedule {
    /// This broker as a holder.
    own: Holder,
    /// The claim when this process started. Another cluster may have it too.
    initial: Observation,
    newest: Observation,
    no_renewal_before: Instant,
}

#[derive(Clone, Copy)]
pub struct Observation {
    pub claim: Claim,
    pub holder: Option<Holder>,
    pub at: Instant,
}

impl Schedule {
    pub const fn new(own: Holder, initial: Observation) -> Self {
        Self { own, initial, newest: initial, no_renewal_before: initial.at }
    }

    pub fn observe(&mut self, observation: Observation) {
        if self.newest.claim.sequence < observation.claim.sequence {
            self.newest = observation;
        }
    }

    /// Whether holding this claim allows changes.
    pub const fn is_exclusive(&self, claim: Claim) -> bool {
        self.initial.claim.sequence < claim.sequence
    }

    pub fn is_holder(&self) -> bool {
        self.is_exclusive(self.newest.claim) && self.newest.holder == Some(self.own)
    }

    /// Whether the holder has missed its renewal.
    pub fn is_abandoned(&self, now: Instant) -> bool {
        let intervals = if self.is_exclusive(self.newest.claim) { TAKEOVER_INTERVALS } else { STARTING_INTERVALS };
        self.newest.at + self.interval(self.newest) * intervals <= now
    }

    /// If every broker wrote the claims, two copies of the store would both stay current. The initial claim allows
    /// nothing, and the wait for a running cluster starts again once it is stored.
    pub fn is_write_due(&self, now: Instant) -> bool {
        self.is_holder() || self.is_abandoned(now) || !self.is_exclusive(self.newest.claim)
    }

    pub fn is_renewal_due(&self, now: Instant) -> bool {
        let is_own_turn = self.is_holder() && self.newest.at + self.interval(self.newest) <= now;
        (is_own_turn || self.is_abandoned(now)) && self.no_renewal_before <= now
    }

    /// The time from this broker's first exclusive claim to its first deletion.
    pub fn settling_time(&self) -> Duration {
        self.interval(self.initial) * STARTING_INTERVALS
    }

    /// A running cluster may not have reached the store either, and must go first.
    pub fn on_outage(&mut self, now: Instant) {
        if !self.is_exclusive(self.newest.claim) {
            self.no_renewal_before = self.no_renewal_before.max(now + self.interval(self.newest));
        }
    }

    /// A broker that cannot write lets the others become the holder.
    pub fn on_write(&mut self, is_stored: bool, now: Instant) {
        let intervals = if is_stored && self.is_exclusive(self.newest.claim) { 0 } else { STARTING_INTERVALS };
        self.no_renewal_before = now + self.interval(self.newest) * intervals;
    }

    /// A clone may have a shorter interval than the holder.
    fn interval(&self, observation: Observation) -> Duration {
        Duration::from_millis(observation.holder.unwrap_or(self.own).interval_ms.max(self.own.interval_ms))
    }
}

#[cfg(test)]
mod tests;
