//! Partitions: their replication, their reassignments and their open transactions.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::Partition;

use super::balancer::repair_outlook;
use super::nodes::has_disk_problem;
use super::reports::nodes;
use crate::elections::Wait;
use crate::failures::brokers;
use crate::health::facts::{Check, Facts, PartitionState, Transaction};
use crate::health::finding::{Finding, Severity};
use crate::moves::{name, names};
use crate::remedies::{Cause, Remedy};

/// A command names at most this many partitions. The next run of the doctor names the next ones.
const MAX_OPERANDS: usize = 50;

/// Worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    UnderMinIsr,
    UnderReplicated,
}

/// Partitions in the same condition for the same reason share a finding.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    condition: Condition,
    /// The brokers with missing replicas that are down.
    down: BTreeSet<i32>,
    /// The brokers with missing replicas that run.
    behind: BTreeSet<i32>,
    /// The leader, if several followers run and none is in sync. One fault is likelier than one on each of them.
    lone_leader: Option<i32>,
}

/// Partitions without a leader share a finding if all of this is equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Offline {
    cause: Cause,
    /// `None` if the controller has not reported it.
    wait: Option<Wait>,
    /// Whether the wait is known not to end by itself. Only then is an unclean election the last resort.
    is_unlimited: bool,
}

/// The partitions without a leader, by cause.
pub fn outages(facts: &Facts) -> Vec<Finding> {
    let mut reported: BTreeMap<&Partition, &Cause> = BTreeMap::new();
    let mut waits = BTreeMap::new();
    let mut electable = BTreeSet::new();
    for node in nodes(facts).into_values() {
        waits.extend(node.report.elections.iter().map(|(partition, election)| (partition, election.wait)));
        for outage in &node.report.outages {
            electable.extend(outage.partitions.iter().filter(|_| outage.may_elect_unasked));
            for partition in &outage.partitions {
                reported
                    .entry(partition)
                    .and_modify(|known| *known = (*known).min(&outage.cause))
                    .or_insert(&outage.cause);
            }
        }
    }
    let mut groups: BTreeMap<Offline, Vec<&Partition>> = BTreeMap::new();
    for (partition, state) in facts.partitions.iter().filter(|(_, state)| state.leader.is_none()) {
        let cause = cause(state, reported.get(partition).copied(), facts);
        let wait = waits.get(partition).copied();
        let is_unlimited = wait.map_or_else(|| !electable.contains(partition), Wait::is_unlimited);
        groups.entry(Offline { cause, wait, is_unlimited }).or_default().push(partition);
    }
    groups.iter().map(|(offline, partitions)| outage(offline, partitions)).collect()
}

fn cause(state: &PartitionState, reported: Option<&Cause>, facts: &Facts) -> Cause {
    let down = match reported {
        Some(Cause::BrokersDown { brokers }) => brokers.clone(),
        Some(Cause::MissingAndDown { down, .. }) if down.iter().any(|id| facts.is_cut_off(*id)) => down.clone(),
        None | Some(Cause::Unknown) => state.replicas.iter().copied().filter(|id| facts.is_down(*id)).collect(),
        Some(cause) => return cause.clone(),
    };
    let cut_off = BTreeSet::from_iter(down.iter().copied().filter(|id| facts.is_cut_off(*id)));
    if !cut_off.is_empty() {
        Cause::BrokersCutOff { brokers: cut_off }
    } else if down.is_empty() {
        Cause::Unknown
    } else {
        Cause::BrokersDown { brokers: down }
    }
}

