//! Decides when to take the next survey of the catalog.

const INTERVAL_MS: i64 = 10_000;

/// The interval after the stream has described a table, which may have been altered.
const EARLY_INTERVAL_MS: i64 = 1000;

/// Surveys of a large catalog take about this fraction of the time.
const TIME_DIVISOR: i64 = 50;

/// The fastest of this many surveys stands for the catalog's size. A slower one has waited for a lock or a busy server, as is
/// likely during a migration.
const COMPARED_SURVEYS: usize = 6;

pub(super) struct Schedule {
    pub(super) earliest_ms: i64,
    pub(super) due_ms: i64,
    durations_ms: [i64; COMPARED_SURVEYS],
}

impl Schedule {
    pub(super) const fn new(now_ms: i64) -> Self {
        Self { earliest_ms: now_ms, due_ms: now_ms + INTERVAL_MS, durations_ms: [0; COMPARED_SURVEYS] }
    }

    pub(super) fn on_survey(&mut self, began_ms: i64, now_ms: i64) {
        self.durations_ms.rotate_right(1);
        self.durations_ms[0] = now_ms - began_ms;
        let pause_ms = self.durations_ms.into_iter().min().unwrap_or(0) * TIME_DIVISOR;
        self.earliest_ms = now_ms + pause_ms.max(EARLY_INTERVAL_MS);
        self.due_ms = now_ms + pause_ms.max(INTERVAL_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::Schedule;

    /// The shortest and the usual pause after surveys of these durations.
    fn pauses_ms(durations_ms: &[i64]) -> (i64, i64) {
        let mut schedule = Schedule::new(0);
        durations_ms.iter().for_each(|duration| schedule.on_survey(-duration, 0));
        (schedule.earliest_ms, schedule.due_ms)
    }

    #[test]
    fn a_few_slow_surveys_do_not_delay_the_next() {
        assert_eq!(pauses_ms(&[2000]), (1000, 10_000));
        assert_eq!(pauses_ms(&[10, 10, 10, 10, 10, 2000, 60_000]), (1000, 10_000));
    }

    #[test]
    fn a_catalog_that_has_become_large_is_surveyed_less_often() {
        assert_eq!(pauses_ms(&[10, 2000, 3000, 2000, 2000, 2000, 9000]), (100_000, 100_000));
    }
}
