//! Recognizes misspelt names of the settings that protect data or access. Ignoring one would leave the default in effect.

use vltava_types::spelling::distance;

use super::broker_config;

const LISTENER_PREFIX: &str = "listener.name.";

const PROTECTIVE: &[&str] = &[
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
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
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
    "zookeeper.connect",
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

/// Mistakes that are more than two edits away: another unit, a missing word, or a topic's name for the setting.
const MISTAKES: [(&str, &str); 10] = [
    ("authorizer.class", "authorizer.class.name"),
    ("cleanup.policy", "log.cleanup.policy"),
    ("log.retention", "log.retention.ms"),
    ("log.retention.days", "log.retention.hours"),
    ("log.retention.seconds", "log.retention.ms"),
    ("offsets.retention.days", "offsets.retention.minutes"),
    ("offsets.retention.hours", "offsets.retention.minutes"),
    ("offsets.retention.ms", "offsets.retention.minutes"),
    ("retention.hours", "log.retention.hours"),
    ("retention.ms", "log.retention.ms"),
];

/// Names that are near a protective setting, but belong to something else: the directory of Kafka's own log, and a
/// variable of Bitnami's older images.
const FOREIGN: [&str; 2] = ["logs.dir", "tls.client.auth"];

/// The protective setting that a name stands for, if the name is no broker setting itself.
#[must_use]
pub fn of_name(name: &str) -> Option<String> {
    if broker_config(name).is_some() || PROTECTIVE.contains(&name) || FOREIGN.contains(&name) {
        return None;
    }
    let fold = |name: &str| name.to_ascii_lowercase().replace(['_', '-'], ".");
    let folded = fold(name);
    if let Some((_, meant)) = MISTAKES.iter().find(|(mistake, _)| *mistake == folded) {
        return Some((*meant).to_owned());
    }
    let candidates = candidates(name).into_iter().filter_map(|meant| Some((distance(&folded, &fold(&meant))?, meant)));
    candidates.min().map(|(_, meant)| meant)
}

/// Why a name that is a near miss of `meant` is refused.
#[must_use]
pub fn refusal(name: &str, meant: &str) -> String {
    format!(
        "{} is not a broker setting; did you mean {}? That protects data or access, so correct the name or remove it",
        name.escape_default(),
        meant.escape_default()
    )
}

/// Whether `setting` is protective, and its prefix names `listener` but for one edit. Numbered listeners are that near.
#[must_use]
pub fn is_for_listener(setting: &str, written: &str, listener: &str) -> bool {
    let is_numbered = written.contains(|character: char| character.is_ascii_digit());
    let edits = distance(&written.to_ascii_uppercase(), listener);
    PROTECTIVE.contains(&setting) && !is_numbered && edits == Some(1)
}

/// The protective settings, also under the listener and the SASL mechanism that `name` would have as its prefix.
fn candidates(name: &str) -> Vec<String> {
    let mut candidates = Vec::from_iter(PROTECTIVE.iter().map(|name| (*name).to_owned()));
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
        for name in PROTECTIVE.iter().filter(|name| **name != "zookeeper.connect") {
            assert!(broker_config(name).is_some(), "{name}");
        }
    }
}
