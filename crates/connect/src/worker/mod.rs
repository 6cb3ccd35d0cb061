//! The worker: its connectors and their life cycles. Connectors live in memory, as in Kafka's standalone mode.

mod accepted;
mod alter_offsets;
mod clients;
mod config;
mod context;
mod dead_letters;
mod offset_file;
pub(crate) mod pipeline;
mod refusals;
pub(crate) mod rest_config;
mod rewinds;
mod sink_options;
mod sink_task;
mod source_options;
mod source_output;
mod source_task;
pub(crate) mod status;
mod supervisor;
mod topic_creation;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plugins::Plugin;
use crate::{Config, ConfigError, Origin, Plugins, Properties};
use clients::Clients;
use offset_file::OffsetFile;
use pipeline::{Definition, Pipeline};
use status::{Report, Status};
use supervisor::Supervisor;

pub use config::WorkerConfig;

const MAX_CONNECTORS: usize = 256;

/// Runs connectors until [`Worker::stop`].
pub struct Worker {
    shared: Arc<Shared>,
    connectors: Mutex<BTreeMap<String, Connector>>,
    /// Held for the whole of each change. Readers do not wait for it.
    supervisors: tokio::sync::Mutex<Supervisors>,
}

/// A connector to create.
#[derive(Clone)]
#[non_exhaustive]
pub struct NewConnector {
    /// Includes `name` and `connector.class`.
    pub properties: Properties,
    pub initial_state: TargetState,
}

/// What a connector should be doing. A paused or stopped one holds no files or connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TargetState {
    #[default]
    Running,
    Paused,
    /// Its offsets may be altered.
    Stopped,
}

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("Connector {0} not found")]
    NotFound(String),
    #[error("Connector {0} already exists")]
    AlreadyExists(String),
    #[error("Connector configuration is invalid: {0}")]
    Config(ConfigError),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Failed(#[from] anyhow::Error),
}

/// What the worker shares with its tasks.
pub(crate) struct Shared {
    pub(crate) config: WorkerConfig,
    pub(crate) plugins: Plugins,
    offsets: OffsetFile,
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

/// A connector at one moment, with its secrets masked.
pub(crate) struct Description<'a> {
    pub(crate) name: String,
    pub(crate) plugin: &'a Plugin,
    pub(crate) config: Properties,
    pub(crate) target: TargetState,
    pub(crate) task: Report,
}

impl From<ConfigError> for WorkerError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl NewConnector {
    #[must_use]
    pub fn new(properties: Properties) -> Self {
        Self { properties, initial_state: TargetState::default() }
    }

    /// Reads `{"name": …, "config": {…}, "initial_state": …}`, or a bare map of settings.
    pub fn from_json(json: &Value) -> Result<Self, WorkerError> {
        let Some(config) = json.get("config") else { return Ok(Self::new(properties_from_json(json, None)?)) };
        let initial_state = Option::deserialize(&json["initial_state"])
            .map_err(|error| WorkerError::Invalid(format!("invalid initial_state: {error}")))?;
        Ok(Self {
            properties: properties_from_json(config, json["name"].as_str())?,
            initial_state: initial_state.unwrap_or_default(),
        })
    }
}

/// Takes numbers and booleans as text, and leaves nulls out.
pub(crate) fn properties_from_json(json: &Value, name: Option<&str>) -> Result<Properties, WorkerError> {
    let invalid = |message: &str| WorkerError::Invalid(message.to_owned());
    let mut properties = Properties::new();
    for (setting, value) in json.as_object().ok_or_else(|| invalid("the settings must be a JSON object"))? {
        match value {
            Value::Null => None,
            Value::String(text) => properties.insert(setting.clone(), text.clone()),
            Value::Bool(_) | Value::Number(_) => properties.insert(setting.clone(), value.to_string()),
            Value::Array(_) | Value::Object(_) => {
                return Err(invalid(&format!("{setting} must be a string, number or boolean")));
            }
        };
    }
    if let Some(name) = name.map(str::trim)
        && properties.insert("name".to_owned(), name.to_owned()).is_some_and(|other| other.trim() != name)
    {
        return Err(invalid("the name in the settings differs from the connector's name"));
    }
    Ok(properties)
}

impl Worker {
    /// Locks and reads the offset file.
    pub fn new(config: WorkerConfig, plugins: Plugins) -> anyhow::Result<Self> {
        let path = config.values.path("offset.storage.file.filename")?;
        let offsets = OffsetFile::open(&path)
            .with_context(|| format!("cannot use offset.storage.file.filename {}", path.display()))?;
        let shared = Arc::new(Shared { config, plugins, offsets });
        Ok(Self { shared, connectors: Mutex::default(), supervisors: tokio::sync::Mutex::default() })
    }

    /// Waits up to a minute for a broker, and returns the cluster's id.
    pub async fn cluster_id(&self) -> anyhow::Result<Option<String>> {
        let clients = Clients::new(&self.shared.config.values, &Config::default(), "worker", Origin::File)?;
        let metadata = clients.admin().await?.client().metadata(Some(&[]), false).await?;
        Ok(metadata.cluster_id.map(|id| id.to_string()))
    }

    /// Checks a connector's settings without opening anything.
    pub fn validate(&self, properties: &Properties, origin: Origin) -> Result<(), ConfigError> {
        Definition { properties: properties.clone(), origin }.build(&self.shared).map(drop)
    }

