//! Persistent connections between the members of the quorum.
//!
//! When the leader's machine dies, the others have a fraction of a second to elect a new leader, which must then reach
//! all members. Connecting only then would need a DNS lookup, possibly at a server that died with that machine, and a
//! handshake with a busy broker. Every voter therefore stays connected to every member, and every member to every
//! voter.
//!
//! Both the settings and the membership may hold a stale address. If a member does not respond, this node tries every
//! address that either of them names or that the member has announced. It recognizes the member by node id and
//! directory id. A client of a member accepts no other node's answer ([`vltava_peer::client::NodeChannel`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;
use vltava_host::net;
use vltava_metadata::Endpoint;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress};
use vltava_peer::raft::{DescribeResponse, RaftClient};
use vltava_types::DirectoryId;

use super::types::{Member, StoredMembership, broker_id};
use crate::membership::discovery::Answer;
use crate::membership::identity::{Identity, directory_from_wire};
use crate::recovery::successor;

/// How often each connection is used at least, so that a broken one is replaced.
const INTERVAL: Duration = Duration::from_secs(1);

/// One shared client for each other node. The envelope of a request names its target.
#[derive(Default)]
pub(crate) struct Peers {
    /// By node id, each with the endpoint that it connects to.
    clients: Mutex<BTreeMap<u64, (Endpoint, RaftClient)>>,
    /// Where members have answered after their usual address failed.
    found: Mutex<BTreeMap<u64, Member>>,
    /// The addresses that members have named in requests to join.
    announced: Mutex<BTreeMap<u64, Endpoint>>,
}

impl Peers {
    /// The client for the node at `endpoint`. Call this only on the quorum's runtime, because connections are bound to
    /// it.
    pub fn client(&self, node_id: u64, endpoint: &Endpoint) -> RaftClient {
        let mut clients = self.clients.lock();
        match clients.get(&node_id) {
            Some((known, client)) if known == endpoint => client.clone(),
            _ => {
                let client = RaftClient::new(&address(node_id, endpoint));
                clients.insert(node_id, (endpoint.clone(), client.clone()));
                client
            }
        }
    }

    /// An existing client for the node. Can be called on any runtime.
    pub fn known(&self, node_id: u64) -> Option<RaftClient> {
        self.clients.lock().get(&node_id).map(|(_, client)| client.clone())
    }

    /// Remembers another address to try for a member.
    pub fn announce(&self, node_id: u64, endpoint: Endpoint) {
        self.announced.lock().insert(node_id, endpoint);
    }

    /// The address at which this member was last found, if its usual address failed.
    pub fn found(&self, node_id: u64, directory_id: DirectoryId) -> Option<Endpoint> {
        let found = self.found.lock();
        found.get(&node_id).filter(|member| member.directory_id == directory_id).map(|member| member.endpoint.clone())
    }
}

/// Keeps this node connected to the members that it may need at any moment. Returns only if one of them belongs to a
/// recovered quorum, which stops Raft.
pub(crate) async fn keep_connected(identity: Arc<Identity>, stop_reason: watch::Sender<Option<String>>) {
    loop {
        if let Some(membership) = identity.membership()
            && let Err(recovered) = successor::check_answers(&identity, &connect(&identity, &membership).await)
        {
            stop_reason.send_replace(Some(recovered.to_string()));
            return;
        }
        sleep(INTERVAL).await;
    }
}

/// The descriptions of the nodes that answer at these addresses.
pub(crate) async fn describe(clients: impl IntoIterator<Item = (Endpoint, RaftClient)>) -> Vec<Answer> {
    let ask = |(endpoint, client): (Endpoint, RaftClient)| async move {
        Some(Answer { endpoint, description: client.describe(FIRST_CALL_TIMEOUT).await.ok()? })
    };
    let asked: Vec<_> = clients.into_iter().map(ask).collect();
    join_all(asked).await.into_iter().flatten().collect()
}

pub(crate) fn address(node_id: u64, endpoint: &Endpoint) -> NodeAddress {
    NodeAddress::new(broker_id(node_id), endpoint)
}

/// Pairs an address with a new, unshared client of whichever node has it.
pub(crate) fn dial(endpoint: &Endpoint) -> (Endpoint, RaftClient) {
    (endpoint.clone(), RaftClient::new(endpoint))
}

/// Returns the answers of all nodes that it has reached.
async fn connect(identity: &Identity, membership: &StoredMembership) -> Vec<Answer> {
    let is_voter = |node_id| membership.voter_ids().any(|voter| voter == node_id);
    let may_be_needed = |node_id| node_id != identity.node_id && (is_voter(identity.node_id) || is_voter(node_id));
    let mut missing: BTreeMap<u64, &Member> =
        membership.nodes().map(|(id, member)| (*id, member)).filter(|(id, _)| may_be_needed(*id)).collect();
    let usual = missing.keys().filter_map(|id| Some((*id, identity.endpoint_of(*id)?)));
    let usual: Vec<_> = usual.map(|(id, at)| (at.clone(), identity.peers.client(id, &at))).collect();
    let mut answers = describe(usual.clone()).await;
    missing.retain(|id, member| !answers.iter().any(|answer| is_member(&answer.description, *id, member)));
    if missing.is_empty() {
        return answers;
    }
    let announced = identity.peers.announced.lock().clone();
    let recorded = missing.iter().flat_map(|(id, member)| announced.get(id).into_iter().chain([&member.endpoint]));
    let mut others: BTreeSet<&Endpoint> =
        identity.voters.values().chain(identity.other_bootstrap_servers()).chain(recorded).collect();
    others.retain(|other| usual.iter().all(|(tried, client)| tried != *other || client.is_misdirected()));
    let clients: Vec<_> = others.into_iter().map(dial).collect();
    answers.extend(describe(clients).await);
    for (node_id, member) in missing {
        // The settings decide how a voter is secured, even while the membership still records another protocol.
        let protocol = &identity.voters.get(&node_id).unwrap_or(&member.endpoint).security_protocol;
        let found = answers.iter().find(|answer| {
            is_member(&answer.description, node_id, member) && answer.endpoint.security_protocol == *protocol
        });
        if let Some(Answer { endpoint, .. }) = found
            && leads_to(endpoint, node_id, member).await
        {
            info!(node_id, host = endpoint.host, port = endpoint.port, "found a node at another address");
            let found = Member { directory_id: member.directory_id, endpoint: endpoint.clone() };
            identity.peers.found.lock().insert(node_id, found);
        }
    }
    answers
}

/// Whether the endpoint's name leads to the member now. The first answer may have come from the name's former address.
async fn leads_to(endpoint: &Endpoint, node_id: u64, member: &Member) -> bool {
    if net::look_up(&endpoint.host, endpoint.port).await.is_err() {
        return false;
    }
    let description = RaftClient::new(&address(node_id, endpoint)).describe(FIRST_CALL_TIMEOUT).await;
    description.is_ok_and(|description| is_member(&description, node_id, member))
}

fn is_member(description: &DescribeResponse, node_id: u64, member: &Member) -> bool {
    description.node_id == node_id && directory_from_wire(&description.directory_id) == Some(member.directory_id)
}
