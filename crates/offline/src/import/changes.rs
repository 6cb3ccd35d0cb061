//! Finds the settings whose values change when Vltava replaces Kafka.
//!
//! Kafka's images add settings of their own, and each ignores some variables that Vltava reads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use vltava_broker::config::Values;
use vltava_metadata::configs::{ConfigDef, broker_config, split_list};

pub type Properties = BTreeMap<String, String>;

/// Kafka's defaults, where Vltava has others.
const KAFKA_DEFAULTS: [(&str, &str); 4] = [
    ("broker.heartbeat.interval.ms", "2000"),
    ("broker.session.timeout.ms", "9000"),
    ("controller.quorum.election.timeout.ms", "1000"),
    ("listeners", "PLAINTEXT://:9092"),
];

/// Another value could lose data or admit other clients.
const MUST_STAY: [&str; 12] = [
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "log.cleanup.policy",
    "log.dirs",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "metadata.log.dir",
    "offsets.retention.minutes",
    "ssl.client.auth",
    "super.users",
];

/// The import compares these with Kafka's directories.
const IDENTITY: [&str; 3] = ["broker.id", "cluster.id", "node.id"];

/// A node that runs alone lowers their defaults to 1.
const REPLICA_COUNTS: [&str; 3] =
    ["offsets.topic.replication.factor", "transaction.state.log.min.isr", "transaction.state.log.replication.factor"];

/// What changes while neither side sets the name: the name, the change, and the value that avoids it.
const UNSET: [(&str, &str, &str); 3] = [
    ("vltava.durability", "records are flushed to disk before they are acknowledged", "page-cache"),
    ("vltava.balancer.mode", "the balancer may move replicas", "off"),
    (
        "log.message.timestamp.after.max.ms",
        "unlike Kafka 3, Vltava refuses timestamps more than an hour ahead",
        "9223372036854775807",
    ),
];

/// Each entry names a change and how to avoid it.
#[derive(Default)]
pub struct Changes {
    pub refused: Vec<String>,
    pub accepted: Vec<String>,
}

/// `prefix` begins the names of the variables in the advice. Secrets are never shown.
pub fn between(kafka: &Properties, ours: &Properties, prefix: &str) -> Changes {
    let variable = |name: &str| {
        format!("{prefix}{}", name.replace('_', "__").replace('-', "___").replace('.', "_").to_ascii_uppercase())
    };
    let mut changes = Changes::default();
    let names = kafka.keys().chain(ours.keys()).map(String::as_str).chain(KAFKA_DEFAULTS.map(|(name, _)| name));
    for name in BTreeSet::from_iter(names) {
        let is_compared = |definition: &&ConfigDef| {
            definition.is_honoured_as(name) && !name.starts_with("vltava.") && !IDENTITY.contains(&name)
        };
        let Some(definition) = broker_config(name).filter(is_compared) else { continue };
        // The images copy stores to other places, and spell JAAS entries in their own ways.
        if definition.is_sensitive() || definition.name.contains("store.") {
            continue;
        }
        let kafka_default = KAFKA_DEFAULTS.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
        let before = value(kafka, name, definition).or(kafka_default).or(definition.default).unwrap_or_default();
        let after = value(ours, name, definition).or(definition.default).unwrap_or_default();
        if comparable(before) == comparable(after) {
            continue;
        }
        let change = match (before, after) {
            ("", _) => format!("{name} was unset, and becomes {after}. To avoid that, remove what sets it"),
            (_, "") => format!("{name} was {before}, and becomes unset. To keep it, set {}={before}", variable(name)),
            _ => format!("{name} was {before}, and becomes {after}. To keep it, set {}={before}", variable(name)),
        };
        if MUST_STAY.contains(&definition.name) { &mut changes.refused } else { &mut changes.accepted }.push(change);
    }
    for (name, change, value) in UNSET {
        if !kafka.contains_key(name) && !ours.contains_key(name) {
            changes.accepted.push(format!("{change}. To avoid that, set {}={value}", variable(name)));
        }
    }
    changes
}

/// Those of a Kafka node with these properties.
pub fn log_dirs(kafka: &Properties) -> Vec<PathBuf> {
    let list = ["log.dirs", "log.dir"].into_iter().filter_map(|name| kafka.get(name)).find(|it| !it.trim().is_empty());
    split_list(list.map_or("/tmp/kafka-logs", String::as_str)).into_iter().map(PathBuf::from).collect()
}

/// Spells the directories in one way, so that [`between`] can compare them.
pub fn set_log_dirs(properties: &mut Properties, log_dirs: &[PathBuf]) {
    let paths = Vec::from_iter(log_dirs.iter().map(|path| PathBuf::from_iter(path).display().to_string()));
    properties.remove("log.dir");
    properties.insert("log.dirs".to_owned(), paths.join(","));
}

/// Removes the settings with which Kafka runs alone, if this node does so without them. Apache's image has such defaults.
pub fn remove_local_quorum(kafka: &mut Properties, ours: &Properties) {
    let list = |name: &str| Values::new(kafka).list(name);
    let is_local = matches!(list("controller.quorum.voters").as_slice(), [voter] if voter.contains("@localhost:"));
    let quorum = ["controller.listener.names", "controller.quorum.bootstrap.servers", "controller.quorum.voters"];
    if !is_local
        || !list("process.roles").contains(&"controller".to_owned())
        || quorum.iter().any(|it| ours.contains_key(*it))
    {
        return;
    }
    let controller_listeners = list("controller.listener.names");
    let is_controller = |entry: &str| controller_listeners.iter().any(|name| entry.starts_with(&format!("{name}:")));
    for name in ["listeners", "listener.security.protocol.map"] {
        let Some(value) = kafka.get_mut(name) else { continue };
        *value = Vec::from_iter(split_list(value).into_iter().filter(|entry| !is_controller(entry))).join(",");
    }
    let unused = quorum.into_iter().chain(["inter.broker.listener.name"]).chain(REPLICA_COUNTS);
    unused.filter(|name| !ours.contains_key(*name)).for_each(|name| _ = kafka.remove(name));
}

/// A listener without a value of its own has the broker's.
fn value<'a>(properties: &'a Properties, name: &str, definition: &ConfigDef) -> Option<&'a str> {
    properties.get(name).or_else(|| properties.get(definition.name)).map(|value| value.trim())
}

/// Confluent's image writes `0.0.0.0` for a listener on all interfaces.
fn comparable(value: &str) -> String {
    value.replace("://0.0.0.0:", "://:").replace(' ', "")
}
