//! Plans the statement for a record: its action, its table and its cells.

use std::borrow::Cow;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use vltava_connect_api::change_event::{self, Envelope, Operation};
use vltava_connect_api::format::Format;
use vltava_connect_api::table_sink::{DELETE_SETTING, Removals, TRUNCATE_SETTING};
use vltava_connect_api::text_fields::TextFields;
use vltava_connect_api::{Config, ConfigError, Kind, Record, Schema, Setting, Value, spelling};
use vltava_connect_converters::{header, json};

use super::destination::Generated;
use super::flavor::Flavor;
use super::placeholder::Placeholder;
use super::selection::Selection;
use crate::postgres::sender::Sender;
use crate::postgres::values::names::Case;

pub(crate) const INSERT_MODE: Setting =
    Setting::with_default("insert.mode", Kind::String, "insert", "insert, upsert or update.");
pub(crate) const DELETE: Setting = Setting::optional(
    DELETE_SETTING,
    Kind::Boolean,
    "Whether deletes are applied, or skipped. By default, a new sink that writes by key applies them to its copies.",
);
pub(crate) const TRUNCATE: Setting =
    Setting::optional(TRUNCATE_SETTING, Kind::Boolean, "The same for truncations. With true, one may empty the table.");
pub(crate) const UNWRAP: Setting = Setting::optional(
    "vltava.unwrap.enable",
    Kind::Boolean,
    "Whether a change event's envelope is applied, or stored. By default, upsert and update apply it.",
);

const KAFKA_KEY_COLUMNS: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

const SOURCE_VARIABLE: &str = "${source.";

pub(crate) struct Planner {
    pub(crate) flavor: &'static Flavor,
    table_format: String,
    case: Case,
    /// For a record that has a row.
    action: Action,
    key_mode: KeyMode,
    key_fields: Vec<String>,
    selection: Selection,
    epoch_fields: Vec<String>,
    string_column: Option<String>,
    pub(crate) removals: Removals,
    /// `None` leaves it to the table and the other settings.
    unwraps: Option<bool>,
    placeholder: Placeholder,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Insert,
    Upsert,
    Update,
    Delete,
    Truncate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyMode {
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

pub(crate) struct Plan<'a> {
    pub(crate) action: Action,
    /// Whether the settings leave this delete or truncation out.
    pub(crate) is_skipped: bool,
    /// Whether the record has the exact format, with which no earlier release has filled a table.
    pub(crate) is_exact: bool,
    /// One for each parameter; those of the primary key come first.
    pub(crate) cells: Vec<Cell<'a>>,
    pub(crate) key_count: usize,
    pub(crate) table: &'a str,
    /// The value, or the row in its envelope.
    row: &'a Value,
}

pub(crate) struct Cell<'a> {
    /// Quoted.
    pub(crate) column: String,
    /// The name in the record, unless a setting gave it.
    pub(crate) field: Option<&'a str>,
    pub(crate) value: Cow<'a, Value>,
    pub(crate) schema: Option<&'a Schema>,
    /// Whether `timestamp.fields.list` names it.
    pub(crate) is_epoch_time: bool,
    /// Whether it belongs to a row of change capture.
    pub(crate) is_captured: bool,
    pub(crate) sender: Sender,
    pub(crate) string_kind: StringKind,
    /// Whether the value is a placeholder, so that the column must keep the one that it has.
    pub(crate) is_unchanged: bool,
    /// Of its column, once the table is known.
    pub(crate) generated: Option<Generated>,
}

/// What a string in a cell stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StringKind {
    /// A value of the column's type, in any spelling.
    Literal,
    /// The content of a source's text column.
    Text,
    /// It is captured, but the record does not list its text fields. It may be a decimal, for example.
    TextOrOther,
}

/// A key, a value or a row.
type Part<'a> = (&'a Value, Option<&'a Schema>);

