//! Which names and values each release of Kafka accepts, and what the operator must know about the others.
//!
//! Vltava's tables are those of Kafka 4.4, so this module lists only the differences. A config is named as in the
//! table of its resource. No name of a group's or a topic's config means something else for a broker.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::configs::{ConfigDef, ConfigType, ConfigValue};

use super::checks::names;
use super::{Findings, Release};

pub(super) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The ends of the names that came after 4.1.
const INTRODUCED: [(&str, Release); 20] = [
    ("remote.log.manager.follower.thread.pool.size", Release::V4_2),
    ("streams.initial.rebalance.delay.ms", Release::V4_2),
    (".assignment.interval.ms", Release::V4_3),
    (".cached.buffer.max.bytes", Release::V4_3),
    ("cordoned.log.dirs", Release::V4_3),
    ("share.max.delivery.count.limit", Release::V4_3),
    ("share.max.partition.max.record.locks", Release::V4_3),
    ("share.min.delivery.count.limit", Release::V4_3),
    ("share.min.partition.max.record.locks", Release::V4_3),
    ("share.renew.acknowledge.enable", Release::V4_3),
    (".assignor.offload.enable", Release::V4_4),
    (".task.offset.interval.ms", Release::V4_4),
    (".warmup.replicas", Release::V4_4),
    ("max.decompressed.message.bytes", Release::V4_4),
    ("sasl.oauthbearer.allow.unverified.audience", Release::V4_4),
    ("sasl.oauthbearer.allow.unverified.issuer", Release::V4_4),
    ("streams.acceptable.recovery.lag", Release::V4_4),
    ("streams.assignor.name", Release::V4_4),
    ("streams.assignors", Release::V4_4),
    ("streams.rack.aware.assignment.tags", Release::V4_4),
];

/// The ranges that are narrower in Kafka.
const RANGES: [(&str, i64, i64); 12] = [
    ("group.share.delivery.count.limit", 2, 10),
    ("group.share.max.delivery.count.limit", 5, 25),
    ("group.share.max.partition.max.record.locks", 2000, 10_000),
    ("group.share.max.record.lock.duration.ms", 30_000, 3_600_000),
    ("group.share.min.delivery.count.limit", 2, 5),
    ("group.share.min.partition.max.record.locks", 100, 2000),
    ("group.share.min.record.lock.duration.ms", 1000, 30_000),
    ("group.share.partition.max.record.locks", 100, 10_000),
    ("group.share.record.lock.duration.ms", 1000, 3_600_000),
    ("share.delivery.count.limit", 2, 25),
    ("share.partition.max.record.locks", 100, 10_000),
    ("share.record.lock.duration.ms", 1000, 3_600_000),
];

/// Translates configs one by one, and reports each kind of loss once, with those whom it concerns.
pub(super) struct Translator {
    release: Release,
    losses: BTreeMap<String, BTreeSet<String>>,
}

impl Translator {
    pub const fn new(release: Release) -> Self {
        Self { release, losses: BTreeMap::new() }
    }

    /// The value for Kafka, or `None` to drop the config. `owner` is, for example, `topic orders`.
    pub fn translate(&mut self, owner: &str, config: &ConfigDef, text: &str) -> Option<String> {
        let name = config.name;
        let release = self.release;
        // Vltava starts with any value of a setting that it ignores.
        let value = config.parse(text).ok()?;
        let is_default = config.default.map_or(text.trim().is_empty(), |it| config.parse(it).as_ref() == Ok(&value));
        if is_only_vltavas(name) || is_tiering(name) {
            if let Some(loss) = loss_of(name).filter(|_| !is_default) {
                self.lose(owner, loss.to_owned());
            }
            return None;
        }
        if release < introduced(name) {
            if config.is_honoured && !is_default && !name.starts_with("sasl.") {
                let what = if name.starts_with("errors.deadletterqueue.") { "dead-letter topics" } else { name };
                self.lose(owner, format!("Kafka {release} has no {what}"));
            }
            return None;
        }
        if names_foreign_class(config, text) {
            self.lose(
                owner,
                format!("{name} is dropped, because Kafka does not start without the class that it names"),
            );
            return None;
        }
        match value {
            // Kafka 4.1 has no adaptive linger time.
            ConfigValue::Number(-1) if release == Release::V4_1 && name.ends_with(".append.linger.ms") => None,
            ConfigValue::Number(number) if let Some((_, least, most)) = RANGES.iter().find(|it| it.0 == name) => {
                let accepted = number.clamp(*least, *most);
                if accepted != number {
                    self.lose(owner, format!("{name} becomes {accepted}, which is Kafka's limit"));
                }
                Some(accepted.to_string())
            }
            // Kafka rejects empty and repeated elements, which parsing has left out or kept once.
            ConfigValue::List(mut elements) if has_needless_elements(text, &elements) => {
                elements.retain(|element| !element.is_empty());
                Some(elements.join(","))
            }
            _ => Some(text.to_owned()),
        }
    }

