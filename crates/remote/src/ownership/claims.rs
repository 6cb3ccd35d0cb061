//! Detects a second writer among the clusters that were started from the same disks.
//!
//! A cluster records a claim in its metadata, writes it to the store, and lists the claims. It records the next one only if
//! the listing has no conflicting claim. Of two clusters that write different claims of one sequence number, at least one sees the
//! other's, so at most one continues. No conditional write is needed.

use vltava_host::random;
use vltava_metadata::remote::Claim;
use vltava_types::mutation;

/// The sequence numbers above these bits count the adoptions.
const RENEWAL_BITS: u32 = 32;

/// After this many intervals without a new claim, a broker replaces the holder.
pub const TAKEOVER_INTERVALS: u128 = 2;

/// A starting broker may have a copy of the store, so it lets its running peers replace the holder first. A peer may
/// notice the last claim one interval late, and its requests take time.
const STARTING_TAKEOVER_INTERVALS: u128 = 3 * TAKEOVER_INTERVALS;

/// A decision needs one earlier claim. The others are listed so that a new process deletes those that were left.
const LISTED_EARLIER_CLAIMS: u64 = 16;

/// What a broker knows after it has listed the claims.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The cluster's claim when this process started. Another cluster may have it too, so it allows nothing.
    pub inherited: Claim,
    /// The cluster's claim before the listing.
    pub earlier: Claim,
    pub own: Claim,
    pub stored: Vec<Claim>,
    pub is_holder: bool,
    /// Whether no live broker is the holder.
    pub is_vacant: bool,
    /// Whether another broker is live.
    pub has_peer: bool,
    pub may_be_copy: bool,
    /// The whole intervals since `own` was recorded.
    pub age: u128,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Another cluster has written to the directory.
    Stop,
    /// The store lacks the previous claim too, so it is a copy that the cluster has not written to.
    Refuse,
    Store,
    /// Records the next claim as its holder, and stores it.
    Renew,
    /// Records the next claim for a peer to store. A starting broker may have a copy of the store, which its claims would
    /// keep current, or may fail again before it has done the holder's jobs.
    Request,
    Wait,
}

impl View {
    /// Whether this broker may change the directory, unless the step is `Stop` or `Refuse`.
    pub fn is_confirmed(&self) -> bool {
        self.stored.iter().any(|claim| self.inherited.sequence < claim.sequence)
    }

    pub fn step(&self) -> Step {
        if has_conflict(self.own, &self.stored) {
            return Step::Stop;
        }
        if self.stored.iter().map(|claim| claim.sequence + 1).max().unwrap_or(0) < self.earlier.sequence {
            return Step::Refuse;
        }
        let is_starting = !self.is_confirmed();
        let is_abandoned = self.takeover_intervals() <= self.age;
        let fills_vacancy = self.is_vacant && !(is_starting && self.has_peer);
        match (self.stored.contains(&self.own), self.is_holder || fills_vacancy || is_abandoned) {
            // A running original goes first.
            _ if is_starting && self.may_be_copy && !is_abandoned => Step::Wait,
            (false, true) => Step::Store,
            (true, _) if is_starting && self.has_peer && !is_abandoned => Step::Request,
            (true, true) if is_starting || self.age > 0 => Step::Renew,
            _ => Step::Wait,
        }
    }

    /// The two newest stay, because a listing is not atomic and must find one of them.
    pub fn superseded(&self) -> impl Iterator<Item = Claim> {
        let newest = self.stored.iter().map(|claim| claim.sequence).max().unwrap_or(0);
        self.stored.iter().copied().filter(move |claim| claim.sequence + 1 < newest)
    }

    /// In a copy of the cluster all brokers are starting, and they wait only for the original.
    fn takeover_intervals(&self) -> u128 {
        let defers_to_peer = !self.is_confirmed() && self.has_peer && !self.may_be_copy;
        if defers_to_peer { STARTING_TAKEOVER_INTERVALS } else { TAKEOVER_INTERVALS }
    }
}

pub fn has_conflict(own: Claim, stored: &[Claim]) -> bool {
    stored.iter().any(|other| *other != own && own.sequence <= other.sequence) && !mutation::is_off("remote-claim")
}

/// The lowest sequence number that a cluster with this claim lists. Earlier claims change no [`Step`].
pub const fn floor(own: Claim) -> u64 {
    own.sequence.saturating_sub(LISTED_EARLIER_CLAIMS)
}

pub const fn adoptions(claim: Claim) -> u64 {
    claim.sequence >> RENEWAL_BITS
}

pub fn successor(claim: Claim) -> Claim {
    Claim { sequence: claim.sequence + 1, nonce: random::u64() }
}

/// A claim that no renewal of `newest` reaches.
pub fn adoption(newest: Claim) -> Claim {
    Claim { sequence: (adoptions(newest) + 1) << RENEWAL_BITS, nonce: random::u64() }
}

#[cfg(test)]
mod tests;
