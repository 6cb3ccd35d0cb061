//! Why a sink has not written its records.

/// Why [`Sink::put`](crate::Sink::put) did not write all records.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The records before `index` were written, and that one never can be. `errors.tolerance` applies.
    #[error("record {index} was rejected: {cause:#}")]
    Rejected { index: usize, cause: anyhow::Error },
    /// The destination failed. The task restarts.
    #[error(transparent)]
    Failed(#[from] anyhow::Error),
}
