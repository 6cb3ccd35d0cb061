//! Detects that the quorum was recovered on more than one node.
//!
//! Neither result succeeds the other, and neither has the other's nodes as members. The node that starts later stops
//! before it serves. If both already serve when they meet, a sole voter stops sooner than a larger quorum.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use vltava_metadata::ClusterImage;

use super::successor::{ask, has_recovery_between, is_other_formation, own_term};
use crate::SeparateCluster;
use crate::membership::identity::Identity;
use crate::raft::types::broker_id;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// After how many consecutive conflicts a running node stops.
const SOLE_VOTER_CONFLICTS: u32 = 3;
const MEMBER_CONFLICTS: u32 = 10;

/// Returns only after a lasting conflict, which stops Raft.
pub(crate) async fn run(
    identity: Arc<Identity>,
    images: watch::Receiver<Arc<ClusterImage>>,
    stop_reason: watch::Sender<Option<String>>,
) {
    let mut conflicts = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        let Err(conflict) = check(&identity, &images).await else {
            conflicts = 0;
            continue;
        };
        conflicts += 1;
        let is_sole_voter = identity.membership().is_some_and(|it| it.voter_ids().eq([identity.node_id]));
        let limit = if is_sole_voter { SOLE_VOTER_CONFLICTS } else { MEMBER_CONFLICTS };
        if conflicts >= limit {
            stop_reason.send_replace(Some(conflict.to_string()));
            return;
        }
    }
}

/// Asks the configured nodes and registered brokers that are not members. Without a recovery it asks nobody.
pub(crate) async fn check(
    identity: &Identity,
    images: &watch::Receiver<Arc<ClusterImage>>,
) -> Result<(), SeparateCluster> {
    let Some(term) = own_term(identity).filter(|term| has_recovery_between(0, *term)) else { return Ok(()) };
    let image = images.borrow().clone();
    let mut endpoints = Vec::from_iter(identity.voters.values().chain(identity.other_bootstrap_servers()));
    endpoints.extend(image.brokers.values().map(|broker| &broker.peer));
    if let Some(membership) = identity.membership() {
        endpoints.retain(|endpoint| membership.nodes().all(|(_, member)| member.endpoint != **endpoint));
    }
    let answers = ask(endpoints).await;
    let mut others = answers.iter().map(|answer| &answer.description);
    let duplicate = others.find(|other| is_other_formation(identity, other) && !has_recovery_between(other.term, term));
    duplicate.map_or(Ok(()), |other| Err(SeparateCluster::RecoveredTwice(broker_id(other.node_id))))
}
