//! Vltava's own requests, which arrive in a tagged field of IncrementalAlterConfigs.

pub(super) mod balancer;
pub(super) mod clients;
pub(super) mod events;
pub(super) mod mirrors;
pub(super) mod redrive_checks;
pub(super) mod reports;
pub(super) mod tiered_storage;
