//! The checklist of `vltava doctor --production`. Pure: no I/O and no clock.
//!
//! Invariant: an item passes only if every node or topic that it is about has been examined.

mod disks;
mod replication;
mod security;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::diagnosis::defaults::REPLICAS;
use super::diagnosis::reports::nodes;
use super::facts::{Broker, Check, Facts, Quorum};
use super::finding::{Finding, Severity, command_line};
use crate::failures::{brokers, some_of};
use crate::setup::Setup;

/// The starting point that Kafka's documentation recommends.
const MIN_OPEN_FILES: u64 = 100_000;

/// One line of the checklist, or a finding in that form.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// `None` if it passes.
    pub severity: Option<Severity>,
    pub check: &'static str,
    pub text: String,
    /// As [`Finding::fix`]. Empty if there is nothing to do.
    pub fix: String,
    /// As [`Finding::command`].
    pub command: Option<Vec<String>>,
    /// As [`Finding::earlier_commands`].
    pub earlier_commands: Vec<Vec<String>>,
}

/// In a fixed order. Empty without a connection.
pub fn checklist(facts: &Facts) -> Vec<Item> {
    type Rule = fn(&Facts) -> Vec<Item>;
    let rules: [(&'static str, Rule); 6] = [
        ("replication", replication::items),
        ("racks", racks),
        ("security", security::items),
        ("open-files", open_files),
        ("backups", backups),
        ("commit-times", disks::items),
    ];
    if facts.connection_failure.is_some() {
        return vec![];
    }
    let is_current = matches!(facts.quorum, Quorum::Available(_) | Quorum::Absent) && !facts.brokers.is_empty();
    let items = rules.into_iter().flat_map(|(check, rule)| {
        let items = if is_current { rule(facts) } else { vec![Item::unchecked("the cluster")] };
        items.into_iter().map(move |item| Item { check, ..item })
    });
    items.collect()
}

impl Item {
    /// As [`Finding::command_line`].
    pub fn command_line(&self, connection: &[String]) -> Option<String> {
        self.command.is_some().then(|| self.command_lines(connection).join("\n"))
    }

    pub fn command_lines(&self, connection: &[String]) -> Vec<String> {
        self.earlier_commands.iter().chain(&self.command).map(|words| command_line(words.clone(), connection)).collect()
    }

    fn pass(text: impl Into<String>) -> Self {
        Self {
            severity: None,
            check: "",
            text: text.into(),
            fix: String::new(),
            command: None,
            earlier_commands: vec![],
        }
    }

    fn warning(text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Some(Severity::Warning), fix: fix.into(), ..Self::pass(text) }
    }

    fn unknown(text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Some(Severity::Unknown), ..Self::warning(text, fix) }
    }

    /// For what the doctor's findings explain.
    fn unchecked(subject: &str) -> Self {
        Self::unknown(format!("not checked for {subject}"), "Fix the problems above, and run the doctor again.")
    }

    fn with_command(self, words: impl IntoIterator<Item = impl ToString>) -> Self {
        Self { command: Some(words.into_iter().map(|word| word.to_string()).collect()), ..self }
    }
}

impl From<&Finding> for Item {
    fn from(finding: &Finding) -> Self {
        let Finding { severity, check, problem, fix, command, earlier_commands, .. } = finding.clone();
        Self { severity: Some(severity), check: check.name(), text: problem, fix, command, earlier_commands }
    }
}

/// The problems, or else the item that passes.
fn or_pass(problems: Vec<Item>, text: impl Into<String>) -> Vec<Item> {
    if problems.is_empty() { vec![Item::pass(text)] } else { problems }
}

fn node_ids(facts: &Facts) -> BTreeSet<i32> {
    let voters = if let Quorum::Available(voters) = &facts.quorum { voters.as_slice() } else { &[] };
    facts.brokers.keys().copied().chain(voters.iter().map(|voter| voter.id)).collect()
}

