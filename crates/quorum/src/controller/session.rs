//! This node's long-lived stream to the active controller, which carries its broker's heartbeats.
//!
//! The stream also lets a follower detect at once that the leader's process has died. If the stream is reset and a
//! probe confirms the death, the follower does not wait for an election timeout. The remaining voter with the lowest id
//! starts an election immediately. The others ask for pre-votes at staggered times if there is still no leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use vltava_metadata::Endpoint;
use vltava_peer::CallError;
use vltava_peer::controller::{ControllerReply, Session};
use vltava_types::IncarnationId;

use super::probe::{incarnation_of, is_dead};
use crate::membership::identity::Identity;
use crate::raft::metrics;
use crate::raft::role_state::RoleState;
use crate::raft::types::Vote;
use crate::store::state_machine::Raft;

/// The maximum number of heartbeats that wait to be sent.
pub(crate) const MAX_QUEUED_HEARTBEATS: usize = 16;

const OPEN_DEADLINE: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often a session checks that it uses the leader's current address.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How long a lost leader is probed. After that, the election timeout is about to expire anyway.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The delay between the elections of successive voters, on top of a round trip. It is longer than an uncontested election takes.
const STAGGER: Duration = Duration::from_millis(75);

/// An encoded request and its reply channel.
pub(crate) struct SessionCall {
    pub request: Bytes,
    pub reply: oneshot::Sender<Result<ControllerReply, CallError>>,
}

