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
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_metadata::Endpoint;
use vltava_peer::raft::{RaftClient, SnapshotHeader};

use crate::active_controller::LeaderContact;
use crate::encoding::encode_snapshot_meta;
use crate::identity::Identity;
use crate::pre_vote::{Candidacy, PreVoteLock};
use crate::types::{LogId, Member, Snapshot, TypeConfig, Vote};
use crate::{wire, witness};

/// A follower responds to an append after its flush, which may take longer than a heartbeat interval.
const MIN_APPEND_DEADLINE: Duration = Duration::from_millis(1000);

/// The lowest throughput that is worth waiting for. A message's timeout grows by its transfer time at this rate.
const MIN_BYTES_PER_MS: u64 = 64;

/// How long a candidacy waits for this node's own membership to be published.
const MEMBERSHIP_WAIT: Duration = Duration::from_millis(50);

/// Creates this node's connections to its peers.
pub(crate) struct Network {
    pub identity: Arc<Identity>,
    pub pre_vote_lock: Arc<Mutex<PreVoteLock>>,
    pub leader_contact: Arc<LeaderContact>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, member: &Member) -> PeerConnection {
        PeerConnection {
            identity: self.identity.clone(),
            pre_vote_lock: self.pre_vote_lock.clone(),
            leader_contact: self.leader_contact.clone(),
            target,
            member: member.clone(),
        }
    }
}

/// Raft's connection to one node. It addresses the directory that the membership recorded when it was created.
pub(crate) struct PeerConnection {
    identity: Arc<Identity>,
    pre_vote_lock: Arc<Mutex<PreVoteLock>>,
    leader_contact: Arc<LeaderContact>,
    target: u64,
    member: Member,
}

impl PeerConnection {
    fn endpoint(&self) -> Endpoint {
        self.identity.endpoint_of(self.target).unwrap_or_else(|| self.member.endpoint.clone())
    }

    fn client(&self) -> RaftClient {
        self.identity.peers.client(self.target, &self.endpoint())
    }

    fn envelope(&self) -> vltava_peer::raft::Envelope {
        self.identity.envelope(self.target, self.member.directory_id)
    }

    /// Withdraws the grant of a voter that has lost committed entries ([`crate::witness`]).
    fn check_voter(&self, mut response: VoteResponse<TypeConfig>, own_last: Option<LogId>) -> VoteResponse<TypeConfig> {
        response.vote_granted &= witness::counts(&self.identity, self.target, response.last_log_id, own_last);
        response
    }

    /// Enforces the second rule of [`crate::identity`]: only a recorded voter asks for votes.
    async fn check_candidate(&self) -> Result<(), RPCError<TypeConfig>> {
        if self.identity.wait_until_electable(MEMBERSHIP_WAIT).await {
            return Ok(());
        }
        Err(RPCError::Unreachable(Unreachable::from_string("this directory is not recorded as a voter")))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::append_to_wire(self.envelope(), &request);
        let bytes = request.entries.iter().map(|entry| entry.payload.len() as u64).sum();
        let deadline = option.hard_ttl().max(MIN_APPEND_DEADLINE) + transfer_time(bytes);
        let response = self.client().append_entries(request, deadline).await.map_err(unreachable)?;
        wire::appended_from_wire(response).map_err(unreachable)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_candidate().await?;
        let own_last = request.last_log_id;
        let request = wire::vote_request_to_wire(self.envelope(), &request);
        let response = self.client().vote(request, option.hard_ttl()).await.map_err(unreachable)?;
        self.leader_contact.record_silence(response.leader_id, Duration::from_millis(response.leader_silence_ms));
        Ok(self.check_voter(wire::voted_from_wire(response).map_err(unreachable)?, own_last))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_candidate().await?;
        if !self.pre_vote_lock.lock().try_grant(Candidacy::of(&request), Instant::now()) {
            return Err(unreachable("this node has granted its pre-vote to another candidate"));
        }
        let own_last = request.last_log_id;
        let request = wire::vote_request_to_wire(self.envelope(), &request);
        let response = self.client().pre_vote(request, option.hard_ttl()).await.map_err(unreachable)?;
        Ok(self.check_voter(wire::voted_from_wire(response).map_err(unreachable)?, own_last))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let header = SnapshotHeader {
            envelope: Some(self.envelope()),
            vote: Some(wire::vote_to_wire(&vote)),
            meta: encode_snapshot_meta(&snapshot.meta),
            length: snapshot.snapshot.len() as u64,
        };
        let deadline = option.hard_ttl() + transfer_time(header.length);
        // A snapshot uses its own connection, so that heartbeats do not wait behind it.
        let client = RaftClient::new(&self.endpoint());
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = client.install_snapshot(header, snapshot.snapshot, deadline) => {
                let response = response.map_err(unreachable).map_err(StreamingError::from)?;
                let vote = wire::vote_from_wire(response.vote).map_err(unreachable).map_err(StreamingError::from)?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::transfer_to_wire(self.envelope(), &request);
        let response = self.client().transfer_leader(request, option.hard_ttl()).await.map_err(unreachable)?;
        if response.accepted {
            Ok(Ok(()))
        } else {
            Err(RPCError::Unreachable(Unreachable::from_string("the node declined the leadership transfer")))
        }
    }
}

const fn transfer_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes / MIN_BYTES_PER_MS)
}

fn unreachable(error: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}