fn outage(Offline { cause, wait, is_unlimited }: &Offline, partitions: &[&Partition]) -> Finding {
    let outlook = wait.map(|wait| format!("; {wait}")).unwrap_or_default();
    let problem = format!("offline, without a leader: {}; {cause}{outlook}", names(partitions.iter().copied()));
    let remedy = cause.remedy();
    if !is_unlimited {
        let fix = match wait {
            Some(Wait::AbsentReplicas { .. }) => format!("{remedy} Or wait for the election."),
            Some(_) => format!("{remedy} If the partitions have no leader in a minute, run the doctor again."),
            None => format!(
                "{remedy} If the partitions still have no leader in a minute, see \
                 docs/operate/doctor.md#a-partition-without-a-leader."
            ),
        };
        return Finding::critical(Check::Partitions, problem, fix).with_remedy(remedy);
    }
    let mut finding = Finding::critical(Check::Partitions, problem, remedy.with_last_resort("TOPIC:PARTITION"));
    if matches!(remedy, Remedy::RestoreLogs(_)) {
        let operands = partitions.iter().take(MAX_OPERANDS).map(|(topic, index)| format!("{topic}:{index}"));
        finding = finding.with_command(["elect", "unclean"]).with_operands(operands);
        if partitions.len() > MAX_OPERANDS {
            finding.fix += &format!(" This command covers the first {MAX_OPERANDS}; then run the doctor again.");
        }
    }
    finding.with_remedy(remedy)
}

/// The partitions with a leader and too few replicas in sync.
pub fn replication(facts: &Facts) -> Vec<Finding> {
    let mut groups: BTreeMap<Group, Vec<&Partition>> = BTreeMap::new();
    for (partition, state) in &facts.partitions {
        let min_isr = facts.min_insync_replicas(&partition.0, state);
        if let Some(group) = group(state, min_isr, facts) {
            groups.entry(group).or_default().push(partition);
        }
    }
    groups.iter().map(|(group, partitions)| finding(group, partitions, facts)).collect()
}

fn group(state: &PartitionState, min_isr: usize, facts: &Facts) -> Option<Group> {
    // A replica that a reassignment is still filling is not missing.
    let is_missing = |id: &i32| !state.adding.contains(id) && !state.isr.contains(id);
    let missing: Vec<i32> = state.replicas.iter().copied().filter(is_missing).collect();
    if state.leader.is_none() || missing.is_empty() {
        return None;
    }
    let condition = if state.isr.len() < min_isr { Condition::UnderMinIsr } else { Condition::UnderReplicated };
    let (down, behind): (BTreeSet<i32>, _) = missing.into_iter().partition(|id| facts.is_down(*id));
    let is_alone = state.isr.len() == 1 && behind.iter().filter(|id| !has_disk_problem(**id, facts)).count() > 1;
    Some(Group { condition, down, behind, lone_leader: state.leader.filter(|_| is_alone) })
}

fn finding(
    Group { condition, down, behind, lone_leader }: &Group,
    partitions: &[&Partition],
    facts: &Facts,
) -> Finding {
    let (severity, state) = match condition {
        Condition::UnderMinIsr => (Severity::Critical, "under min.insync.replicas, refusing acks=all writes"),
        Condition::UnderReplicated => (Severity::Warning, "under-replicated"),
    };
    let problem = format!("{state}: {}", names(partitions.iter().copied()));
    let finding = |fix: String| Finding::new(severity, Check::Partitions, &problem, fix);
    if !down.is_empty() {
        let are_cut_off = down.iter().all(|id| facts.is_cut_off(*id));
        let remedy = if are_cut_off { Remedy::Reconnect(down.clone()) } else { Remedy::StartBrokers(down.clone()) };
        // A registered broker has a finding of its own.
        let unregistered = down.iter().filter(|id| !facts.brokers.contains_key(id));
        let outlooks = unregistered.filter_map(|id| repair_outlook(*id, facts));
        let sentences = Vec::from_iter(std::iter::once(remedy.to_string()).chain(outlooks));
        return finding(sentences.join(" ")).with_remedy(remedy);
    }
    if let Some(leader) = lone_leader {
        return finding(format!(
            "No follower keeps up with the leader, broker {leader}. Unless they have just started or are throttled, \
             check the network between broker {leader} and the other brokers."
        ));
    }
    let fix = format!(
        "The replicas on {0} rejoin when they have caught up. If they do not, fix any disk or throttle listed here, and \
         check {0} for a slow disk (vltava_slow_log_dirs) or a cut link to the other brokers. Watch them grow:",
        brokers(behind)
    );
    let options = behind.iter().flat_map(|id| ["--broker".to_owned(), id.to_string()]);
    finding(fix).with_command(std::iter::once("log-dirs".to_owned()).chain(options))
}

