//! The worker's own settings.

use std::time::Duration;

use vltava_connect_api::{Config, ConfigError, FileAccess, Kind, Properties, Setting};
use vltava_connect_converters::{self as converter, Converter};

use super::clients::{self, Clients};
use super::distributed::settings::{self as group_settings, GroupConfig};
use super::rest_config::{self, RestConfig};
use super::storage_topic::StorageTopic;
use crate::secrets::Providers;
use crate::{Origin, ReadProperties};

const FILE_DIRECTORY: &str = "vltava.rest.file.directory";

const SETTINGS: &[Setting] = &[
    Setting::with_default("bootstrap.servers", Kind::List, "localhost:9092", "The brokers to connect to first."),
    Setting::with_default("key.converter", Kind::String, converter::JSON, "The default converter of keys."),
    Setting::with_default("value.converter", Kind::String, converter::JSON, "The default converter of values."),
    Setting::with_default(
        "header.converter",
        Kind::String,
        converter::SIMPLE_HEADER,
        "Encodes the headers that transforms add.",
    ),
    converter::overrides::SETTING,
    Setting::with_default("topic.creation.enable", Kind::Boolean, "true", "Whether sources may create their topics."),
    Setting::with_default("offset.flush.interval.ms", Kind::Long, "60000", "How often a busy task commits offsets."),
    Setting::with_default("exactly.once.source.support", Kind::String, "disabled", "Whether sources use transactions."),
    Setting::with_default("task.shutdown.graceful.timeout.ms", Kind::Long, "5000", "How long a task may take to stop."),
    Setting::with_default(clients::POLICY, Kind::String, "All", "All, Principal, Allowlist or None."),
    Setting::optional(clients::ALLOWLIST, Kind::List, "The client settings that Allowlist lets a connector override."),
    Setting::with_default("vltava.restart.backoff.ms", Kind::Long, "1000", "The first delay before a restart."),
    Setting::with_default("vltava.restart.backoff.max.ms", Kind::Long, "60000", "The longest delay before a restart."),
    Setting::optional(FILE_DIRECTORY, Kind::List, "The directories whose files a request may name."),
    Setting::superseded("plugin.path", "the connectors are built in"),
];

const STANDALONE_SETTINGS: &[Setting] = &[
    Setting::required("offset.storage.file.filename", Kind::String, "The file for source offsets."),
    Setting::with_default("group.id", Kind::String, "connect-standalone", "The prefix of transactional ids."),
    Setting::with_default(
        "offset.storage.topic",
        Kind::String,
        "connect-offsets",
        "Holds transactional source offsets.",
    ),
    Setting::with_default("offset.storage.partitions", Kind::Long, "1", "The partitions of that topic."),
    Setting::with_default("offset.storage.replication.factor", Kind::Long, "-1", "The replicas of that topic."),
];

const PREFIXES: [&str; 7] =
    ["key.converter.", "value.converter.", "header.converter.", "config.providers", "producer.", "consumer.", "admin."];

/// The validated settings of a worker, under Kafka's names.
pub struct WorkerConfig {
    pub(crate) values: Config,
    pub(crate) rest: RestConfig,
    pub(super) providers: Providers,
    pub(super) creates_topics: bool,
    pub(super) flush_interval: Duration,
    pub(super) shutdown_timeout: Duration,
    pub(super) restart_backoff: Duration,
    pub(super) restart_backoff_max: Duration,
    pub(super) group_id: String,
    /// Whether sources commit their offsets in transactions.
    pub(super) is_exactly_once: bool,
    pub(super) offset_topic: StorageTopic,
    /// `None` in standalone mode.
    pub(super) group: Option<GroupConfig>,
}

impl WorkerConfig {
    /// The settings of a standalone worker. Unknown settings are logged.
    pub fn new(properties: &Properties, read_properties: ReadProperties) -> Result<Self, ConfigError> {
        Self::read(properties, read_properties, false)
    }

    /// The settings of a worker of a group. Unknown settings are logged.
    pub fn distributed(properties: &Properties, read_properties: ReadProperties) -> Result<Self, ConfigError> {
        Self::read(properties, read_properties, true)
    }

    fn read(
        properties: &Properties,
        read_properties: ReadProperties,
        is_distributed: bool,
    ) -> Result<Self, ConfigError> {
        let providers = Providers::new(&Config::new(properties.clone()), read_properties)?;
        let (mode, of_mode) = if is_distributed {
            ("distributed", group_settings::SETTINGS)
        } else {
            ("standalone", STANDALONE_SETTINGS)
        };
        let settings = [SETTINGS, of_mode, rest_config::SETTINGS].concat();
        let values = providers.resolve_and_follow(properties)?.with_defaults(&settings)?;
        for name in values.undeclared(&settings, &PREFIXES.map(str::to_owned)).filter(|name| !clients::is_shared(name))
        {
            tracing::warn!("{name} is not a setting of the {mode} worker, and has no effect");
        }
        values.flag(converter::overrides::SETTING.name)?;
        for setting in [converter::KEY, converter::VALUE] {
            Converter::new(setting, &Config::default(), &values)?;
        }
        values.take_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        Clients::new(&values, &Config::default(), "worker", Origin::File)?;
        let group = is_distributed.then(|| GroupConfig::new(&values)).transpose()?;
        let offset_topic = match &group {
            Some(group) => group.offset_topic.clone(),
            None => StorageTopic::new(&values, "offset.storage.")?,
        };
        // Kafka passes through `preparing` on the way to `enabled`.
        let modes = [("disabled", false), ("preparing", false), ("enabled", true)];
        Ok(Self {
            rest: RestConfig::new(&values, read_properties)?,
            group_id: values.text("group.id")?.to_owned(),
            is_exactly_once: values.choice("exactly.once.source.support", &modes)?,
            offset_topic,
            group,
            providers,
            creates_topics: values.flag("topic.creation.enable")?,
            flush_interval: values.millis("offset.flush.interval.ms", 0)?,
            shutdown_timeout: values.millis("task.shutdown.graceful.timeout.ms", 0)?,
            restart_backoff: values.millis("vltava.restart.backoff.ms", 1)?,
            restart_backoff_max: values.millis("vltava.restart.backoff.max.ms", 1)?,
            values,
        })
    }

    pub(super) fn transactional_id(&self, connector: &str, task: u32) -> String {
        format!("{}-{connector}-{task}", self.group_id)
    }

    pub(super) fn file_access(&self, origin: Origin) -> FileAccess {
        match origin {
            Origin::File => FileAccess::default(),
            Origin::Rest => FileAccess::within(self.values.list(FILE_DIRECTORY), FILE_DIRECTORY),
        }
    }
}
