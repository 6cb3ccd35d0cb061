//! Warnings about records that did not reach their results: the first at once, and then at most one a minute.

use std::time::Duration;

use tokio::time::Instant;

use crate::failure::Tally;

const INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Warning {
    subject: &'static str,
    unreported: Tally,
    reported_at: Option<Instant>,
}

impl Warning {
    pub(super) fn new(subject: &'static str) -> Self {
        Self { subject, unreported: Tally::default(), reported_at: None }
    }

    /// Moves a task's tally into this warning, and returns its count.
    pub(super) fn collect(&mut self, tally: &mut Tally) -> u64 {
        let Tally { count, first } = std::mem::take(tally);
        self.unreported.count += count;
        self.unreported.first = self.unreported.first.take().or(first);
        count
    }

    pub(super) fn report_if_due(&mut self) {
        if self.reported_at.is_none_or(|at| INTERVAL <= at.elapsed()) {
            self.report();
        }
    }

    fn report(&mut self) {
        if let Tally { count: count @ 1.., first } = std::mem::take(&mut self.unreported) {
            let subject = self.subject;
            let first = first.unwrap_or_default();
            vltava_client::log_warning(format_args!("{subject}: {count}; the first is {first}"));
            self.reported_at = Some(Instant::now());
        }
    }
}

impl Drop for Warning {
    fn drop(&mut self) {
        self.report();
    }
}