impl Planner {
    pub(crate) fn new(config: &Config, flavor: &'static Flavor) -> Result<Self, ConfigError> {
        let actions = [("insert", Action::Insert), ("upsert", Action::Upsert), ("update", Action::Update)];
        let key_modes = [
            ("none", KeyMode::None),
            ("kafka", KeyMode::Kafka),
            ("record_key", KeyMode::RecordKey),
            ("record_value", KeyMode::RecordValue),
        ];
        let choice = |name| config.get(name).map(|_| config.flag(name)).transpose();
        let mut planner = Self {
            flavor,
            table_format: config.text(flavor.table_format)?.to_owned(),
            case: Case::new(config)?,
            action: config.choice(INSERT_MODE.name, &actions)?,
            key_mode: config.choice(flavor.key_mode, &key_modes)?,
            key_fields: config.list(flavor.key_fields),
            selection: Selection::new(config, flavor)?,
            epoch_fields: config.list("timestamp.fields.list"),
            string_column: config.get("string.output.value.column.name").map(str::to_owned),
            removals: Removals { deletes: choice(DELETE.name)?, truncates: choice(TRUNCATE.name)? },
            unwraps: choice(UNWRAP.name)?.or(flavor.is_debezium.then_some(true)),
            placeholder: Placeholder::new(config)?,
        };
        let example = planner.substitute("t", |_| Ok("t"));
        let example = example.and_then(|name| planner.case.quote_table(&name));
        example.map_err(|error| config.invalid(flavor.table_format, error))?;
        if planner.key_mode == KeyMode::Kafka && planner.key_fields.is_empty() {
            planner.key_fields = KAFKA_KEY_COLUMNS.map(str::to_owned).into();
        }
        let key_mode = flavor.key_mode;
        match planner.key_mode {
            KeyMode::None if planner.action != Action::Insert => {
                Err(config.invalid(INSERT_MODE.name, format!("it needs a {key_mode}")))
            }
            KeyMode::Kafka if planner.key_fields.len() != KAFKA_KEY_COLUMNS.len() => Err(config.invalid(
                flavor.key_fields,
                format!("{key_mode}=kafka needs three columns: topic, partition and offset"),
            )),
            KeyMode::None | KeyMode::Kafka if planner.removals.deletes == Some(true) => {
                Err(config.invalid(DELETE.name, format!("it needs {key_mode}=record_key")))
            }
            _ => Ok(planner),
        }
    }

    /// Whether a table has one row for each key of the records.
    pub(crate) fn is_keyed(&self) -> bool {
        self.action != Action::Insert && self.key_mode != KeyMode::Kafka
    }

    /// What selects a record's table: its topic, or the table's name if that depends on the envelope. `None` for a
    /// tombstone that has no table then; the delete before it had one.
    pub(crate) fn route(&self, record: &Record) -> anyhow::Result<Option<Arc<str>>> {
        if !self.routes_by_source() {
            return Ok(Some(Arc::clone(&record.topic)));
        }
        if record.value.value == Value::Null && record.value.schema.is_none() {
            return Ok(None);
        }
        let source = |name: &str| match Envelope::of(&record.value).and_then(|envelope| envelope.source(name)) {
            Some(Value::String(text)) => Ok(text.as_str()),
            _ => bail!("{} needs an envelope with the string source.{name}", self.flavor.table_format),
        };
        Ok(Some(self.substitute(&record.topic, source)?.into()))
    }

    /// The quoted table of a route. As in Confluent's connector, the topic's dots separate names too.
    pub(crate) fn table(&self, route: &str) -> anyhow::Result<String> {
        let name = if self.routes_by_source() { route.to_owned() } else { self.substitute(route, |_| Ok(""))? };
        self.case.quote_table(&name).map_err(|error| {
            let advice = if route.contains('.') { self.flavor.dots_advice() } else { "" };
            anyhow!("{name} is not the name of a table: {error}{advice}")
        })
    }

    /// The table in which release 0.1.1 put a topic with dots, which it kept in the name.
    pub(crate) fn undivided_table(&self, topic: &str) -> Option<String> {
        let has_topic = self.table_format.contains("${topic}") && !self.table_format.contains('"');
        if !topic.contains('.') || !has_topic || self.flavor.is_debezium {
            return None;
        }
        let parts = self.table_format.split('.').map(|part| self.case.quote(&part.replace("${topic}", topic)).ok());
        Some(parts.collect::<Option<Vec<_>>>()?.join("."))
    }

    pub(crate) fn included_fields(&self) -> &[String] {
        &self.selection.whitelist
    }

