//! Decides whether a commit waits for the producers that the previous one has acknowledged (ADR 8). Owns no clock.
//!
//! A producer with a full window sends as many requests as were acknowledged. If the first of them began a commit, the
//! others would wait for that one and then for their own. Where they usually all arrive within half a commit, it is
//! faster to wait for the last. Other loads rarely do that, and are not delayed.

use std::time::Duration;

use tokio::time::Instant;

/// Each commit whose producers return in time adds 1 to the score, and any other subtracts this.
const MISS_PENALTY: u32 = 4;

/// Commits wait from this score on.
const MIN_SCORE: u32 = if cfg!(vltava_sim) { 1 } else { 16 };
const MAX_SCORE: u32 = 2 * MIN_SCORE;

#[derive(Debug, Default)]
pub(super) struct Gathering {
    /// The requests that no commit has taken yet.
    waiting: u32,
    expected: Option<Expected>,
    score: u32,
}

#[derive(Debug)]
struct Expected {
    /// Never zero.
    requests: u32,
    deadline: Instant,
}

impl Gathering {
    /// A request has marked its logs dirty. Returns whether it was the last one that was expected.
    pub fn on_request(&mut self, now: impl FnOnce() -> Instant) -> bool {
        self.waiting = self.waiting.saturating_add(1);
        let Some(expected) = &mut self.expected else { return false };
        expected.requests -= 1;
        if expected.requests > 0 {
            return false;
        }
        let is_in_time = now() <= expected.deadline;
        self.end_round(is_in_time);
        true
    }

    /// A commit takes the dirty logs. Returns the number of their requests.
    pub fn take_requests(&mut self) -> u32 {
        std::mem::take(&mut self.waiting)
    }

    /// A commit is about to acknowledge `requests`. `latency` is that of the disk.
    pub fn on_committed(&mut self, requests: u32, latency: Duration, now: Instant) {
        if self.expected.is_some() {
            self.end_round(false);
        }
        if requests > 0 {
            self.expected = Some(Expected { requests, deadline: now + latency / 2 });
        }
    }

    /// Until when the next commit waits for more requests.
    pub fn deadline(&self) -> Option<Instant> {
        self.expected.as_ref().filter(|_| self.score >= MIN_SCORE).map(|expected| expected.deadline)
    }

    fn end_round(&mut self, is_in_time: bool) {
        self.expected = None;
        self.score = if is_in_time { MAX_SCORE.min(self.score + 1) } else { self.score.saturating_sub(MISS_PENALTY) };
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Gathering, Instant, MIN_SCORE};

    const LATENCY: Duration = Duration::from_millis(2);

    /// After each commit of `requests`, others arrive at these microseconds. Returns how many of the next commits wait.
    fn waits(gathering: &mut Gathering, rounds: u32, requests: u32, arrivals: &[u64]) -> u32 {
        let now = Instant::now();
        let mut waits = 0;
        for _ in 0..rounds {
            gathering.on_committed(requests, LATENCY, now);
            waits += u32::from(gathering.deadline().is_some());
            for micros in arrivals {
                gathering.on_request(|| now + Duration::from_micros(*micros));
            }
        }
        waits
    }

    #[test]
    fn a_commit_waits_for_the_last_request_of_a_full_window_and_no_longer() {
        let mut gathering = Gathering::default();
        let now = Instant::now();
        assert_eq!(waits(&mut gathering, 100, 3, &[100, 200, 300]), 100 - MIN_SCORE);
        assert_eq!(gathering.take_requests(), 300);
        gathering.on_committed(3, LATENCY, now);
        let arrive = |()| (gathering.on_request(|| now), gathering.deadline());
        let deadline = Some(now + LATENCY / 2);
        assert_eq!([(); 4].map(arrive), [(false, deadline), (false, deadline), (true, None), (false, None)]);
    }

    #[test]
    fn steady_arrivals_and_distant_producers_are_never_delayed() {
        for arrivals in [&[500, 1000, 1500, 2000][..], &[1100, 1110, 1120, 1130], &[100], &[]] {
            assert_eq!(waits(&mut Gathering::default(), 100, 4, arrivals), 0, "{arrivals:?}");
        }
    }

    #[test]
    fn a_load_that_is_in_time_by_chance_is_not_delayed() {
        let mut gathering = Gathering::default();
        for _ in 0..100 {
            assert_eq!(waits(&mut gathering, 3, 1, &[900]) + waits(&mut gathering, 1, 1, &[1100]), 0);
        }
    }

    #[test]
    fn commits_stop_waiting_soon_after_the_load_changes() {
        let mut gathering = Gathering::default();
        waits(&mut gathering, 1000, 2, &[100, 200]);
        assert_eq!(waits(&mut gathering, 100, 2, &[100]), 5);
    }
}
