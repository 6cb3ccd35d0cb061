//! How a quorum comes into being, and how nodes come into it.
//!
//! There is no format step, so the first start must tell a new cluster from a node that lost its disk. The rule: the
//! voter with the lowest id writes the first membership, once, if **every** configured voter has answered that its
//! directory is pristine: no entry, no vote, ever. One voter that remembers something, or cannot be asked, and nothing
//! is formed. Directory ids are part of that membership, and a node votes only when asked under its present directory id;
//! so a voter that is wiped between answering and voting does not vote.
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
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;
use vltava_host::random;
use vltava_metadata::Endpoint;
use vltava_peer::raft::{DescribeResponse, JoinRequest, RaftClient};
use vltava_types::{DirectoryId, Uuid};

use crate::active_controller::LeaderContact;
use crate::identity::{Identity, directory_from_wire};
use crate::log_store::LogStore;
use crate::standalone::is_only_voter;
use crate::types::{Member, Raft, RaftMetrics};

/// How often other voters are asked.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

/// How long they may take to answer.
const DESCRIBE_DEADLINE: Duration = Duration::from_millis(500);

/// Changing the membership takes several entries, and a slow disk.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);

/// How often a member makes sure that it is one.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A member that hears of no leader for so long asks whether it still is one. Elections take less.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Forms the quorum or joins it, then keeps this node recorded as it is. Never ends.
pub(crate) async fn run(
    identity: Arc<Identity>,
    raft: Raft,
    log_store: LogStore,
    leader_contact: Arc<LeaderContact>,
    configured_cluster_id: Option<String>,
) {
    let configured = clients(&identity);
    let mut attempts = 0u32;
    loop {
        if is_recorded(&identity, &raft.metrics().borrow_watched()) {
            sleep(RECHECK_INTERVAL).await;
            if is_led(&raft, &leader_contact) {
                continue;
            }
        }
        let descriptions = describe(&[configured.clone(), added_voters(&identity)].concat()).await;
        let own = (identity.node_id, identity.directory_id, log_store.is_pristine());
        match decide(own, &identity.voters, &descriptions) {
            Step::Form(directories) => {
                form(&identity, &raft, &log_store, configured_cluster_id.as_deref(), directories).await
            }
            // Any other leader belongs to a separate cluster, whose log would overwrite this node's.
            Step::Join(_) if is_only_voter(&identity, &raft).await => {}
            Step::Join(leader) => join(&identity, with_quorum_protocol(&identity, leader)).await,
            Step::Wait(reason) => {
                if attempts.is_multiple_of(50) {
                    tracing::info!(reason, "waiting for the metadata quorum");
                }
            }
        }
        attempts += 1;
        sleep(ATTEMPT_INTERVAL).await;
    }
}

/// What a node should do that is not recorded as a member, or may be one no more.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Write the first membership, with these directories.
    Form(BTreeMap<u64, DirectoryId>),
    /// Ask this leader.
    Join(Endpoint),
    Wait(&'static str),
}

/// `own` is this node's id, directory, and whether that is pristine; `descriptions` are the answers of others.
fn decide(own: (u64, DirectoryId, bool), voters: &BTreeMap<u64, Endpoint>, descriptions: &[DescribeResponse]) -> Step {
    let (own_id, own_directory, is_pristine) = own;
    let leader = descriptions.iter().filter(|other| other.leader_id.is_some()).max_by_key(|other| other.term);
    if let Some(leader) = leader
        && leader.leader_id != Some(own_id)
        && let Ok(port) = u16::try_from(leader.leader_port)
    {
        let known = leader.leader_id.and_then(|leader_id| voters.get(&leader_id)).cloned();
        let described = Endpoint { host: leader.leader_host.clone(), port, security_protocol: "PLAINTEXT".to_owned() };
        return Step::Join(known.unwrap_or(described));
    }
    if voters.keys().next() != Some(&own_id) {
        return Step::Wait("another voter forms the quorum, or is being elected");
    }
    if !is_pristine {
        return Step::Wait("this node has a log and waits for a leader");
    }
    let mut directories = BTreeMap::from([(own_id, own_directory)]);
    for other in descriptions {
        if !other.pristine {
            return Step::Wait(
                "another voter has a log, so this node lost its own: it waits for a leader to take it in",
            );
        }
        if let (true, Some(directory)) = (voters.contains_key(&other.node_id), directory_from_wire(&other.directory_id))
        {
            directories.insert(other.node_id, directory);
        }
    }
    if directories.len() < voters.len() {
        return Step::Wait("a new quorum is formed when every voter can be reached");
    }
    Step::Form(directories)
}