    /// A gap if this name in `fields.whitelist` seems misspelt: the record lacks it, and loses another field. A name that
    /// the table has a column for may just be absent from this record.
    pub(crate) fn misspelling(
        &self,
        name: &str,
        topic: &str,
        plan: &Plan<'_>,
        has_column: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let Value::Object(fields) = plan.row else { return None };
        let is_listed =
            |field: &str| self.included_fields().iter().chain(&self.key_fields).any(|listed| listed == field);
        if fields.contains_key(name) || fields.keys().all(|field| is_listed(field)) {
            return None;
        }
        let is_column = self.case.quote(name).is_ok_and(|column| has_column(&column));
        let hint = match spelling::nearest_field(name, fields, self.included_fields()) {
            Some((distance, meant)) if distance == 0 || !is_column => format!("; did you mean {meant:?}?"),
            None if !is_column => String::new(),
            _ => return None,
        };
        Some(format!(
            "fields.whitelist names {name:?}, which a record of topic {topic} lacks, and leaves other fields out{hint}"
        ))
    }

    /// `has_column` tells whether the table has a column, by its quoted name.
    pub(crate) fn plan<'a>(
        &self,
        record: &'a Record,
        table: &'a str,
        has_column: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Plan<'a>> {
        let envelope = Envelope::of(&record.value).filter(|envelope| self.unwraps(*envelope, has_column));
        let (row, schema) = envelope.map_or((&record.value.value, record.value.schema.as_deref()), Envelope::after);
        let operation = envelope.map(|envelope| envelope.operation);
        let is_exact = Format::of(&record.headers) == Format::Exact;
        let empty =
            |action, is_skipped| Plan { action, is_skipped, is_exact, cells: Vec::new(), key_count: 0, table, row };
        if operation == Some(Operation::Truncate) {
            return Ok(empty(Action::Truncate, self.removals.truncates != Some(true)));
        }
        let is_delete = operation.map_or(*row == Value::Null, |operation| operation == Operation::Delete);
        if is_delete && !self.removals.deletes.unwrap_or(self.is_keyed()) {
            let what = if envelope.is_some() { "the record is a delete" } else { "the value is null" };
            let skips = self.flavor.is_debezium || self.is_keyed();
            ensure!(skips, "{what}; set delete.enabled=true, or filter tombstones out");
            return Ok(empty(Action::Delete, true));
        }
        // The tombstone of a table without a key names no row.
        if envelope.is_none() && is_delete && record.key.value == Value::Null && Sender::of(record) == Sender::Vltava {
            return Ok(empty(Action::Delete, true));
        }
        let mut cells = if is_delete && self.key_mode == KeyMode::RecordValue {
            self.deleted_key(record)?
        } else {
            self.key_cells(record, (row, schema))?
        };
        let key_count = cells.len();
        ensure!(key_count > 0 || self.key_mode == KeyMode::None, "the primary key has no fields");
        if let Some(cell) = cells.iter().find(|cell| *cell.value == Value::Null) {
            bail!("the primary key field {} is null or absent", cell.column);
        }
        if !is_delete {
            let values = match (row, &self.string_column) {
                (Value::String(_), Some(name)) => vec![self.cell(name, Cow::Borrowed(row), schema)?],
                _ => self.fields((row, schema), |name| self.selection.has(&record.topic, name))?,
            };
            // A new row has no value to keep, and a snapshot has read every value.
            let may_keep = self.is_keyed() && operation != Some(Operation::Read);
            for cell in values {
                if cells[..key_count].iter().all(|key| key.column != cell.column) {
                    cells.push(Cell { is_unchanged: may_keep && self.placeholder.matches(&cell.value), ..cell });
                }
            }
            let is_row = envelope.is_some() || schema.is_some_and(change_event::is_row);
            let sender = Sender::of(record);
            let is_captured = is_row || (schema.is_none() && sender == Sender::Vltava);
            let text_fields = TextFields::of(record);
            for cell in &mut cells {
                let name = cell.field.unwrap_or(cell.column.trim_matches('"'));
                cell.string_kind = match sender {
                    Sender::Vltava if text_fields.contains(name) => StringKind::Text,
                    Sender::OtherDatabase | Sender::Unknown if is_row => StringKind::TextOrOther,
                    _ => StringKind::Literal,
                };
                (cell.is_captured, cell.sender) = (is_captured, sender);
            }
        }
        let action = if is_delete { Action::Delete } else { self.action };
        let needed = if action == Action::Update { key_count + 1 } else { 1 };
        ensure!(cells.len() >= needed, "the value has no fields to write");
        Ok(Plan { action, is_skipped: false, is_exact, cells, key_count, table, row })
    }

    /// The key that the row of this record had before it was changed, if its header can be read. A field that a
    /// transform has added to the key is the same in both.
    pub(crate) fn old_key<'a>(&self, record: &Record, plan: &'a Plan<'_>) -> Option<Vec<Cell<'a>>> {
        let Ok(Value::Object(old)) = header::read(record, change_event::OLD_KEY) else { return None };
        let mut is_found = false;
        let mut cell = |key: &'a Cell<'_>| {
            let given = match key.field {
                Some(field) => old.get(field),
                None => old.values().next().filter(|_| old.len() == 1 && self.key_mode == KeyMode::RecordKey),
            };
            is_found |= given.is_some();
            let value = match given {
                Some(given) => {
                    let text = json::to_text(given, None).ok()?;
                    Cow::Owned(json::from_text(str::from_utf8(&text).ok()?, key.schema).ok()?)
                }
                None => Cow::Borrowed(&*key.value),
            };
            Some(Cell { column: key.column.clone(), value, ..*key })
        };
        let cells = plan.keys().iter().map(&mut cell).collect::<Option<_>>();
        cells.filter(|_| is_found)
    }

    /// Unless a setting decides, envelopes are stored wherever an earlier release could store them on purpose: by
    /// inserts, in a table with a column for them, or through a list of their fields.
    pub(crate) fn unwraps(&self, envelope: Envelope<'_>, has_column: impl Fn(&str) -> bool) -> bool {
        self.unwraps.unwrap_or_else(|| {
            let is_in_row = |name: &str| matches!(envelope.after().0, Value::Object(row) if row.contains_key(name));
            let stores = has_column("\"after\"") && has_column("\"op\"") && !(is_in_row("after") && is_in_row("op"));
            let listed = self.included_fields();
            let lists = !listed.is_empty() && listed.iter().all(|name| envelope.has_field(name));
            self.is_keyed() && !stores && !lists
        })
    }

    fn routes_by_source(&self) -> bool {
        self.flavor.is_debezium && self.table_format.contains(SOURCE_VARIABLE)
    }

    /// Fills the variables of the table's format in. `source` gives a field of the envelope's source.
    fn substitute<'a>(&self, topic: &str, source: impl Fn(&str) -> anyhow::Result<&'a str>) -> anyhow::Result<String> {
        if !self.flavor.is_debezium {
            return Ok(self.table_format.replace("${topic}", topic));
        }
        let one_name = |text: &str| text.replace(['.', '"'], "_");
        let format = self.table_format.replace("${topic}", &one_name(topic));
        let mut parts = format.split(SOURCE_VARIABLE);
        let mut name = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (field, rest) = part.split_once('}').context("a closing brace is missing")?;
            name += &(one_name(source(field)?) + rest);
        }
        Ok(name)
    }

    /// A table with another key than the records' may have a row for each version of a source's row.
    pub(crate) fn check_erasure(&self, record: &Record, table: &str) -> anyhow::Result<()> {
        let has_other_key = self.key_mode == KeyMode::RecordValue && self.deleted_key(record).is_err();
        let cause = match &record.value.value {
            _ if self.removals.truncates.is_some() => return Ok(()),
            _ if has_other_key => format!("the record's key lacks a field of {}", self.flavor.key_fields),
            Value::Object(row) if row.contains_key("__deleted") => "its rows have the field __deleted".to_owned(),
            _ => return Ok(()),
        };
        bail!(
            "the source no longer has a row of table {table}, which may be a history, because {cause}; set \
             {TRUNCATE_SETTING}=true to remove such rows, or {TRUNCATE_SETTING}=false to keep them"
        )
    }

    /// A delete has no value to take the key from, and its old row has only the columns of the replica identity.
    /// For a table without a key, those are all.
    fn deleted_key<'a>(&self, record: &'a Record) -> anyhow::Result<Vec<Cell<'a>>> {
        let key = match (&record.key.value, Envelope::of(&record.value).and_then(Envelope::before)) {
            (Value::Null, Some(before)) => before,
            (key, _) => (key, record.key.schema.as_deref()),
        };
        let cells = match (key.0, &self.key_fields[..]) {
            (Value::Object(_), names) => self.fields(key, |name| names.iter().any(|listed| listed == name))?,
            _ => Vec::new(),
        };
        ensure!(
            !cells.is_empty() && cells.len() == self.key_fields.len(),
            "the record is a delete, and its key lacks a field of {}; set {}=record_key, or {DELETE_SETTING}=false",
            self.flavor.key_fields,
            self.flavor.key_mode
        );
        Ok(cells)
    }

    fn key_cells<'a>(&self, record: &'a Record, row: Part<'a>) -> anyhow::Result<Vec<Cell<'a>>> {
        let key = (&record.key.value, record.key.schema.as_deref());
        let setting = self.flavor.key_fields;
        let part = match self.key_mode {
            KeyMode::None => return Ok(Vec::new()),
            KeyMode::Kafka => {
                let (partition, offset) = record.partition.zip(record.offset).context("the record has no offset")?;
                let values =
                    [Value::String(record.topic.to_string()), Value::Int(partition.into()), Value::Int(offset.0)];
                let cell = |(name, value): (&String, _)| self.cell(name, Cow::Owned(value), None);
                return self.key_fields.iter().zip(values).map(cell).collect();
            }
            KeyMode::RecordKey if !matches!(key.0, Value::Object(_)) => {
                let [name] = &self.key_fields[..] else {
                    bail!("the key is {}, so {setting} must name one column", key.0.type_name());
                };
                return Ok(vec![self.cell(name, Cow::Borrowed(key.0), key.1)?]);
            }
            KeyMode::RecordKey => key,
            KeyMode::RecordValue => row,
        };
        let is_listed = |name: &str| self.key_fields.is_empty() || self.key_fields.iter().any(|listed| listed == name);
        let cells = self.fields(part, is_listed)?;
        ensure!(cells.len() >= self.key_fields.len(), "the record lacks a field of {setting}");
        Ok(cells)
    }

    fn fields<'a>(
        &self,
        (value, schema): Part<'a>,
        is_selected: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Vec<Cell<'a>>> {
        let Value::Object(fields) = value else {
            bail!("the value must be a struct or a JSON object, not {}", value.type_name());
        };
        let mut cells = Vec::with_capacity(fields.len());
        for (name, value) in fields.iter().filter(|(name, _)| is_selected(name)) {
            let schema = schema.and_then(|schema| schema.member(name)).map(|schema| &**schema);
            cells.push(Cell { field: Some(name), ..self.cell(name, Cow::Borrowed(value), schema)? });
        }
        Ok(cells)
    }

    fn cell<'a>(&self, name: &str, value: Cow<'a, Value>, schema: Option<&'a Schema>) -> anyhow::Result<Cell<'a>> {
        let column = self.case.quote(name)?;
        let is_epoch_time = self.epoch_fields.iter().any(|listed| listed == name);
        Ok(Cell {
            column,
            field: None,
            value,
            schema,
            is_epoch_time,
            is_captured: false,
            sender: Sender::Unknown,
            string_kind: StringKind::Literal,
            is_unchanged: false,
            generated: None,
        })
    }
}

