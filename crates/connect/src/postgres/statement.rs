//! Turns a record into an SQL statement. Names are quoted, and values are left to parameters.

use std::borrow::Cow;

use anyhow::{Context as _, anyhow, bail, ensure};

use super::names::Case;
use crate::{Config, ConfigError, Data, Record, Schema, Type, Value, spelling};

const KAFKA_KEY_COLUMNS: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

/// Ends an error's message.
pub(super) const DOTTED_TOPIC_ADVICE: &str =
    r#"; if a topic's dots belong to the table's name, write "${topic}" with the quotes in table.name.format"#;

pub(super) struct Planner {
    table_format: String,
    case: Case,
    insert_mode: InsertMode,
    key_mode: KeyMode,
    key_fields: Vec<String>,
    included_fields: Vec<String>,
    epoch_fields: Vec<String>,
    string_column: Option<String>,
    deletes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InsertMode {
    Insert,
    Upsert,
    Update,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyMode {
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

pub(super) struct Plan<'a> {
    mode: InsertMode,
    pub(super) is_delete: bool,
    /// One for each parameter; those of the primary key come first.
    pub(super) cells: Vec<Cell<'a>>,
    key_count: usize,
    table: &'a str,
}

pub(super) struct Cell<'a> {
    /// Quoted.
    pub(super) column: String,
    pub(super) value: Cow<'a, Value>,
    pub(super) schema: Option<&'a Schema>,
    /// Whether `timestamp.fields.list` names it.
    pub(super) is_epoch_time: bool,
}

impl Planner {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let insert_modes =
            [("insert", InsertMode::Insert), ("upsert", InsertMode::Upsert), ("update", InsertMode::Update)];
        let key_modes = [
            ("none", KeyMode::None),
            ("kafka", KeyMode::Kafka),
            ("record_key", KeyMode::RecordKey),
            ("record_value", KeyMode::RecordValue),
        ];
        let mut planner = Self {
            table_format: config.text("table.name.format")?.to_owned(),
            case: Case::new(config)?,
            insert_mode: config.choice("insert.mode", &insert_modes)?,
            key_mode: config.choice("pk.mode", &key_modes)?,
            key_fields: config.list("pk.fields"),
            included_fields: config.list("fields.whitelist"),
            epoch_fields: config.list("timestamp.fields.list"),
            string_column: config.get("string.output.value.column.name").map(str::to_owned),
            deletes: config.flag("delete.enabled")?,
        };
        let example = planner.table_format.replace("${topic}", "t");
        planner.case.quote_table(&example).map_err(|error| config.invalid("table.name.format", error))?;
        if planner.key_mode == KeyMode::Kafka && planner.key_fields.is_empty() {
            planner.key_fields = KAFKA_KEY_COLUMNS.map(str::to_owned).into();
        }
        match planner.key_mode {
            KeyMode::None if planner.insert_mode != InsertMode::Insert => {
                Err(config.invalid("insert.mode", "it needs a pk.mode"))
            }
            KeyMode::Kafka if planner.key_fields.len() != KAFKA_KEY_COLUMNS.len() => {
                Err(config.invalid("pk.fields", "pk.mode=kafka needs three columns: topic, partition and offset"))
            }
            mode if planner.deletes && mode != KeyMode::RecordKey => {
                Err(config.invalid("delete.enabled", "it needs pk.mode=record_key"))
            }
            _ => Ok(planner),
        }
    }

    /// The quoted table of a topic. As in the JDBC connector, the topic's dots separate names too.
    pub(super) fn table(&self, topic: &str) -> anyhow::Result<String> {
        let name = self.table_format.replace("${topic}", topic);
        self.case.quote_table(&name).map_err(|error| {
            let advice = if topic.contains('.') { DOTTED_TOPIC_ADVICE } else { "" };
            anyhow!("{name} is not the name of a table: {error}{advice}")
        })
    }

