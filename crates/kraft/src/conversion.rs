//! Makes a cluster image of Kafka's metadata. Feature levels are those of a new cluster, because the numbers differ.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use vltava_acl::AclBinding;
use vltava_metadata::controller::{Controller, ControllerConfig};
use vltava_metadata::quotas::{EntityName, IpQuota, QuotaEntity, QuotaKey, QuotaValue};
use vltava_metadata::replica_defaults::MinInsyncOrigin;
use vltava_metadata::{ClusterImage, MetadataRecord, PartitionRecord};
use vltava_types::{BrokerEpoch, BrokerId, MetadataOffset};

use crate::records::{Acl, QuotaOwner};
use crate::state::Topic;
use crate::{Damage, KafkaMetadata, Refusal, Unsupported};

pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";
const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";

const METADATA_VERSION: &str = "metadata.version";

/// 4.4-IV2. Each record states its own version, so no lower level needs a special case.
const MAX_METADATA_LEVEL: i16 = 33;

/// The highest level of each other feature in Kafka 4.4.
const FEATURE_LEVELS: [(&str, i16); 6] = [
    ("eligible.leader.replicas.version", 1),
    ("group.version", 1),
    ("kraft.version", 1),
    ("share.version", 2),
    ("streams.version", 1),
    ("transaction.version", 2),
];

/// Epochs and ids of Kafka stay far below these, so larger ones are damage, and arithmetic on them cannot overflow.
const COUNTERS: RangeInclusive<i64> = 0..=1 << 60;

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub cluster_id: String,
    pub left_behind: BTreeSet<Unsupported>,
    /// The highest `min.insync.replicas` in the brokers' properties files.
    pub min_insync_replicas: i32,
}

/// The image is usable only if nothing is refused.
#[derive(Debug, Default)]
pub struct Converted {
    /// With Kafka's leaders and epochs. [`vltava_metadata::recovery`] makes the first image of a quorum from it.
    pub image: ClusterImage,
    pub adjustments: Vec<Adjustment>,
    pub refusals: Vec<Refusal>,
}

/// A difference between Kafka's state and the imported one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Adjustment {
    LeftBehind {
        kind: Unsupported,
        detail: String,
    },
    Config {
        owner: String,
        name: String,
        outcome: &'static str,
    },
    /// Describes offsets that a log lacks, probably for a good reason.
    Gap(String),
}

/// Whether only Kafka's own features use the topic. It is not imported.
#[must_use]
pub fn is_left_out(topic: &str) -> bool {
    [SHARE_STATE_TOPIC, REMOTE_METADATA_TOPIC].contains(&topic)
}

impl KafkaMetadata {
    #[must_use]
    pub fn convert(&self, options: &Options) -> Converted {
        let mut converted = Converted::default();
        converted.refusals.extend(self.check_release().err());
        let min_insync_replicas = Some(self.min_insync_replicas(options.min_insync_replicas));
        let controller = Controller::new(ControllerConfig { min_insync_replicas, ..ControllerConfig::default() });
        let image = &mut converted.image;
        image.replay_all(&controller.form_cluster(image, &options.cluster_id));
        // An operator may have set Kafka's value.
        image.replay(&MetadataRecord::MinInsyncOrigin(MinInsyncOrigin::Import));
        (image.offset, image.term) = (MetadataOffset(self.end.offset), self.end.epoch.into());
        self.brokers.values().for_each(|broker| image.replay(&MetadataRecord::RegisterBroker(broker.clone())));
        let broker_id = BrokerId::NONE;
        let broker_epoch = BrokerEpoch::NONE;
        image.replay(&MetadataRecord::ProducerIds { broker_id, broker_epoch, next: self.next_producer_id });
        for ((user, mechanism), credential) in &self.users {
            let user = user.clone();
            let mechanism = *mechanism;
            let credential = Some(credential.clone());
            // The initial users of the settings must not undo a later change of a password.
            image.replay_all(&[
                MetadataRecord::ScramCredential { user, mechanism, credential },
                MetadataRecord::InitialUsersStored,
            ]);
        }
        for (&topic_id, topic) in self.topics.iter().filter(|(_, topic)| !is_left_out(&topic.name)) {
            if let Err(refusal) = check_partitions(topic) {
                converted.refusals.push(refusal);
            }
            image.replay(&MetadataRecord::Topic { topic_id, name: topic.name.clone() });
            let partitions = (0..).map_while(|index| topic.partitions.get(&index));
            partitions.for_each(|partition| image.replay(&MetadataRecord::Partition(partition.clone())));
        }
        let quotas = self.quotas.iter().filter(|(_, values)| !values.is_empty());
        let quotas = quotas.map(|(owner, values)| {
            let rejected = || Refusal::Rejected {
                subject: format!("the quotas {values:?} of {owner:?}"),
                reason: "an unknown entity, key or value".to_owned(),
                tool: "kafka-configs.sh",
            };
            quota(owner, values.iter().map(|(key, value)| (key.as_str(), *value))).ok_or_else(rejected)
        });
        for record in self.acls.values().map(acl).chain(quotas) {
            match record {
                Ok(record) => image.replay(&record),
                Err(refusal) => converted.refusals.push(refusal),
            }
        }
        self.convert_configs(options, &mut converted);
        if !self.tokens.is_empty() {
            converted.leave_behind(Unsupported::DelegationTokens, format!("there are {}", self.tokens.len()), options);
        }
        converted
    }