impl<'a> Plan<'a> {
    pub(crate) fn keys(&self) -> &[Cell<'a>] {
        &self.cells[..self.key_count]
    }

    pub(crate) const fn has_row(&self) -> bool {
        !matches!(self.action, Action::Delete | Action::Truncate)
    }

    /// Makes it delete the row that it would write.
    pub(crate) fn erase(&mut self) {
        self.cells.truncate(self.key_count);
        self.action = Action::Delete;
    }

    /// Leaves an identity column outside the key to the table if its value is null. A statement needs one column.
    pub(crate) fn omit_null_identities(&mut self) {
        for index in (self.key_count..self.cells.len()).rev() {
            let Cell { generated, value, .. } = &self.cells[index];
            if *generated == Some(Generated::Identity) && **value == Value::Null && self.cells.len() > 1 {
                self.cells.remove(index);
            }
        }
    }
}

pub(crate) fn columns(cells: &[Cell<'_>]) -> String {
    cells.iter().map(|cell| cell.column.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_connect_api::Sink as _;

    fn check(settings: &str, field: Option<&str>) -> String {
        let config = Config::parse(&format!("connection.url=x {settings}"))
            .with_defaults(crate::postgres::PostgresSink::SETTINGS);
        let value = field
            .map_or(Value::Null, |field| Value::object([("id".into(), Value::Int(1)), (field.into(), Value::Int(2))]));
        let mut record = Record::new("a.b".into(), vltava_connect_api::Data { schema: None, value });
        record.key.value = Value::Int(1);
        let sql = |planner: Planner| {
            let table = planner.table(&record.topic)?;
            let plan = planner.plan(&record, &table, |_| false)?;
            Ok(plan.sql(plan.action, |_| false))
        };
        Planner::new(&config.unwrap(), &crate::postgres::sink::flavor::CONFLUENT)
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
