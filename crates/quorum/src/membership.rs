//! Raft membership changes. The leader adds the nodes that ask to join as learners, and promotes the intended voters
//! once they have caught up.
//!
//! The intended voters are `controller.quorum.voters`, until AddRaftVoter or RemoveRaftVoter records them in the
//! metadata log. From then on the leader also demotes the voters that the record omits, and no node's settings can
//! bring one back.
//!
//! A node that returns with a new directory has lost its votes and acknowledged entries. The leader removes the old
//! member, adds the new directory as a learner, and promotes it once it has the log.
//!
//! The leader removes a learner that is unreachable and not registered as a broker, because it would otherwise try to
//! reach it forever. If the learner returns, it asks to join again.

pub(crate) mod clones;
pub(crate) mod discovery;
pub(crate) mod formation;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod standalone;
pub(crate) mod status;
pub(crate) mod voter_logs;
pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::{ChangeMembers, Instant as _, ServerState};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};
use vltava_host::events::emit;
use vltava_metadata::controller::QuorumMember;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_peer::raft::JoinResponse;
use vltava_types::BrokerId;

use crate::events::QuorumEvent;
use crate::raft::metrics::current;
use crate::raft::types::{Member, RaftMetrics, broker_id};
use crate::store::state_machine::Raft;
use history::{LogSummary, REMEDY};
use identity::Identity;

/// How long an orderly shutdown waits for another leader.
pub(crate) const HANDOVER_DEADLINE: Duration = Duration::from_secs(2);

/// The maximum number of queued join requests.
pub(crate) const MAX_QUEUED_JOINS: usize = 64;

/// How often the leader checks for learners to promote.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(200);

/// How often the leader checks for unregistered learners, and how long one must be silent to be removed.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(3);

/// A learner this close to the end of the log has caught up.
const MAX_PROMOTION_LAG: u64 = 100;

/// A member that has answered the leader this recently counts towards the majority that a change of voters needs.
const LIVENESS_WINDOW: Duration = Duration::from_secs(1);

/// A node's request to join.
pub(crate) struct Join {
    pub node_id: u64,
    pub member: Member,
    pub log: LogSummary,
    pub reply: oneshot::Sender<JoinResponse>,
}

/// The membership change that a join request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    Add,
    /// The same directory has a new address.
    Move,
    /// The same node id has a new directory.
    Replace,
}

/// A change of voters that the leader starts by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VoterChange {
    /// Leave a joint membership. A change takes two entries, and a leader stopped between them. Until the change is
    /// complete, commits and elections need majorities of both the old and the new voters.
    Complete,
    /// A learner that should vote has caught up.
    Promote(u64),
    /// A voter was removed, and a majority of the others is running. It stays as a learner.
    Demote(u64),
}

/// The nodes that should vote.
enum Intended {
    /// From this node's settings, which only ever add voters: another node's may differ.
    Configured(BTreeSet<u64>),
    Recorded(BTreeSet<u64>),
}

pub(crate) async fn run(
    identity: Arc<Identity>,
    raft: Raft,
    images: watch::Receiver<Arc<ClusterImage>>,
    mut joins: mpsc::Receiver<Join>,
) {
    let mut ticks = interval(PROMOTION_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut removals = interval(REMOVAL_INTERVAL);
    removals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // When each node last asked to join.
    let mut asked_at: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            join = joins.recv() => {
                let Some(Join { node_id, member, log, reply }) = join else { return };
                // A node that asks is alive, even if this node cannot reach it.
                asked_at.insert(node_id, Instant::now());
                let image = images.borrow().clone();
                let outcome = match check_join(&identity, &raft, &image, log) {
                    Ok(()) => admit_member(&raft, node_id, member).await,
                    refused => refused,
                };
                let response = match outcome {
                    Ok(()) => JoinResponse { accepted: true, ..JoinResponse::default() },
                    Err(refusal) => refusal.into(),
                };
                // An error means that the node is no longer waiting. It will ask again.
                let _ = reply.send(response);
            }
            _ = ticks.tick() => {
                let image = images.borrow().clone();
                change_voters(&identity, &raft, &image).await;
                record_endpoints(&identity, &raft).await;
            }
            _ = removals.tick() => {
                asked_at.retain(|_, asked_at| asked_at.elapsed() < REMOVAL_INTERVAL);
                let image = images.borrow().clone();
                remove_unregistered(&identity, &raft, &image, &asked_at).await;
            }
        }
    }
}

