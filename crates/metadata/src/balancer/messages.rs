//! What brokers and operators send to the balancer, and what it answers.

use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, MetadataOffset, Offset, PartitionIndex, TopicPartition};

use super::{BrokerState, Mode, Reason, Rebalance};

/// A broker's online log directories. Replaces its previous report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadReport {
    pub broker_id: BrokerId,
    /// `NONE` from a spare controller without the broker role, which has no directories either.
    pub broker_epoch: BrokerEpoch,
    /// The image that the broker had before it measured.
    pub applied: MetadataOffset,
    /// Whether `process.roles` lets the node vote.
    pub is_controller: bool,
    /// `cordoned.log.dirs` in the broker's properties. A dynamic value is in the image.
    pub cordoned: String,
    pub directories: Vec<DirectoryLoad>,
    /// `None` from a spare controller, and from releases up to 0.1.5.
    pub move_limit: Option<MoveLimit>,
}

/// How much a broker may send for the balancer's moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveLimit {
    pub bytes_per_second: u64,
    pub cause: LimitCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitCause {
    Throttle,
    /// The moves have started slowly, or were slowed down, and gain speed.
    RampUp,
    /// The moves seem to delay produce requests.
    Producers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryLoad {
    pub directory_id: DirectoryId,
    pub path: String,
    /// The used and the available bytes of the file system.
    pub total_bytes: u64,
    /// Without `vltava.disk.reserve.bytes`.
    pub available_bytes: u64,
    /// Of removed replicas whose files are not deleted yet.
    pub freeing_bytes: u64,
    /// Ordered by partition.
    pub replicas: Vec<ReplicaLoad>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLoad {
    pub partition: TopicPartition,
    /// On the local disk.
    pub size_bytes: u64,
    /// Of its copy in another log directory, while it moves there.
    pub future_bytes: u64,
    /// What clients have written and read, as a mean over some minutes.
    pub bytes_per_second: u64,
    pub high_watermark: Offset,
    /// A controller of release 0.1.3 waits for this before it ends a move with an election. Later brokers never set it.
    pub is_ready_for_election: bool,
}

/// Each can be repeated. All but [`BalancerRequest::Preview`] are answered with the [`Status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerRequest {
    Describe,
    /// Plans the drain of these brokers, or this rebalance. With neither, plans what `continuous` would do or advises.
    Preview {
        drain: Vec<BrokerId>,
        rebalance: Option<Rebalance>,
    },
    /// Moves in progress go on during a pause.
    SetPaused(bool),
    /// The end of a drain cancels its moves.
    SetBrokers {
        brokers: Vec<BrokerId>,
        state: Option<BrokerState>,
    },
    /// `None` ends a rebalance, and cancels its moves.
    SetRebalance(Option<Rebalance>),
    /// Lets the balancer move the partitions of these topics again.
    Unpin {
        topics: Vec<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerReply {
    Status(Status),
    Preview(Preview),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub mode: Mode,
    pub is_paused: bool,
    pub is_rebalancing: bool,
    /// False while the waiting and advised moves and the obstacles are not known yet.
    pub is_planned: bool,
    pub brokers: Vec<BrokerStatus>,
    pub running: Vec<MoveStatus>,
    /// The planned moves that will start, and the bytes that they copy.
    pub waiting_moves: u64,
    pub waiting_bytes: u64,
    /// The planned moves that will not start in this mode, or else those that would end a lasting imbalance.
    pub advised_moves: u64,
    /// Until the running and the waiting moves are complete, at the current rate.
    pub remaining_ms: Option<u64>,
    pub obstacles: Vec<Obstacle>,
    /// Counted since this controller was elected.
    pub completed_moves: u64,
    /// For each broker that sends for a running move, a sentence that says what limits its rate.
    pub limits: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerStatus {
    pub broker_id: BrokerId,
    pub rack: Option<String>,
    pub condition: Condition,
    pub replicas: u64,
    /// `None` without a report.
    pub bytes: Option<u64>,
    /// Of its fullest log directory.
    pub disk_percent: Option<u64>,
    /// Until a fenced broker counts as dead.
    pub dead_in_ms: Option<u64>,
}

/// A broker as the balancer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Active,
    /// All its log directories are cordoned.
    Cordoned,
    /// It is unfenced, but has sent no recent report.
    Unreported,
    /// It is fenced, stopping or unregistered, and may return soon.
    Down,
    Dead,
    Draining,
    Maintenance,
    /// See [`super::Vacancy::Emptied`].
    Emptied,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    pub topic: String,
    pub partition: PartitionIndex,
    pub from: Vec<BrokerId>,
    /// The same brokers if only the preferred leader or a log directory changes.
    pub to: Vec<BrokerId>,
    pub reason: Reason,
    /// Of all new copies.
    pub bytes: u64,
    pub copied_bytes: u64,
    pub remaining_ms: Option<u64>,
    /// Why a running move cannot advance.
    pub obstacle: Option<String>,
}

/// Why some moves are not possible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The goal that is not reached.
    pub reason: Reason,
    /// The cause and the next step.
    pub text: String,
    /// The first few, as `orders-0`.
    pub partitions: Vec<String>,
    pub partition_count: u64,
    /// Whether it needs an operator.
    pub is_lasting: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    pub moves: Vec<MoveStatus>,
    pub obstacles: Vec<Obstacle>,
    /// More moves follow when these are complete.
    pub is_partial: bool,
}

impl Condition {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Cordoned => "cordoned",
            Self::Unreported => "unreported",
            Self::Down => "down",
            Self::Dead => "dead",
            Self::Draining => "draining",
            Self::Maintenance => "maintenance",
            Self::Emptied => "emptied",
        }
    }
}

impl LoadReport {
    /// A partition's replica, and the directory that has it.
    #[must_use]
    pub fn find(&self, partition: TopicPartition) -> Option<(&DirectoryLoad, &ReplicaLoad)> {
        self.directories.iter().find_map(|directory| {
            let index = directory.replicas.binary_search_by_key(&partition, |replica| replica.partition).ok()?;
            Some((directory, &directory.replicas[index]))
        })
    }
}

impl DirectoryLoad {
    #[must_use]
    pub fn used_percent(&self) -> u64 {
        let used = u128::from(self.total_bytes.saturating_sub(self.available_bytes));
        (used * 100 / u128::from(self.total_bytes.max(1))) as u64
    }
}
