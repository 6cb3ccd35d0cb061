//! The requests of `vltava balancer` and `vltava brokers`, and their results. The controller words the names and the
//! obstacles, so that an older tool shows new ones too.

use std::fmt;

use serde::{Deserialize, Serialize};
use vltava_metadata::balancer::{self as controller, BalancerRequest, BrokerState};
use vltava_types::BrokerId;

use crate::rpc::Service;

/// [`Request::Describe`] and [`Request::Preview`] need Describe on the cluster, and the others Alter. A cluster without
/// `balancer.version` 1 answers as one without the service.
pub const BALANCER: Service = Service::new(
    0x5653,
    "this cluster has no balancer; if it runs Vltava, upgrade it and run `vltava features upgrade`",
);

/// Each can be repeated. All but [`Request::Preview`] return a [`Status`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Describe,
    /// Returns the [`Preview`] of this drain or rebalance. With neither, it is of what `continuous` would do.
    Preview {
        drain: Vec<i32>,
        rebalance: Option<Rebalance>,
    },
    Pause,
    Resume,
    Drain {
        brokers: Vec<i32>,
        max_moves: u16,
    },
    Maintain {
        brokers: Vec<i32>,
    },
    /// Ends a drain or maintenance, and cancels the drain's moves.
    Activate {
        brokers: Vec<i32>,
    },
    StartRebalance(Rebalance),
    /// Also cancels its moves.
    StopRebalance,
    Unpin {
        topics: Vec<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    pub excluded: Vec<i32>,
    pub bytes_per_second: u64,
    pub max_moves: u16,
}

/// The fields of this and the following types are those of their namesakes in [`vltava_metadata::balancer`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub mode: String,
    pub is_paused: bool,
    pub is_rebalancing: bool,
    pub is_planned: bool,
    pub brokers: Vec<Broker>,
    pub running: Vec<Move>,
    pub waiting_moves: u64,
    pub waiting_bytes: u64,
    pub advised_moves: u64,
    pub remaining_ms: Option<u64>,
    pub obstacles: Vec<Obstacle>,
    pub completed_moves: u64,
    #[serde(default)]
    pub limits: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    pub id: i32,
    pub rack: Option<String>,
    pub condition: String,
    pub replicas: u64,
    pub bytes: Option<u64>,
    pub disk_percent: Option<u64>,
    pub dead_in_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    pub reason: String,
    pub bytes: u64,
    pub copied_bytes: u64,
    pub remaining_ms: Option<u64>,
    pub obstacle: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    pub reason: String,
    pub text: String,
    pub partitions: Vec<String>,
    pub partition_count: u64,
    pub is_lasting: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    pub moves: Vec<Move>,
    pub obstacles: Vec<Obstacle>,
    pub is_partial: bool,
}

impl Request {
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::Describe | Self::Preview { .. })
    }
}

impl Status {
    #[must_use]
    pub fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }
}

impl Obstacle {
    /// The first partitions, and the number of the others.
    #[must_use]
    pub fn names(&self) -> String {
        match self.partition_count.saturating_sub(self.partitions.len() as u64) {
            0 => self.partitions.join(", "),
            more => format!("{} and {more} more", self.partitions.join(", ")),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.partition_count > 0 {
            write!(formatter, "cannot move {}: ", self.names())?;
        }
        formatter.write_str(&self.text)
    }
}

impl From<Request> for BalancerRequest {
    fn from(request: Request) -> Self {
        let set = |brokers, state| Self::SetBrokers { brokers: broker_ids(brokers), state };
        match request {
            Request::Describe => Self::Describe,
            Request::Preview { drain, rebalance } => {
                Self::Preview { drain: broker_ids(drain), rebalance: rebalance.map(Into::into) }
            }
            Request::Pause => Self::SetPaused(true),
            Request::Resume => Self::SetPaused(false),
            Request::Drain { brokers, max_moves } => set(brokers, Some(BrokerState::Draining { max_moves })),
            Request::Maintain { brokers } => set(brokers, Some(BrokerState::Maintenance)),
            Request::Activate { brokers } => set(brokers, None),
            Request::StartRebalance(rebalance) => Self::SetRebalance(Some(rebalance.into())),
            Request::StopRebalance => Self::SetRebalance(None),
            Request::Unpin { topics } => Self::Unpin { topics },
        }
    }
}

impl From<Rebalance> for controller::Rebalance {
    fn from(Rebalance { excluded, bytes_per_second, max_moves }: Rebalance) -> Self {
        Self { excluded: broker_ids(excluded), bytes_per_second, max_moves }
    }
}

impl From<controller::Status> for Status {
    fn from(status: controller::Status) -> Self {
        Self {
            mode: status.mode.name().to_owned(),
            is_paused: status.is_paused,
            is_rebalancing: status.is_rebalancing,
            is_planned: status.is_planned,
            brokers: status.brokers.into_iter().map(Into::into).collect(),
            running: status.running.into_iter().map(Into::into).collect(),
            waiting_moves: status.waiting_moves,
            waiting_bytes: status.waiting_bytes,
            advised_moves: status.advised_moves,
            remaining_ms: status.remaining_ms,
            obstacles: status.obstacles.into_iter().map(Into::into).collect(),
            completed_moves: status.completed_moves,
            limits: status.limits,
        }
    }
}

impl From<controller::BrokerStatus> for Broker {
    fn from(broker: controller::BrokerStatus) -> Self {
        let controller::BrokerStatus { broker_id, rack, condition, replicas, bytes, disk_percent, dead_in_ms } = broker;
        let id = broker_id.value();
        let condition = condition.name().to_owned();
        Self { id, rack, condition, replicas, bytes, disk_percent, dead_in_ms }
    }
}

impl From<controller::MoveStatus> for Move {
    fn from(status: controller::MoveStatus) -> Self {
        let numbers = |ids: Vec<BrokerId>| ids.into_iter().map(BrokerId::value).collect();
        Self {
            topic: status.topic,
            partition: status.partition.value(),
            from: numbers(status.from),
            to: numbers(status.to),
            reason: status.reason.name().to_owned(),
            bytes: status.bytes,
            copied_bytes: status.copied_bytes,
            remaining_ms: status.remaining_ms,
            obstacle: status.obstacle,
        }
    }
}

impl From<controller::Obstacle> for Obstacle {
    fn from(
        controller::Obstacle { reason, text, partitions, partition_count, is_lasting }: controller::Obstacle,
    ) -> Self {
        Self { reason: reason.name().to_owned(), text, partitions, partition_count, is_lasting }
    }
}

impl From<controller::Preview> for Preview {
    fn from(controller::Preview { moves, obstacles, is_partial }: controller::Preview) -> Self {
        let moves = moves.into_iter().map(Into::into).collect();
        Self { moves, obstacles: obstacles.into_iter().map(Into::into).collect(), is_partial }
    }
}

fn broker_ids(numbers: Vec<i32>) -> Vec<BrokerId> {
    numbers.into_iter().map(BrokerId).collect()
}

/// The client id of `kafka-reassign-partitions`, which does not see the moves that the balancer has started unasked.
pub const REASSIGNMENT_TOOL: &str = "reassign-partitions-tool";