async fn form(
    identity: &Identity,
    raft: &Raft,
    log_store: &LogStore,
    configured_cluster_id: Option<&str>,
    directories: BTreeMap<u64, DirectoryId>,
) {
    let cluster_id =
        configured_cluster_id.map_or_else(|| Uuid::from_random(random::bytes()).to_string(), ToOwned::to_owned);
    if let Err(error) = log_store.save_cluster_id(&cluster_id).await {
        tracing::error!(%error, "the metadata quorum cannot be formed");
        return;
    }
    identity.set_cluster_id(&cluster_id);
    let members: BTreeMap<u64, Member> = directories
        .into_iter()
        .map(|(node_id, directory_id)| {
            let endpoint = if node_id == identity.node_id { Some(&identity.endpoint) } else { None };
            let endpoint = identity.voters.get(&node_id).or(endpoint).expect("a voter has an endpoint").clone();
            (node_id, Member { directory_id, endpoint })
        })
        .collect();
    tracing::info!(cluster_id, voters = ?members.keys(), "forming a new metadata quorum");
    if let Err(error) = raft.initialize(members).await {
        tracing::error!(%error, "the metadata quorum cannot be formed");
    }
}

/// A description names no security protocol. The leader uses the one that the voters and bootstrap servers use.
fn with_quorum_protocol(identity: &Identity, leader: Endpoint) -> Endpoint {
    match identity.voters.values().chain(&identity.bootstrap_servers).next() {
        Some(known) => Endpoint { security_protocol: known.security_protocol.clone(), ..leader },
        None => leader,
    }
}

async fn join(identity: &Identity, leader: Endpoint) {
    // Addressed to nobody in particular: this node may not know the leader's directory.
    let request = JoinRequest {
        envelope: Some(identity.envelope(0, DirectoryId::ZERO)),
        host: identity.endpoint.host.clone(),
        port: u32::from(identity.endpoint.port),
        security_protocol: identity.endpoint.security_protocol.clone(),
    };
    match RaftClient::new(&leader).join(request, JOIN_DEADLINE).await {
        Ok(response) if response.accepted => {}
        Ok(response) => tracing::info!(reason = response.message, "the leader does not take this node in"),
        Err(error) => tracing::info!(%error, "the leader does not take this node in"),
    }
}

/// Whether it is committed that this node is a member, as it is. A leader writes to new members before that, and may be
/// deposed: the next one has never heard of them.
fn is_recorded(identity: &Identity, metrics: &RaftMetrics) -> bool {
    let own = identity.member();
    metrics.committed_membership_config.get_node(&identity.node_id).is_some_and(|member| {
        // After a change of voters, other nodes may not have this node in their settings.
        let is_addressed_by_config = identity.voters.get(&identity.node_id).is_some_and(|configured| {
            identity.recorded_voters().is_none()
                || (configured.host == member.endpoint.host && configured.port == member.endpoint.port)
        });
        member.directory_id == own.directory_id && (is_addressed_by_config || member.endpoint == own.endpoint)
    })
}

/// Whether this node leads, or a leader has reached it since it started, and lately.
fn is_led(raft: &Raft, leader_contact: &LeaderContact) -> bool {
    let leads = raft.metrics().borrow_watched().state == ServerState::Leader;
    let (leader_id, silence) = leader_contact.silence();
    leads || (leader_id.is_some() && silence < MAX_SILENCE)
}

fn clients(identity: &Identity) -> Vec<RaftClient> {
    let voters = identity.voters.iter().filter(|(voter, _)| **voter != identity.node_id);
    let voters = voters.map(|(voter, endpoint)| identity.peers.client(*voter, endpoint));
    voters.chain(identity.bootstrap_servers.iter().map(RaftClient::new)).collect()
}

