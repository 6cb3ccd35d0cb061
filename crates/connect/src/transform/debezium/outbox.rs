//! The transform that turns the rows of an outbox table into events, each on the topic that its row names.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use vltava_connect_api::{Config, ConfigError, Data, Field, Kind, Record, Schema, Setting, Type, Value, text_fields};
use vltava_connect_converters::Converter;
use vltava_protocol::batch::RecordHeader;
use vltava_types::TimestampMs;

use super::json_payload::Expansion;
use super::{field, is_envelope, route, take_field};
use crate::transform::interface::{Arguments, Built, Transform};
use crate::transform::routing::Renaming;
use crate::transform::structs::member;

const ID: &str = "table.field.event.id";
const KEY: &str = "table.field.event.key";
const PAYLOAD: &str = "table.field.event.payload";
const TIMESTAMP: &str = "table.field.event.timestamp";
const VERSION: &str = "table.field.event.schema.version";
const PLACEMENT: &str = "table.fields.additional.placement";
const MISSING: &str = "table.field.additional.missing";
const OLD_MISSING: &str = "table.fields.additional.error.on.missing";
const UPDATES: &str = "table.op.invalid.behavior";

const NO_TRACING: &str = "the worker records no spans; pass the context on with table.fields.additional.placement";

pub(crate) struct EventRouter {
    id_field: String,
    key_field: String,
    payload_field: String,
    route_field: String,
    timestamp_field: Option<String>,
    version_field: Option<String>,
    additions: Vec<Addition>,
    needs_additions: bool,
    topics: Renaming,
    expansion: Option<Expansion>,
    empty_is_tombstone: bool,
    updates: Updates,
    is_source: bool,
    has_seen_snapshot: bool,
    converter: Converter,
    /// Reused while it is equal, because converters cache by a schema's address.
    last_schema: Option<Arc<Schema>>,
}

/// A column that goes into the event besides the payload.
struct Addition {
    field: String,
    place: Place,
    alias: Arc<str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Header,
    Envelope,
    Partition,
}

/// How an update of an outbox row is reported. It never becomes an event.
#[derive(Clone, Copy)]
enum Updates {
    Warn,
    Error,
    Fatal,
}

impl EventRouter {
    pub(crate) const SETTINGS: &[Setting] = &[
        Setting::with_default(ID, Kind::String, "id", "The column for the header id."),
        Setting::with_default(KEY, Kind::String, "aggregateid", "The column for the key."),
        Setting::with_default(PAYLOAD, Kind::String, "payload", "The column for the value."),
        Setting::optional(TIMESTAMP, Kind::String, "The column for the timestamp. By default, the time of capture."),
        Setting::optional(VERSION, Kind::String, "The column for the version of the value's schema."),
        Setting::optional(PLACEMENT, Kind::List, "Items column:place[:name], with header, envelope or partition."),
        Setting::with_default(MISSING, Kind::String, "error", "With ignore, a row may lack those columns."),
        Setting::with_default(OLD_MISSING, Kind::Boolean, "true", "With false, a row may lack those columns."),
        Setting::with_default("route.by.field", Kind::String, "aggregatetype", "The column that selects the topic."),
        Setting::with_default("route.topic.regex", Kind::String, "(?<routedByValue>.*)", "Matches that column."),
        Setting::with_default("route.topic.replacement", Kind::String, "outbox.event.${routedByValue}", "The topic."),
        Setting::with_default(
            "route.tombstone.on.empty.payload",
            Kind::Boolean,
            "false",
            "Whether a null or blank payload becomes a tombstone.",
        ),
        Setting::with_default(UPDATES, Kind::String, "warn", "How an update is reported: warn, error or fatal."),
        Expansion::ENABLE,
        Expansion::NULLS,
        Expansion::EMPTY_ARRAYS,
        Setting::superseded("table.field.event.type", "table.fields.additional.placement adds a column to the event"),
        Setting::superseded("table.field.event.payload.id", "table.field.event.key names the key's column"),
        Setting::unsupported("debezium.op.invalid.behavior", "warn", "use table.op.invalid.behavior"),
        Setting::unsupported("field.name.adjustment.mode", "none", "set the converter's scrub.invalid.names"),
        Setting::unsupported("tracing.span.context.field", "tracingspancontext", NO_TRACING),
        Setting::unsupported("tracing.operation.name", "debezium-read", NO_TRACING),
        Setting::unsupported("tracing.with.context.field.only", "false", NO_TRACING),
    ];

