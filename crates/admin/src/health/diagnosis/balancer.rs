//! What the balancer cannot do or has been told not to do, and what it will do about a broker that is down.
//!
//! An obstacle whose cause has a finding of its own is not reported again.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanDuration;
use vltava_metadata::balancer::{Condition, Mode, Reason};

use super::nodes::{can_move_all, has_disk_problem};
use crate::balancer::messages::{Broker, Move, Obstacle, Status};
use crate::failures::some_of;
use crate::health::facts::{Check, Facts};
use crate::health::finding::{Finding, Severity};

const SEE_STATUS: &str = "See what the balancer is doing:";

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(status) = &facts.balancer else { return vec![] };
    let mut findings = stalled_moves(status, facts);
    findings.extend(status.obstacles.iter().filter_map(|it| lasting_obstacle(it, status, facts)));
    if status.is_paused {
        let problem = "the balancer is paused: it starts no repair, drain or other move";
        findings.push(note(problem, "Resume it:").with_command(["balancer", "resume"]));
    }
    let running = status.brokers.iter().filter(|broker| !facts.is_down(broker.id));
    findings.extend(running.filter_map(out_of_service));
    if status.advised_moves > 0 && !has_dead_broker(status) {
        let plural = if status.advised_moves == 1 { "" } else { "s" };
        let problem = format!("the balancer advises {} move{plural}", status.advised_moves);
        let fix = match status.mode == Mode::Continuous.name() {
            true => {
                "The brokers' loads have differed for hours. `vltava brokers rebalance` evens them out. See the moves:"
            }
            false => "Run `vltava brokers rebalance` once, or set vltava.balancer.mode to continuous. See the moves:",
        };
        findings.push(note(problem, fix).with_command(["balancer", "plan"]));
    }
    findings
}

/// Whether the balancer starts moves by itself.
pub fn is_acting(status: &Status) -> bool {
    status.mode == Mode::Continuous.name() && !status.is_paused
}

/// A sentence that says when the balancer rebuilds the replicas of a broker that is down, or why it does not.
pub fn repair_outlook(id: i32, facts: &Facts) -> Option<String> {
    let status = facts.balancer.as_ref()?;
    let broker = status.brokers.iter().find(|broker| broker.id == id && broker.replicas > 0)?;
    let replicas = format!("the replicas of broker {id}");
    let refusal = |cause: &str| Some(format!("The balancer does not rebuild {replicas} while {cause}."));
    if is(broker, Condition::Maintenance) {
        return refusal("it is in maintenance");
    } else if status.is_paused {
        return refusal("it is paused");
    } else if is(broker, Condition::Draining) {
        return Some(format!("Broker {id} is being drained."));
    } else if !is_acting(status) {
        return refusal(&format!("vltava.balancer.mode is {}", status.mode));
    }
    if let Some(obstacle) = status.obstacles.iter().find(|obstacle| obstacle.reason == Reason::Repair.name()) {
        return Some(format!("The balancer cannot rebuild all {replicas}: {}.", obstacle.text));
    }
    let proviso = if can_move_all(id, facts) { "" } else { ", where there is a leader and a broker without a copy" };
    Some(format!("The balancer rebuilds {replicas} {}{proviso}.", when(broker)?))
}

/// A sentence that says when the balancer replaces a voter that is down.
pub fn voter_outlook(id: i32, facts: &Facts) -> Option<String> {
    let status = facts.balancer.as_ref().filter(|status| is_acting(status))?;
    let broker = status.brokers.iter().find(|broker| broker.id == id);
    if broker.is_some_and(|broker| is(broker, Condition::Maintenance)) {
        return None;
    }
    let when = broker.and_then(when).unwrap_or_else(|| "after vltava.balancer.dead.broker.timeout.ms".to_owned());
    Some(format!("The balancer replaces it {when}, if a node with the controller role runs without a vote."))
}

pub fn is(broker: &Broker, condition: Condition) -> bool {
    broker.condition == condition.name()
}

/// `None` unless the balancer takes the broker for down or dead.
fn when(broker: &Broker) -> Option<String> {
    let later = |ms| format!("in about {}", HumanDuration(Duration::from_millis(ms)));
    if is(broker, Condition::Dead) { Some("now".to_owned()) } else { broker.dead_in_ms.map(later) }
}

