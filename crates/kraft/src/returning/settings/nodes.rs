//! Decides how Kafka's nodes reach and recognize each other.
//!
//! Vltava's nodes use one listener among themselves, and ACLs do not apply to them. Kafka's use a controller listener
//! and an inter-broker listener, and need rights on both like any client.
//!
//! Invariant: a principal becomes a super user only if no client can have it. That holds for the subject of a node's
//! certificate, and for the generated login. Where nodes would look like clients, they get that login instead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use vltava_acl::{Authorizer, Operation, Requester, Resource};
use vltava_config::{BrokerConfig, HostPort, NodeListener, SecurityProtocol, Values};
use vltava_metadata::ClusterImage;
use vltava_metadata::scram::ScramMechanism;

use super::file::File;
use super::logins::accepted_mechanisms;
use super::{Cluster, Introduction};

const ANONYMOUS: &str = "User:ANONYMOUS";

// The keys of an introduction. A flag is set if its key is present.
pub(super) const CONTROLLER_ADDRESS: &str = "controller.address";
pub(super) const CONTROLLER_LISTENER: &str = "controller.listener";
/// The node has no controller listener yet, or it could not connect to its own.
const CONTROLLER_UNUSABLE: &str = "controller.unusable";
/// Why the listener's TLS handshake with itself fails.
pub(super) const CONTROLLER_FAILURE: &str = "controller.failure";
const CONTROLLER_TLS: &str = "controller.tls";
/// Absent if the node needs the login.
const CONTROLLER_PRINCIPAL: &str = "controller.principal";
/// One of `open`, `sasl MECHANISM`, `principal PRINCIPAL`, `anonymous`, `anonymous unless restricted` and `ambiguous`.
/// Absent if the node is no broker.
const BROKER_ACCESS: &str = "broker.access";
/// The broker could not connect to its own inter-broker listener.
const BROKER_UNUSABLE: &str = "broker.unusable";
/// Only brokers on the same host can reach the advertised address of the inter-broker listener.
const BROKER_LOOPBACK: &str = "broker.loopback";
/// The inter-broker listener has TLS and no trust store, and Java may have other roots than this machine.
const BROKER_WITHOUT_TRUST: &str = "broker.without.trust";
pub(super) const BROKER_SPARE_PORT: &str = "broker.spare.port";
/// Of the listener on which Vltava has replicated.
const PEER_TLS: &str = "peer.tls";
pub(super) const PEER_FAILURE: &str = "peer.failure";

/// Vltava's brokers enforce these, and Kafka's controllers do too. A controller without the authorizer would let every
/// client change topics and configs. A broker's introduction has them under their own names.
const ENFORCED_BY_CONTROLLERS: [&str; 4] =
    ["allow.everyone.if.no.acl.found", "authorizer.class.name", "delete.topic.enable", "super.users"];

/// The certificate that a node presents on one listener.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Certificate {
    pub subject: String,
    /// By the listener's mapping rules, if the node binds the listener.
    pub principal: Option<String>,
    /// Why a client with the listener's own stores cannot connect to its advertised host. Kafka's nodes are such clients.
    pub handshake_failure: Option<String>,
}

/// The same on all nodes.
pub(super) struct Plan {
    /// The cluster has one node, so that new listeners stay on the loopback interface.
    pub is_alone: bool,
    pub controller_protocol: SecurityProtocol,
    pub brokers: BrokerAccess,
    pub route: Route,
    /// The principals of certificates that become super users.
    pub principals: BTreeSet<String>,
}

/// How brokers connect to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerAccess {
    /// On the inter-broker listener, without a login.
    Unchanged,
    /// With the generated login on the inter-broker listener.
    Scram(ScramMechanism),
    Plain,
    /// With the generated login on a new listener.
    NewListener,
}

/// Where brokers connect to each other. A new listener takes its host and its TLS settings from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    InterBroker,
    /// The listener on which Vltava has replicated. It has TLS if it had on all brokers.
    Peer {
        has_tls: bool,
    },
    /// The only broker connects to itself, without TLS.
    Loopback,
}

