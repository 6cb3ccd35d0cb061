//! Kafka's rules that span several broker configs. They apply at start-up and to dynamic changes.

use std::collections::BTreeMap;

use super::{ConfigValue, Values, broker_config};

/// A combination of values that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The configs that the rule reads.
    pub names: &'static [&'static str],
    pub message: String,
}

/// In order of precedence.
const RETENTION: &[&str] = &["log.retention.ms", "log.retention.minutes", "log.retention.hours"];

/// In order of precedence.
const FLUSH: &[&str] = &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"];

const PER_IP: &[&str; 2] = &["max.connections.per.ip", "max.connections.per.ip.overrides"];

/// The first of each pair may not exceed the second.
const ORDERED: &[[&str; 2]] = &[
    ["log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"],
    ["group.consumer.min.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms"],
    ["group.consumer.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"],
    ["group.consumer.min.session.timeout.ms", "group.consumer.session.timeout.ms"],
    ["group.consumer.session.timeout.ms", "group.consumer.max.session.timeout.ms"],
    ["group.consumer.min.assignment.interval.ms", "group.consumer.assignment.interval.ms"],
    ["group.consumer.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"],
    ["group.share.min.assignment.interval.ms", "group.share.assignment.interval.ms"],
    ["group.share.assignment.interval.ms", "group.share.max.assignment.interval.ms"],
    ["group.streams.min.assignment.interval.ms", "group.streams.assignment.interval.ms"],
    ["group.streams.assignment.interval.ms", "group.streams.max.assignment.interval.ms"],
];

const HEARTBEAT_AND_SESSION: &[[&str; 2]] = &[
    ["group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms"],
    ["group.share.heartbeat.interval.ms", "group.share.session.timeout.ms"],
    ["group.streams.heartbeat.interval.ms", "group.streams.session.timeout.ms"],
];

const ASSIGNORS: &str = "group.consumer.assignors";
const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
const MIGRATION_POLICY: &str = "group.consumer.migration.policy";

/// The rules that these properties break. A config that is unset or invalid counts with its default.
#[must_use]
pub fn broker_conflicts(properties: &BTreeMap<String, String>) -> Vec<Conflict> {
    let values = Values::new(properties);
    let number = |name: &str| match values.get(name) {
        Some(ConfigValue::Number(number)) => Some(number),
        _ => None,
    };
    let effective = |names: &[&'static str]| names.iter().find_map(|name| Some((*name, number(name)?)));
    let mut conflicts = Vec::new();
    let mut refuse = |names: &'static [&'static str], message| conflicts.push(Conflict { names, message });
    if let Some((name, 0)) = effective(RETENTION) {
        refuse(RETENTION, format!("{name}=0 would delete every record; it must be at least 1, or -1 for unlimited"));
    }
    if let Some((name, ..0)) = effective(FLUSH) {
        refuse(FLUSH, format!("{name} must not be negative"));
    }
    let [limit, overrides] = PER_IP;
    if number(limit) == Some(0) && values.text(overrides).is_none() {
        refuse(PER_IP, format!("{limit} can be 0 only if {overrides} is set"));
    }
    for names @ [lower, upper] in ORDERED {
        if let Some((low, high)) = number(lower).zip(number(upper)).filter(|(low, high)| low > high) {
            refuse(names, format!("{lower} ({low}) must not be greater than {upper} ({high})"));
        }
    }
    for names @ [heartbeat, session] in HEARTBEAT_AND_SESSION {
        if number(heartbeat) >= number(session) {
            refuse(names, format!("{heartbeat} must be less than {session}"));
        }
    }
    // Unlike other enumerations, this one ignores case.
    let policies = ["bidirectional", "upgrade", "downgrade", "disabled"];
    if !policies.contains(&values.text(MIGRATION_POLICY).unwrap_or_default().to_lowercase().as_str()) {
        refuse(&[MIGRATION_POLICY], format!("{MIGRATION_POLICY} must be one of {}", policies.join(", ")));
    }
    if values.list(ASSIGNORS).is_empty() {
        refuse(&[ASSIGNORS], format!("{ASSIGNORS} must not be empty"));
    }
    if !values.list(PROTOCOLS).iter().any(|protocol| protocol == "classic") {
        refuse(&[PROTOCOLS], format!("{PROTOCOLS} must contain classic, which cannot be disabled"));
    }
    // Settings without effect cannot conflict.
    let is_honoured = |name: &&str| broker_config(name).is_some_and(|config| config.is_honoured);
    conflicts.retain(|conflict| conflict.names.iter().all(is_honoured));
    conflicts
}
