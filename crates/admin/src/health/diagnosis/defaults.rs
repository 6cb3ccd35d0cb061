//! The defaults with which a cluster of several brokers keeps one copy of a record. Somebody has set them, or an import
//! or an earlier release has stored them.

use crate::health::facts::{Check, Facts};
use crate::health::finding::{Finding, Severity};

pub const REPLICAS: usize = 3;
pub const MIN_INSYNC_REPLICAS: usize = 2;

pub const SET_MIN_INSYNC_REPLICAS: [&str; 5] = ["configs", "set", "broker", "default", "min.insync.replicas=2"];

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let defaults = || facts.brokers.values().filter_map(|broker| broker.defaults.as_ref());
    let note = |problem: &str, fix: &str| Finding::new(Severity::Note, Check::Partitions, problem, fix);
    let replicas = facts.brokers.len().min(REPLICAS);
    let mut findings = vec![];
    if replicas > 1 && defaults().any(|it| it.replication_factor == 1) {
        let problem = "default.replication.factor is 1, so a new topic has one copy unless its creator asks for more";
        findings.push(note(problem, &set_replication_factor(replicas)));
    }
    // With two brokers, a higher minimum would stop writes during every restart.
    if replicas == REPLICAS && defaults().any(|it| it.min_insync_replicas == 1) {
        let problem = "min.insync.replicas is 1 by default, so one copy can acknowledge an acks=all write";
        let fix = "Require two. Topics with exactly two replicas then refuse such writes while one is down:";
        findings.push(note(problem, fix).with_command(SET_MIN_INSYNC_REPLICAS));
    }
    findings
}

pub fn set_replication_factor(replicas: usize) -> String {
    format!(
        "Set default.replication.factor={replicas} in every node's properties file, and restart the nodes one at a time."
    )
}