/// `certificates` are by listener. `spare_ports` are free, and differ from those of other nodes on this machine.
#[must_use]
pub fn introduction(
    config: &BrokerConfig,
    certificates: &BTreeMap<String, Certificate>,
    spare_ports: [u16; 2],
) -> Introduction {
    let mut introduction = Introduction::new();
    let mut tell = |key: &str, value: &str| introduction.insert(key.to_owned(), value.to_owned());
    let failure = |listener: &str| certificates.get(listener).and_then(|own| own.handshake_failure.as_deref());
    let lacks_trust = |listener: &str| certificates.contains_key(listener) && !has_trust(config, listener);
    let source = node_listener(config);
    let is_taken = |name| config.listener(name).is_some();
    let new_name = if is_taken("CONTROLLER") { "KRAFT_CONTROLLER" } else { "CONTROLLER" };
    tell(CONTROLLER_LISTENER, if source.is_controller_listener { &source.name } else { new_name });
    let host = config.peer.advertised.host.clone();
    let address = match source.bind.as_ref().filter(|_| source.is_controller_listener) {
        Some(_) if source.name == config.peer.name => {
            config.quorum.voters.get(&config.node_id).unwrap_or(&config.peer.advertised).clone()
        }
        Some(bind) => HostPort { host, port: bind.port },
        None => HostPort { host, port: spare_ports[0] },
    };
    tell(CONTROLLER_ADDRESS, &address.to_string());
    if !source.is_controller_listener || failure(&source.name).is_some() || lacks_trust(&source.name) {
        tell(CONTROLLER_UNUSABLE, "");
    }
    if let Some(failure) = failure(&source.name) {
        tell(CONTROLLER_FAILURE, failure);
    }
    if source.security_protocol.uses_tls() {
        tell(CONTROLLER_TLS, "");
    }
    if let Some(principal) = controller_principal(config, &source, certificates.get(&source.name)) {
        tell(CONTROLLER_PRINCIPAL, &principal);
    }
    if let Some(listener) = config.listener(&config.inter_broker_listener) {
        let certificate = certificates.get(&listener.name);
        tell(BROKER_ACCESS, &broker_access(config, &listener.name, listener.security_protocol, certificate));
        tell(BROKER_SPARE_PORT, &spare_ports[1].to_string());
        for name in ENFORCED_BY_CONTROLLERS {
            if let Some(value) = config.properties.get(name) {
                tell(name, value);
            }
        }
        if lacks_trust(&listener.name) {
            tell(BROKER_WITHOUT_TRUST, "");
        }
        if listener.advertised.is_loopback() {
            tell(BROKER_LOOPBACK, "");
        }
        // A container's published port does not exist inside it.
        let is_published = listener.advertised.is_loopback() && listener.advertised.port != listener.bind.port;
        if is_published || failure(&listener.name).is_some() {
            tell(BROKER_UNUSABLE, "");
        }
        if config.peer.security_protocol.uses_tls() {
            tell(PEER_TLS, "");
        }
        if let Some(failure) = failure(&config.peer.name) {
            tell(PEER_FAILURE, failure);
        }
    }
    introduction
}

/// Two ports for new listeners, above all that the nodes have registered.
///
/// Nodes with different ports may share a machine, so each of those chooses from its own pairs.
pub fn spare_ports(config: &BrokerConfig, image: &ClusterImage, is_free: impl Fn(u16) -> bool) -> Option<[u16; 2]> {
    let nodes = || image.brokers.values();
    let peer_ports = BTreeSet::from_iter(nodes().map(|node| node.peer.port).chain([config.peer.advertised.port]));
    let rank = peer_ports.range(..config.peer.advertised.port).count();
    let registered = nodes().flat_map(|node| node.listeners.values().map(|endpoint| endpoint.port));
    let highest = registered.chain(peer_ports.iter().copied()).max()?;
    let lists = config.properties.iter().filter(|(name, _)| name.contains("listener") || name.contains(".quorum."));
    let addresses = lists.flat_map(|(_, list)| list.split(',')).filter_map(HostPort::parse);
    let configured = BTreeSet::from_iter(addresses.map(|address| address.port));
    let pairs = (highest..u16::MAX - 1).step_by(2).map(|port| [port + 1, port + 2]);
    let mut own_pairs = pairs.skip(rank).step_by(peer_ports.len());
    own_pairs.find(|pair| pair.iter().all(|port| !configured.contains(port) && is_free(*port)))
}

