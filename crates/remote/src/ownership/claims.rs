//! Decides which of the clusters that were started from the same disks keeps their directory (ADR 19).
//!
//! A cluster records a claim in its metadata, writes it to the store, and lists the claims. It records the next one only if
//! the listing has no rival. Of two clusters that write different claims of one sequence number, at least one sees the
//! other's, so at most one continues. No conditional write is needed.

use std::time::Duration;

use tokio::time::Instant;
use vltava_metadata::remote::Claim;
use vltava_types::mutation;

/// A running cluster renews its claim within two intervals, even if a broker fails. A starting one lets it go first.
const STARTING_INTERVALS: u32 = 3;

/// What a listing says about a cluster's newest claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Held,
    Unwritten,
    Lost,
}

pub fn standing(own: Claim, stored: &[Claim]) -> Standing {
    let is_rival = |other: &Claim| *other != own && own.sequence <= other.sequence;
    if stored.iter().any(is_rival) && !mutation::is_off("remote-claim") {
        Standing::Lost
    } else if stored.contains(&own) {
        Standing::Held
    } else {
        Standing::Unwritten
    }
}

/// The previous claim stays, because a listing is not atomic and must find one of the two.
pub fn superseded(held: Claim, stored: &[Claim]) -> impl Iterator<Item = Claim> {
    stored.iter().copied().filter(move |other| other.sequence < held.sequence.saturating_sub(1))
}

/// When one broker renews its cluster's claim.
pub struct Renewal {
    /// The claim when this process started. Another cluster may have it too.
    initial: Claim,
    /// The newest claim, and when this broker first found it held.
    held: Option<(Claim, Instant)>,
}

impl Renewal {
    pub const fn new(initial: Claim) -> Self {
        Self { initial, held: None }
    }

    /// Whether holding this claim allows writes and deletions.
    pub const fn is_exclusive(&self, claim: Claim) -> bool {
        self.initial.sequence < claim.sequence
    }

    /// Returns whether the next claim is due.
    pub fn on_held(&mut self, claim: Claim, interval: Duration, now: Instant) -> bool {
        self.held.take_if(|(held, _)| *held != claim);
        let (_, since) = *self.held.get_or_insert((claim, now));
        since + interval * if self.is_exclusive(claim) { 1 } else { STARTING_INTERVALS } <= now
    }

    /// The wait starts again, because a running cluster may not have reached the store either.
    pub const fn on_failure(&mut self) {
        self.held = None;
    }
}

#[cfg(test)]
mod tests;
