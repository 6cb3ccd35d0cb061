//! How a redrive's consumers and its producer reach the cluster.

use std::time::Duration;

use vltava_client::{Security, Settings};

pub struct Clients {
    /// At least `bootstrap.servers`.
    pub settings: Settings,
    pub security: Security,
    /// The longest wait without progress.
    pub limit: Duration,
}
