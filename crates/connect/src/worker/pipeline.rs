//! Builds the parts of a task from a connector's settings. Validation builds them too, and runs nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::BoxStream;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};
use vltava_connect_converters::{self as converter, Converter};

use super::clients::{Clients, OVERRIDE_PREFIXES};
use super::definition::Definition;
use super::distributed::SinkClaims;
use super::shared::Shared;
use super::sink_options::SinkOptions;
use super::source_options::SourceOptions;
use super::store::Store;
use super::topic_creation::TopicCreation;
use crate::plugins::{AnySink, AnySource, Factory, Plugin};
use crate::secrets::Secrets;
use crate::transform::Transforms;

const MAX_NAME_BYTES: usize = 200;

const RESTARTS: &str = "a failed task restarts with back-off";

const COMMON_SETTINGS: &[Setting] = &[
    Setting::required("name", Kind::String, "The connector's unique name."),
    Setting::required("connector.class", Kind::String, "The connector's class."),
    Setting::with_default("tasks.max", Kind::Long, "1", "The most tasks to run. The worker runs one."),
    Setting::optional("key.converter", Kind::String, "Replaces the worker's converter of keys."),
    Setting::optional("value.converter", Kind::String, "Replaces the worker's converter of values."),
    Setting::optional(
        "header.converter",
        Kind::String,
        "Replaces the worker's converter of the headers that transforms add.",
    ),
    Setting::optional("transforms", Kind::List, "The aliases of the transforms, in order."),
    Setting::optional("predicates", Kind::List, "The aliases of the predicates."),
    Setting::with_default(
        "errors.tolerance",
        Kind::String,
        "none",
        "With all, invalid records are logged and skipped.",
    ),
    Setting::superseded("errors.log.enable", "errors are always logged"),
    Setting::superseded("errors.log.include.messages", "errors name the record's position, not its contents"),
    Setting::superseded("errors.retry.timeout", RESTARTS),
    Setting::superseded("errors.retry.delay.max.ms", RESTARTS),
    Setting::superseded("config.action.reload", "references are read again at each restart of the task"),
    Setting::superseded("tasks.max.enforce", "each connector has one task"),
    Setting::superseded("connector.plugin.version", "the plugins are built in"),
];

pub(super) struct Pipeline {
    pub(super) end: End,
    pub(super) stages: Stages,
    pub(super) clients: Clients,
    pub(super) secrets: Arc<Secrets>,
    /// About the settings that have no effect, or another than in Kafka.
    pub(super) warnings: BTreeSet<String>,
}

pub(super) enum End {
    Source(Box<dyn AnySource>, SourceOptions),
    Sink(Box<dyn AnySink>, SinkOptions),
}

/// What lies between a connector and its topics.
pub(super) struct Stages {
    pub(super) key_converter: Converter,
    pub(super) value_converter: Converter,
    pub(super) transforms: Transforms,
    pub(super) tolerates_errors: bool,
}

/// All settings that a connector of this class takes.
pub(crate) fn settings(plugin: &Plugin) -> Vec<Setting> {
    [COMMON_SETTINGS, if plugin.is_source() { SourceOptions::SETTINGS } else { SinkOptions::SETTINGS }, plugin.settings]
        .concat()
}

impl Definition {
    pub(super) fn plugin<'a>(&self, worker: &'a Shared) -> Result<&'a Plugin, ConfigError> {
        worker.plugins.find(Config::new(self.properties.clone()).text("connector.class")?)
    }

    /// Resolves references on each call, so a restart picks up changed secrets.
    pub(super) fn build(&self, worker: &Shared) -> Result<Pipeline, ConfigError> {
        let plugin = self.plugin(worker)?;
        let (config, secrets) = worker.config.providers.resolve(&self.properties, self.origin)?;
        let secrets = Arc::new(secrets);
        let mut config = config.with_files(worker.config.file_access(self.origin));
        if let Store::Topics(topics) = &worker.store {
            let claims = Arc::new(SinkClaims::new(topics, self.name()));
            config = config.with_task_id(topics.task_id(self.name())).with_claim_log(claims);
        }
        self.assemble(worker, plugin, config, Arc::clone(&secrets))
            .map_err(|error| ConfigError::new(error.name, secrets.scrub(error.message)))
    }

    /// Validates the settings, and describes those that have no effect, or another than in Kafka.
    pub(super) fn warnings(&self, worker: &Shared) -> Result<Vec<String>, ConfigError> {
        let Pipeline { clients, warnings, .. } = self.build(worker)?;
        let unused =
            clients.unused.iter().map(|name| format!("{name} is not a setting of this client, and has no effect"));
        Ok(unused.chain(warnings).collect())
    }

    /// `None` unless the connector has a replication slot.
    pub(super) fn retained_wal(&self, worker: &Shared) -> Option<BoxStream<'static, Option<u64>>> {
        let End::Source(source, _) = self.build(worker).ok()?.end else { return None };
        source.retained_wal()
    }

    fn assemble(
        &self,
        worker: &Shared,
        plugin: &Plugin,
        config: Config,
        secrets: Arc<Secrets>,
    ) -> Result<Pipeline, ConfigError> {
        let mut prefixes: Vec<_> = ["key.converter.", "value.converter.", "header.converter."]
            .into_iter()
            .chain(OVERRIDE_PREFIXES)
            .map(str::to_owned)
            .collect();
        for list in ["transforms", "predicates"] {
            let aliases = config.list(list);
            let parts = config.section(&format!("{list}."));
            let listed: Vec<_> = aliases.iter().map(|alias| format!("{alias}.")).collect();
            for name in parts.undeclared(&[], &listed) {
                parts.warn(name, format!("its alias is not listed in {list}"));
            }
            prefixes.push(format!("{list}."));
        }
        if plugin.is_source() {
            prefixes.extend(TopicCreation::prefixes(&config));
        }
        let config = config.declared(&settings(plugin), &prefixes)?;
        let name = self.name();
        if name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
            let message = format!("name must have at most {MAX_NAME_BYTES} bytes and no control characters");
            return Err(config.error("name", message));
        }
        config.number("tasks.max", 1_u32)?;
        let clients = Clients::new(&worker.config.values, &config, name, self.origin)?;
        let end = match plugin.factory {
            Factory::Source(new) => End::Source(new(&config)?, SourceOptions::new(&config, &worker.config, &clients)?),
            Factory::Sink(new) => End::Sink(new(&config)?, SinkOptions::new(&config)?),
        };
        let new_converter = |setting| Converter::for_task(setting, &config, &worker.config.values, plugin.is_source());
        let stages = Stages {
            key_converter: new_converter(converter::KEY)?,
            value_converter: new_converter(converter::VALUE)?,
            transforms: Transforms::new(&config, &worker.config.values, plugin.is_source())?,
            tolerates_errors: config.choice("errors.tolerance", &[("none", false), ("all", true)])?,
        };
        Ok(Pipeline { end, stages, clients, secrets, warnings: config.take_warnings() })
    }
}
