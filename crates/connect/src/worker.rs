//! The worker: its connectors and their life cycles, in one process ([`standalone`]) or in a group ([`distributed`]).
//!
//! Invariant: a record arrives intact, goes to a dead-letter topic, or stops its task with its position and the cause.
//! A loss that cannot be prevented is reported.

mod accepted;
mod alter_offsets;
mod change;
mod checked_producer;
mod clients;
mod config;
mod context;
mod copy_state;
mod dead_letters;
pub(crate) mod definition;
pub(crate) mod description;
mod destinations;
pub(crate) mod distributed;
mod epoch_guard;
mod error;
mod follower;
mod offset_file;
mod offset_topic;
pub(crate) mod pipeline;
mod refusals;
pub(crate) mod rest_config;
mod rewinds;
mod scan;
mod shared;
mod sink_options;
mod sink_task;
mod source_options;
mod source_output;
mod source_task;
mod stale_rows;
mod standalone;
pub(crate) mod status;
mod storage_topic;
mod store;
mod supervisor;
mod target_state;
mod topic_creation;
mod topic_format;

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use serde::Deserialize as _;
use serde_json::{Number, Value};
use vltava_connect_api::{Config, ConfigError, Offsets, Properties};

use crate::{Origin, Plugins};
use change::{Change, Configure};
use clients::Clients;
use definition::Definition;
use description::Description;
use distributed::{Distributed, Topics};
use offset_file::OffsetFile;
use shared::Shared;
use standalone::Standalone;
use store::Store;

pub use config::WorkerConfig;
pub use error::WorkerError;
pub use target_state::TargetState;

/// Runs connectors until [`Worker::stop`].
pub struct Worker {
    shared: Arc<Shared>,
    mode: Mode,
}

enum Mode {
    Standalone(Standalone),
    Distributed(Arc<Distributed>),
}

/// A connector to create.
#[derive(Clone)]
#[non_exhaustive]
pub struct NewConnector {
    /// Includes `name` and `connector.class`.
    pub properties: Properties,
    pub initial_state: TargetState,
}

impl NewConnector {
    #[must_use]
    pub fn new(properties: Properties) -> Self {
        Self { properties, initial_state: TargetState::default() }
    }