    pub fn report(self, findings: &mut Findings) {
        for (loss, owners) in self.losses {
            findings.note(format_args!("{loss}. This concerns {}", names(owners).unwrap_or_default()));
        }
    }

    fn lose(&mut self, owner: &str, loss: String) {
        self.losses.entry(loss).or_default().insert(owner.to_owned());
    }
}

pub(super) fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

fn introduced(name: &str) -> Release {
    match name {
        // Brokers have had these since 4.1, with the prefix `group.`.
        "share.delivery.count.limit" | "share.partition.max.record.locks" => Release::V4_3,
        _ if name.starts_with("errors.deadletterqueue.") => Release::V4_4,
        _ => INTRODUCED.iter().find(|(end, _)| name.ends_with(end)).map_or(Release::V4_1, |(_, release)| *release),
    }
}

fn is_only_vltavas(name: &str) -> bool {
    ["vltava.", "group.vltava.", "confluent."].iter().any(|start| name.starts_with(start))
}

/// Kafka does not start with tiered storage unless it has a plugin.
fn is_tiering(name: &str) -> bool {
    let starts = ["remote.", "local.retention.", "log.local.", "log.remote.", "follower.fetch.last.tiered."];
    starts.iter().any(|start| name.starts_with(start))
}

/// `None` for a config that only tunes Vltava, or whose loss another note covers.
fn loss_of(name: &str) -> Option<&'static str> {
    Some(match name {
        _ if name.ends_with(".schema.validation") => "Kafka does not validate the schemas of records",
        "remote.storage.enable" => "Tiered storage ends, and local disks keep all records for the whole retention",
        "vltava.audit.log.file" => "Kafka writes no audit log file, only the entries of kafka.authorizer.logger",
        "vltava.backup.enable" => "Kafka makes no backups. Those in the object store stay, and only Vltava reads them",
        "vltava.balancer.leader.racks" | "vltava.leader.racks" => "Kafka does not order new replicas by leader racks",
        "vltava.log.cleanup.paused.until.ms" => "Kafka resumes retention and compaction, even if they are still paused",
        "vltava.schema.registry.listener" => "Kafka has no schema registry. Another one can take over _schemas",
        "vltava.share.redelivery.backoff.ms" => "Kafka delivers a released record again without a back-off",
        "vltava.target.replication.factor" => "Kafka adds no replicas when brokers join",
        _ => return None,
    })
}

fn names_foreign_class(config: &ConfigDef, text: &str) -> bool {
    let name = config.name;
    let names_classes = config.config_type == ConfigType::Class
        || [".reporters", ".assignors", ".class.name"].iter().any(|end| name.ends_with(end));
    let is_foreign = |class: &str| {
        class.contains('.') && !["org.apache.kafka.", "kafka."].iter().any(|package| class.starts_with(package))
    };
    names_classes && text.split(',').map(str::trim).any(is_foreign)
}

fn has_needless_elements(text: &str, distinct: &[String]) -> bool {
    distinct.iter().any(String::is_empty) || distinct.len() < text.split(',').count()
}
