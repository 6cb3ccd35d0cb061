//! Access control lists, and the decisions of Kafka's StandardAuthorizer. Pure: no I/O and no clock.

mod authorizer;
mod binding;
mod filter;
mod hosts;
mod request;
mod set;
#[cfg(test)]
mod tests;
mod validation;

pub use authorizer::{Authorizer, Decision};
pub use binding::{AclBinding, Operation, PatternType, Permission, ResourceType};
pub use filter::{AclFilter, InvalidFilter, PatternFilter};
pub use request::{Requester, Resource};
pub use set::AclSet;
pub use validation::InvalidAcl;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// As a literal resource name it matches every resource of its type, and as a host every address.
pub const WILDCARD: &str = "*";

/// Matches every principal.
pub const WILDCARD_PRINCIPAL: &str = "User:*";
