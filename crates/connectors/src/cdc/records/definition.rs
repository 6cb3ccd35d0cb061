//! What the catalog and the stream say about a table.

use std::fmt;

use postgres_protocol::escape::escape_identifier;
use serde::{Deserialize, Serialize};

use crate::cdc::machine::MAX_NAMED_TABLES;
use crate::cdc::values::types::Types;
use crate::cdc::withholding::treatment::Treatment;

#[derive(Clone, PartialEq)]
pub(crate) struct Definition {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    pub(crate) is_partitioned: bool,
    /// In the order of a row's cells.
    pub(crate) columns: Vec<Column>,
    /// The generated columns that the server does not send, although no column list leaves them out.
    pub(crate) unsent: Vec<Column>,
    /// The primary key, or else a unique index that tells all rows apart.
    pub(crate) key: Vec<String>,
    /// The unique indexes without expressions or a predicate, as the catalog has them now.
    pub(crate) indexes: Vec<Index>,
    /// Those of the table and its leaf partitions that lack `REPLICA IDENTITY FULL`, which partitions do not inherit.
    pub(crate) without_full_identity: Vec<TableName>,
    /// Columns that identify a row, are never null, and are in the old row of every change. Empty if there are none.
    pub(crate) row_identity: Vec<String>,
    pub(crate) types: Types,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
pub(crate) struct Column {
    pub(crate) number: i16,
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
    pub(crate) default: Option<String>,
    /// The type and the collation, as they follow `::`.
    pub(crate) cast: String,
    /// The column is excluded until the rules have been asked.
    #[serde(skip)]
    pub(crate) treatment: Treatment,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct Index {
    pub(crate) is_primary: bool,
    pub(crate) is_identity: bool,
    /// Whether its columns are never null.
    pub(crate) is_required: bool,
    pub(crate) is_deferrable: bool,
    /// The transaction that has created or last altered it.
    pub(crate) altered_by: u32,
    pub(crate) columns: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub(crate) schema: String,
    pub(crate) name: String,
}

impl Definition {
    pub(crate) fn position(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|candidate| candidate.name == column)
    }

    /// The indexes that make the columns `key` unique. The table's own key may have been renamed since.
    pub(crate) fn indexes_for(&self, key: &[String]) -> impl Iterator<Item = &Index> {
        let own = self.indexes.iter().find(|index| index.is_required).filter(|_| key == self.key);
        self.indexes.iter().filter(|index| index.columns.iter().all(|name| key.contains(name))).chain(own)
    }

    /// For [`Definition::unsent`]. An ordinary column that is not published shows that the user has listed the columns.
    pub(crate) fn unsent_columns(&self, is_published: impl Fn(&Column) -> bool) -> Vec<Column> {
        let unsent = || self.columns.iter().filter(|column| !is_published(column));
        if unsent().any(|column| !column.is_generated) {
            return Vec::new();
        }
        unsent().cloned().collect()
    }

    /// A key with a column that is not published gives way to the replica identity.
    pub(crate) fn keep_published(&mut self, is_published: impl Fn(&Column) -> bool) {
        self.unsent = self.unsent_columns(&is_published);
        self.columns.retain(is_published);
        let is_complete = |names: &[String]| !names.is_empty() && names.iter().all(|it| self.position(it).is_some());
        if !is_complete(&self.key) && is_complete(&self.row_identity) {
            self.key = self.row_identity.clone();
        }
    }
}

impl TableName {
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", escape_identifier(&self.schema), escape_identifier(&self.name))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.schema, self.name)
    }
}

pub(crate) fn identity_statements(tables: &[TableName]) -> String {
    let statement = |table: &TableName| format!("ALTER TABLE {} REPLICA IDENTITY FULL;", table.quoted());
    let mut statements: Vec<_> = tables.iter().take(MAX_NAMED_TABLES).map(statement).collect();
    if tables.len() > MAX_NAMED_TABLES {
        statements.push(format!("and the same for {} more tables", tables.len() - MAX_NAMED_TABLES));
    }
    statements.join(" ")
}
