//! How a quorum comes into being, and how nodes come into it.
//!
//! There is no format step, so the first start must tell a new cluster from a node that lost its disk. The rule: the
//! voter with the lowest id writes the first membership, once, if **every** configured voter has answered that its
//! directory is pristine: no entry, no vote, ever. One voter that remembers something, or cannot be asked, and nothing
//! is formed. Directory ids are part of that membership, and a node votes only when asked under its present directory id;
//! so a voter that is wiped between answering and voting does not vote. Bootstrap servers that include this node count as
//! configured voters.
//!
//! If the founder dies after writing the membership and before anybody voted, it finds its own log on restart and stands
//! for election. If it is wiped then, all directories are pristine again.
//!
//! Everybody else waits to be found: voters of a formed quorum are written to by its leader, all others ask it to be
//! taken in, and go on asking until it is committed that they are members as they are. Whoever hears of no leader asks
//! again: it may have been removed while it was away.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use tokio::time::{Instant, sleep};
use vltava_host::random;
use vltava_metadata::Endpoint;
use vltava_peer::raft::{JoinRequest, RaftClient};
use vltava_types::{DirectoryId, Uuid};

use crate::active_controller::LeaderContact;
use crate::discovery::{Answer, Own, Step, decide};
use crate::history::REMEDY;
use crate::identity::Identity;
use crate::membership::JoinRefusal;
use crate::metrics;
use crate::peers::{describe, dial};
use crate::standalone::is_only_voter;
use crate::types::{Member, Raft, RaftMetrics};
use crate::wire;

/// How often other voters are asked.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

/// How often a node that cannot join repeats the reason.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Changing the membership takes several entries, and a slow disk.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);

/// How often a member makes sure that it is one.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A member that hears of no leader for so long asks whether it still is one. Elections take less.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Forms the quorum or joins it, then keeps this node recorded as it is. Never ends.
pub(crate) async fn run(identity: Arc<Identity>, raft: Raft, leader_contact: Arc<LeaderContact>) {
    let configured = identity.voters.iter().filter(|(id, _)| **id != identity.node_id).map(|(_, endpoint)| endpoint);
    let configured: Vec<_> = configured.chain(identity.other_bootstrap_servers()).map(dial).collect();
    let mut reported: Option<(JoinRefusal, Instant)> = None;
    loop {
        if is_recorded(&identity, &metrics::current(&raft)) {
            sleep(RECHECK_INTERVAL).await;
            if is_led(&raft, &leader_contact) {
                continue;
            }
        }
        let answers = describe([configured.clone(), other_voters(&identity, &configured)].concat()).await;
        announce_new_address(&identity, &raft, &answers).await;
        let own = Own {
            node_id: identity.node_id,
            directory_id: identity.directory_id,
            is_pristine: identity.log_store.is_pristine(),
            formation_id: identity.formation_id(),
            endpoint: &identity.endpoint,
            voters: &identity.voters,
            bootstrap_servers: &identity.bootstrap_servers,
        };
        let outcome = match decide(&own, &answers) {
            // A leader records its own new address. For a sole voter, any other leader belongs to a separate cluster.
            _ if leads(&raft) || is_only_voter(&identity, &raft).await => Ok(()),
            Step::Form { voters, with_id } => {
                form(&identity, &raft, voters, with_id).await.map_err(JoinRefusal::Pending)
            }
            Step::Join(leader) => join(&identity, &leader).await,
            Step::ForeignLeader(leader_id) => Err(JoinRefusal::HistoryConflict(format!(
                "node {leader_id} leads another cluster than the one in this node's log; {REMEDY}"
            ))),
            Step::Wait(reason) => Err(JoinRefusal::Pending(reason)),
        };
        if let Err(refusal) = outcome
            && reported.as_ref().is_none_or(|(last, at)| *last != refusal || at.elapsed() >= REPORT_INTERVAL)
        {
            match &refusal {
                JoinRefusal::HistoryConflict(reason) => {
                    tracing::error!("this node cannot join the metadata quorum: {reason}")
                }
                JoinRefusal::Pending(reason) => tracing::info!(reason, "waiting for the metadata quorum"),
            }
            reported = Some((refusal, Instant::now()));
        }
        sleep(ATTEMPT_INTERVAL).await;
    }
}

async fn form(identity: &Identity, raft: &Raft, voters: BTreeMap<u64, Member>, with_id: bool) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("the metadata quorum cannot be formed: {error}");
    let drawn = Uuid::from_random(random::bytes());
    let cluster_id = Some(identity.cluster_id()).filter(|id| !id.is_empty()).unwrap_or_else(|| drawn.to_string());
    let formation_id = with_id.then(|| Uuid::from_random(random::bytes()));
    identity.log_store.bind(&cluster_id, formation_id).await.map_err(|error| failed(&error))?;
    if identity.formation_id() != formation_id {
        return Err(failed(&"another founder has reached this node first"));
    }
    tracing::info!(cluster_id, voters = ?voters.keys(), "forming a new metadata quorum");
    raft.initialize(voters).await.map_err(|error| failed(&error))
}

