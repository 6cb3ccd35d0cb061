//! What would suffer if some nodes stopped now. Pure: no I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::facts::{Cause, Check, Facts, PartitionState, Quorum, Voter};
use crate::failures::some_of;

/// The answer to whether some nodes can stop together. They can if it has neither harms nor gaps.
#[derive(Debug)]
pub struct StopImpact {
    /// Worst first.
    pub harms: Vec<Harm>,
    /// What could not be checked, and why.
    pub gaps: Vec<String>,
}

#[derive(Debug)]
pub enum Harm {
    QuorumLost { voters: usize, left: usize },
    Topic { name: String, effect: Effect, partitions: Vec<i32> },
}

/// What a stop does to a partition, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    Offline,
    RefusesWrites { min_insync_replicas: usize },
}

/// Why the question has no answer.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopError {
    #[error("cannot check a stop without the quorum: stop no further node, and see `vltava doctor`")]
    QuorumLost,
    #[error("the cluster has no broker or voter with the id {}", some_of(.0))]
    UnknownNodes(Vec<i32>),
    #[error("no node is known in the rack {0:?}; `vltava brokers` lists the racks")]
    UnknownRack(String),
}

impl StopImpact {
    pub fn of(facts: &Facts, nodes: &BTreeSet<i32>) -> Result<Self, StopError> {
        let mut harms = vec![];
        let voters: Option<&[Voter]> = match &facts.quorum {
            Quorum::Lost => return Err(StopError::QuorumLost),
            Quorum::Unknown => None,
            Quorum::Absent => Some(&[]),
            Quorum::Available(voters) => Some(voters),
        };
        if let Some(voters) = voters {
            let is_known = |id: &i32| facts.brokers.contains_key(id) || voters.iter().any(|voter| voter.id == *id);
            let unknown = Vec::from_iter(nodes.iter().copied().filter(|id| !is_known(id)));
            if !unknown.is_empty() && !facts.brokers.is_empty() {
                return Err(StopError::UnknownNodes(unknown));
            }
            harms.extend(quorum_harm(voters, nodes, facts));
        }
        let mut affected: BTreeMap<(Effect, &String), Vec<i32>> = BTreeMap::new();
        let hosted = facts.partitions.iter().filter(|(_, state)| state.replicas.iter().any(|id| nodes.contains(id)));
        for ((topic, index), state) in hosted {
            if let Some(effect) = Effect::of(topic, state, nodes, facts) {
                affected.entry((effect, topic)).or_default().push(*index);
            }
        }
        let topics = affected.into_iter();
        harms.extend(topics.map(|((effect, name), partitions)| Harm::Topic { name: name.clone(), effect, partitions }));
        Ok(Self { harms, gaps: gaps(facts) })
    }
}

/// The nodes in these racks. A running node whose rack is unknown may be among them, so it becomes a gap.
pub(super) fn nodes_in_racks(facts: &mut Facts, racks: &[String]) -> Result<BTreeSet<i32>, StopError> {
    let known = facts.racks();
    let mut nodes = BTreeSet::new();
    let voters = if let Quorum::Available(voters) = &facts.quorum { voters.as_slice() } else { &[] };
    let voters = voters.iter().filter(|voter| !voter.is_down).map(|voter| voter.id);
    let running = facts.brokers.keys().copied().filter(|id| !facts.is_down(*id)).chain(voters);
    let unplaced = BTreeSet::from_iter(running.filter(|id| facts.rack(*id).is_none()));
    for rack in racks {
        match known.get(rack.as_str()) {
            Some(members) => nodes.extend(members),
            None if facts.brokers.is_empty() => {}
            None => return Err(StopError::UnknownRack(rack.clone())),
        }
    }
    for id in unplaced {
        facts.add_gap(Check::Brokers, format!("node {id}"), Cause::Failed("no broker.rack is known".to_owned()));
    }
    Ok(nodes)
}

impl Harm {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::QuorumLost { .. } => "quorum-lost",
            Self::Topic { effect: Effect::Offline, .. } => "offline",
            Self::Topic { effect: Effect::RefusesWrites { .. }, .. } => "refuses-writes",
        }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::QuorumLost { voters, left } => {
                write!(formatter, "the metadata quorum would be lost: {left} of {voters} voters would be left")
            }
            Self::Topic { name, effect, partitions } => {
                let plural = if partitions.len() == 1 { "" } else { "s" };
                let place = format!("partition{plural} {}", some_of(partitions));
                match effect {
                    Effect::Offline => {
                        write!(formatter, "{name} would be offline in {place}: no other replica is in sync")
                    }
                    Effect::RefusesWrites { min_insync_replicas } => write!(
                        formatter,
                        "{name} would refuse acks=all writes in {place}: fewer than {min_insync_replicas} replicas \
                         would be in sync (min.insync.replicas)"
                    ),
                }
            }
        }
    }
}

