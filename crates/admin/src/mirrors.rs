//! The administration of mirrors: the messages that brokers answer, a client for them, and the steps of a promotion.

mod client;
pub mod messages;
pub mod promotion;
pub mod status;
mod topic_pattern;

pub use crate::rpc::Failure;
pub use client::MirrorAdmin;
pub use topic_pattern::TopicPattern;
