//! Keeps the old quorum and the recovered one from running side by side.
//!
//! Their formation ids keep the logs apart, but a majority of the old voters could still elect a leader and acknowledge
//! records. A node therefore stops when it finds a *successor*: a node of its cluster and of another formation, whose term
//! only a recovery explains. It looks before it serves, and whenever it checks its connections.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_metadata::{Endpoint, recovery};
use vltava_peer::raft::DescribeResponse;
use vltava_types::BrokerId;

use super::SurvivingLog;
use crate::membership::discovery::Answer;
use crate::membership::history::{self, LogSummary};
use crate::membership::identity::Identity;
use crate::raft::peers::{describe, dial};
use crate::raft::types::{broker_id, term_of};
use crate::store::state_machine::Raft;
use crate::{QuorumConfig, SeparateCluster};

/// A running node shows that the quorum must not be recovered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RunningQuorum {
    #[error("node {0} belongs to a quorum that is already recovered; run `vltava quorum rejoin` on this node instead")]
    Recovered(BrokerId),
    #[error(
        "node {0} is running with this cluster's metadata log. If the quorum has a leader, it needs no recovery. \
         Otherwise stop all nodes, and compare their logs with --dry-run"
    )]
    Survivor(BrokerId),
}

/// Fails if a node that the settings or the log name runs with a log of this cluster. Empty nodes may run.
pub async fn check_quorum_is_down(config: &QuorumConfig, log: &SurvivingLog) -> Result<(), RunningQuorum> {
    let surviving = &log.image;
    let recorded = surviving.brokers.values().map(|broker| &broker.peer).chain(&log.members);
    let answers = ask(config.voters.values().chain(&config.bootstrap_servers).chain(recorded)).await;
    let others = answers.iter().map(|answer| &answer.description);
    let with_log = others.filter(|other| other.cluster_id == surviving.cluster_id && other.term > 0);
    match with_log.max_by_key(|other| other.term) {
        Some(other) if has_recovery_between(surviving.term.unsigned_abs(), other.term) => {
            Err(RunningQuorum::Recovered(broker_id(other.node_id)))
        }
        Some(other) => Err(RunningQuorum::Survivor(broker_id(other.node_id))),
        None => Ok(()),
    }
}

/// Whether a node at one of these addresses runs with a log of this cluster that began with a recovery.
pub async fn has_recovered_node(endpoints: &BTreeSet<Endpoint>, cluster_id: &str) -> bool {
    let mut others = ask(endpoints).await.into_iter().map(|answer| answer.description);
    others.any(|other| other.cluster_id == cluster_id && has_recovery_between(0, other.term))
}

/// Fails if a node that the settings or the membership name is a successor.
pub(crate) async fn check_known_nodes(identity: &Identity, raft: &Raft) -> Result<(), SeparateCluster> {
    let membership = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective())).await;
    let members = membership.iter().flat_map(|it| it.nodes()).map(|(id, member)| (id, &member.endpoint));
    let others = members.chain(&identity.voters).filter(|(id, _)| **id != identity.node_id);
    let endpoints = Vec::from_iter(others.map(|(_, endpoint)| endpoint).chain(identity.other_bootstrap_servers()));
    check_answers(identity, &ask(endpoints).await)
}

/// Fails if one of the answers is a successor's.
pub(crate) fn check_answers(identity: &Identity, answers: &[Answer]) -> Result<(), SeparateCluster> {
    let Some(term) = own_term(identity) else { return Ok(()) };
    let mut others = answers.iter().map(|answer| &answer.description);
    let successor = others.find(|other| has_recovery_between(term, other.term) && is_other_formation(identity, other));
    successor.map_or(Ok(()), |other| Err(SeparateCluster::Recovered(broker_id(other.node_id))))
}

/// Whether this node is a successor of the other one, which is therefore about to stop.
pub(crate) fn succeeds(identity: &Identity, other: &DescribeResponse) -> bool {
    is_other_formation(identity, other) && own_term(identity).is_some_and(|term| has_recovery_between(other.term, term))
}

/// Whether a joining node's log is from before a recovery. Nothing else shows that if the old cluster had no formation id.
pub(crate) fn predates_recovery(identity: &Identity, formation_id: &[u8], log: LogSummary) -> bool {
    let terms = log.last.or(log.committed).map(|last| term_of(&last.log_id)).zip(own_term(identity));
    history::id_from_wire(formation_id) != identity.formation_id()
        && terms.is_some_and(|(joining, own)| has_recovery_between(joining, own))
}

pub(super) async fn ask<'a>(endpoints: impl IntoIterator<Item = &'a Endpoint>) -> Vec<Answer> {
    let clients: Vec<_> = BTreeSet::from_iter(endpoints).into_iter().map(dial).collect();
    describe(clients).await
}

pub(super) fn own_term(identity: &Identity) -> Option<u64> {
    identity.log_store.state().vote.map(|vote| vote.leader_id.term)
}

pub(super) fn is_other_formation(identity: &Identity, other: &DescribeResponse) -> bool {
    other.cluster_id == identity.cluster_id() && history::id_from_wire(&other.formation_id) != identity.formation_id()
}

pub(super) fn has_recovery_between(earlier_term: u64, later_term: u64) -> bool {
    let signed = |term| i64::try_from(term).unwrap_or(i64::MAX);
    recovery::count_between(signed(earlier_term), signed(later_term)) > 0
}
