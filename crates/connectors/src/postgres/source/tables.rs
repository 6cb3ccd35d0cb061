//! Finds the tables that a source's settings select.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde_json::json;
use tokio_postgres::Client;
use vltava_connect_api::{Config, ConfigError, SourceBatch};
use vltava_host::log::warn;
use vltava_pattern::Pattern;

use super::exclusions::Exclusions;
use super::storage;
use super::table::Table;
use crate::postgres::connection::untyped;
use crate::postgres::values::names::{SINK_TABLES, quote};

const LIST_TABLES: &str = "SELECT current_database()::text, n.nspname::text, c.relname::text, c.relispartition, \
    c.relkind IN ('v', 'f'), c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE strpos($1, c.relkind::text) > 0 AND n.nspname LIKE $2 AND current_database() LIKE $3 \
    AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_' ORDER BY 2, 3";

pub(crate) struct Selection {
    query: Option<String>,
    topic_prefix: String,
    /// Letters of `pg_class.relkind`.
    kinds: String,
    schema_pattern: String,
    catalog_pattern: String,
    whitelist: Vec<String>,
    included: Vec<Pattern>,
    pub(super) exclusions: Exclusions,
    /// The names in `whitelist` that the last listing lacked.
    missing: Vec<String>,
}

impl Selection {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let query = query(config);
        if query.is_some() {
            config.text("topic.prefix")?;
        }
        let selections = ["query", "query.masked", "table.whitelist", "table.blacklist", "table.include.list"];
        let mut selections = selections.into_iter().filter(|name| config.get(name).is_some());
        if let (Some(first), Some(second)) = (selections.next(), selections.next()) {
            return Err(config.error(second, format!("{second} cannot be combined with {first}")));
        }
        let kind = |name: String| match name.to_uppercase().as_str() {
            "TABLE" | "PARTITIONED TABLE" => Ok("rp"),
            "VIEW" => Ok("v"),
            "MATERIALIZED VIEW" => Ok("m"),
            "FOREIGN TABLE" => Ok("f"),
            _ => Err(config.invalid("table.types", "the types are TABLE, VIEW, MATERIALIZED VIEW and FOREIGN TABLE")),
        };
        let compile = |text: &String| Pattern::new(text).map_err(|error| config.invalid("table.include.list", error));
        Ok(Self {
            query: query.map(str::to_owned),
            topic_prefix: config.get("topic.prefix").unwrap_or_default().to_owned(),
            kinds: config.list("table.types").into_iter().map(kind).collect::<Result<_, _>>()?,
            schema_pattern: config.text("schema.pattern")?.to_owned(),
            catalog_pattern: config.text("catalog.pattern")?.to_owned(),
            whitelist: config.list("table.whitelist"),
            included: config.list("table.include.list").iter().map(compile).collect::<Result<_, _>>()?,
            exclusions: Exclusions::new(config)?,
            missing: Vec::new(),
        })
    }

    pub(crate) async fn tables(&mut self, client: &Client, batch: &mut SourceBatch) -> anyhow::Result<Vec<Table>> {
        if let Some(query) = &self.query {
            return Ok(vec![Table {
                relation: format!("({}\n)", query.trim_end_matches(';')),
                name: None,
                qualified_names: Vec::new(),
                is_computed: true,
                topic: self.topic_prefix.as_str().into(),
                partition: json!({"query": "query"}),
            }]);
        }
        let mut missing = self.whitelist.clone();
        let mut found = Vec::new();
        let mut selected = BTreeSet::new();
        let filters = [&self.kinds, &self.schema_pattern, &self.catalog_pattern];
        for row in client.query_typed(LIST_TABLES, &untyped(&filters)).await? {
            let (database, schema, name): (&str, &str, &str) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
            let table = Table {
                relation: format!("{}.{}", quote(schema)?, quote(name)?),
                name: Some(name.to_owned()),
                qualified_names: vec![format!("{schema}.{name}"), format!("{database}.{schema}.{name}")],
                is_computed: row.try_get(4)?,
                topic: format!("{}{name}", self.topic_prefix).into(),
                partition: json!({"protocol": "1", "table": format!("{schema}.{name}")}),
            };
            missing.retain(|listed| !table.is_named(listed));
            let oid: u32 = row.try_get(5)?;
            if self.selects(&table, row.try_get(3)?) {
                selected.insert(oid);
            }
            found.push((oid, table));
        }
        if !self.exclusions.is_empty() {
            let cluster = storage::server(client).await?.cluster;
            selected = &selected - &self.exclusions.observe(cluster, &found, batch)?;
        }
        let mut tables = BTreeMap::new();
        for (_, table) in found.into_iter().filter(|(oid, _)| selected.contains(oid)) {
            let name = table.name.clone().unwrap_or_default();
            let other = tables.insert(name.clone(), table);
            ensure!(other.is_none(), "several schemas have a table {name}; name its schema in table.whitelist");
        }
        if !missing.is_empty() {
            let problem = format!("table.whitelist names tables that do not exist: {}", missing.join(", "));
            ensure!(!tables.is_empty(), problem);
            if missing != self.missing {
                warn!("{problem}; they will be read once they do");
            }
        }
        ensure!(self.included.is_empty() || !tables.is_empty(), "no schema.table matches table.include.list");
        self.missing = missing;
        Ok(tables.into_values().collect())
    }

    /// A partition is read through its parent, and a sink's own table is not read, unless they are listed by name.
    fn selects(&self, table: &Table, is_partition: bool) -> bool {
        if !self.whitelist.is_empty() {
            return self.whitelist.iter().any(|name| table.is_named(name));
        }
        let is_sink_table = table.name.as_deref().is_some_and(|name| SINK_TABLES.contains(&name));
        let is_included = self.included.is_empty() || self.included.iter().any(|pattern| table.matches(pattern));
        is_included && !is_partition && !is_sink_table
    }
}

/// The query that replaces the tables, if there is one.
pub(crate) fn query(config: &Config) -> Option<&str> {
    config.get("query").or_else(|| config.get("query.masked"))
}
