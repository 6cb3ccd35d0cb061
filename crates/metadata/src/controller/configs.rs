//! Dynamic configs of topics, brokers, groups and client metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use vltava_types::{BrokerId, ErrorCode, TopicId, TopicPartition};

use super::draft::{Draft, error};
use super::{AlterConfigs, ConfigOperation, Controller, ControllerError, Decision};
use super::{client_metrics, growth, min_insync, mirrors, remote};
use crate::balancer::{CORDONED_LOG_DIRS, THROTTLE, check_cordoned};
use crate::configs::ignored::UNCLEAN_LEADER_ELECTION;
use crate::configs::{
    ConfigDef, ConfigType, DynamicScope, Ignored, broker_config, broker_conflicts, group_config, per_ip_overrides,
    split_list, topic_config, validate_topic_overrides,
};
use crate::features::{BALANCER_VERSION, CONTROLLER_VERSION, SCHEMA_VERSION};
use crate::image::{ClusterImage, ConfigImage};
use crate::record::{ConfigResource, MetadataRecord};
use crate::replica_defaults::MIN_INSYNC_REPLICAS;

const MAX_DECOMPRESSED_RECORD: &str = "max.decompressed.message.bytes";

type Alterations = Vec<(ConfigResource, Result<(), ControllerError>)>;

impl Controller {
    pub(super) fn alter_configs(&self, image: &ClusterImage, request: &AlterConfigs) -> Decision<Alterations> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let mut answers = vec![];
        for (resource, operations) in &request.resources {
            let answer = mirrors::check_configs_alterable(image, resource, operations, request.replace_all)
                .and_then(|()| alter_resource(&mut draft, resource, operations, request.replace_all));
            answers.push((resource.clone(), answer));
        }
        if request.validate_only {
            return Decision { records: vec![], response: answers };
        }
        draft.decide(answers)
    }
}

