//! Strimzi's `KafkaTopic` and `KafkaUser` resources.

use std::collections::BTreeMap;

use vltava_acl::{CLUSTER_NAME, ResourceType};

use super::yaml::Node;
use super::{ACL_RESOURCES, Outcome, Rule};
use crate::apply::desired::{Desired, Resource, Settings, login_names, quota_entity};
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
    read_spec(desired, resource.require("metadata")?, resource.get("spec"))
}

fn topic(desired: &mut Desired, metadata: &Node, spec: Option<&Node>) -> Outcome {
    spec.map_or(Ok(()), |spec| spec.check_keys(&["topicName", "partitions", "replicas", "config"]))?;
    let field = |key: &str| spec?.get(key);
    let name = field("topicName").map_or_else(|| metadata.require("name"), Ok)?;
    let managed = metadata.get("annotations").and_then(|annotations| annotations.get("strimzi.io/managed"));
    if let Some(managed) = managed
        && !managed.boolean()?
    {
        desired.warnings.push(managed.place.error("this topic is not managed, so it is left as it is"));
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
    desired.strimzi_users.insert(name.clone(), written.place.clone());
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
        if authentication == Authentication::Scram {
            let problem = format!("the password of {name:?} is not taken from here; give it under \"users\"");
            desired.warnings.push(node.place.error(problem));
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
        ResourceType::Cluster => Rule { principal, resource_type, name: CLUSTER_NAME, is_prefix: false },
        _ => Rule { principal, resource_type, name: resource.require("name")?.name()?, is_prefix },
    };
    let operations = match (node.get("operation"), node.get("operations")) {
        (Some(operations), None) | (None, Some(operations)) => operations,
        _ => return Err(node.place.error("write either \"operations\" or \"operation\"")),
    };
    desired.add_acls(&rule, operations.one_or_many(), node.get("type"), node)
}
