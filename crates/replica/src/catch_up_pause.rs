//! Spreads catch-up over the time that a log directory's [`vltava_storage::Pacer`] asks for.

use std::time::Duration;

use tokio::time::Instant;

/// Catch-up may be this far ahead of its pace, because timers are coarse.
const SLACK: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(crate) struct CatchUpPause {
    /// When the bytes so far are due.
    due: Option<Instant>,
}

impl CatchUpPause {
    pub fn add(&mut self, time: Duration, now: Instant) {
        self.due = Some(self.due.map_or(now, |due| due.max(now)) + time);
    }

    /// When catch-up may continue, or `None` if it may now.
    pub fn until(&self, now: impl FnOnce() -> Instant) -> Option<Instant> {
        self.due.filter(|due| *due > now() + SLACK).map(|due| due - SLACK)
    }
}

#[cfg(test)]
mod tests {
    use super::{CatchUpPause, Duration, Instant};

    #[test]
    fn short_times_add_up_and_idle_time_earns_nothing() {
        let (mut pause, now, ms) = (CatchUpPause::default(), Instant::now(), Duration::from_millis);
        pause.add(ms(2), now);
        assert_eq!(pause.until(|| now), None);
        pause.add(ms(2), now);
        assert_eq!(pause.until(|| now), Some(now + ms(2)));
        pause.add(ms(10), now + ms(100));
        assert_eq!(pause.until(|| now + ms(100)), Some(now + ms(108)));
    }
}
