//! Parses `listeners`, `advertised.listeners` and `listener.security.protocol.map`.

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use vltava_types::{HostPort, SecurityProtocol};

use super::reader::Reader;
use crate::{BrokerConfig, Roles};

pub(super) const NODE_LISTENER_NAMES: &str = "vltava.node.listener.names";

/// One listener of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    /// Where to accept connections. An empty host means all interfaces.
    pub bind: HostPort,
    /// The address that is advertised to clients or other nodes.
    pub advertised: HostPort,
    pub security_protocol: SecurityProtocol,
}

/// `NAME://host:port`, in order, each name once. Names are upper-cased as Kafka does.
pub(super) fn parse_listeners(reader: &mut Reader, property: &str) -> Vec<(String, HostPort)> {
    let mut listeners: Vec<(String, HostPort)> = Vec::new();
    for text in reader.values().list(property) {
        match HostPort::parse_listener(&text) {
            Some((name, _)) if listeners.iter().any(|(other, _)| *other == name) => {
                reader.problem(format!("{property} names listener {name} twice"));
            }
            Some((name, address)) => {
                let taken = listeners.iter().find(|(_, other)| ports_collide(other, &address));
                if property == "listeners"
                    && let Some((other, _)) = taken
                {
                    reader.problem(format!("listeners {other} and {name} cannot share port {}", address.port));
                }
                listeners.push((name, address));
            }
            None => reader.problem(format!("{property} has {text:?}; a listener is written NAME://host:port")),
        }
    }
    listeners
}

/// An IPv4 and an IPv6 address may use the same port (KIP-797).
fn ports_collide(first: &HostPort, second: &HostPort) -> bool {
    let is_ipv4 = |address: &HostPort| address.host.parse::<IpAddr>().ok().map(|ip| ip.is_ipv4());
    let families_differ = is_ipv4(first).zip(is_ipv4(second)).is_some_and(|(first, second)| first != second);
    first.port == second.port && first.port != 0 && !families_differ
}

/// `controller.listener.names`, upper-cased like all listener names.
pub(super) fn controller_listener_names(reader: &Reader) -> Vec<String> {
    upper_case_list(reader, "controller.listener.names")
}

pub(super) fn upper_case_list(reader: &Reader, property: &str) -> Vec<String> {
    reader.values().list(property).iter().map(|name| name.to_ascii_uppercase()).collect()
}

/// Unlike [`SecurityProtocol::from_name`], this accepts only upper case.
fn protocol_named(name: &str) -> Option<SecurityProtocol> {
    SecurityProtocol::ALL.into_iter().find(|protocol| protocol.name() == name)
}

/// The protocol of a listener. [`client_listeners`] reports a listener that has none, and that stops the start.
pub(super) fn protocol_of(protocols: &BTreeMap<String, String>, listener: &str) -> SecurityProtocol {
    protocols.get(listener).and_then(|name| protocol_named(name)).unwrap_or(SecurityProtocol::Plaintext)
}

/// `listener.security.protocol.map`, or Kafka's default, in which a protocol's name maps to itself.
pub(super) fn security_protocols(reader: &mut Reader) -> BTreeMap<String, String> {
    let is_default = reader.raw("listener.security.protocol.map").is_none();
    let mut protocols = BTreeMap::new();
    let map = reader.values().text("listener.security.protocol.map").unwrap_or_default();
    for pair in map.split(',').filter(|pair| !pair.trim().is_empty()) {
        match pair.split_once(':') {
            Some((name, protocol)) => {
                protocols.insert(name.trim().to_ascii_uppercase(), protocol.trim().to_ascii_uppercase());
            }
            None => reader.problem(format!("listener.security.protocol.map has {pair:?}; it is written NAME:PROTOCOL")),
        }
    }
    // Without an explicit map, controller listeners are plaintext, as in Kafka.
    if is_default {
        for name in controller_listener_names(reader) {
            protocols.entry(name).or_insert_with(|| "PLAINTEXT".to_owned());
        }
    }
    protocols
}

/// The listeners that are not controller listeners, with what is advertised for each.
pub(super) fn client_listeners(
    reader: &mut Reader,
    bound: &[(String, HostPort)],
    advertised: &[(String, HostPort)],
    controller_names: &[String],
    protocols: &BTreeMap<String, String>,
    host_name: &str,
) -> Vec<Listener> {
    for (name, _) in advertised {
        if !bound.iter().any(|(other, _)| other == name) && !controller_names.contains(name) {
            reader.problem(format!("advertised.listeners has {name}, which listeners does not have"));
        }
    }
    // A broker connects to the controller listeners even if it does not bind them.
    let outgoing = controller_names.iter().filter(|name| protocols.contains_key(*name));
    for name in bound.iter().map(|(name, _)| name).chain(outgoing) {
        match protocols.get(name).map(String::as_str) {
            Some(protocol) if protocol_named(protocol).is_some() => {}
            Some(other) => reader.problem(format!("listener.security.protocol.map gives {name} as {other:?}")),
            None => reader.problem(format!("listener.security.protocol.map has no entry for {name}")),
        }
    }
    bound
        .iter()
        .filter(|(name, _)| !controller_names.contains(name))
        .map(|(name, bind)| Listener {
            name: name.clone(),
            bind: bind.clone(),
            advertised: advertised_address(name, bind, advertised, host_name),
            security_protocol: protocol_of(protocols, name),
        })
        .collect()
}

