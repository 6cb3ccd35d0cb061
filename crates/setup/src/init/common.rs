//! Checks `common.properties` before it reaches the hosts, by the rules with which a node reads its settings.

use std::collections::{BTreeMap, BTreeSet};

use vltava_config::{BrokerConfig, ConfigError};
use vltava_metadata::configs::broker_config;
use vltava_properties::{PropertiesError, parse};

use super::contents::{self, CONTROLLER_PORT};
use super::plan::Cluster;

type Properties = BTreeMap<String, String>;

#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    #[error(transparent)]
    Syntax(#[from] PropertiesError),
    #[error(
        "{0} would replace what `vltava init` sets for each host; remove it, and make your change in cluster.json, \
         or on the host itself"
    )]
    PerHost(String),
    #[error("every host would listen on {0}, which only one of them can; leave the address empty, or use 0.0.0.0")]
    OneAddress(String),
    #[error(
        "the other nodes connect to each host's port {CONTROLLER_PORT}, so the controller listener cannot be on {0}"
    )]
    UnreachableController(String),
    #[error("a node would refuse these settings:\n{0}")]
    Refused(ConfigError),
}

/// Returns the warnings that the nodes would log. The hosts' files and variables are not available here.
pub fn check(cluster: &Cluster, text: &str) -> Result<BTreeSet<String>, Invalid> {
    let common = parse(text)?;
    let defaults = parse(&contents::common(cluster))?;
    let mut warnings = BTreeSet::new();
    for host in &cluster.hosts {
        let mut settings = parse(&contents::server(cluster, host, ""))?;
        check_overrides(cluster, &settings, &common)?;
        settings.extend(without_references(&common, &defaults));
        let read = BrokerConfig::from_properties(&settings, &host.name).map_err(Invalid::Refused)?;
        check_addresses(cluster, &read.config)?;
        warnings.extend(read.warnings);
        let factor = read.config.topics.default_replication_factor.unwrap_or(1);
        if usize::from(factor.unsigned_abs()) > cluster.hosts.len() {
            warnings.insert(format!("default.replication.factor={factor} lets no topic be created on fewer hosts"));
        }
    }
    Ok(warnings)
}

/// A config provider gives each host a value of its own.
fn is_reference(value: &str) -> bool {
    value.contains("${")
}

fn check_overrides(cluster: &Cluster, own: &Properties, common: &Properties) -> Result<(), Invalid> {
    for (name, value) in common {
        let Some(own_value) = own.get(if name == "broker.id" { "node.id" } else { name }) else { continue };
        let is_for_only_host = name == "advertised.listeners" && cluster.hosts.len() == 1;
        if value.trim() != own_value && !is_reference(value) && !is_for_only_host {
            return Err(Invalid::PerHost(name.clone()));
        }
    }
    Ok(())
}

/// Leaves out the config providers. The first content of the file stands in for the values that they would give.
fn without_references(common: &Properties, defaults: &Properties) -> Properties {
    let mut settings = Properties::new();
    for (name, value) in common {
        if name.starts_with("config.providers.") {
            continue;
        }
        // Any text is a valid secret, and an unknown name is wrong with any value.
        let needs_value = broker_config(name).is_some_and(|config| !config.is_sensitive());
        let value = if needs_value && is_reference(value) { defaults.get(name) } else { Some(value) };
        settings.extend(value.map(|value| (name.clone(), value.clone())));
    }
    settings
}

fn check_addresses(cluster: &Cluster, config: &BrokerConfig) -> Result<(), Invalid> {
    if cluster.hosts.len() == 1 {
        return Ok(());
    }
    let mut bound: Vec<_> = config.listeners.iter().map(|listener| listener.bind.clone()).collect();
    bound.push(config.peer.bind.clone());
    bound.extend(config.http.iter().map(|http| http.address.clone()));
    bound.extend(config.console_https_listener());
    for address in bound {
        if !address.host.is_empty() && !address.is_wildcard() && !address.is_loopback() {
            return Err(Invalid::OneAddress(address.to_string()));
        }
    }
    let peer = &config.peer.bind;
    if peer.is_loopback() || peer.port != CONTROLLER_PORT {
        return Err(Invalid::UnreachableController(peer.to_string()));
    }
    Ok(())
}
