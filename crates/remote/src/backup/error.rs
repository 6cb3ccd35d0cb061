//! Why a backup point fails, from the whole cluster down to one partition.

use std::time::Duration;

use vltava_metadata::controller::ControllerError;
use vltava_storage::PartitionName;
use vltava_types::{BrokerId, ErrorCode};

use super::EXCLUDE;
use crate::store::StoreError;
use crate::uploader::UploadError;

/// Why the broker on duty has taken no point.
#[derive(Debug, thiserror::Error)]
pub enum PointError {
    #[error("it needs remote.storage.version 2; run `vltava features upgrade`")]
    FeatureLevel,
    #[error("tiered segments are still being copied from a former directory")]
    UnmovedSegments,
    #[error("this broker's metadata is out of date")]
    StaleMetadata,
    #[error("{0} has no leader, or has just got one")]
    Uncovered(PartitionName),
    /// A partition without a leader, of a topic that a point can do without.
    #[error("{0} has no leader, or has just got one; the topic config {EXCLUDE}=true leaves it out")]
    Excludable(PartitionName),
    #[error("broker {broker}: {error}")]
    Step { broker: BrokerId, error: StepError },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}", .0.message)]
    Controller(ControllerError),
}

/// Why one broker has not taken a step.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error("no answer within {0:?}")]
    NoAnswer(Duration),
    /// The error of [`super::Host::call`].
    #[error("{0}")]
    Call(String),
    /// Another broker's error, which travels as text.
    #[error("{0}")]
    Reported(String),
    #[error("the step is from a newer release")]
    UnknownStep,
    #[error("its answer is from a newer release")]
    UnknownAnswer,
    #[error("the broker is stopping")]
    Stopping,
    #[error("it may not write to the cluster's directory; see `vltava doctor`")]
    NoAccess,
    #[error("a step took too long; if commits were held, raise vltava.backup.max.pause.ms")]
    Late,
    #[error(
        "a commit did not finish within vltava.backup.max.pause.ms; one of its partitions may be offline or below \
         min.insync.replicas"
    )]
    UnfinishedCommit,
    #[error("a transaction was committed during the pause")]
    CommitDuringPause,
    #[error("{topic}-{partition}: {code}")]
    Coordinator { topic: &'static str, partition: i32, code: ErrorCode },
    #[error("{0}: {1}")]
    Partition(PartitionName, CopyError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why one partition was not saved.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("its log is not open")]
    LogNotOpen,
    #[error("it serves no client here ({0})")]
    NotServing(ErrorCode),
    #[error("it has a new leader")]
    NewLeader,
    #[error("its last records were not replicated")]
    Unreplicated,
    #[error(transparent)]
    Upload(#[from] UploadError),
}
