//! Runs the connectors that are assigned to this worker. Each has its own loop, so a task that hangs delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_host::task;

use super::Topics;
use super::config_image::Connector;
use super::status_image::Applied;
use crate::TargetState;
use crate::worker::shared::Shared;
use crate::worker::status::Status;
use crate::worker::supervisor::Supervisor;

pub(super) struct Runners {
    shared: Arc<Shared>,
    topics: Arc<Topics>,
    /// A connector stays here until its task has stopped.
    running: watch::Sender<BTreeMap<String, Arc<Runner>>>,
    is_stopping: watch::Sender<bool>,
}

#[derive(Default)]
pub(super) struct Runner {
    pub(super) status: Arc<Status>,
    /// `None` before the first start.
    pub(super) applied: Mutex<Option<Applied>>,
}

impl Runners {
    pub(super) fn new(shared: Arc<Shared>, topics: Arc<Topics>) -> Self {
        Self { shared, topics, running: watch::Sender::default(), is_stopping: watch::Sender::new(false) }
    }

    pub(super) fn get(&self, connector: &str) -> Option<Arc<Runner>> {
        self.running.borrow().get(connector).cloned()
    }

    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<String, Arc<Runner>>> {
        self.running.subscribe()
    }

    /// Starts a runner for each connector that needs one.
    pub(super) async fn run(self: &Arc<Self>) {
        let mut configs = self.topics.configs.changes();
        let mut generations = self.topics.generation.subscribe();
        let mut runners = self.changes();
        loop {
            let names: Vec<_> = self.topics.configs.with(|image| image.connectors.keys().cloned().collect());
            for name in names.into_iter().filter(|name| self.get(name).is_none() && self.wanted(name).is_some()) {
                let runners = Arc::clone(self);
                let runner = self.new_runner(&name);
                self.running.send_modify(|running| _ = running.insert(name.clone(), Arc::clone(&runner)));
                task::spawn(async move {
                    runners.follow(&name, &runner).await;
                    runners.running.send_modify(|running| _ = running.remove(&name));
                });
            }
            tokio::select! {
                _ = configs.changed() => {}
                _ = generations.changed() => {}
                _ = runners.changed() => {}
            }
        }
    }

    /// Lets every task commit its offsets and end.
    pub(super) async fn stop(&self) {
        self.is_stopping.send_replace(true);
        let _ = self.changes().wait_for(BTreeMap::is_empty).await;
    }

    /// A loss stays in the status when the task moves.
    fn new_runner(&self, name: &str) -> Arc<Runner> {
        let runner = Runner::default();
        if let Some(last) = self.topics.statuses.with(|image| image.connector(name)?.details.clone()) {
            runner.status.update(|report| (report.gaps, report.last_gap) = (last.task.gaps, last.task.last_gap));
        }
        Arc::new(runner)
    }

    fn wanted(&self, name: &str) -> Option<Connector> {
        self.topics.generation().filter(|generation| generation.owns(name) && !*self.is_stopping.borrow())?;
        self.topics.configs.with(|image| image.connectors.get(name).cloned())
    }

    /// Applies each change to a connector, until it is deleted or no longer assigned here.
    async fn follow(&self, name: &str, runner: &Runner) {
        let mut configs = self.topics.configs.changes();
        let mut generations = self.topics.generation.subscribe();
        let mut is_stopping = self.is_stopping.subscribe();
        let mut current: Option<Connector> = None;
        let mut supervisor: Option<Supervisor> = None;
        while let Some(wanted) = self.wanted(name) {
            let is_reconfigured = current.as_ref().is_none_or(|current| current.configured_at != wanted.configured_at);
            let must_restart = current.as_ref().is_none_or(|current| {
                current.target != wanted.target
                    || current.restarted_at != wanted.restarted_at
                    || (current.restarted_if_failed_at != wanted.restarted_if_failed_at
                        && runner.status.report().failure.is_some())
            });
            if self.topics.take_replaced_claim(name) || must_restart {
                self.stop_task(supervisor.take()).await;
                runner.status.clear_failure();
                if is_reconfigured {
                    // If the settings are invalid here, the task fails with the cause.
                    runner.status.set_warnings(name, wanted.definition.warnings(&self.shared).unwrap_or_default());
                    runner.status.set_retained_wal(wanted.definition.retained_wal(&self.shared));
                }
                supervisor = (wanted.target == TargetState::Running).then(|| {
                    Supervisor::start(Arc::clone(&self.shared), wanted.definition.clone(), Arc::clone(&runner.status))
                });
            }
            *runner.applied.lock() = Some(Applied { target: wanted.target, changed_at: wanted.changed_at });
            current = Some(wanted);
            tokio::select! {
                _ = configs.changed() => {}
                _ = generations.changed() => {}
                _ = is_stopping.changed() => {}
            }
        }
        self.stop_task(supervisor).await;
    }

    async fn stop_task(&self, supervisor: Option<Supervisor>) {
        let limit = self.shared.config.shutdown_timeout;
        if let Some(supervisor) = supervisor
            && tokio::time::timeout(limit * 2, supervisor.stop(limit)).await.is_err()
        {
            tracing::warn!("a cancelled task still blocks a thread; it ends when that call returns");
        }
    }
}