    pub(crate) fn build(arguments: &Arguments<'_>) -> Built {
        let config = &arguments.config;
        let updates = [("warn", Updates::Warn), ("error", Updates::Error), ("fatal", Updates::Fatal)];
        Ok(Box::new(Self {
            id_field: config.text(ID)?.to_owned(),
            key_field: config.text(KEY)?.to_owned(),
            payload_field: config.text(PAYLOAD)?.to_owned(),
            route_field: config.text("route.by.field")?.to_owned(),
            timestamp_field: config.get(TIMESTAMP).map(str::to_owned),
            version_field: config.get(VERSION).map(str::to_owned),
            additions: Addition::list(config)?,
            needs_additions: config.choice(MISSING, &[("error", true), ("ignore", false)])?
                & config.flag(OLD_MISSING)?,
            topics: Renaming::new(config, "route.topic.regex", "route.topic.replacement")?,
            expansion: Expansion::new(config)?,
            empty_is_tombstone: config.flag("route.tombstone.on.empty.payload")?,
            updates: config.choice(UPDATES, &updates)?,
            is_source: arguments.is_source,
            converter: arguments.header_converter()?,
            has_seen_snapshot: false,
            last_schema: None,
        }))
    }

    fn add_header(&mut self, record: &mut Record, name: &str, data: Data) -> anyhow::Result<()> {
        record.headers.push(RecordHeader { key: name.to_owned().into(), value: self.converter.encode(data)? });
        Ok(())
    }

    fn timestamp_ms(&self, row: &Data) -> anyhow::Result<Option<i64>> {
        let Some(name) = &self.timestamp_field else { return Ok(None) };
        let Data { schema, value } = column(row, name, TIMESTAMP)?;
        Ok(Some(match (value, schema.as_ref().and_then(|schema| schema.name.as_deref())) {
            (Value::Null, _) => return Ok(None),
            (Value::Int(count), Some("io.debezium.time.Timestamp")) => count,
            (Value::Int(count), Some("io.debezium.time.MicroTimestamp")) => count / 1000,
            (Value::Int(count), Some("io.debezium.time.NanoTimestamp")) => count / 1_000_000,
            _ => bail!("{TIMESTAMP} must name a column of the type timestamp without time zone"),
        }))
    }

    /// Places the additional columns, and returns those for the envelope.
    fn place_additions(&mut self, record: &mut Record, row: &Data) -> anyhow::Result<Vec<(Arc<str>, Data)>> {
        let mut members = Vec::new();
        for Addition { field, place, alias } in &self.additions {
            let data = match column(row, field, PLACEMENT) {
                Err(_) if !self.needs_additions => continue,
                data => data?,
            };
            match place {
                Place::Envelope => members.push((Arc::clone(alias), data)),
                Place::Partition => record.partition = integer(&data, PLACEMENT)?.or(record.partition),
                Place::Header => {
                    let value = self.converter.encode(data)?;
                    record.headers.push(RecordHeader { key: alias.to_string().into(), value });
                }
            }
        }
        Ok(members)
    }

    /// A struct whose name is that of the row, with the route before its last part.
    fn wrap(&self, members: Vec<(Arc<str>, Data)>, row: &Data, route: &str) -> anyhow::Result<Data> {
        let name = match row.schema.as_ref().and_then(|schema| schema.name.as_deref()) {
            Some(name) => name
                .rsplit_once('.')
                .map_or_else(|| format!("{route}.{name}"), |(table, last)| format!("{table}.{route}.{last}")),
            None => route.to_owned(),
        };
        let version = self.version_field.as_ref().map(|name| integer(&column(row, name, VERSION)?, VERSION));
        let declare = |(name, data): &(Arc<str>, Data)| Field {
            name: Arc::clone(name),
            schema: data.schema.clone().expect("a column has a schema"),
        };
        let kind = Type::Struct(members.iter().map(declare).collect());
        let schema = Schema::new(kind).with_name(name).with_version(version.transpose()?.flatten());
        Ok(Data::new(&schema.into(), Value::object(members.into_iter().map(|(name, data)| (name, data.value)))))
    }
}

