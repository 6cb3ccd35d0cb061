//! The values of `vltava.durability`.

use crate::{Offset, mutation};

/// When a replica acknowledges a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After a flush. A committed record survives a simultaneous power loss of all brokers.
    #[default]
    Flush,
    /// After the write to the page cache, as in Kafka. Only replication protects the record.
    PageCache,
}

impl Durability {
    /// The offset up to which a replica may acknowledge records in this mode.
    #[must_use]
    pub fn acknowledged(self, log_end_offset: Offset, durable_offset: Offset) -> Offset {
        match self {
            Self::Flush if mutation::is_off("flush") => log_end_offset,
            Self::Flush => durable_offset,
            Self::PageCache => log_end_offset,
        }
    }
}
