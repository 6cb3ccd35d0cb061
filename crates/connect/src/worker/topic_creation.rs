//! The topics that a source creates (KIP-158).

use vltava_client::AdminError;
use vltava_connect_api::{Config, ConfigError, Properties};
use vltava_pattern::Pattern;

use super::clients::{Clients, Compaction};

const PREFIX: &str = "topic.creation.";
const DEFAULT: &str = "default";

const CENTURY_MS: i64 = 36_500 * 24 * 3_600_000;

/// Without groups, the broker creates topics or refuses their records.
#[derive(Default)]
pub(super) struct TopicCreation {
    /// The default group is the last.
    groups: Vec<Group>,
    is_enabled: bool,
}

/// What a source writes to a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents {
    /// The change events of a table with one row for each key.
    KeyedChanges,
    /// The rows of such events. A marker may be a tombstone here, and must outlast the rows that it removes.
    KeyedRows,
    Other,
}

struct Group {
    include: Vec<Pattern>,
    exclude: Vec<Pattern>,
    partitions: i32,
    replication_factor: i16,
    configs: Properties,
}

impl TopicCreation {
    pub(super) const GROUPS: &str = "topic.creation.groups";

    pub(super) fn prefixes(config: &Config) -> Vec<String> {
        names(config).iter().map(|name| format!("{PREFIX}{name}.")).collect()
    }

    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let section = |name: &str| config.section(&format!("{PREFIX}{name}."));
        let names = names(config);
        let default = section(DEFAULT);
        if names.len() == 1 && default.values().is_empty() {
            return Ok(Self { groups: Vec::new(), is_enabled: true });
        }
        let group = |name: &String| {
            let own = section(name);
            let patterns = |list: &str, of_default: &[&str]| {
                let texts =
                    if name == DEFAULT { of_default.iter().map(|&text| text.into()).collect() } else { own.list(list) };
                let compiled = texts.iter().map(|text| Pattern::new(text).map_err(|error| own.invalid(list, error)));
                compiled.collect::<Result<_, _>>()
            };
            let with = |setting| if own.get(setting).is_some() { &own } else { &default };
            let mut configs = own.values().clone();
            configs
                .retain(|name, _| !["include", "exclude", "partitions", "replication.factor"].contains(&name.as_str()));
            Ok(Group {
                include: patterns("include", &[".*"])?,
                exclude: patterns("exclude", &[])?,
                partitions: with("partitions").number("partitions", -1)?,
                replication_factor: with("replication.factor").number("replication.factor", -1)?,
                configs,
            })
        };
        Ok(Self { groups: names.iter().map(group).collect::<Result<_, ConfigError>>()?, is_enabled: true })
    }

    /// Creates the topic by the first group that matches it, unless it exists. A keyed one is compacted, unless
    /// its group says how long it keeps records.
    pub(super) async fn ensure(&self, topic: &str, contents: Contents, clients: &Clients) -> anyhow::Result<()> {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.is_match(topic));
        let is_keyed = contents != Contents::Other;
        let mut configs = if is_keyed { Compaction::OF_CAPTURE.configs() } else { Properties::new() };
        if contents == Contents::KeyedRows {
            configs.insert("delete.retention.ms".to_owned(), CENTURY_MS.to_string());
        }
        if let Some(group) = self.groups.iter().find(|group| matches(&group.include) && !matches(&group.exclude)) {
            let has_retention = group.configs.keys().any(|name| name.starts_with("retention."));
            if has_retention || group.configs.get("cleanup.policy").is_some_and(|policy| !policy.contains("compact")) {
                configs.clear();
            }
            configs.extend(group.configs.clone());
            return clients.ensure_topic(topic, group.partitions, group.replication_factor, &configs).await;
        }
        if is_keyed && self.is_enabled {
            let mut admin = clients.producers_admin();
            admin.reach(|_| ()).await?;
            match Clients::ensure_topic_with(admin, topic, -1, -1, &configs).await {
                // The broker may still create it, and a sink stops if it misses the topic's beginning.
                Err(error) if matches!(error.downcast_ref(), Some(AdminError::Api(_))) => tracing::warn!("{error:#}"),
                outcome => outcome?,
            }
        }
        Ok(())
    }
}

fn names(config: &Config) -> Vec<String> {
    let listed = config.list(TopicCreation::GROUPS).into_iter().filter(|name| name != DEFAULT);
    listed.chain([DEFAULT.to_owned()]).collect()
}
