//! Runs a pure coordinator on one partition of its internal topic: loads, decides, appends, and replies after commit.

pub(crate) mod log;
pub(crate) mod set;
pub(crate) mod shard;
mod slice;
#[cfg(test)]
mod tests;

pub(crate) use slice::for_large_request;
