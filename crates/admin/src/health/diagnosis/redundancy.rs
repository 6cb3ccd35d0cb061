//! The records that one more failure would lose, and the writes that it would stop.

use std::collections::BTreeSet;

use vltava_metadata::balancer::{Condition, Reason};

use super::balancer::{is, is_acting};
use crate::failures::some_of;
use crate::health::facts::{Check, Facts, PartitionState};
use crate::health::finding::{Finding, Severity};
use crate::health::stopping::Effect;
use crate::moves::names;

pub fn single_copies(facts: &Facts) -> Vec<Finding> {
    // A cluster of one broker is for development, and has no place for a second copy.
    if facts.brokers.len() < 2 {
        return vec![];
    }
    let single = facts.partitions.iter().filter(|(_, state)| state.leader.is_some() && state.isr.len() == 1);
    // A replica that is still being added has not fallen out of sync.
    let (unreplicated, degraded): (Vec<_>, Vec<_>) =
        single.partition(|(_, state)| state.replicas.len() <= state.adding.len() + 1);
    let kinds = [
        (
            degraded,
            Severity::Warning,
            "in-sync replica",
            "Stop none of their leaders until another replica is in sync.",
        ),
        (
            unreplicated,
            Severity::Note,
            "replica",
            "Add replicas with `vltava topics set-replication-factor TOPIC FACTOR`.",
        ),
    ];
    let findings =
        kinds.into_iter().filter(|(partitions, ..)| !partitions.is_empty()).map(|(partitions, severity, copy, fix)| {
            let partitions = names(partitions.iter().map(|(partition, _)| *partition));
            Finding::new(
                severity,
                Check::Partitions,
                format!("only one {copy}, so one failed disk can lose records: {partitions}"),
                fix,
            )
        });
    findings.collect()
}

/// The topics that need all their replicas. A single replica and a missing one have findings of their own.
pub fn no_spare_replica(facts: &Facts) -> Vec<Finding> {
    let needs_all = |topic: &str, state: &PartitionState| {
        let is_settled = state.isr.len() == state.replicas.len() && !state.is_reassigning;
        let effect = Effect::of(topic, state, &BTreeSet::from_iter(state.leader), facts);
        is_settled && matches!(effect, Some(Effect::RefusesWrites { .. }))
    };
    let affected = facts.partitions.iter().filter(|((topic, _), state)| needs_all(topic, state));
    let topics = BTreeSet::from_iter(affected.map(|((topic, _), _)| topic));
    if topics.is_empty() {
        return vec![];
    }
    let problem =
        format!("min.insync.replicas needs every replica, so one restart stops acks=all writes: {}", some_of(topics));
    let fix = "Add replicas with `vltava topics set-replication-factor TOPIC FACTOR`. Or lower min.insync.replicas, \
               so that fewer copies acknowledge a write. `vltava brokers can-stop ID` lists all topics that need a broker.";
    vec![Finding::new(Severity::Note, Check::Partitions, problem, fix)]
}

/// The partitions whose replicas share a rack although a broker in another rack could take one.
pub fn racks(facts: &Facts) -> Vec<Finding> {
    let rack = |id: &i32| facts.brokers.get(id)?.rack.as_deref();
    let takes_replicas = |id: &&i32| {
        let known = facts.balancer.iter().flat_map(|status| &status.brokers).find(|broker| broker.id == **id);
        let closed = [Condition::Draining, Condition::Cordoned, Condition::Emptied];
        !facts.is_down(**id) && known.is_none_or(|it| !closed.iter().any(|condition| is(it, *condition)))
    };
    // While some brokers have no rack, the racks say nothing.
    let usable: Option<BTreeSet<&str>> = facts.brokers.keys().filter(takes_replicas).map(rack).collect();
    let Some(usable) = usable.filter(|_| facts.knows_reassignments) else { return vec![] };
    let is_crowded = |state: &PartitionState| {
        let used: Option<BTreeSet<&str>> = state.replicas.iter().map(rack).collect();
        !state.is_reassigning && used.is_some_and(|used| used.len() < state.replicas.len() && !usable.is_subset(&used))
    };
    let crowded = Vec::from_iter(facts.partitions.iter().filter(|(_, state)| is_crowded(state)).map(|(id, _)| id));
    if crowded.is_empty() {
        return vec![];
    }
    let problem = format!("replicas are in fewer racks than they could be: {}", names(crowded));
    let finding = |fix: &str| Finding::warning(Check::Partitions, &problem, fix);
    let Some(status) = &facts.balancer else {
        return vec![finding("Spread them with `vltava reassign move TOPIC PARTITION --replicas BROKERS`.")];
    };
    vec![match status.obstacles.iter().find(|obstacle| obstacle.reason == Reason::Racks.name()) {
        Some(obstacle) => finding(&format!("The balancer cannot spread them all: {}.", obstacle.text)),
        None if is_acting(status) => finding(
            "The balancer spreads them while all brokers are active, except those that an operator has placed. To move \
             those too:",
        )
        .with_command(["brokers", "rebalance"]),
        None if status.is_paused => finding("Resume the balancer, and run `vltava brokers rebalance`."),
        None => finding("Spread them:").with_command(["brokers", "rebalance"]),
    }]
}
