//! Polls tables or a query for new rows, through a cursor.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tokio_postgres::{Client, SimpleQueryMessage, SimpleQueryRow, Statement};

use super::columns::{self, Mapping};
use super::connection::{self, Database};
use super::quote;
use super::select::{Mode, Place, cut};
use crate::{
    Config, ConfigError, Data, Field, Fields, InvalidRecord, Kind, Offsets, Record, Schema, Setting, Source,
    SourceBatch, Type, Value,
};

const MAX_IDLE_WAIT: Duration = Duration::from_millis(500);

/// The partitions of a partitioned table are read through their parent.
const LIST_TABLES: &str = "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE strpos($1, c.relkind::text) > 0 AND NOT c.relispartition AND n.nspname LIKE $2 \
    AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_' ORDER BY 1, 2";

const NOT_NULL_COLUMNS: &str =
    "SELECT attname::text FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnotnull";

pub(crate) struct PostgresSource {
    database: Database,
    reader: Reader,
    client: Option<Client>,
}

struct Reader {
    config: Config,
    mode: Mode,
    mapping: Mapping,
    /// Letters of `pg_class.relkind`.
    table_kinds: String,
    batch_rows: u32,
    poll_interval: Duration,
    offsets: Offsets,
    /// The tables still to be read in this round.
    round: VecDeque<Table>,
    next_round: Instant,
    cursor: Option<Cursor>,
}

/// A table, or the query.
struct Table {
    /// As SQL.
    relation: String,
    name: Option<String>,
    topic: Arc<str>,
    partition: serde_json::Value,
}

struct Cursor {
    table: Table,
    statement: Statement,
    schema: Arc<Schema>,
    /// Rows that were fetched and held back.
    rows: Vec<SimpleQueryRow>,
}

impl Source for PostgresSource {
    const SETTINGS: &[Setting] = &[
        connection::URL,
        connection::USER,
        connection::PASSWORD,
        Setting::required("mode", Kind::String, "incrementing, timestamp, timestamp+incrementing or bulk."),
        Setting::optional("incrementing.column.name", Kind::String, "An integer column that grows with each new row."),
        Setting::optional(
            "timestamp.column.name",
            Kind::List,
            "Columns with the time of change; the first that is not null counts.",
        ),
        Setting::with_default(
            "timestamp.delay.interval.ms",
            Kind::Long,
            "0",
            "How long to wait for slow transactions.",
        ),
        Setting::with_default("validate.non.null", Kind::Boolean, "true", "Whether these columns must be NOT NULL."),
        Setting::optional(
            "table.whitelist",
            Kind::List,
            "The tables to read, as name or schema.name. By default, all.",
        ),
        Setting::optional("table.blacklist", Kind::List, "The tables to leave out."),
        Setting::with_default("table.types", Kind::List, "TABLE", "TABLE, VIEW or MATERIALIZED VIEW."),
        Setting::with_default("schema.pattern", Kind::String, "%", "A LIKE pattern for schemas."),
        Setting::optional("query", Kind::String, "A SELECT to read instead of tables."),
        Setting::optional(
            "topic.prefix",
            Kind::String,
            "Precedes a table's name in its topic. For a query, the topic.",
        ),
        Setting::with_default("poll.interval.ms", Kind::Long, "5000", "How often to look for new rows."),
        Setting::with_default("batch.max.rows", Kind::Long, "1000", "The rows to fetch at a time."),
        columns::NUMERIC_MAPPING,
        columns::GRANULARITY,
        connection::DIALECT,
        connection::TIME_ZONE,
        connection::QUOTING,
        connection::ATTEMPTS,
        connection::BACKOFF,
        Setting::superseded("table.poll.interval.ms", "each poll looks for new tables"),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        if config.get("query").is_some() {
            config.text("topic.prefix")?;
        }
        let mut selections =
            ["query", "table.whitelist", "table.blacklist"].into_iter().filter(|name| config.get(name).is_some());
        if let (Some(first), Some(second)) = (selections.next(), selections.next()) {
            return Err(config.invalid(second, format!("it cannot be combined with {first}")));
        }
        let kind = |name: String| match name.to_uppercase().as_str() {
            "TABLE" | "PARTITIONED TABLE" => Ok("rp"),
            "VIEW" => Ok("v"),
            "MATERIALIZED VIEW" => Ok("m"),
            _ => Err(config.invalid("table.types", "the types are TABLE, VIEW and MATERIALIZED VIEW")),
        };
        config.flag("validate.non.null")?;
        let reader = Reader {
            config: config.clone(),
            mode: Mode::new(config)?,
            mapping: Mapping::new(config)?,
            table_kinds: config.list("table.types").into_iter().map(kind).collect::<Result<_, _>>()?,
            batch_rows: config.number("batch.max.rows", 1)?,
            poll_interval: config.millis("poll.interval.ms", 1)?,
            offsets: Offsets::default(),
            round: VecDeque::new(),
            next_round: Instant::now(),
            cursor: None,
        };
        Ok(Self { database: Database::new(config)?, reader, client: None })
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        for (partition, offset) in offsets.iter() {
            ensure!(
                partition.get("table").or(partition.get("query")).is_some(),
                "a partition needs a table or a query"
            );
            Place::from_offset(offset)?;
        }
        self.reader.offsets = offsets.clone();
        Ok(())
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let client = match &mut self.client {
            Some(client) => client,
            absent => absent.insert(self.database.connect().await?),
        };
        self.reader.poll(client).await
    }
}

