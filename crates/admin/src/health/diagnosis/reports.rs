//! What the nodes report about themselves, and where their reports disagree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanDuration;

use crate::failures::some_of;
use crate::health::facts::{Check, Facts, NodeReport, Server};
use crate::health::finding::{Finding, Severity};

/// Brokers tolerate as much between each other.
const MAX_NODE_SKEW_MS: u64 = 5_000;

/// Larger, because the doctor may run on a machine whose clock nobody maintains.
const MAX_OWN_SKEW_MS: u64 = 300_000;

pub fn separate_clusters(facts: &Facts) -> Vec<Finding> {
    let mut clusters: Vec<Vec<&Server>> = vec![];
    for server in &facts.servers {
        let same = clusters.extract_if(.., |cluster| cluster.iter().any(|other| may_share_cluster(server, other)));
        let merged = same.flatten().chain([server]).collect();
        clusters.push(merged);
    }
    if clusters.len() < 2 {
        return vec![];
    }
    let named = clusters.iter().map(|servers| {
        format!("{} (cluster id {})", some_of(servers.iter().map(|it| &it.address)), servers[0].cluster_id)
    });
    let problem = format!("the addresses lead to {} separate clusters: {}", clusters.len(), some_of(named));
    let fix = "Each client sees only one of them, so list the brokers of one. Clusters cannot be merged: copy the others' \
               records with `vltava mirror`, then add their nodes as new brokers.";
    vec![Finding::critical(Check::Connection, problem, fix)]
}

/// Equal cluster ids prove nothing, because they are often configured. But a broker serves only after it has replayed
/// its own registration, so of two brokers of one cluster, the later one knows the earlier one's process.
fn may_share_cluster(one: &Server, other: &Server) -> bool {
    let knows = |a: &NodeReport, b: &NodeReport| a.report.registered_incarnations.contains(&b.report.incarnation_id);
    let reports = one.report.as_ref().zip(other.report.as_ref());
    one.cluster_id == other.cluster_id && reports.is_none_or(|(a, b)| knows(a, b) || knows(b, a))
}

pub fn problems(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![];
    let mut shown_causes = BTreeSet::new();
    for (id, node) in nodes(facts) {
        for problem in &node.report.problems {
            let severity = if problem.is_critical { Severity::Critical } else { Severity::Warning };
            findings.push(Finding::new(severity, Check::Nodes, format!("node {id} {}", problem.text), &problem.fix));
        }
        for note in &node.report.client_notes {
            if note.shared_cause.as_ref().is_some_and(|cause| !shown_causes.insert(cause)) {
                continue;
            }
            let finding = Finding::new(Severity::Note, Check::Nodes, format!("node {id} {}", note.text), &note.fix);
            findings.push(finding.with_commands(&note.commands));
        }
    }
    findings
}

/// Every broker reports the configs that are set for all of them.
pub fn ignored_configs(facts: &Facts) -> Vec<Finding> {
    let mut names: BTreeMap<(Option<i32>, &str), BTreeSet<&str>> = BTreeMap::new();
    for config in nodes(facts).into_values().flat_map(|node| &node.report.ignored_configs) {
        names.entry((config.broker_id, &config.consequence)).or_default().insert(&config.name);
    }
    let findings = names.into_iter().map(|((broker_id, consequence), names)| {
        let entity = broker_id.map_or_else(|| "default".to_owned(), |id| id.to_string());
        let problem = format!("broker {entity} stores {} with {consequence}", some_of(&names));
        Finding::new(Severity::Note, Check::Nodes, problem, "To remove what is stored:")
            .with_command(["configs", "unset", "broker"])
            .with_operands(std::iter::once(entity.as_str()).chain(names))
    });
    findings.collect()
}

pub fn unready(facts: &Facts) -> Vec<Finding> {
    let findings = nodes(facts).into_iter().filter_map(|(id, node)| {
        let problem = format!("node {id} is not ready: {}", node.report.unready.as_ref()?);
        Some(Finding::warning(Check::Nodes, problem, "If this lasts, see docs/operate/health.md#readiness."))
    });
    findings.collect()
}