    /// The table in which release 0.1.1 put a topic with dots, which it kept in the name.
    pub(super) fn undivided_table(&self, topic: &str) -> Option<String> {
        if !topic.contains('.') || !self.table_format.contains("${topic}") || self.table_format.contains('"') {
            return None;
        }
        let parts = self.table_format.split('.').map(|part| self.case.quote(&part.replace("${topic}", topic)).ok());
        Some(parts.collect::<Option<Vec<_>>>()?.join("."))
    }

    pub(super) fn included_fields(&self) -> &[String] {
        &self.included_fields
    }

    /// A gap if this name in `fields.whitelist` seems misspelt: the record lacks it, and loses another field. A name that
    /// the table has a column for may just be absent from this record.
    pub(super) fn misspelling(&self, name: &str, record: &Record, has_column: impl Fn(&str) -> bool) -> Option<String> {
        let Value::Object(fields) = &record.value.value else { return None };
        let is_listed = |field: &str| self.included_fields.iter().chain(&self.key_fields).any(|listed| listed == field);
        if fields.contains_key(name) || fields.keys().all(|field| is_listed(field)) {
            return None;
        }
        let is_column = self.case.quote(name).is_ok_and(|column| has_column(&column));
        let hint = match spelling::nearest_field(name, fields, &self.included_fields) {
            Some((distance, meant)) if distance == 0 || !is_column => format!("; did you mean {meant:?}?"),
            None if !is_column => String::new(),
            _ => return None,
        };
        let topic = &record.topic;
        Some(format!(
            "fields.whitelist names {name:?}, which a record of topic {topic} lacks, and leaves other fields out{hint}"
        ))
    }

    pub(super) fn plan<'a>(&self, record: &'a Record, table: &'a str) -> anyhow::Result<Plan<'a>> {
        let is_delete = record.value.value == Value::Null;
        ensure!(self.deletes || !is_delete, "the value is null; set delete.enabled=true, or filter tombstones out");
        let mut cells = self.key_cells(record)?;
        let key_count = cells.len();
        ensure!(key_count > 0 || self.key_mode == KeyMode::None, "the primary key has no fields");
        if let Some(cell) = cells.iter().find(|cell| *cell.value == Value::Null) {
            bail!("the primary key field {} is null or absent", cell.column);
        }
        if !is_delete {
            let values = match (&record.value.value, &self.string_column) {
                (Value::String(_), Some(name)) => vec![self.whole(name, &record.value)?],
                _ => self.fields(&record.value, &self.included_fields)?,
            };
            for cell in values {
                if cells[..key_count].iter().all(|key| key.column != cell.column) {
                    cells.push(cell);
                }
            }
        }
        let needed = if self.insert_mode == InsertMode::Update && !is_delete { key_count + 1 } else { 1 };
        ensure!(cells.len() >= needed, "the value has no fields to write");
        Ok(Plan { mode: self.insert_mode, is_delete, cells, key_count, table })
    }

