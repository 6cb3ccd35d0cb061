//! Handles the Raft and controller requests of other nodes.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::Fatal;
use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use vltava_host::task;
use vltava_metadata::{Endpoint, codec};
use vltava_peer::CallError;
use vltava_peer::controller::{ControllerCall, ControllerHandler, ControllerReply};
use vltava_peer::raft::{
    AppendEntriesRequest, AppendEntriesResponse, DescribeResponse, DurableCommitResponse, Envelope, JoinRequest,
    JoinResponse, RaftHandler, SnapshotHeader, SnapshotResponse, StatusResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use vltava_types::BrokerId;

use crate::controller::active_controller::{Event, LeaderContact, Request};
use crate::controller::features::FeatureService;
use crate::controller::reachability;
use crate::membership::history::{self, LogSummary};
use crate::membership::identity::{
    Identity, directory_from_wire, directory_to_wire, incarnation_to_wire, membership_index,
};
use crate::membership::{Join, status};
use crate::raft::admission::Admission;
use crate::raft::election_delay::ElectionDelay;
use crate::raft::encoding::decode_snapshot_meta;
use crate::raft::pre_vote::{Candidacy, PreVoteLock};
use crate::raft::types::{Member, Snapshot, SnapshotMeta, TypeConfig, term_of};
use crate::raft::{metrics, wire};
use crate::recovery::successor;
use crate::store::state_machine::{Raft, SnapshotData};

/// The handlers of the control plane.
pub(crate) struct Service {
    pub identity: Arc<Identity>,
    pub admission: Admission,
    pub raft: Raft,
    pub joins: mpsc::Sender<Join>,
    pub requests: mpsc::Sender<Request>,
    pub events: mpsc::Sender<Event>,
    pub leader_contact: Arc<LeaderContact>,
    pub pre_vote_lock: Arc<Mutex<PreVoteLock>>,
    pub election_delay: Arc<Mutex<ElectionDelay>>,
    pub features: Arc<FeatureService>,
}

impl RaftHandler for Service {
    async fn append_entries(&self, mut request: AppendEntriesRequest) -> Result<AppendEntriesResponse, CallError> {
        let envelope = request.envelope.take();
        let envelope = self.admission.check_leader(envelope.as_ref())?;
        let request = wire::append_from_wire(request)?;
        self.admission.admit_entries(envelope, &request).await?;
        let vote = request.vote;
        let response = self.raft.append_entries(request).await.map_err(failed)?;
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.leader_contact.record_contact(envelope.sender_id);
            self.election_delay.lock().on_leader_contact(vote, Instant::now());
            self.identity.voter_logs.lock().on_leader_contact(Instant::now());
        }
        Ok(wire::appended_to_wire(&response))
    }

    async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, CallError> {
        self.admission.admit(request.envelope.as_ref()).await?;
        self.check_candidate(request.envelope.as_ref())?;
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        let response = self.raft.vote(wire::vote_request_from_wire(request, Some(own))?).await.map_err(failed)?;
        let (leader_id, silence) = self.leader_contact.silence();
        let leader_silence_ms = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
        Ok(VoteResponse { leader_id, leader_silence_ms, ..wire::voted_to_wire(&response) })
    }

    async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, CallError> {
        self.identity.check(request.envelope.as_ref())?;
        self.check_candidate(request.envelope.as_ref())?;
        let request = wire::vote_request_from_wire(request, None)?;
        let candidacy = Candidacy::of(&request);
        let mut response = self.raft.pre_vote(request).await.map_err(failed)?;
        let vote_write = self.identity.log_store.last_vote_write();
        response.vote_granted &= !self.election_delay.lock().is_too_early(vote_write, Instant::now());
        response.vote_granted = response.vote_granted && self.pre_vote_lock.lock().try_grant(candidacy, Instant::now());
        Ok(wire::voted_to_wire(&response))
    }

    async fn transfer_leader(&self, request: TransferLeaderRequest) -> Result<TransferLeaderResponse, CallError> {
        self.admission.admit(request.envelope.as_ref()).await?;
        let request = wire::transfer_from_wire(request)?;
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(TransferLeaderResponse { accepted: response.is_ok() })
    }

    fn check_snapshot(&self, header: &SnapshotHeader) -> Result<(), CallError> {
        let envelope = self.admission.check_leader(header.envelope.as_ref())?;
        self.admission.check_snapshot(envelope, wire::vote_from_wire(header.vote)?, &snapshot_meta(header)?)
    }

    async fn install_snapshot(&self, header: SnapshotHeader, snapshot: Bytes) -> Result<SnapshotResponse, CallError> {
        self.admission.admit(header.envelope.as_ref()).await?;
        let meta = snapshot_meta(&header)?;
        let records = snapshot.clone();
        let decoded = task::blocking(move || codec::decode_records(&records).map(drop)).await;
        decoded.map_err(|error| CallError::Refused(error.to_string()))?;
        let snapshot = SnapshotData::Received(snapshot);
        let vote = wire::vote_from_wire(header.vote)?;
        let response = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await.map_err(stopped)?;
        Ok(SnapshotResponse { vote: Some(wire::vote_to_wire(&response.vote)) })
    }

    async fn describe(&self) -> DescribeResponse {
        let metrics = metrics::current(&self.raft);
        let leader = metrics.current_leader.and_then(|leader| self.identity.endpoint_of(leader));
        DescribeResponse {
            node_id: self.identity.node_id,
            directory_id: directory_to_wire(self.identity.directory_id),
            cluster_id: self.identity.cluster_id(),
            pristine: self.identity.log_store.is_pristine(),
            term: metrics.current_term,
            leader_id: metrics.current_leader,
            leader_port: leader.as_ref().map_or(0, |leader| u32::from(leader.port)),
            leader_host: leader.map_or_else(String::new, |leader| leader.host),
            incarnation_id: incarnation_to_wire(self.identity.incarnation_id),
            formation_id: history::id_to_wire(self.identity.formation_id()),
            supports_formation_id: true,
            may_be_first_voter: self.identity.is_bootstrap_server()
                || self.identity.voters.contains_key(&self.identity.node_id),
        }
    }

    fn durable_commit(&self, envelope: &Envelope) -> Result<DurableCommitResponse, CallError> {
        self.identity.check(Some(envelope))?;
        let store = &self.identity.log_store;
        let summary = self.identity.log_store.summary();
        Ok(DurableCommitResponse {
            log_id: store.durable_commit().as_ref().map(wire::log_id_to_wire),
            last: summary.last.or(summary.committed).map(wire::digest_to_wire),
        })
    }

    async fn relay(&self, envelope: Envelope, path: Vec<u64>) -> Result<(), CallError> {
        self.identity.check(Some(&envelope))?;
        if path.len() > reachability::MAX_HOPS {
            return Err(wire::malformed("a relay request with too many hops"));
        }
        reachability::relay(&self.identity, &path).await
    }

    async fn status(&self) -> StatusResponse {
        let metrics = metrics::current(&self.raft);
        let formation_id = history::id_to_wire(self.identity.formation_id());
        StatusResponse { formation_id, ..status::to_wire(&status::current(self.identity.node_id, &metrics)) }
    }

    async fn join(&self, request: JoinRequest) -> Result<JoinResponse, CallError> {
        let envelope = request.envelope.ok_or_else(|| wire::malformed("a join request without an envelope"))?;
        self.identity.check_cluster(&envelope.cluster_id, &envelope.formation_id)?;
        let log = LogSummary {
            committed: wire::digest_from_wire(request.committed)?,
            last: wire::digest_from_wire(request.last)?,
        };
        if successor::predates_recovery(&self.identity, &envelope.formation_id, log) {
            return Err(CallError::Refused("its metadata log is from before the recovery of the quorum".to_owned()));
        }
        let directory_id = directory_from_wire(&envelope.sender_directory_id)
            .filter(|directory_id| !directory_id.is_zero())
            .ok_or_else(|| wire::malformed("a node without a directory"))?;
        wire::check_node_id(envelope.sender_id)?;
        let port = u16::try_from(request.port).map_err(|_| wire::malformed("a port beyond 65535"))?;
        let endpoint = Endpoint { host: request.host, port, security_protocol: request.security_protocol };
        if self.identity.is_member(envelope.sender_id, directory_id) {
            self.identity.peers.announce(envelope.sender_id, endpoint.clone());
        }
        self.features.check_joining(envelope.sender_id, &endpoint).await?;
        let (reply, answer) = oneshot::channel();
        let join = Join { node_id: envelope.sender_id, member: Member { directory_id, endpoint }, log, reply };
        let busy = || CallError::Unreachable("too many nodes are joining".to_owned());
        self.joins.try_send(join).map_err(|_| busy())?;
        answer.await.map_err(|_| busy())
    }
}

