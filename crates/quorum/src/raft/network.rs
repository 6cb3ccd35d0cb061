//! Sends Raft's requests to other nodes.
//!
//! Every transport failure maps to `Unreachable`, which makes Raft back off. `stream_append` keeps OpenRaft's
//! sequential default. That waits for its first request before it sends anything, so a refused connection cannot cause
//! a busy loop.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;
use vltava_metadata::Endpoint;
use vltava_peer::CallError;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_peer::raft::{self, RaftClient, SnapshotHeader};
use vltava_types::mutation;

use super::election_delay::ElectionDelay;
use super::encoding::encode_snapshot_meta;
use super::peers::address;
use super::pre_vote::{Candidacy, PreVoteLock};
use super::types::{LogId, Member, Snapshot, TypeConfig, Vote};
use super::wire;
use crate::controller::active_controller::LeaderContact;
use crate::membership::identity::Identity;
use crate::membership::{has_responded, voter_logs};
use crate::store::log_store::MAX_REQUEST_BYTES;
use crate::store::state_machine::SnapshotData;

/// The response to an append or a vote waits for several syncs. Keep-alives detect a dead connection much sooner.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// A longer append uses a connection of its own, so that heartbeats and pings do not wait behind it.
const MAX_SHARED_BYTES: u64 = 64 * 1024;

/// Keep-alives end a transfer that has stalled. The largest snapshot meets this deadline at 0.1 Mbit/s.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a candidacy waits for this node's own membership to be published.
const MEMBERSHIP_WAIT: Duration = Duration::from_millis(50);

/// Creates this node's connections to its peers.
pub(crate) struct Network {
    pub identity: Arc<Identity>,
    pub pre_vote_lock: Arc<Mutex<PreVoteLock>>,
    pub election_delay: Arc<Mutex<ElectionDelay>>,
    pub leader_contact: Arc<LeaderContact>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, member: &Member) -> PeerConnection {
        PeerConnection {
            identity: self.identity.clone(),
            pre_vote_lock: self.pre_vote_lock.clone(),
            leader_contact: self.leader_contact.clone(),
            election_delay: self.election_delay.clone(),
            target,
            member: member.clone(),
            transfer_client: None,
            encoded_snapshot: None,
        }
    }
}

/// Raft's connection to one node. It addresses the directory that the membership recorded when it was created.
pub(crate) struct PeerConnection {
    identity: Arc<Identity>,
    pre_vote_lock: Arc<Mutex<PreVoteLock>>,
    leader_contact: Arc<LeaderContact>,
    election_delay: Arc<Mutex<ElectionDelay>>,
    target: u64,
    member: Member,
    /// Kept while large appends follow each other.
    transfer_client: Option<RaftClient>,
    /// Kept while attempts to send it fail.
    encoded_snapshot: Option<(Option<LogId>, Bytes)>,
}

impl PeerConnection {
    fn endpoint(&self) -> Endpoint {
        self.identity.endpoint_of(self.target).unwrap_or_else(|| self.member.endpoint.clone())
    }

    fn client(&self) -> RaftClient {
        self.identity.peers.client(self.target, &self.endpoint())
    }

    fn envelope(&self) -> raft::Envelope {
        self.identity.envelope(self.target, self.member.directory_id)
    }

    /// Whether the node answers heartbeats.
    fn is_running(&self) -> bool {
        self.identity.metrics().is_some_and(|metrics| has_responded(&metrics, self.target, FIRST_CALL_TIMEOUT))
    }

    async fn send_entries(
        &mut self,
        request: raft::AppendEntriesRequest,
    ) -> Result<raft::AppendEntriesResponse, CallError> {
        let bytes: u64 = request.entries.iter().map(|entry| entry.payload.len() as u64).sum();
        if bytes <= MAX_SHARED_BYTES {
            self.transfer_client = None;
            return self.client().append_entries(request, CALL_DEADLINE).await;
        }
        let node = address(self.target, &self.endpoint());
        let connect = || RaftClient::for_transfer(&node, bytes.max(MAX_REQUEST_BYTES as u64));
        let client = self.transfer_client.take().unwrap_or_else(connect);
        let response = client.append_entries(request, TRANSFER_DEADLINE).await;
        self.transfer_client = response.is_ok().then_some(client);
        response
    }

    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<Vote, CallError> {
        let Snapshot { meta, snapshot } = snapshot;
        let records = match self.encoded_snapshot.take() {
            Some((last_log_id, records)) if last_log_id == meta.last_log_id => records,
            _ => snapshot.encode().await,
        };
        let header = SnapshotHeader {
            envelope: Some(self.envelope()),
            vote: Some(wire::vote_to_wire(&vote)),
            meta: encode_snapshot_meta(&meta),
            length: records.len() as u64,
        };
        // A snapshot uses its own connection, so that heartbeats do not wait behind it.
        let client = RaftClient::for_transfer(&address(self.target, &self.endpoint()), header.length);
        let response = client.install_snapshot(header, records.clone(), TRANSFER_DEADLINE).await;
        self.record_transfer("snapshots", response.as_ref().err());
        self.encoded_snapshot = response.is_err().then_some((meta.last_log_id, records));
        wire::vote_from_wire(response?.vote)
    }

