//! The limits on what the registry stores and lists. Those on one schema are in `vltava_schema::limits`.
//!
//! They apply to requests. Replay accepts whatever the log holds.

/// Enough for a topic's name and a record's name together.
pub const MAX_SUBJECT_BYTES: usize = 512;

/// Including soft-deleted versions. One batch can delete them all.
pub const MAX_VERSIONS_PER_SUBJECT: usize = 5_000;

/// Versions of all subjects; also subjects with a config, and subjects with a mode.
pub const MAX_ENTRIES: usize = 200_000;

/// The size of all distinct schemas.
pub const MAX_STORED_BYTES: usize = 256 << 20;

/// The references, metadata and rules of one schema together.
pub const MAX_ATTACHMENT_BYTES: usize = 128 << 10;

/// Only [`MAX_LARGE_LISTINGS`] lists above this size are sent at a time.
pub const SMALL_LISTING_BYTES: usize = 1 << 20;
pub const MAX_LARGE_LISTINGS: usize = 8;