/// The gRPC listener: the first of `vltava.node.listener.names`, or else the first controller listener that is bound,
/// or else the inter-broker listener.
pub(super) fn peer_listener(
    reader: &mut Reader,
    bound: &[(String, HostPort)],
    advertised: &[(String, HostPort)],
    controller_names: &[String],
    inter_broker: Option<&Listener>,
    own_voter_address: Option<&HostPort>,
    host_name: &str,
) -> Option<Listener> {
    let named = upper_case_list(reader, NODE_LISTENER_NAMES);
    for name in named.iter().filter(|name| bound.iter().all(|(other, _)| other != *name)) {
        reader.problem(format!("{NODE_LISTENER_NAMES} has {name}, which listeners does not have"));
    }
    let controller =
        named.iter().chain(controller_names).find_map(|name| bound.iter().find(|(other, _)| other == name));
    if let Some((name, bind)) = controller {
        let address = match own_voter_address {
            Some(address) if !advertised.iter().any(|(other, _)| other == name) => address.clone(),
            _ => advertised_address(name, bind, advertised, host_name),
        };
        return Some(Listener {
            name: name.clone(),
            bind: bind.clone(),
            advertised: address,
            security_protocol: protocol_of(&security_protocols(reader), name),
        });
    }
    if inter_broker.is_none() {
        reader.problem(
            "this node has no listener for other nodes: controller.listener.names must name one of listeners"
                .to_owned(),
        );
    }
    inter_broker.cloned()
}

/// The address in `advertised.listeners`, or else the bound address with a wildcard replaced by the host name.
fn advertised_address(name: &str, bind: &HostPort, advertised: &[(String, HostPort)], host_name: &str) -> HostPort {
    let by_hand = advertised.iter().find(|(other, _)| other == name).map(|(_, address)| address);
    let mut address = by_hand.unwrap_or(bind).clone();
    if address.host.is_empty() || (by_hand.is_none() && address.is_wildcard()) {
        address.host = host_name.to_owned();
    }
    address
}

/// The listener named, or the one that `security.inter.broker.protocol` names, or the only one there is.
pub(super) fn read_inter_broker_listener(reader: &mut Reader, roles: Roles, listeners: &[Listener]) -> String {
    let by_protocol = reader.raw("security.inter.broker.protocol").map(str::to_owned);
    let named = reader.values().text("inter.broker.listener.name").map(|name| name.to_ascii_uppercase());
    if !roles.broker {
        return String::new();
    }
    if named.is_some() && by_protocol.is_some() {
        reader.problem(
            "inter.broker.listener.name and security.inter.broker.protocol exclude each other: set one".to_owned(),
        );
    }
    let name = match (named.or(by_protocol), listeners) {
        (Some(name), _) => name,
        (None, [only]) => only.name.clone(),
        (None, _) => "PLAINTEXT".to_owned(),
    };
    if !listeners.is_empty() && !listeners.iter().any(|listener| listener.name == name) {
        reader.problem(format!(
            "brokers would talk to each other over listener {name}, which listeners does not have: \
             set inter.broker.listener.name to one of {}",
            listeners.iter().map(|listener| listener.name.as_str()).collect::<Vec<_>>().join(", ")
        ));
    }
    name
}

/// Warnings about advertised addresses that clients or nodes on other machines cannot reach.
pub(super) fn unreachable_address_warnings(config: &BrokerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    let spans_machines =
        config.quorum.voters.iter().any(|(voter, address)| *voter != config.node_id && !address.is_loopback())
            || (config.quorum.voters.is_empty()
                && config
                    .quorum
                    .bootstrap_servers
                    .iter()
                    .any(|server| *server != config.peer.advertised && !server.is_loopback()));
    for listener in &config.listeners {
        if listener.advertised.is_wildcard() {
            warnings.push(format!(
                "listener {} advertises {}, which clients cannot connect to: \
                 set advertised.listeners to a name or address of this machine",
                listener.name, listener.advertised
            ));
        } else if listener.bind.is_loopback() && !listener.advertised.is_loopback() {
            warnings.push(format!(
                "listener {0} advertises {1} but is bound to {2}, which other machines cannot reach: \
                 set listeners={0}://:{3} to open it",
                listener.name, listener.advertised, listener.bind, listener.bind.port
            ));
        } else if listener.advertised.is_loopback() && spans_machines {
            warnings.push(format!(
                "listener {} advertises the loopback address {}, but other voters are on other machines, which cannot \
                 reach it: set advertised.listeners to an address reachable from there",
                listener.name, listener.advertised
            ));
        } else if listener.advertised.is_loopback() && listener.bind.is_wildcard() {
            warnings.push(format!(
                "listener {} advertises {}: only clients on this machine can use it, although the listener is \
                 bound to all interfaces",
                listener.name, listener.advertised
            ));
        }
    }
    warnings
}