/// Why a node is not yet a member of the quorum.
#[derive(PartialEq)]
pub(crate) enum JoinRefusal {
    /// A later attempt may succeed.
    Pending(String),
    /// The node's log has another history than the leader's, or another process has its id. Only an operator can
    /// resolve that.
    Conflict(String),
}

impl From<JoinRefusal> for JoinResponse {
    fn from(refusal: JoinRefusal) -> Self {
        match refusal {
            JoinRefusal::Pending(message) => Self { accepted: false, message, is_history_conflict: false },
            JoinRefusal::Conflict(message) => Self { accepted: false, message, is_history_conflict: true },
        }
    }
}

fn check_join(identity: &Identity, raft: &Raft, image: &ClusterImage, log: LogSummary) -> Result<(), JoinRefusal> {
    let metrics = current(raft);
    if metrics.state != ServerState::Leader {
        return Err(JoinRefusal::Pending("this node is not the leader".to_owned()));
    }
    // A node that replaces its directory leaves the voters for a while, so they must be recorded first.
    if !leads_with_current_image(&metrics, image) || voters_to_record(identity, image).is_some() {
        return Err(JoinRefusal::Pending("the leader has only just been elected".to_owned()));
    }
    let Some(missing) = log.required(metrics.current_term).find(|entry| !identity.log_store.contains(*entry)) else {
        return Ok(());
    };
    // A deposed leader lacks entries too, and needs no repair.
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    if voters.iter().filter(|id| is_live(&metrics, **id)).count() * 2 <= voters.len() {
        return Err(JoinRefusal::Pending("the leader has lost its majority".to_owned()));
    }
    Err(JoinRefusal::Conflict(format!(
        "the leader's log lacks entry {} of this node's log; {REMEDY}",
        missing.log_id.index
    )))
}

/// The record that stores the current voters, if one is needed. Without `controller.quorum.voters`, only the log can
/// name the intended voters. If it did not, a voter that lost its disk would return as a learner, and the quorum would
/// shrink unnoticed.
pub(crate) fn voters_to_record(identity: &Identity, image: &ClusterImage) -> Option<MetadataRecord> {
    if !identity.voters.is_empty() || !image.voters.is_empty() || CONTROLLER_VERSION.level(image) < 1 {
        return None;
    }
    let voters: Vec<BrokerId> = identity.membership()?.voter_ids().map(broker_id).collect();
    // A node that has run alone and now names only other nodes must not start (`standalone`).
    (voters.len() > 1 || identity.is_bootstrap_server()).then_some(MetadataRecord::Voters { voters })
}

async fn admit_member(raft: &Raft, node_id: u64, member: Member) -> Result<(), JoinRefusal> {
    let metrics = current(raft);
    let recorded = metrics.membership_config.get_node(&node_id).cloned();
    let change = required_change(recorded.as_ref(), &member);
    if let Some(recorded) = recorded.filter(|_| change != Change::None)
        && clones::is_other_process(node_id, &recorded, &member.endpoint).await
    {
        return Err(JoinRefusal::Conflict(clones::conflict(node_id, &recorded)));
    }
    let admitted = match change {
        Change::None => Ok(()),
        Change::Add => add(raft, node_id, member).await,
        Change::Move => {
            let change = ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)]));
            raft.change_membership(change, true).await.map(|_| ()).map_err(|error| error.to_string())
        }
        Change::Replace => {
            tracing::warn!(node_id, directory_id = %member.directory_id, "a node came back with another directory");
            remove(raft, &metrics, node_id).await.map_err(JoinRefusal::Pending)?;
            add(raft, node_id, member).await
        }
    };
    admitted.map_err(JoinRefusal::Pending)
}

fn required_change(recorded: Option<&Member>, asking: &Member) -> Change {
    match recorded {
        None => Change::Add,
        Some(recorded) if recorded.directory_id != asking.directory_id => Change::Replace,
        Some(recorded) if recorded.endpoint != asking.endpoint => Change::Move,
        Some(_) => Change::None,
    }
}

async fn add(raft: &Raft, node_id: u64, member: Member) -> Result<(), String> {
    tracing::info!(node_id, directory_id = %member.directory_id, "a node joins the quorum as a learner");
    raft.add_learner(node_id, member, false).await.map(|_| ()).map_err(|error| error.to_string())
}

