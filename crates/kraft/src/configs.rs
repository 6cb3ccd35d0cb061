//! Converts Kafka's dynamic configs. Kafka 3 accepts some that Kafka 4 and Vltava do not.

use std::collections::BTreeMap;

use vltava_metadata::controller::check_config;
use vltava_metadata::{ConfigImage, ConfigResource, MetadataRecord};
use vltava_types::BrokerId;

use crate::conversion::{Adjustment, Converted, Options, is_left_out};
use crate::state::TOPIC_RESOURCE;
use crate::{KafkaMetadata, Refusal, Unsupported};

pub(crate) const BROKER_RESOURCE: i8 = 4;
pub(crate) const CLIENT_METRICS_RESOURCE: i8 = 16;
pub(crate) const GROUP_RESOURCE: i8 = 32;

pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const SEGMENT_BYTES: &str = "segment.bytes";
const MIN_SEGMENT_BYTES: i64 = 1 << 20;

/// Kafka 4 has removed these. They concerned old message formats.
const OBSOLETE: [&str; 2] = ["message.format.version", "message.downconversion.enable"];

const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

impl KafkaMetadata {
    /// The highest value that any broker has applied. In Vltava all brokers share one. `configured` is the highest in
    /// their properties files.
    pub(crate) fn min_insync_replicas(&self, configured: i32) -> i32 {
        let of_brokers = self.configs.iter().filter(|((kind, _), _)| *kind == BROKER_RESOURCE);
        let values =
            of_brokers.filter_map(|((_, name), configs)| Some((name, configs.get(MIN_INSYNC_REPLICAS)?.trim())));
        let values = Vec::from_iter(values.filter_map(|(name, value)| Some((name, value.parse().ok()?))));
        let has_default = values.iter().any(|(name, _)| name.is_empty());
        values.into_iter().map(|(_, value)| value).fold(if has_default { 1 } else { configured }, i32::max)
    }

    pub(crate) fn convert_configs(&self, options: &Options, converted: &mut Converted) {
        // Kafka's dead letters have no topic id, so nothing shows whether their topics were recreated.
        converted.image.replay(&MetadataRecord::Config {
            resource: ConfigResource::ClusterDefault,
            name: "group.vltava.redrive.trust.offsets".to_owned(),
            value: Some("false".to_owned()),
        });
        for ((kind, owner), configs) in self.configs.iter().filter(|(_, configs)| !configs.is_empty()) {
            let (resource, title) = match *kind {
                TOPIC_RESOURCE => match self.topic_ids.get(owner).filter(|_| !is_left_out(owner)) {
                    Some(id) => (ConfigResource::Topic(*id), format!("topic {owner}")),
                    None => continue,
                },
                BROKER_RESOURCE if owner.is_empty() => (ConfigResource::ClusterDefault, "all brokers".to_owned()),
                BROKER_RESOURCE if let Ok(id) = owner.parse() => {
                    (ConfigResource::Broker(BrokerId(id)), format!("broker {owner}"))
                }
                CLIENT_METRICS_RESOURCE => {
                    (ConfigResource::ClientMetrics(owner.clone()), format!("subscription {owner}"))
                }
                GROUP_RESOURCE => (ConfigResource::Group(owner.clone()), format!("group {owner}")),
                _ => {
                    converted.refusals.push(Refusal::UnknownRecord {
                        what: "a config's resource",
                        kind: (*kind).into(),
                        version: 0,
                    });
                    continue;
                }
            };
            let mut configs = configs.clone();
            if *kind == BROKER_RESOURCE {
                configs.remove(MIN_INSYNC_REPLICAS);
            }
            if enables_tiering(&configs) {
                converted.leave_behind(Unsupported::TieredSegments, format!("{title} is tiered"), options);
                configs.retain(|name, _| !name.starts_with("remote.") && !name.starts_with("local.retention."));
            }
            modernize(&mut configs, &title, &mut converted.adjustments);
            for (name, value) in configs {
                match check_config(&resource, &name, &value) {
                    Ok(()) => converted.image.replay(&MetadataRecord::Config {
                        resource: resource.clone(),
                        name,
                        value: Some(value),
                    }),
                    Err(error) => converted.refusals.push(Refusal::Rejected {
                        subject: format!("the config {name} of {title}"),
                        reason: error.message,
                        tool: "kafka-configs.sh",
                    }),
                }
            }
        }
    }
}

/// Makes the changes that neither lose records nor weaken security.
fn modernize(configs: &mut ConfigImage, owner: &str, adjustments: &mut Vec<Adjustment>) {
    let mut note = |name: &str, outcome| {
        adjustments.push(Adjustment::Config { owner: owner.to_owned(), name: name.to_owned(), outcome })
    };
    // A broker's configs have the prefix.
    for prefix in ["", "log."] {
        let full = |name: &str| format!("{prefix}{name}");
        for name in OBSOLETE.map(full).iter().filter(|name| configs.remove(*name).is_some()) {
            note(name, "is removed, as in Kafka 4");
        }
        if let Some(limit) = configs.remove(&full(TIMESTAMP_DIFFERENCE)) {
            for name in TIMESTAMP_LIMITS {
                configs.entry(full(name)).or_insert_with(|| limit.clone());
            }
            note(&full(TIMESTAMP_DIFFERENCE), "becomes the two limits that replace it in Kafka 4");
        }
        if let Some(value) = configs.get_mut(&full(SEGMENT_BYTES))
            && value.trim().parse().is_ok_and(|bytes: i64| bytes < MIN_SEGMENT_BYTES)
        {
            *value = MIN_SEGMENT_BYTES.to_string();
            note(&full(SEGMENT_BYTES), "is raised to 1 MiB, the minimum of Kafka 4");
        }
    }
}

pub(crate) fn enables_tiering(configs: &BTreeMap<String, String>) -> bool {
    configs.get("remote.storage.enable").is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
