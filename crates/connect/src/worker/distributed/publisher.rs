//! Keeps the status topic in line with this worker's tasks.
//!
//! It compares what is true with what the topic says, so a late record of a former owner is soon replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use vltava_host::clock;

use super::Topics;
use super::config_image::Entry;
use super::runners::{Runner, Runners};
use super::status_image::{self, Details, State, Statuses, UNASSIGNED};
use crate::TargetState;
use crate::worker::status::{MAX_TRACKED_TOPICS, Report};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A change of counters alone is written this rarely.
const COUNTER_INTERVAL: Duration = Duration::from_secs(2);

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// These keep a status far below the size limit of a record.
const MAX_MESSAGE_BYTES: usize = 4096;
const MAX_WARNINGS: usize = 20;

pub(super) struct Publisher {
    topics: Arc<Topics>,
    runners: Arc<Runners>,
    worker_id: String,
    /// The connectors whose status names this worker, as far as it knows.
    published: BTreeMap<String, Arc<Runner>>,
    counted_at: Instant,
    generation: i32,
}

impl Publisher {
    pub(super) fn new(topics: Arc<Topics>, runners: Arc<Runners>, worker_id: String) -> Self {
        Self { topics, runners, worker_id, published: BTreeMap::new(), counted_at: Instant::now(), generation: 0 }
    }

    pub(super) async fn run(&mut self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.publish().await {
                tracing::warn!("other workers cannot see the status of this one's tasks: {error:#}");
                sleep(RETRY_BACKOFF).await;
            }
        }
    }

    pub(super) async fn publish(&mut self) -> anyhow::Result<()> {
        let Some(generation) = self.topics.generation() else { return Ok(()) };
        self.generation = generation.assignment.generation;
        let writes_counters = self.counted_at.elapsed() >= COUNTER_INTERVAL;
        if writes_counters {
            self.counted_at = Instant::now();
        }
        let running = self.runners.changes().borrow().clone();
        let mut entries = Vec::new();
        for (name, runner) in running.iter().filter(|(name, _)| generation.owns(name)) {
            entries.extend(self.of_running(name, runner, writes_counters));
        }
        for (name, runner) in self.published.iter().filter(|(name, _)| !running.contains_key(*name)) {
            entries.extend(self.of_stopped(name, runner));
        }
        self.topics.write_statuses(entries).await?;
        self.published = running;
        Ok(())
    }

    fn of_running(&self, name: &str, runner: &Runner, writes_counters: bool) -> Vec<Entry> {
        let Some(applied) = *runner.applied.lock() else { return Vec::new() };
        // A topic that is reset in the status topic is listed again at its next use.
        let mut used = BTreeSet::new();
        runner.status.update(|report| used = std::mem::take(&mut report.topics));
        let report = abridged(runner.status.report());
        let task = (applied.target != TargetState::Stopped).then(|| match &report.failure {
            Some(trace) => State { trace: Some(trace.clone()), ..self.state("FAILED") },
            None => self.state(applied.target.name()),
        });
        let details = Some(Details { applied, task: report });
        let connector = State { details, ..self.state(applied.target.name()) };
        self.topics.statuses.with(|image| {
            let none = Statuses::default();
            let stored = image.0.get(name).unwrap_or(&none);
            let room = MAX_TRACKED_TOPICS.saturating_sub(stored.topics.len());
            let new_topics = used.difference(&stored.topics).take(room);
            let mut entries = Vec::from_iter(new_topics.map(|it| status_image::topic(name, it, Some(clock::now().0))));
            // A Java worker can have run several tasks.
            entries.extend(stored.tasks.range(1..).map(|(number, _)| status_image::task(name, *number, None)));
            let is_task_stale = match (stored.tasks.get(&0), &task) {
                (Some(stored), Some(task)) => stored.differs(task),
                (stored, task) => stored.is_some() != task.is_some(),
            };
            if is_task_stale {
                entries.push(status_image::task(name, 0, task.as_ref()));
            }
            let is_stale = |stored: &State| {
                stored.differs(&connector)
                    || is_task_stale
                    || (writes_counters && json!(stored.details) != json!(connector.details))
            };
            if stored.connector.as_ref().is_none_or(is_stale) {
                entries.push(status_image::connector(name, Some(&connector)));
            }
            entries
        })
    }

    fn of_stopped(&self, name: &str, runner: &Runner) -> Vec<Entry> {
        let stored = self.topics.statuses.with(|image| image.0.get(name).cloned()).unwrap_or_default();
        if !self.topics.configs.with(|image| image.connectors.contains_key(name)) {
            return deletion(name, &stored);
        }
        match stored.connector.clone().filter(|state| state.worker_id == self.worker_id) {
            Some(state) => {
                let details =
                    state.details.map(|details| Details { task: abridged(runner.status.report()), ..details });
                unassignment(name, &stored, State { details, generation: self.generation, ..state })
            }
            None => Vec::new(),
        }
    }

    fn state(&self, state: &str) -> State {
        let state = state.to_owned();
        let worker_id = self.worker_id.clone();
        let version = env!("CARGO_PKG_VERSION").to_owned();
        State { state, trace: None, worker_id, generation: self.generation, version: Some(version), details: None }
    }
}

/// A message can quote a record. Its cause is usually at its end.
fn abridged(mut report: Report) -> Report {
    report.limit_warnings(MAX_WARNINGS);
    let events = [&mut report.last_error, &mut report.last_gap].into_iter().flatten().map(|(_, message)| message);
    for message in events.chain(&mut report.failure).chain(&mut report.warnings) {
        if message.len() > MAX_MESSAGE_BYTES {
            let head_end = message.floor_char_boundary(MAX_MESSAGE_BYTES / 2);
            let tail_start = message.ceil_char_boundary(message.len() - MAX_MESSAGE_BYTES / 2);
            message.replace_range(head_end..tail_start, " … ");
        }
    }
    report
}

pub(super) fn deletion(name: &str, stored: &Statuses) -> Vec<Entry> {
    let topics = stored.topics.iter().map(|topic| status_image::topic(name, topic, None));
    let tasks = stored.tasks.keys().map(|task| status_image::task(name, *task, None));
    topics.chain(tasks).chain(stored.connector.iter().map(|_| status_image::connector(name, None))).collect()
}

/// `last` is the connector's last status.
pub(super) fn unassignment(name: &str, stored: &Statuses, last: State) -> Vec<Entry> {
    let connector = State { state: UNASSIGNED.to_owned(), trace: None, ..last };
    let task = State { details: None, ..connector.clone() };
    let tasks = stored.tasks.keys().map(|number| status_image::task(name, *number, Some(&task)));
    tasks.chain([status_image::connector(name, Some(&connector))]).collect()
}
