//! Strimzi's `KafkaTopic` and `KafkaUser` resources.

use std::collections::BTreeMap;

use vltava_acl::{CLUSTER_NAME, ResourceType};

use super::yaml::Node;
use super::{ACL_RESOURCES, Outcome, Rule};
use crate::apply::desired::{Desired, FileError, Resource, Settings, login_names, quota_entity};
use crate::apply::plan::is_internal;

const QUOTAS: [(&str, &str); 4] = [
    ("producerByteRate", "producer_byte_rate"),
    ("consumerByteRate", "consumer_byte_rate"),
    ("requestPercentage", "request_percentage"),
    ("controllerMutationRate", "controller_mutation_rate"),
];

/// Kafka 4.0 removed these topic configs, and the files of older clusters still have them.
const REMOVED_CONFIGS: [&str; 3] =
    ["message.downconversion.enable", "message.format.version", "message.timestamp.difference.max.ms"];

const MANAGED: &str = "strimzi.io/managed";
const PAUSED: &str = "strimzi.io/pause-reconciliation";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Authentication {
    Tls,
    TlsExternal,
    Scram,
}

pub fn read(desired: &mut Desired, resource: &Node) -> Outcome {
    let kind = resource.require("kind")?;
    let read_spec: fn(&mut Desired, &Node, Option<&Node>) -> Outcome = match kind.text()? {
        "KafkaTopic" => topic,
        "KafkaUser" => user,
        "List" | "KafkaTopicList" | "KafkaUserList" => {
            return resource.require("items")?.list()?.iter().try_for_each(|item| read(desired, item));
        }
        other => {
            let problem = format!("the kind {other:?} is ignored; only KafkaTopic and KafkaUser are read");
            desired.warnings.push(kind.place.error(problem));
            return Ok(());
        }
    };
    resource.check_keys(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    let metadata = resource.require("metadata")?;
    if let Some(label) = metadata.get("labels").and_then(|labels| labels.get("strimzi.io/cluster")) {
        let cluster = label.text()?;
        if let Some(other) = desired.strimzi_cluster.replace(cluster.to_owned()).filter(|other| other != cluster) {
            let problem = format!("the resources of the clusters {other:?} and {cluster:?} all go to this one");
            desired.warnings.push(label.place.error(problem));
        }
    }
    read_spec(desired, metadata, resource.get("spec"))
}

/// Whether one of the `honored` annotations has its value, and so tells Strimzi to leave the resource alone. Warns of
/// that, and of Strimzi's other annotations.
fn is_left_alone(desired: &mut Desired, metadata: &Node, honored: &[(&str, bool)]) -> Result<bool, FileError> {
    let mut is_left = false;
    let annotations = metadata.get("annotations").map(Node::map).transpose()?.into_iter().flatten();
    for (key, node) in annotations.filter(|(key, node)| key.starts_with("strimzi.io/") && !node.is_null()) {
        let problem = match honored.iter().find(|(name, _)| name == key) {
            None => format!("the annotation {key:?} is ignored"),
            Some((_, value)) if node.boolean()? == *value => {
                is_left = true;
                format!("{key} is {value}, so this resource is left as it is")
            }
            Some(_) => continue,
        };
        desired.warnings.push(node.place.error(problem));
    }
    Ok(is_left)
}

fn topic(desired: &mut Desired, metadata: &Node, spec: Option<&Node>) -> Outcome {
    spec.map_or(Ok(()), |spec| spec.check_keys(&["topicName", "partitions", "replicas", "config"]))?;
    let field = |key: &str| spec?.get(key);
    let name = field("topicName").map_or_else(|| metadata.require("name"), Ok)?;
    if is_left_alone(desired, metadata, &[(MANAGED, false), (PAUSED, true)])? {
        desired.foreign_topics.insert(name.name()?.to_owned());
        return Ok(());
    }
    // Older operators made a resource of every topic.
    if is_internal(name.name()?) {
        desired.warnings.push(name.place.error("this topic is internal, so it is left to the cluster"));
        return Ok(());
    }
    desired.add_topic(name, field("partitions"), field("replicas"))?;
    let resource = Resource::Topic(name.name()?.to_owned());
    if let Some(config) = field("config") {
        desired.add_settings(resource.clone(), config, &|_, _| Err("expected a single value".to_owned()))?;
    }
    // Strimzi removes the overrides of a topic that has no `config`.
    let none = || Settings { place: name.place.clone(), values: BTreeMap::new() };
    let settings = desired.configs.entry(resource).or_insert_with(none);
    for (key, setting) in REMOVED_CONFIGS.into_iter().filter_map(|key| settings.values.remove_entry(key)) {
        desired.warnings.push(setting.place.error(format!("{key} is ignored, because Kafka 4.0 removed it")));
    }
    Ok(())
}

fn user(desired: &mut Desired, metadata: &Node, spec: Option<&Node>) -> Outcome {
    spec.map_or(Ok(()), |spec| spec.check_keys(&["authentication", "authorization", "quotas", "template"]))?;
    let field = |key: &str| spec?.get(key);
    let written = metadata.require("name")?;
    let mut name = written.name()?.to_owned();
    if is_left_alone(desired, metadata, &[(PAUSED, true)])? {
        desired.paused_users.extend(login_names(&name));
        return Ok(());
    }
    if let Some(first) = desired.strimzi_users.insert(name.clone(), written.place.clone()) {
        desired
            .warnings
            .push(written.place.error(format!("this user is also at {first}, and gets the rights of both")));
    }
    for login in login_names(&name) {
        desired.principals.entry(format!("User:{login}")).or_insert_with(|| written.place.clone());
    }
    if let Some(node) = field("authentication") {
        let types = [
            ("tls", Authentication::Tls),
            ("tls-external", Authentication::TlsExternal),
            ("scram-sha-512", Authentication::Scram),
        ];
        let authentication = node.require("type")?.choice(&types)?;
        for (key, value) in node.map()?.iter().filter(|(key, _)| *key != "type") {
            let problem = match key.as_str() {
                "password" => format!("the password of {name:?} is not taken from here; give it under \"users\""),
                _ => format!("the key {key:?} is ignored"),
            };
            desired.warnings.push(value.place.error(problem));
        }
        if authentication == Authentication::Scram {
            desired.foreign_users.insert(name.clone());
        } else {
            name = format!("CN={name}");
        }
        if authentication == Authentication::Tls {
            desired
                .warnings
                .push(node.place.error(format!("no certificate is issued; get one for {name:?} from your CA")));
        }
    }
    desired.warnings.extend(field("template").map(|node| node.place.error("the template is ignored")));
    if let Some(authorization) = field("authorization") {
        authorization.check_keys(&["type", "acls"])?;
        authorization.require("type")?.choice(&[("simple", ())])?;
        let principal = format!("User:{name}");
        desired.acls.get_or_insert_default();
        desired.principals.insert(principal.clone(), authorization.place.clone());
        for rule in authorization.get("acls").map(Node::list).transpose()?.unwrap_or_default() {
            acl(desired, &principal, rule)?;
        }
    }
    if let Some(quotas) = field("quotas") {
        quotas.check_keys(&QUOTAS.map(|(key, _)| key))?;
        let limits = QUOTAS.into_iter().filter_map(|(key, kafka_key)| Some((kafka_key, quotas.get(key)?)));
        desired.add_quota(quota_entity(name), limits, &quotas.place)?;
    }
    Ok(())
}

fn acl(desired: &mut Desired, principal: &str, node: &Node) -> Outcome {
    node.check_keys(&["resource", "operation", "operations", "host", "type"])?;
    let resource = node.require("resource")?;
    resource.check_keys(&["type", "name", "patternType"])?;
    let resource_type = resource.require("type")?.choice(&ACL_RESOURCES)?;
    let pattern = resource.get("patternType").map(|node| node.choice(&[("literal", false), ("prefix", true)]));
    let is_prefix = pattern.transpose()?.unwrap_or(false);
    let rule = match resource_type {
        ResourceType::Cluster => {
            if let Some(name) = resource.get("name").filter(|name| name.text().ok() != Some(CLUSTER_NAME)) {
                desired.warnings.push(name.place.error("the name is ignored, so this ACL applies to this cluster"));
            }
            Rule { principal, resource_type, name: CLUSTER_NAME, is_prefix: false }
        }
        _ => Rule { principal, resource_type, name: resource.require("name")?.name()?, is_prefix },
    };
    let operations = match (node.get("operation"), node.get("operations")) {
        (Some(operations), None) | (None, Some(operations)) => operations,
        _ => return Err(node.place.error("write either \"operations\" or \"operation\"")),
    };
    desired.add_acls(&rule, operations.one_or_many(), node.get("type"), node)
}
