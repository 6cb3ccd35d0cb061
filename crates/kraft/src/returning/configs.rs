//! The dynamic configs that Kafka gets. It is the inverse of [`crate::configs`].

use std::collections::BTreeSet;

use vltava_metadata::configs::{broker_config, group_config, topic_config, topic_configs};
use vltava_metadata::{ClusterImage, ConfigImage, ConfigResource, Endpoint, replica_defaults};
use vltava_types::{HostPort, SecurityProtocol};

use super::accepted::{Translator, UNCLEAN_ELECTION, is_true};
use super::{Findings, Release};
use crate::configs::{BROKER_RESOURCE, CLIENT_METRICS_RESOURCE, GROUP_RESOURCE, MIN_INSYNC_REPLICAS};
use crate::state::TOPIC_RESOURCE;

/// A note has no longer command.
const MAX_TOPICS_IN_NOTE: usize = 10;

/// The fields of Kafka's `ConfigRecord`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    pub resource_type: i8,
    pub resource_name: String,
    pub name: String,
    pub value: String,
}

/// The configs that `release` accepts.
pub fn to_kafka(image: &ClusterImage, release: Release, findings: &mut Findings) -> Vec<ConfigEntry> {
    let mut translator = Translator::new(release);
    let mut entries = vec![];
    let mut dropped = BTreeSet::new();
    for (resource, configs) in image.configs.iter() {
        let (resource_type, resource_name, kind) = match resource {
            ConfigResource::Topic(id) if let Some(name) = image.topic_name(*id) => {
                (TOPIC_RESOURCE, name.to_owned(), "topic")
            }
            ConfigResource::Topic(_) => continue,
            ConfigResource::Broker(id) => (BROKER_RESOURCE, id.to_string(), "broker"),
            ConfigResource::ClusterDefault => (BROKER_RESOURCE, String::new(), "all brokers"),
            ConfigResource::Group(name) => (GROUP_RESOURCE, name.clone(), "group"),
            ConfigResource::ClientMetrics(name) => (CLIENT_METRICS_RESOURCE, name.clone(), "subscription"),
        };
        let owner = format!("{kind} {}", resource_name.escape_debug());
        let mut configs = ConfigImage::clone(configs);
        if resource_type == BROKER_RESOURCE {
            use_dynamic_synonyms(&mut configs, findings);
        }
        for (name, value) in configs {
            let config = match resource_type {
                TOPIC_RESOURCE => topic_config(&name),
                GROUP_RESOURCE => group_config(&name),
                BROKER_RESOURCE => broker_config(&name),
                _ => None,
            };
            let value = match config {
                _ if is_withheld(resource, &name, &value) => None,
                Some(config) => translator.translate(owner.trim_end(), config, &value),
                // Tools keep their own settings among a broker's.
                None => matches!(resource_type, BROKER_RESOURCE | CLIENT_METRICS_RESOURCE).then_some(value),
            };
            if let Some(value) = value {
                entries.push(ConfigEntry { resource_type, resource_name: resource_name.clone(), name, value });
            } else if name != UNCLEAN_ELECTION || matches!(resource, ConfigResource::Broker(_)) {
                dropped.insert(name.escape_debug().to_string());
            }
        }
    }
    if !dropped.is_empty() {
        findings.note(format_args!("these dynamic configs are dropped: {}", Vec::from_iter(dropped).join(", ")));
    }
    if cluster_default(image, MIN_INSYNC_REPLICAS).is_none() {
        entries.extend(min_insync_entries(image));
    }
    translator.report(findings);
    report_unclean_elections(image, findings);
    entries
}

/// With eligible leader replicas, Kafka requires a value for the whole cluster. An unset one here depends on the
/// replication factor, so a topic that differs from a new one gets its own.
fn min_insync_entries(image: &ClusterImage) -> Vec<ConfigEntry> {
    let entry = |resource_type, resource_name: &str, value: usize| ConfigEntry {
        resource_type,
        resource_name: resource_name.to_owned(),
        name: MIN_INSYNC_REPLICAS.to_owned(),
        value: value.to_string(),
    };
    if !image.is_min_insync_unset() {
        return vec![entry(BROKER_RESOURCE, "", 1)];
    }
    let default = replica_defaults::min_insync_replicas(image.default_replication_factor().unsigned_abs().into());
    let mut entries = vec![entry(BROKER_RESOURCE, "", default)];
    for topic in image.topics.values() {
        let has_own = image.config(&ConfigResource::Topic(topic.topic_id), MIN_INSYNC_REPLICAS).is_some();
        let highest = topic.partitions.iter().map(|partition| partition.default_min_insync_replicas()).max();
        if let Some(value) = highest.filter(|value| *value != default)
            && !has_own
        {
            entries.push(entry(TOPIC_RESOURCE, &topic.name, value));
        }
    }
    entries
}