async fn remove(raft: &Raft, metrics: &RaftMetrics, node_id: u64) -> Result<(), String> {
    let ids = BTreeSet::from([node_id]);
    let change = if metrics.membership_config.voter_ids().any(|voter| voter == node_id) {
        ChangeMembers::RemoveVoters(ids)
    } else {
        ChangeMembers::RemoveNodes(ids)
    };
    raft.change_membership(change, false).await.map(|_| ()).map_err(|error| error.to_string())
}

async fn remove_unregistered(
    identity: &Identity,
    raft: &Raft,
    image: &ClusterImage,
    asked_at: &BTreeMap<u64, Instant>,
) {
    let metrics = current(raft);
    for (node_id, member) in unregistered(&identity.intended_voters(), &metrics, image, asked_at) {
        if clones::running_as(node_id, &member).await.is_some() {
            continue;
        }
        match remove(raft, &metrics, node_id).await {
            Ok(()) => tracing::info!(node_id, "removed an unreachable learner that is not a registered broker"),
            Err(error) => tracing::info!(node_id, %error, "cannot remove an unreachable learner yet"),
        }
    }
}

/// The silent learners that are not intended voters or registered brokers, and have not asked to join recently. Empty
/// until a new leader has applied an entry of its own term, because its image may be stale.
fn unregistered(
    voters: &BTreeSet<u64>,
    metrics: &RaftMetrics,
    image: &ClusterImage,
    asked_at: &BTreeMap<u64, Instant>,
) -> Vec<(u64, Member)> {
    if !leads_with_current_image(metrics, image) {
        return vec![];
    }
    let membership = metrics.membership_config.membership();
    let is_unregistered = |id: &u64| !voters.contains(id) && image.broker(broker_id(*id)).is_none();
    let is_silent = |id: &u64| !asked_at.contains_key(id) && !has_responded(metrics, *id, REMOVAL_INTERVAL);
    let silent = membership.non_write_voter_ids().filter(is_silent);
    silent.filter(is_unregistered).filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}

/// Whether this node is the leader and has applied an entry of its own term, and therefore all earlier commits.
pub(crate) fn leads_with_current_image(metrics: &RaftMetrics, image: &ClusterImage) -> bool {
    metrics.state == ServerState::Leader && u64::try_from(image.term) == Ok(metrics.current_term)
}

/// The members, for the controller's decision on a change of voters.
pub(crate) fn observe(identity: &Identity, raft: &Raft) -> BTreeMap<BrokerId, QuorumMember> {
    let metrics = current(raft);
    let intended = identity.intended_voters();
    let membership = &metrics.membership_config;
    let members = membership.nodes().map(|(&id, member)| {
        let observed = QuorumMember {
            directory_id: member.directory_id,
            port: member.endpoint.port,
            is_voter: intended.contains(&id) || membership.voter_ids().any(|voter| voter == id),
            is_live: is_live(&metrics, id),
            is_caught_up: has_caught_up(&metrics, id),
        };
        (broker_id(id), observed)
    });
    members.collect()
}

pub(crate) fn is_live(metrics: &RaftMetrics, node_id: u64) -> bool {
    node_id == metrics.id || has_responded(metrics, node_id, LIVENESS_WINDOW)
}

fn has_caught_up(metrics: &RaftMetrics, node_id: u64) -> bool {
    let matched = metrics.replication.as_ref().and_then(|replication| replication.get(&node_id)?.as_ref());
    matched.zip(metrics.last_log_index).is_some_and(|(matched, last)| matched.index + MAX_PROMOTION_LAG >= last)
}

/// Whether a member has responded to this leader within `ago`.
pub(crate) fn has_responded(metrics: &RaftMetrics, node_id: u64, ago: Duration) -> bool {
    let last_ack = metrics.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&node_id)?.as_ref());
    last_ack.is_some_and(|last_ack| last_ack.elapsed() < ago)
}