pub fn clocks(facts: &Facts) -> Vec<Finding> {
    let nodes = nodes(facts);
    let mut offsets_ms: Vec<i64> = nodes.values().map(|node| node.clock_ahead_ms).collect();
    // This machine's clock breaks a tie.
    offsets_ms.extend(nodes.len().is_multiple_of(2).then_some(0));
    offsets_ms.sort_unstable();
    let median_ms = offsets_ms[offsets_ms.len() / 2];
    let finding = |clock: &str, ahead_ms: i64, reference: &str, limit_ms: u64| {
        let amount = HumanDuration(Duration::from_millis(ahead_ms.unsigned_abs()));
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let problem = format!("the clock of {clock} is {amount} {direction} {reference}");
        let fix = "Synchronize the clocks. Timestamps and retention depend on them; see docs/operate/doctor.md#a-wrong-clock.";
        (ahead_ms.unsigned_abs() > limit_ms).then(|| Finding::warning(Check::Nodes, problem, fix))
    };
    let skewed = nodes.iter().filter_map(|(id, node)| {
        finding(&format!("node {id}"), node.clock_ahead_ms.saturating_sub(median_ms), "the others", MAX_NODE_SKEW_MS)
    });
    skewed.chain(finding("the cluster", median_ms, "this machine's", MAX_OWN_SKEW_MS)).collect()
}

/// Several addresses may lead to one node.
pub fn nodes(facts: &Facts) -> BTreeMap<i32, &NodeReport> {
    let reports = facts.servers.iter().flat_map(|server| &server.report).chain(&facts.controllers);
    reports.map(|node| (node.report.node_id, node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::{Problem, Report};

    fn server(node_id: i32, registered: &[i32], clock_ahead_ms: i64) -> Server {
        let registered_incarnations = registered.iter().map(i32::to_string).collect();
        let report =
            Report { node_id, incarnation_id: node_id.to_string(), registered_incarnations, ..Report::default() };
        let report = Some(NodeReport { report, clock_ahead_ms });
        Server { address: format!("b{node_id}"), cluster_id: "x".to_owned(), report }
    }

    fn check(diagnose: fn(&Facts) -> Vec<Finding>, servers: Vec<Server>) -> String {
        diagnose(&Facts { servers, ..Facts::default() }).into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn stale_metadata_and_older_releases_are_no_separate_clusters() {
        let with = |last| check(separate_clusters, vec![server(1, &[1], 0), server(2, &[1, 2], 0), last]);
        let older = |id: &str| Server { address: "b3".to_owned(), cluster_id: id.to_owned(), report: None };
        assert_eq!(with(server(3, &[2, 3], 0)) + &with(older("x")), "");
        assert!(with(server(3, &[3], 0)).ends_with("2 separate clusters: b1, b2 (cluster id x), b3 (cluster id x)"));
        assert!(with(older("y")).ends_with("b3 (cluster id y)"));
    }

    #[test]
    fn a_cluster_with_an_unready_node_is_never_healthy() {
        let mut node = server(1, &[1], 0);
        node.report.as_mut().unwrap().report.unready = Some("it is shutting down".to_owned());
        assert_eq!(check(super::super::diagnose, vec![node]), "node 1 is not ready: it is shutting down");
    }

    #[test]
    fn a_cause_that_several_nodes_see_gets_one_note() {
        let with_note = |(id, cause): (i32, Option<&str>)| {
            let mut node = server(id, &[], 0);
            let note = Problem { shared_cause: cause.map(str::to_owned), ..Problem::warning("sees it;", "") };
            node.report.as_mut().unwrap().report.client_notes.push(note);
            node
        };
        let servers = (1..).zip([Some("a"), Some("a"), Some("b"), None, None]).map(with_note).collect();
        assert_eq!(check(problems, servers), "node 1 sees it;node 3 sees it;node 4 sees it;node 5 sees it;");
    }

    #[test]
    fn the_outvoted_clock_is_named() {
        let with =
            |ahead_s: &[i64]| check(clocks, (1..).zip(ahead_s).map(|(id, s)| server(id, &[], s * 1000)).collect());
        assert_eq!(with(&[]) + &with(&[60, 61, 64]), "");
        assert_eq!(with(&[30, 0, 30]), "the clock of node 2 is 30 seconds behind the others");
        assert_eq!(with(&[30, 0]), "the clock of node 1 is 30 seconds ahead of the others");
        assert_eq!(with(&[8 * 86_400]), "the clock of the cluster is 8 days ahead of this machine's");
    }
}
