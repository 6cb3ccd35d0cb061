//! Decides whether a node that is not a member, or has no leader, should form a quorum, join one or wait.
//!
//! This module is pure. [`super::formation`] collects its input, performs the step, and explains why the rules are
//! safe.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::Endpoint;
use vltava_peer::raft::DescribeResponse;
use vltava_types::DirectoryId;

use super::history::{self, FormationId};
use super::identity::directory_from_wire;
use crate::raft::types::Member;

/// The state and settings of the node that decides.
pub(crate) struct LocalNode<'a> {
    pub node_id: u64,
    pub directory_id: DirectoryId,
    pub is_pristine: bool,
    pub formation_id: Option<FormationId>,
    pub endpoint: &'a Endpoint,
    pub voters: &'a BTreeMap<u64, Endpoint>,
    pub bootstrap_servers: &'a [Endpoint],
}

/// Another node's description of itself, and the address at which it answered.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub endpoint: Endpoint,
    pub description: DescribeResponse,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Write the first membership. The cluster gets a formation id if all its voters can store one.
    Form {
        voters: BTreeMap<u64, Member>,
        with_id: bool,
    },
    /// Ask the leader at this address to add this node.
    Join(Endpoint),
    Wait(String),
    /// The only leader found belongs to another formation.
    ForeignLeader(u64),
}

pub(crate) fn decide(own: &LocalNode<'_>, answers: &[Answer]) -> Step {
    let formation_of = |answer: &Answer| history::id_from_wire(&answer.description.formation_id);
    let leads = |answer: &&Answer| answer.description.leader_id == Some(answer.description.node_id);
    let (related, foreign): (Vec<_>, Vec<_>) =
        answers.iter().partition(|answer| history::may_join(own.formation_id, formation_of(answer)));
    let formations: BTreeSet<_> = related.iter().copied().filter(leads).filter_map(formation_of).collect();
    if formations.len() > 1 {
        return Step::Wait("the other nodes lead different clusters; stop the nodes of the wrong one".to_owned());
    }
    if let Some(leader) = find_leader(own, &related) {
        return Step::Join(leader);
    }
    if let Some(leader) = foreign.into_iter().find(leads) {
        return Step::ForeignLeader(leader.description.node_id);
    }
    decide_formation(own, answers)
}

/// Prefers the address at which the leader itself responded, because the settings of either node may be out of date.
fn find_leader(own: &LocalNode<'_>, answers: &[&Answer]) -> Option<Endpoint> {
    let with_leader = || answers.iter().map(|answer| &answer.description).filter(|other| other.leader_id.is_some());
    let leads = |other: &DescribeResponse| other.leader_id == Some(other.node_id);
    // Terms are comparable only within one formation. A follower may be left over from another one, so prefer the
    // formation of a node that is itself a leader.
    let formation_id = &with_leader().max_by_key(|other| (leads(other), other.term))?.formation_id;
    let candidates = answers
        .iter()
        .filter(|answer| answer.description.leader_id.is_some() && answer.description.formation_id == *formation_id);
    let Answer { endpoint, description } =
        candidates.max_by_key(|answer| (answer.description.term, leads(&answer.description)))?;
    match description.leader_id? {
        leader_id if leader_id == own.node_id => None,
        leader_id if leader_id == description.node_id => Some(endpoint.clone()),
        // A description names no security protocol. The leader uses the same as the other voters.
        _ => {
            let known = own.voters.values().chain(own.bootstrap_servers).next().unwrap_or(endpoint);
            let port = u16::try_from(description.leader_port).ok()?;
            Some(Endpoint { host: description.leader_host.clone(), port, ..known.clone() })
        }
    }
}