/// Performs the next change of voters, if one is due.
async fn change_voters(identity: &Identity, raft: &Raft, image: &ClusterImage) {
    let metrics = current(raft);
    let intended = match identity.recorded_voters() {
        // An image that is behind may lack the latest change of voters.
        _ if !leads_with_current_image(&metrics, image) => Intended::Configured(BTreeSet::new()),
        Some(recorded) => Intended::Recorded(recorded),
        None => Intended::Configured(identity.voters.keys().copied().collect()),
    };
    let Some(change) = due_change(&intended, &metrics, |id| is_live(&metrics, id)) else {
        return;
    };
    let changed = match change {
        // A voter that the interrupted change removes does not stay as a learner.
        VoterChange::Complete => raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await,
        VoterChange::Promote(id) => raft.change_membership(ChangeMembers::AddVoterIds([id].into()), false).await,
        VoterChange::Demote(id) if id == identity.node_id => {
            // OpenRaft would let a demoted leader keep leading. Transfer the leadership, so that the next leader
            // demotes this node.
            if let Some(successor) = successor(&metrics)
                && raft.trigger().transfer_leader(successor).await.is_ok()
            {
                tracing::info!(successor, "this node was removed from the voters, and hands over its leadership");
            }
            return;
        }
        VoterChange::Demote(id) => raft.change_membership(ChangeMembers::RemoveVoters([id].into()), true).await,
    };
    if let Err(error) = changed {
        return tracing::info!(?change, %error, "the voters cannot be changed yet");
    }
    tracing::info!(?change, "the voters have changed");
    match change {
        VoterChange::Promote(id) => emit(QuorumEvent::VoterAdded(id)),
        VoterChange::Demote(id) => emit(QuorumEvent::VoterRemoved(id)),
        VoterChange::Complete => {}
    }
}

/// Records the leader's own new address, and the configured endpoint of each voter whose security protocol has changed.
/// Nodes whose settings do not name a voter find it in the membership.
async fn record_endpoints(identity: &Identity, raft: &Raft) {
    let moved = {
        let metrics = current(raft);
        let moved = |(node_id, member): (&u64, &Member)| {
            let endpoint = if *node_id == identity.node_id && !identity.is_own_address(&member.endpoint) {
                &identity.endpoint
            } else {
                let configured = identity.voters.get(node_id);
                configured.filter(|configured| configured.security_protocol != member.endpoint.security_protocol)?
            };
            Some((*node_id, Member { directory_id: member.directory_id, endpoint: endpoint.clone() }))
        };
        let members = metrics.membership_config.nodes().filter(|_| metrics.state == ServerState::Leader);
        members.filter_map(moved).collect::<BTreeMap<_, _>>()
    };
    if !moved.is_empty()
        && let Err(error) = raft.change_membership(ChangeMembers::SetNodes(moved), true).await
    {
        tracing::info!(%error, "the voters' new endpoints cannot be recorded yet");
    }
}

/// `None` on a follower, because only the leader's metrics have the other members' progress.
fn due_change(intended: &Intended, metrics: &RaftMetrics, is_live: impl Fn(u64) -> bool) -> Option<VoterChange> {
    metrics.replication.as_ref()?;
    let membership = metrics.membership_config.membership();
    if membership.get_joint_config().len() > 1 {
        return Some(VoterChange::Complete);
    }
    let (Intended::Configured(voters) | Intended::Recorded(voters)) = intended;
    let is_ready = |id: &u64| voters.contains(id) && has_caught_up(metrics, *id) && is_live(*id);
    if let Some(learner) = membership.non_write_voter_ids().find(is_ready) {
        return Some(VoterChange::Promote(learner));
    }
    let Intended::Recorded(voters) = intended else { return None };
    let leaves_a_majority = |removed: &u64| {
        let others: Vec<u64> = membership.voter_ids().filter(|id| id != removed).collect();
        others.iter().filter(|id| is_live(**id)).count() * 2 > others.len()
    };
    // Demote the leader last, so that two removed voters do not pass the leadership back and forth.
    let removed = membership.voter_ids().filter(|id| !voters.contains(id)).filter(leaves_a_majority);
    removed.min_by_key(|id| *id == metrics.id).map(VoterChange::Demote)
}

/// The most up-to-date voter among those that have responded recently.
pub(crate) fn successor(metrics: &RaftMetrics) -> Option<u64> {
    successor_within(metrics, HANDOVER_DEADLINE)
}

/// The most up-to-date voter among those that have responded within `ago`.
pub(crate) fn successor_within(metrics: &RaftMetrics, ago: Duration) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    metrics
        .membership_config
        .voter_ids()
        .filter(|voter| *voter != metrics.id && has_responded(metrics, *voter, ago))
        .filter_map(|voter| replication.get(&voter)?.as_ref().map(|matched| (matched.index, voter)))
        .max()
        .map(|(_, voter)| voter)
}

#[cfg(test)]
mod tests {
    use vltava_metadata::Endpoint;
    use vltava_types::{DirectoryId, Uuid};

    use super::*;
    use crate::raft::types::{Membership, StoredMembership, log_id};

