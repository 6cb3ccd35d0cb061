//! Work that operators forget: certificates to renew, throttles to remove, upgrades to finalize.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::FeatureLevels;
use vltava_security::tls::StoreKind;

use crate::failures::{brokers, some_of};
use crate::health::facts::{Broker, Check, Facts};
use crate::health::finding::{Finding, Severity};
use crate::moves::throttles::DIRECTORY_RATE;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const WARNING_EXPIRY_MS: i64 = 21 * DAY_MS;
const CRITICAL_EXPIRY_MS: i64 = 3 * DAY_MS;
const RENEWAL: &str = "It is loaded without a restart. If `vltava init` issued it, run `vltava init --renew`.";

/// The facts leave out certificates that are still early in their lifetime, however short that is.
pub fn certificates(facts: &Facts) -> Vec<Finding> {
    let finding = |subject: &str, expires_at_ms: i64, holder: &str, fix: &str| {
        let left_ms = expires_at_ms.saturating_sub(facts.now_ms);
        let (severity, when) = match left_ms {
            ..=0 => (Severity::Critical, "has expired".to_owned()),
            1..HOUR_MS => (Severity::Critical, format!("expires in {} min", left_ms / MINUTE_MS)),
            HOUR_MS..CRITICAL_EXPIRY_MS => (Severity::Critical, format!("expires in {} h", left_ms / HOUR_MS)),
            CRITICAL_EXPIRY_MS..WARNING_EXPIRY_MS => {
                (Severity::Warning, format!("expires in {} days", left_ms / DAY_MS))
            }
            _ => return None,
        };
        let subject = if subject.is_empty() { "without a subject" } else { subject };
        let problem = format!("certificate {subject} of {holder} {when}");
        Some(Finding::new(severity, Check::Certificates, problem, fix))
    };
    let mut findings = vec![];
    for (id, broker) in &facts.brokers {
        let fix = format!("Copy a renewed key store over the broker's ssl.keystore.location. {RENEWAL}");
        findings.extend(
            broker
                .certificates
                .iter()
                .filter_map(|it| finding(&it.subject, it.expires_at.0, &format!("broker {id}"), &fix)),
        );
    }
    // The doctor's own connections show only one listener of each broker.
    for (id, node) in super::reports::nodes(facts) {
        let seen = facts.brokers.get(&id).into_iter().flat_map(|broker| &broker.certificates);
        let mut known = BTreeSet::from_iter(seen.map(|it| (&it.subject, it.expires_at.0)));
        for it in node.report.certificates.iter().filter(|it| known.insert((&it.subject, it.expires_at_ms))) {
            let fix = format!("Copy a renewed key store over that of the listener {}. {RENEWAL}", it.listener);
            findings.extend(finding(&it.subject, it.expires_at_ms, &format!("node {id}"), &fix));
        }
    }
    let own = facts.client_certificates.iter().filter(|certificate| certificate.store == StoreKind::KeyStore);
    findings.extend(own.filter_map(|it| {
        finding(&it.subject, it.expires_at.0, "this client", "Renew the key store that --command-config names.")
    }));
    findings
}

pub fn throttles(facts: &Facts) -> Vec<Finding> {
    if !facts.knows_reassignments {
        return vec![];
    }
    let moving = facts.partitions.iter().filter(|(_, state)| state.is_reassigning);
    let moving: BTreeSet<&String> = moving.map(|((topic, _), _)| topic).collect();
    let may_move_directories = |broker: &Broker| {
        broker.directories.as_ref().is_none_or(|directories| directories.iter().any(|it| it.has_future_replica))
    };
    let unused = |names: &[String], is_directory_moving: bool| -> Vec<String> {
        let is_used = |name: &String| if name == DIRECTORY_RATE { is_directory_moving } else { !moving.is_empty() };
        names.iter().filter(|name| !is_used(name)).cloned().collect()
    };
    let mut leftovers = vec![];
    for (topic, config) in facts.topics.iter().filter(|(topic, _)| !moving.contains(topic)) {
        leftovers.push(("topic", topic.clone(), config.throttles.clone()));
    }
    for (id, broker) in &facts.brokers {
        leftovers.push(("broker", id.to_string(), unused(&broker.throttles, may_move_directories(broker))));
    }
    let is_any_moving = facts.brokers.values().any(|broker| !broker.is_fenced && may_move_directories(broker));
    leftovers.push(("broker", "default".to_owned(), unused(&facts.default_throttles, is_any_moving)));
    let findings = leftovers.into_iter().filter(|(_, _, names)| !names.is_empty()).map(|(kind, entity, names)| {
        let problem =
            format!("{kind} {entity} has a throttle but no move in progress; it can slow replicas that catch up");
        let finding = Finding::warning(Check::Throttles, problem, "Remove it, unless it is meant to stay:");
        finding.with_command(["configs", "unset", kind]).with_operands(std::iter::once(entity).chain(names))
    });
    findings.collect()
}

pub fn upgrade(facts: &Facts) -> Vec<Finding> {
    let known = || facts.brokers.iter().filter_map(|(id, broker)| Some((id, broker.features.as_ref()?)));
    let mut newest: BTreeMap<&str, FeatureLevels> = BTreeMap::new();
    for (name, levels) in known().flat_map(|(_, features)| features) {
        let newest = newest.entry(name).or_insert(*levels);
        (newest.max, newest.finalized) = (newest.max.max(levels.max), newest.finalized.max(levels.finalized));
    }
    let is_older = |features: &BTreeMap<String, FeatureLevels>| {
        newest.iter().any(|(name, newest)| features.get(*name).map_or(0, |levels| levels.max) < newest.max)
    };
    let older: Vec<&i32> = known().filter(|(_, features)| is_older(features)).map(|(id, _)| id).collect();
    let unfinalized = newest.iter().filter(|(_, levels)| levels.finalized < levels.max);
    let unfinalized =
        some_of(unfinalized.map(|(name, levels)| format!("{name} is at {} of {}", levels.finalized, levels.max)));
    let finding = if !older.is_empty() {
        let problem = format!("an upgrade is incomplete: an older release runs on {}", brokers(older));
        Finding::warning(Check::Upgrade, problem, "Restart each with the new binary, one at a time. Then finalize:")
    } else if !unfinalized.is_empty() {
        let fix = "Finalize it while all nodes run. The previous release cannot run in the cluster afterwards:";
        Finding::warning(Check::Upgrade, format!("an upgrade is not finalized: {unfinalized}"), fix)
    } else {
        return vec![];
    };
    vec![finding.with_command(["features", "upgrade"])]
}
