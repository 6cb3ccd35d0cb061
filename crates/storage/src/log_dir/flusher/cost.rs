//! Chooses between a commit to the journal and a sync of the log's own segment (ADR 8). Owns no clock.
//!
//! The journal writes an append twice, and a sync takes several writes. Which costs more depends on the volume's limits,
//! on the file system and on what the producers have in flight. A busy directory whose commits are slow therefore tries
//! the other way from time to time, and keeps the one that carries more bytes.

use std::time::Duration;

use tokio::time::Instant;

/// A smaller sync saves no bytes, because it writes whole blocks and metadata.
const MIN_SYNCED_BYTES: usize = if cfg!(vltava_sim) { 128 } else { 12 << 10 };

/// In bytes per second. Below it, the journal has the lowest latency and the disk has bandwidth to spare.
const BUSY_RATE: f64 = if cfg!(vltava_sim) { 1000.0 } else { (24 << 20) as f64 };

/// While commits take less on average, the disk is not what limits the rate. Syncs would then only cost CPU time, and
/// could win a trial only by chance.
const MIN_SLOW_COMMIT: Duration = Duration::from_millis(if cfg!(vltava_sim) { 0 } else { 2 });

/// The length of a measurement, and of a trial.
const PERIOD: Duration = Duration::from_millis(200);

/// The periods between two trials grow by this factor while the choice stands, up to the maximum.
const BACKOFF: u32 = 4;
const MAX_PERIODS_BETWEEN_TRIALS: u32 = 128;

/// Syncs cost CPU time and latency, so they must carry this many times the journal's rate.
const REQUIRED_GAIN: f64 = if cfg!(vltava_sim) { 1.0 } else { 1.1 };

/// A trial begins at once if the rate falls to this share, as when a volume has spent its burst allowance.
const SLOWDOWN: f64 = 2.0 / 3.0;

#[derive(Debug, Default)]
pub(super) struct Costs {
    /// The choice outside a trial.
    prefers_syncs: bool,
    /// Whether syncs won the last trial. They must win two in a row, because a period's rate varies by more than the margin.
    have_syncs_won: bool,
    /// The mean rate of the choice since the last trial, with more weight on later periods.
    rate: Option<f64>,
    /// Its rate at that trial.
    expected_rate: f64,
    is_trial: bool,
    /// The periods since the last trial, and how many precede the next.
    periods: u32,
    periods_between_trials: u32,
    /// When the period began, and the directory's count of appended bytes then.
    period: Option<(Instant, u64)>,
    /// The commits of the period, and their total duration.
    commits: (u32, Duration),
}

impl Costs {
    /// Whether a log with this many bytes to flush is a busy one, which commits straight to its segment.
    pub const fn bypasses_journal(&self, bytes: usize) -> bool {
        self.prefers_syncs != self.is_trial && bytes >= MIN_SYNCED_BYTES
    }

    /// Call it for each commit, before [`Costs::on_flushed`].
    pub fn on_committed(&mut self, took: Duration) {
        self.commits = (self.commits.0 + 1, self.commits.1 + took);
    }

    /// Call it after each flush, with the bytes that were ever appended in the directory.
    pub fn on_flushed(&mut self, appended_bytes: u64, now: Instant) {
        let (began, bytes_before) = *self.period.get_or_insert((now, appended_bytes));
        let length = now.saturating_duration_since(began);
        if length >= PERIOD {
            self.period = Some((now, appended_bytes));
            self.end_period(appended_bytes.saturating_sub(bytes_before) as f64 / length.as_secs_f64());
        }
    }