impl Plan {
    pub fn new(cluster: &Cluster<'_>) -> Self {
        let all = || cluster.nodes.values();
        let any_has = |key: &str| all().any(|node| node.contains_key(key));
        let is_alone = cluster.voters.len() == 1 && cluster.image.brokers.keys().all(|id| cluster.voters.contains(id));
        let is_local = is_alone && any_has(CONTROLLER_UNUSABLE);
        let has_tls = first_voter(cluster).is_some_and(|node| node.contains_key(CONTROLLER_TLS));
        let principals: Option<BTreeSet<_>> = all().map(|node| node.get(CONTROLLER_PRINCIPAL).cloned()).collect();
        // Without TLS, no certificate identifies the node.
        let principals = principals.filter(|all| !is_local || all.iter().all(|principal| principal == ANONYMOUS));
        let controller_protocol = protocol(has_tls && !is_local, principals.is_none());
        let mut principals = principals.unwrap_or_default();
        principals.remove(ANONYMOUS);
        let accesses = Vec::from_iter(all().filter_map(|node| node.get(BROKER_ACCESS).map(String::as_str)));
        let mechanisms = BTreeSet::from_iter(accesses.iter().filter_map(|access| access.strip_prefix("sasl ")));
        let detour = detour(cluster);
        let route = detour.unwrap_or(if is_alone { Route::Loopback } else { Route::InterBroker });
        let brokers = if detour.is_some() {
            BrokerAccess::NewListener
        } else if !mechanisms.is_empty() {
            let is_common = |scram: &ScramMechanism| mechanisms.iter().all(|name| *name == scram.name());
            let scram = [ScramMechanism::Sha512, ScramMechanism::Sha256].into_iter().find(is_common);
            scram.map_or(BrokerAccess::Plain, BrokerAccess::Scram)
        } else if accesses.iter().all(|access| has_rights(access, cluster.image)) {
            principals.extend(accesses.iter().filter_map(|it| it.strip_prefix("principal ")).map(str::to_owned));
            BrokerAccess::Unchanged
        } else {
            BrokerAccess::NewListener
        };
        Self { is_alone, controller_protocol, brokers, route, principals }
    }

    pub fn needs_login(&self) -> bool {
        self.controller_protocol.uses_sasl() || self.brokers != BrokerAccess::Unchanged
    }
}

/// `None` if Kafka's brokers can connect to themselves and to each other on the inter-broker listener.
fn detour(cluster: &Cluster<'_>) -> Option<Route> {
    let introductions = || cluster.nodes.values().filter(|node| node.contains_key(BROKER_ACCESS));
    let any_has = |key: &str| introductions().any(|node| node.contains_key(key));
    let registered = || cluster.image.brokers.values().filter(|node| node.is_broker);
    if registered().count() <= 1 {
        return (any_has(BROKER_UNUSABLE) || any_has(BROKER_WITHOUT_TRUST)).then_some(Route::Loopback);
    }
    // Containers may bind the very ports that they publish, so only their peer hosts show that they are apart.
    let peers = registered().map(|node| HostPort { host: node.peer.host.clone(), port: node.peer.port });
    let hosts = BTreeSet::from_iter(peers.filter(|peer| !peer.is_loopback()).map(|peer| peer.host));
    let is_unreachable = any_has(BROKER_LOOPBACK) && 1 < hosts.len();
    let has_tls = introductions().all(|node| node.contains_key(PEER_TLS));
    (is_unreachable || any_has(BROKER_UNUSABLE)).then_some(Route::Peer { has_tls })
}

/// For a dedicated controller.
pub(super) fn adopt_rules_of_brokers(cluster: &Cluster<'_>, file: &mut File) {
    let Some(broker) = cluster.nodes.values().find(|node| node.contains_key(BROKER_ACCESS)) else { return };
    for name in ENFORCED_BY_CONTROLLERS {
        match broker.get(name) {
            Some(value) => file.set(name, value),
            None => file.remove(name),
        }
    }
}

/// Its controller listener gives the name and the transport to all. In a dry run, this node stands in for it.
pub(super) fn first_voter<'a>(cluster: &Cluster<'a>) -> Option<&'a Introduction> {
    cluster.voters.iter().find_map(|id| cluster.nodes.get(id)).or_else(|| cluster.nodes.values().next())
}

/// The listener whose settings Kafka's controller listener takes.
pub(super) fn node_listener(config: &BrokerConfig) -> NodeListener {
    let mut listeners = config.node_listeners();
    listeners.swap_remove(listeners.iter().position(|listener| listener.is_controller_listener).unwrap_or(0))
}

