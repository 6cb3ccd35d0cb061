//! A node that has run as a quorum of one, and is now configured with other voters.
//!
//! Raft follows the membership in its log, not the configuration. Empty nodes can join such a node, which is how one
//! broker grows into a cluster. Two nodes that each ran alone have unrelated logs, and would stay two clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;
use vltava_peer::raft::RaftClient;
use vltava_types::BrokerId;

use crate::formation::describe;
use crate::handle::broker_id;
use crate::identity::Identity;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A waiting node logs once in this many polls.
const POLLS_PER_WARNING: u32 = 50;

/// How long a refusing node keeps answering, so that the other nodes detect the conflict too.
const LINGER: Duration = Duration::from_secs(1);

/// The node's directories hold another cluster than the configured quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeparateCluster {
    #[error(
        "this node has run alone, and node {0} of controller.quorum.voters belongs to a separate cluster; clusters \
         cannot be merged. To join them, keep the data of one cluster, and start the other nodes with empty log.dirs \
         and metadata.log.dir. To keep this node separate, remove the other nodes from controller.quorum.voters"
    )]
    OtherVoter(BrokerId),
    #[error(
        "this node has run alone and holds a separate cluster, but its settings now name a quorum of other nodes; \
         clusters cannot be merged. To join that quorum, start this node with empty log.dirs and metadata.log.dir. To \
         keep its data, restore its previous controller.quorum settings"
    )]
    NotAVoter,
}

/// If this node is the only voter in its log, waits until a majority of the configured voters has joined it.
pub(crate) async fn confirm_voters(identity: &Identity) -> Result<(), SeparateCluster> {
    let mut polls = 0u32;
    loop {
        let membership = identity.membership().expect("raft has started");
        if !membership.voter_ids().eq([identity.node_id]) || !identity.may_stand_for_election() {
            return Ok(());
        }
        if !identity.voters.contains_key(&identity.node_id) {
            return Err(SeparateCluster::NotAVoter);
        }
        let missing: BTreeSet<u64> =
            identity.voters.keys().copied().filter(|id| membership.get_node(id).is_none()).collect();
        if missing.len() * 2 < identity.voters.len() {
            return Ok(());
        }
        let clients: Vec<_> = missing.iter().map(|id| RaftClient::new(&identity.voters[id])).collect();
        for other in describe(&clients).await {
            if missing.contains(&other.node_id) && other.leader_id.is_some_and(|leader| leader != identity.node_id) {
                sleep(LINGER).await;
                return Err(SeparateCluster::OtherVoter(broker_id(other.node_id)));
            }
        }
        if polls.is_multiple_of(POLLS_PER_WARNING) {
            tracing::warn!(
                ?missing,
                "this node has run alone and serves once a majority of controller.quorum.voters has joined it; \
                 start the missing voters with empty directories"
            );
        }
        polls += 1;
        sleep(POLL_INTERVAL).await;
    }
}
