//! What an operator can ask of a cluster, or do to it. The command line and the console only present it.
//!
//! Brokers use the messages in [`mirrors`] and [`tiering`]. The types of this crate are not a stable interface.

pub mod mirrors;
pub mod rpc;
pub mod tiering;