/// The voters in this node's log that its settings do not name. All the configured ones may have been replaced.
fn added_voters(identity: &Identity) -> Vec<RaftClient> {
    let Some(membership) = identity.membership() else { return vec![] };
    let added = membership.voter_ids().filter(|id| *id != identity.node_id && !identity.voters.contains_key(id));
    added.filter_map(|id| Some(identity.peers.client(id, &membership.get_node(&id)?.endpoint))).collect()
}

pub(crate) async fn describe(others: &[RaftClient]) -> Vec<DescribeResponse> {
    let answers = join_all(others.iter().map(|other| other.describe(DESCRIBE_DEADLINE))).await;
    answers.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use openraft::raft::AppendEntriesRequest;

    use super::*;
    use crate::testing::start_raft;
    use crate::types::{Entry, Membership, Payload, TypeConfig, Vote, log_id};

    const PATIENCE: Option<Duration> = Some(Duration::from_secs(20));

    fn voters(ids: &[u64]) -> BTreeMap<u64, Endpoint> {
        let endpoint =
            |id: u64| Endpoint { host: format!("node{id}"), port: 9093, security_protocol: "PLAINTEXT".to_owned() };
        ids.iter().map(|id| (*id, endpoint(*id))).collect()
    }

    fn directory(id: u64) -> DirectoryId {
        DirectoryId(Uuid([u8::try_from(id).expect("a small id"); 16]))
    }

    fn answer(id: u64, pristine: bool, leader_id: Option<u64>) -> DescribeResponse {
        DescribeResponse {
            node_id: id,
            directory_id: Bytes::copy_from_slice(&directory(id).0.0),
            pristine,
            leader_id,
            leader_host: "leader".to_owned(),
            leader_port: 1,
            ..DescribeResponse::default()
        }
    }

    fn check(own: (u64, bool), voter_ids: &[u64], answers: &[DescribeResponse], expected: &expect_test::Expect) {
        let step = decide((own.0, directory(own.0), own.1), &voters(voter_ids), answers);
        let text = match step {
            Step::Form(directories) => format!("form with {:?}", directories.keys()),
            Step::Join(endpoint) => format!("join {}", endpoint.host),
            Step::Wait(reason) => format!("wait: {reason}"),
        };
        expected.assert_eq(&text);
    }

    #[test]
    fn the_lowest_voter_forms_the_quorum_when_all_are_pristine() {
        check((1, true), &[1], &[], &expect_test::expect!["form with [1]"]);
        let fresh = [answer(2, true, None), answer(3, true, None)];
        check((1, true), &[1, 2, 3], &fresh, &expect_test::expect!["form with [1, 2, 3]"]);
    }

    #[test]
    fn nothing_is_formed_while_a_voter_is_silent_or_remembers() {
        let silent = [answer(2, true, None)];
        check(
            (1, true),
            &[1, 2, 3],
            &silent,
            &expect_test::expect!["wait: a new quorum is formed when every voter can be reached"],
        );
        let remembers = [answer(2, true, None), answer(3, false, None)];
        check(
            (1, true),
            &[1, 2, 3],
            &remembers,
            &expect_test::expect![
                "wait: another voter has a log, so this node lost its own: it waits for a leader to take it in"
            ],
        );
        let fresh = [answer(1, true, None), answer(3, true, None)];
        check(
            (2, true),
            &[1, 2, 3],
            &fresh,
            &expect_test::expect!["wait: another voter forms the quorum, or is being elected"],
        );
        let after_a_crash = [answer(2, true, None), answer(3, true, None)];
        check(
            (1, false),
            &[1, 2, 3],
            &after_a_crash,
            &expect_test::expect!["wait: this node has a log and waits for a leader"],
        );
    }

    #[test]
    fn who_finds_a_leader_joins_it() {
        let formed = [answer(2, false, Some(2)), answer(3, false, Some(2))];
        check((1, true), &[1, 2, 3], &formed, &expect_test::expect!["join node2"]);
        check((9, true), &[2, 3], &[answer(2, false, Some(7))], &expect_test::expect!["join leader"]);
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
