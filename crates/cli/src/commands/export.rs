//! `vltava export`: writes the file with which `vltava apply` reproduces a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};

use anyhow::ensure;
use clap::Args;
use serde_json::json;
use vltava_acl::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD};
use vltava_admin::apply::{ACL_RESOURCES, Configs, DEFAULT_ENTITY, HIDDEN, QUOTA_ENTITIES, Resource, State};

use super::registry::Registry;
use super::report::{Format, yaml_value};
use super::{Common, Outcome};
use crate::console::Console;

/// Words that a YAML reader may take for something other than text.
const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    common: Common,
}

pub async fn run(Arguments { registry, common }: Arguments, console: &mut Console<'_>) -> Outcome {
    ensure!(common.output != Format::Json, "an export is always YAML");
    let mut admin = common.admin(console).await?;
    let registry = registry.find(&common, &[]).await?;
    let state = State::read_all(&mut admin, registry.as_ref()).await?;
    Ok(console.text(document(&state)?)?)
}

fn document(state: &State) -> Result<String, fmt::Error> {
    let sections = [
        ("topics", topics(state)?),
        ("configs", configs(state)?),
        ("users", users(state)?),
        ("acls", acls(state)?),
        ("quotas", quotas(state)?),
        ("schemas", schemas(state)?),
    ];
    let mut text = String::new();
    for (name, section) in sections.iter().filter(|(_, section)| !section.is_empty()) {
        write!(text, "{name}:\n{section}")?;
    }
    Ok(if text.is_empty() { "topics: []\n".to_owned() } else { text })
}

fn topics(state: &State) -> Result<String, fmt::Error> {
    let mut text = String::new();
    let brokers = state.configs.keys().filter(|resource| matches!(resource, Resource::Broker(_))).count();
    for (name, replicas) in &state.topics {
        writeln!(text, "  - name: {}\n    partitions: {}", scalar(name), replicas.len())?;
        // The file would lower the replication factor of a topic that has grown since.
        if let [factor] = Vec::from_iter(BTreeSet::from_iter(replicas))[..]
            && !vltava_admin::topics::may_grow(*factor, brokers)
        {
            writeln!(text, "    replicationFactor: {factor}")?;
        }
        if let Some(configs) = state.configs.get(&Resource::Topic(name.clone())) {
            overrides(&mut text, "    ", "config", configs)?;
        }
    }
    Ok(text)
}

fn configs(state: &State) -> Result<String, fmt::Error> {
    let mut text = String::new();
    let mut brokers = String::new();
    let mut groups = String::new();
    for (resource, configs) in state.configs.iter().filter(|(_, configs)| !configs.own.is_empty()) {
        match resource {
            Resource::Cluster => overrides(&mut text, "  ", "cluster", configs)?,
            Resource::Broker(id) => overrides(&mut brokers, "    ", &id.to_string(), configs)?,
            Resource::Group(id) => overrides(&mut groups, "    ", id, configs)?,
            Resource::Topic(_) => {}
        }
    }
    for (name, section) in [("brokers", brokers), ("groups", groups)] {
        if !section.is_empty() {
            write!(text, "  {name}:\n{section}")?;
        }
    }
    Ok(text)
}

fn overrides(text: &mut String, indent: &str, key: &str, configs: &Configs) -> fmt::Result {
    writeln!(text, "{indent}{}:{}", scalar(key), if configs.own.is_empty() { " {}" } else { "" })?;
    for (name, value) in &configs.own {
        writeln!(text, "{indent}  {}: {}", scalar(name), value.as_deref().map_or_else(|| HIDDEN.to_owned(), scalar))?;
    }
    Ok(())
}

fn users(state: &State) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for (name, credentials) in &state.users {
        let mechanisms = Vec::from_iter(credentials.keys().map(|mechanism| mechanism.name())).join(", ");
        writeln!(text, "  - name: {}\n    password: {HIDDEN}\n    mechanisms: [{mechanisms}]", scalar(name))?;
    }
    Ok(text)
}

fn acls(state: &State) -> Result<String, fmt::Error> {
    let mut entries = BTreeMap::<_, Vec<String>>::new();
    for acl in state.acls.iter().flatten() {
        let shared = (&acl.principal, AclBinding { operation: Operation::All, ..acl.clone() });
        entries.entry(shared).or_default().push(acl.operation.name().to_ascii_lowercase().replace('_', "-"));
    }
    let mut text = String::new();
    for ((principal, acl), operations) in entries {
        writeln!(text, "  - principal: {}\n    operations: [{}]", scalar(principal), operations.join(", "))?;
        let (key, _) = ACL_RESOURCES.into_iter().find(|(_, kind)| *kind == acl.resource_type).ok_or(fmt::Error)?;
        let is_cluster = acl.resource_type == ResourceType::Cluster;
        writeln!(text, "    {key}: {}", if is_cluster { "true".to_owned() } else { scalar(&acl.resource_name) })?;
        if acl.pattern_type == PatternType::Prefixed {
            writeln!(text, "    prefix: true")?;
        }
        if acl.permission == Permission::Deny {
            writeln!(text, "    permission: deny")?;
        }
        if acl.host != WILDCARD {
            writeln!(text, "    host: {}", scalar(&acl.host))?;
        }
    }
    Ok(text)
}

fn quotas(state: &State) -> Result<String, fmt::Error> {
    let mut text = String::new();
    for (entity, limits) in &state.quotas {
        let mut lead = "  - ";
        for (key, name) in QUOTA_ENTITIES.into_iter().filter_map(|(key, kind)| Some((key, entity.get(kind)?))) {
            writeln!(text, "{lead}{key}: {}", name.as_deref().map_or_else(|| DEFAULT_ENTITY.to_owned(), scalar))?;
            lead = "    ";
        }
        writeln!(text, "{lead}limits:")?;
        for (key, limit) in limits {
            writeln!(text, "      {}: {limit}", scalar(key))?;
        }
    }
    Ok(text)
}

fn schemas(state: &State) -> Result<String, fmt::Error> {
    let mut text = String::new();
    let mut levels = state.levels.clone();
    for version in &state.versions {
        let definition = &version.definition;
        let format = definition.format.to_string().to_ascii_lowercase();
        writeln!(text, "  - subject: {}\n    type: {format}", scalar(&version.subject))?;
        if let Some(level) = levels.remove(&version.subject) {
            writeln!(text, "    compatibility: {level}")?;
        }
        if !definition.references.is_empty() {
            writeln!(text, "    references: {}", yaml_value(&json!(definition.references)))?;
        }
        writeln!(text, "    schema: {}", scalar(&definition.text))?;
    }
    Ok(text)
}

/// Leaves out the quotes only where every YAML reader keeps the spelling.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character))
        && !KEYWORDS.contains(&text.to_ascii_lowercase().as_str());
    let is_number = text.parse::<i32>().is_ok_and(|number| number.to_string() == text);
    if is_word || is_number { text.to_owned() } else { yaml_value(&json!(text)) }
}
