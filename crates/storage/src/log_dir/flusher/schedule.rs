//! Decides when a commit begins (ADR 8). Owns no clock.
//!
//! *Main* commits follow each other while any log is dirty. On a slow disk, an *early* commit runs beside a main one, so
//! that a record does not wait for two of them in turn. There a main commit may also wait for its group: see [`Gathering`].

use std::time::Duration;

use tokio::time::Instant;

use super::gathering::Gathering;

/// Early commits double the writes, which a volume limits to about 3,000 a second.
const MIN_SLOW_COMMIT: Duration = Duration::from_millis(if cfg!(vltava_sim) { 0 } else { 1 });

/// An early commit may repeat the bytes of the main one. Beside a larger one, it would only compete for bandwidth.
const MAX_REPEATED_BYTES: usize = 64 << 10;

/// The share by which each slower commit raises the estimate of the disk's latency.
const LATENCY_GROWTH_DIVISOR: u32 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Main,
    Early,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// While a task is committing groups, or has been woken to.
    main: Option<Main>,
    early_began: Option<Instant>,
    /// The duration of the fastest recent commit.
    latency: Option<Duration>,
    pub gathering: Gathering,
}

#[derive(Debug)]
struct Main {
    began: Instant,
    /// The groups that were taken since the flusher was idle, with the current one.
    groups: u64,
    /// Whether the group is prepared, and allows an early commit.
    has_room_beside: bool,
}

impl Schedule {
    /// Call it while a log is dirty. Returns the commit whose task must be woken.
    pub fn on_dirty(&mut self, now: impl FnOnce() -> Instant) -> Option<Kind> {
        let Some(main) = &self.main else {
            self.main = Some(Main { began: now(), groups: 0, has_room_beside: false });
            return Some(Kind::Main);
        };
        let is_free = main.has_room_beside && self.early_began.is_none();
        let latency = self.latency.filter(|latency| is_free && *latency >= MIN_SLOW_COMMIT)?;
        let now = now();
        // Under steady load, two commits shorten the wait most if they are half a commit apart.
        let is_due = main.groups == 1 || main.began + latency / 2 <= now;
        self.early_began = is_due.then_some(now);
        is_due.then_some(Kind::Early)
    }

    /// How long the main task may wait for the rest of its next group. No early commit takes a part of it meanwhile.
    pub fn begin_gathering(&mut self, now: impl FnOnce() -> Instant) -> Option<Duration> {
        let timeout = self.gathering.deadline()?.checked_duration_since(now())?;
        self.main.as_mut()?.has_room_beside = false;
        Some(timeout)
    }

    /// The main task takes the next group. Returns whether its logs had to wait for a commit.
    pub fn begin_main(&mut self, now: Instant) -> bool {
        let groups = self.main.as_ref().map_or(0, |main| main.groups) + 1;
        self.main = Some(Main { began: now, groups, has_room_beside: false });
        groups > 1
    }

    /// The main commit is about to write `bytes`.
    pub fn on_main_prepared(&mut self, bytes: usize, has_spare_file: bool) {
        if let Some(main) = &mut self.main {
            main.has_room_beside = has_spare_file && (1..=MAX_REPEATED_BYTES).contains(&bytes);
        }
    }

    /// The main task has found nothing more to commit.
    pub const fn end_main(&mut self) {
        self.main = None;
    }

    pub const fn end_early(&mut self, has_spare_file: bool) {
        self.early_began = None;
        if let Some(main) = &mut self.main {
            main.has_room_beside &= has_spare_file;
        }
    }

    /// A commit is about to acknowledge `requests`.
    pub fn on_committed(&mut self, requests: u32, took: Duration, now: Instant) {
        let latency = self.latency.map_or(took, |latency| took.min(latency + latency / LATENCY_GROWTH_DIVISOR));
        self.latency = Some(latency);
        if latency >= MIN_SLOW_COMMIT {
            self.gathering.on_committed(requests, latency, now);
        }
    }

    /// When the oldest running commit began.
    pub fn busy_since(&self) -> Option<Instant> {
        self.main.as_ref().map(|main| main.began).into_iter().chain(self.early_began).min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Kind, MAX_REPEATED_BYTES, Schedule};

    const MS: Duration = Duration::from_millis(1);

    fn committing(latency: Duration, groups: usize, bytes: usize, has_spare_file: bool, now: Instant) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.on_committed(0, latency, now);
        assert_eq!(schedule.on_dirty(|| now), Some(Kind::Main));
        for group in 0..groups {
            assert_eq!(schedule.begin_main(now), group > 0);
            assert_eq!(schedule.on_dirty(|| now + latency), None, "the group is not prepared");
            schedule.on_main_prepared(bytes, has_spare_file);
        }
        schedule
    }

    #[test]
    fn one_early_commit_runs_beside_a_small_commit_to_a_slow_disk() {
        let now = Instant::now();
        for (latency, bytes, has_spare_file, expected) in [
            (2 * MS, 1000, true, Some(Kind::Early)),
            (MS / 4, 1000, true, None),
            (2 * MS, MAX_REPEATED_BYTES + 1, true, None),
            (2 * MS, 1000, false, None),
        ] {
            let mut schedule = committing(latency, 1, bytes, has_spare_file, now);
            assert_eq!([schedule.on_dirty(|| now), schedule.on_dirty(|| now)], [expected, None]);
            schedule.end_early(false);
            assert_eq!(schedule.on_dirty(|| now), None, "the spare file has filled");
        }
    }

    #[test]
    fn under_steady_load_an_early_commit_begins_half_way_through_the_main_one() {
        let now = Instant::now();
        let mut schedule = committing(4 * MS, 2, 1000, true, now);
        assert_eq!([1, 2].map(|ms| schedule.on_dirty(|| now + ms * MS)), [None, Some(Kind::Early)]);
    }

    #[test]
    fn only_a_slow_disk_gathers_a_group_and_no_early_commit_splits_it() {
        let now = Instant::now();
        for (latency, timeout) in [(2 * MS, Some(MS)), (MS / 4, None)] {
            let mut schedule = committing(latency, 1, 1000, true, now);
            for _ in 0..100 {
                schedule.gathering.on_request(|| now);
                schedule.on_committed(1, latency, now);
            }
            assert_eq!(schedule.begin_gathering(|| now + 2 * latency), None, "the deadline has passed");
            assert_eq!(schedule.begin_gathering(|| now), timeout);
            assert_eq!(schedule.on_dirty(|| now), None);
        }
    }

    #[test]
    fn a_hanging_early_commit_counts_as_a_stall_and_delays_no_main_commit() {
        let now = Instant::now();
        let mut schedule = committing(2 * MS, 1, 1000, true, now);
        schedule.on_dirty(|| now + MS);
        schedule.end_main();
        assert_eq!(schedule.on_dirty(|| now + 9 * MS), Some(Kind::Main));
        assert_eq!(schedule.busy_since(), Some(now + MS));
    }
}
