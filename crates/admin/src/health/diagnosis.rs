//! Turns facts into findings. Pure: no I/O and no clock.

mod addresses;
mod backup;
mod balancer;
pub(super) mod defaults;
mod groups;
mod maintenance;
mod nodes;
mod partitions;
mod racks;
mod rebalances;
mod redundancy;
pub(super) mod reports;
mod schemas;
#[cfg(test)]
mod tests;
mod tiering;

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Cause, Check, Facts, Quorum};
use super::finding::{Finding, Severity};
use crate::failures::some_of;

/// Worst first. Empty only if every check ran and found nothing.
pub fn diagnose(facts: &Facts) -> Vec<Finding> {
    let checks = [
        connection,
        reports::separate_clusters,
        nodes::quorum,
        addresses::shared,
        nodes::brokers,
        tiering::stores,
        tiering::objects,
        backup::backups,
        nodes::disks,
        nodes::emptied_topics,
        nodes::set_aside_data,
        reports::problems,
        reports::clocks,
        reports::ignored_configs,
        partitions::outages,
        partitions::replication,
        redundancy::single_copies,
        redundancy::no_spare_replica,
        redundancy::racks,
        racks::losses,
        defaults::findings,
        schemas::topic,
        partitions::transactions,
        rebalances::findings,
        groups::retention,
        queues,
        streams_groups,
        partitions::reassignments,
        balancer::findings,
        partitions::mirrors,
        maintenance::certificates,
        maintenance::throttles,
        maintenance::upgrade,
        gaps,
    ];
    let mut findings: Vec<Finding> = checks.iter().flat_map(|check| check(facts)).collect();
    // The other checks usually name the cause, with better advice.
    if findings.iter().all(|finding| matches!(finding.severity, Severity::Unknown | Severity::Note)) {
        findings.extend(reports::unready(facts));
    }
    findings.iter_mut().for_each(|finding| defer_to_quorum(finding, &facts.quorum));
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}

/// Without a quorum the metadata is stale, and healthy partitions look offline. Advice that rests on it could lose data.
fn defer_to_quorum(finding: &mut Finding, quorum: &Quorum) {
    let restore = match quorum {
        Quorum::Available(_) | Quorum::Absent => return,
        Quorum::Lost => "Restore the quorum first, and run the doctor again: this may be stale.",
        Quorum::Unknown => {
            "The quorum could not be checked, so this may be stale. Restore the quorum first, or fix what prevents its \
             check, and run the doctor again."
        }
    };
    let harmless = match finding.check {
        _ if finding.severity == Severity::Unknown => return,
        Check::Connection | Check::Quorum | Check::Addresses | Check::Certificates => return,
        // Either may be why the quorum is lost.
        Check::Brokers => "Start it on its own data with `vltava serve FILE`. ",
        Check::Disks => "Repair or enlarge the disk, and keep its data. ",
        Check::Partitions
        | Check::Nodes
        | Check::Transactions
        | Check::TieredStorage
        | Check::Groups
        | Check::Queues
        | Check::Streams
        | Check::Mirrors
        | Check::Reassignments
        | Check::Balancer
        | Check::Throttles
        | Check::Upgrade => "",
    };
    (finding.fix, finding.command, finding.remedy) = (format!("{harmless}{restore}"), None, None);
}

fn connection(facts: &Facts) -> Vec<Finding> {
    let fix = "Correct --bootstrap-server and --command-config, or start the cluster's brokers on their own data.";
    facts.connection_failure.iter().map(|failure| Finding::critical(Check::Connection, failure, fix)).collect()
}

fn streams_groups(facts: &Facts) -> Vec<Finding> {
    let fix = "Its log names the topics. Create missing source topics, give joined topics equal partition counts, and \
               allow it to create its internal topics. This is normal for a few seconds after its first start.";
    let groups = facts.brokers.values().flat_map(|broker| &broker.unready_streams_groups);
    let problem =
        |group| format!("streams application {group} has no tasks: its topics are missing or wrongly partitioned");
    groups.map(|group| Finding::warning(Check::Streams, problem(group), fix)).collect()
}

fn queues(facts: &Facts) -> Vec<Finding> {
    let fix = "Remove the cause, and the brokers write them. A partition stops delivering once they reach \
               share.partition.max.record.locks. To see where they are:";
    let mut findings = vec![];
    for (queue, offsets) in facts.brokers.values().flat_map(|broker| &broker.queues) {
        for (problem, count) in offsets.problems() {
            let problem = format!("dead letters of queue {queue} are blocked ({count} pending): {problem}");
            let finding = Finding::warning(Check::Queues, problem, fix);
            findings.push(finding.with_command(["queues", "describe"]).with_operands([queue]));
        }
        for problem in crate::queues::stopped(offsets) {
            let fix = "Find out why the jobs fail, or lower --backoff and --max-backoff. To see the settings:";
            let finding = Finding::warning(Check::Queues, format!("queue {queue} {problem}"), fix);
            findings.push(finding.with_command(["queues", "configure"]).with_operands([queue]));
        }
    }
    findings
}

/// One finding for each check and cause.
fn gaps(facts: &Facts) -> Vec<Finding> {
    let mut subjects: BTreeMap<(Check, &Cause), BTreeSet<&str>> = BTreeMap::new();
    for gap in &facts.gaps {
        subjects.entry((gap.check, &gap.cause)).or_default().insert(&gap.subject);
    }
    let findings = subjects.into_iter().map(|((check, cause), subjects)| {
        let scope = if subjects.contains("") { String::new() } else { format!(" for {}", some_of(subjects)) };
        let (why, fix) = match cause {
            Cause::Denied(permission) => ("permission denied", format!("Run the doctor as a user with {permission}.")),
            Cause::TimedOut if facts.brokers.values().any(|broker| broker.address_failure.is_some()) => {
                ("no answer in time", "Fix the problems above, and run the doctor again.".to_owned())
            }
            Cause::TimedOut => ("no answer in time", "Run the doctor with a longer --timeout.".to_owned()),
            Cause::Outage(outage) => (*outage, "Fix the problems above, and run the doctor again.".to_owned()),
            Cause::Failed(error) => (error.as_str(), "Run the doctor again.".to_owned()),
        };
        // Monitoring users that were set up before the check of groups must keep their exit code.
        let is_optional = check == Check::Groups && matches!(cause, Cause::Denied(_));
        let severity = if is_optional { Severity::Note } else { Severity::Unknown };
        Finding::new(severity, check, format!("not checked{scope}: {why}"), fix)
    });
    findings.collect()
}