impl Effect {
    /// `None` if the partition is no worse off without `nodes`.
    pub(super) fn of(topic: &str, state: &PartitionState, nodes: &BTreeSet<i32>, facts: &Facts) -> Option<Self> {
        state.leader?;
        let stays = |id: &&i32| !nodes.contains(id) && !facts.is_down(**id);
        let in_sync = Vec::from_iter(state.isr.iter().filter(stays));
        // Brokers cap the setting at the number of replicas, without those that a move is still filling.
        let filled = state.replicas.iter().filter(|id| in_sync.contains(id) || !state.adding.contains(id)).count();
        let required = facts.min_insync_replicas(topic, state).min(filled);
        // A partition that already refuses writes also needs the replicas that are catching up.
        let is_needed = |id: &i32| {
            let ends_recovery =
                || state.replicas.contains(id) && state.replicas.iter().filter(stays).count() < required;
            !facts.is_down(*id) && (state.isr.contains(id) || ends_recovery())
        };
        if !nodes.iter().any(is_needed) {
            None
        } else if in_sync.is_empty() {
            Some(Self::Offline)
        } else {
            (in_sync.len() < required).then_some(Self::RefusesWrites { min_insync_replicas: required })
        }
    }
}

fn quorum_harm(voters: &[Voter], nodes: &BTreeSet<i32>, facts: &Facts) -> Option<Harm> {
    let (stopping, staying): (Vec<_>, Vec<_>) =
        voters.iter().filter(|voter| !voter.is_down).partition(|voter| nodes.contains(&voter.id));
    // A node that shuts down is fenced seconds before its voter counts as silent.
    let is_fenced = |voter: &Voter| facts.brokers.get(&voter.id).is_some_and(|broker| broker.is_fenced);
    let left = staying.into_iter().filter(|voter| !is_fenced(voter)).count();
    (!stopping.is_empty() && left <= voters.len() / 2).then_some(Harm::QuorumLost { voters: voters.len(), left })
}

