//! A worker of a group, on Kafka's design. The group's leader assigns the connectors and writes their settings to the
//! config topic. Every worker follows that topic, runs what is assigned to it, and reports to the status topic.
//!
//! A worker can lose a task without knowing it, so each start of a task fences its predecessor: by a transactional id, by
//! a producer [epoch](epochs), or in the sink's database. The assignment only keeps tasks from fencing each other.
//!
//! Invariant: a task fences before it reads its offsets, so no record's safety depends on the `assignment`, which is
//! pure. `worker::follower` reads the group's three topics into images (ADR 27).

mod assignment;
mod config_image;
mod epochs;
mod generation;
mod leader;
mod membership;
mod publisher;
mod runners;
pub(super) mod settings;
mod sink_claims;
mod status_image;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;
use vltava_host::task::{self, JoinHandle};

use super::change::Change;
use super::description::{Description, Placement};
use super::error::WorkerError;
use super::shared::Shared;
use super::status::Report;
use config_image::Connector;
use leader::Leader;
use membership::Member;
use publisher::Publisher;
use runners::Runners;
use status_image::UNASSIGNED;

pub(crate) use leader::NotLeader;
pub(super) use sink_claims::SinkClaims;
pub(super) use topics::{Topics, check_compaction};

/// How long a worker that stops tries to tell the others.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Distributed {
    shared: Arc<Shared>,
    topics: Arc<Topics>,
    runners: Arc<Runners>,
    leader: Leader,
    /// The task that runs everything else, once it has started.
    handle: Mutex<Option<JoinHandle<()>>>,
    stop: Notify,
}

/// Which worker takes a change.
pub(crate) enum Route {
    Here,
    /// A worker id.
    Leader(String),
    Unknown,
}

impl Distributed {
    pub(super) fn new(shared: Arc<Shared>, topics: Arc<Topics>) -> Self {
        let runners = Arc::new(Runners::new(Arc::clone(&shared), Arc::clone(&topics)));
        let leader = Leader::new(Arc::clone(&shared), Arc::clone(&topics));
        Self { shared, topics, runners, leader, handle: Mutex::default(), stop: Notify::new() }
    }

    /// Reads the topics and joins the group. The receiver gets an error that ends the worker's membership for good.
    pub(crate) async fn start(self: &Arc<Self>, worker_id: String) -> anyhow::Result<oneshot::Receiver<anyhow::Error>> {
        let worker = Arc::clone(self);
        let (loaded, is_loaded) = oneshot::channel();
        let (failed, failure) = oneshot::channel();
        *self.handle.lock() = Some(task::spawn(task::critical("the Connect worker's group membership", async move {
            let Topics { configs, offsets, statuses, .. } = &*worker.topics;
            tokio::select! {
                _ = futures::future::join3(configs.run(), offsets.run(), statuses.run()) => {}
                () = worker.take_part(worker_id, loaded, failed) => {}
            }
        })));
        is_loaded.await??;
        Ok(failure)
    }

    async fn take_part(
        &self,
        worker_id: String,
        loaded: oneshot::Sender<anyhow::Result<()>>,
        failed: oneshot::Sender<anyhow::Error>,
    ) {
        let outcome = tokio::select! {
            read = futures::future::try_join(self.topics.configs.read_to_end(), self.topics.statuses.read_to_end()) => read,
            () = self.stop.notified() => return,
        };
        let has_failed = outcome.is_err();
        if loaded.send(outcome.map(drop)).is_err() || has_failed {
            return;
        }
        let member = Member::new(Arc::clone(&self.topics), Arc::clone(&self.runners), worker_id.clone());
        let mut publisher = Publisher::new(Arc::clone(&self.topics), Arc::clone(&self.runners), worker_id);
        let mut failure = None;
        // Heartbeats continue while the tasks stop.
        let stopped = async {
            self.stop.notified().await;
            self.runners.stop().await;
        };
        tokio::select! {
            error = member.run() => failure = Some(error),
            error = self.topics.deletion() => failure = Some(error),
            _ = futures::future::join3(self.runners.run(), publisher.run(), self.leader.run()) => {}
            () = stopped => {}
        }
        if let Some(error) = failure {
            let _ = failed.send(error);
        }
        self.runners.stop().await;
        let _ = timeout(LEAVE_TIMEOUT, publisher.publish()).await;
        self.topics.generation.send_replace(None);
        let _ = timeout(LEAVE_TIMEOUT, member.leave()).await;
    }