pub fn reassignments(facts: &Facts) -> Vec<Finding> {
    let finding = |(partition, state): (&Partition, &PartitionState)| {
        let down: Vec<&i32> = state.adding.iter().filter(|id| facts.is_down(**id)).collect();
        if down.is_empty() {
            return None;
        }
        let problem = format!("the move of {} cannot complete without {}", name(partition), brokers(down));
        let mut own_moves = facts.balancer.iter().flat_map(|status| &status.running);
        if own_moves.any(|own| (&own.topic, own.partition) == (&partition.0, partition.1)) {
            let fix = "Start the broker. Otherwise the balancer cancels its move, and plans another.";
            return Some(Finding::warning(Check::Reassignments, problem, fix));
        }
        let finding = Finding::warning(Check::Reassignments, problem, "Start the broker, or cancel the move:");
        Some(finding.with_command(["reassign", "cancel"]).with_operands([partition.0.clone(), partition.1.to_string()]))
    };
    facts.partitions.iter().filter_map(finding).collect()
}

pub fn transactions(facts: &Facts) -> Vec<Finding> {
    let mut reported = BTreeSet::new();
    let distinct =
        facts.transactions.iter().filter(|open| open.owner.as_ref().is_none_or(|(id, _)| reported.insert(id)));
    distinct.map(transaction).collect()
}

fn transaction(open: &Transaction) -> Finding {
    let partition = name(&open.partition);
    let seconds = open.age_ms / 1000;
    let effect = format!("read_committed consumers of {partition} cannot pass offset {}", open.start_offset);
    let Some((id, state)) = &open.owner else {
        let problem =
            format!("a transaction of producer {} hangs, unknown to its coordinator: {effect}", open.producer_id);
        let fix =
            "Coordinators hide the transactional ids that you may not describe. If you may describe all, abort it:";
        let (topic, index) = &open.partition;
        let options = [
            format!("--topic={topic}"),
            format!("--partition={index}"),
            format!("--start-offset={}", open.start_offset),
        ];
        let words = ["kafka-transactions".to_owned(), "abort".to_owned()].into_iter().chain(options);
        return Finding::critical(Check::Transactions, problem, fix).with_command(words);
    };
    let problem = format!("the transaction of {id} has been open for {seconds} s: {effect}");
    if state == "Ongoing" {
        let fix = "Let its application commit. Or abort it, which DISCARDS its records and fences its producer:";
        return Finding::warning(Check::Transactions, problem, fix)
            .with_command(["transactions", "abort"])
            .with_operands([id]);
    }
    let fix = format!("It is in {state}, and ends when all of its partitions take writes. List them:");
    Finding::warning(Check::Transactions, problem, fix).with_command(["transactions", "describe"]).with_operands([id])
}

pub fn mirrors(facts: &Facts) -> Vec<Finding> {
    let findings = facts.mirrors.iter().filter_map(|mirror| {
        let Some(cause) = mirror.all_problems().into_iter().next() else {
            let problem = format!("mirror {} is paused, and the source may delete records that it lacks", mirror.name);
            let note = Finding::new(Severity::Note, Check::Mirrors, problem, "Resume it:");
            let note = note.with_command(["mirror", "resume"]).with_operands([&mirror.name]);
            return (mirror.is_paused && !mirror.is_finished).then_some(note);
        };
        let problem = format!("mirror {} is {}: {cause}", mirror.name, mirror.state());
        let finding = Finding::warning(Check::Mirrors, problem, "Its status has all problems, and what to do:");
        Some(finding.with_command(["mirror", "status"]).with_operands([&mirror.name]))
    });
    findings.collect()
}
