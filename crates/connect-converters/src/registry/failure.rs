//! The error that no record has caused.

/// Marks an error that valid records would meet too, such as an unreachable registry or a refused schema.
/// It restarts the task, whatever `errors.tolerance` says.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RegistryFailure(pub(super) String);