impl Reader {
    async fn poll(&mut self, client: &Client) -> anyhow::Result<SourceBatch> {
        if let Some(cursor) = self.cursor.take() {
            let relation = cursor.table.description();
            return self.fetch(client, cursor).await.with_context(|| format!("cannot read {relation}"));
        }
        if let Some(table) = self.round.pop_front() {
            let relation = table.description();
            self.cursor = Some(self.open(client, table).await.with_context(|| format!("cannot read {relation}"))?);
        } else if Instant::now() < self.next_round {
            sleep_until(self.next_round.min(Instant::now() + MAX_IDLE_WAIT)).await;
        } else {
            self.next_round = Instant::now() + self.poll_interval;
            self.round = self.tables(client).await?;
        }
        Ok(SourceBatch::default())
    }

    async fn tables(&self, client: &Client) -> anyhow::Result<VecDeque<Table>> {
        let prefix = self.config.get("topic.prefix").unwrap_or_default();
        if let Some(query) = self.config.get("query") {
            let relation = format!("({}\n)", query.trim_end_matches(';'));
            return Ok(
                [Table { relation, name: None, topic: prefix.into(), partition: json!({"query": "query"}) }].into()
            );
        }
        let (included, excluded) = (self.config.list("table.whitelist"), self.config.list("table.blacklist"));
        let (mut tables, mut missing) = (BTreeMap::new(), included.clone());
        for row in client.query(LIST_TABLES, &[&self.table_kinds, &self.config.text("schema.pattern")?]).await? {
            let (schema, name): (String, String) = (row.try_get(0)?, row.try_get(1)?);
            let (qualified, relation) = (format!("{schema}.{name}"), format!("{}.{}", quote(&schema)?, quote(&name)?));
            let is_this = |listed: &String| [&name, &qualified, &relation].contains(&listed);
            missing.retain(|listed| !is_this(listed));
            if (included.is_empty() || included.iter().any(is_this)) && !excluded.iter().any(is_this) {
                let (topic, partition) =
                    (format!("{prefix}{name}").into(), json!({"protocol": "1", "table": qualified}));
                let other = tables.insert(name.clone(), Table { relation, name: Some(name.clone()), topic, partition });
                ensure!(other.is_none(), "several schemas have a table {name}; name its schema in table.whitelist");
            }
        }
        ensure!(missing.is_empty(), "table.whitelist names tables that do not exist: {}", missing.join(", "));
        Ok(tables.into_values().collect())
    }

