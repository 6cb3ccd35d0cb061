//! What the doctor has learned of a cluster. What it could not learn is in [`Facts::gaps`].

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{FeatureLevels, Partition, ShareOffsets};
use vltava_metadata::replica_defaults;
use vltava_security::tls::CertificateInfo;
use vltava_types::HostPort;

use crate::balancer;
use crate::groups::rebalances::Trouble;
use crate::mirrors::status::MirrorStatus;
use crate::progress::Offsets;
use crate::reports::Report;
use crate::retention::Retention;
use crate::retention::logs::Logs;
use crate::tiering::Status;

/// A group that has read everything can still be this far behind, by the marker of the last transaction.
const TRAILING_MARKER: i64 = 1;

#[derive(Debug, Default)]
pub struct Facts {
    pub now_ms: i64,
    /// Why no bootstrap address answered. Nothing else is known then.
    pub connection_failure: Option<String>,
    pub quorum: Quorum,
    pub brokers: BTreeMap<i32, Broker>,
    pub partitions: BTreeMap<Partition, PartitionState>,
    /// Whether [`PartitionState::adding`] and [`PartitionState::is_reassigning`] are known.
    pub knows_reassignments: bool,
    pub topics: BTreeMap<String, TopicConfig>,
    /// The names of the throttle rates that are set for all brokers.
    pub default_throttles: Vec<String>,
    /// Only those that have been open for too long.
    pub transactions: Vec<Transaction>,
    pub groups: Vec<ConsumerGroup>,
    /// The groups that keep rebalancing, or have hung for long.
    pub troubles: Vec<Trouble>,
    /// The partitions in which a group has an offset.
    pub logs: Logs,
    /// Those whose renewal is overdue.
    pub client_certificates: Vec<CertificateInfo>,
    pub mirrors: Vec<MirrorStatus>,
    /// `None` also in a cluster without a balancer.
    pub balancer: Option<balancer::messages::Status>,
    /// The log start offset of `_schemas`, or 0.
    pub lost_schema_records: i64,
    /// The tiered storage of each broker that answered.
    pub tiering: Vec<Status>,
    pub servers: Vec<Server>,
    /// The voters that are not brokers.
    pub controllers: Vec<NodeReport>,
    pub gaps: Vec<Gap>,
}

/// What answers at a bootstrap address or an advertised one.
#[derive(Clone, Debug)]
pub struct Server {
    pub address: String,
    pub cluster_id: String,
    pub report: Option<NodeReport>,
}

#[derive(Clone, Debug)]
pub struct NodeReport {
    pub report: Report,
    /// Relative to this machine's clock.
    pub clock_ahead_ms: i64,
}

/// Findings of equal severity are listed in this order, causes before their effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Connection,
    Quorum,
    Brokers,
    Addresses,
    TieredStorage,
    Disks,
    Nodes,
    Partitions,
    Transactions,
    Groups,
    Queues,
    Streams,
    Mirrors,
    Certificates,
    Reassignments,
    Balancer,
    Throttles,
    Upgrade,
}

/// A check, or a part of one, that could not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub check: Check,
    /// Such as `broker 2`; empty for the whole check.
    pub subject: String,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The permission that is needed.
    Denied(&'static str),
    TimedOut,
    /// A problem that has its own finding.
    Outage(&'static str),
    Failed(String),
}

#[derive(Debug, Default)]
pub enum Quorum {
    #[default]
    Unknown,
    /// Kafka with ZooKeeper has none.
    Absent,
    Lost,
    Available(Vec<Voter>),
}

#[derive(Clone, Debug, Default)]
pub struct Voter {
    pub id: i32,
    pub directory_id: String,
    pub is_leader: bool,
    pub is_down: bool,
    /// The committed entries that it lacks.
    pub lag: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// As advertised on the listener that the doctor uses.
    pub address: String,
    /// Its `advertised.listeners`, if it has said.
    pub advertised: Vec<HostPort>,
    pub rack: Option<String>,
    pub is_fenced: bool,
    /// Whether it is fenced, and its address accepts connections all the same.
    pub is_cut_off: bool,
    /// Why the address does not lead to this broker. A fenced broker is not tried.
    pub address_failure: Option<String>,
    /// Whether that is because nothing answers there.
    pub is_silent: bool,
    /// Those whose renewal is overdue.
    pub certificates: Vec<CertificateInfo>,
    pub directories: Option<Vec<Directory>>,
    /// `vltava.disk.reserve.bytes`, or 0.
    pub reserve_bytes: i64,
    pub defaults: Option<Defaults>,
    /// The names of the throttle rates that are set dynamically on this broker.
    pub throttles: Vec<String>,
    pub features: Option<BTreeMap<String, FeatureLevels>>,
    /// The share groups that it coordinates.
    pub queues: BTreeMap<String, ShareOffsets>,
    /// The streams groups that it coordinates and whose members have no tasks because of their topics.
    pub unready_streams_groups: Vec<String>,
}

/// What a broker applies to a topic that does not say otherwise.
#[derive(Clone, Debug, Default)]
pub struct Defaults {
    pub replication_factor: usize,
    pub min_insync_replicas: usize,
    pub elects_unclean: bool,
    pub uses_page_cache: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Directory {
    pub path: String,
    pub is_offline: bool,
    /// Usable and total bytes.
    pub space: Option<(i64, i64)>,
    /// The size of each topic's largest replica.
    pub largest_replicas: BTreeMap<String, i64>,
    /// The total size of each topic's replicas.
    pub topic_bytes: BTreeMap<String, i64>,
    /// Whether a replica is being moved here from another directory.
    pub has_future_replica: bool,
    /// The set-aside items that may be the last copy of their records.
    pub last_copies: u64,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionState {
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub adding: Vec<i32>,
    pub is_reassigning: bool,
}

#[derive(Clone, Debug, Default)]
pub struct TopicConfig {
    pub min_insync_replicas: usize,
    /// The value is then the highest of the topic's partitions.
    pub is_min_insync_unset: bool,
    /// `segment.bytes`, if `retention.bytes` applies to the topic.
    pub deletable_segment_bytes: Option<i64>,
    /// `min.compaction.lag.ms` and `max.compaction.lag.ms`, if the topic is compacted.
    pub compaction_lags_ms: Option<(i64, i64)>,
    /// The configs that are set on the topic itself.
    pub overrides: BTreeMap<String, String>,
    pub is_tiered: bool,
    pub retention: Retention,
    /// The names of the lists of throttled replicas that are not empty.
    pub throttles: Vec<String>,
}

/// A transaction that is open in one partition.
#[derive(Clone, Debug)]
pub struct Transaction {
    pub partition: Partition,
    pub producer_id: i64,
    pub start_offset: i64,
    pub age_ms: i64,
    /// The transactional id and its state, if a coordinator knows that the transaction includes the partition.
    pub owner: Option<(String, String)>,
}

/// A group that commits offsets.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroup {
    pub name: String,
    pub has_members: bool,
    pub offsets: Offsets,
    /// Read only for a group at risk. Empty during a rebalance.
    pub assigned_topics: BTreeSet<String>,
}

/// What retention does to a group's unread records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    Missed,
    Expiring,
}

impl ConsumerGroup {
    /// The partitions at risk, each with the number of offsets.
    pub fn risks<'a>(&'a self, logs: &'a Logs) -> impl Iterator<Item = (&'a Partition, Risk, i64)> {
        self.offsets.iter().filter_map(|(partition, &committed)| {
            let log = logs.get(partition)?;
            let risks = [(Risk::Missed, log.missed(committed)), (Risk::Expiring, log.expiring(committed))];
            let (risk, offsets) = risks.into_iter().find(|(_, offsets)| *offsets > TRAILING_MARKER)?;
            Some((partition, risk, offsets))
        })
    }

    /// A group keeps its offsets for days after it has unsubscribed from a topic.
    pub fn consumes(&self, topic: &str) -> bool {
        self.has_members && (self.assigned_topics.is_empty() || self.assigned_topics.contains(topic))
    }
}

