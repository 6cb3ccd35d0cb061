//! The plan of a long run: its cluster, workloads and fault schedule. It is generated from the seed before the run
//! starts, as plain data that can be printed, replayed and shrunk.

mod availability;
mod balancer;
mod display;
mod draw;
mod racks;
mod random;
mod steps;
mod transactions;

use std::time::Duration;

use vltava_admin::balancer::messages::Request;

use crate::network::LinkSpeed;

pub use availability::{Availability, SNAPSHOT_INTERVAL};
pub use balancer::BalancerPlan;
pub use transactions::TransactionPlan;

/// Everything that a run does, and when. A plan stays valid if any step is removed.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub seed: u64,
    pub brokers: u16,
    /// Brokers `1..=voters` are voters of the metadata quorum.
    pub voters: u16,
    /// The number of voters without the broker role. Their ids follow those of the brokers.
    pub controllers: u16,
    pub data_threads: usize,
    /// The speed of all links between nodes, if it is limited.
    pub links: Option<LinkSpeed>,
    /// The number of data disks per broker, each with one log directory. With 0, partitions share the metadata disk.
    pub data_disks: usize,
    /// The only broker whose disks may lose or corrupt durable data. The guarantees tolerate at most one.
    pub bad_disk: Option<i32>,
    /// The simulated time per simulation step. Every message takes at least one tick.
    pub tick: Duration,
    /// How long faults are injected before all of them are healed.
    pub duration: Duration,
    /// Broker properties that override the simulation's defaults.
    pub properties: Vec<(&'static str, String)>,
    pub topics: Vec<TopicPlan>,
    pub producers: Vec<ProducerPlan>,
    pub readers: Vec<ReaderPlan>,
    pub groups: Vec<GroupPlan>,
    /// Whether one topic is repeatedly deleted and recreated.
    pub recreates: bool,
    pub transactions: Option<TransactionPlan>,
    /// Without one, the balancer has its default settings, and its moves are not checked.
    pub balancer: Option<BalancerPlan>,
    pub availability: Option<Availability>,
    /// Ordered by start time.
    pub steps: Vec<Step>,
}

/// How a topic's records may legitimately be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// No record is ever removed.
    Kept,
    /// DeleteRecords removes the oldest records.
    Trimmed,
    /// Time-based retention removes the oldest records.
    Retained,
    /// Compaction removes superseded records and expired tombstones.
    Compacted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPlan {
    pub name: String,
    pub kind: TopicKind,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The initial value. A run may raise it, but never sets it lower.
    pub min_insync_replicas: i16,
    pub configs: Vec<(&'static str, String)>,
}

impl TopicPlan {
    /// Whether acknowledged records are on disk.
    #[must_use]
    pub fn flushes(&self) -> bool {
        !self.configs.iter().any(|(name, value)| *name == "vltava.durability" && value == "page-cache")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerPlan {
    pub topic: usize,
    pub acks: i16,
    pub is_idempotent: bool,
    /// The average interval between two records.
    pub pace: Duration,
    pub linger: Duration,
    pub compression: &'static str,
}

/// A consumer without a group that reads all partitions of a topic from the beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReaderPlan {
    pub topic: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlan {
    pub topics: Vec<usize>,
    pub members: usize,
    pub assignor: &'static str,
    /// The average time before a member leaves the group.
    pub lifetime: Duration,
}

/// A fault or admin operation, scheduled relative to the end of the setup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub at: Duration,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A fault, its target and its duration. Faults may overlap.
    Fault(Fault, Target, Duration),
    Admin(AdminOp),
}

/// Selects the broker that a fault hits. A role is resolved when the fault begins, and the broker with that role is
/// swapped with the first broker that the fault names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The brokers that the fault names.
    Named,
    /// The partition's leader.
    Leader { topic: String, partition: i32 },
    /// The partition's first replica other than the leader.
    Follower { topic: String, partition: i32 },
    /// The controller, according to the brokers.
    Controller,
}

/// A fault. Each `i32` is a broker id, and a `usize` after it is a disk index unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The machines lose power, and some or all of their unsynced data.
    PowerLoss(Vec<i32>),
    /// The machine loses power during the n-th change to the disk from now.
    PowerLossAtChange(i32, usize, u64),
    /// The processes are killed, and the machines keep running.
    Kill(Vec<i32>),
    /// Every broker is shut down gracefully and restarted, one at a time.
    RollingRestart,
    /// The process is paused, as by SIGSTOP.
    Pause(i32),
    /// Each disk operation is delayed by up to this duration.
    SlowDisk(i32, Duration),
    /// The disk has only this many bytes free.
    FullDisk(i32, usize, u64),
    /// The given flushes of the disk fail, and their data is lost at the next power loss. When the fault ends, the
    /// process or the machine is restarted.
    SyncFails(i32, usize, FailedFlushes, Restarted),
    /// A data disk acknowledges flushes without performing them. When the fault ends, the machine loses power.
    LyingDisk(i32, usize),
    /// The broker is drained, stopped and unregistered, and joins as a new broker when the fault ends. It keeps running
    /// if draining takes longer than the fault.
    Decommission(i32),
    /// The balancer drains the broker, which keeps running.
    Drain(i32),
    /// The broker is in maintenance, and keeps running.
    Maintenance(i32),
    /// The wall clock jumps by this many milliseconds, and jumps back when the fault ends.
    ClockSkew(i32, i64),
    /// The machine loses power while all others are running, so unflushed records survive in their page caches.
    PageLoss(i32),
    /// The process is killed, and restarts with this disk wiped. `None` wipes all disks.
    WipedDisk(i32, Option<usize>),
    /// The process is killed, and a bit is flipped in this many segments.
    BitFlips(i32, usize),
    /// The process is killed, and this many segment files are removed.
    LostSegments(i32, usize),
    /// Both processes are killed, and their names become unknown. The second soon returns at the address of the first, and
    /// the first at the address of the second when the fault ends.
    SwappedAddresses(i32, i32),
    /// Every lookup of a node's name takes this long.
    SlowLookups(Duration),
    Network(NetworkFault),
}

