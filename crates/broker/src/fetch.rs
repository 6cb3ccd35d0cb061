//! State and decisions behind Fetch: sessions, the preferred read replica, short waits, and the memory of unsent responses.

pub(crate) mod read_replica;
pub(crate) mod sessions;
pub(crate) mod short_waits;
pub(crate) mod unsent_records;
