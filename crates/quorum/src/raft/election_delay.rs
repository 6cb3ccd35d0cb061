//! Delays elections while heartbeats or disks are slow (ADR 24).
//!
//! OpenRaft's timers are fixed. A voter stretches them by neither requesting nor granting a pre-vote, which changes no
//! term and no vote. A leadership transfer and the first election after a leader's death use no pre-vote.

use std::time::Duration;

use tokio::time::Instant;
use vltava_metadata::delays::DelayEstimator;

use super::types::Vote;

/// An election writes three votes in a row: the candidate's, a voter's and the leader's.
const WRITES_PER_ELECTION: u32 = 3;

/// The longest wait for the other nodes to write their votes.
const MAX_WRITE_WAIT: Duration = Duration::from_secs(20);

/// How long a leader that hands over leaves the election to the others. OpenRaft would campaign after one election timeout,
/// and defeat a successor with a slow disk or link.
const HANDOVER_WAIT: Duration = Duration::from_secs(3);

/// When this node's last write of a vote ended, and how long it took.
#[derive(Clone, Copy)]
pub(crate) struct VoteWrite {
    pub ended_at: Instant,
    pub duration: Duration,
}

pub(crate) struct ElectionDelay {
    configured_ms: i64,
    started_at: Instant,
    last_contact: Option<(Vote, Instant)>,
    delays: DelayEstimator,
    /// Until another leader appears.
    handed_over_at: Option<Instant>,
}

impl ElectionDelay {
    pub fn new(election_timeout: Duration, now: Instant) -> Self {
        let configured_ms = millis(election_timeout);
        Self {
            configured_ms,
            started_at: now,
            last_contact: None,
            delays: DelayEstimator::default(),
            handed_over_at: None,
        }
    }

    /// Records a message from a leader. The gap between two leaders is a failover, and does not count as a delay.
    pub fn on_leader_contact(&mut self, leader: Vote, now: Instant) {
        self.handed_over_at = None;
        if let Some((previous, at)) = self.last_contact.replace((leader, now))
            && previous == leader
        {
            self.delays.observe(millis(now - at), self.configured_ms, millis(now - self.started_at));
        }
    }

    pub const fn on_handover(&mut self, now: Instant) {
        self.handed_over_at = Some(now);
    }

    /// Whether this node must not be a candidate yet. It may still vote.
    pub fn awaits_successor(&self, now: Instant) -> bool {
        self.handed_over_at.is_some_and(|at| now < at + HANDOVER_WAIT)
    }

    /// Whether the leader may only be late, or an election may still be waiting for disks as slow as this node's.
    pub fn is_too_early(&self, vote_write: Option<VoteWrite>, now: Instant) -> bool {
        let contact_at = self.last_contact.map(|(_, at)| at);
        if let Some(write) = vote_write.filter(|write| contact_at < Some(write.ended_at))
            && now < write.ended_at + (write.duration * WRITES_PER_ELECTION).min(MAX_WRITE_WAIT)
        {
            return true;
        }
        let timeout_ms = self.delays.timeout_ms(self.configured_ms, millis(now - self.started_at));
        timeout_ms > self.configured_ms && contact_at.is_some_and(|at| millis(now - at) < timeout_ms)
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first moment from 10 s on that allows an election. Contacts are terms and times; a vote's write ends at 9 s.
    fn earliest_ms(contacts: &[(u64, u64)], write_ms: u64) -> Option<u64> {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut delay = ElectionDelay::new(Duration::from_millis(500), start);
        for (term, ms) in contacts {
            delay.on_leader_contact(Vote::new_committed(*term, 1), at(*ms));
        }
        let write = VoteWrite { ended_at: at(9000), duration: Duration::from_millis(write_ms) };
        (10_000..60_000).step_by(100).find(|ms| !delay.is_too_early(Some(write), at(*ms)))
    }

    #[test]
    fn late_heartbeats_delay_an_election_and_earlier_failovers_do_not() {
        assert_eq!(earliest_ms(&[(1, 7000), (1, 8000), (1, 9000), (1, 10_000)], 0), Some(12_000));
        assert_eq!(earliest_ms(&[(1, 7000), (2, 8000), (3, 9000), (4, 10_000)], 0), Some(10_000));
    }

    #[test]
    fn a_slow_vote_delays_the_next_election_until_a_leader_appears() {
        assert_eq!(earliest_ms(&[], 3000), Some(18_000));
        assert_eq!(earliest_ms(&[], 9000), Some(29_000));
        assert_eq!(earliest_ms(&[(1, 9500)], 3000), Some(10_000));
    }
}
