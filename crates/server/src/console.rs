//! The web console of a node, from its settings.

use std::path::Path;

use anyhow::{anyhow, ensure};
use tracing::info;
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_console::{Access, Config, Console, Hosts, Listener, RegistryAccess};

const CONNECT_URL: &str = "vltava.console.connect.url";
const LISTENER_NAME: &str = "vltava.console.listener.name";

/// `None` if the console is off. A bad setting is an error either way.
pub fn from_config(config: &BrokerConfig) -> anyhow::Result<Option<Console>> {
    let values = config.values();
    let connect = values.text(CONNECT_URL).map(|url| url.parse()).transpose();
    let connect = connect.map_err(|problem| anyhow!("{CONNECT_URL} is not valid: {problem}"))?;
    let named = values.text(LISTENER_NAME).map(|name| name.to_ascii_uppercase());
    if let Some(name) = named.as_ref().filter(|_| config.roles.broker) {
        ensure!(config.listener(name).is_some(), "{LISTENER_NAME} is {name}, which is not a client listener");
    }
    let Some(address) = address(config) else { return Ok(None) };
    let is_local = address.is_loopback();
    let listeners = config.listeners.iter().map(|listener| Listener {
        name: &listener.name,
        protocol: listener.security_protocol,
        advertised: listener.advertised.to_string(),
        is_inter_broker: listener.name == config.inter_broker_listener,
        properties: &config.properties,
    });
    let listeners: Vec<_> = listeners.collect();
    let has_authorizer = config.properties.get("authorizer.class.name").is_some_and(|name| !name.trim().is_empty());
    let mut console = Config::new(Access::choose(&listeners, named.as_deref(), has_authorizer));
    if let Err(problem) = &console.access {
        info!("the console cannot be used: {problem}");
    }
    console.connect = connect;
    console.registry = config.schema_registry().ok().flatten().and_then(|registry| {
        let secured_as = listeners.iter().find(|listener| listener.name == registry.secured_as.name)?;
        Some(RegistryAccess::local(crate::schema_registry::url(&registry), secured_as))
    });
    console.is_https = config.console_https_listener().is_some();
    console.is_read_only = values.boolean("vltava.console.read.only");
    console.hosts = Hosts { names: values.list("vltava.console.hosts"), any_ip_address: !is_local };
    if !is_local {
        let advertised = config.listeners.iter().map(|listener| &listener.advertised);
        console.hosts.names.extend(advertised.chain([&address]).map(|address| address.host.clone()));
    }
    Ok(Some(Console::new(console)))
}

/// The console of the node with this properties file, if it has one.
pub fn url(file: &Path) -> Option<String> {
    let mut properties = vltava_properties::read_file(file).ok()?;
    vltava_properties::providers::resolve(&mut properties).ok()?;
    let config = BrokerConfig::from_properties(&properties, "localhost").ok()?.config;
    let scheme = if config.console_https_listener().is_some() { "https" } else { "http" };
    address(&config).map(|address| format!("{scheme}://{address}/"))
}

fn address(config: &BrokerConfig) -> Option<HostPort> {
    if let Some(address) = config.console_https_listener() {
        return Some(address);
    }
    let address = config.http.as_ref()?.address.clone();
    match config.values().text("vltava.console.enable").as_deref() {
        Some("true") => Some(address),
        // The bound address decides, not the peer's: behind a sidecar proxy every peer is local.
        Some("auto") if address.is_loopback() => Some(address),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_loopback_the_console_is_off_until_enabled() {
        for (listener, enable, expected) in [
            ("localhost:9644", "auto", true),
            ("[::1]:9644", "auto", true),
            ("localhost:9644", "false", false),
            ("0.0.0.0:9644", "auto", false),
            (":9644", "auto", false),
            ("broker.example:9644", "auto", false),
            ("0.0.0.0:9644", "true", true),
        ] {
            let properties = [("vltava.http.listener", listener), ("vltava.console.enable", enable)];
            let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let config = BrokerConfig::from_properties(&properties, "host").unwrap().config;
            assert_eq!(from_config(&config).unwrap().is_some(), expected, "{listener} {enable}");
        }
    }
}