/// The first voters are those of `controller.quorum.voters`, or else the bootstrap servers if this node is one of them.
fn decide_formation(own: &LocalNode<'_>, answers: &[Answer]) -> Step {
    if let Err(reason) = check_founder(own, answers) {
        return Step::Wait(reason);
    }
    let is_static = !own.voters.is_empty();
    let endpoint = own.voters.get(&own.node_id).unwrap_or(own.endpoint).clone();
    let mut voters = BTreeMap::from([(own.node_id, Member { directory_id: own.directory_id, endpoint })]);
    for Answer { endpoint, description } in answers {
        let endpoint = if is_static { own.voters.get(&description.node_id) } else { Some(endpoint) };
        if let Some((endpoint, directory_id)) = endpoint.zip(directory_from_wire(&description.directory_id)) {
            let member = Member { directory_id, endpoint: endpoint.clone() };
            if voters.entry(description.node_id).or_insert(member).directory_id != directory_id {
                return Step::Wait(format!("two voters have node.id {}", description.node_id));
            }
        }
    }
    if let Some(missing) = own.voters.keys().find(|id| !voters.contains_key(id)) {
        return Step::Wait(format!("another node answers at the address of voter {missing}"));
    }
    Step::Form { voters, with_id: answers.iter().all(|answer| answer.description.supports_formation_id) }
}

