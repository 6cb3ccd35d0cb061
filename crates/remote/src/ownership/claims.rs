//! Decides which of the clusters that were started from the same disks writes to their directory.
//!
//! A cluster records a claim in its metadata, writes it to the store, and lists the claims. It records the next one only if
//! the listing has no rival. Of two clusters that write different claims of one sequence number, at least one sees the
//! other's, so at most one continues. No conditional write is needed.

use vltava_host::random;
use vltava_metadata::remote::Claim;
use vltava_types::mutation;

/// The sequence numbers above these bits count the adoptions.
const RENEWAL_BITS: u32 = 32;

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
    if stored.iter().any(|other| *other != own && own.sequence <= other.sequence) {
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
mod tests {
    use super::*;

    #[test]
    fn another_claim_that_is_not_older_is_a_rival() {
        let claim = |(sequence, nonce)| Claim { sequence, nonce };
        for (stored, expected) in [
            (vec![(4, 9), (5, 1)], Standing::Held),
            (vec![(4, 9)], Standing::Unwritten),
            (vec![(3, 9)], Standing::Outdated),
            (vec![(5, 1), (5, 2)], Standing::Lost),
            (vec![(5, 1), (6, 2)], Standing::Lost),
        ] {
            assert_eq!(standing(claim((5, 1)), &Vec::from_iter(stored.into_iter().map(claim))), expected);
        }
    }

    #[test]
    fn an_adoption_wins_against_a_later_renewal() {
        let (renewed, adopted) = (successor(Claim::default()), adoption(Claim::default()));
        assert_eq!([renewed, adopted].map(|own| standing(own, &[renewed, adopted])), [Standing::Lost, Standing::Held]);
        assert_eq!([renewed, adopted, successor(adopted)].map(adoptions), [0, 1, 1]);
    }
}
