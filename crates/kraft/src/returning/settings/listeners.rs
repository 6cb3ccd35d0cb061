//! Writes the roles, the voters and the listeners.

use vltava_config::{BrokerConfig, HostPort, Listener, SecurityProtocol};

use super::Cluster;
use super::file::{File, prefixed};
use super::nodes::{
    self, BROKER_SPARE_PORT, BrokerAccess, CONTROLLER_ADDRESS, CONTROLLER_FAILURE, PEER_FAILURE, Plan, Route,
};
use crate::returning::Findings;

const NEW_BROKER_LISTENER: &str = "KAFKA_BROKERS";

/// A listener of Kafka's node. A broker without a vote has a controller listener too, which it does not bind.
pub(super) struct KafkaListener {
    pub name: String,
    pub protocol: SecurityProtocol,
    pub is_for_clients: bool,
}

pub(super) fn write(
    config: &BrokerConfig,
    cluster: &Cluster<'_>,
    plan: &Plan,
    file: &mut File,
    findings: &mut Findings,
) -> Vec<KafkaListener> {
    let is_voter = cluster.voters.contains(&config.node_id);
    let roles = [("broker", config.roles.broker), ("controller", is_voter)];
    file.set("process.roles", join(roles.iter().filter(|(_, has)| *has).map(|(role, _)| role)));
    let mut bound = Vec::from_iter(config.listeners.iter().map(|it| as_advertised(config, cluster, it)));
    if let Some(listener) = bound.iter().find(|listener| listener.name == config.inter_broker_listener) {
        let added = inter_broker_listener(config, cluster, plan, listener, file, findings);
        file.set("inter.broker.listener.name", &added.as_ref().unwrap_or(listener).name);
        bound.extend(added);
    }
    let controller = controller_listener(config, cluster, plan, file, findings);
    file.set("controller.listener.names", &controller.name);
    let voters = cluster.voters.iter().filter_map(|id| match cluster.nodes.get(id)?.get(CONTROLLER_ADDRESS)? {
        _ if *id == config.node_id => Some(format!("{id}@{}", controller.advertised)),
        address => Some(format!("{id}@{address}")),
    });
    file.set("controller.quorum.voters", join(voters));
    let all = Vec::from_iter(bound.iter().chain([&controller]).map(|listener| KafkaListener {
        name: listener.name.clone(),
        protocol: listener.security_protocol,
        is_for_clients: config.listener(&listener.name).is_some(),
    }));
    if is_voter {
        bound.push(controller);
    }
    file.set("listeners", join(bound.iter().map(|it| format!("{}://{}", it.name, it.bind))));
    file.set("advertised.listeners", join(bound.iter().map(|it| format!("{}://{}", it.name, it.advertised))));
    file.set(
        "listener.security.protocol.map",
        join(all.iter().map(|it| format!("{}:{}", it.name, it.protocol.name()))),
    );
    all
}

/// Leaves the host to Kafka if it is only the name of the container in which this command runs.
fn as_advertised(config: &BrokerConfig, cluster: &Cluster<'_>, listener: &Listener) -> Listener {
    let host = &listener.advertised.host;
    let written = config.values().list("advertised.listeners");
    let is_written = written.iter().filter_map(|text| HostPort::parse(text)).any(|address| address.host == *host);
    let registered = cluster.image.broker(config.node_id).and_then(|broker| broker.listeners.get(&listener.name));
    let is_known =
        is_written || listener.bind.host == *host || registered.is_none_or(|endpoint| endpoint.host == *host);
    let mut listener = listener.clone();
    if !is_known || listener.advertised.is_wildcard() {
        listener.advertised.host.clear();
    }
    listener
}

/// The listener that replaces `present` between brokers, if one must.
fn inter_broker_listener(
    config: &BrokerConfig,
    cluster: &Cluster<'_>,
    plan: &Plan,
    present: &Listener,
    file: &mut File,
    findings: &mut Findings,
) -> Option<Listener> {
    let own = cluster.nodes.get(&config.node_id)?;
    let peer = as_advertised(config, cluster, &config.peer);
    let (source, has_tls) = match plan.route {
        Route::InterBroker => (present, present.security_protocol.uses_tls()),
        Route::Peer { has_tls } => (&peer, has_tls),
        Route::Loopback => (present, false),
    };
    if plan.route == (Route::Peer { has_tls: true })
        && let Some(failure) = own.get(PEER_FAILURE)
    {
        refuse_stores(config, &source.name, failure, findings);
    } else if has_tls && !nodes::has_trust(config, &source.name) {
        findings.note(format_args!(
            "Kafka's brokers connect to each other with the settings of listener {}, which has no trust store. Unless \
             Java trusts their certificates' issuer, set ssl.truststore.location",
            source.name
        ));
    }
    if plan.brokers != BrokerAccess::NewListener {
        return None;
    }
    let port = own.get(BROKER_SPARE_PORT)?.parse().ok()?;
    let mut listener = Listener {
        name: NEW_BROKER_LISTENER.to_owned(),
        bind: HostPort { host: source.bind.host.clone(), port },
        advertised: HostPort { host: source.advertised.host.clone(), port },
        security_protocol: nodes::protocol(has_tls, true),
    };
    let is_local = plan.route == Route::Loopback;
    if is_local {
        listener.bind = loopback(port);
        listener.advertised = loopback(port);
    }
    copy_tls_settings(config, &source.name, source.security_protocol, &listener, file);
    let reason = format!("Kafka's brokers cannot use listener {} among themselves", present.name);
    report_new(config, is_local, &listener, &reason, findings);
    Some(listener)
}

