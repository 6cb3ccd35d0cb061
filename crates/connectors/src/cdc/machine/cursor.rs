//! How far a read of tables has come.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The texts of a row's values in the columns by which it is sorted or found.
pub(crate) type Key = Vec<String>;

/// How far the snapshot has come. It reads tables in the order of their OIDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) table: u32,
    /// The last row that was read of `table`.
    pub(crate) last: Option<Bound>,
    /// Whether the topics hold no row beyond the cursor. Only transactions ensure that.
    pub(crate) is_exact: bool,
    /// The tables that are an exception to that.
    pub(crate) streamed: BTreeSet<u32>,
}

/// Separates the rows of a table that were read from the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bound {
    /// A checksum of the order's definition.
    pub(crate) order: u32,
    pub(crate) key: Key,
    /// Earlier keys that count as unread, because unread rows have moved to them.
    pub(crate) moved: BTreeSet<Key>,
    /// Such a bound is not stored, so a restart reads the table from its first row. A snapshot has none.
    #[serde(skip)]
    pub(crate) is_withheld: bool,
}

impl Cursor {
    /// Whether the snapshot has yet to read the first row of a table.
    pub(crate) fn precedes(&self, table: u32) -> bool {
        self.table < table || (self.table == table && self.last.is_none())
    }
}
