//! Addresses that several brokers advertise. No probe decides this, because a load balancer may pass each one by chance.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::HostPort;

use crate::health::facts::{Broker, Check, Facts};
use crate::health::finding::{Finding, Severity};

pub fn shared(facts: &Facts) -> Vec<Finding> {
    let mut advertisers = BTreeMap::<String, BTreeSet<i32>>::new();
    // Each machine has a loopback address of its own.
    let is_one_machine = live(facts).all(|(_, it)| HostPort::parse(&it.address).is_some_and(|it| it.is_loopback()));
    for (id, broker) in live(facts) {
        let is_definite = |it: &&HostPort| it.port != 0 && !it.is_wildcard() && (is_one_machine || !it.is_loopback());
        let configured = broker.advertised.iter().filter(is_definite).map(ToString::to_string);
        for address in configured.chain([broker.address.clone()]) {
            advertisers.entry(address.to_lowercase()).or_default().insert(*id);
        }
    }
    let finding = |(address, ids): (String, BTreeSet<i32>)| {
        // Nothing shows whether clients use the listeners that the doctor does not.
        let is_used = live(facts).any(|(_, broker)| broker.address.eq_ignore_ascii_case(&address));
        let severity = if is_used { Severity::Critical } else { Severity::Warning };
        let ids = Vec::from_iter(ids.iter().map(i32::to_string)).join(", ");
        let problem = format!("brokers {ids} advertise the same address {address}, so clients reach the wrong broker");
        let fix = "Give each broker its own host or port in advertised.listeners, and restart it. A load balancer in \
                   front of several brokers can only be the bootstrap address.";
        Finding::new(severity, Check::Addresses, problem, fix)
    };
    advertisers.into_iter().filter(|(_, ids)| ids.len() > 1).map(finding).collect()
}

/// Whether several live brokers advertise this address on the doctor's listener.
pub fn is_shared(address: &str, facts: &Facts) -> bool {
    live(facts).filter(|(_, broker)| broker.address.eq_ignore_ascii_case(address)).count() > 1
}

/// A fenced broker may have been replaced by another at its address.
fn live(facts: &Facts) -> impl Iterator<Item = (&i32, &Broker)> {
    facts.brokers.iter().filter(|(_, broker)| !broker.is_fenced)
}
