//! What the polling source reads, and the names by which settings select it.

use std::sync::Arc;

use vltava_pattern::Pattern;

/// A table, or the query.
pub(crate) struct Table {
    /// As SQL.
    pub(crate) relation: String,
    pub(crate) name: Option<String>,
    /// `schema.table` and `database.schema.table`, for patterns.
    pub(super) qualified_names: Vec<String>,
    /// Whether its rows are computed, so that a query without a condition may be slow.
    pub(crate) is_computed: bool,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: serde_json::Value,
}

impl Table {
    pub(crate) fn description(&self) -> String {
        if self.name.is_some() { format!("table {}", self.relation) } else { "the query".to_owned() }
    }

    pub(crate) fn matches(&self, pattern: &Pattern) -> bool {
        self.qualified_names.iter().any(|name| pattern.is_match(name))
    }

    pub(super) fn is_named(&self, listed: &str) -> bool {
        self.name.iter().chain(&self.qualified_names).chain([&self.relation]).any(|name| name == listed)
    }
}
