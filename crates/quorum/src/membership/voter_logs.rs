//! Detects a voter whose directory was rolled back, as by a restore from a disk snapshot.
//!
//! Such a voter keeps its directory id and cannot notice the loss itself. With a lagging voter it would form a majority
//! that lacks committed entries, and it might vote twice in a term. Each voter therefore records the last committed
//! entry that it has seen each other voter hold on disk. A candidate does not count the vote of a node whose log ends
//! before that entry. A rolled-back candidate needs no rule: the other voter holds the entry too, so Raft denies its vote.
//!
//! The vote does count if every voter has answered and none has a more up-to-date log than the candidate. Waiting
//! could then gain nothing, and voters that were all restored from copies of different ages would wait forever.
//!
//! A voter knows nothing of the time when it was down. After a restart it therefore waits a few seconds for all voters
//! to answer. If one returns later with committed entries that the leader lacks, [`super::history`] protects them.
//! Until all have shown a matching log after an outage, the controller assumes such entries, and skips the epochs that they
//! may hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;
use vltava_metadata::ClusterImage;
use vltava_peer::raft::DurableCommitResponse;
use vltava_types::{DirectoryId, mutation};

use super::identity::Identity;
use crate::raft::types::LogId;
use crate::raft::wire;

/// The shortest time between two rounds of requests.
const INTERVAL: Duration = Duration::from_millis(500);

/// Little more than the longest supported round trip, because a shutdown waits for one round.
const DEADLINE: Duration = Duration::from_millis(500);

/// How long a vote response stands for the voter's log. It spans several election attempts.
const RESPONSE_LIFETIME: Duration = Duration::from_secs(10);

/// How long a restarted candidate waits for the remaining voters once the first has answered.
const START_WAIT: Duration = Duration::from_secs(5);

/// A node that had no contact with a quorum for this long may have missed both commits and a rollback.
const OUTAGE: Duration = Duration::from_secs(3);

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// For each other voter's directory, a committed entry that both it and this node have held on disk.
pub(crate) type VoterCommits = BTreeMap<DirectoryId, LogId>;

/// What a candidate has learned from the responses to its vote and pre-vote requests.
pub(crate) struct VoterLogs {
    /// The commit index when this process started. `None` once the node has followed a leader.
    committed_at_start: Option<LogId>,
    first_response_at: Option<Instant>,
    /// The last entry of each voter, and when it was reported.
    responses: BTreeMap<u64, (Option<LogId>, Instant)>,
    reported_at: Option<Instant>,
    /// When this node last followed a leader, or led a majority.
    contact_at: Option<Instant>,
    /// Some voter has not answered since this node restarted or had an outage.
    has_unheard_voter: bool,
}

impl VoterLogs {
    pub const fn new(committed_at_start: Option<LogId>) -> Self {
        Self {
            committed_at_start,
            first_response_at: None,
            responses: BTreeMap::new(),
            reported_at: None,
            contact_at: None,
            has_unheard_voter: committed_at_start.is_some(),
        }
    }

    /// A leader has reached this node, so a later election is an ordinary failover.
    pub fn on_leader_contact(&mut self, now: Instant) {
        self.committed_at_start = None;
        self.on_quorum_contact(now);
    }

    pub fn on_quorum_contact(&mut self, at: Instant) {
        self.has_unheard_voter = self.has_unheard_voter(at);
        self.contact_at = self.contact_at.max(Some(at));
    }

    /// The quorum continues through a voter that may have been rolled back, however short the outage was.
    pub const fn on_outage(&mut self) {
        self.has_unheard_voter = true;
    }

    pub fn has_unheard_voter(&self, now: Instant) -> bool {
        self.has_unheard_voter || self.contact_at.is_some_and(|at| at + OUTAGE < now)
    }

    fn record(&mut self, voter: u64, last: Option<LogId>, now: Instant) {
        self.first_response_at.get_or_insert(now);
        self.responses.insert(voter, (last, now));
    }

    fn is_at_most(&self, voter: u64, candidate_last: Option<LogId>, now: Instant) -> bool {
        self.responses.get(&voter).is_some_and(|(last, at)| *last <= candidate_last && now < *at + RESPONSE_LIFETIME)
    }

    /// Whether this node has neither led nor followed since its restart, and still waits for all voters.
    fn is_starting(&self, committed: Option<LogId>, now: Instant) -> bool {
        committed.is_some()
            && committed == self.committed_at_start
            && self.first_response_at.is_none_or(|at| now < at + START_WAIT)
            && !mutation::is_off("voter-comparison")
    }
}