/// Succeeds if this node should form the quorum now. Otherwise returns the reason to wait.
fn check_founder(own: &LocalNode<'_>, answers: &[Answer]) -> Result<(), String> {
    let is_static = !own.voters.is_empty();
    let voters = own.voters.iter().filter(|(id, _)| **id != own.node_id).map(|(_, endpoint)| endpoint);
    let servers = own.bootstrap_servers.iter().filter(|server| !is_static && *server != own.endpoint);
    let silent = voters.chain(servers).filter(|endpoint| answers.iter().all(|answer| answer.endpoint != **endpoint));
    let silent: Vec<String> = silent.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)).collect();
    let silent =
        if silent.is_empty() { String::new() } else { format!("; no controller answers at {}", silent.join(", ")) };
    if !own.is_pristine {
        return Err(format!("this node has a log and waits for a leader{silent}"));
    }
    if answers.iter().any(|answer| !answer.description.pristine) {
        return Err(format!("another node has a log, so this node waits for a leader to add it{silent}"));
    }
    if !silent.is_empty() {
        return Err(format!("a new quorum is formed when every voter can be reached{silent}"));
    }
    if let Some(other) = answers.iter().find(|answer| !is_static && !answer.description.may_be_first_voter) {
        return Err(format!(
            "bootstrap server {} cannot be a first voter: it needs the controller role, and its own address in its \
             controller.quorum.bootstrap.servers",
            other.description.node_id
        ));
    }
    let others = answers.iter().map(|answer| answer.description.node_id);
    let is_listed = own.bootstrap_servers.contains(own.endpoint);
    let founder = own.voters.keys().next().copied().or_else(|| others.chain(is_listed.then_some(own.node_id)).min());
    if founder == Some(own.node_id) { Ok(()) } else { Err("the voter with the lowest id forms the quorum".to_owned()) }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use vltava_types::Uuid;

    use super::*;

    fn endpoint(id: u64) -> Endpoint {
        Endpoint { host: format!("node{id}"), port: 9093, security_protocol: "PLAINTEXT".to_owned() }
    }

    fn directory(id: u64) -> DirectoryId {
        DirectoryId(Uuid([u8::try_from(id).expect("a small id"); 16]))
    }

    fn answer(id: u64, pristine: bool, leader_id: Option<u64>) -> Answer {
        let description = DescribeResponse {
            node_id: id,
            directory_id: Bytes::copy_from_slice(&directory(id).0.0),
            pristine,
            leader_id,
            leader_host: "leader".to_owned(),
            leader_port: 1,
            supports_formation_id: true,
            may_be_first_voter: true,
            ..DescribeResponse::default()
        };
        Answer { endpoint: endpoint(id), description }
    }

    /// A node of this formation that follows `leader_id` in `term`.
    fn formed(id: u64, leader_id: u64, formation: u8, term: u64) -> Answer {
        let mut answer = answer(id, false, Some(leader_id));
        answer.description.formation_id = history::id_to_wire(Some(Uuid([formation; 16])));
        answer.description.term = term;
        answer
    }

    /// `own` is the node's id, whether it is pristine, and its formation.
    fn step(own: (u64, bool, Option<u8>), voters: &[u64], servers: &[u64], answers: &[Answer]) -> String {
        let own = LocalNode {
            node_id: own.0,
            directory_id: directory(own.0),
            is_pristine: own.1,
            formation_id: own.2.map(|formation| Uuid([formation; 16])),
            endpoint: &endpoint(own.0),
            voters: &voters.iter().map(|id| (*id, endpoint(*id))).collect(),
            bootstrap_servers: &servers.iter().copied().map(endpoint).collect::<Vec<_>>(),
        };
        match decide(&own, answers) {
            Step::Form { voters, with_id: true } => format!("form with {:?}", voters.keys()),
            Step::Form { voters, with_id: false } => format!("form with {:?}, without an id", voters.keys()),
            Step::Join(endpoint) => format!("join {}", endpoint.host),
            Step::Wait(reason) => format!("wait: {reason}"),
            Step::ForeignLeader(id) => format!("refuse {id}"),
        }
    }

    /// Static voters and bootstrap servers that name all three nodes lead to the same step.
    #[track_caller]
    fn check(own: (u64, bool), answers: &[Answer], expected: &str) {
        assert_eq!(step((own.0, own.1, None), &[1, 2, 3], &[], answers), expected, "static voters");
        assert_eq!(step((own.0, own.1, None), &[], &[1, 2, 3], answers), expected, "bootstrap servers");
    }

    #[test]
    fn the_lowest_voter_forms_the_quorum_when_all_are_pristine() {
        assert_eq!(step((1, true, None), &[1], &[], &[]), "form with [1]");
        let mut fresh = [answer(2, true, None), answer(3, true, None)];
        check((1, true), &fresh, "form with [1, 2, 3]");
        fresh[1].description.supports_formation_id = false;
        check((1, true), &fresh, "form with [1, 2, 3], without an id");
    }

    #[test]
    fn no_quorum_forms_while_a_voter_is_unreachable_or_has_a_log() {
        check(
            (1, true),
            &[answer(2, true, None)],
            "wait: a new quorum is formed when every voter can be reached; no controller answers at node3:9093",
        );
        check(
            (1, true),
            &[answer(2, true, None), answer(3, false, None)],
            "wait: another node has a log, so this node waits for a leader to add it",
        );
        let others = "wait: the voter with the lowest id forms the quorum";
        check((2, true), &[answer(1, true, None), answer(3, true, None)], others);
        let fresh = [answer(2, true, None), answer(3, true, None)];
        check((1, false), &fresh, "wait: this node has a log and waits for a leader");
        assert_eq!(step((1, true, None), &[], &[2, 3], &fresh), others, "this node is not a bootstrap server");
    }

    #[test]
    fn two_bootstrap_servers_with_one_id_form_nothing() {
        let mut twin = answer(3, true, None);
        twin.description.node_id = 2;
        let answers = [answer(2, true, None), twin];
        assert_eq!(step((1, true, None), &[], &[1, 2, 3], &answers), "wait: two voters have node.id 2");
    }

    #[test]
    fn a_bootstrap_server_without_the_controller_role_is_reported() {
        let mut answers = [answer(2, true, None), answer(3, true, None)];
        answers[1].description.may_be_first_voter = false;
        let step = step((1, true, None), &[], &[1, 2, 3], &answers);
        assert!(step.starts_with("wait: bootstrap server 3 cannot be a first voter"), "{step}");
    }

    #[test]
    fn a_node_that_finds_a_leader_joins_it() {
        check((1, true), &[answer(2, false, Some(2)), answer(3, false, Some(2))], "join node2");
        check((9, true), &[answer(2, false, Some(7))], "join leader");
        check((1, true), &[answer(3, false, Some(2))], "join leader");
        check((1, true), &[formed(2, 2, 1, 4), formed(3, 7, 1, 5)], "join leader");
    }

    #[test]
    fn a_node_with_a_log_joins_only_its_own_formation() {
        let survivor = |answers: &[Answer]| step((3, false, Some(1)), &[], &[1, 2, 3], answers);
        assert_eq!(survivor(&[formed(1, 1, 2, 9)]), "refuse 1");
        assert_eq!(survivor(&[answer(1, false, Some(1))]), "refuse 1", "formed by an earlier release");
        assert_eq!(survivor(&[formed(1, 1, 2, 9), formed(2, 2, 1, 4)]), "join node2");
    }

    #[test]
    fn an_empty_node_does_not_choose_between_two_clusters() {
        let split = [formed(1, 1, 2, 9), formed(2, 2, 1, 4)];
        check((3, true), &split, "wait: the other nodes lead different clusters; stop the nodes of the wrong one");
        check((3, true), &[formed(1, 7, 2, 9), formed(2, 2, 1, 4)], "join node2");
    }
}