    fn check_release(&self) -> Result<(), Refusal> {
        // A cluster that was formed before Kafka 3.3 has no feature record until its first upgrade.
        let is_formed = self.features.contains_key(METADATA_VERSION) || !self.brokers.is_empty();
        let is_known = |(name, level): (&String, &i16)| match name.as_str() {
            METADATA_VERSION => *level <= MAX_METADATA_LEVEL,
            _ => FEATURE_LEVELS.iter().any(|(known, max_level)| known == name && level <= max_level),
        };
        let epochs = self.brokers.values().map(|broker| broker.broker_epoch.0);
        if !is_formed {
            Err(Refusal::NeverStarted)
        } else if let Some((name, level)) = self.features.iter().find(|feature| !is_known(*feature)) {
            Err(Refusal::UnknownFeature { name: name.clone(), level: *level })
        } else if self.is_migrating {
            Err(Refusal::ZooKeeperMigration)
        } else if !epochs.chain([self.end.offset, self.end.epoch.into()]).all(|counter| COUNTERS.contains(&counter)) {
            Err(Damage::Inconsistent("an epoch or an offset is out of range").into())
        } else {
            Ok(())
        }
    }
}

impl Converted {
    /// Notes it if the operator has chosen to leave it behind, and refuses it otherwise.
    pub fn leave_behind(&mut self, kind: Unsupported, detail: String, options: &Options) {
        if options.left_behind.contains(&kind) {
            self.adjustments.push(Adjustment::LeftBehind { kind, detail });
        } else {
            self.refusals.push(Refusal::NotCarried { kind, detail });
        }
    }
}

fn check_partitions(topic: &Topic) -> Result<(), Refusal> {
    let is_valid = |(expected, (index, partition)): (i32, (&i32, &PartitionRecord))| {
        let is_distinct = BTreeSet::from_iter(&partition.replicas).len() == partition.replicas.len();
        expected == *index && is_distinct && !partition.replicas.is_empty() && partition.leader_epoch.0 >= 0
    };
    if !(0..).zip(&topic.partitions).all(is_valid) {
        return Err(Damage::Inconsistent("a partition is missing, or has invalid replicas").into());
    }
    let is_moving =
        |partition: &&PartitionRecord| !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty();
    match topic.partitions.values().find(is_moving) {
        Some(partition) => Err(Refusal::Reassignment(format!("{}-{}", topic.name, partition.partition))),
        None => Ok(()),
    }
}

fn acl(acl: &Acl) -> Result<MetadataRecord, Refusal> {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    AclBinding::from_codes(*resource_type, resource_name, *pattern_type, principal, host, *operation, *permission)
        .map(MetadataRecord::Acl)
        .map_err(|error| Refusal::Rejected {
            subject: format!("an ACL of {principal} on {resource_name}"),
            reason: error.to_string(),
            tool: "kafka-acls.sh",
        })
}

fn quota<'a>(owner: &QuotaOwner, mut values: impl Iterator<Item = (&'a str, f64)>) -> Option<MetadataRecord> {
    let positive = |value: f64| Some(value).filter(|value| value.is_finite() && *value > 0.0);
    if let Some(address) = owner.get("ip").filter(|_| owner.len() == 1) {
        let address = address.as_deref().map(str::parse).transpose().ok()?;
        let (_, rate) = values.next().filter(|(key, _)| *key == IpQuota::KEY && values.next().is_none())?;
        return Some(MetadataRecord::IpQuota(IpQuota::new(address, Some(positive(rate)?.ceil() as u32))));
    }
    let kinds = [QuotaEntity::USER, QuotaEntity::CLIENT_ID];
    let [user, client_id] = kinds.map(|kind| match owner.get(kind) {
        None => EntityName::Absent,
        Some(None) => EntityName::Default,
        Some(Some(name)) => EntityName::Named(name.clone()),
    });
    let values = values.map(|(key, value)| Some((QuotaKey::from_name(key)?, QuotaValue(positive(value)?))));
    let record = MetadataRecord::ClientQuotas {
        entity: QuotaEntity { user, client_id },
        values: values.collect::<Option<_>>()?,
    };
    (!owner.is_empty() && owner.keys().all(|kind| kinds.contains(&kind.as_str()))).then_some(record)
}

impl fmt::Display for Adjustment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeftBehind { kind, detail } => {
                write!(formatter, "the import leaves behind {} ({detail}); {}", kind.subject(), kind.consequence())
            }
            Self::Config { owner, name, outcome } => write!(formatter, "the config {name} of {owner} {outcome}"),
            Self::Gap(detail) => formatter.write_str(detail),
        }
    }
}
