//! Vltava's own requests, which arrive in a tagged field of IncrementalAlterConfigs.

pub(super) mod any_node;
pub(super) mod balancer;
pub(super) mod clients;
mod events;
mod history;
pub(super) mod mirrors;
pub(super) mod passwords;
pub(super) mod redrive_checks;
pub(super) mod reports;
pub(super) mod tiered_storage;