fn stalled_moves(status: &Status, facts: &Facts) -> Vec<Finding> {
    let has_known_cause = |moving: &Move| {
        let state = facts.partitions.get(&(moving.topic.clone(), moving.partition));
        state.is_some_and(|state| state.leader.is_none())
            || moving.to.iter().any(|id| facts.is_down(*id) || has_offline_directory(*id, facts))
    };
    let mut by_obstacle: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for moving in status.running.iter().filter(|moving| !has_known_cause(moving)) {
        if let Some(obstacle) = &moving.obstacle {
            by_obstacle.entry(obstacle).or_default().push(format!("{}-{}", moving.topic, moving.partition));
        }
    }
    let findings = by_obstacle.into_iter().map(|(obstacle, partitions)| {
        let problem = format!("the move of {} is stalled: {obstacle}", some_of(partitions));
        Finding::warning(Check::Balancer, problem, SEE_STATUS).with_command(["balancer", "status"])
    });
    findings.collect()
}

fn lasting_obstacle(obstacle: &Obstacle, status: &Status, facts: &Facts) -> Option<Finding> {
    let is_for = |reason: Reason| obstacle.reason == reason.name();
    let any_broker = |has: fn(i32, &Facts) -> bool| facts.brokers.keys().any(|id| has(*id, facts));
    let is_reported = is_for(Reason::Racks)
        || (is_for(Reason::Repair) && (has_dead_broker(status) || any_broker(has_offline_directory)))
        || (is_for(Reason::FullDisk) && any_broker(has_disk_problem));
    // A cluster of one broker is for development, and often shares its disk.
    if !obstacle.is_lasting || is_reported || (is_for(Reason::FullDisk) && facts.brokers.len() < 2) {
        return None;
    }
    let (severity, goal) = if is_for(Reason::Repair) {
        (Severity::Warning, "the balancer cannot rebuild lost replicas")
    } else if is_for(Reason::Drain) {
        (Severity::Warning, "a drain cannot complete")
    } else if is_for(Reason::Leaders) {
        (Severity::Warning, "a leader rack cannot lead")
    } else if is_for(Reason::FullDisk) {
        (Severity::Note, "a disk is nearly full")
    } else {
        (Severity::Note, "the balancer cannot even out the cluster")
    };
    let scope = match (obstacle.partitions.first(), obstacle.partition_count) {
        (None, _) => String::new(),
        (Some(only), ..=1) => format!(" for {only}"),
        (Some(first), count) => format!(" for {first} and {} more", count - 1),
    };
    let finding = Finding::new(severity, Check::Balancer, format!("{goal}{scope}: {}", obstacle.text), SEE_STATUS);
    Some(finding.with_command(["balancer", "status"]))
}

fn out_of_service(broker: &Broker) -> Option<Finding> {
    let id = broker.id;
    let replicas = broker.replicas;
    let (state, fix) = if is(broker, Condition::Maintenance) {
        ("is in maintenance, and balancing waits for it".to_owned(), "When the work is done:")
    } else if is(broker, Condition::Emptied) {
        ("was emptied, and the balancer gives it no replicas".to_owned(), "Stop and unregister it. Or use it again:")
    } else if !is(broker, Condition::Draining) {
        return None;
    } else if replicas == 0 {
        ("is drained, and gets no replicas".to_owned(), "Stop and unregister it. Or use it again:")
    } else {
        (format!("is being drained (replicas left: {replicas})"), "Wait for the drain. Or cancel it:")
    };
    Some(note(format!("broker {id} {state}"), fix).with_command(["brokers", "activate", &id.to_string()]))
}

/// Its finding has the [`repair_outlook`].
fn has_dead_broker(status: &Status) -> bool {
    status.brokers.iter().any(|broker| is(broker, Condition::Dead) && broker.replicas > 0)
}

fn has_offline_directory(id: i32, facts: &Facts) -> bool {
    facts.brokers.get(&id).is_some_and(|broker| broker.directories.iter().flatten().any(|it| it.is_offline))
}

fn note(problem: impl Into<String>, fix: &str) -> Finding {
    Finding::new(Severity::Note, Check::Balancer, problem, fix)
}
