//! A queue's group configs, and its dead-letter topic.

use std::collections::BTreeMap;

use anyhow::ensure;
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_metadata::configs::ConfigSource;
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use vltava_types::ErrorCode;

use crate::Notices;
use crate::failures::cannot;
use crate::health::shell_words;
pub(super) use crate::lookup::topic_exists;
use crate::place::Place;
use crate::topics;

pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const ISOLATION_LEVEL: &str = "share.isolation.level";
const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";
const GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";
const NAME_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
const KEEP_EVERY_RECORD: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// Room for the headers that a dead letter adds to its record.
const HEADER_BYTES: i32 = 64 * 1024;
const MAX_REPLICAS: usize = 3;

/// The settings to change. The others stay as they are.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub delivery_limit: Option<i32>,
    pub lock_ms: Option<i32>,
    pub backoff_ms: Option<i32>,
    pub max_backoff_ms: Option<i32>,
    /// It is created if needed.
    pub dead_letter_topic: Option<String>,
    pub no_dead_letters: bool,
    /// Group configs by Kafka's names.
    pub configs: Vec<(String, String)>,
}

impl Settings {
    /// Adds the defaults that differ from the broker's.
    pub(super) fn for_new_queue(mut self, queue: &str, from: Place) -> Self {
        let reset = if from == Place::LATEST { "latest" } else { "earliest" };
        // With read_uncommitted, members would get the records of an interrupted redrive twice.
        let defaults = [(ISOLATION_LEVEL, "read_committed"), ("share.auto.offset.reset", reset)];
        self.configs.splice(..0, defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
        if !self.no_dead_letters && self.configs.iter().all(|(name, _)| name != DEAD_LETTER_TOPIC) {
            self.dead_letter_topic.get_or_insert_with(|| format!("dlq.{queue}"));
        }
        self
    }

    /// Group configs outlive their group. Names those that a new queue gets although these settings do not ask for them.
    pub(super) async fn warn_of_inherited(
        &self,
        admin: &mut Admin,
        queue: &str,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()> {
        let changes = self.changes();
        let has_topic = self.dead_letter_topic.is_some();
        let mut inherited = entries(admin, ConfigResourceType::Group, queue).await?;
        inherited.retain(|entry| {
            let name = entry.name.as_str();
            let is_replaced = changes.contains_key(name) || (has_topic && name == DEAD_LETTER_TOPIC);
            entry.config_source == ConfigSource::Group.code() && concerns_queues(name) && !is_replaced
        });
        if inherited.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(inherited.iter().map(|entry| entry.name.as_str())).join(" ");
        let pairs =
            inherited.iter().map(|it| format!("{}={}", it.name, it.value.as_ref().map_or("", |value| value.as_str())));
        Ok(notices.notice(format!(
            "warning: {queue} inherits settings that its name had before: {}; `vltava configs unset group {} {names}` \
             removes them",
            Vec::from_iter(pairs).join(", "),
            shell_words(&[queue])
        ))?)
    }

    /// An invalid value creates no topic, and the group never names a topic that is not ready.
    pub(super) async fn apply(
        self,
        admin: &mut Admin,
        queue: &str,
        topics: &[String],
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()> {
        ensure!(
            !self.no_dead_letters || self.dead_letter_topic.is_none(),
            "a queue that discards dead letters has no dead-letter topic"
        );
        if let Some(topic) = &self.dead_letter_topic {
            check_name(admin, topic, topics).await?;
        }
        alter(admin, ConfigResourceType::Group, queue, self.changes()).await?;
        let Some(topic) = self.dead_letter_topic else { return Ok(()) };
        prepare_dead_letter_topic(admin, &topic, topics, notices).await?;
        alter(admin, ConfigResourceType::Group, queue, [(DEAD_LETTER_TOPIC, Some(topic))].into()).await
    }

    /// The group configs to set or unset, without the name of a new dead-letter topic.
    fn changes(&self) -> BTreeMap<&str, Option<String>> {
        let numbers = [
            ("share.delivery.count.limit", self.delivery_limit),
            ("share.record.lock.duration.ms", self.lock_ms),
            ("vltava.share.redelivery.backoff.ms", self.backoff_ms),
            ("vltava.share.redelivery.backoff.max.ms", self.max_backoff_ms),
        ];
        let mut configs: BTreeMap<_, _> =
            self.configs.iter().map(|(name, value)| (name.as_str(), Some(value.clone()))).collect();
        configs.extend(numbers.into_iter().filter_map(|(name, value)| Some((name, Some(value?.to_string())))));
        configs.extend(self.no_dead_letters.then_some((DEAD_LETTER_TOPIC, None)));
        if self.dead_letter_topic.is_some() {
            configs.entry(COPY_RECORDS).or_insert_with(|| Some("true".to_owned()));
        }
        configs
    }
}

/// The group configs that concern queues.
pub async fn settings(admin: &mut Admin, queue: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut configs = describe(admin, ConfigResourceType::Group, queue).await?;
    configs.retain(|name, _| concerns_queues(name));
    Ok(configs)
}

fn concerns_queues(config: &str) -> bool {
    ["share.", "vltava.share.", "errors."].iter().any(|prefix| config.starts_with(prefix))
}

/// The configs that have a value.
pub async fn describe(
    admin: &mut Admin,
    kind: ConfigResourceType,
    name: &str,
) -> anyhow::Result<BTreeMap<String, String>> {
    let entries = entries(admin, kind, name).await?;
    Ok(entries.into_iter().filter_map(|it| Some((it.name.to_string(), it.value?.to_string()))).collect())
}

async fn entries(
    admin: &mut Admin,
    kind: ConfigResourceType,
    name: &str,
) -> anyhow::Result<Vec<DescribeConfigsResourceResult>> {
    let broker = name.parse().ok().filter(|_| kind == ConfigResourceType::Broker);
    let described = async {
        let found =
            admin.describe_configs(broker, &[(kind, name.to_owned())]).await?.pop().ok_or(ClientError::Incomplete)?;
        ApiError::check(found.error_code, found.error_message.as_ref())?;
        Ok(found.configs)
    };
    described.await.map_err(cannot(format!("describe the configs of {name}")))
}

/// Creates a topic with one partition and up to three replicas. Returns false if it exists.
pub async fn create_topic(admin: &mut Admin, name: &str, configs: &[(&str, &str)]) -> anyhow::Result<bool> {
    let what = || cannot(format!("create the topic {name}"));
    if topic_exists(admin, name).await? {
        return Ok(false);
    }
    let brokers = admin.describe_cluster(true).await.map_err(what())?.brokers.len();
    match topics::create(admin, name, Some(1), Some(brokers.min(MAX_REPLICAS) as i16), configs).await {
        Err(AdminError::Api(ApiError { code: ErrorCode::TopicAlreadyExists, .. })) => Ok(false),
        outcome => outcome.map(|()| true).map_err(what()),
    }
}

/// Brokers accept any name in the config, and only report a wrong one at the first dead letter.
async fn check_name(admin: &mut Admin, name: &str, sources: &[String]) -> anyhow::Result<()> {
    const ADVICE: &str = "name another with --dead-letter-topic";
    ensure!(sources.iter().all(|source| source != name), "the queue reads {name}; {ADVICE}");
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    ensure!(is_legal, "{name:?} is not a topic name; {ADVICE}");
    let brokers = admin.describe_cluster(false).await.map_err(cannot("list brokers"))?.brokers;
    let broker = brokers.first().ok_or(ClientError::NoBroker)?.broker_id.to_string();
    // The user may lack DescribeConfigs on the cluster.
    let configs = describe(admin, ConfigResourceType::Broker, &broker).await.unwrap_or_default();
    let prefix = configs.get(NAME_PREFIX).map_or("", |prefix| prefix.trim());
    ensure!(name.starts_with(prefix), "the dead-letter topic {name} must begin with {prefix:?}; {ADVICE}");
    Ok(())
}

async fn prepare_dead_letter_topic(
    admin: &mut Admin,
    name: &str,
    sources: &[String],
    notices: &mut dyn Notices,
) -> anyhow::Result<()> {
    let mut largest: i32 = 1 << 20;
    for source in sources {
        let configs = describe(admin, ConfigResourceType::Topic, source).await?;
        largest = largest.max(configs.get(MAX_MESSAGE_BYTES).and_then(|bytes| bytes.parse().ok()).unwrap_or(0));
    }
    let max_bytes = largest.saturating_add(HEADER_BYTES).to_string();
    let configs = [&[(GROUP_ENABLE, "true"), (MAX_MESSAGE_BYTES, &max_bytes)][..], &KEEP_EVERY_RECORD].concat();
    if create_topic(admin, name, &configs).await? {
        return Ok(notices.notice(format!("created dead-letter topic {name}"))?);
    }
    let existing = describe(admin, ConfigResourceType::Topic, name).await?;
    for (config, safe) in KEEP_EVERY_RECORD {
        if let Some(value) = existing.get(config).filter(|value| *value != safe) {
            notices.notice(format!(
                "warning: {name} can delete dead letters, because it has {config}={value}; {config}={safe} prevents that"
            ))?;
        }
    }
    alter(admin, ConfigResourceType::Topic, name, [(GROUP_ENABLE, Some("true".to_owned()))].into()).await
}

async fn alter(
    admin: &mut Admin,
    kind: ConfigResourceType,
    name: &str,
    configs: BTreeMap<&str, Option<String>>,
) -> anyhow::Result<()> {
    let changes: Vec<_> =
        configs.into_iter().map(|(name, value)| ConfigChange { name: name.to_owned(), value }).collect();
    if changes.is_empty() {
        return Ok(());
    }
    admin.alter_configs(None, kind, name, &changes).await.map_err(cannot(format!("configure {name}")))
}
