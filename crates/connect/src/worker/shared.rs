//! The parts of a worker that outlive its tasks.

use super::config::WorkerConfig;
use super::store::Store;
use crate::Plugins;

/// What the worker shares with its tasks.
pub(crate) struct Shared {
    pub(crate) config: WorkerConfig,
    pub(crate) plugins: Plugins,
    pub(super) store: Store,
}