pub(super) const fn protocol(has_tls: bool, has_login: bool) -> SecurityProtocol {
    match (has_tls, has_login) {
        (false, false) => SecurityProtocol::Plaintext,
        (false, true) => SecurityProtocol::SaslPlaintext,
        (true, false) => SecurityProtocol::Ssl,
        (true, true) => SecurityProtocol::SaslSsl,
    }
}

pub(super) fn has_trust(config: &BrokerConfig, listener: &str) -> bool {
    let is_set = |name| config.listener_setting(listener, name).is_some_and(|value| !value.trim().is_empty());
    is_set("ssl.truststore.location") || is_set("ssl.truststore.certificates")
}

/// `None` if the node needs the login.
fn controller_principal(config: &BrokerConfig, listener: &NodeListener, own: Option<&Certificate>) -> Option<String> {
    if listener.security_protocol.uses_sasl() {
        return None;
    }
    let authorizer = authorizer(&config.properties);
    if !config.authenticates(&listener.name, listener.security_protocol) {
        return authorizer.is_none_or(|it| it.super_users.contains(ANONYMOUS)).then(|| ANONYMOUS.to_owned());
    }
    // Kafka admits every certificate that it trusts, so only ACLs that deny by default keep clients out.
    let denies = authorizer.is_some_and(|it| !it.allow_everyone_if_no_acl_found);
    let rules = config.listener_setting(&listener.name, "ssl.principal.mapping.rules");
    let is_unmapped = rules.is_none_or(|rules| rules.trim() == "DEFAULT");
    own.filter(|own| denies && is_unmapped && !own.subject.is_empty()).map(|own| format!("User:{}", own.subject))
}

fn broker_access(config: &BrokerConfig, name: &str, protocol: SecurityProtocol, own: Option<&Certificate>) -> String {
    if protocol.uses_sasl() {
        let enabled = accepted_mechanisms(config, name);
        let preferred = ["SCRAM-SHA-512", "SCRAM-SHA-256"].into_iter().find(|scram| enabled.contains(scram));
        return format!("sasl {}", preferred.unwrap_or("PLAIN"));
    }
    // Kafka closes a connection whose certificate matches no mapping rule, even without an authorizer.
    if config.authenticates(name, protocol) && own.is_some_and(|own| own.principal.is_none()) {
        return "ambiguous".to_owned();
    }
    let Some(authorizer) = authorizer(&config.properties) else { return "open".to_owned() };
    if !config.authenticates(name, protocol) {
        return match authorizer {
            _ if authorizer.super_users.contains(ANONYMOUS) => "open",
            _ if authorizer.allow_everyone_if_no_acl_found => "anonymous unless restricted",
            _ => "anonymous",
        }
        .to_owned();
    }
    let Some((subject, principal)) = own.and_then(|own| Some((&own.subject, own.principal.as_ref()?))) else {
        return "ambiguous".to_owned();
    };
    // A mapping rule may give a client the same name, and all certificates without a subject have one name.
    let is_distinct = !subject.is_empty() && *principal == format!("User:{subject}");
    if is_distinct || authorizer.super_users.contains(principal) {
        return format!("principal {principal}");
    }
    "ambiguous".to_owned()
}

fn has_rights(access: &str, image: &ClusterImage) -> bool {
    if !access.starts_with("anonymous") {
        return access != "ambiguous";
    }
    let authorizer = Authorizer { super_users: BTreeSet::new(), allow_everyone_if_no_acl_found: access != "anonymous" };
    // Only ACLs for all hosts count.
    let requester = Requester { principal: ANONYMOUS, address: Ipv4Addr::UNSPECIFIED.into() };
    authorizer.decide(&image.acls, requester, Operation::ClusterAction, Resource::CLUSTER).is_allowed()
}

pub(super) fn authorizer(properties: &BTreeMap<String, String>) -> Option<Authorizer> {
    let values = Values::new(properties);
    values.text("authorizer.class.name")?;
    let listed = values.text("super.users").unwrap_or_default();
    let super_users = listed.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::to_owned).collect();
    Some(Authorizer { super_users, allow_everyone_if_no_acl_found: values.boolean("allow.everyone.if.no.acl.found") })
}