    /// Reads `{"name": …, "config": {…}, "initial_state": …}`, or a bare map of settings.
    pub fn from_json(json: &Value) -> Result<Self, WorkerError> {
        let Some(config) = json.get("config") else { return Ok(Self::new(properties_from_json(json, None)?)) };
        let initial_state = json["initial_state"].as_str().map(|state| Value::String(state.to_uppercase()));
        let initial_state = Option::deserialize(initial_state.as_ref().unwrap_or(&json["initial_state"]))
            .map_err(|error| WorkerError::Invalid(format!("invalid initial_state: {error}")))?;
        let name = json["name"].as_str().map(str::to_owned).or_else(|| json["name"].as_number().map(Number::to_string));
        Ok(Self {
            properties: properties_from_json(config, name.as_deref())?,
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
    /// A standalone worker. Locks and reads the offset file.
    pub fn new(config: WorkerConfig, plugins: Plugins) -> anyhow::Result<Self> {
        ensure!(config.group.is_none(), "these settings are for Worker::distributed");
        let path = config.values.path("offset.storage.file.filename")?;
        let offsets = OffsetFile::open(&path)
            .with_context(|| format!("cannot use offset.storage.file.filename {}", path.display()))?;
        let shared = Arc::new(Shared { config, plugins, store: Store::File(offsets) });
        Ok(Self { mode: Mode::Standalone(Standalone::new(Arc::clone(&shared))), shared })
    }

    /// A worker of a group, for [`WorkerConfig::distributed`]. Creates or checks the group's topics. It joins the group
    /// in [`Server::serve`](crate::rest::Server::serve). Only the group's leader can change connectors, so use the
    /// REST API, which forwards requests to it.
    pub async fn distributed(config: WorkerConfig, plugins: Plugins) -> anyhow::Result<Self> {
        let topics = Arc::new(Topics::open(&config).await?);
        let shared = Arc::new(Shared { config, plugins, store: Store::Topics(Arc::clone(&topics)) });
        Ok(Self { mode: Mode::Distributed(Arc::new(Distributed::new(Arc::clone(&shared), topics))), shared })
    }

    /// Waits up to a minute for a broker, and returns the cluster's id.
    pub async fn cluster_id(&self) -> anyhow::Result<Option<String>> {
        if let Store::Topics(topics) = &self.shared.store {
            return Ok(topics.cluster_id.clone());
        }
        let clients = Clients::new(&self.shared.config.values, &Config::default(), "worker", Origin::File)?;
        let metadata = clients.admin().await?.client().metadata(Some(&[]), false).await?;
        Ok(metadata.cluster_id.map(|id| id.to_string()))
    }

    /// Checks a connector's settings without opening anything.
    pub fn validate(&self, properties: &Properties, origin: Origin) -> Result<(), ConfigError> {
        Definition { properties: properties.clone(), origin }.build(&self.shared).map(drop)
    }

    pub async fn create(&self, connector: NewConnector, origin: Origin) -> Result<(), WorkerError> {
        let definition = Definition { properties: connector.properties, origin };
        let name = definition.name().to_owned();
        self.change(&name, Change::Configure(Configure::Create(definition, connector.initial_state))).await.map(drop)
    }

    pub async fn delete(&self, name: &str) -> Result<(), WorkerError> {
        self.change(name, Change::Delete).await.map(drop)
    }

    /// Pauses, stops or resumes a connector.
    pub async fn set_state(&self, name: &str, target: TargetState) -> Result<(), WorkerError> {
        self.change(name, Change::SetState(target)).await.map(drop)
    }

    /// Restarts the task, unless the connector is paused or stopped.
    pub async fn restart(&self, name: &str) -> Result<(), WorkerError> {
        self.restart_if(name, false).await
    }

    /// The committed offsets. Those of a sink have the keys `kafka_topic`, `kafka_partition` and `kafka_offset`.
    pub async fn offsets(&self, name: &str) -> Result<Offsets, WorkerError> {
        let definition = match &self.mode {
            Mode::Standalone(worker) => worker.definition(name)?,
            Mode::Distributed(worker) => worker.definition(name)?,
        };
        alter_offsets::read(&self.shared, &definition).await
    }

    /// Changes the offsets of a stopped connector, or deletes them all if `changes` is `None`.
    pub async fn alter_offsets(&self, name: &str, changes: Option<Offsets>) -> Result<(), WorkerError> {
        self.change(name, Change::AlterOffsets(changes)).await.map(drop)
    }

    /// Lets every task commit its offsets and end. No task starts afterwards. A worker of a group then leaves it.
    pub async fn stop(&self) {
        match &self.mode {
            Mode::Standalone(worker) => worker.stop().await,
            Mode::Distributed(worker) => worker.stop().await,
        }
    }

    /// Creates or reconfigures a connector for a request, and returns whether it is new. `edit` receives the masked
    /// settings. A secret that it leaves masked keeps its value.
    pub(crate) async fn put(
        &self,
        name: &str,
        edit: impl FnOnce(Option<Properties>) -> Result<Properties, WorkerError> + Send,
    ) -> Result<bool, WorkerError> {
        self.change(name, Change::Configure(Configure::Edit(Box::new(edit)))).await
    }

    pub(crate) async fn restart_if(&self, name: &str, only_failed: bool) -> Result<(), WorkerError> {
        self.change(name, Change::Restart { only_failed }).await.map(drop)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// `None` in standalone mode.
    pub(crate) const fn group(&self) -> Option<&Arc<Distributed>> {
        match &self.mode {
            Mode::Standalone(_) => None,
            Mode::Distributed(worker) => Some(worker),
        }
    }

    pub(crate) fn describe(&self, name: &str) -> Result<Description, WorkerError> {
        match &self.mode {
            Mode::Standalone(worker) => worker.describe(name),
            Mode::Distributed(worker) => worker.describe(name),
        }
    }

    pub(crate) fn describe_all(&self) -> Vec<Description> {
        let names = match &self.mode {
            Mode::Standalone(worker) => worker.names(),
            Mode::Distributed(worker) => worker.names(),
        };
        names.iter().filter_map(|name| self.describe(name).ok()).collect()
    }

    pub(crate) async fn reset_topics(&self, name: &str) -> Result<(), WorkerError> {
        match &self.mode {
            Mode::Standalone(worker) => worker.reset_topics(name),
            Mode::Distributed(worker) => worker.reset_topics(name).await,
        }
    }

    /// Returns whether the connector is new.
    async fn change(&self, name: &str, change: Change<'_>) -> Result<bool, WorkerError> {
        match &self.mode {
            Mode::Standalone(worker) => worker.change(name, change).await,
            Mode::Distributed(worker) => worker.change(name, change).await,
        }
    }
}