/// A member that has moved tells the nodes that do not lead, too: they may need its vote to elect a leader. They refuse the
/// request, and remember the address.
async fn announce_new_address(identity: &Identity, raft: &Raft, answers: &[Answer]) {
    let is_recorded = is_recorded(identity, &metrics::current(raft));
    if !is_recorded && identity.is_member(identity.node_id, identity.directory_id) {
        let others = answers.iter().filter(|answer| answer.description.leader_id != Some(answer.description.node_id));
        let requests: Vec<_> = others.map(|other| join(identity, &other.endpoint)).collect();
        join_all(requests).await;
    }
}

async fn join(identity: &Identity, leader: &Endpoint) -> Result<(), JoinRefusal> {
    let log = identity.log_store.summary();
    // Addressed to nobody in particular: this node may not know the leader's directory.
    let request = JoinRequest {
        envelope: Some(identity.envelope(0, DirectoryId::ZERO)),
        host: identity.endpoint.host.clone(),
        port: u32::from(identity.endpoint.port),
        security_protocol: identity.endpoint.security_protocol.clone(),
        committed: log.committed.map(wire::digest_to_wire),
        last: log.last.map(wire::digest_to_wire),
    };
    let explain =
        |reason| format!("the leader at {}:{} does not take this node in: {reason}", leader.host, leader.port);
    match RaftClient::new(leader).join(request, JOIN_DEADLINE).await {
        Ok(response) if response.accepted => Ok(()),
        Ok(response) if response.is_history_conflict => Err(JoinRefusal::HistoryConflict(explain(response.message))),
        Ok(response) => Err(JoinRefusal::Pending(explain(response.message))),
        Err(error) => Err(JoinRefusal::Pending(explain(error.to_string()))),
    }
}

/// Whether it is committed that this node is a member, as it is. A leader writes to new members before that, and may be
/// deposed: the next one has never heard of them.
fn is_recorded(identity: &Identity, metrics: &RaftMetrics) -> bool {
    metrics
        .committed_membership_config
        .get_node(&identity.node_id)
        .is_some_and(|member| member.directory_id == identity.directory_id && identity.is_own_address(&member.endpoint))
}

/// Whether this node leads, or a leader has reached it since it started, and lately.
fn is_led(raft: &Raft, leader_contact: &LeaderContact) -> bool {
    let (leader_id, silence) = leader_contact.silence();
    leads(raft) || (leader_id.is_some() && silence < MAX_SILENCE)
}

fn leads(raft: &Raft) -> bool {
    metrics::standing(raft).state == ServerState::Leader
}

/// The voters in this node's log, at addresses that its settings do not name. All the configured ones may have been replaced.
fn other_voters(identity: &Identity, configured: &[(Endpoint, RaftClient)]) -> Vec<(Endpoint, RaftClient)> {
    let Some(membership) = identity.membership() else { return vec![] };
    let client = |id| {
        let endpoint = identity.endpoint_of(id).filter(|found| configured.iter().all(|(known, _)| known != found))?;
        let client = identity.peers.client(id, &endpoint);
        Some((endpoint, client))
    };
    membership.voter_ids().filter(|id| *id != identity.node_id).filter_map(client).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::raft::AppendEntriesRequest;

    use super::*;
    use crate::testing::start_raft;
    use crate::types::{Entry, Membership, Payload, TypeConfig, Vote, log_id};

    const PATIENCE: Option<Duration> = Some(Duration::from_secs(20));

    fn directory(id: u64) -> DirectoryId {
        DirectoryId(Uuid([u8::try_from(id).expect("a small id"); 16]))
    }

    /// The leader that writes to it may be deposed before anybody else has heard of this node.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_is_taken_in_once_that_is_committed() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let (identity, raft, ..) = start_raft(temporary.path(), openraft::Config::default()).await;
        let leader = Member { directory_id: directory(7), endpoint: identity.endpoint.clone() };
        let members = BTreeMap::from([(1, identity.member()), (7, leader)]);
        let membership = Membership::new(vec![BTreeSet::from([7])], members).expect("the voter is a member");
        let entry = Entry { log_id: log_id(1, 0), payload: Payload::Membership(membership) };
        let stored = entry.log_id;
        let request = |prev_log_id, entries, leader_commit| -> AppendEntriesRequest<TypeConfig> {
            let vote = Vote::new_committed(1, 7);
            AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }
        };

        raft.append_entries(request(None, vec![entry], None)).await.expect("stored");
        let is_known = |metrics: &RaftMetrics| metrics.membership_config.get_node(&1).is_some();
        let metrics = raft.wait(PATIENCE).metrics(is_known, "stored").await.expect("the node follows it");
        assert!(!is_recorded(&identity, &metrics));

        raft.append_entries(request(Some(stored), vec![], Some(stored))).await.expect("committed");
        let is_member = |metrics: &RaftMetrics| is_recorded(&identity, metrics);
        raft.wait(PATIENCE).metrics(is_member, "committed").await.expect("the node is a member");
        raft.shutdown().await.expect("it stops");
    }
}
