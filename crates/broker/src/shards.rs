//! Runs a pure coordinator on one partition of its internal topic: loads, decides, appends, and replies after commit.
//!
//! The leader of each partition of `__consumer_offsets` and `__transaction_state` runs one shard, which lives for one
//! leader epoch. It loads its log before it serves. It replays the records that it appends, and responds once the high
//! watermark has passed them.

pub(crate) mod log;
pub(crate) mod set;
pub(crate) mod shard;
mod slice;
#[cfg(test)]
mod tests;

pub(crate) use slice::for_large_request;