pub(super) fn cluster_default<'a>(image: &'a ClusterImage, name: &str) -> Option<&'a str> {
    image.configs.get(&ConfigResource::ClusterDefault)?.get(name).map(String::as_str)
}

/// The shell command that allows unclean elections again for the topics that allowed them, if there are any.
#[must_use]
pub fn command_for_unclean_topics(image: &ClusterImage) -> Option<String> {
    let topics = unclean_topics(image).join(" ");
    if topics.is_empty() {
        return None;
    }
    let command = command_for_unclean(image, "--entity-type topics --entity-name=$topic");
    Some(format!("for topic in {topics}; do {command}; done"))
}

pub(super) fn report_unclean_default(image: &ClusterImage, findings: &mut Findings) {
    let command = command_for_unclean(image, "--entity-type brokers --entity-default");
    report_withheld("the brokers", &format!("`{command}`"), findings);
}

fn command_for_unclean(image: &ClusterImage, entity: &str) -> String {
    format!("kafka-configs.sh {} --alter {entity} --add-config {UNCLEAN_ELECTION}=true", connection_options(image))
}

/// For Kafka's tools.
pub(super) fn connection_options(image: &ClusterImage) -> String {
    let is_secured = |endpoint: &Endpoint| endpoint.protocol() != SecurityProtocol::Plaintext;
    let endpoints = image.brokers.values().flat_map(|broker| broker.listeners.values());
    let endpoint = endpoints.min_by_key(|endpoint| is_secured(endpoint));
    let server = endpoint.map_or_else(|| "HOST:PORT".to_owned(), |it| HostPort::join(&it.host, it.port));
    let login = if endpoint.is_some_and(is_secured) { " --command-config admin.properties" } else { "" };
    format!("--bootstrap-server {server}{login}")
}

fn report_unclean_elections(image: &ClusterImage, findings: &mut Findings) {
    if cluster_default(image, UNCLEAN_ELECTION).is_some_and(is_true) {
        report_unclean_default(image, findings);
    }
    let count = unclean_topics(image).len();
    if MAX_TOPICS_IN_NOTE < count {
        report_withheld(&format!("{count} topics"), "the command at the top of Kafka's properties file", findings);
    } else if let Some(command) = command_for_unclean_topics(image) {
        report_withheld("topics", &format!("`{command}`"), findings);
    }
}

fn report_withheld(owners: &str, command: &str, findings: &mut Findings) {
    findings.note(format_args!(
        "{UNCLEAN_ELECTION}=true is withheld from {owners}, because a stale replica could win Kafka's first election. \
         Once all replicas are in sync, run {command}"
    ));
}

fn unclean_topics(image: &ClusterImage) -> Vec<&str> {
    let unclean =
        image.configs.iter().filter(|(_, configs)| configs.get(UNCLEAN_ELECTION).is_some_and(|it| is_true(it)));
    let mut topics = Vec::from_iter(unclean.filter_map(|(resource, _)| match resource {
        ConfigResource::Topic(id) => image.topic_name(*id),
        _ => None,
    }));
    topics.sort_unstable();
    topics
}

fn is_withheld(resource: &ConfigResource, name: &str, value: &str) -> bool {
    let is_of_one_broker = matches!(resource, ConfigResource::Broker(_));
    match name {
        UNCLEAN_ELECTION => is_of_one_broker || is_true(value),
        MIN_INSYNC_REPLICAS => is_of_one_broker,
        // Vltava has ignored these, and Kafka would prefer them to the file.
        "listeners" | "listener.security.protocol.map" => true,
        _ => broker_config(name).is_some_and(|config| config.is_security_setting()),
    }
}

/// Of the synonyms of a topic config, Kafka accepts only the first as a dynamic config. Without this, a dynamic
/// `log.retention.hours` would give way to the default, and Kafka would delete records early.
fn use_dynamic_synonyms(configs: &mut ConfigImage, findings: &mut Findings) {
    for (first, others) in topic_configs().iter().filter_map(|config| config.synonyms.split_first()) {
        for other in others {
            let Some(number) = configs.remove(other.name).and_then(|text| text.trim().parse::<i64>().ok()) else {
                continue;
            };
            findings.note(format_args!("the dynamic config {} gives way to {}", other.name, first.name));
            let scaled = number.saturating_mul(other.scale).max(-1);
            configs.entry(first.name.to_owned()).or_insert_with(|| scaled.to_string());
        }
    }
}
