//! The replication logic of one partition: the high watermark, the in-sync replicas (ISR), leader epochs, truncation
//! and producer state.
//!
//! Nothing here reads a clock, a file or a socket. Times and events are arguments, and the results are actions for the
//! caller to execute. The rules are Kafka's, including KIP-101, 279, 320, 497, 841, 903 and 966; see
//! docs/internals/replication-rules.md.
//!
//! One thing differs from Kafka: followers do not poll with Fetch. A follower subscribes once per leader epoch with its
//! log end offset and last epoch. The leader then pushes batches, and the follower acknowledges the offsets that it has
//! stored.
//!
//! Start with [`LeaderState`] and [`FollowerState`].

pub mod catch_up;
mod completeness;
mod epoch_cache;
mod fencing;
mod flush_times;
mod follower;
mod follower_delay;
pub mod integrity;
mod isolated;
mod leader;
mod min_isr;
mod producer_states;
mod promises;
mod reachability;
mod sequence_gaps;
mod transaction_gate;

pub use completeness::{Completeness, Incomplete};
pub use epoch_cache::{EpochCache, EpochEndOffset, EpochEntry};
pub use fencing::{FencingError, check_leader_epoch};
pub use flush_times::FlushTimes;
pub use follower::{FollowerAction, FollowerState, LeaderMessageError};
pub use follower_delay::FollowerDelay;
pub use integrity::{Discard, DiscardPolicy};
pub use isolated::{IsolatedBroker, Liveness, LivenessProbe, MAX_PROBE_AGE_MS};
pub use leader::{
    AckState, BrokerStatus, Departure, Durability, FetchPosition, FirstRecords, FollowerError, FollowerRemoval,
    FollowerSubscription, IsrProposal, IsrRejection, LeaderAction, LeaderState, LogOffsets, OffsetNotAvailable,
    PartitionAssignment, RemovalCause, ReplicationConfig, Succession, fetch_position, required_without_slow_replica,
};
pub use min_isr::NotEnoughReplicas;
pub use producer_states::{
    ActiveProducer, CompletedTransaction, Duplicate, LastRecord, ProducerBatch, ProducerSnapshotEntry, ProducerStates,
    RETAINED_BATCHES, SequenceCheck, SequenceError, TransactionMarker,
};
pub use promises::{HeldPromises, Leaderships, PROMISE_MS};
pub use reachability::{FOLLOWER_PROBE_TIMEOUT_MS, Reachability, SuspectFollower};
pub use sequence_gaps::SequenceGapTracker;
pub use transaction_gate::{TransactionError, TransactionGate, VerificationGuard};