/// Records a voter's response to this node's vote or pre-vote request, and returns whether a grant may count.
pub(crate) fn counts(identity: &Identity, voter: u64, last: Option<LogId>, candidate_last: Option<LogId>) -> bool {
    let voters = other_voters(identity);
    let state = identity.log_store.state();
    let now = Instant::now();
    let mut logs = identity.voter_logs.lock();
    logs.record(voter, last, now);
    if voters.keys().all(|other| logs.is_at_most(*other, candidate_last, now)) {
        return true;
    }
    let committed = voters.get(&voter).and_then(|id| state.voter_commits.get(id)).copied();
    if committed <= last || mutation::is_off("witnessed-commits") {
        return !logs.is_starting(state.committed, now);
    }
    if logs.reported_at.is_none_or(|at| at + REPORT_INTERVAL <= now) {
        logs.reported_at = Some(now);
        warn!(
            name: "every-30-seconds",
            "voter {voter} has lost committed metadata, as after a restore from a backup, so its vote does not count \
             until it has caught up. Start the other voters; if they are lost, see `vltava quorum recover`"
        );
    }
    false
}

/// Keeps the record up to date. Sends nothing while the metadata is idle and all voters have caught up.
pub(crate) async fn run(identity: Arc<Identity>, mut images: watch::Receiver<Arc<ClusterImage>>) {
    let mut is_current = false;
    loop {
        sleep(INTERVAL).await;
        let Ok(has_changed) = images.has_changed() else { return };
        images.mark_unchanged();
        if has_changed || !is_current {
            is_current = update(&identity).await;
        }
        let has_unheard_voter = identity.voter_logs.lock().has_unheard_voter;
        if has_unheard_voter && identity.may_start_election() && do_all_share_history(&identity).await {
            identity.voter_logs.lock().has_unheard_voter = false;
        }
    }
}

/// Whether all voters answer, and each one's log is a prefix of this node's.
async fn do_all_share_history(identity: &Identity) -> bool {
    let ask = |(voter, directory_id)| ask_voter(identity, voter, directory_id);
    let requests: Vec<_> = other_voters(identity).into_iter().map(ask).collect();
    join_all(requests).await.into_iter().all(|response| {
        let last = response.and_then(|response| wire::digest_from_wire(response.last).ok()?);
        last.is_some_and(|last| identity.log_store.matches(last))
    })
}

/// Asks the voters that are not known to hold this node's last committed entry. Returns whether all now are.
pub(crate) async fn update(identity: &Identity) -> bool {
    if !identity.may_start_election() {
        return true;
    }
    let state = &identity.log_store.state();
    let ask = |(voter, directory_id): (u64, DirectoryId)| async move {
        let known = state.voter_commits.get(&directory_id).copied();
        let reported = if known < state.committed { durable_commit(identity, voter, directory_id).await } else { None };
        Some((directory_id, known.max(reported.min(identity.log_store.durable_commit()))?))
    };
    let requests: Vec<_> = other_voters(identity).into_iter().map(ask).collect();
    let found = join_all(requests).await;
    let is_current = found.iter().all(|entry| state.committed <= entry.map(|(_, log_id)| log_id));
    let voter_commits: VoterCommits = found.into_iter().flatten().collect();
    if voter_commits != state.voter_commits {
        // If the writer has failed, Raft stops the node.
        let _ = identity.log_store.save_voter_commits(voter_commits);
    }
    is_current
}

async fn durable_commit(identity: &Identity, voter: u64, directory_id: DirectoryId) -> Option<LogId> {
    wire::log_id_from_wire(ask_voter(identity, voter, directory_id).await?.log_id.as_ref()).ok()?
}

/// `None` from a node that is down, and from an earlier release.
async fn ask_voter(identity: &Identity, voter: u64, directory_id: DirectoryId) -> Option<DurableCommitResponse> {
    identity.peers.known(voter)?.durable_commit(identity.envelope(voter, directory_id), DEADLINE).await.ok()
}

fn other_voters(identity: &Identity) -> BTreeMap<u64, DirectoryId> {
    let Some(membership) = identity.membership() else { return BTreeMap::new() };
    let others = membership.voter_ids().filter(|id| *id != identity.node_id);
    others.filter_map(|id| Some((id, membership.get_node(&id)?.directory_id))).collect()
}
