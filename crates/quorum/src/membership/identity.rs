//! This node's identity, and the checks on the identity of other nodes.
//!
//! Raft is unsafe if a node that has voted or acknowledged entries returns with an empty log under the same id. A
//! member is therefore identified by node id and directory id together (as in KIP-853). The membership records both,
//! and every request names both. Two rules follow:
//!
//! 1. A node accepts only requests that are addressed to its current directory. Its responses are never counted for a
//!    directory that was wiped.
//! 2. A node starts an election only while its latest membership records its current directory as a voter.
//!
//! The second rule matters while a wiped node catches up, because it replays memberships that list its old directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use vltava_metadata::controller::ElectionWait;
use vltava_metadata::{ClusterImage, Endpoint, balancer};
use vltava_peer::CallError;
use vltava_peer::controller::ControllerCall;
use vltava_peer::raft::Envelope;
use vltava_types::{DirectoryId, IncarnationId, Uuid};

use super::history::{self, FormationId, RefusedLeader};
use super::voter_logs::VoterLogs;
use crate::controller::activity::Commits;
use crate::raft::metrics;
use crate::raft::peers::Peers;
use crate::raft::transfers::TransferFailures;
use crate::raft::types::{RaftMetrics, StoredMembership};
use crate::store::log_store::LogStore;
use crate::store::state_machine::Raft;

/// This node's identity and settings, shared by all tasks that talk to other nodes.
pub(crate) struct Identity {
    pub node_id: u64,
    pub directory_id: DirectoryId,
    /// This run of the process.
    pub incarnation_id: IncarnationId,
    /// This node's endpoint for other nodes.
    pub endpoint: Endpoint,
    /// `controller.quorum.voters`, this node among them if it votes.
    pub voters: BTreeMap<u64, Endpoint>,
    /// Nodes to ask for the leader. A controller that is one of them finds `endpoint` here.
    pub bootstrap_servers: Vec<Endpoint>,
    pub peers: Peers,
    pub log_store: LogStore,
    pub refused_leader: Mutex<Option<RefusedLeader>>,
    pub commits: Mutex<Commits>,
    /// Set while this node is the active controller.
    pub balancer_status: Mutex<Option<balancer::Status>>,
    /// Empty unless this node is the active controller.
    pub election_waits: Mutex<Arc<[ElectionWait]>>,
    pub transfer_failures: Mutex<TransferFailures>,
    pub voter_logs: Mutex<VoterLogs>,
    /// Set before Raft stops, because it logs an error for each later message.
    pub is_stopping: AtomicBool,
    /// `cluster.id`.
    configured_cluster_id: Option<String>,
    raft: OnceLock<Raft>,
    images: OnceLock<watch::Receiver<Arc<ClusterImage>>>,
}

impl Identity {
    pub fn new(
        log_store: LogStore,
        incarnation_id: IncarnationId,
        endpoint: Endpoint,
        voters: BTreeMap<u64, Endpoint>,
        bootstrap_servers: Vec<Endpoint>,
        configured_cluster_id: Option<String>,
    ) -> Self {
        let state = log_store.state();
        let raft = OnceLock::new();
        let peers = Peers::default();
        Self {
            node_id: state.node_id,
            directory_id: state.directory_id,
            incarnation_id,
            endpoint,
            voters,
            bootstrap_servers,
            peers,
            log_store,
            refused_leader: Mutex::new(None),
            commits: Mutex::default(),
            balancer_status: Mutex::default(),
            election_waits: Mutex::default(),
            transfer_failures: Mutex::default(),
            voter_logs: Mutex::new(VoterLogs::new(state.committed)),
            is_stopping: AtomicBool::new(false),
            configured_cluster_id,
            raft,
            images: OnceLock::new(),
        }
    }

    /// Set after construction, because Raft needs the network, and the network needs this identity.
    pub fn set_raft(&self, raft: Raft) {
        assert!(self.raft.set(raft).is_ok(), "raft is started once");
    }

    pub fn set_images(&self, images: watch::Receiver<Arc<ClusterImage>>) {
        assert!(self.images.set(images).is_ok(), "the state machine is opened once");
    }

    /// The voters that AddRaftVoter or RemoveRaftVoter has recorded, as far as this node has applied the log.
    pub fn recorded_voters(&self) -> Option<BTreeSet<u64>> {
        let voters = Arc::clone(&self.images.get()?.borrow().voters);
        (!voters.is_empty()).then(|| voters.iter().filter_map(|id| u64::try_from(id.value()).ok()).collect())
    }

    /// The nodes that should vote: the recorded voters, or else the configured ones.
    pub fn intended_voters(&self) -> BTreeSet<u64> {
        self.recorded_voters().unwrap_or_else(|| self.voters.keys().copied().collect())
    }

    /// Empty as long as this node belongs to no cluster.
    pub fn cluster_id(&self) -> String {
        self.configured_cluster_id.clone().unwrap_or_else(|| self.log_store.cluster_id())
    }

    pub fn formation_id(&self) -> Option<FormationId> {
        self.log_store.formation_id()
    }

    /// Whether this node refuses the current Raft leader because their logs contradict each other.
    pub fn refuses(&self, leader_id: u64) -> bool {
        self.refused_leader.lock().as_ref().is_some_and(|refused| refused.node_id == leader_id)
    }

    /// Whether this node is a controller that finds the voters through bootstrap servers, and is one of them.
    pub fn is_bootstrap_server(&self) -> bool {
        self.voters.is_empty() && self.bootstrap_servers.contains(&self.endpoint)
    }

    /// The bootstrap servers without this node.
    pub fn other_bootstrap_servers(&self) -> impl Iterator<Item = &Endpoint> {
        self.bootstrap_servers.iter().filter(|server| **server != self.endpoint)
    }

