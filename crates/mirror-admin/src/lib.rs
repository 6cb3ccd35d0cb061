//! The administration of mirrors: the messages that brokers answer, a client for them, and the steps of a promotion.
//!
//! This crate is shared by the broker, the command line and the console. Its types are not a stable interface.

mod client;
pub mod messages;
pub mod promotion;
pub mod status;
mod topic_pattern;

pub use client::MirrorAdmin;
pub use topic_pattern::TopicPattern;
pub use vltava_admin_rpc::Failure;
