//! Describes the node's setup for `vltava doctor --production`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use vltava_admin_messages::setup::{Disk, Listener, Setup};
use vltava_broker::config::{BrokerConfig, HostPort, SecurityProtocol};
use vltava_host::fs;
use vltava_metadata::replica_defaults::FULL_REPLICATION_FACTOR;

use super::view::NodeView;

pub(super) fn describe(view: &NodeView, open_directories: BTreeSet<String>) -> Setup {
    let config = view.security.config();
    let values = config.values();
    let flushes = view.broker.iter().flat_map(|running| running.broker.replicas.latest_flushes());
    let http = values.text("vltava.http.listener").and_then(|address| HostPort::parse(&address));
    Setup {
        max_open_files: fs::max_open_files() as u64,
        default_replication_factor: config.topics.default_replication_factor.unwrap_or(FULL_REPLICATION_FACTOR),
        rack: config.rack.clone(),
        listeners: listeners(config),
        has_authorizer: values.text("authorizer.class.name").is_some_and(|name| !name.is_empty()),
        allows_everyone: values.boolean("allow.everyone.if.no.acl.found"),
        has_plain_console: values.text("vltava.console.enable").as_deref() == Some("true")
            && config.console_https_listener().is_none()
            && http.is_some_and(|address| !address.is_loopback()),
        disks: flushes.map(disk).collect(),
        open_directories,
    }
}

fn listeners(config: &BrokerConfig) -> Vec<Listener> {
    let listener = |name: &str, protocol: SecurityProtocol, bind: &HostPort, authenticates: bool| Listener {
        name: name.to_owned(),
        is_loopback: bind.is_loopback(),
        is_encrypted: protocol.uses_tls(),
        authenticates: authenticates && config.authenticates(name, protocol),
    };
    let of_clients = config.listeners.iter().map(|it| {
        // `requested` admits anonymous clients, but no anonymous node.
        let mode = config.listener_setting(&it.name, "ssl.client.auth").unwrap_or_default();
        let is_optional =
            it.security_protocol == SecurityProtocol::Ssl && mode.trim().eq_ignore_ascii_case("requested");
        listener(&it.name, it.security_protocol, &it.bind, !is_optional)
    });
    let of_nodes = config.node_listeners().into_iter().filter(|it| it.is_controller_listener);
    let of_nodes = of_nodes.filter_map(|it| Some(listener(&it.name, it.security_protocol, it.bind.as_ref()?, true)));
    of_clients.chain(of_nodes).collect()
}

fn disk((path, mut times): (PathBuf, Vec<Duration>)) -> Disk {
    times.sort_unstable();
    let micros = |time: Option<&Duration>| time.map_or(0, |time| time.as_micros() as u64);
    Disk {
        path: path.display().to_string(),
        flushes: times.len(),
        median_us: micros(times.get(times.len() / 2)),
        slowest_us: micros(times.last()),
    }
}