    /// Whether the membership may record this node with this endpoint. Other nodes' settings may be out of date, so the
    /// membership must hold an address that this node's own settings confirm.
    pub fn is_own_address(&self, recorded: &Endpoint) -> bool {
        let is_configured = |own: &Endpoint| own.host == recorded.host && own.port == recorded.port;
        *recorded == self.endpoint || self.voters.get(&self.node_id).is_some_and(is_configured)
    }

    /// The membership that this node follows: the latest in its log, committed or not.
    pub fn membership(&self) -> Option<Arc<StoredMembership>> {
        self.raft.get().map(metrics::membership)
    }

    /// `None` until Raft has started.
    pub fn metrics(&self) -> Option<RaftMetrics> {
        self.raft.get().map(metrics::current)
    }

    /// Whether the latest membership records a node with this directory.
    pub fn is_member(&self, node_id: u64, directory_id: DirectoryId) -> bool {
        self.membership().is_some_and(|membership| {
            membership.get_node(&node_id).is_some_and(|member| member.directory_id == directory_id)
        })
    }

    /// Whether this node's own log says that this directory may vote.
    pub fn may_start_election(&self) -> bool {
        self.membership().is_some_and(|membership| is_recorded_voter(&membership, self.node_id, self.directory_id))
    }

    /// Waits up to `max_wait` for [`Self::may_start_election`], because Raft's published membership may lag behind its
    /// own.
    pub async fn wait_until_electable(&self, max_wait: Duration) -> bool {
        let Some(raft) = self.raft.get() else {
            return false;
        };
        let mut changes = raft.metrics();
        let recorded = async {
            while !self.may_start_election() {
                if changes.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(max_wait, recorded).await.unwrap_or(false)
    }

    /// A node's address: where it was last found, or else the configured one, or else the one in the membership.
    pub fn endpoint_of(&self, node_id: u64) -> Option<Endpoint> {
        let membership = self.membership();
        let member = membership.as_ref().and_then(|membership| membership.get_node(&node_id));
        let found = member.and_then(|member| self.peers.found(node_id, member.directory_id));
        found.or_else(|| self.voters.get(&node_id).or(member.map(|member| &member.endpoint)).cloned())
    }

    /// The envelope of a request to this node and directory.
    pub fn envelope(&self, target_id: u64, target_directory_id: DirectoryId) -> Envelope {
        Envelope {
            cluster_id: self.cluster_id(),
            sender_id: self.node_id,
            sender_directory_id: directory_to_wire(self.directory_id),
            target_id,
            target_directory_id: directory_to_wire(target_directory_id),
            membership_index: self.membership().and_then(|membership| membership_index(&membership)),
            formation_id: history::id_to_wire(self.formation_id()),
        }
    }

    /// A request to the active controller.
    pub fn controller_call(&self, request: Bytes) -> ControllerCall {
        let formation_id = history::id_to_wire(self.formation_id());
        ControllerCall { cluster_id: self.cluster_id(), formation_id, node_id: self.node_id, request }
    }

    /// Refuses a node of another cluster or formation. An empty id on either side is not known yet.
    pub fn check_cluster(&self, cluster_id: &str, formation_id: &[u8]) -> Result<(), CallError> {
        let own = self.cluster_id();
        if !own.is_empty() && !cluster_id.is_empty() && own != cluster_id {
            return Err(CallError::Refused(format!("this is cluster {own}, not {cluster_id}")));
        }
        if history::differ(self.formation_id(), history::id_from_wire(formation_id)) {
            return Err(CallError::Refused(format!("this is another formation of cluster {own}")));
        }
        Ok(())
    }

    /// Rejects a request that is addressed to another node, cluster or directory, or that arrives too late.
    pub fn check<'a>(&self, envelope: Option<&'a Envelope>) -> Result<&'a Envelope, CallError> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(CallError::Unreachable("this node is stopping".to_owned()));
        }
        let refuse = |reason: String| Err(CallError::Refused(reason));
        let Some(envelope) = envelope else {
            return refuse("the request has no envelope".to_owned());
        };
        if envelope.target_id != self.node_id {
            return refuse(format!("this is node {}, not {}", self.node_id, envelope.target_id));
        }
        self.check_cluster(&envelope.cluster_id, &envelope.formation_id)?;
        if directory_from_wire(&envelope.target_directory_id) != Some(self.directory_id) {
            return refuse(format!("this is node {} with directory {}", self.node_id, self.directory_id));
        }
        Ok(envelope)
    }
}

/// The log index of a membership.
pub(crate) fn membership_index(membership: &StoredMembership) -> Option<u64> {
    membership.log_id().as_ref().map(|log_id| log_id.index)
}

/// Whether a membership lists this node, with this directory, as a voter.
pub(crate) fn is_recorded_voter(membership: &StoredMembership, node_id: u64, directory_id: DirectoryId) -> bool {
    membership.get_node(&node_id).is_some_and(|member| member.directory_id == directory_id)
        && membership.voter_ids().any(|voter| voter == node_id)
}

pub(crate) fn directory_to_wire(directory_id: DirectoryId) -> Bytes {
    Bytes::copy_from_slice(&directory_id.0.0)
}

pub(crate) fn incarnation_to_wire(incarnation_id: IncarnationId) -> Bytes {
    Bytes::copy_from_slice(&incarnation_id.0.0)
}

pub(crate) fn incarnation_from_wire(bytes: &[u8]) -> Option<IncarnationId> {
    bytes.try_into().ok().map(|bytes| IncarnationId(Uuid(bytes)))
}

pub(crate) fn directory_from_wire(bytes: &[u8]) -> Option<DirectoryId> {
    bytes.try_into().ok().map(|bytes| DirectoryId(Uuid(bytes)))
}