/// Which flushes of a disk fail, counting from one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedFlushes {
    One(u64),
    AllFrom(u64),
}

/// What is restarted after a disk failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restarted {
    /// The page cache survives.
    Process,
    Machine,
}

impl Fault {
    /// Whether the fault loses or corrupts data that was durable.
    #[must_use]
    pub const fn loses_durable_data(&self) -> bool {
        matches!(self, Self::WipedDisk(..) | Self::BitFlips(..) | Self::LostSegments(..) | Self::LyingDisk(..))
    }

    /// Whether the fault stops a broker's process.
    #[must_use]
    pub const fn ends_processes(&self) -> bool {
        match self {
            Self::PowerLoss(_)
            | Self::Kill(_)
            | Self::PowerLossAtChange(..)
            | Self::RollingRestart
            | Self::SyncFails(..)
            | Self::LyingDisk(..)
            | Self::PageLoss(_)
            | Self::WipedDisk(..)
            | Self::BitFlips(..)
            | Self::LostSegments(..)
            | Self::SwappedAddresses(..) => true,
            // The process stops only once it hosts no replica.
            Self::Decommission(_) => false,
            Self::Drain(_) | Self::Maintenance(_) | Self::SlowLookups(_) => false,
            Self::Pause(_) | Self::SlowDisk(..) | Self::FullDisk(..) | Self::ClockSkew(..) | Self::Network(_) => false,
        }
    }

    /// The first broker that the fault names.
    #[must_use]
    pub fn first_broker(&self) -> Option<i32> {
        let mut first = None;
        let _ = self.map_brokers(&mut |broker| *first.get_or_insert(broker));
        first
    }

    /// The same fault with two brokers swapped.
    #[must_use]
    pub fn swapped(&self, one: i32, other: i32) -> Self {
        self.map_brokers(&mut |broker| match broker {
            broker if broker == one => other,
            broker if broker == other => one,
            broker => broker,
        })
    }

