//! Settings that Kafka has removed but that older files and tutorials still contain.

use crate::reader::Reader;
use crate::{BrokerConfig, HostPort};

const ZOOKEEPER_CONNECT: &str = "zookeeper.connect";

const REMOVED: [&str; 14] = [
    "advertised.host.name",
    "advertised.port",
    "control.plane.listener.name",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "host.name",
    "inter.broker.protocol.version",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.message.timestamp.difference.max.ms",
    "offsets.commit.required.acks",
    "password.encoder.secret",
    "port",
    "reserved.broker.max.id",
];

/// Whether an older Kafka had this setting.
#[must_use]
pub fn is_removed(name: &str) -> bool {
    name.starts_with("zookeeper.") || REMOVED.contains(&name)
}

/// Turns the host and port settings of a ZooKeeper-era file into listeners, and warns of the other removed settings.
pub(super) fn translate(reader: &mut Reader) {
    if reader.raw(ZOOKEEPER_CONNECT).is_some() {
        translate_address(reader, "");
        translate_address(reader, "advertised.");
    }
    let is_used = |name: &str| [ZOOKEEPER_CONNECT, "zookeeper.connection.timeout.ms"].contains(&name);
    let ignored = reader.properties.keys().filter(|name| is_removed(name) && !is_used(name));
    for name in ignored.cloned().collect::<Vec<_>>() {
        reader.warning(format!("{name} was removed from Kafka and is ignored"));
    }
}

fn translate_address(reader: &mut Reader, prefix: &str) {
    let [listeners, host_name, port_name] = ["listeners", "host.name", "port"].map(|name| format!("{prefix}{name}"));
    if reader.raw(&listeners).is_some() || reader.raw(&host_name).or(reader.raw(&port_name)).is_none() {
        return;
    }
    let bound = crate::listeners::parse_listeners(reader, "listeners");
    let Some((name, bound)) = bound.into_iter().next() else { return };
    let host = reader.properties.remove(&host_name).map_or(bound.host, |host| host.trim().to_owned());
    let Ok(port) = reader.properties.remove(&port_name).map_or(Ok(bound.port), |port| port.trim().parse()) else {
        return reader.problem(format!("{port_name} must be a port number"));
    };
    let listener = format!("{name}://{}", HostPort { host, port });
    reader.warning(format!("{host_name} and {port_name} were removed from Kafka; using {listeners}={listener}"));
    reader.properties.insert(listeners, listener);
}

/// Explains what `zookeeper.connect` means for this node.
pub(super) fn zookeeper_warning(config: &BrokerConfig) -> Option<String> {
    let connect = config.properties.get(ZOOKEEPER_CONNECT)?;
    let is_set = |name| !config.values().list(name).is_empty();
    let names_quorum = is_set("controller.quorum.voters") || is_set("controller.quorum.bootstrap.servers");
    Some(if names_quorum || !config.roles.broker || connect.trim().is_empty() {
        format!("{ZOOKEEPER_CONNECT} is ignored: Vltava needs no ZooKeeper")
    } else {
        format!("{ZOOKEEPER_CONNECT} only lets empty brokers find each other: Vltava keeps no metadata in ZooKeeper")
    })
}
