//! The administration of mirrors: the messages that brokers answer, a client for them, and the steps of a promotion.

mod client;
pub mod promotion;
#[cfg(feature = "tools")]
pub mod setup;
#[cfg(feature = "tools")]
pub mod verification;

pub use client::MirrorAdmin;
pub use vltava_admin_messages::mirrors::{Failure, TopicPattern, messages, omissions, status};