/// Keeps a session open to the current leader, unless this node is the leader. Never returns.
pub(crate) async fn run(
    identity: Arc<Identity>,
    raft: Raft,
    mut role_state: watch::Receiver<RoleState>,
    mut calls: mpsc::Receiver<SessionCall>,
) {
    let mut found_dead = None;
    loop {
        let leader = other_leader(&identity, &raft);
        let Some((leader_id, vote, endpoint)) = leader else {
            tokio::select! {
                biased;
                changed = role_state.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                call = calls.recv() => match call {
                    Some(call) => refuse(call, "the quorum has no leader to open a session with"),
                    None => return,
                },
            }
            continue;
        };
        let end = tokio::select! {
            biased;
            () = leader_changes(&raft, role_state.clone(), leader_id) => SessionEnd::LeaderChanged,
            () = leader_moves(&identity, leader_id, &endpoint) => SessionEnd::LeaderChanged,
            end = run_session(&identity, &mut calls, leader_id, &endpoint) => end,
        };
        let ended_at = Instant::now();
        if let SessionEnd::Lost(incarnation_id) = end
            && found_dead != Some(vote)
            && (incarnation_id.is_some() || is_recorded_address(&identity, leader_id, &endpoint))
            && is_dead(&identity.peers, &endpoint, leader_id, incarnation_id, PROBE_TIMEOUT).await
        {
            found_dead = Some(vote);
            // The probe took about one round trip.
            start_election(&identity, &raft, leader_id, vote, ended_at.elapsed()).await;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// How a session ended.
enum SessionEnd {
    /// There is another leader or none, or the leader was found at another address.
    LeaderChanged,
    /// The stream broke or could not be opened. Has the leader's incarnation id, if known.
    Lost(Option<IncarnationId>),
}

/// Waits until this node no longer considers `leader_id` the leader.
async fn leader_changes(raft: &Raft, mut role_state: watch::Receiver<RoleState>, leader_id: u64) {
    while metrics::role_state(raft).leader == Some(leader_id) {
        if role_state.changed().await.is_err() {
            return;
        }
    }
}

async fn leader_moves(identity: &Identity, leader_id: u64, endpoint: &Endpoint) {
    while identity.endpoint_of(leader_id).is_none_or(|current| current == *endpoint) {
        sleep(ADDRESS_INTERVAL).await;
    }
}

/// Whether the membership records this address for the leader. At an address from stale settings, where the leader has
/// never responded, a refused connection proves nothing.
fn is_recorded_address(identity: &Identity, leader_id: u64, endpoint: &Endpoint) -> bool {
    identity
        .membership()
        .is_some_and(|membership| membership.get_node(&leader_id).is_some_and(|leader| leader.endpoint == *endpoint))
}

/// Runs a session until it is lost. It uses only the existing connection, because heartbeats wait for it to open.
async fn run_session(
    identity: &Identity,
    calls: &mut mpsc::Receiver<SessionCall>,
    leader_id: u64,
    endpoint: &Endpoint,
) -> SessionEnd {
    let client = identity.peers.client(leader_id, endpoint);
    let (requests, outgoing) = mpsc::channel(MAX_QUEUED_HEARTBEATS + 1);
    requests.try_send((0, identity.controller_call(Bytes::new()))).expect("the queue is new and empty");
    let controller = client.controller();
    let opening = controller.session(outgoing, OPEN_DEADLINE);
    let (opened, incarnation_id) = tokio::join!(opening, incarnation_of(&client, OPEN_DEADLINE));
    let mut session: Session = match opened {
        // A node of an earlier release opens a session that is meant for another.
        Ok(_) if client.is_misdirected() => return SessionEnd::Lost(None),
        Ok(session) => session,
        Err(error) => {
            debug!(leader_id, %error, "no session with the leader");
            return SessionEnd::Lost(incarnation_id);
        }
    };
    let mut sequence = 0u64;
    let mut waiting: BTreeMap<u64, oneshot::Sender<Result<ControllerReply, CallError>>> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            answer = session.next() => match answer {
                Some(Ok((sequence, reply))) => {
                    if let Some(destination) = waiting.remove(&sequence) {
                        // An error means that the caller is no longer waiting.
                        let _ = destination.send(Ok(reply));
                    }
                }
                Some(Err(error)) => {
                    info!(leader_id, %error, "the session with the leader was reset");
                    return SessionEnd::Lost(incarnation_id);
                }
                None => return SessionEnd::Lost(incarnation_id),
            },
            call = calls.recv() => {
                let Some(SessionCall { request, reply }) = call else { return SessionEnd::LeaderChanged };
                waiting.retain(|_, destination| !destination.is_closed());
                if waiting.len() >= MAX_QUEUED_HEARTBEATS {
                    let _ = reply.send(Err(CallError::Unreachable("the leader does not answer".to_owned())));
                    continue;
                }
                sequence += 1;
                if requests.try_send((sequence, identity.controller_call(request))).is_ok() {
                    waiting.insert(sequence, reply);
                }
            }
        }
    }
}

/// Starts an election after the leader's process has died. It cannot renew its lease, so there is no need to wait for
/// that.
async fn start_election(identity: &Identity, raft: &Raft, dead_leader: u64, vote: Vote, round_trip: Duration) {
    if !identity.may_start_election() {
        return;
    }
    let rank = identity.membership().map_or(0, |membership| {
        membership.voter_ids().filter(|voter| *voter != dead_leader && *voter < identity.node_id).count()
    });
    let rank = u32::try_from(rank).expect("voters are few");
    info!(dead_leader, "the leader's process is dead; starting an election");
    // A transfer to another node only ends the lease. An error means that Raft has stopped.
    let candidate = if rank == 0 { identity.node_id } else { dead_leader };
    let _ = raft.handle_transfer_leader(TransferLeaderRequest::new(vote, candidate, None)).await;
    sleep((STAGGER + round_trip) * rank).await;
    if rank > 0 && metrics::role_state(raft).vote == vote {
        // The first voter may still be writing its vote to a slow disk. A pre-vote cannot split that election.
        let _ = raft.trigger().elect(true).await;
    }
}

/// The leader's id, vote and address, unless this node is the leader.
fn other_leader(identity: &Identity, raft: &Raft) -> Option<(u64, Vote, Endpoint)> {
    let RoleState { leader, vote, .. } = metrics::role_state(raft);
    let leader_id = leader?;
    if leader_id == identity.node_id {
        return None;
    }
    Some((leader_id, vote, identity.endpoint_of(leader_id)?))
}

fn refuse(call: SessionCall, reason: &str) {
    // An error means that the caller is no longer waiting.
    let _ = call.reply.send(Err(CallError::Unreachable(reason.to_owned())));
}
