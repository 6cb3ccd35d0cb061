//! Listeners and client connections. The server starts connections, and connections call [`crate::api`].

pub(crate) mod buffers;
pub(crate) mod connection;
pub mod controller_listener;
mod conversation;
pub(crate) mod frame_pools;
mod limits;
mod metrics;
pub(crate) mod revocation;
pub mod server;
pub(crate) mod stream;
pub(crate) mod turns;

use tokio::sync::watch;

/// Completes when the server stops.
async fn stopped(stopping: &mut watch::Receiver<bool>) {
    // An error means that the server was dropped.
    let _ = stopping.wait_for(|stopping| *stopping).await;
}

/// Whether [`stopped`] would complete at once.
fn is_stopped(stopping: &watch::Receiver<bool>) -> bool {
    *stopping.borrow() || stopping.has_changed().is_err()
}
