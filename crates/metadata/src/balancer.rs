//! The balancer, which moves replicas to heal the cluster, to fill new brokers and on request (ADR 26).
//!
//! Brokers send [`LoadReport`]s to the controller. It takes a [`Survey`] of them and of its image, the [`planner`] turns
//! that into a [`Plan`], and the controller starts the plan's moves as reassignments, a few at a time. Only the
//! [`BalancerImage`] is replicated: a new controller plans again.
//!
//! The planner runs on another thread than the controller.
//!
//! Invariants:
//! - The balancer changes replicas only through `controller::reassignment`, and only of partitions that have a leader.
//! - No change of sizes or traffic starts a move, unless it fills a disk.
//! - A plan is void once a broker's condition or a setting changes, and a planned move once its partition does. The
//!   moves that even out the brokers after it are void too.

mod leader_racks;
mod messages;
pub mod planner;
mod settings;
mod state;
mod survey;

pub(crate) use leader_racks::LeaderRacks;
pub use messages::{
    BalancerReply, BalancerRequest, BrokerStatus, Condition, DirectoryLoad, LimitCause, LoadReport, MoveLimit,
    MoveStatus, Obstacle, Preview, ReplicaLoad, Status,
};
pub use settings::{CORDONED_LOG_DIRS, DEFAULT_THROTTLE, Mode, Settings, THROTTLE, check_cordoned, is_cordoned};
pub use state::{BalancerImage, BalancerRecord, BrokerState, OwnMove, Reason, Rebalance, Vacancy};
pub(crate) use survey::{Basis, FailedLog, PlannedMove, Purpose, must_keep};
pub use survey::{Plan, Survey};