    fn member(directory: u8, port: u16) -> Member {
        let endpoint = Endpoint { host: "a".to_owned(), port, security_protocol: "PLAINTEXT".to_owned() };
        Member { directory_id: DirectoryId(Uuid([directory; 16])), endpoint }
    }

    #[test]
    fn another_directory_under_a_known_id_is_another_member() {
        assert_eq!(required_change(None, &member(1, 1)), Change::Add);
        assert_eq!(required_change(Some(&member(1, 1)), &member(1, 1)), Change::None);
        assert_eq!(required_change(Some(&member(1, 1)), &member(1, 2)), Change::Move);
        assert_eq!(required_change(Some(&member(1, 1)), &member(2, 1)), Change::Replace);
        assert_eq!(required_change(Some(&member(1, 1)), &member(2, 2)), Change::Replace);
    }

    /// Nodes 1 to 4 exist, and 1 to 3 should vote.
    fn due(configs: &[&[u64]], matched: &[(u64, u64)]) -> Option<VoterChange> {
        due_change(&Intended::Configured([1, 2, 3].into()), &leader(configs, matched), |_| true)
    }

    /// The metrics of node 1 as the leader of nodes 1 to 4.
    fn leader(configs: &[&[u64]], matched: &[(u64, u64)]) -> RaftMetrics {
        let members: BTreeMap<u64, Member> = (1..=4).map(|id| (id, member(1, 1))).collect();
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let membership = Membership::new(configs, members).expect("the voters are members");
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.last_log_index = Some(1000);
        metrics.membership_config = Arc::new(StoredMembership::new(Some(log_id(1, 1)), membership));
        metrics.replication = Some(matched.iter().map(|(id, index)| (*id, Some(log_id(1, *index)))).collect());
        metrics
    }

    #[test]
    fn recorded_voters_are_promoted_and_demoted_while_a_majority_runs() {
        let check = |voters: &[u64], recorded: &[u64], dead: u64| {
            let metrics = leader(&[voters], &[(2, 1000), (3, 1000), (4, 1000)]);
            due_change(&Intended::Recorded(recorded.iter().copied().collect()), &metrics, |id| id != dead)
        };
        assert_eq!(check(&[1, 2, 3], &[1, 2, 4], 3), Some(VoterChange::Promote(4)));
        assert_eq!(check(&[1, 2, 3, 4], &[1, 2, 4], 3), Some(VoterChange::Demote(3)));
        assert_eq!(check(&[1, 2, 4], &[1, 2, 4], 0), None, "the removed node has caught up, and stays a learner");
        assert_eq!(check(&[1, 2, 3], &[1, 2, 3, 4], 4), None, "the new voter has died");
        assert_eq!(check(&[1, 2, 3], &[1, 2], 2), None, "a remaining voter has died");
        assert_eq!(check(&[1, 2, 3], &[3], 0), Some(VoterChange::Demote(2)), "the leader is demoted last");
        assert_eq!(due(&[&[1, 2, 3, 4]], &[]), None, "settings remove no voter");
    }

    #[test]
    fn intended_voters_are_promoted_once_they_have_caught_up() {
        assert_eq!(due(&[&[1, 2]], &[(2, 1000), (3, 100), (4, 1000)]), None);
        assert_eq!(due(&[&[1, 2]], &[(2, 1000), (3, 950), (4, 1000)]), Some(VoterChange::Promote(3)));
        assert_eq!(due(&[&[1, 2, 3]], &[(2, 1000), (3, 1000), (4, 1000)]), None);
    }

    #[test]
    fn a_join_request_protects_only_its_sender_from_removal() {
        let members = (1..=3).map(|id| (id, member(1, 1))).collect::<BTreeMap<u64, Member>>();
        let voters = BTreeSet::from([1]);
        let membership = Membership::new(vec![BTreeSet::from([1])], members).expect("the voters are members");
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.state = ServerState::Leader;
        metrics.membership_config = Arc::new(StoredMembership::new(Some(log_id(1, 1)), membership));
        let asked_at = BTreeMap::from([(2, Instant::now())]);
        let gone = unregistered(&voters, &metrics, &ClusterImage::default(), &asked_at);
        assert_eq!(gone.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), [3]);
    }

    #[test]
    fn an_interrupted_voter_change_is_completed() {
        assert_eq!(due(&[&[1, 2], &[1, 2, 3]], &[(2, 1000), (3, 1000)]), Some(VoterChange::Complete));
        assert_eq!(due(&[&[1, 2, 3], &[1, 2]], &[(2, 1000), (3, 100)]), Some(VoterChange::Complete));
    }
}