impl Transform for EventRouter {
    fn keeps(&mut self, record: &Record) -> anyhow::Result<bool> {
        const UPDATED: &str = "a row of the outbox was updated, and only inserts become events";
        if record.value.value == Value::Null || !is_envelope(&record.value) {
            return Ok(record.value.value != Value::Null);
        }
        let Value::String(operation) = field(&record.value.value, "op") else { bail!("the envelope has no op") };
        match (operation.as_str(), self.updates) {
            ("d" | "t", _) => {}
            ("u", Updates::Warn) => tracing::warn!(topic = %record.topic, "{UPDATED}"),
            ("u", Updates::Error) => tracing::error!(topic = %record.topic, "{UPDATED}"),
            ("u", Updates::Fatal) => bail!("{UPDATED}; to skip updates, set {UPDATES}=warn"),
            ("r", _) if !self.has_seen_snapshot => {
                self.has_seen_snapshot = true;
                tracing::warn!(
                    topic = %record.topic,
                    "the outbox's snapshot becomes events, which may not be in the order of their inserts; sort it \
                     with snapshot.select.statement.overrides, or set snapshot.mode=no_data"
                );
                return Ok(true);
            }
            _ => return Ok(true),
        }
        Ok(false)
    }

    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let Some(envelope) = record.value.schema.as_ref().filter(|_| is_envelope(&record.value)) else { return Ok(()) };
        let row = Data::new(&member(envelope, "after")?, take_field(&mut record.value.value, "after"));
        let route = route(&row.value, &self.route_field)?.context("the column of route.by.field is null")?;
        let captured_ms = if let Value::Int(ms) = field(&record.value.value, "ts_ms") { Some(*ms) } else { None };
        record.timestamp = self.timestamp_ms(&row)?.or(captured_ms).map(TimestampMs);
        record.topic = self.topics.apply(&route.into())?;
        record.partition = record.partition.filter(|_| !self.is_source);
        record.key = column(&row, &self.key_field, KEY)?;
        text_fields::remove(record);
        self.add_header(record, "id", column(&row, &self.id_field, ID)?)?;
        let mut members = self.place_additions(record, &row)?;

        let mut value = column(&row, &self.payload_field, PAYLOAD)?;
        let is_blank = matches!(&value.value, Value::String(text) if text.trim().is_empty());
        if self.empty_is_tombstone && (is_blank || value.value == Value::Null) {
            record.value = Data::default();
            return Ok(());
        }
        if let (Some(expansion), Value::String(text)) = (&self.expansion, &value.value) {
            match expansion.expand(text, &self.payload_field) {
                Ok(expanded) => value = expanded,
                Err(error) => tracing::warn!(topic = %record.topic, "an event's payload stays a string: {error:#}"),
            }
        }
        if self.additions.iter().any(|addition| addition.place == Place::Envelope) {
            members.insert(0, ("payload".into(), value));
            value = self.wrap(members, &row, route)?;
        }
        if value.schema != self.last_schema {
            self.last_schema = value.schema;
        }
        record.value = Data { schema: self.last_schema.clone(), value: value.value };
        Ok(())
    }
}

impl Addition {
    fn list(config: &Config) -> Result<Vec<Self>, ConfigError> {
        let places = [("header", Place::Header), ("envelope", Place::Envelope), ("partition", Place::Partition)];
        let parse = |item: &String| {
            let (field, place, alias) = match item.split(':').map(str::trim).collect::<Vec<_>>()[..] {
                [field, place] => (field, place, field),
                [field, place, alias] => (field, place, alias),
                _ => return None,
            };
            let (_, place) = places.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(place))?;
            Some(Self { field: field.to_owned(), place, alias: alias.into() })
        };
        let additions: Vec<_> = config.list(PLACEMENT).iter().map(parse).collect::<Option<_>>().ok_or_else(|| {
            config.invalid(PLACEMENT, "write each item column:place[:name]; a place is header, envelope or partition")
        })?;
        let mut names = std::collections::BTreeSet::from(["payload"]);
        if !additions.iter().filter(|it| it.place == Place::Envelope).all(|it| names.insert(&it.alias)) {
            return Err(config.invalid(PLACEMENT, "two fields of the envelope have the same name"));
        }
        Ok(additions)
    }
}

fn column(row: &Data, name: &str, setting: &str) -> anyhow::Result<Data> {
    let schema = row.schema.as_ref().and_then(|schema| schema.field(name));
    let schema = schema.with_context(|| format!("the row has no field {name:?}; change {setting}"))?;
    Ok(Data::new(schema, field(&row.value, name).clone()))
}

fn integer(data: &Data, setting: &str) -> anyhow::Result<Option<i32>> {
    match &data.value {
        Value::Null => Ok(None),
        Value::Int(number) => Ok(Some(i32::try_from(*number).with_context(|| format!("the column of {setting}"))?)),
        other => bail!("{setting} needs an integer, not {}", other.type_name()),
    }
}