    /// Reports transfers that keep failing although the node answers heartbeats.
    fn record_transfer(&self, what: &str, error: Option<&CallError>) {
        let metrics = error.and_then(|_| self.identity.metrics());
        let metrics = metrics.filter(|metrics| has_responded(metrics, self.target, FIRST_CALL_TIMEOUT));
        let mut failures = self.identity.transfer_failures.lock();
        let Some((error, metrics)) = error.zip(metrics) else { return failures.clear(self.target) };
        if failures.on_failure(self.target, metrics.current_term, Instant::now()) {
            warn!(
                name: "every-30-seconds",
                node_id = self.target,
                %error,
                "sending metadata {what} to a running node keeps failing; check its log, its disk and the network"
            );
        }
    }

    /// Withdraws the grant of a voter that has lost committed entries ([`crate::membership::voter_logs`]).
    fn check_voter(&self, mut response: VoteResponse<TypeConfig>, own_last: Option<LogId>) -> VoteResponse<TypeConfig> {
        response.vote_granted &= voter_logs::counts(&self.identity, self.target, response.last_log_id, own_last);
        response
    }

    /// Enforces the second rule of [`crate::membership::identity`]: only a recorded voter asks for votes.
    async fn check_candidate(&self) -> Result<(), RPCError<TypeConfig>> {
        if self.identity.wait_until_electable(MEMBERSHIP_WAIT).await {
            return Ok(());
        }
        Err(RPCError::Unreachable(Unreachable::from_string("this directory is not recorded as a voter")))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let previous = request.prev_log_id;
        let [first, last] = [request.entries.first(), request.entries.last()].map(|it| it.map(|entry| entry.log_id));
        let request = wire::append_to_wire(self.envelope(), &request);
        // An append without entries holds back a purge too. Only a later eviction ends it, because it may be a heartbeat,
        // which a node must answer to get its snapshot.
        let evicted = self.identity.log_store.evicted(previous.map_or(0, |id| id.index + 1), first.is_none());
        let response = tokio::select! {
            biased;
            () = evicted, if !mutation::is_off("log-eviction") => {
                return Err(unreachable("the leader is purging its log beyond the position of this append"));
            }
            response = self.send_entries(request) => response,
        };
        if first.is_some() {
            self.record_transfer("entries", response.as_ref().err());
        }
        wire::appended_from_wire(response.map_err(unreachable)?, previous, last.or(previous)).map_err(unreachable)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_candidate().await?;
        let own_last = request.last_log_id;
        let request = wire::vote_request_to_wire(self.envelope(), &request);
        let response = self.client().vote(request, CALL_DEADLINE).await.map_err(unreachable)?;
        // This voter has followed no leader since its start.
        if response.leader_id.is_none() && self.identity.log_store.state().committed.is_some() {
            self.identity.voter_logs.lock().on_outage();
        }
        self.leader_contact.record_silence(response.leader_id, Duration::from_millis(response.leader_silence_ms));
        Ok(self.check_voter(wire::voted_from_wire(response).map_err(unreachable)?, own_last))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_candidate().await?;
        let vote_write = self.identity.log_store.last_vote_write();
        if self.election_delay.lock().is_too_early(vote_write, Instant::now()) {
            return Err(unreachable("recent delays have stretched the election timeout"));
        }
        if self.election_delay.lock().awaits_successor(Instant::now()) {
            return Err(unreachable("this node has just handed over its leadership"));
        }
        if !self.pre_vote_lock.lock().try_grant(Candidacy::of(&request), Instant::now()) {
            return Err(unreachable("this node has granted its pre-vote to another candidate"));
        }
        let own_last = request.last_log_id;
        let request = wire::vote_request_to_wire(self.envelope(), &request);
        let response = self.client().pre_vote(request, FIRST_CALL_TIMEOUT).await.map_err(unreachable)?;
        Ok(self.check_voter(wire::voted_from_wire(response).map_err(unreachable)?, own_last))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // Raft tries twenty times a second for as long as the node is down, so an attempt must cost nothing then.
        if !self.is_running() {
            self.encoded_snapshot = None;
            self.record_transfer("snapshots", None);
            return Err(unreachable("the node does not answer heartbeats").into());
        }
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            vote = self.send_snapshot(vote, snapshot) => Ok(SnapshotResponse::new(vote.map_err(unreachable)?)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.election_delay.lock().on_handover(Instant::now());
        let request = wire::transfer_to_wire(self.envelope(), &request);
        let response = self.client().transfer_leader(request, FIRST_CALL_TIMEOUT).await.map_err(unreachable)?;
        if response.accepted {
            Ok(Ok(()))
        } else {
            Err(RPCError::Unreachable(Unreachable::from_string("the node declined the leadership transfer")))
        }
    }
}

fn unreachable(error: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}
