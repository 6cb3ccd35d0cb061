//! Asks the controller's balancer what it does, and tells it what to do.

#[cfg(feature = "tools")]
mod client;
#[cfg(feature = "tools")]
mod status;
#[cfg(feature = "tools")]
mod task;
#[cfg(feature = "tools")]
mod tracker;

pub use vltava_admin_messages::balancer as messages;
#[cfg(feature = "tools")]
pub use {
    client::Client,
    status::PAUSED,
    task::{Goal, Task},
};
