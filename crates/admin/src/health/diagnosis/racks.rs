//! What the loss of each rack would stop.

use std::collections::{BTreeMap, BTreeSet};

use super::nodes::ADD_VOTER;
use crate::failures::some_of;
use crate::health::facts::{Check, Facts, Quorum, Voter};
use crate::health::finding::{Finding, Severity};
use crate::health::stopping::{Effect, Harm, StopImpact};

/// With fewer racks, one of them always has half of the voters.
const SAFE_RACKS: usize = 3;

type Racks<'a> = BTreeMap<&'a str, BTreeSet<i32>>;

pub fn losses(facts: &Facts) -> Vec<Finding> {
    // The racks say nothing while some brokers have none, or all have the same.
    let named: Option<BTreeSet<&str>> = facts.brokers.values().map(|broker| broker.rack.as_deref()).collect();
    if named.is_none_or(|named| named.len() < 2) {
        return vec![];
    }
    let voters = match &facts.quorum {
        Quorum::Unknown | Quorum::Lost => return vec![],
        Quorum::Absent => &[][..],
        Quorum::Available(voters) => voters,
    };
    let racks = facts.racks();
    let mut findings = Vec::from_iter(voters_without_rack(facts));
    for (rack, nodes) in &racks {
        let Ok(StopImpact { harms, .. }) = StopImpact::of(facts, nodes) else { continue };
        if harms.iter().any(|harm| matches!(harm, Harm::QuorumLost { .. })) {
            findings.push(quorum(rack, &racks, voters));
        }
        findings.extend(topics(rack, &harms));
    }
    findings
}

/// A warning if the placement of the voters is the cause, and a better one exists. The other causes have their own findings.
fn quorum(rack: &str, racks: &Racks<'_>, voters: &[Voter]) -> Finding {
    let voters_in = |rack: &str| Vec::from_iter(voters.iter().map(|it| it.id).filter(|id| racks[rack].contains(id)));
    let lost = voters_in(rack);
    let has_half = lost.len() * 2 >= voters.len();
    let outage = if has_half { "" } else { ", and another voter is down" };
    let problem = format!(
        "the loss of rack {rack} would stop the metadata quorum: it has {} of {} voters ({}){outage}",
        lost.len(),
        voters.len(),
        some_of(&lost)
    );
    let emptiest = racks.keys().copied().min_by_key(|rack| voters_in(rack).len()).unwrap_or(rack);
    let is_crowded = has_half && voters_in(emptiest).len() + 1 < lost.len();
    if racks.len() < SAFE_RACKS || voters.len() < SAFE_RACKS || !is_crowded {
        let fix = "Keep three or five voters running, spread over three racks; see docs/operate/zones.md#the-quorum.";
        return Finding::new(Severity::Note, Check::Quorum, problem, fix);
    }
    let fix = format!(
        "If the balancer has moved a vote there, it moves the vote on once all voters are healthy and a broker in \
         another rack can take it. It never moves dedicated controllers' votes, or the voters that you chose: add one in \
         rack {emptiest}, and then remove one in rack {rack}. On a node with the controller role in rack {emptiest}, with \
         its own properties file:"
    );
    Finding::warning(Check::Quorum, problem, fix).with_command(ADD_VOTER)
}

/// A note, because a topic's settings may allow it. Replicas in too few racks, or out of sync, have their own warnings.
fn topics(rack: &str, harms: &[Harm]) -> Option<Finding> {
    let mut offline = vec![];
    let mut refusing = vec![];
    for harm in harms {
        match harm {
            Harm::QuorumLost { .. } => {}
            Harm::Topic { name, effect: Effect::Offline, .. } => offline.push(name),
            Harm::Topic { name, effect: Effect::RefusesWrites { .. }, .. } => refusing.push(name),
        }
    }
    let mut effects = vec![];
    if !offline.is_empty() {
        effects.push(format!("take partitions of {} offline", some_of(offline)));
    }
    if !refusing.is_empty() {
        effects.push(format!("stop acks=all writes to {}", some_of(refusing)));
    }
    if effects.is_empty() {
        return None;
    }
    let problem = format!("the loss of rack {rack} would {}", effects.join(", and "));
    let fix = "Each partition needs min.insync.replicas in-sync replicas outside every rack. To list the partitions:";
    let finding = Finding::new(Severity::Note, Check::Partitions, problem, fix);
    Some(finding.with_command(["brokers", "can-stop", &format!("--rack={rack}")]))
}

fn voters_without_rack(facts: &Facts) -> Option<Finding> {
    let unplaced = facts.controllers.iter().map(|node| node.report.node_id).filter(|id| facts.rack(*id).is_none());
    let unplaced = Vec::from_iter(unplaced);
    if unplaced.is_empty() {
        return None;
    }
    let problem = format!("the loss of a rack may stop the quorum: no rack is known for voter {}", some_of(unplaced));
    let fix = "Set broker.rack on the controllers too. Releases before 0.1.6 do not report it.";
    Some(Finding::new(Severity::Note, Check::Quorum, problem, fix))
}