    pub(super) async fn stop(&self) {
        self.stop.notify_one();
        let handle = self.handle.lock().take();
        if let Some(handle) = handle {
            let _ended = handle.await;
        }
    }

    pub(super) async fn change(&self, name: &str, change: Change<'_>) -> Result<bool, WorkerError> {
        self.leader.change(name, change).await
    }

    pub(crate) fn route(&self) -> Route {
        match self.topics.generation() {
            Some(generation) if generation.is_leader() => Route::Here,
            Some(generation) => Route::Leader(generation.assignment.leader.clone()),
            None => Route::Unknown,
        }
    }

    /// Lets a read see the changes that other workers have completed, unless that takes too long.
    pub(crate) async fn refresh(&self) {
        let reads = futures::future::join(self.topics.configs.read_to_end(), self.topics.statuses.read_to_end());
        let _ = timeout(self.topics.group.sync_timeout, reads).await;
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.topics.configs.with(|image| image.connectors.keys().cloned().collect())
    }

    pub(super) fn definition(&self, name: &str) -> Result<super::Definition, WorkerError> {
        Ok(self.connector(name)?.definition)
    }

    pub(super) fn describe(&self, name: &str) -> Result<Description, WorkerError> {
        let Connector { definition, target, .. } = self.connector(name)?;
        let stored = self.topics.statuses.with(|image| image.0.get(name).cloned()).unwrap_or_default();
        let generation = self.topics.generation();
        let local = self.runners.get(name).filter(|_| generation.as_ref().is_some_and(|it| it.owns(name)));
        let local = local.and_then(|runner| runner.applied.lock().map(|applied| (applied, runner.status.report())));
        let (worker_id, state, details) =
            stored.connector.map(|it| (it.worker_id, it.state, it.details)).unwrap_or_default();
        // Outside the group, the image may be stale.
        let is_current = state != UNASSIGNED && generation.is_some();
        let (placement, mut task) = match (local, details) {
            (Some((applied, report)), _) => (Placement::Here(applied.target), report),
            (None, Some(details)) if is_current => {
                (Placement::Elsewhere(details.applied.target, worker_id), details.task)
            }
            (None, details) => {
                let last = details.map(|details| details.task).unwrap_or_default();
                (
                    Placement::Unassigned(worker_id),
                    Report { failure: None, restart_at_ms: None, retained_wal_bytes: None, ..last },
                )
            }
        };
        task.topics.extend(stored.topics);
        Ok(Description::new(&self.shared, &definition, target, placement, task))
    }

    pub(super) async fn reset_topics(&self, name: &str) -> Result<(), WorkerError> {
        let listed = self.describe(name)?.task.topics;
        let entries = listed.iter().map(|topic| status_image::topic(name, topic, None)).collect();
        Ok(self.topics.write_statuses(entries).await?)
    }

    /// Sets a log level on every running worker (KIP-976).
    pub(crate) async fn set_log_level(&self, logger: &str, level: &str) -> anyhow::Result<()> {
        self.topics.write_configs(vec![config_image::logger_level(logger, level)]).await.map(drop)
    }

    /// Calls `apply` with each logger and level that a worker sets from now on.
    pub(crate) async fn follow_log_levels(&self, apply: impl Fn(&str, &str)) {
        let mut changes = self.topics.configs.changes();
        let mut seen = changes.borrow_and_update().image.end_offset;
        while changes.changed().await.is_ok() {
            let image = &changes.borrow_and_update().image;
            let mut levels = Vec::from_iter(image.loggers.iter().filter(|(_, (offset, _))| *offset >= seen));
            levels.sort_by_key(|(_, (offset, _))| *offset);
            levels.into_iter().for_each(|(logger, (_, level))| apply(logger, level));
            seen = image.end_offset;
        }
    }

    fn connector(&self, name: &str) -> Result<Connector, WorkerError> {
        let found = self.topics.configs.with(|image| image.connectors.get(name).cloned());
        found.ok_or_else(|| WorkerError::NotFound(name.to_owned()))
    }
}
