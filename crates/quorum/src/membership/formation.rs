//! Forms a new quorum, or joins an existing one.
//!
//! There is no format step, so a node with an empty disk must distinguish a new cluster from the loss of its own disk.
//! A directory is *pristine* if it has never held an entry or a vote. The voter with the lowest id, the *founder*,
//! writes the first membership only after **every** configured voter has reported a pristine directory. If one voter
//! has a log or is unreachable, no quorum forms. Bootstrap servers that include this node count as configured voters.
//!
//! Failures during formation:
//! - The membership records directory ids, and a node votes only if a request names its current one. A voter that is
//!   wiped between its report and the election therefore does not vote.
//! - If the founder crashes after writing the membership and before any vote, it restarts with its log and starts an
//!   election. If it is wiped instead, all directories are pristine again and formation starts over.
//!
//! The leader then replicates to the other first voters. Every other node sends it join requests until a committed
//! membership has the node's current directory id and address. A member that has no leader asks again, because it may
//! have been removed while it was down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info};
use vltava_host::random;
use vltava_metadata::Endpoint;
use vltava_peer::raft::{JoinRequest, RaftClient};
use vltava_types::{DirectoryId, Uuid};

use super::clones;
use super::discovery::{Answer, LocalNode, Step, decide};
use super::history::REMEDY;
use super::identity::Identity;
use super::standalone::is_only_voter;
use crate::controller::active_controller::LeaderContact;
use crate::membership::JoinRefusal;
use crate::raft::peers::{describe, dial};
use crate::raft::types::{Member, RaftMetrics};
use crate::raft::{metrics, wire};
use crate::store::state_machine::Raft;

/// The interval between attempts to form or join.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

/// How often a node that cannot join repeats the reason.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Generous, because a membership change takes several entries and the disk may be slow.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);

/// How often a member checks that it is still a member.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long connections to the configured addresses are kept. They accept any node, so one that was opened by a stale
/// lookup would otherwise stay with the wrong one.
const REDIAL_INTERVAL: Duration = Duration::from_secs(10);

/// A member without leader contact for this long asks to join again. Elections take less time.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Forms or joins the quorum, then keeps this node's entry in the membership up to date. Returns only if another
/// process runs as this node, which stops Raft.
pub(crate) async fn run(
    identity: Arc<Identity>,
    raft: Raft,
    leader_contact: Arc<LeaderContact>,
    stop_reason: watch::Sender<Option<String>>,
) {
    let mut configured = dial_configured(&identity);
    let mut dialed_at = Instant::now();
    let mut reported: Option<(JoinRefusal, Instant)> = None;
    // Nodes that start together find each other within milliseconds.
    let mut interval = ATTEMPT_INTERVAL / 16;
    loop {
        if is_recorded(&identity, &metrics::current(&raft)) {
            sleep(RECHECK_INTERVAL).await;
            if has_leader(&raft, &leader_contact) {
                continue;
            }
        }
        if dialed_at.elapsed() >= REDIAL_INTERVAL {
            (configured, dialed_at) = (dial_configured(&identity), Instant::now());
        }
        let others = describe([configured.clone(), other_voters(&identity, &configured)].concat());
        let (answers, original) = tokio::join!(others, clones::find_original(&identity));
        if original.is_some() {
            stop_reason.send_replace(original);
            return;
        }
        announce_new_address(&identity, &raft, &answers).await;
        let own = LocalNode {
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
            Step::ForeignLeader(leader_id) => Err(JoinRefusal::Conflict(format!(
                "node {leader_id} leads another cluster than the one in this node's log; {REMEDY}"
            ))),
            Step::Wait(reason) => Err(JoinRefusal::Pending(reason)),
        };
        if let Err(refusal) = outcome
            && reported.as_ref().is_none_or(|(last, at)| *last != refusal || at.elapsed() >= REPORT_INTERVAL)
        {
            match &refusal {
                JoinRefusal::Conflict(reason) => {
                    error!(
                        name: "every-30-seconds",
                        "this node cannot join the metadata quorum: {reason}"
                    )
                }
                JoinRefusal::Pending(reason) => {
                    info!(
                        name: "every-30-seconds",
                        reason,
                        "waiting for the metadata quorum"
                    )
                }
            }
            reported = Some((refusal, Instant::now()));
        }
        sleep(interval).await;
        interval = ATTEMPT_INTERVAL.min(2 * interval);
    }
}

