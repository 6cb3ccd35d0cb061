//! Which configs differ.

use std::collections::BTreeSet;

use vltava_client::admin::ConfigResourceType;
use vltava_metadata::configs::{ConfigDef, broker_config, group_config, split_list, topic_config};

use crate::apply::desired::{HIDDEN, Resource, Settings};
use crate::apply::state::{Configs, is_transient};
use crate::apply::step::{Alteration, Change, Stage, Step};
use crate::config_names;
use crate::forecast::removal;

pub fn step(resource: &Resource, settings: &Settings, current: &Configs, is_cluster_unused: bool) -> Option<Step> {
    let alterations = alterations(resource, settings, current);
    if alterations.is_empty() {
        return None;
    }
    let is_topic = matches!(resource, Resource::Topic(_));
    let changes = Vec::from_iter(alterations.iter().map(Alteration::change));
    let mut obstacle = missing_secret(settings, current);
    if matches!(resource, Resource::Cluster | Resource::Broker(_)) {
        obstacle = obstacle.or_else(|| config_names::refusal(ConfigResourceType::Broker, &changes));
    }
    let lost = current.levels.shortening(resource.source(), &changes).filter(|_| is_topic || !is_cluster_unused);
    let danger = lost.or_else(|| removal(resource.source(), &changes));
    let is_hidden =
        |alteration: &Alteration| alteration.to.is_some() && current.own.get(&alteration.name) == Some(&None);
    let is_refresh = alterations.iter().all(is_hidden);
    let stage = if is_topic { Stage::TopicConfigs } else { Stage::Defaults };
    let change = Change::Configs { resource: resource.clone(), alterations };
    Some(Step { danger, obstacle, is_refresh, ..Step::new(stage, Some(&settings.place), change) })
}

pub fn alterations(resource: &Resource, settings: &Settings, current: &Configs) -> Vec<Alteration> {
    let mut alterations = vec![];
    for (name, setting) in &settings.values {
        let to = match &setting.value {
            Some(value) => value.as_str(),
            None if current.own.contains_key(name) => continue,
            // It is only shown, because the step has an obstacle.
            None => HIDDEN,
        };
        let definition = definition(resource, name);
        let from = current.own.get(name).cloned().flatten();
        if from.as_ref().is_some_and(|from| is_same(definition, from, to)) {
            continue;
        }
        // As for a broker, an unknown config of its own may be a secret.
        let is_broker = matches!(resource, Resource::Cluster | Resource::Broker(_));
        let is_secret = setting.is_secret || definition.map_or(is_broker, ConfigDef::is_sensitive);
        let name = name.clone();
        let place = setting.place.clone();
        alterations.push(Alteration { name, from, to: Some(to.to_owned()), is_secret, place });
    }
    for (name, from) in &current.own {
        // The controller sets this one itself, and keeps it for eligible leader replicas.
        let is_permanent = *resource == Resource::Cluster && name == "min.insync.replicas";
        if !settings.values.contains_key(name) && !is_transient(name) && !is_permanent {
            let name = name.clone();
            let place = settings.place.clone();
            alterations.push(Alteration { name, from: from.clone(), to: None, is_secret: false, place });
        }
    }
    alterations
}

pub fn missing_secret(settings: &Settings, current: &Configs) -> Option<String> {
    let mut values = settings.values.iter();
    let (name, _) = values.find(|(name, setting)| setting.value.is_none() && !current.own.contains_key(*name))?;
    Some(format!("{name} is not set yet; give it as {{file: PATH}} or {{env: NAME}}"))
}

fn definition(resource: &Resource, name: &str) -> Option<&'static ConfigDef> {
    match resource {
        Resource::Cluster | Resource::Broker(_) => broker_config(name),
        Resource::Group(_) => group_config(name),
        Resource::Topic(_) => topic_config(name),
    }
}

/// A broker may describe a value in another spelling, such as `true` for `TRUE`.
fn is_same(definition: Option<&ConfigDef>, one: &str, other: &str) -> bool {
    match definition.map(|definition| (definition.name, definition.parse(one), definition.parse(other))) {
        Some(("cleanup.policy" | "log.cleanup.policy", ..)) => policies(one) == policies(other),
        Some((_, Ok(one), Ok(other))) => one == other,
        _ => one.trim() == other.trim(),
    }
}

fn policies(text: &str) -> BTreeSet<String> {
    split_list(text).into_iter().collect()
}
