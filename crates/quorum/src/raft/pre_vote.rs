//! Prevents split votes by granting a pre-vote to one candidate at a time.
//!
//! A pre-vote is not binding (Raft thesis, section 9.6), and OpenRaft grants one to every candidate that it would vote
//! for. If two followers time out within one round trip, both win the pre-vote and vote for themselves. Neither is
//! elected, and writes wait for another election timeout.
//!
//! A voter therefore grants one candidacy at a time, which may be its own. It rejects other candidates of that term
//! until the first has had time to ask for real votes. If two followers have each granted their own candidacy, both
//! apply the same tie-break: the more up-to-date log wins, then the lower node id.
//!
//! Rejecting a pre-vote changes no term and no vote. It can delay an election by at most `hold_time`, and can never
//! make one unsafe. For the same reason, this state need not survive a restart.

use std::cmp::Reverse;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::time::Instant;

use super::types::{LogId, TypeConfig};

/// A pre-vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub candidate: u64,
    pub term: u64,
    pub last_log_id: Option<LogId>,
}

impl Candidacy {
    pub fn of(request: &VoteRequest<TypeConfig>) -> Self {
        let leader_id = &request.vote.leader_id;
        Self { candidate: leader_id.voted_for, term: leader_id.term, last_log_id: request.last_log_id }
    }

    fn outranks(&self, other: &Self) -> bool {
        (self.last_log_id, Reverse(self.candidate)) > (other.last_log_id, Reverse(other.candidate))
    }
}

/// Remembers the one candidacy that this voter has granted.
#[derive(Debug)]
pub(crate) struct PreVoteLock {
    own_id: u64,
    /// How long a grant excludes other candidates: the longest time from a granted pre-vote to the vote that follows.
    hold_time: Duration,
    granted: Option<(Candidacy, Instant)>,
}

impl PreVoteLock {
    pub fn new(own_id: u64, hold_time: Duration) -> Self {
        Self { own_id, hold_time, granted: None }
    }

    /// Whether this voter grants the candidacy, its own or another node's. A grant excludes others for `hold_time`.
    pub fn try_grant(&mut self, candidacy: Candidacy, now: Instant) -> bool {
        if let Some((granted, until)) = &self.granted
            && now < *until
            && granted.candidate != candidacy.candidate
            && candidacy.term <= granted.term
            && !(granted.candidate == self.own_id && candidacy.outranks(granted))
        {
            return false;
        }
        self.granted = Some((candidacy, now + self.hold_time));
        true
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use expect_test::{Expect, expect};

    use super::*;
    use crate::raft::types::log_id;

    /// Sends pre-votes to voter 2, which holds a grant for 200 ms. Each word is `milliseconds:candidate@term/last log
    /// index`.
    fn check(requests: &str, expected: Expect) {
        let started_at = Instant::now();
        let mut pre_vote_lock = PreVoteLock::new(2, Duration::from_millis(200));
        let mut answers = String::new();
        for request in requests.split_whitespace() {
            let numbers: Vec<u64> =
                request.split([':', '@', '/']).map(|number| number.parse().expect("a number")).collect();
            let [at_ms, candidate, term, index] = numbers[..] else { panic!("{request} is malformed") };
            let candidacy = Candidacy { candidate, term, last_log_id: Some(log_id(1, index)) };
            let is_granted = pre_vote_lock.try_grant(candidacy, started_at + Duration::from_millis(at_ms));
            writeln!(answers, "{request} -> {}", if is_granted { "yes" } else { "no" })
                .expect("writing to a string succeeds");
        }
        expected.assert_eq(&answers);
    }

    #[test]
    fn one_candidacy_is_granted_at_a_time() {
        check(
            "0:3@5/9 10:1@5/9 20:2@5/9 150:3@5/9 340:1@5/9 360:1@5/9",
            expect![[r#"
                0:3@5/9 -> yes
                10:1@5/9 -> no
                20:2@5/9 -> no
                150:3@5/9 -> yes
                340:1@5/9 -> no
                360:1@5/9 -> yes
            "#]],
        );
    }

    #[test]
    fn a_voter_yields_its_own_candidacy_to_a_lower_id() {
        check(
            "0:2@5/9 5:3@5/9 6:1@5/9 7:2@5/9",
            expect![[r#"
                0:2@5/9 -> yes
                5:3@5/9 -> no
                6:1@5/9 -> yes
                7:2@5/9 -> no
            "#]],
        );
    }

    #[test]
    fn a_longer_log_outranks_a_lower_id() {
        check(
            "0:2@5/9 5:1@5/8 6:3@5/10 7:1@5/9",
            expect![[r#"
                0:2@5/9 -> yes
                5:1@5/8 -> no
                6:3@5/10 -> yes
                7:1@5/9 -> no
            "#]],
        );
    }

    #[test]
    fn a_later_term_is_another_election() {
        check(
            "0:2@5/9 5:3@4/9 6:3@6/9 7:1@5/9",
            expect![[r#"
                0:2@5/9 -> yes
                5:3@4/9 -> no
                6:3@6/9 -> yes
                7:1@5/9 -> no
            "#]],
        );
    }

    /// However the timers and requests of two followers interleave, exactly one of them gets both pre-votes.
    #[test]
    fn two_followers_never_split_the_vote() {
        // The times at which the timers expire, and the network delay of each request.
        let moments = [0u64, 2, 5, 8, 11];
        for (timer_1, timer_3) in moments.iter().flat_map(|a| moments.iter().map(move |b| (*a, *b))) {
            for (delay_1, delay_3) in [(1, 1), (1, 6), (6, 1), (6, 6)] {
                let winners = elect_of_two([(1, timer_1, delay_1), (3, timer_3, delay_3)]);
                assert_eq!(winners.len(), 1, "timers at {timer_1} and {timer_3}, delays {delay_1} and {delay_3}");
            }
        }
    }

    /// Each follower is a node id, the time at which its timer expires, and its request's delay, in milliseconds.
    /// Returns the followers that get both pre-votes.
    fn elect_of_two(nodes: [(u64, u64, u64); 2]) -> Vec<u64> {
        let started_at = Instant::now();
        let at = |ms| started_at + Duration::from_millis(ms);
        let mut locks = nodes.map(|(id, ..)| PreVoteLock::new(id, Duration::from_millis(200)));
        // Events in time order. A timer fires on its own node, and a request arrives at the other one.
        let mut events = Vec::new();
        for (from, (_, timer, delay)) in nodes.iter().enumerate() {
            events.push((*timer, from, from));
            events.push((timer + delay, 1 - from, from));
        }
        events.sort_unstable();
        let mut is_candidate = [false; 2];
        let mut winners = Vec::new();
        for (ms, node, from) in events {
            let candidacy = Candidacy { candidate: nodes[from].0, term: 5, last_log_id: Some(log_id(1, 9)) };
            if node != from && !is_candidate[from] {
                continue;
            }
            let is_granted = locks[node].try_grant(candidacy, at(ms));
            if node == from {
                is_candidate[from] = is_granted;
            } else if is_granted {
                winners.push(candidacy.candidate);
            }
        }
        winners
    }
}