    fn map_brokers(&self, rename: &mut impl FnMut(i32) -> i32) -> Self {
        let mut all = |brokers: &[i32]| brokers.iter().map(|broker| rename(*broker)).collect::<Vec<_>>();
        match self {
            Self::PowerLoss(brokers) => Self::PowerLoss(all(brokers)),
            Self::Kill(brokers) => Self::Kill(all(brokers)),
            Self::PowerLossAtChange(broker, disk, change) => Self::PowerLossAtChange(rename(*broker), *disk, *change),
            Self::RollingRestart => Self::RollingRestart,
            Self::Pause(broker) => Self::Pause(rename(*broker)),
            Self::SlowDisk(broker, delay) => Self::SlowDisk(rename(*broker), *delay),
            Self::FullDisk(broker, disk, free_bytes) => Self::FullDisk(rename(*broker), *disk, *free_bytes),
            Self::SyncFails(broker, disk, flushes, restarted) => {
                Self::SyncFails(rename(*broker), *disk, *flushes, *restarted)
            }
            Self::LyingDisk(broker, disk) => Self::LyingDisk(rename(*broker), *disk),
            Self::ClockSkew(broker, offset_ms) => Self::ClockSkew(rename(*broker), *offset_ms),
            Self::Decommission(broker) => Self::Decommission(rename(*broker)),
            Self::Drain(broker) => Self::Drain(rename(*broker)),
            Self::Maintenance(broker) => Self::Maintenance(rename(*broker)),
            Self::PageLoss(broker) => Self::PageLoss(rename(*broker)),
            Self::WipedDisk(broker, disk) => Self::WipedDisk(rename(*broker), *disk),
            Self::BitFlips(broker, logs) => Self::BitFlips(rename(*broker), *logs),
            Self::LostSegments(broker, segments) => Self::LostSegments(rename(*broker), *segments),
            Self::SwappedAddresses(first, second) => Self::SwappedAddresses(rename(*first), rename(*second)),
            Self::SlowLookups(delay) => Self::SlowLookups(*delay),
            Self::Network(network) => Self::Network(network.map_brokers(rename)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// The broker is partitioned from all other brokers. Clients still reach it.
    Isolated(i32),
    /// The broker is partitioned from all brokers and clients.
    Disconnected(i32),
    /// The two groups of brokers are partitioned from each other. Clients reach all brokers.
    Halves(Vec<i32>, Vec<i32>),
    /// The first broker receives nothing from the second.
    OneWay(i32, i32),
    /// No broker receives messages from this one, but it receives theirs.
    Mute(i32),
    /// Each broker reaches a majority, and no two reach the same one.
    MajorityRing,
    /// The other brokers are split into two halves, which both reach only this broker.
    Bridge(i32),
    /// The client host with this index is partitioned from the broker.
    ClientsPartitioned(usize, i32),
    /// The current controller is partitioned from all other brokers.
    ControllerIsolated,
    /// Messages between this broker and the others are delayed and reordered, as by packet loss.
    Flaky(i32),
    /// Messages between this broker and the others take up to this long.
    Slow(i32, Duration),
    /// The links between this broker and the listed ones have this speed.
    Limited(i32, Vec<i32>, LinkSpeed),
}

impl NetworkFault {
    fn map_brokers(&self, rename: &mut impl FnMut(i32) -> i32) -> Self {
        match self {
            Self::Isolated(broker) => Self::Isolated(rename(*broker)),
            Self::Disconnected(broker) => Self::Disconnected(rename(*broker)),
            Self::Halves(left, right) => {
                let left = left.iter().map(|broker| rename(*broker)).collect();
                Self::Halves(left, right.iter().map(|broker| rename(*broker)).collect())
            }
            Self::OneWay(receiver, sender) => Self::OneWay(rename(*receiver), rename(*sender)),
            Self::Mute(broker) => Self::Mute(rename(*broker)),
            Self::MajorityRing => Self::MajorityRing,
            Self::Bridge(broker) => Self::Bridge(rename(*broker)),
            Self::ClientsPartitioned(host, broker) => Self::ClientsPartitioned(*host, rename(*broker)),
            Self::ControllerIsolated => Self::ControllerIsolated,
            Self::Flaky(broker) => Self::Flaky(rename(*broker)),
            Self::Slow(broker, latency) => Self::Slow(rename(*broker), *latency),
            Self::Limited(broker, others, speed) => {
                Self::Limited(rename(*broker), others.iter().map(|other| rename(*other)).collect(), *speed)
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminOp {
    CreatePartitions {
        topic: usize,
        total: i32,
    },
    Reassign {
        topic: usize,
        partition: i32,
        replicas: Vec<i32>,
    },
    CancelReassignment {
        topic: usize,
        partition: i32,
    },
    Balancer(Request),
    Unregister {
        broker: i32,
    },
    /// Succeeds if the quorum has the planned numbers of voters and learners.
    DescribeQuorum,
    ElectPreferred,
    /// Makes another replica the preferred leader and elects it.
    TransferLeadership {
        topic: usize,
        partition: i32,
    },
    DeleteRecords {
        topic: usize,
    },
    /// Moves a replica to another disk of its broker.
    MoveReplica {
        topic: usize,
        partition: i32,
        broker: i32,
        disk: usize,
    },
    AlterConfig {
        topic: usize,
        name: &'static str,
        value: String,
    },
}

impl AdminOp {
    /// The name under which the liveness checks count this operation.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::CreatePartitions { .. } => "CreatePartitions",
            Self::Reassign { .. } => "AlterPartitionReassignments",
            Self::CancelReassignment { .. } => "CancelReassignment",
            Self::Balancer(_) => "Balancer",
            Self::Unregister { .. } => "UnregisterBroker",
            Self::DescribeQuorum => "DescribeQuorum",
            Self::ElectPreferred | Self::TransferLeadership { .. } => "ElectLeaders",
            Self::DeleteRecords { .. } => "DeleteRecords",
            Self::MoveReplica { .. } => "AlterReplicaLogDirs",
            Self::AlterConfig { .. } => "IncrementalAlterConfigs",
        }
    }
}

/// The `retention.ms` of `TopicKind::Retained`.
pub const RETENTION: Duration = Duration::from_secs(60);

/// The `delete.retention.ms` of `TopicKind::Compacted`. It is shorter than the longest broker outage.
pub const DELETE_RETENTION: Duration = Duration::from_secs(6);

/// A process that is paused or delayed for no longer than this keeps its session.
const HARMLESS_PAUSE: Duration = Duration::from_millis(500);

/// The number of hosts that run clients.
pub const CLIENT_HOSTS: usize = 2;

impl Plan {
    /// The number of brokers and dedicated controllers.
    #[must_use]
    pub const fn nodes(&self) -> u16 {
        self.brokers + self.controllers
    }

    /// Whether acknowledged records may exist only in page caches. If so, only one machine may lose power at a time.
    #[must_use]
    pub fn has_page_cache(&self) -> bool {
        self.topics.iter().any(|topic| !topic.flushes())
    }

    /// Whether the topic's leaders change only as planned, and no follower lags for long. It then keeps every `acks=1` write.
    #[must_use]
    pub fn has_only_planned_elections(&self, topic: &TopicPlan) -> bool {
        let moves_it = |step: &Step| match &step.action {
            Action::Admin(AdminOp::Reassign { topic: moved, .. }) => self.topics[*moved].name == topic.name,
            _ => false,
        };
        let is_harmless = |step: &Step| match &step.action {
            Action::Admin(_) | Action::Fault(Fault::RollingRestart | Fault::Drain(_) | Fault::Maintenance(_), ..) => {
                true
            }
            Action::Fault(Fault::Pause(_), _, duration) => *duration <= HARMLESS_PAUSE,
            Action::Fault(Fault::Network(NetworkFault::Limited(.., speed)), ..) => {
                speed.mbit_per_second >= 100 && speed.round_trip <= HARMLESS_PAUSE
            }
            Action::Fault(..) => false,
        };
        // A shorter session may expire without a fault.
        let has_default_session = self.properties.iter().all(|(name, _)| *name != "broker.session.timeout.ms");
        (has_default_session && self.steps.iter().all(is_harmless))
            || (topic.replication_factor == 1 && !self.steps.iter().any(moves_it))
    }

    /// The topic of this name, if the plan has it.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicPlan> {
        self.topics.iter().find(|topic| topic.name == name)
    }
}
