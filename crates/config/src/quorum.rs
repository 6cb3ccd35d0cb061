//! The voters and bootstrap servers of the metadata quorum.

use std::collections::BTreeMap;

use vltava_types::BrokerId;

use crate::reader::Reader;
use crate::{HostPort, Listener, QuorumSettings, Roles};

pub(super) fn read_voters(reader: &mut Reader) -> BTreeMap<BrokerId, HostPort> {
    let mut voters = BTreeMap::new();
    for voter in reader.values().list("controller.quorum.voters") {
        let parsed = voter
            .split_once('@')
            .and_then(|(id, address)| Some((BrokerId(id.trim().parse().ok()?), HostPort::parse(address)?)));
        match parsed {
            Some((id, address)) => {
                if voters.insert(id, address).is_some() {
                    reader.problem(format!("controller.quorum.voters names node {id} twice"));
                }
            }
            None => reader.problem(format!("controller.quorum.voters has {voter:?}; it is written id@host:port")),
        }
    }
    voters
}

pub(super) fn read_quorum(
    reader: &mut Reader,
    node_id: BrokerId,
    roles: Roles,
    mut voters: BTreeMap<BrokerId, HostPort>,
    peer: Option<&Listener>,
    own_hosts: &[&str],
) -> QuorumSettings {
    let mut bootstrap_servers: Vec<HostPort> = reader
        .values()
        .list("controller.quorum.bootstrap.servers")
        .iter()
        .filter_map(|server| {
            let without_id = server.split_once('@').map(|(_, address)| address);
            if without_id.is_some() {
                reader.warning(format!("controller.quorum.bootstrap.servers has {server:?}; the node id is ignored"));
            }
            let address = HostPort::parse(without_id.unwrap_or(server));
            if address.is_none() {
                reader.problem(format!("controller.quorum.bootstrap.servers has {server:?}; it is written host:port"));
            }
            address
        })
        .collect();
    if voters.is_empty() {
        // Kafka's shipped server.properties names the node itself as its only bootstrap server.
        let is_own = |server: &HostPort| peer.is_some_and(|peer| is_own_address(server, peer, own_hosts));
        match (roles.controller, peer) {
            (true, Some(peer)) if bootstrap_servers.iter().all(is_own) => {
                voters.insert(node_id, peer.advertised.clone());
            }
            (true, Some(_)) if !bootstrap_servers.iter().any(is_own) => reader.warning(
                "controller.quorum.bootstrap.servers does not name this node: it waits to join the cluster there and \
                 does not vote. To form a new cluster, list all its controllers there by their advertised addresses"
                    .to_owned(),
            ),
            // The quorum recognizes this node among the servers by its advertised address.
            (true, Some(peer)) => {
                let own = bootstrap_servers.iter_mut().filter(|server| is_own(server));
                own.for_each(|server| server.clone_from(&peer.advertised));
            }
            // A broker that found itself there would take part in forming the quorum.
            (false, _) if !bootstrap_servers.iter().all(is_own) => bootstrap_servers.retain(|server| !is_own(server)),
            _ => reader.problem(
                "controller.quorum.voters is needed: list every voter as id@host:port, separated by commas".to_owned(),
            ),
        }
    } else if roles.controller && !voters.contains_key(&node_id) {
        reader.problem(format!(
            "process.roles contains controller, but controller.quorum.voters does not list node {node_id}"
        ));
    } else if !roles.controller && voters.contains_key(&node_id) {
        reader.problem(format!(
            "controller.quorum.voters lists node {node_id}, whose process.roles does not contain controller"
        ));
    }
    if let (Some(peer), Some(own)) = (peer, voters.get(&node_id))
        && own.port != peer.bind.port
        && own.port != peer.advertised.port
    {
        reader.problem(format!(
            "controller.quorum.voters says that node {node_id} listens on port {}, but its listener {} is on port {}",
            own.port, peer.name, peer.bind.port
        ));
    }
    QuorumSettings {
        voters,
        bootstrap_servers,
        election_timeout: reader.values().millis("controller.quorum.election.timeout.ms"),
        metadata_reserve_bytes: reader.values().unsigned("vltava.metadata.reserve.bytes"),
        snapshot_every: reader.values().unsigned("vltava.metadata.snapshot.interval.entries"),
    }
}

/// Whether `server` is this node's own peer listener. `own_hosts` are the names of this machine.
fn is_own_address(server: &HostPort, peer: &Listener, own_hosts: &[&str]) -> bool {
    let is_host = |host: &str| server.host.eq_ignore_ascii_case(host);
    let is_localhost =
        |host: &str| ["localhost", "127.0.0.1", "::1"].iter().any(|name| host.eq_ignore_ascii_case(name));
    let reaches_socket = if peer.bind.is_wildcard() {
        server.is_loopback() || server.is_wildcard() || own_hosts.iter().copied().any(is_host)
    } else {
        is_host(&peer.bind.host) || (is_localhost(&server.host) && is_localhost(&peer.bind.host))
    };
    (server.port == peer.bind.port && reaches_socket)
        || (server.port == peer.advertised.port && is_host(&peer.advertised.host))
}
