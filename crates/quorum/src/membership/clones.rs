//! Keeps a second process with a running node's id out of the quorum.
//!
//! A copy of a machine has the original's directory id, so it looks like a member that has moved. Only the incarnation id
//! tells the two processes apart.

use vltava_metadata::Endpoint;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_peer::raft::RaftClient;
use vltava_types::IncarnationId;

use super::identity::{Identity, directory_from_wire, incarnation_from_wire};
use crate::controller::probe::incarnation_of;
use crate::raft::peers::address;
use crate::raft::types::Member;

/// The process that runs on the member's directory at its recorded address.
pub(crate) async fn running_as(node_id: u64, member: &Member) -> Option<IncarnationId> {
    let description = RaftClient::new(&address(node_id, &member.endpoint)).describe(FIRST_CALL_TIMEOUT).await.ok()?;
    let is_member = directory_from_wire(&description.directory_id) == Some(member.directory_id);
    is_member.then(|| incarnation_from_wire(&description.incarnation_id).unwrap_or(IncarnationId::ZERO))
}

/// Whether the member still runs at its recorded address, and is not the process at `asking`.
pub(crate) async fn is_other_process(node_id: u64, recorded: &Member, asking: &Endpoint) -> bool {
    let Some(running) = running_as(node_id, recorded).await else { return false };
    incarnation_of(&RaftClient::new(&address(node_id, asking)), FIRST_CALL_TIMEOUT).await != Some(running)
}

/// Why this process must stop, if another one runs as the member that its own log records. A copy of a voter could
/// otherwise vote beside the original.
pub(crate) async fn find_original(identity: &Identity) -> Option<String> {
    // A copy of a single node is a cluster of its own, which reaches no other node.
    let membership = identity.membership().filter(|membership| membership.nodes().count() > 1)?;
    let member = membership.get_node(&identity.node_id)?.clone();
    let running = running_as(identity.node_id, &member).await?;
    (running != identity.incarnation_id).then(|| conflict(identity.node_id, &member))
}

pub(crate) fn conflict(node_id: u64, original: &Member) -> String {
    let Endpoint { host, port, .. } = &original.endpoint;
    format!(
        "another process runs as node {node_id}, at {host}:{port}. To add a node, give it a node.id of its own and empty \
         directories. To move node {node_id}, stop it before you copy its directories"
    )
}
