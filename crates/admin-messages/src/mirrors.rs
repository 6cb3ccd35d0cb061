//! The requests about mirrors, and what brokers report about them.

pub mod messages;
pub mod omissions;
pub mod status;
mod topic_pattern;

pub use crate::rpc::Failure;
pub use topic_pattern::TopicPattern;
