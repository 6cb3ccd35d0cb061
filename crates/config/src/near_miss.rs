//! Recognizes misspelt names of the settings that protect data or access. Ignoring one would leave the default in effect.

use std::collections::BTreeMap;

use vltava_metadata::configs::broker_config;
use vltava_types::spelling::distance;

use crate::security::LISTENER_PREFIX;

const PROTECTIVE: [&str; 46] = [
    // How long records and offsets are kept.
    "delete.topic.enable",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.minutes",
    // Where they are stored, and how many copies they have.
    "broker.rack",
    "default.replication.factor",
    "log.dirs",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "metadata.log.dir",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
    "unclean.leader.election.enable",
    "vltava.backup.enable",
    "vltava.durability",
    // Who may connect.
    "connections.max.reauth.ms",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.url",
    "security.inter.broker.protocol",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.keystore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "vltava.console.https.listener",
    "vltava.node.principals",
    // What they may do.
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "principal.builder.class",
    "ssl.principal.mapping.rules",
    "super.users",
    "vltava.console.read.only",
];

/// Names that are near a protective setting, but belong to something else: the directory of Kafka's own log, and a
/// variable of Bitnami's older images.
const FOREIGN: [&str; 2] = ["logs.dir", "tls.client.auth"];

/// The protective setting that an unknown name stands for. `None` also if that setting has the same value anyway.
pub(super) fn of_unknown_name(name: &str, properties: &BTreeMap<String, String>) -> Option<String> {
    if FOREIGN.contains(&name) {
        return None;
    }
    let fold = |name: &str| name.to_ascii_lowercase().replace(['_', '-'], ".");
    let folded = fold(name);
    let candidates = candidates(name).into_iter().filter_map(|meant| Some((distance(&folded, &fold(&meant))?, meant)));
    let (_, meant) = candidates.min()?;
    let value = |name: &str| properties.get(name).map(|value| value.trim());
    (value(&meant) != value(name)).then_some(meant)
}

/// Whether `setting` is protective, and its prefix names `listener` but for one edit. Numbered listeners are that near.
pub(super) fn is_for_listener(setting: &str, written: &str, listener: &str) -> bool {
    let is_numbered = written.contains(|character: char| character.is_ascii_digit());
    let edits = distance(&written.to_ascii_uppercase(), listener);
    PROTECTIVE.contains(&setting) && !is_numbered && edits == Some(1)
}

/// The protective settings, also under the listener and the SASL mechanism that `name` would have as its prefix.
fn candidates(name: &str) -> Vec<String> {
    let mut candidates = Vec::from(PROTECTIVE.map(str::to_owned));
    let mut prefix = LISTENER_PREFIX.to_owned();
    for part in name.split('.').skip(2).take(2) {
        prefix = format!("{prefix}{part}.");
        let of_listener = PROTECTIVE.iter().filter(|it| broker_config(it).is_some_and(|it| it.is_security_setting()));
        candidates.extend(of_listener.map(|setting| format!("{prefix}{setting}")));
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::{PROTECTIVE, broker_config};

    #[test]
    fn every_protective_setting_exists() {
        for name in PROTECTIVE {
            assert!(broker_config(name).is_some(), "{name}");
        }
    }
}