    fn end_period(&mut self, rate: f64) {
        let usual = self.rate.take().unwrap_or(rate);
        let (commits, total) = std::mem::take(&mut self.commits);
        let is_journal_fast = self.prefers_syncs == self.is_trial && total < MIN_SLOW_COMMIT * commits;
        if std::mem::take(&mut self.is_trial) {
            let (syncs, journal) = if self.prefers_syncs { (usual, rate) } else { (rate, usual) };
            let have_syncs_won = !is_journal_fast && syncs > journal * REQUIRED_GAIN;
            let prefers_syncs = std::mem::replace(&mut self.have_syncs_won, have_syncs_won) && have_syncs_won;
            let stood_for = if prefers_syncs == self.prefers_syncs { self.periods } else { 1 };
            self.periods_between_trials =
                if have_syncs_won == prefers_syncs { (stood_for * BACKOFF).min(MAX_PERIODS_BETWEEN_TRIALS) } else { 0 };
            self.expected_rate = if prefers_syncs { syncs } else { journal };
            (self.prefers_syncs, self.periods) = (prefers_syncs, 0);
        } else if rate.midpoint(usual) < BUSY_RATE {
            *self = Self { period: self.period, ..Self::default() };
        } else {
            let has_slowed = rate.max(usual) < self.expected_rate * SLOWDOWN;
            // A trial must not be compared with the rates from before a slowdown.
            self.rate = Some(if has_slowed { rate } else { rate.midpoint(usual) });
            self.periods += 1;
            // The load may have begun in the first period.
            let is_due = self.periods >= 2 && (has_slowed || self.periods >= self.periods_between_trials);
            self.is_trial = is_due && !is_journal_fast;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Costs, Duration, Instant, PERIOD};

    const BATCH_BYTES: usize = 16 << 10;

    struct Volume {
        costs: Costs,
        now: Instant,
        appended_bytes: u64,
        commit_ms: u64,
    }

    impl Volume {
        fn new() -> Self {
            let mut volume = Self { costs: Costs::default(), now: Instant::now(), appended_bytes: 0, commit_ms: 5 };
            volume.costs.on_flushed(0, volume.now);
            volume
        }

        /// Runs for `seconds` at these MiB/s with the journal and with syncs. Returns the percentage of time with syncs.
        fn run(&mut self, seconds: u32, journal: u64, syncs: u64) -> u32 {
            let mut periods_with_syncs = 0;
            for _ in 0..seconds * 5 {
                let has_syncs = self.costs.bypasses_journal(BATCH_BYTES);
                periods_with_syncs += u32::from(has_syncs);
                self.appended_bytes += (if has_syncs { syncs } else { journal } << 20) / 5;
                self.now += PERIOD;
                self.costs.on_committed(Duration::from_millis(self.commit_ms));
                self.costs.on_flushed(self.appended_bytes, self.now);
            }
            periods_with_syncs * 20 / seconds
        }
    }

    #[test]
    fn a_busy_directory_keeps_the_faster_way_and_rarely_tries_the_other() {
        for (journal, syncs, expected) in [(62, 110, 98), (62, 25, 1), (50, 50, 1), (10, 10, 0)] {
            assert_eq!(Volume::new().run(120, journal, syncs), expected, "{journal} and {syncs} MiB/s");
        }
    }

    #[test]
    fn a_disk_with_fast_commits_keeps_the_journal_or_returns_to_it() {
        let mut volume = Volume { commit_ms: 1, ..Volume::new() };
        assert_eq!(volume.run(20, 200, 300), 0);
        volume.commit_ms = 5;
        assert!(volume.run(20, 62, 110) >= 90);
        volume.commit_ms = 1;
        volume.run(30, 200, 300);
        assert_eq!(volume.run(20, 200, 300), 0);
    }

    #[test]
    fn one_lucky_trial_does_not_choose_syncs() {
        let mut volume = Volume::new();
        assert_eq!(volume.run(1, 200, 300), 20);
        assert!(volume.run(4, 200, 200) <= 10, "only trials follow");
    }

    #[test]
    fn the_choice_follows_the_load() {
        let mut volume = Volume::new();
        volume.run(3, 62, 110);
        assert_eq!([1 << 10, BATCH_BYTES].map(|bytes| volume.costs.bypasses_journal(bytes)), [false, true]);
        volume.run(120, 62, 110);
        volume.run(2, 50, 50);
        assert!(volume.run(120, 50, 50) <= 1, "the journal suffices");
        volume.run(30, 62, 110);
        assert!(volume.run(60, 62, 110) >= 98);
        volume.run(1, 1, 1);
        assert_eq!(volume.run(1, 1, 1), 0);
    }
}