/// What these nodes have reported, and the items for those that have not.
fn setups(facts: &Facts, ids: impl IntoIterator<Item = i32>) -> (BTreeMap<i32, &Setup>, Vec<Item>) {
    let reports = nodes(facts);
    let mut known = BTreeMap::new();
    let mut older = vec![];
    let mut silent = vec![];
    let has_gaps = facts.gaps.iter().any(|gap| gap.check == Check::Nodes);
    for id in ids {
        match reports.get(&id).copied().map(|node| node.report.setup.as_ref()) {
            Some(Some(setup)) => _ = known.insert(id, setup),
            None if has_gaps || facts.brokers.get(&id).is_none_or(|broker| broker.is_fenced) => silent.push(id),
            _ => older.push(id),
        }
    }
    let mut unknown = Vec::from_iter((!silent.is_empty()).then(|| Item::unchecked(&named_nodes(&silent))));
    if !older.is_empty() {
        let text = format!("not checked for {}: Kafka and older releases do not report it", named_nodes(&older));
        unknown
            .push(Item::unknown(text, "Upgrade, or check it by hand; see docs/operate/production.md#the-checklist."));
    }
    (known, unknown)
}

fn named_nodes(ids: &[i32]) -> String {
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, some_of(ids))
}

fn brokers_where(facts: &Facts, matches: impl Fn(&Broker) -> bool) -> Vec<i32> {
    facts.brokers.iter().filter(|(_, broker)| matches(broker)).map(|(id, _)| *id).collect()
}

/// Whether the replicas use the racks is one of the doctor's usual checks.
fn racks(facts: &Facts) -> Vec<Item> {
    let without = brokers_where(facts, |broker| broker.rack.is_none());
    let racks = BTreeSet::from_iter(facts.brokers.values().filter_map(|broker| broker.rack.as_ref()));
    vec![if !without.is_empty() {
        Item::warning(
            format!("no rack is set on {}, so all replicas of a partition may fail together", brokers(&without)),
            "Set broker.rack to each broker's zone or rack, or else to its physical host, and restart the brokers one at \
             a time.",
        )
    } else if racks.len() < REPLICAS {
        Item::warning(
            format!("the brokers are only in {}, so the loss of one rack can stop writes", some_of(&racks)),
            "Run brokers in three zones or racks, and name each one's in broker.rack.",
        )
    } else {
        Item::pass(format!("the brokers are in {} racks", racks.len()))
    }]
}

fn open_files(facts: &Facts) -> Vec<Item> {
    let (setups, mut items) = setups(facts, facts.brokers.keys().copied());
    let low = Vec::from_iter(setups.iter().filter(|(_, it)| it.max_open_files < MIN_OPEN_FILES).map(|(id, _)| id));
    let lowest = setups.values().map(|it| it.max_open_files).min().unwrap_or(0);
    if !low.is_empty() {
        items.push(Item::warning(
            format!("the limit on {} is as low as {lowest}, and only 3/8 of it is for connections", brokers(low)),
            format!(
                "Raise the hard limit to {MIN_OPEN_FILES} or more, with LimitNOFILE= in a systemd unit or --ulimit nofile= \
                 in Docker, and restart the brokers one at a time."
            ),
        ));
    }
    or_pass(items, format!("every broker may open {lowest} files or more"))
}

fn backups(facts: &Facts) -> Vec<Item> {
    let statuses = || facts.tiering.iter().map(|it| &it.backup);
    let age_ms = statuses().filter_map(|it| it.age_ms).min();
    let is_enabled = statuses().any(|it| it.is_enabled);
    let no_backup = "the cluster has no backup, and replicas do not undo a deletion or the loss of the site";
    vec![match age_ms {
        _ if facts.gaps.iter().any(|gap| gap.check == Check::TieredStorage) => Item::unchecked("the object store"),
        _ if facts.tiering.is_empty() => {
            Item::unknown("not checked: Kafka and older releases do not report them", "Check your backups by hand.")
        }
        _ if facts.tiering.iter().any(|it| !it.is_enabled) => Item::warning(
            no_backup,
            "Give every node an object store, and enable the backup; see docs/operate/restore.md#back-up.",
        ),
        _ if !is_enabled => Item::warning(no_backup, "Enable it. The first backup point uploads all records:")
            .with_command(["configs", "set", "broker", "default", "vltava.backup.enable=true"]),
        _ if statuses().any(|it| it.is_overdue) => {
            Item::warning("a backup point is overdue", "Fix the problems above.")
        }
        Some(age_ms) => Item::pass(format!("the newest backup point is {} min old", age_ms / 60_000)),
        None => {
            Item::unknown("the first backup point is not complete", "Wait for its upload, and run the doctor again.")
        }
    }]
}
