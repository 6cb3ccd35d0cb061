//! Checks `common.properties` before it reaches the hosts, by the rules with which a node reads its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use vltava_config::{BrokerConfig, ConfigError};
use vltava_metadata::configs::broker_config;
use vltava_properties::{PropertiesError, parse};

use super::contents;
use super::plan::{Cluster, Host};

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
    #[error("a node would refuse these settings:\n{0}")]
    Refused(#[from] ConfigError),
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
        let read = BrokerConfig::from_properties(&settings, &host.name)?;
        check_addresses(cluster, &read.config)?;
        warnings.extend(read.warnings);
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
        let is_named = |host: &Host| host.name.eq_ignore_ascii_case(&address.host);
        let is_specific = address.host.parse::<IpAddr>().is_ok() || cluster.hosts.iter().any(is_named);
        if is_specific && !address.is_wildcard() && !address.is_loopback() {
            return Err(Invalid::OneAddress(address.to_string()));
        }
    }
    Ok(())
}