impl Service {
    /// Rejects a candidate that this log records with another directory, unless the candidate may have a later
    /// membership. This backs up the candidate's own check that its directory is a voter.
    fn check_candidate(&self, envelope: Option<&Envelope>) -> Result<(), CallError> {
        let (Some(envelope), Some(membership)) = (envelope, self.identity.membership()) else {
            return Ok(());
        };
        let claimed = directory_from_wire(&envelope.sender_directory_id);
        match membership.get_node(&envelope.sender_id) {
            Some(member)
                if Some(member.directory_id) != claimed
                    && envelope.membership_index <= membership_index(&membership) =>
            {
                Err(CallError::Refused(format!("node {} is recorded with another directory", envelope.sender_id)))
            }
            _ => Ok(()),
        }
    }
}

impl ControllerHandler for Service {
    async fn call(&self, call: ControllerCall) -> Result<ControllerReply, CallError> {
        self.identity.check_cluster(&call.cluster_id, &call.formation_id)?;
        let request = codec::decode_request(&call.request).map_err(|error| CallError::Refused(error.to_string()))?;
        let (reply, answer) = oneshot::channel();
        let overloaded = || CallError::Unreachable("too many requests are waiting".to_owned());
        self.requests.try_send(Request { request, reply }).map_err(|_| overloaded())?;
        Ok(match answer.await.ok().flatten() {
            Some(response) => ControllerReply::Response(codec::encode_response(&response).into()),
            None => ControllerReply::NotController { leader_id: metrics::role_state(&self.raft).leader },
        })
    }

    fn session_reset(&self, node_id: u64) {
        let Ok(node_id) = i32::try_from(node_id) else {
            return;
        };
        // If the queue is full, expiry of the broker's session fences it a little later.
        let _ = self.events.try_send(Event::SessionReset(BrokerId(node_id)));
    }
}

/// OpenRaft asserts that a snapshot is consistent, so it is checked first.
fn snapshot_meta(header: &SnapshotHeader) -> Result<SnapshotMeta, CallError> {
    let meta = decode_snapshot_meta(header.meta.clone()).map_err(|error| CallError::Refused(error.to_string()))?;
    let term = wire::vote_from_wire(header.vote)?.leader_id.term;
    if meta.last_log_id.is_none_or(|last| term < term_of(&last)) || meta.last_membership.log_id() > &meta.last_log_id {
        return Err(wire::malformed("a snapshot with inconsistent metadata"));
    }
    Ok(meta)
}

fn failed(error: openraft::errors::RaftError<TypeConfig>) -> CallError {
    CallError::Unreachable(error.to_string())
}

fn stopped(error: Fatal<TypeConfig>) -> CallError {
    CallError::Unreachable(error.to_string())
}
