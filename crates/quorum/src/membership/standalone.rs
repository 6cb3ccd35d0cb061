//! Start-up checks for a node that has run as a quorum of one, and is now configured with other voters.
//!
//! Raft follows the membership in its log, not the configuration. Empty nodes can join such a node, which is how one
//! broker grows into a cluster. Two nodes that each ran alone have unrelated logs, and would stay two clusters.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;
use vltava_metadata::ClusterImage;
use vltava_types::BrokerId;

use super::history;
use super::identity::{Identity, is_recorded_voter};
use crate::membership::leads_with_current_image;
use crate::raft::metrics;
use crate::raft::peers::{describe, dial};
use crate::raft::types::broker_id;
use crate::recovery::{duplicate, successor};
use crate::store::state_machine::Raft;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often a sole voter checks whether it has applied its log.
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(10);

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
        "this node has run alone and holds a separate cluster, but its settings name a quorum of other nodes; \
         clusters cannot be merged. To join that quorum, start this node with empty log.dirs and metadata.log.dir. To \
         keep its data, give it the controller role and list only this node in controller.quorum.voters"
    )]
    NotAVoter,
    #[error(
        "this node has run alone, and node {0} belongs to a separate cluster; \
         clusters cannot be merged. Keep the data of one cluster, and start the nodes of the other with empty log.dirs \
         and metadata.log.dir"
    )]
    OtherBootstrapServer(BrokerId),
    #[error(
        "the metadata quorum was recovered without this node, and node {0} belongs to the new one. Run `vltava quorum \
         rejoin` with this node's settings, and start it again; it keeps its partitions"
    )]
    Recovered(BrokerId),
    #[error(
        "the metadata quorum was recovered twice, and node {0} belongs to the other result. Keep the one that clients \
         have used, or else either. Run `vltava quorum rejoin` on the nodes of the other, and start all nodes again"
    )]
    RecoveredTwice(BrokerId),
}

/// If this node is the only voter in its log, waits until a majority of the configured voters follows it.
pub(crate) async fn confirm_voters(
    identity: &Identity,
    raft: &Raft,
    images: &watch::Receiver<Arc<ClusterImage>>,
) -> Result<(), SeparateCluster> {
    successor::check_known_nodes(identity, raft).await?;
    duplicate::check(identity, images).await?;
    if identity.voters.keys().eq([&identity.node_id]) {
        return Ok(());
    }
    if identity.is_bootstrap_server() && is_only_voter(identity, raft).await {
        return check_bootstrap_servers(identity).await;
    }
    // The other voters may have been removed on purpose. A sole voter elects itself, and has then applied that record.
    loop {
        if !is_only_voter(identity, raft).await {
            return Ok(());
        }
        let image = images.borrow().clone();
        if !image.voters.is_empty() {
            return Ok(());
        }
        if leads_with_current_image(&metrics::current(raft), &image) {
            break;
        }
        sleep(REPLAY_POLL_INTERVAL).await;
    }
    if !identity.voters.contains_key(&identity.node_id) {
        return Err(SeparateCluster::NotAVoter);
    }
    let others = identity.voters.iter().filter(|(id, _)| **id != identity.node_id);
    let others: Vec<_> = others.map(|(_, endpoint)| endpoint).collect();
    let mut polls = 0u32;
    loop {
        let clients: Vec<_> = others.iter().copied().map(dial).collect();
        let with_leader = describe(clients)
            .await
            .into_iter()
            .map(|answer| answer.description)
            .filter(|other| other.leader_id.is_some() && !successor::succeeds(identity, other));
        let (followers, separate): (Vec<_>, Vec<_>) =
            with_leader.partition(|other| other.leader_id == Some(identity.node_id));
        // Once a follower has been promoted, another leader may be this cluster's own.
        if (followers.len() + 1) * 2 > identity.voters.len() || !is_only_voter(identity, raft).await {
            return Ok(());
        }
        if let Some(other) = separate.iter().find(|other| identity.voters.contains_key(&other.node_id)) {
            sleep(LINGER).await;
            return Err(SeparateCluster::OtherVoter(broker_id(other.node_id)));
        }
        if polls.is_multiple_of(POLLS_PER_WARNING) {
            warn!(
                "this node has run alone and serves once a majority of controller.quorum.voters has joined it; \
                 start the other voters with empty directories"
            );
        }
        polls += 1;
        sleep(POLL_INTERVAL).await;
    }
}

/// The other bootstrap servers of a sole voter join it as learners, so it need not wait for them.
async fn check_bootstrap_servers(identity: &Identity) -> Result<(), SeparateCluster> {
    let others: Vec<_> = identity.other_bootstrap_servers().map(dial).collect();
    for other in describe(others).await.into_iter().map(|answer| answer.description) {
        let is_separate = history::id_from_wire(&other.formation_id) != identity.formation_id()
            || other.cluster_id != identity.cluster_id();
        if other.leader_id == Some(other.node_id) && is_separate && !successor::succeeds(identity, &other) {
            return Err(SeparateCluster::OtherBootstrapServer(broker_id(other.node_id)));
        }
    }
    Ok(())
}

/// Whether this node's log records it as the only voter. Asks Raft itself, whose metrics are empty just after a start.
pub(crate) async fn is_only_voter(identity: &Identity, raft: &Raft) -> bool {
    let membership = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective())).await;
    membership.is_ok_and(|membership| {
        membership.voter_ids().count() == 1 && is_recorded_voter(&membership, identity.node_id, identity.directory_id)
    })
}