    fn key_cells<'a>(&self, record: &'a Record) -> anyhow::Result<Vec<Cell<'a>>> {
        let data = match self.key_mode {
            KeyMode::None => return Ok(Vec::new()),
            KeyMode::Kafka => {
                let (partition, offset) = record.partition.zip(record.offset).context("the record has no offset")?;
                let values =
                    [Value::String(record.topic.to_string()), Value::Int(partition.into()), Value::Int(offset.0)];
                let cell = |(name, value): (&String, _)| self.cell(name, Cow::Owned(value), None);
                return self.key_fields.iter().zip(values).map(cell).collect();
            }
            KeyMode::RecordKey if !matches!(record.key.value, Value::Object(_)) => {
                let [name] = &self.key_fields[..] else {
                    bail!("the key is {}, so pk.fields must name one column", record.key.value.type_name());
                };
                return Ok(vec![self.whole(name, &record.key)?]);
            }
            KeyMode::RecordKey => &record.key,
            KeyMode::RecordValue => &record.value,
        };
        let cells = self.fields(data, &self.key_fields)?;
        ensure!(cells.len() >= self.key_fields.len(), "the record lacks a field of pk.fields");
        Ok(cells)
    }

    /// The fields with these names, or all if there are no names.
    fn fields<'a>(&self, data: &'a Data, names: &[String]) -> anyhow::Result<Vec<Cell<'a>>> {
        let Value::Object(fields) = &data.value else {
            bail!("the value must be a struct or a JSON object, not {}", data.value.type_name());
        };
        let mut cells = Vec::with_capacity(fields.len());
        for (name, value) in
            fields.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|listed| **listed == ***name))
        {
            let schema = data.schema.as_ref().and_then(|schema| schema.member(name)).map(|schema| &**schema);
            cells.push(self.cell(name, Cow::Borrowed(value), schema)?);
        }
        Ok(cells)
    }

    /// A key or a value that fills one column.
    fn whole<'a>(&self, name: &str, data: &'a Data) -> anyhow::Result<Cell<'a>> {
        self.cell(name, Cow::Borrowed(&data.value), data.schema.as_deref())
    }

    fn cell<'a>(&self, name: &str, value: Cow<'a, Value>, schema: Option<&'a Schema>) -> anyhow::Result<Cell<'a>> {
        let is_epoch_time = self.epoch_fields.iter().any(|listed| listed == name);
        Ok(Cell { column: self.case.quote(name)?, value, schema, is_epoch_time })
    }
}

impl Plan<'_> {
    pub(super) fn create_table(&self) -> String {
        let mut definitions: Vec<_> = self
            .cells
            .iter()
            .map(|cell| {
                let constraint = if cell.schema.is_some_and(|schema| !schema.optional) { " NOT NULL" } else { "" };
                format!("{} {}{constraint}", cell.column, cell.sql_type())
            })
            .collect();
        definitions
            .extend((self.key_count > 0).then(|| format!("PRIMARY KEY ({})", columns(&self.cells[..self.key_count]))));
        format!("CREATE TABLE IF NOT EXISTS {} ({})", self.table, definitions.join(", "))
    }

    /// New columns allow null, which the existing rows get.
    pub(super) fn add_columns(&self, is_missing: impl Fn(&str) -> bool) -> String {
        let additions: Vec<_> = self
            .cells
            .iter()
            .filter(|cell| is_missing(&cell.column))
            .map(|cell| format!("ADD COLUMN IF NOT EXISTS {} {}", cell.column, cell.sql_type()))
            .collect();
        format!("ALTER TABLE {} {}", self.table, additions.join(", "))
    }

    pub(super) fn is_update(&self) -> bool {
        self.mode == InsertMode::Update && !self.is_delete
    }

    /// `needs_zone` tells by its index whether a parameter is an instant that the server converts to local time.
    pub(super) fn sql(&self, needs_zone: impl Fn(usize) -> bool) -> String {
        let (mode, table, (keys, others)) = (self.mode, self.table, self.cells.split_at(self.key_count));
        let parameter = |number: usize| match needs_zone(number - 1) {
            true => format!("${number}::timestamptz::timestamp"),
            false => format!("${number}"),
        };
        let equations = |cells: &[Cell<'_>], first: usize, separator: &str| {
            cells
                .iter()
                .zip(first..)
                .map(|(cell, number)| format!("{} = {}", cell.column, parameter(number)))
                .collect::<Vec<_>>()
                .join(separator)
        };
        if self.is_delete {
            return format!("DELETE FROM {table} WHERE {}", equations(keys, 1, " AND "));
        }
        if mode == InsertMode::Update {
            return format!(
                "UPDATE {table} SET {} WHERE {}",
                equations(others, keys.len() + 1, ", "),
                equations(keys, 1, " AND ")
            );
        }
        let parameters: Vec<_> = (1..=self.cells.len()).map(parameter).collect();
        let insert = format!("INSERT INTO {table} ({}) VALUES ({})", columns(&self.cells), parameters.join(", "));
        match mode {
            InsertMode::Upsert if others.is_empty() => format!("{insert} ON CONFLICT ({}) DO NOTHING", columns(keys)),
            InsertMode::Upsert => {
                let updates: Vec<_> =
                    others.iter().map(|Cell { column, .. }| format!("{column} = EXCLUDED.{column}")).collect();
                format!("{insert} ON CONFLICT ({}) DO UPDATE SET {}", columns(keys), updates.join(", "))
            }
            InsertMode::Insert | InsertMode::Update => insert,
        }
    }
}

