//! The records that one more failure would lose.

use crate::health::facts::{Check, Facts};
use crate::health::finding::{Finding, Severity};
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
            "Add replicas with `vltava reassign move TOPIC PARTITION --replicas BROKERS`.",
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
