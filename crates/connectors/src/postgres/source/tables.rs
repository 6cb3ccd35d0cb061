//! Finds the tables that a source's settings select.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde_json::json;
use tokio_postgres::{Client, Row};
use tracing::warn;
use vltava_connect_api::{Config, ConfigError, Offsets, SourceBatch};
use vltava_pattern::Pattern;

use super::exclusions::{Exclusions, Listed};
use super::storage;
use super::table::{Name, Table, query};
use crate::postgres::connection::untyped;
use crate::postgres::values::names::SINK_TABLES;

/// With `$4`, it also lists the tables that the filters leave out.
const LIST_TABLES: &str = "SELECT * FROM (SELECT current_database()::text, n.nspname::text, c.relname::text, c.oid, \
    (SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid AND c.relispartition), c.relkind IN ('v', 'f'), \
    strpos($1, c.relkind::text) > 0 AND n.nspname LIKE $2 AND current_database() LIKE $3 AS passes \
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p', 'v', 'm', 'f') \
    AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_') t WHERE passes OR $4::text::bool ORDER BY 2, 3";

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

    pub(crate) async fn tables(
        &mut self,
        client: &Client,
        offsets: &Offsets,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Vec<Table>> {
        if let Some(query) = &self.query {
            return Ok(vec![Table {
                relation: format!("({}\n)", query.trim_end_matches(';')),
                name: None,
                is_computed: true,
                topic: self.topic_prefix.as_str().into(),
                partition: json!({"query": "query"}),
            }]);
        }
        let lists_all = (!self.exclusions.is_empty()).to_string();
        let parameters = [&self.kinds, &self.schema_pattern, &self.catalog_pattern, &lists_all];
        let rows = client.query_typed(LIST_TABLES, &untyped(&parameters)).await?;
        let listed = |row: &Row| {
            let name = Name { database: row.try_get(0)?, schema: row.try_get(1)?, table: row.try_get(2)? };
            anyhow::Ok(Listed { name, oid: row.try_get(3)?, parent: row.try_get(4)? })
        };
        let catalog = rows.iter().map(listed).collect::<Result<Vec<_>, _>>()?;
        if !self.exclusions.is_empty() {
            self.exclusions.observe(storage::server(client).await?.cluster, &catalog, offsets, batch)?;
        }
        let mut tables = BTreeMap::new();
        let mut missing = self.whitelist.clone();
        for (Listed { oid, parent, name }, row) in catalog.into_iter().zip(&rows) {
            if !row.try_get::<_, bool>("passes")? {
                continue;
            }
            missing.retain(|listed| !name.is(listed));
            if !self.selects(&name, parent.is_some()) || self.exclusions.contains(oid) {
                continue;
            }
            let short = name.table.clone();
            ensure!(
                !tables.contains_key(&short),
                "several schemas have a table {short}; name its schema in table.whitelist"
            );
            let table = Table {
                relation: name.relation()?,
                is_computed: row.try_get(5)?,
                topic: format!("{}{short}", self.topic_prefix).into(),
                partition: name.partition(),
                name: Some(name),
            };
            tables.insert(short, table);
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
    fn selects(&self, name: &Name, is_partition: bool) -> bool {
        if !self.whitelist.is_empty() {
            return self.whitelist.iter().any(|listed| name.is(listed));
        }
        let is_included = self.included.is_empty() || self.included.iter().any(|pattern| name.matches(pattern));
        is_included && !is_partition && !SINK_TABLES.contains(&name.table.as_str())
    }
}