impl Facts {
    /// The `min.insync.replicas` of one partition of the topic.
    pub fn min_insync_replicas(&self, topic: &str, state: &PartitionState) -> usize {
        let Some(config) = self.topics.get(topic) else { return 1 };
        if !config.is_min_insync_unset {
            return config.min_insync_replicas;
        }
        let replication_factor = state.replicas.len().saturating_sub(state.adding.len());
        config.min_insync_replicas.min(replica_defaults::min_insync_replicas(replication_factor))
    }

    pub fn add_gap(&mut self, check: Check, subject: impl Into<String>, cause: Cause) {
        self.gaps.push(Gap { check, subject: subject.into(), cause });
    }

    pub fn is_cut_off(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_cut_off)
    }

    /// The reported problems that finalizing the upgrade would turn into a lockout, each with its fix.
    #[must_use]
    pub fn obstacles_to_finalizing(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for node in self.servers.iter().flat_map(|server| &server.report) {
            for problem in node.report.problems.iter().filter(|problem| problem.blocks_finalizing) {
                obstacles.push(format!("node {} {}. {}", node.report.node_id, problem.text, problem.fix));
            }
        }
        obstacles
    }

    /// Of a broker, or of a voter that has reported it.
    pub fn rack(&self, id: i32) -> Option<&str> {
        if let Some(broker) = self.brokers.get(&id) {
            return broker.rack.as_deref();
        }
        let controller = self.controllers.iter().find(|node| node.report.node_id == id)?;
        controller.report.setup.as_ref()?.rack.as_deref()
    }

    /// The brokers and the voters of each rack.
    pub fn racks(&self) -> BTreeMap<&str, BTreeSet<i32>> {
        let mut racks: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for id in self.brokers.keys().copied().chain(self.controllers.iter().map(|node| node.report.node_id)) {
            if let Some(rack) = self.rack(id) {
                racks.entry(rack).or_default().insert(id);
            }
        }
        racks
    }

    /// Fenced, or not registered although the brokers are known.
    pub fn is_down(&self, id: i32) -> bool {
        self.brokers.get(&id).map_or(!self.brokers.is_empty(), |broker| broker.is_fenced)
    }
}

impl Check {
    /// The checks that need a connection.
    pub const OF_CLUSTER: [Self; 17] = [
        Self::Quorum,
        Self::Brokers,
        Self::Addresses,
        Self::TieredStorage,
        Self::Disks,
        Self::Nodes,
        Self::Partitions,
        Self::Transactions,
        Self::Groups,
        Self::Queues,
        Self::Streams,
        Self::Mirrors,
        Self::Certificates,
        Self::Reassignments,
        Self::Balancer,
        Self::Throttles,
        Self::Upgrade,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Quorum => "quorum",
            Self::Brokers => "brokers",
            Self::Addresses => "addresses",
            Self::TieredStorage => "tiered-storage",
            Self::Disks => "disks",
            Self::Nodes => "nodes",
            Self::Partitions => "partitions",
            Self::Transactions => "transactions",
            Self::Groups => "groups",
            Self::Queues => "queues",
            Self::Streams => "streams",
            Self::Mirrors => "mirrors",
            Self::Certificates => "certificates",
            Self::Reassignments => "reassignments",
            Self::Balancer => "balancer",
            Self::Throttles => "throttles",
            Self::Upgrade => "upgrade",
        }
    }
}
