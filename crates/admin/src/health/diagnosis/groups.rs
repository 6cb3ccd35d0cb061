//! The groups that retention has overtaken, or soon will.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use vltava_client::admin::Partition;

use crate::failures::some_of;
use crate::health::facts::{Check, Facts, Risk};
use crate::health::finding::{Finding, Severity};
use crate::moves::names;

/// A warning for each group that runs. The others may be abandoned, so they share a note.
pub fn retention(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![];
    let mut idle = BTreeMap::<Risk, Vec<(&str, i64)>>::new();
    for group in &facts.groups {
        let mut found: BTreeMap<(Risk, bool), (Vec<&Partition>, i64)> = BTreeMap::new();
        for (partition, risk, offsets) in group.risks(&facts.logs) {
            let (partitions, total) = found.entry((risk, group.consumes(&partition.0))).or_default();
            partitions.push(partition);
            *total = total.saturating_add(offsets);
        }
        for ((risk, is_consumed), (partitions, total)) in found {
            match is_consumed {
                true => findings.push(warning(&group.name, risk, &names(partitions), total)),
                false => idle.entry(risk).or_default().push((&group.name, total)),
            }
        }
    }
    findings.extend(idle.into_iter().map(|(risk, groups)| note(risk, groups)));
    findings
}

fn warning(group: &str, risk: Risk, partitions: &str, total: i64) -> Finding {
    let (problem, fix) = match risk {
        Risk::Missed => (
            format!("group {group} has missed {total} records, which were deleted before it read them: {partitions}"),
            "Its consumers go on as auto.offset.reset says. Speed them up, or raise the topic's retention. To see what is missing:",
        ),
        Risk::Expiring => (
            format!("group {group} is about to lose unread records to retention: {partitions}"),
            "Raise the topic's retention.ms or retention.bytes until the group has caught up. To see the time left:",
        ),
    };
    Finding::warning(Check::Groups, problem, fix).with_command(["groups", "describe"]).with_operands([group])
}

fn note(risk: Risk, mut groups: Vec<(&str, i64)>) -> Finding {
    groups.sort_by_key(|(name, total)| (Reverse(*total), *name));
    let problem = match risk {
        Risk::Missed => {
            let groups = some_of(groups.iter().map(|(name, total)| format!("{name} ({total})")));
            format!("groups without consumers have missed records, which were deleted unread: {groups}")
        }
        Risk::Expiring => {
            let groups = some_of(groups.iter().map(|(name, _)| name));
            format!("groups without consumers are about to lose unread records to retention: {groups}")
        }
    };
    let fix = "Start the consumers, or raise the topic's retention. The offsets of an abandoned group expire by \
               themselves. To see the first group's partitions:";
    let note = Finding::new(Severity::Note, Check::Groups, problem, fix).with_command(["groups", "describe"]);
    note.with_operands(groups.first().map(|(name, _)| name))
}
