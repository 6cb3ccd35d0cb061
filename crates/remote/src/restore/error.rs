//! Why the restore of a partition does not advance.

use vltava_metadata::controller::ControllerError;
use vltava_types::{ErrorCode, Offset};

use crate::store::StoreError;
use crate::uploader::UploadError;

/// Ends one attempt. The leader reports it and tries again.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the backup point lacks the topic")]
    TopicNotInBackup,
    #[error("only tiered segments have its newest records, so it must stay tiered")]
    NotTiered,
    #[error("its log is not open yet")]
    LogNotOpen,
    #[error("its leader is changing")]
    NotLeader,
    #[error("its replicas do not catch up")]
    ReplicasLag,
    /// The cause is from [`vltava_replica::copied_batches::split`].
    #[error("{0}")]
    InvalidBatch(String),
    #[error("{0}")]
    Partition(ErrorCode),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("{}", .0.message)]
    Controller(ControllerError),
}

/// Stops the restore until the operator resumes it.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("offsets {first}-{last} are missing from {directory}")]
    Gap { first: Offset, last: Offset, directory: String },
    #[error("the source cluster deleted offsets {first}-{last} before they were copied")]
    DeletedAtSource { first: Offset, last: Offset },
    #[error(transparent)]
    Object(StoreError),
}
