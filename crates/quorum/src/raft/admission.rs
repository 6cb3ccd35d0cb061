//! Checks incoming Raft requests against the rules of [`crate::membership::identity`] and [`crate::membership::history`] before OpenRaft sees
//! them.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::error;
use vltava_metadata::ClusterImage;
use vltava_peer::CallError;
use vltava_peer::raft::Envelope;

use super::metrics;
use super::types::{SnapshotMeta, TypeConfig, Vote};
use crate::membership::history::{self, REMEDY, RefusedLeader};
use crate::membership::identity::Identity;
use crate::membership::leads_with_current_image;
use crate::store::state_machine::Raft;

/// Limits the error log, because a refused leader retries many times a second.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A broker without a configured id has the default one, unless it can reach ZooKeeper to get a generated one.
const DEFAULT_NODE_ID: u64 = 1;
const FIRST_GENERATED_ID: u64 = 1001;

pub(crate) struct Admission {
    identity: Arc<Identity>,
    raft: Raft,
    images: watch::Receiver<Arc<ClusterImage>>,
    /// Whether the log was empty when this process started.
    started_empty: bool,
    reported_at: Mutex<Option<Instant>>,
    /// Why this node must stop.
    stop_reason: watch::Sender<Option<String>>,
}

impl Admission {
    pub fn new(
        identity: Arc<Identity>,
        raft: Raft,
        images: watch::Receiver<Arc<ClusterImage>>,
        stop_reason: watch::Sender<Option<String>>,
    ) -> Self {
        let started_empty = identity.log_store.is_pristine();
        Self { identity, raft, images, started_empty, reported_at: Mutex::new(None), stop_reason }
    }

    /// Admits a request that may change the vote or the log. The first one binds this node to the sender's cluster.
    pub async fn admit(&self, envelope: Option<&Envelope>) -> Result<(), CallError> {
        let envelope = self.identity.check(envelope)?;
        let formation_id = history::id_from_wire(&envelope.formation_id);
        let bound = self.identity.log_store.bind(&envelope.cluster_id, formation_id).await;
        bound.map_err(|error| CallError::Unreachable(error.to_string()))?;
        // A concurrent request of another formation may have been first.
        self.identity.check(Some(envelope)).map(drop)
    }

    /// Like [`Self::admit`], for the entries of a leader that has passed [`Self::check_leader`].
    pub async fn admit_entries(
        &self,
        envelope: &Envelope,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), CallError> {
        self.check_history(envelope, request)?;
        self.admit(Some(envelope)).await
    }

    /// A snapshot replaces this node's log, so its last entry is checked like the previous entry of an append.
    pub fn check_snapshot(&self, envelope: &Envelope, vote: Vote, meta: &SnapshotMeta) -> Result<(), CallError> {
        let request =
            AppendEntriesRequest { vote, prev_log_id: meta.last_log_id, entries: vec![], leader_commit: None };
        self.check_history(envelope, &request)
    }

    fn check_history(&self, envelope: &Envelope, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), CallError> {
        // A deposed leader may hold entries that were never committed. Let it through, so that Raft returns the newer
        // term.
        let term = request.vote.leader_id.term;
        let is_deposed = term < metrics::role_state(&self.raft).term;
        let required = |index| self.identity.log_store.required_entry(index, term);
        let node_id = envelope.sender_id;
        let leader = RefusedLeader { node_id, directory_id: envelope.sender_directory_id.clone(), term };
        if !is_deposed {
            // Two leaders of one term mean that a voter has forgotten its vote.
            let is_other_leader = |own: Vote| own.committed && own.leader_id.term == term && own != request.vote;
            let is_contradicted = history::contradicted_index(request, required).is_some()
                || self.identity.log_store.state().vote.is_some_and(is_other_leader);
            let mut refused = self.identity.refused_leader.lock();
            if is_contradicted || refused.as_ref() == Some(&leader) {
                *refused = Some(leader);
                self.report(format_args!("the metadata log of leader {node_id} contradicts this node's"));
                return Err(CallError::Refused("this node's metadata log has another history".to_owned()));
            }
            refused.take_if(|refused| refused.node_id == node_id);
        }
        Ok(())
    }

    /// Checks the envelope of a leader's request, and reports a leader of another formation that expects this node.
    pub fn check_leader<'a>(&self, envelope: Option<&'a Envelope>) -> Result<&'a Envelope, CallError> {
        let checked = self.identity.check(envelope);
        let is_foreign = |envelope: &&Envelope| {
            let own = self.identity.formation_id();
            let other = history::id_from_wire(&envelope.formation_id);
            checked.is_err() && self.may_have_been(envelope.target_id) && !history::may_join(own, other)
        };
        if let Some(Envelope { sender_id, target_id, .. }) = envelope.filter(is_foreign) {
            let conflict = format!("node {sender_id} leads another cluster that has node {target_id} at this address");
            if self.has_just_formed_alone() {
                self.stop_reason.send_replace(Some(format!(
                    "this node has formed a new cluster, but {conflict}. To rejoin that cluster, empty this node's \
                     directories and list all controllers in controller.quorum.bootstrap.servers (with \
                     zookeeper.connect, start ZooKeeper instead). To run a separate cluster, use another node id or port"
                )));
            } else {
                self.report(format_args!("{conflict}"));
            }
        }
        checked
    }

    /// Whether this node may have had that id before it lost its disk.
    fn may_have_been(&self, node_id: u64) -> bool {
        node_id == self.identity.node_id || (self.identity.node_id == DEFAULT_NODE_ID && node_id >= FIRST_GENERATED_ID)
    }

    /// Whether this node formed a cluster by accident. Any record that it acknowledges is lost when it rejoins its real
    /// cluster.
    fn has_just_formed_alone(&self) -> bool {
        let image = self.images.borrow().clone();
        let metrics = metrics::current(&self.raft);
        let is_unused = leads_with_current_image(&metrics, &image) && image.topics.is_empty();
        metrics.membership_config.voter_ids().eq([self.identity.node_id])
            && image.voters.is_empty()
            && (self.started_empty || is_unused)
    }

    fn report(&self, conflict: std::fmt::Arguments<'_>) {
        let mut reported_at = self.reported_at.lock();
        if reported_at.is_none_or(|reported_at| reported_at.elapsed() >= REPORT_INTERVAL) {
            *reported_at = Some(Instant::now());
            error!(name: "every-30-seconds", "{conflict}; {REMEDY}");
        }
    }
}
