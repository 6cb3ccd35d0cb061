//! The properties file that a node of Kafka starts with.
//!
//! It begins as the node's effective settings, without those that the release does not accept. [`listeners`] then adds
//! the quorum and the listeners, [`logins`] what SASL needs in Kafka, and [`stores`] what TLS needs. [`nodes`] decides
//! how Kafka's nodes reach and recognize each other.
//!
//! Invariant: no finding has the value of a setting that may be secret.

mod file;
mod listeners;
mod logins;
mod nodes;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use vltava_config::{BrokerConfig, is_removed_setting};
use vltava_metadata::configs::broker_config;
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_types::BrokerId;

use super::accepted::{Translator, UNCLEAN_ELECTION, is_true};
use super::configs::{cluster_default, report_unclean_default};
use super::{Findings, Release};
use file::File;
pub use logins::{JaasEntry, records_for_nodes};
pub use nodes::{Certificate, introduction, spare_ports};

/// What a node tells all others: its addresses and principals. It has no secret.
pub type Introduction = BTreeMap<String, String>;

pub struct Cluster<'a> {
    pub image: &'a ClusterImage,
    pub release: Release,
    pub voters: &'a BTreeSet<BrokerId>,
    /// In a dry run, only this node.
    pub nodes: &'a BTreeMap<BrokerId, Introduction>,
    /// Random, and the same on all nodes.
    pub secret: &'a str,
}

/// What a node's settings refer to. It holds keys and passwords, so it has no `Debug`.
#[derive(Default)]
#[non_exhaustive]
pub struct Referenced {
    pub working_directory: PathBuf,
    /// The key and trust stores, by their locations as written.
    pub stores: BTreeMap<String, Vec<u8>>,
    /// The JAAS file's entries by section, and those of `sasl.jaas.config` by the setting's name in lower case.
    pub jaas: BTreeMap<String, Vec<JaasEntry>>,
}

/// Settings that Kafka lacks, or that would contradict those which are written here.
const REPLACED: [&str; 13] = [
    "advertised.listeners",
    "broker.id",
    "broker.id.generation.enable",
    "cluster.id",
    "config.providers",
    "controller.quorum.auto.join.enable",
    "controller.quorum.bootstrap.servers",
    "early.start.listeners",
    "inter.broker.listener.name",
    "leader.imbalance.per.broker.percentage",
    "log.dir",
    "metadata.log.dir",
    "security.inter.broker.protocol",
];

/// Kafka starts only if `group.<kind>.<name>` is within `group.<kind>.min.<name>` and `group.<kind>.max.<name>`.
const BOUNDED: [(&str, &str); 7] = [
    ("share", "delivery.count.limit"),
    ("share", "heartbeat.interval.ms"),
    ("share", "partition.max.record.locks"),
    ("share", "record.lock.duration.ms"),
    ("share", "session.timeout.ms"),
    ("streams", "heartbeat.interval.ms"),
    ("streams", "session.timeout.ms"),
];

/// Kafka starts only if the first of each pair is at least the second.
const AT_LEAST: [(&str, &str); 3] = [
    ("group.share.initialize.retry.interval.ms", "offsets.commit.timeout.ms"),
    ("group.share.max.share.sessions", "group.share.max.size"),
    ("group.streams.max.standby.replicas", "group.streams.num.standby.replicas"),
];

/// The settings of Kafka's node, or `None` if Kafka has no use for this node. The findings do not depend on the other
/// nodes' introductions, as long as all nodes are secured alike.
pub fn properties(
    config: &BrokerConfig,
    referenced: &Referenced,
    cluster: &Cluster<'_>,
    findings: &mut Findings,
) -> Option<BTreeMap<String, String>> {
    let node_id = config.node_id;
    if !config.roles.broker && !cluster.voters.contains(&node_id) {
        findings.note(format_args!(
            "controller {node_id} has no vote, and Kafka's static quorum has only voters. Do not start Kafka on this node"
        ));
        return None;
    }
    let mut file = accepted_settings(config, cluster, findings);
    file.set("node.id", node_id);
    if !config.roles.broker {
        nodes::adopt_rules_of_brokers(cluster, &mut file);
    }
    set_paths(config, &referenced.working_directory, &mut file);
    fit_internal_topics(cluster, &mut file);
    keep_default_replication_factor(cluster, &mut file);
    fit_related_settings(config, &mut file);
    let plan = nodes::Plan::new(cluster);
    let listeners = listeners::write(config, cluster, &plan, &mut file, findings);
    logins::write(config, referenced, cluster, &plan, &listeners, &mut file, findings);
    stores::write(referenced, &listeners, &mut file, findings);
    report_differences(config, cluster, findings);
    Some(file.0)
}

fn accepted_settings(config: &BrokerConfig, cluster: &Cluster<'_>, findings: &mut Findings) -> File {
    let owner = format!("node {}", config.node_id);
    let mut translator = Translator::new(cluster.release);
    let mut file = File::default();
    for (name, value) in &config.properties {
        // Kafka finds a listener's settings only in lower case.
        let name = if name.starts_with("listener.name.") { name.to_ascii_lowercase() } else { name.clone() };
        if is_removed_setting(&name) || REPLACED.contains(&name.as_str()) || name.starts_with("config.providers.") {
            continue;
        }
        let value = match broker_config(&name) {
            // Vltava takes an empty value for none. Kafka would look for a file or a class of that name.
            Some(known) if value.trim().is_empty() && known.default.is_none() => None,
            Some(known) => translator.translate(&owner, known, value),
            // A plugin may read it.
            None => Some(value.clone()),
        };
        file.0.extend(value.map(|value| (name, value)));
    }
    translator.report(findings);
    if file.get(UNCLEAN_ELECTION).is_some_and(is_true) {
        file.remove(UNCLEAN_ELECTION);
        if cluster_default(cluster.image, UNCLEAN_ELECTION).is_none() {
            report_unclean_default(cluster.image, findings);
        }
    }
    file
}

