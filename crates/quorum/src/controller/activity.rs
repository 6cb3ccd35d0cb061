//! Metrics of this node's Raft role and of its work as the active controller.

use std::time::Duration;

use openraft::ServerState;
use tokio::time::Instant;
use vltava_types::{BrokerId, MetadataOffset};

use crate::raft::types::{RaftMetrics, broker_id};

/// As in Kafka, rates and averages cover the current window and the one before it.
const WINDOW: Duration = Duration::from_secs(30);

/// One node's role and work in the quorum.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Activity {
    /// Kafka's name of the Raft state: `leader`, `follower`, `candidate`, `observer` or `resigned`.
    pub state: &'static str,
    /// The node that this one has voted for in the current term, or has accepted as its leader.
    pub vote: Option<BrokerId>,
    /// The last entry of this node's log, committed or not.
    pub log_end_offset: MetadataOffset,
    /// Counted since the start of the process.
    pub unclean_elections: u64,
    /// Metadata records that this node has committed as the controller.
    pub records_per_second: f64,
    /// From proposing an entry to having applied it. `None` without recent entries.
    pub commit_latency: Option<Duration>,
    /// How often transfers to a running member have kept failing for 10 seconds.
    pub transfer_failures: u64,
}

/// The entries that this node has committed as the controller.
pub(crate) struct Commits {
    unclean_elections: u64,
    window_start: Instant,
    current: Window,
    previous: Window,
}

#[derive(Clone, Copy, Default)]
struct Window {
    entries: u32,
    records: usize,
    latency: Duration,
}

impl Default for Commits {
    fn default() -> Self {
        let (current, previous) = Default::default();
        Self { unclean_elections: 0, window_start: Instant::now(), current, previous }
    }
}

impl Commits {
    pub fn record(&mut self, records: usize, unclean_elections: usize, proposed_at: Instant, now: Instant) {
        self.advance(now);
        self.unclean_elections += unclean_elections as u64;
        self.current.entries += 1;
        self.current.records += records;
        self.current.latency += now - proposed_at;
    }

    pub fn activity(&mut self, metrics: &RaftMetrics, transfer_failures: u64, now: Instant) -> Activity {
        let (records_per_second, commit_latency) = self.averages(now);
        let vote = &metrics.vote.leader_id;
        Activity {
            state: match metrics.state {
                ServerState::Leader => "leader",
                ServerState::Follower => "follower",
                ServerState::Candidate => "candidate",
                ServerState::Learner => "observer",
                ServerState::Shutdown => "resigned",
            },
            vote: (vote.term > 0).then(|| broker_id(vote.voted_for)),
            log_end_offset: MetadataOffset(metrics.last_log_index.map_or(0, u64::cast_signed)),
            unclean_elections: self.unclean_elections,
            records_per_second,
            commit_latency,
            transfer_failures,
        }
    }

    fn averages(&mut self, now: Instant) -> (f64, Option<Duration>) {
        self.advance(now);
        let current = self.current;
        let previous = self.previous;
        let elapsed = WINDOW + (now - self.window_start);
        let rate = (current.records + previous.records) as f64 / elapsed.as_secs_f64();
        (rate, (current.latency + previous.latency).checked_div(current.entries + previous.entries))
    }

    fn advance(&mut self, now: Instant) {
        if now - self.window_start >= 2 * WINDOW {
            (self.previous, self.current, self.window_start) = (Window::default(), Window::default(), now);
        } else if now - self.window_start >= WINDOW {
            self.previous = std::mem::take(&mut self.current);
            self.window_start += WINDOW;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_cover_two_windows_and_the_election_count_never_resets() {
        let mut commits = Commits::default();
        let start = commits.window_start;
        let at = |seconds| start + Duration::from_secs(seconds);
        commits.record(30, 1, at(0), at(1));
        commits.record(50, 0, at(32), at(35));
        assert_eq!(commits.averages(at(40)), (2.0, Some(Duration::from_secs(2))));
        assert_eq!(commits.averages(at(80)), (1.0, Some(Duration::from_secs(3))));
        assert_eq!(commits.averages(at(200)), (0.0, None));
        assert_eq!(commits.unclean_elections, 1);
    }
}
