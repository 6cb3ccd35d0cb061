//! The connectors of a standalone worker. They live in memory, as in Kafka's standalone mode.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::alter_offsets;
use super::change::Change;
use super::definition::Definition;
use super::description::{Description, Placement};
use super::error::WorkerError;
use super::shared::Shared;
use super::status::Status;
use super::supervisor::Supervisor;
use super::target_state::TargetState;

pub(super) struct Standalone {
    shared: Arc<Shared>,
    connectors: Mutex<BTreeMap<String, Connector>>,
    /// Held for the whole of each change. Readers do not wait for it.
    supervisors: tokio::sync::Mutex<Supervisors>,
}

#[derive(Clone)]
struct Connector {
    definition: Definition,
    target: TargetState,
    status: Arc<Status>,
}

#[derive(Default)]
struct Supervisors {
    running: BTreeMap<String, Supervisor>,
    is_worker_stopped: bool,
}

impl Standalone {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, connectors: Mutex::default(), supervisors: tokio::sync::Mutex::default() }
    }

    /// Returns whether the connector is new. Invalid settings leave a running connector as it is.
    pub(super) async fn change(&self, name: &str, change: Change<'_>) -> Result<bool, WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        let old = self.connector(name);
        let is_new = old.is_err();
        let connector = match change {
            Change::Configure(configure) => {
                let old = old.ok();
                let count = self.connectors.lock().len();
                let (definition, initial) =
                    configure.decide(&self.shared, old.as_ref().map(|it| &it.definition), count)?;
                let (target, status) = old.map_or_else(|| (initial, Arc::default()), |old| (old.target, old.status));
                status.set_warnings(name, definition.warnings(&self.shared)?);
                status.set_retained_wal(definition.retained_wal(&self.shared));
                Connector { definition, target, status }
            }
            Change::SetState(target) if old.as_ref().is_ok_and(|old| old.target == target) => return Ok(false),
            Change::SetState(target) => Connector { target, ..old? },
            Change::Restart { only_failed } => match old? {
                connector if only_failed && connector.status.report().failure.is_none() => return Ok(false),
                connector => connector,
            },
            Change::AlterOffsets(changes) => {
                let Connector { definition, target, status } = old?;
                return alter_offsets::alter(&self.shared, &definition, target, &status, changes).await.map(|()| false);
            }
            Change::Delete => {
                old?;
                self.stop_task(&mut supervisors, name).await;
                self.connectors.lock().remove(name);
                self.shared.store.delete_sink_state(name).await;
                return Ok(false);
            }
        };
        self.stop_task(&mut supervisors, name).await;
        connector.status.clear_failure();
        if connector.target == TargetState::Running && !supervisors.is_worker_stopped {
            let Connector { definition, status, .. } = connector.clone();
            supervisors
                .running
                .insert(name.to_owned(), Supervisor::start(Arc::clone(&self.shared), definition, status));
        }
        self.connectors.lock().insert(name.to_owned(), connector);
        Ok(is_new)
    }

    pub(super) async fn stop(&self) {
        let mut supervisors = self.supervisors.lock().await;
        supervisors.is_worker_stopped = true;
        let running = std::mem::take(&mut supervisors.running).into_values();
        let stops: Vec<_> = running.map(|supervisor| supervisor.stop(self.shared.config.shutdown_timeout)).collect();
        futures::future::join_all(stops).await;
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.connectors.lock().keys().cloned().collect()
    }

    pub(super) fn definition(&self, name: &str) -> Result<Definition, WorkerError> {
        Ok(self.connector(name)?.definition)
    }

    pub(super) fn describe(&self, name: &str) -> Result<Description, WorkerError> {
        let Connector { definition, target, status } = self.connector(name)?;
        Ok(Description::new(&self.shared, &definition, target, Placement::Here(target), status.report()))
    }

    pub(super) fn reset_topics(&self, name: &str) -> Result<(), WorkerError> {
        self.connector(name).map(|connector| connector.status.update(|report| report.topics.clear()))
    }

    fn connector(&self, name: &str) -> Result<Connector, WorkerError> {
        self.connectors.lock().get(name).cloned().ok_or_else(|| WorkerError::NotFound(name.to_owned()))
    }

    async fn stop_task(&self, supervisors: &mut Supervisors, name: &str) {
        if let Some(supervisor) = supervisors.running.remove(name) {
            supervisor.stop(self.shared.config.shutdown_timeout).await;
        }
    }
}
