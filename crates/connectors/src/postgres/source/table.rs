//! What the polling source reads, and the names by which settings select it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vltava_connect_api::Config;
use vltava_pattern::Pattern;

use crate::postgres::values::names::quote;

/// A table, or the query.
pub(crate) struct Table {
    /// As SQL.
    pub(crate) relation: String,
    pub(crate) name: Option<Name>,
    /// Whether its rows are computed, so that a query without a condition may be slow.
    pub(crate) is_computed: bool,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: serde_json::Value,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    pub(crate) database: String,
    pub(crate) schema: String,
    pub(crate) table: String,
}

impl Table {
    pub(crate) fn description(&self) -> String {
        if self.name.is_some() { format!("table {}", self.relation) } else { "the query".to_owned() }
    }

    pub(crate) fn matches(&self, pattern: &Pattern) -> bool {
        self.name.as_ref().is_some_and(|name| name.matches(pattern))
    }
}

impl Name {
    /// As SQL.
    pub(super) fn relation(&self) -> anyhow::Result<String> {
        Ok(format!("{}.{}", quote(&self.schema)?, quote(&self.table)?))
    }

    /// The source partition of its offset.
    pub(super) fn partition(&self) -> serde_json::Value {
        serde_json::json!({"protocol": "1", "table": format!("{}.{}", self.schema, self.table)})
    }

    pub(super) fn matches(&self, pattern: &Pattern) -> bool {
        self.qualified().iter().any(|name| pattern.is_match(name))
    }

    pub(super) fn is(&self, listed: &str) -> bool {
        self.table == listed
            || self.qualified().iter().any(|name| name == listed)
            || self.relation().is_ok_and(|relation| relation == listed)
    }

    fn qualified(&self) -> [String; 2] {
        let Self { database, schema, table } = self;
        [format!("{schema}.{table}"), format!("{database}.{schema}.{table}")]
    }
}

/// The query that replaces the tables, if there is one.
pub(crate) fn query(config: &Config) -> Option<&str> {
    config.get("query").or_else(|| config.get("query.masked"))
}