fn controller_listener(
    config: &BrokerConfig,
    cluster: &Cluster<'_>,
    plan: &Plan,
    file: &mut File,
    findings: &mut Findings,
) -> Listener {
    let source = nodes::node_listener(config);
    let name = nodes::first_voter(cluster).and_then(|voter| voter.get(nodes::CONTROLLER_LISTENER));
    let own = cluster.nodes.get(&config.node_id).expect("a node has its own introduction");
    let advertised = own.get(CONTROLLER_ADDRESS).and_then(|address| HostPort::parse(address));
    let advertised = advertised.expect("every introduction has it");
    let present = source.bind.clone().filter(|_| source.is_controller_listener);
    let is_new = present.is_none();
    let mut listener = Listener {
        name: name.expect("every introduction names it").clone(),
        bind: present.unwrap_or_else(|| HostPort { host: config.peer.bind.host.clone(), port: advertised.port }),
        advertised,
        security_protocol: plan.controller_protocol,
    };
    if plan.is_alone && !plan.controller_protocol.uses_tls() {
        if is_new || source.security_protocol.uses_tls() {
            listener.bind = loopback(listener.bind.port);
            listener.advertised = listener.bind.clone();
        } else if listener.bind.is_wildcard() && !config.properties.contains_key("controller.quorum.voters") {
            // A container's host name changes.
            listener.advertised = loopback(listener.bind.port);
        }
    }
    copy_tls_settings(config, &source.name, source.security_protocol, &listener, file);
    let is_voter = cluster.voters.contains(&config.node_id);
    if is_new && is_voter {
        report_new(config, plan.is_alone, &listener, "Kafka's controllers need a listener of their own", findings);
    }
    // Kafka's broker reaches even the controller in its own process through the listener.
    let connects_to_itself = is_voter && config.roles.broker && plan.controller_protocol.uses_tls();
    if connects_to_itself && let Some(failure) = own.get(CONTROLLER_FAILURE) {
        refuse_stores(config, &source.name, failure, findings);
    }
    listener
}

fn refuse_stores(config: &BrokerConfig, listener: &str, failure: &str, findings: &mut Findings) {
    findings.refuse(format_args!(
        "Kafka's node {} must connect to itself with the stores of listener {listener}. They need a certificate that \
         names the advertised host and allows serverAuth (with ssl.client.auth also clientAuth), and a trust store \
         with its issuer. With the present ones, {failure}",
        config.node_id
    ));
}

fn copy_tls_settings(config: &BrokerConfig, source: &str, protocol: SecurityProtocol, to: &Listener, file: &mut File) {
    if !to.security_protocol.uses_tls() {
        return;
    }
    let start = prefixed(source, "");
    for (name, value) in file.0.clone() {
        if let Some(name) = name.strip_prefix(&start).filter(|name| name.starts_with("ssl.")) {
            file.set(&prefixed(&to.name, name), value);
        }
    }
    // With SASL, the setting counts only with the listener's prefix.
    let client_auth = config.listener_setting(source, "ssl.client.auth");
    if let Some(mode) = client_auth.filter(|_| !protocol.uses_sasl() && to.security_protocol.uses_sasl()) {
        file.set(&prefixed(&to.name, "ssl.client.auth"), mode.trim().to_ascii_lowercase());
    }
}

fn report_new(config: &BrokerConfig, is_local: bool, listener: &Listener, reason: &str, findings: &mut Findings) {
    let access = if is_local { "of localhost" } else { "and only the other nodes must reach it" };
    let separator = if is_local { "" } else { "," };
    findings.note(format_args!(
        "{reason}. Node {} gets listener {} on port {}{separator} {access}",
        config.node_id, listener.name, listener.bind.port
    ));
}

fn loopback(port: u16) -> HostPort {
    HostPort { host: "localhost".to_owned(), port }
}

fn join(elements: impl Iterator<Item = impl ToString>) -> String {
    Vec::from_iter(elements.map(|element| element.to_string())).join(",")
}
