//! What brokers share with the tools that administer them: the requests that Kafka has no API for, their responses, and
//! the [`inventory`] of a cluster's state.
//!
//! `vltava-admin` has the clients of these requests, and re-exports the types. They are not a stable interface.
//!
//! Invariant: what `broker`, `mirror` and `remote` share with the tools is here, so that they do not depend on `admin`.

pub mod balancer;
pub mod clients;
pub mod elections;
pub mod events;
pub mod history;
pub mod inventory;
pub mod mirrors;
pub mod passwords;
pub mod rebalances;
pub mod redrive_checks;
pub mod remedies;
pub mod reports;
pub mod rpc;
pub mod setup;
pub mod tiering;