fn columns(cells: &[Cell<'_>]) -> String {
    cells.iter().map(|cell| cell.column.as_str()).collect::<Vec<_>>().join(", ")
}

impl Cell<'_> {
    fn sql_type(&self) -> &'static str {
        if self.is_epoch_time {
            return "timestamp";
        }
        let Some(schema) = self.schema else {
            return match *self.value {
                Value::Boolean(_) => "boolean",
                Value::Int(_) => "bigint",
                Value::Float(_) => "double precision",
                Value::Decimal(_) => "numeric",
                Value::Bytes(_) => "bytea",
                Value::Null | Value::String(_) => "text",
                Value::Array(_) | Value::Object(_) | Value::Map(_) => "jsonb",
            };
        };
        match (schema.name.as_deref(), &schema.kind) {
            (Some(Schema::DECIMAL), _) => "numeric",
            (Some(Schema::DATE), _) => "date",
            (Some(Schema::TIME), _) => "time",
            (Some(Schema::TIMESTAMP), _) => "timestamp",
            (_, Type::Int64) if schema.timestamp_unit().is_some() => "timestamp",
            (_, Type::Boolean) => "boolean",
            (_, Type::Int8 | Type::Int16) => "smallint",
            (_, Type::Int32) => "integer",
            (_, Type::Int64) => "bigint",
            (_, Type::Float32) => "real",
            (_, Type::Float64) => "double precision",
            (_, Type::String) => "text",
            (_, Type::Bytes) => "bytea",
            (_, Type::Array(_) | Type::Map { .. } | Type::Struct(_)) => "jsonb",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sink as _;

    fn check(settings: &str, field: Option<&str>) -> String {
        let config = Config::parse(&format!("connection.url=x {settings}"))
            .with_defaults(crate::postgres::PostgresSink::SETTINGS);
        let value = field
            .map_or(Value::Null, |field| Value::object([("id".into(), Value::Int(1)), (field.into(), Value::Int(2))]));
        let mut record = Record::new("a.b".into(), Data { schema: None, value });
        record.key.value = Value::Int(1);
        let sql = |planner: Planner| Ok(planner.plan(&record, &planner.table(&record.topic)?)?.sql(|_| false));
        Planner::new(&config.unwrap())
            .map_err(anyhow::Error::from)
            .and_then(sql)
            .unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn names_from_records_stay_names() {
        assert_eq!(
            check(r#"table.name.format=s."${topic}""#, Some("x\"); --")),
            r#"INSERT INTO "s"."a.b" ("id", "x""); --") VALUES ($1, $2)"#
        );
        assert!(check("", Some(&"x".repeat(64))).contains("not a valid name"));
    }

    #[test]
    fn keys_select_the_row() {
        let keyed = |settings: &str, field| check(&format!("pk.mode=record_key pk.fields=id {settings}"), field);
        assert!(
            keyed("insert.mode=upsert", Some("x")).ends_with(r#"ON CONFLICT ("id") DO UPDATE SET "x" = EXCLUDED."x""#)
        );
        assert!(keyed("insert.mode=upsert fields.whitelist=id", Some("x")).ends_with("DO NOTHING"));
        assert_eq!(keyed("insert.mode=update", Some("x")), r#"UPDATE "a"."b" SET "x" = $2 WHERE "id" = $1"#);
        assert_eq!(keyed("delete.enabled=true", None), r#"DELETE FROM "a"."b" WHERE "id" = $1"#);
        assert!(keyed("", None).contains("set delete.enabled=true"));
        assert!(check("pk.mode=record_value pk.fields=id,other", Some("x")).contains("lacks a field"));
        assert!(check("insert.mode=upsert", Some("x")).contains("needs a pk.mode"));
    }
}