/// One line for each cause.
fn gaps(facts: &Facts) -> Vec<String> {
    let mut subjects: BTreeMap<&Cause, BTreeSet<&str>> = BTreeMap::new();
    for gap in &facts.gaps {
        if matches!(gap.check, Check::Quorum | Check::Brokers | Check::Partitions | Check::Reassignments) {
            let subject = if gap.subject.is_empty() { gap.check.name() } else { &gap.subject };
            subjects.entry(&gap.cause).or_default().insert(subject);
        }
    }
    let lines = subjects.into_iter().map(|(cause, subjects)| {
        let why = match cause {
            Cause::Denied(permission) => &format!("that needs {permission}"),
            Cause::TimedOut => "no answer in time",
            Cause::Outage(outage) => outage,
            Cause::Failed(error) => error.as_str(),
        };
        format!("cannot check {}: {why}", some_of(subjects))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::health::facts::{Broker, TopicConfig};

    /// Brokers 1 to 4 and these voters.
    fn cluster(voters: &[i32]) -> Facts {
        Facts {
            quorum: Quorum::Available(voters.iter().map(|&id| Voter { id, ..Voter::default() }).collect()),
            brokers: (1..=4).map(|id| (id, Broker::default())).collect(),
            ..Facts::default()
        }
    }

    fn add(facts: &mut Facts, topic: &str, min_insync_replicas: usize, [replicas, isr, adding]: [&[i32]; 3]) {
        let leader = isr.first().copied();
        let replicas = replicas.into();
        let isr = isr.into();
        let adding = adding.into();
        let state = PartitionState { leader, replicas, isr, adding, ..PartitionState::default() };
        facts.partitions.insert((topic.to_owned(), 0), state);
        facts.topics.insert(topic.to_owned(), TopicConfig { min_insync_replicas, ..TopicConfig::default() });
    }

    fn answer(facts: &Facts, nodes: &[i32]) -> String {
        match StopImpact::of(facts, &nodes.iter().copied().collect()) {
            Ok(impact) => impact.harms.iter().map(Harm::to_string).chain(impact.gaps).map(|line| line + "\n").collect(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn only_the_topics_that_need_the_broker_are_named() {
        let mut facts = cluster(&[1, 2, 3]);
        add(&mut facts, "healthy", 2, [&[1, 2, 3], &[1, 2, 3], &[]]);
        add(&mut facts, "elsewhere", 2, [&[1, 2], &[1], &[]]);
        add(&mut facts, "already-offline", 1, [&[3], &[], &[]]);
        add(&mut facts, "out-of-sync", 2, [&[1, 2, 3], &[1, 2], &[]]);
        add(&mut facts, "recovers-without-it", 2, [&[1, 2, 3], &[1], &[]]);
        add(&mut facts, "moving-there", 2, [&[1, 3], &[1], &[3]]);
        add(&mut facts, "just-moved-there", 2, [&[1, 3], &[1, 3], &[3]]);
        assert_eq!(answer(&facts, &[3]), "");
        add(&mut facts, "alone", 2, [&[3], &[3], &[]]);
        add(&mut facts, "moving-away", 1, [&[3, 4], &[3], &[4]]);
        add(&mut facts, "pair", 3, [&[1, 3], &[1, 3], &[]]);
        add(&mut facts, "degraded", 2, [&[1, 2, 3], &[1, 3], &[]]);
        add(&mut facts, "catching-up", 2, [&[1, 3], &[1], &[]]);
        expect![[r#"
            alone would be offline in partition 0: no other replica is in sync
            moving-away would be offline in partition 0: no other replica is in sync
            catching-up would refuse acks=all writes in partition 0: fewer than 2 replicas would be in sync (min.insync.replicas)
            degraded would refuse acks=all writes in partition 0: fewer than 2 replicas would be in sync (min.insync.replicas)
            pair would refuse acks=all writes in partition 0: fewer than 2 replicas would be in sync (min.insync.replicas)
        "#]]
        .assert_eq(&answer(&facts, &[3]));
    }

    #[test]
    fn a_majority_of_voters_must_be_left() {
        let lost = "the metadata quorum would be lost: 1 of 3 voters would be left\n";
        let mut facts = cluster(&[1, 2, 100]);
        assert_eq!(answer(&facts, &[100, 3, 4]), "");
        assert_eq!(answer(&facts, &[100, 1]), lost);
        facts.brokers.get_mut(&2).unwrap().is_fenced = true;
        assert_eq!(answer(&facts, &[100]), lost, "voter 2 is not silent yet");
        assert_eq!(answer(&facts, &[2, 3]), "");
        let mut facts = cluster(&[100, 101, 102]);
        let Quorum::Available(voters) = &mut facts.quorum else { unreachable!() };
        voters[2].is_down = true;
        assert_eq!([100, 102, 1].map(|id| answer(&facts, &[id])), [lost, "", ""]);
    }

    #[test]
    fn a_rack_stands_for_its_nodes_and_a_node_without_one_is_a_gap() {
        let mut facts = cluster(&[1, 2, 100]);
        for (broker, rack) in facts.brokers.values_mut().zip(["a", "b", "a"]) {
            broker.rack = Some(rack.to_owned());
        }
        assert_eq!(nodes_in_racks(&mut facts, &["c".to_owned()]), Err(StopError::UnknownRack("c".to_owned())));
        assert_eq!(nodes_in_racks(&mut facts, &["a".to_owned()]), Ok([1, 3].into()));
        assert_eq!(answer(&facts, &[1, 3]), "cannot check node 100, node 4: no broker.rack is known\n");
    }

    #[test]
    fn what_is_unknown_is_never_a_yes() {
        let mut facts = cluster(&[1]);
        assert_eq!(answer(&facts, &[8, 2, 9]), "the cluster has no broker or voter with the id 8, 9");
        facts.quorum = Quorum::Absent;
        assert_eq!(answer(&facts, &[9]), "the cluster has no broker or voter with the id 9");
        facts.quorum = Quorum::Unknown;
        facts.add_gap(Check::Quorum, "", Cause::Denied("Describe on the cluster"));
        facts.add_gap(Check::Throttles, "", Cause::TimedOut);
        assert_eq!(answer(&facts, &[100]), "cannot check quorum: that needs Describe on the cluster\n");
        facts.quorum = Quorum::Lost;
        assert_eq!(answer(&facts, &[2]), StopError::QuorumLost.to_string());
    }
}
