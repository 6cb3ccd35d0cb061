//! The kinds of state that a cluster has, and how a backup, a restore of tiered topics and a mirror carry each.
//!
//! No match here has a wildcard, so a new kind of record does not compile until it is declared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use vltava_coordinator::records::GroupRecord;
use vltava_coordinator::records::consumer_group::ConsumerGroupRecord;
use vltava_coordinator::records::share_group::ShareGroupRecord;
use vltava_coordinator::records::streams_group::StreamsGroupRecord;
use vltava_metadata::controller::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord};
use vltava_protocol::batch::BatchBuilder;
use vltava_types::TimestampMs;

/// The schema registry's topic.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// Ends the name of the topic that says how far a dead-letter topic has been sent back.
pub const REDRIVE_SUFFIX: &str = ".redrive";

/// Declares [`Kind`] with the names that commands print and accept.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A kind of state.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Kind {
            $($(#[$doc])* #[serde(rename = $name)] $kind,)*
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

kinds! {
    /// With their records and configs. They include Streams changelogs and transactional connectors' offsets.
    Topics = "topics",
    Schemas = "schemas",
    /// Consumer groups' committed offsets.
    Offsets = "offsets",
    /// Share groups' start offsets.
    Queues = "queues",
    RedrivePositions = "redrive-positions",
    GroupConfigs = "group-configs",
    /// The dynamic defaults of all brokers, and subscriptions to client metrics.
    ClusterConfigs = "cluster-configs",
    Acls = "acls",
    Quotas = "quotas",
    /// SCRAM credentials.
    Users = "users",
    Mirrors = "mirrors",
    /// The dynamic configs of single brokers.
    BrokerConfigs = "broker-configs",
    Members = "members",
    /// Producer ids and transactional ids.
    Producers = "producers",
    /// Nodes, replicas, elections, feature levels and the list of remote segments.
    Topology = "topology",
}

/// What takes state to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carrier {
    Backup,
    /// A restore from a cluster that had tiered topics, but no backup.
    TieredTopics,
    Mirror,
}

/// What a carrier does with a kind of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carriage {
    Carried,
    /// Carried with this setting or flag. Applications notice its absence.
    OnRequest(&'static str),
    /// Left behind for this reason. Applications notice its absence.
    Left(&'static str),
    /// The other cluster has its own, for this reason.
    Replaced(&'static str),
}

impl Kind {
    #[must_use]
    pub const fn carriage(self, carrier: Carrier) -> Carriage {
        use Carriage::{Carried, Left, OnRequest, Replaced};
        const BACKUP: Carriage = OnRequest("vltava.backup.enable=true");
        const NO_MIRROR: Carriage = Left("a mirror does not copy them");
        let [backup, tiered_topics, mirror] = match self {
            Self::Topics => [Carried, OnRequest("remote.storage.enable=true or vltava.backup.enable=true"), Carried],
            Self::Schemas => [Carried, Carried, Carried],
            Self::Offsets => [Carried, Carried, Carried],
            Self::Queues => [Carried, Carried, Carried],
            Self::RedrivePositions => [Carried, BACKUP, Carried],
            Self::GroupConfigs => [Carried, BACKUP, Carried],
            Self::ClusterConfigs => [Carried, BACKUP, NO_MIRROR],
            Self::Acls => [Carried, BACKUP, OnRequest("--acls")],
            Self::Quotas => [Carried, BACKUP, OnRequest("--quotas")],
            Self::Users => {
                [OnRequest("vltava.backup.users.enable=true"), BACKUP, Left("a source reveals no credentials")]
            }
            Self::Mirrors => [Left("they hold other clusters' credentials; their topics become ordinary ones"); 3],
            Self::BrokerConfigs => [Replaced("they describe the old brokers"); 3],
            Self::Members => [Replaced("consumers join their groups again"); 3],
            Self::Producers => [Replaced("producers get new ids, and open transactions are aborted"); 3],
            Self::Topology => [Replaced("it describes the old cluster"); 3],
        };
        match carrier {
            Carrier::Backup => backup,
            Carrier::TieredTopics => tiered_topics,
            Carrier::Mirror => mirror,
        }
    }

    /// What a topic's records are.
    #[must_use]
    pub fn of_topic(name: &str) -> Self {
        match name {
            CONSUMER_OFFSETS_TOPIC => Self::Offsets,
            TRANSACTION_STATE_TOPIC => Self::Producers,
            SCHEMAS_TOPIC => Self::Schemas,
            _ if name.ends_with(REDRIVE_SUFFIX) => Self::RedrivePositions,
            _ => Self::Topics,
        }
    }

    #[must_use]
    pub fn of_metadata(record: &MetadataRecord) -> Self {
        match record {
            MetadataRecord::Topic { name, .. } => Self::of_topic(name),
            MetadataRecord::RemoveTopic { .. } => Self::Topics,
            MetadataRecord::Config { resource, .. } => match resource {
                ConfigResource::Topic(_) => Self::Topics,
                ConfigResource::Broker(_) => Self::BrokerConfigs,
                ConfigResource::ClusterDefault | ConfigResource::ClientMetrics(_) => Self::ClusterConfigs,
                ConfigResource::Group(_) => Self::GroupConfigs,
            },
            MetadataRecord::Acl(_) | MetadataRecord::RemoveAcl(_) => Self::Acls,
            MetadataRecord::ScramCredential { .. } => Self::Users,
            MetadataRecord::ClientQuotas { .. } | MetadataRecord::IpQuota(_) => Self::Quotas,
            MetadataRecord::Mirror(_) => Self::Mirrors,
            MetadataRecord::ProducerIds { .. } => Self::Producers,
            MetadataRecord::ClusterId { .. }
            | MetadataRecord::RegisterBroker(_)
            | MetadataRecord::BrokerRegistrationChange { .. }
            | MetadataRecord::UnregisterBroker { .. }
            | MetadataRecord::BrokerEpochs { .. }
            | MetadataRecord::Partition(_)
            | MetadataRecord::PartitionChange(_)
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::NoOp
            | MetadataRecord::Voters { .. }
            | MetadataRecord::InitialUsersStored
            | MetadataRecord::Remote(_)
            | MetadataRecord::Balancer(_)
            | MetadataRecord::PlannedElection { .. }
            | MetadataRecord::Lineage { .. }
            | MetadataRecord::TopicGrowth { .. }
            | MetadataRecord::MinInsyncOrigin(_)
            | MetadataRecord::ElectionState { .. } => Self::Topology,
        }
    }

    #[must_use]
    pub const fn of_classic_group(record: &GroupRecord) -> Self {
        match record {
            GroupRecord::OffsetCommit { .. } => Self::Offsets,
            GroupRecord::GroupMetadata { .. } => Self::Members,
        }
    }

    #[must_use]
    pub const fn of_consumer_group(record: &ConsumerGroupRecord) -> Self {
        match record {
            ConsumerGroupRecord::GroupMetadata(_)
            | ConsumerGroupRecord::MemberMetadata(..)
            | ConsumerGroupRecord::TargetMetadata(_)
            | ConsumerGroupRecord::MemberTarget(..)
            | ConsumerGroupRecord::CurrentAssignment(..)
            | ConsumerGroupRecord::Pattern(..) => Self::Members,
        }
    }

    /// The first member that joins brings the topology again.
    #[must_use]
    pub const fn of_streams_group(record: &StreamsGroupRecord) -> Self {
        match record {
            StreamsGroupRecord::GroupMetadata(_)
            | StreamsGroupRecord::Topology(_)
            | StreamsGroupRecord::MemberMetadata(..)
            | StreamsGroupRecord::TargetMetadata(_)
            | StreamsGroupRecord::MemberTarget(..)
            | StreamsGroupRecord::CurrentAssignment(..) => Self::Members,
        }
    }

    #[must_use]
    pub const fn of_share_group(record: &ShareGroupRecord) -> Self {
        match record {
            ShareGroupRecord::Partition(..) | ShareGroupRecord::Page(..) => Self::Queues,
            ShareGroupRecord::Group(_) | ShareGroupRecord::Member(..) | ShareGroupRecord::Assignment(..) => {
                Self::Members
            }
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Vec::from_iter(Self::ALL.iter().map(|kind| kind.name())).join(", ");
        let found = Self::ALL.iter().find(|kind| kind.name() == name.trim());
        found.copied().ok_or_else(|| format!("it must be one of {}", names()))
    }
}

/// The batch for `_schemas` that makes its registry skip ids. The source may have given them out after the copy ended, and
/// records or surviving producers may have them.
#[must_use]
pub fn skipped_schema_ids(now: TimestampMs) -> BytesMut {
    let key = br#"{"keytype":"NOOP","subject":"__vltava_skipped_ids","magic":0}"#;
    let value = br#"{"count":10000}"#;
    let mut builder = BatchBuilder::new();
    builder.append(now, Some(key), Some(value), &[]);
    builder.build_mut()
}

/// The records that make up an image, without its remote segments, which may be millions.
#[must_use]
pub fn records(image: &ClusterImage) -> Vec<MetadataRecord> {
    let mut image = image.clone();
    image.remote = Arc::default();
    image.to_records()
}

/// State that a source has, and that does not arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftBehind(BTreeMap<Kind, Items>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Items {
    count: usize,
    /// The first few.
    names: Vec<String>,
}

impl LeftBehind {
    const MAX_NAMES: usize = 10;

    /// Counts one item. Some, such as ACLs, have no name.
    pub fn add(&mut self, kind: Kind, name: Option<&str>) {
        let items = self.0.entry(kind).or_default();
        items.count += 1;
        if items.names.len() < Self::MAX_NAMES {
            items.names.extend(name.map(str::to_owned));
        }
    }

    /// Forgets the kinds that `is_left` rejects.
    pub fn retain(&mut self, is_left: impl Fn(Kind) -> bool) {
        self.0.retain(|kind, _| is_left(*kind));
    }

    /// Separated by commas.
    #[must_use]
    pub fn kinds(&self) -> String {
        Vec::from_iter(self.0.keys().map(|kind| kind.name())).join(", ")
    }

    /// One line for each kind.
    #[must_use]
    pub fn describe(&self, carrier: Carrier) -> Vec<String> {
        let line = |(kind, Items { count, names }): (&Kind, &Items)| {
            let names = Vec::from_iter(names.iter().map(|name| name.escape_debug().to_string()));
            let items = match names.len() {
                0 => count.to_string(),
                shown if shown < *count => format!("{} and {} more", names.join(", "), count - shown),
                _ => names.join(", "),
            };
            match kind.carriage(carrier) {
                Carriage::Carried => format!("{kind} ({items})"),
                Carriage::OnRequest(request) => format!("{kind} ({items}): carried only with {request}"),
                Carriage::Left(reason) | Carriage::Replaced(reason) => format!("{kind} ({items}): {reason}"),
            }
        };
        self.0.iter().map(line).collect()
    }

    /// Fails if applications would notice a kind that the operator has not `accepted`.
    pub fn check(&self, carrier: Carrier, accepted: &BTreeSet<Kind>) -> Result<(), String> {
        let noticed = || self.0.keys().filter(|kind| !matches!(kind.carriage(carrier), Carriage::Replaced(_)));
        if noticed().all(|kind| accepted.contains(kind)) {
            return Ok(());
        }
        let kinds = Vec::from_iter(noticed().map(|kind| kind.name())).join(",");
        Err(format!(
            "applications would miss some of the source's state; to continue without it, add --leave-behind {kinds}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_state_that_applications_notice_needs_the_flag() {
        let mut left = LeftBehind::default();
        left.add(Kind::BrokerConfigs, None);
        assert_eq!(left.check(Carrier::TieredTopics, &BTreeSet::new()), Ok(()));
        left.add(Kind::Acls, None);
        (0..12).for_each(|index| left.add(Kind::Topics, Some(&format!("t{index}"))));
        let refusal = left.check(Carrier::TieredTopics, &[Kind::Acls].into()).unwrap_err();
        assert!(refusal.ends_with("--leave-behind topics,acls"), "{refusal}");
        assert_eq!(left.check(Carrier::TieredTopics, &[Kind::Acls, Kind::Topics].into()), Ok(()));
        assert!(left.describe(Carrier::TieredTopics)[0].contains("t9 and 2 more): carried only with remote.storage"));
    }

    #[test]
    fn kinds_are_parsed_by_their_names() {
        assert!(Kind::ALL.iter().all(|kind| kind.name().parse() == Ok(*kind)));
        assert!("acl".parse::<Kind>().unwrap_err().contains("acls, quotas"));
    }
}
