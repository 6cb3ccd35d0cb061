//! The options, results and errors of an append.

use vltava_protocol::batch::{InvalidBatch, Origin};
use vltava_replication::{FencingError, NotEnoughReplicas, SequenceError, TransactionError};
use vltava_storage::StorageError;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

/// Which replicas must have a record before the produce response is sent (`acks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the client does not wait for a response.
    None,
    /// `acks=1`.
    Leader,
    /// `acks=all` (-1).
    All,
}

/// How to append.
#[derive(Clone, Copy, Debug)]
pub struct AppendOptions {
    pub origin: Origin,
    /// [`Acks::All`] checks `min.insync.replicas` before anything is written.
    pub acks: Acks,
    /// Append only in this leader epoch. A coordinator passes the epoch in which it loaded its state. Clients pass
    /// none.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: Offset,
    /// Inclusive.
    pub last_offset: Offset,
    /// The append time if the topic uses `LogAppendTime`, else [`TimestampMs::NONE`].
    pub log_append_time: TimestampMs,
    pub log_start_offset: Offset,
    /// The leader epoch of the append. The wait for acknowledgements fails if this replica has been a follower since.
    pub leader_epoch: LeaderEpoch,
    /// The batch is a retry, and the offsets are those of the original append.
    pub duplicate: bool,
}

/// Why an append failed. Nothing was appended, except possibly with [`AppendError::Storage`].
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error(transparent)]
    Fenced(#[from] FencingError),
    #[error(transparent)]
    NotEnoughReplicas(#[from] NotEnoughReplicas),
    #[error(transparent)]
    Invalid(#[from] InvalidBatch),
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    #[error("the log directory is full")]
    DiskFull,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the log directory is offline")]
    Offline,
}

impl AppendError {
    /// The Kafka error code.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::Fenced(error) => error.code(),
            Self::NotEnoughReplicas(_) => ErrorCode::NotEnoughReplicas,
            Self::Invalid(error) => error.error_code(),
            Self::Sequence(error) => error.code(),
            // Clients retry this error.
            Self::DiskFull | Self::Storage(_) | Self::Offline => ErrorCode::KafkaStorageError,
        }
    }
}

/// Why an append that is checked against its producer's transaction failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProduceError {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A conditional append lost to another writer.
    #[error("the log does not end at the expected offset")]
    Conflict,
}

impl ProduceError {
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Append(error) => error.code(),
            Self::Transaction(error) => error.code(),
            Self::Conflict => ErrorCode::OffsetOutOfRange,
        }
    }
}
