//! The administration of mirrors: the messages that brokers answer, a client for them, and the steps of a promotion.

mod client;
pub mod messages;
pub mod omissions;
pub mod promotion;
#[cfg(feature = "tools")]
pub mod setup;
pub mod status;
mod topic_pattern;
#[cfg(feature = "tools")]
pub mod verification;

pub use crate::rpc::Failure;
pub use client::MirrorAdmin;
pub use topic_pattern::TopicPattern;
