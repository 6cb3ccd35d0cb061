//! Finds the settings whose values change when Vltava replaces Kafka.
//!
//! Kafka's images add settings of their own, and each ignores some variables that Vltava reads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use vltava_broker::config::Values;
use vltava_metadata::configs::{ConfigDef, broker_config, split_list};

use super::advice::{Adviser, Edit};
use super::logins::{self, StillListed};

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

const AUTHORIZER: &str = "authorizer.class.name";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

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

/// A setting whose value changes.
struct Difference {
    definition: &'static ConfigDef,
    description: String,
    /// It restores Kafka's value, as far as Vltava can use that.
    edit: Edit,
}

/// `prefix` begins the names of the variables in the advice. Secrets are never shown.
pub fn between(kafka: &Properties, ours: &Properties, prefix: &str) -> Changes {
    let adviser = Adviser::new(ours, prefix);
    let mut changes = Changes::default();
    let names = kafka.keys().chain(ours.keys()).map(String::as_str).chain(KAFKA_DEFAULTS.map(|(name, _)| name));
    let differences =
        Vec::from_iter(BTreeSet::from_iter(names).into_iter().filter_map(|it| difference(kafka, ours, it)));
    let edits = Vec::from_iter(differences.iter().map(|difference| &difference.edit));
    for Difference { definition, description, edit } in &differences {
        let change = format!("{description}. {}", adviser.how_to_keep(edit, &edits));
        if MUST_STAY.contains(&definition.name) { &mut changes.refused } else { &mut changes.accepted }.push(change);
    }
    for StillListed { name, unsupported, supported } in logins::still_listed(ours) {
        changes.refused.push(format!(
            "{name} lists {}. Give those clients another login, and then set {}",
            unsupported.join(", "),
            adviser.assignment(&name, &supported.join(","))
        ));
    }
    if let Some(class) = kafka.get(AUTHORIZER).filter(|class| logins::is_plug_in(class)) {
        let class = class.trim();
        changes
            .accepted
            .push(format!("Vltava cannot load the authorizer {class}, so only the stored ACLs give rights"));
    }
    for (name, change, value) in UNSET {
        if !kafka.contains_key(name) && !ours.contains_key(name) {
            changes.accepted.push(format!("{change}. To avoid that, set {}", adviser.assignment(name, value)));
        }
    }
    changes
}

fn difference(kafka: &Properties, ours: &Properties, name: &str) -> Option<Difference> {
    let definition = broker_config(name)?;
    if !definition.is_honoured_as(name) || name.starts_with("vltava.") || IDENTITY.contains(&name) {
        return None;
    }
    // The images copy stores to other places, and spell JAAS entries in their own ways.
    if definition.is_sensitive() || definition.name.contains("store.") {
        return None;
    }
    let kafka_default = KAFKA_DEFAULTS.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
    let default = definition.default.unwrap_or_default();
    let before = value(kafka, name, definition).or(kafka_default).unwrap_or(default);
    let after = value(ours, name, definition).unwrap_or(default);
    let usable = match name {
        AUTHORIZER if logins::is_plug_in(before) => STANDARD_AUTHORIZER.to_owned(),
        _ => logins::usable_part(name, before)?,
    };
    if [before, &usable].iter().any(|kept| comparable(kept) == comparable(after)) {
        return None;
    }
    let shown = |value: &str| if value.is_empty() { "unset".to_owned() } else { value.to_owned() };
    let description = format!("{name} was {}, and becomes {}", shown(before), shown(after));
    // An empty value may turn off a default.
    let is_removed = usable.is_empty() && default.is_empty();
    let edit = Edit { name: name.to_owned(), value: Some(usable).filter(|_| !is_removed) };
    Some(Difference { definition, description, edit })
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
pub fn comparable(value: &str) -> String {
    value.replace("://0.0.0.0:", "://:").replace(' ', "")
}
