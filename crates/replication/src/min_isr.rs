//! The error of a write that `min.insync.replicas` does not allow.

/// The committed ISR is smaller than `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ISR size {in_sync} is below the required minimum of {required}")]
pub struct NotEnoughReplicas {
    pub in_sync: usize,
    pub required: usize,
}
