//! The schema registry's ports in a local cluster.

use std::net::SocketAddr;
use std::path::Path;

use vltava_broker::config::BrokerConfig;

use super::Plan;
use crate::cluster::ClusterArguments;

pub const SETTING: &str = "vltava.schema.registry.listener";

/// Consecutive ports would take 8083, which is Connect's.
const PORT_STEP: u16 = 100;

/// `None` if the registry is off, or if this broker's port would be out of range or one of the cluster's others.
pub fn address(arguments: &ClusterArguments, index: u16) -> Option<SocketAddr> {
    let port = match arguments.temporary {
        true => arguments.base_port + 3 * arguments.brokers + index,
        false => arguments.schema_registry_port.checked_add(index * PORT_STEP)?,
    };
    let is_reserved = port.checked_sub(arguments.base_port).is_some_and(|distance| distance < 3 * arguments.brokers);
    (arguments.schema_registry_port != 0 && !is_reserved).then_some(SocketAddr::new(arguments.host, port))
}

/// The registry of the broker with this plan and properties file, if it has one.
pub fn url(plan: &Plan, file: &Path) -> Option<String> {
    let mut properties = vltava_cli::settings_file::read_settings(&file.to_string_lossy()).ok()?;
    properties.insert(SETTING.to_owned(), plan.registry?.to_string());
    let config = BrokerConfig::from_properties(&properties, "localhost").ok()?.config;
    Some(vltava_server::schema_registry::url(&config.schema_registry().ok()??))
}
