//! What a task reports about itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vltava_host::clock;
use vltava_host::task::{self, JoinHandle};

/// Further topics are used but not listed, and a warning says so.
pub(super) const MAX_TRACKED_TOPICS: usize = 10_000;

/// Further warnings of a running task are only logged.
const MAX_WARNINGS: usize = 200;

/// Ends a list of warnings that was cut.
const FURTHER_WARNINGS: &str = "further warnings are only in the log of the task's worker";

/// Lives as long as the connector, across restarts of its task.
#[derive(Default)]
pub(super) struct Status {
    report: Arc<Mutex<Report>>,
    monitor: Mutex<Option<Monitor>>,
}

/// Keeps `retained_wal_bytes` current until it is dropped.
struct Monitor(JoinHandle<()>);

/// Times are in milliseconds since 1970.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Why the task is not running, if it failed.
    pub(crate) failure: Option<String>,
    pub(crate) restart_at_ms: Option<i64>,
    pub(crate) last_error: Option<(i64, String)>,
    pub(crate) last_progress_ms: Option<i64>,
    /// Acknowledged by the brokers or accepted by the sink.
    pub(crate) records: u64,
    pub(crate) skipped_records: u64,
    pub(crate) dead_letters: u64,
    pub(crate) failures: u64,
    /// Losses that the task could not prevent.
    pub(crate) gaps: u64,
    pub(crate) last_gap: Option<(i64, String)>,
    /// About the connector's settings and its input.
    pub(crate) warnings: Vec<String>,
    #[serde(skip)]
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// The WAL that a change-capture source's slot keeps on the database server.
    pub(crate) retained_wal_bytes: Option<u64>,
}

impl Report {
    /// The warnings that a user sees.
    pub(crate) fn shown_warnings(&self) -> Vec<String> {
        let is_full = self.topics.len() >= MAX_TRACKED_TOPICS;
        let unlisted = is_full.then(|| format!("only {MAX_TRACKED_TOPICS} of the connector's topics can be listed"));
        self.warnings.iter().cloned().chain(unlisted).collect()
    }

    pub(super) fn limit_warnings(&mut self, max: usize) {
        if self.warnings.len() > max {
            self.warnings.truncate(max);
            self.warnings.retain(|warning| warning != FURTHER_WARNINGS);
            self.warnings.push(FURTHER_WARNINGS.to_owned());
        }
    }
}

impl Status {
    pub(super) fn report(&self) -> Report {
        self.report.lock().clone()
    }

    /// Reports these measurements from now on, whatever the state of the task.
    pub(super) fn set_retained_wal(&self, measurements: Option<BoxStream<'static, Option<u64>>>) {
        let mut monitor = self.monitor.lock();
        *monitor = None;
        self.update(|report| report.retained_wal_bytes = None);
        *monitor = measurements.map(|mut measurements| {
            let report = Arc::clone(&self.report);
            Monitor(task::spawn(async move {
                while let Some(bytes) = measurements.next().await {
                    report.lock().retained_wal_bytes = bytes;
                }
            }))
        });
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.report.lock());
    }

    pub(super) fn set_warnings(&self, connector: &str, warnings: Vec<String>) {
        for warning in &warnings {
            tracing::warn!(connector, "{warning}");
        }
        self.update(|report| report.warnings = warnings);
    }

    pub(super) fn clear_failure(&self) {
        self.update(|report| (report.failure, report.restart_at_ms) = (None, None));
    }

    pub(super) fn on_progress(&self, records: usize) {
        self.update(|report| {
            report.records += records as u64;
            report.last_progress_ms = Some(clock::now().0);
        });
    }

    pub(super) fn on_topic(&self, topic: &Arc<str>) {
        self.update(|report| {
            if report.topics.len() < MAX_TRACKED_TOPICS {
                report.topics.insert(Arc::clone(topic));
            }
        });
    }

    /// An error that the task survives.
    pub(super) fn on_error(&self, message: String) {
        tracing::warn!("{message}");
        self.update(|report| report.last_error = Some((clock::now().0, message)));
    }

    pub(super) fn on_warning(&self, message: String) {
        let mut report = self.report.lock();
        if !report.warnings.contains(&message) {
            tracing::warn!("{message}");
            report.warnings.push(message);
            report.limit_warnings(MAX_WARNINGS);
        }
    }

    pub(super) fn withdraw_warning(&self, message: &str) {
        self.update(|report| report.warnings.retain(|warning| warning != message));
    }

    /// The status may have counted some or all of them already.
    pub(super) fn on_earlier_gaps(&self, count: u64, last_time_ms: i64, last: String) {
        self.update(|report| {
            report.gaps = report.gaps.max(count);
            report.last_gap.get_or_insert((last_time_ms, last));
        });
    }

    pub(super) fn on_gap(&self, message: String) {
        tracing::warn!("gap in the data: {message}");
        self.update(|report| {
            report.gaps += 1;
            report.last_gap = Some((clock::now().0, message));
        });
    }

    pub(super) fn on_failure(&self, message: String, restart_after: Option<Duration>) {
        match restart_after {
            Some(delay) => tracing::error!("the task failed, and restarts in {delay:?}: {message}"),
            None => tracing::error!("the task failed, and stays stopped until it is restarted: {message}"),
        }
        let now = clock::now().0;
        self.update(|report| {
            report.failures += 1;
            report.restart_at_ms = restart_after.map(|delay| now + delay.as_millis() as i64);
            report.last_error = Some((now, message.clone()));
            report.failure = Some(message);
        });
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_lists_say_that_they_are_incomplete() {
        let status = Status::default();
        (0..MAX_WARNINGS).for_each(|number| status.on_warning(number.to_string()));
        assert_eq!(status.report().shown_warnings().len(), MAX_WARNINGS);
        (0..=MAX_TRACKED_TOPICS).for_each(|number| status.on_topic(&number.to_string().into()));
        status.on_warning("one more".to_owned());
        status.on_warning("another".to_owned());
        let unlisted = "only 10000 of the connector's topics can be listed";
        assert_eq!(status.report().shown_warnings()[MAX_WARNINGS - 1..], ["199", FURTHER_WARNINGS, unlisted]);
    }
}
