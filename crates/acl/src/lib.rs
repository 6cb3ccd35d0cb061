//! Access control lists, and the decisions of Kafka's StandardAuthorizer. Pure: no I/O and no clock.

mod binding;

pub use binding::{AclBinding, Operation, PatternType, Permission, ResourceType};