    pub async fn create(&self, connector: NewConnector, origin: Origin) -> Result<(), WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        let definition = Definition { properties: connector.properties, origin };
        if self.connector(definition.name()).is_ok() {
            return Err(WorkerError::AlreadyExists(definition.name().to_owned()));
        }
        let connector = Connector { definition, target: connector.initial_state, status: Arc::default() };
        self.configure(&mut supervisors, connector).await
    }

    pub async fn delete(&self, name: &str) -> Result<(), WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        self.connector(name)?;
        self.stop_task(&mut supervisors, name).await;
        self.connectors.lock().remove(name);
        rewinds::delete(&self.shared.offsets, name).await;
        Ok(())
    }

    /// Pauses, stops or resumes a connector.
    pub async fn set_state(&self, name: &str, target: TargetState) -> Result<(), WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        let connector = self.connector(name)?;
        if connector.target != target {
            self.replace(&mut supervisors, Connector { target, ..connector }).await;
        }
        Ok(())
    }

    /// Restarts the task, unless the connector is paused or stopped.
    pub async fn restart(&self, name: &str) -> Result<(), WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        self.replace(&mut supervisors, self.connector(name)?).await;
        Ok(())
    }

    /// Lets every task commit its offsets and end. No task starts afterwards.
    pub async fn stop(&self) {
        let mut supervisors = self.supervisors.lock().await;
        supervisors.is_worker_stopped = true;
        let running = std::mem::take(&mut supervisors.running).into_values();
        let stops: Vec<_> = running.map(|supervisor| supervisor.stop(self.shared.config.shutdown_timeout)).collect();
        futures::future::join_all(stops).await;
    }

    /// Creates or reconfigures a connector for a request, and returns whether it is new. `edit` receives the masked
    /// settings. A secret that it leaves masked keeps its value.
    pub(crate) async fn put(
        &self,
        name: &str,
        edit: impl FnOnce(Option<Properties>) -> Result<Properties, WorkerError>,
    ) -> Result<bool, WorkerError> {
        let mut supervisors = self.supervisors.lock().await;
        let (old, masked) = (self.connector(name).ok(), self.describe(name).ok().map(|old| old.config));
        let mut properties = edit(masked.clone())?;
        for (setting, value) in &mut properties {
            if let Some((old, masked)) = old.as_ref().zip(masked.as_ref())
                && masked.get(setting) == Some(value)
            {
                value.clone_from(&old.definition.properties[setting]);
            }
        }
        let (definition, is_new) = (Definition { properties, origin: Origin::Rest }, old.is_none());
        let (target, status) = old.map(|old| (old.target, old.status)).unwrap_or_default();
        self.configure(&mut supervisors, Connector { definition, target, status }).await.map(|()| is_new)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    pub(crate) fn describe(&self, name: &str) -> Result<Description<'_>, WorkerError> {
        let Connector { definition, target, status } = self.connector(name)?;
        let plugin = definition.plugin(&self.shared)?;
        Ok(Description {
            name: name.to_owned(),
            plugin,
            config: definition.masked(plugin),
            target,
            task: status.report(),
        })
    }

    pub(crate) fn describe_all(&self) -> Vec<Description<'_>> {
        let names: Vec<_> = self.connectors.lock().keys().cloned().collect();
        names.iter().filter_map(|name| self.describe(name).ok()).collect()
    }

    pub(crate) fn reset_topics(&self, name: &str) -> Result<(), WorkerError> {
        self.connector(name).map(|connector| connector.status.update(|report| report.topics.clear()))
    }

    fn connector(&self, name: &str) -> Result<Connector, WorkerError> {
        self.connectors.lock().get(name).cloned().ok_or_else(|| WorkerError::NotFound(name.to_owned()))
    }

    /// Invalid settings leave a running connector as it is.
    async fn configure(&self, supervisors: &mut Supervisors, connector: Connector) -> Result<(), WorkerError> {
        let definition = &connector.definition;
        if self.connector(definition.name()).is_err() && self.connectors.lock().len() >= MAX_CONNECTORS {
            return Err(WorkerError::Invalid(format!("a worker runs at most {MAX_CONNECTORS} connectors")));
        }
        let Pipeline { clients, warnings, .. } = definition.build(&self.shared)?;
        let unused =
            clients.unused.iter().map(|name| format!("{name} is not a setting of this client, and has no effect"));
        let warnings: Vec<_> = unused.chain(warnings).collect();
        for warning in &warnings {
            tracing::warn!(connector = definition.name(), "{warning}");
        }
        connector.status.update(|report| report.warnings = warnings);
        self.replace(supervisors, connector).await;
        Ok(())
    }

    async fn replace(&self, supervisors: &mut Supervisors, connector: Connector) {
        let name = connector.definition.name().to_owned();
        self.stop_task(supervisors, &name).await;
        connector.status.clear_failure();
        if connector.target == TargetState::Running && !supervisors.is_worker_stopped {
            let Connector { definition, status, .. } = connector.clone();
            supervisors.running.insert(name.clone(), Supervisor::start(Arc::clone(&self.shared), definition, status));
        }
        self.connectors.lock().insert(name, connector);
    }

    async fn stop_task(&self, supervisors: &mut Supervisors, name: &str) {
        if let Some(supervisor) = supervisors.running.remove(name) {
            supervisor.stop(self.shared.config.shutdown_timeout).await;
        }
    }
}

impl Description<'_> {
    /// The task's state in Kafka's terms. A stopped connector has no task.
    pub(crate) const fn task_state(&self) -> &'static str {
        if self.task.failure.is_some() { "FAILED" } else { self.state() }
    }

    pub(crate) const fn state(&self) -> &'static str {
        match self.target {
            TargetState::Running => "RUNNING",
            TargetState::Paused => "PAUSED",
            TargetState::Stopped => "STOPPED",
        }
    }
}