fn dial_configured(identity: &Identity) -> Vec<(Endpoint, RaftClient)> {
    let voters = identity.voters.iter().filter(|(id, _)| **id != identity.node_id).map(|(_, endpoint)| endpoint);
    voters.chain(identity.other_bootstrap_servers()).map(dial).collect()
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
    info!(cluster_id, voters = ?voters.keys(), "forming a new metadata quorum");
    raft.initialize(voters).await.map_err(|error| failed(&error))
}

/// A member with a new address also sends join requests to the non-leaders, which may need its vote to elect a leader.
/// They reject the request, but remember the address.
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
    // The envelope names no target, because this node may not know the leader's directory id.
    let request = JoinRequest {
        envelope: Some(identity.envelope(0, DirectoryId::ZERO)),
        host: identity.endpoint.host.clone(),
        port: u32::from(identity.endpoint.port),
        security_protocol: identity.endpoint.security_protocol.clone(),
        committed: log.committed.map(wire::digest_to_wire),
        last: log.last.map(wire::digest_to_wire),
    };
    let explain = |reason| format!("the leader at {}:{} has not added this node: {reason}", leader.host, leader.port);
    match RaftClient::new(leader).join(request, JOIN_DEADLINE).await {
        Ok(response) if response.accepted => Ok(()),
        Ok(response) if response.is_history_conflict => Err(JoinRefusal::Conflict(explain(response.message))),
        Ok(response) => Err(JoinRefusal::Pending(explain(response.message))),
        Err(error) => Err(JoinRefusal::Pending(explain(error.to_string()))),
    }
}

/// Whether the committed membership has this node's directory id and address. An uncommitted one is not enough: the
/// leader replicates to new members before the commit, and its successor may not know them.
fn is_recorded(identity: &Identity, metrics: &RaftMetrics) -> bool {
    metrics
        .committed_membership_config
        .get_node(&identity.node_id)
        .is_some_and(|member| member.directory_id == identity.directory_id && identity.is_own_address(&member.endpoint))
}

/// Whether this node is the leader, or a leader has contacted this process within [`MAX_SILENCE`].
fn has_leader(raft: &Raft, leader_contact: &LeaderContact) -> bool {
    let (leader_id, silence) = leader_contact.silence();
    leads(raft) || (leader_id.is_some() && silence < MAX_SILENCE)
}

fn leads(raft: &Raft) -> bool {
    metrics::role_state(raft).state == ServerState::Leader
}

/// The voters in this node's log at addresses that its settings do not name. All configured voters may have been
/// replaced.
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
    use crate::raft::types::{Entry, Membership, Payload, TypeConfig, Vote, log_id};
    use crate::testing::start_raft;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

    fn directory(id: u64) -> DirectoryId {
        DirectoryId(Uuid([u8::try_from(id).expect("a small id"); 16]))
    }

    /// The leader may be deposed before any other node has stored the new membership.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_is_a_member_only_once_its_membership_is_committed() {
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

        raft.append_entries(request(None, vec![entry], None)).await.expect("raft runs").expect("stored");
        let is_known = |metrics: &RaftMetrics| metrics.membership_config.get_node(&1).is_some();
        let metrics = raft.wait(TIMEOUT).metrics(is_known, "stored").await.expect("the node uses the new membership");
        assert!(!is_recorded(&identity, &metrics));

        raft.append_entries(request(Some(stored), vec![], Some(stored))).await.expect("raft runs").expect("committed");
        let is_member = |metrics: &RaftMetrics| is_recorded(&identity, metrics);
        raft.wait(TIMEOUT).metrics(is_member, "committed").await.expect("the node is a member");
        raft.shutdown().await.expect("raft shuts down");
    }
}
