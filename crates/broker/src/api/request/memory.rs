//! Accounts for the memory of requests. Admission reserves it, and handlers charge their responses to it.

mod budget;
mod metrics;
mod pool;

pub(crate) use budget::{Budget, RequestMemory};
pub(in crate::api) use budget::{Cause, PRIVATE_BYTES};
pub(crate) use pool::{Lease, Pool, READ_TIMEOUT, Share};

/// The memory of one request entry: its decoded form, its part of the response, and the handler's state. Fetch needs
/// the most.
pub(crate) const ENTRY_BYTES: usize = 1024;
