//! Asks the controller's balancer what it does, and tells it what to do.

#[cfg(feature = "tools")]
mod client;
pub mod messages;
#[cfg(feature = "tools")]
mod status;
#[cfg(feature = "tools")]
mod task;
#[cfg(feature = "tools")]
mod tracker;

#[cfg(feature = "tools")]
pub use {
    client::Client,
    status::PAUSED,
    task::{Goal, Task},
};
