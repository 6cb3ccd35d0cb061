//! The schema registry's ports in a local cluster.

use std::net::SocketAddr;
use std::path::Path;

use vltava_broker::config::BrokerConfig;
use vltava_host::net;

use super::Plan;
use crate::ClusterArguments;

pub const SETTING: &str = "vltava.schema.registry.listener";

/// Consecutive ports would take 8083, which is Connect's.
const PORT_STEP: u16 = 100;

/// `None` if the registry is off, or if this broker's port would be out of range or one of the cluster's others.
pub fn address(arguments: &ClusterArguments, index: u16) -> Option<SocketAddr> {
    let port = arguments.schema_registry_port.checked_add(index * PORT_STEP)?;
    let is_reserved = port.checked_sub(arguments.base_port).is_some_and(|distance| distance < 3 * arguments.brokers);
    (arguments.schema_registry_port != 0 && !is_reserved).then_some(SocketAddr::new(arguments.host, port))
}

/// Moves the registry to a free port for this run if its own is taken, usually by another cluster.
pub async fn avoid_taken_port(plan: &mut Plan) {
    let Some(address) = plan.registry else { return };
    let host = address.ip().to_string();
    if let Err(error) = net::bind(&host, address.port()).await {
        tracing::warn!(
            node_id = plan.node_id,
            "the schema registry cannot use port {} ({error}) and takes a free one; see --schema-registry-port",
            address.port()
        );
        plan.registry = net::bind(&host, 0).await.and_then(|socket| socket.local_addr()).ok();
    }
}

/// The registry of the broker with this plan and properties file, if it has one.
pub fn url(plan: &Plan, file: &Path) -> Option<String> {
    let mut properties = vltava_cli::settings_file::read_settings(&file.to_string_lossy()).ok()?;
    properties.insert(SETTING.to_owned(), plan.registry?.to_string());
    let config = BrokerConfig::from_properties(&properties, "localhost").ok()?.config;
    Some(crate::schema_registry::url(&config.schema_registry().ok()??))
}