/// Checks the configs that a topic is created with.
pub(super) fn check_topic_configs(configs: &BTreeMap<String, String>) -> Result<(), ControllerError> {
    let overrides = configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    validate_topic_overrides(overrides).map_err(|invalid| error(ErrorCode::InvalidConfig, invalid.to_string()))?;
    let mut aliased = configs.keys().filter_map(|name| name.strip_prefix("confluent."));
    if let Some(name) = aliased.find(|name| configs.contains_key(&format!("vltava.{name}"))) {
        let message = format!("confluent.{name} and vltava.{name} are the same config; set only one of them.");
        return Err(error(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}

/// Fails if a limit on decompressed records is set while a node may be too old to enforce it.
pub fn check_record_limit_enabled(image: &ClusterImage, name: &str, value: &str) -> Result<(), ControllerError> {
    let no_limit = topic_config(MAX_DECOMPRESSED_RECORD).and_then(|config| config.default);
    if name != MAX_DECOMPRESSED_RECORD || Some(value.trim()) == no_limit || CONTROLLER_VERSION.level(image) >= 3 {
        return Ok(());
    }
    Err(error(ErrorCode::InvalidConfig, format!("{name} needs controller.version 3. Run `vltava features upgrade`.")))
}

/// An older broker would ignore these configs, and an older controller would refuse every further change of the topic's
/// configs.
pub(super) fn check_topic_features(image: &ClusterImage, configs: &ConfigImage) -> Result<(), ControllerError> {
    configs.iter().try_for_each(|(name, value)| check_record_limit_enabled(image, name, value))?;
    let prefixes = ["vltava.key.", "vltava.value.", "vltava.schema.", "confluent.key.", "confluent.value."];
    match configs.keys().find(|name| prefixes.iter().any(|prefix| name.starts_with(prefix))) {
        Some(name) if SCHEMA_VERSION.level(image) < 1 => Err(error(
            ErrorCode::InvalidConfig,
            format!("{name} needs schema.version 1. Run `vltava features upgrade`."),
        )),
        _ => Ok(()),
    }
}

/// Checks one config as if it were set on a resource that has no others.
pub fn check_config(resource: &ConfigResource, name: &str, value: &str) -> Result<(), ControllerError> {
    let name = name.to_owned();
    check_configs(resource, &ConfigImage::from([(name.clone(), value.to_owned())]), &[&name])
}

/// Checks operations as if they were applied to a topic that has no configs of its own.
pub fn check_topic_operations(operations: &[ConfigOperation]) -> Result<(), ControllerError> {
    check_topic_configs(&altered(&ConfigResource::Topic(TopicId::ZERO), &ConfigImage::new(), operations, false)?)
}

pub(super) fn alter_resource(
    draft: &mut Draft<'_>,
    resource: &ConfigResource,
    operations: &[ConfigOperation],
    replace_all: bool,
) -> Result<(), ControllerError> {
    check_resource(draft, resource)?;
    let before = draft.image.configs.get(resource).map(|configs| ConfigImage::clone(configs)).unwrap_or_default();
    let after = altered(resource, &before, operations, replace_all)?;
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed: Vec<&String> = names.into_iter().filter(|name| before.get(*name) != after.get(*name)).collect();
    check_configs(resource, &after, &changed)?;
    if let (ConfigResource::Broker(broker_id), Some(cordoned)) = (resource, after.get(CORDONED_LOG_DIRS))
        && changed.iter().any(|name| *name == CORDONED_LOG_DIRS)
    {
        check_cordon(draft, *broker_id, cordoned)?;
    }
    if let ConfigResource::Broker(_) | ConfigResource::ClusterDefault = resource {
        let mut set = changed.iter().filter_map(|name| after.get_key_value(*name));
        set.try_for_each(|(name, value)| check_record_limit_enabled(&draft.image, name, value))?;
    }
    if let ConfigResource::Topic(topic_id) = resource {
        check_topic_features(&draft.image, &after)?;
        remote::check_configs(draft, *topic_id, &draft.image.topics[topic_id].name, &after)?;
    }
    if *resource == ConfigResource::ClusterDefault {
        let is_named =
            |it: &ConfigOperation| matches!(it, ConfigOperation::Set { name, .. } if name == MIN_INSYNC_REPLICAS);
        // A full replacement repeats the values that its caller has no interest in.
        let is_chosen = !replace_all && operations.iter().any(is_named);
        if is_chosen || changed.iter().any(|name| *name == MIN_INSYNC_REPLICAS) {
            min_insync::on_set_by_operator(draft);
        }
    }
    for name in &changed {
        let resource = resource.clone();
        let value = after.get(*name).cloned();
        draft.push(MetadataRecord::Config { resource, name: (*name).clone(), value });
    }
    if let ConfigResource::Topic(topic_id) = resource {
        remote::on_configs_changed(draft, *topic_id);
    }
    if changed.iter().any(|name| *name == MIN_INSYNC_REPLICAS || *name == UNCLEAN_LEADER_ELECTION) {
        reevaluate_partitions(draft, resource);
    }
    Ok(())
}

/// A misspelt directory would stay in use.
fn check_cordon(draft: &Draft<'_>, broker_id: BrokerId, cordoned: &str) -> Result<(), ControllerError> {
    if BALANCER_VERSION.level(&draft.image) < 1 {
        let message = format!("{CORDONED_LOG_DIRS} needs balancer.version 1. Run `vltava features upgrade`.");
        return Err(error(ErrorCode::InvalidRequest, message));
    }
    // A report omits the directories that have failed.
    let configured = draft.image.broker(broker_id).map_or(0, |broker| broker.log_dirs.len());
    let Some(report) = draft.load(broker_id).filter(|report| report.directories.len() >= configured) else {
        return Ok(());
    };
    let log_dirs = Vec::from_iter(report.directories.iter().map(|directory| Path::new(&directory.path)));
    check_cordoned(cordoned, &log_dirs).map_err(|message| error(ErrorCode::InvalidRequest, message))
}

fn check_resource(draft: &Draft<'_>, resource: &ConfigResource) -> Result<(), ControllerError> {
    match resource {
        ConfigResource::Topic(topic_id) if draft.image.topic(*topic_id).is_none() => {
            Err(error(ErrorCode::UnknownTopicOrPartition, "The topic does not exist."))
        }
        ConfigResource::Broker(broker_id) if draft.image.broker(*broker_id).is_none() => {
            Err(error(ErrorCode::InvalidRequest, format!("No broker with id {broker_id} found.")))
        }
        ConfigResource::Group(name) if name.is_empty() => {
            Err(error(ErrorCode::InvalidRequest, "Default group resources are not allowed."))
        }
        ConfigResource::ClientMetrics(name) if name.is_empty() => {
            Err(error(ErrorCode::InvalidRequest, "Subscription name can't be empty"))
        }
        ConfigResource::Topic(_)
        | ConfigResource::Broker(_)
        | ConfigResource::ClusterDefault
        | ConfigResource::Group(_)
        | ConfigResource::ClientMetrics(_) => Ok(()),
    }
}

/// All configs of the resource after the operations.
fn altered(
    resource: &ConfigResource,
    before: &ConfigImage,
    operations: &[ConfigOperation],
    replace_all: bool,
) -> Result<ConfigImage, ControllerError> {
    let mut after = if replace_all { ConfigImage::new() } else { before.clone() };
    for operation in operations {
        match operation {
            ConfigOperation::Set { name, value } => {
                after.insert(name.clone(), value.clone());
            }
            ConfigOperation::Delete { name } => {
                after.remove(name);
            }
            ConfigOperation::Append { name, value } => {
                let mut list = current_list(resource, &after, name, "APPEND")?;
                for element in split_list(value) {
                    if !list.contains(&element) {
                        list.push(element);
                    }
                }
                after.insert(name.clone(), list.join(","));
            }
            ConfigOperation::Subtract { name, value } => {
                let mut list = current_list(resource, &after, name, "SUBTRACT")?;
                let removed = split_list(value);
                list.retain(|element| !removed.contains(element));
                after.insert(name.clone(), list.join(","));
            }
        }
    }
    // A full replacement keeps two configs that it omits. As in Kafka, the cluster cannot do without
    // `min.insync.replicas`. And the caller may not know that a topic is growing.
    let preserved = match resource {
        ConfigResource::ClusterDefault => Some(MIN_INSYNC_REPLICAS),
        ConfigResource::Topic(_) => Some(growth::TARGET),
        ConfigResource::Broker(_) | ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => None,
    };
    if let Some(name) = preserved.filter(|name| replace_all && !after.contains_key(*name)) {
        after.extend(before.get_key_value(name).map(|(name, value)| (name.clone(), value.clone())));
    }
    Ok(after)
}

fn current_list(
    resource: &ConfigResource,
    configs: &ConfigImage,
    name: &str,
    operation: &str,
) -> Result<Vec<String>, ControllerError> {
    let definition = definition(resource, name);
    if definition.is_none_or(|definition| definition.config_type != ConfigType::List) {
        let message = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err(error(ErrorCode::InvalidConfig, message));
    }
    let default = definition.and_then(|definition| definition.default).unwrap_or("");
    Ok(split_list(configs.get(name).map_or(default, String::as_str)))
}

/// Checks the configs that a resource would have. Unchanged configs were valid before, and are checked again only where
/// they could conflict with others.
fn check_configs(resource: &ConfigResource, after: &ConfigImage, changed: &[&String]) -> Result<(), ControllerError> {
    let refuse = |message: String| Err(error(ErrorCode::InvalidConfig, message));
    match resource {
        ConfigResource::Topic(_) => check_topic_configs(after),
        ConfigResource::Group(_) => {
            for name in changed.iter().filter(|name| after.contains_key(**name)) {
                if group_config(name).is_none() {
                    return refuse(format!("Unknown group config name: {name}"));
                }
            }
            check_values(resource, after, changed)
        }
        ConfigResource::Broker(_) | ConfigResource::ClusterDefault => {
            if changed.iter().any(|name| *name == MIN_INSYNC_REPLICAS) {
                // The ELR is correct only if the controller and every leader use the same value.
                if *resource != ConfigResource::ClusterDefault && after.contains_key(MIN_INSYNC_REPLICAS) {
                    return refuse(
                        "Broker-level min.insync.replicas cannot be altered while ELR is enabled.".to_owned(),
                    );
                }
                if *resource == ConfigResource::ClusterDefault && !after.contains_key(MIN_INSYNC_REPLICAS) {
                    return refuse(
                        "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.".to_owned(),
                    );
                }
            }
            check_scopes(resource, changed)?;
            // Kafka has this code for brokers only (KAFKA-13609).
            check_values(resource, after, changed)
                .map_err(|invalid| error(ErrorCode::InvalidRequest, invalid.message))?;
            check_applicable(resource, after, changed)
        }
        ConfigResource::ClientMetrics(_) => {
            let mut set = changed.iter().filter_map(|name| after.get_key_value(*name));
            set.try_for_each(|(name, value)| client_metrics::check_config(name, value))
        }
    }
}

/// Whether a broker config can be set to any value at all, for one broker or as the default of all.
#[must_use]
pub fn is_broker_config_settable(resource: &ConfigResource, name: &str) -> bool {
    check_scopes(resource, &[&name.to_owned()]).is_ok() && why_refused(resource, name, "").is_none()
}

/// Rejects read-only broker configs, and per-broker configs at the cluster level.
fn check_scopes(resource: &ConfigResource, changed: &[&String]) -> Result<(), ControllerError> {
    let scoped = |scope: DynamicScope| {
        let names = changed.iter().filter(|name| broker_config(name).is_some_and(|config| config.dynamic == scope));
        names.map(|name| name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let read_only = scoped(DynamicScope::ReadOnly);
    if !read_only.is_empty() {
        let message = format!("Cannot update these configs dynamically: Set({read_only})");
        return Err(error(ErrorCode::InvalidRequest, message));
    }
    let per_broker = scoped(DynamicScope::PerBroker);
    if *resource == ConfigResource::ClusterDefault && !per_broker.is_empty() {
        let message =
            format!("Cannot update these configs at default cluster level, per-broker configs: Set({per_broker})");
        return Err(error(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

/// Refuses a change of broker configs that would do harm, or that would weaken security because running brokers do not
/// apply it. A refused config can still be deleted.
fn check_applicable(
    resource: &ConfigResource,
    after: &ConfigImage,
    changed: &[&String],
) -> Result<(), ControllerError> {
    for (name, value) in changed.iter().filter_map(|name| after.get_key_value(*name)) {
        if let Some(reason) = why_refused(resource, name, value) {
            return Err(error(ErrorCode::InvalidRequest, format!("Cannot update {name} dynamically: {reason}.")));
        }
    }
    let mut conflicts = broker_conflicts(after).into_iter();
    let caused = conflicts.find(|conflict| changed.iter().any(|name| conflict.names.contains(&name.as_str())));
    caused.map_or(Ok(()), |conflict| Err(error(ErrorCode::InvalidRequest, conflict.message)))
}

fn why_refused(resource: &ConfigResource, name: &str, value: &str) -> Option<String> {
    let reason = match broker_config(name) {
        None if name.starts_with("vltava.") => "it is not a Vltava setting",
        Some(config) if let Some(ignored) = Ignored::of(resource, name) => match ignored {
            Ignored::NotPerBroker if name == UNCLEAN_LEADER_ELECTION && value.trim().eq_ignore_ascii_case("false") => {
                "it would not prevent unclean elections; set it for a topic or for all brokers"
            }
            _ if !config.adds_protection(value) => return None,
            Ignored::Static => "it concerns security; set it in the properties file and restart the broker",
            Ignored::NotImplemented | Ignored::NotPerBroker => "it is a security setting that Vltava does not enforce",
        },
        Some(_)
            if name.starts_with("vltava.balancer.")
                && name != THROTTLE
                && *resource != ConfigResource::ClusterDefault =>
        {
            "it applies to all brokers, not to one"
        }
        Some(_) if name == "max.connections" && value.trim().parse() == Ok(0) => "no client could connect to undo it",
        Some(_) if name == "max.connections.per.ip.overrides" => {
            return per_ip_overrides(value).find_map(Result::err).map(|invalid| invalid.to_string());
        }
        // As in Kafka, unknown names are stored: external tools keep their own settings there.
        _ => return None,
    };
    Some(reason.to_owned())
}

fn check_values(resource: &ConfigResource, after: &ConfigImage, changed: &[&String]) -> Result<(), ControllerError> {
    for name in changed {
        let (Some(value), Some(definition)) = (after.get(*name), definition(resource, name)) else { continue };
        definition.parse(value).map_err(|invalid| error(ErrorCode::InvalidConfig, invalid.to_string()))?;
    }
    Ok(())
}

fn definition(resource: &ConfigResource, name: &str) -> Option<&'static ConfigDef> {
    match resource {
        ConfigResource::Topic(_) => topic_config(name),
        ConfigResource::Broker(_) | ConfigResource::ClusterDefault => broker_config(name),
        ConfigResource::Group(_) => group_config(name),
        ConfigResource::ClientMetrics(_) => None,
    }
}

/// Re-evaluates partitions after a change of `min.insync.replicas` or `unclean.leader.election.enable`.
///
/// With a lower minimum, the high watermark may advance without the ELR, so the ELR must be cleared in the same entry.
/// An unclean election may also have become possible.
pub(super) fn reevaluate_partitions(draft: &mut Draft<'_>, resource: &ConfigResource) {
    let affected: Vec<TopicPartition> = match resource {
        ConfigResource::Topic(topic_id) => {
            let Some(topic) = draft.image.topic(*topic_id) else { return };
            let partitions = topic.indexed_partitions();
            partitions.map(|(partition, _)| TopicPartition { topic_id: *topic_id, partition }).collect()
        }
        ConfigResource::ClusterDefault => draft.image.partitions().map(|(partition, _)| partition).collect(),
        ConfigResource::Broker(_) | ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => return,
    };
    for partition in affected {
        let update = draft.update(partition);
        draft.apply(update);
    }
}