    /// The transaction keeps the table's columns from changing under the cursor.
    async fn open(&self, client: &Client, table: Table) -> anyhow::Result<Cursor> {
        let after = self.offsets.get(&table.partition).map(Place::from_offset).transpose()?.unwrap_or_default();
        let select = self.mode.select(&table.relation, after);
        client.batch_execute("BEGIN READ ONLY").await?;
        let statement = client.prepare(&select).await?;
        let mut not_null: Vec<String> = Vec::new();
        if table.name.is_some() {
            not_null = client.query_scalar(NOT_NULL_COLUMNS, &[&table.relation]).await?;
            let Mode { timestamp_columns, incrementing_column, .. } = &self.mode;
            for columns in [timestamp_columns.as_slice(), incrementing_column.as_slice()] {
                let is_valid = columns.is_empty() || columns.iter().any(|name| not_null.contains(name));
                ensure!(
                    is_valid || !self.config.flag("validate.non.null")?,
                    "{} may be null; add NOT NULL, or set validate.non.null=false to skip such rows",
                    columns.join(", ")
                );
            }
        }
        let field = |column: &tokio_postgres::Column| {
            let optional = !not_null.iter().any(|name| name == column.name());
            Field { name: column.name().into(), schema: Arc::new(self.mapping.schema(column).with_optional(optional)) }
        };
        let columns = statement.columns();
        let mut schema = Schema::new(Type::Struct(columns[..columns.len() - 2].iter().map(field).collect()));
        schema.name.clone_from(&table.name);
        client.execute(&format!("DECLARE rows NO SCROLL CURSOR FOR {select}"), &[]).await?;
        Ok(Cursor { table, statement, schema: Arc::new(schema), rows: Vec::new() })
    }

    async fn fetch(&mut self, client: &Client, mut cursor: Cursor) -> anyhow::Result<SourceBatch> {
        let held_back = cursor.rows.len();
        for message in client.simple_query(&format!("FETCH {} FROM rows", self.batch_rows)).await? {
            if let SimpleQueryMessage::Row(row) = message {
                cursor.rows.push(row);
            }
        }
        let is_end = cursor.rows.len() - held_back < self.batch_rows as usize;
        let places = cursor.rows.iter().map(place).collect::<anyhow::Result<Vec<_>>>()?;
        let (count, covered) = cut(&places, is_end);
        let mut batch = SourceBatch::default();
        for (row, place) in cursor.rows.drain(..count).zip(places) {
            let mut fields = Fields::with_capacity(row.len());
            for (index, (field, column)) in cursor.schema.fields().iter().zip(cursor.statement.columns()).enumerate() {
                let value =
                    row.try_get(index)?.map_or(Ok(Value::Null), |text| self.mapping.value(text, column, &field.schema));
                let invalid = |error| {
                    InvalidRecord(format!("column {:?} of the row at {}: {error:#}", field.name, place.to_offset()))
                };
                let is_unique = fields.insert(Arc::clone(&field.name), value.map_err(invalid)?).is_none();
                ensure!(is_unique, "two columns are named {:?}", field.name);
            }
            batch.records.push(Record::new(
                Arc::clone(&cursor.table.topic),
                Data::new(&cursor.schema, Value::Object(Box::new(fields))),
            ));
        }
        if let Some(place) = covered {
            batch.offsets.insert(cursor.table.partition.clone(), place.to_offset());
            self.offsets.apply(batch.offsets.clone());
        }
        if is_end {
            client.batch_execute("COMMIT").await?;
        } else {
            self.cursor = Some(cursor);
        }
        Ok(batch)
    }
}

impl Table {
    fn description(&self) -> String {
        if self.name.is_some() { format!("table {}", self.relation) } else { "the query".to_owned() }
    }
}

fn place(row: &SimpleQueryRow) -> anyhow::Result<Place> {
    let number = |index: usize| {
        row.try_get(index)?.map(str::parse).transpose().context("incrementing.column.name is not an integer column")
    };
    Ok(Place { timestamp_micros: number(row.len() - 2)?, incrementing: number(row.len() - 1)? })
}