/// Kafka may start in another directory.
fn set_paths(config: &BrokerConfig, working_directory: &Path, file: &mut File) {
    let absolute = |path: &Path| PathBuf::from_iter(working_directory.join(path).components()).display().to_string();
    file.set("log.dirs", Vec::from_iter(config.log_dirs.iter().map(|path| absolute(path))).join(","));
    file.set("metadata.log.dir", absolute(&config.metadata_log_dir));
    for (name, value) in &mut file.0 {
        let is_path = |end: &&str| name.ends_with(end) && (name.contains("ssl.") || name.contains("sasl."));
        if ["store.location", ".file"].iter().any(is_path) {
            *value = absolute(value.trim().as_ref());
        } else if name == "cordoned.log.dirs" && !["", "*"].contains(&value.trim()) {
            *value = Vec::from_iter(value.split(',').map(|path| absolute(path.trim().as_ref()))).join(",");
        }
    }
}

/// Vltava creates these topics with as many replicas as it can place. Kafka would not create them at all.
fn fit_internal_topics(cluster: &Cluster<'_>, file: &mut File) {
    let brokers = cluster.image.brokers.values().filter(|node| node.is_broker).count().max(1);
    let share_replicas = "share.coordinator.state.topic.replication.factor";
    // Vltava keeps the state of share groups in `__consumer_offsets`.
    if file.get(share_replicas).is_none() {
        file.set(share_replicas, file.number("offsets.topic.replication.factor"));
    }
    for (replicas, min_isr) in [
        ("offsets.topic.replication.factor", None),
        ("transaction.state.log.replication.factor", Some("transaction.state.log.min.isr")),
        (share_replicas, Some("share.coordinator.state.topic.min.isr")),
    ] {
        file.lower(replicas, i64::try_from(brokers).unwrap_or(i64::MAX));
        if let Some(min_isr) = min_isr {
            file.lower(min_isr, file.number(replicas));
        }
    }
}

/// Kafka's own default would give each new topic one replica.
fn keep_default_replication_factor(cluster: &Cluster<'_>, file: &mut File) {
    let name = "default.replication.factor";
    let factor = cluster.image.default_replication_factor();
    if file.get(name).is_none() && factor > 1 {
        file.set(name, factor);
    }
}

/// Kafka checks more rules between settings than Vltava. The setting that had an effect keeps its value.
fn fit_related_settings(config: &BrokerConfig, file: &mut File) {
    for (kind, name) in BOUNDED {
        let value = file.number(&format!("group.{kind}.{name}"));
        file.lower(&format!("group.{kind}.min.{name}"), value);
        file.raise(&format!("group.{kind}.max.{name}"), value);
    }
    for (larger, smaller) in AT_LEAST {
        file.raise(larger, file.number(smaller));
    }
    file.lower("replica.fetch.wait.max.ms", file.number("replica.lag.time.max.ms"));
    file.raise("replica.socket.timeout.ms", file.number("replica.fetch.wait.max.ms"));
    if 0 < file.number("queued.max.request.bytes") {
        file.raise("queued.max.request.bytes", file.number("socket.request.max.bytes"));
    }
    // Kafka's default interval may exceed the session.
    if file.get("broker.session.timeout.ms").is_some() {
        file.set("broker.heartbeat.interval.ms", config.lifecycle.heartbeat_interval.as_millis());
    }
}

/// What Vltava does by default.
fn report_differences(config: &BrokerConfig, cluster: &Cluster<'_>, findings: &mut Findings) {
    let image = cluster.image;
    let value = |name| config.with_image(image).broker_value(name).value.unwrap_or_default();
    let mut of_topics = image.configs.iter().filter(|(resource, _)| matches!(resource, ConfigResource::Topic(_)));
    let is_flushed = |mode: &String| mode.trim() == "flush";
    if is_flushed(&value("vltava.durability"))
        || of_topics.any(|(_, configs)| configs.get("vltava.durability").is_some_and(is_flushed))
    {
        findings.note(
            "Kafka acknowledges records before they are on disk, so a power loss of all replicas can lose some. With \
             the topic config flush.messages=1 it flushes each write, which is slow",
        );
    }
    if config.properties.contains_key("config.providers") {
        findings.note("Kafka's properties file has the current values of config providers, and not the references");
    }
    if config.http.is_some() || config.console_https_listener().is_some() {
        findings.note("Kafka has no web console, /metrics, /livez or /readyz. Its metrics are in JMX");
    }
    if 1 < image.brokers.len() && !["off", "advise"].contains(&value("vltava.balancer.mode").trim()) {
        findings.note("Kafka has no balancer: it moves no replicas to new brokers, or away from lost ones");
    }
    if 1 < image.brokers.len() && !config.properties.contains_key("broker.session.timeout.ms") {
        findings
            .note("Kafka replaces a silent broker after 9 seconds instead of 2, by its own broker.session.timeout.ms");
    }
}
