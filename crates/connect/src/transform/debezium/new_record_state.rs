//! The transform that replaces an envelope by its row.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::{
    Config, ConfigError, Data, Field, Kind, Record, Schema, SchemaCache, Setting, Type, Value, change_event,
};
use vltava_connect_converters::{Converter, header};
use vltava_protocol::batch::RecordHeader;

use super::{field, is_envelope, route, take_field};
use crate::transform::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use crate::transform::routing::Routing;
use crate::transform::structs::{fields, member, with_fields};

const MODE: &str = "delete.tombstone.handling.mode";
const OLD_DELETE_MODE: &str = "delete.handling.mode";
const OLD_DROP_TOMBSTONES: &str = "drop.tombstones";

const DELETED_FIELD: &str = "__deleted";

pub(crate) struct ExtractNewRecordState {
    target: Target,
    deletes: Deletes,
    keeps_tombstones: bool,
    route_field: Option<String>,
    added_fields: Vec<Reference>,
    /// Absent if no header is added.
    added_headers: Option<(Vec<Reference>, Converter)>,
    dropped_fields: Option<DroppedFields>,
    /// By the envelope's schema.
    schemas: SchemaCache<Arc<Schema>>,
    has_reported_truncation: bool,
}

/// What a delete becomes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletes {
    Nothing,
    /// A null value that keeps the row's schema.
    Null,
    Tombstone,
    /// The old row, with [`DELETED_FIELD`].
    Row,
}

/// A field of the envelope to add to the row or to the headers.
struct Reference {
    /// The struct that holds it, unless the envelope does.
    parent: Option<String>,
    field: String,
    new_name: Arc<str>,
}

/// The fields that a header of each record lists.
struct DroppedFields {
    header: String,
    includes_key: bool,
    only_optional: bool,
}

impl ExtractNewRecordState {
    pub(crate) const SETTINGS: &[Setting] = &[
        Setting::optional(
            MODE,
            Kind::String,
            "tombstone (the default), delete-to-tombstone, rewrite, rewrite-with-tombstone or drop.",
        ),
        Setting::optional(OLD_DELETE_MODE, Kind::String, "The older setting for deletes: drop, none or rewrite."),
        Setting::optional(OLD_DROP_TOMBSTONES, Kind::Boolean, "The older setting for tombstones."),
        Setting::optional("route.by.field", Kind::String, "The field of the row that names the topic."),
        Setting::optional("add.fields", Kind::List, "Fields of the envelope to add, such as op or source.lsn:lsn."),
        Setting::optional("add.fields.prefix", Kind::String, "Starts the added fields' names. By default, __."),
        Setting::optional("add.headers", Kind::List, "Fields of the envelope to add as headers."),
        Setting::optional("add.headers.prefix", Kind::String, "Starts the added headers' names. By default, __."),
        Setting::optional("drop.fields.header.name", Kind::String, "The header that lists fields to drop."),
        Setting::with_default("drop.fields.from.key", Kind::Boolean, "false", "Whether the key loses them too."),
        Setting::with_default(
            "drop.fields.keep.schema.compatible",
            Kind::Boolean,
            "true",
            "Whether only optional fields are dropped.",
        ),
        REPLACE_NULL,
        Setting::unsupported("operation.header", "false", "set add.headers=op"),
        Setting::unsupported("add.source.fields", "", "use add.fields"),
    ];

    pub(crate) fn build(arguments: &Arguments<'_>) -> Built {
        let config = &arguments.config;
        let (deletes, keeps_tombstones) = modes(config)?;
        let headers = Reference::list(config, "add.headers")?;
        let includes_key = config.flag("drop.fields.from.key")?;
        let only_optional = config.flag("drop.fields.keep.schema.compatible")?;
        let dropped = |header: &str| DroppedFields { header: header.to_owned(), includes_key, only_optional };
        Ok(Box::new(Self {
            target: arguments.target,
            deletes,
            keeps_tombstones,
            route_field: config.get("route.by.field").map(str::to_owned),
            added_fields: Reference::list(config, "add.fields")?,
            added_headers: if headers.is_empty() { None } else { Some((headers, arguments.header_converter()?)) },
            dropped_fields: config.get("drop.fields.header.name").map(dropped),
            schemas: SchemaCache::default(),
            has_reported_truncation: false,
        }))
    }

    fn add_headers(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let Some((references, converter)) = &mut self.added_headers else { return Ok(()) };
        for reference in references {
            let data = match (&record.value.value, &record.value.schema) {
                (Value::Null, _) if reference.field == "op" => {
                    Data::new(&Schema::new(Type::String).into(), Value::String("d".to_owned()))
                }
                (Value::Null, _) | (_, None) => continue,
                (envelope, Some(schema)) => match reference.schema(schema)? {
                    Some(schema) => Data::new(&schema, reference.value(envelope).clone()),
                    None => continue,
                },
            };
            let key = reference.new_name.to_string().into();
            record.headers.push(RecordHeader { key, value: converter.encode(data)? });
        }
        Ok(())
    }

    /// Replaces the envelope by the row in its field `state`, with the added fields.
    fn unwrap(&mut self, record: &mut Record, state: &str, schema: &Arc<Schema>) -> anyhow::Result<()> {
        let marks_deletes = self.deletes == Deletes::Row;
        let new_schema = self.schemas.get(schema, || row_schema(schema, marks_deletes, &self.added_fields))?;
        let mut row = take_field(&mut record.value.value, state);
        let values = fields(&mut row, None)?;
        if marks_deletes {
            values.insert(DELETED_FIELD.into(), Value::String((state == "before").to_string()));
        }
        for reference in self.added_fields.iter().filter(|reference| new_schema.field(&reference.new_name).is_some()) {
            values.insert(Arc::clone(&reference.new_name), reference.value(&record.value.value).clone());
        }
        record.value = Data::new(new_schema, row);
        if marks_deletes {
            self.target.with_defaults(record);
        }
        Ok(())
    }
}

impl Transform for ExtractNewRecordState {
    fn routing(&self) -> Routing<'_> {
        if self.route_field.is_some() { Routing::ByContent } else { Routing::Unchanged }
    }

    fn keeps(&mut self, record: &Record) -> anyhow::Result<bool> {
        let value = &record.value.value;
        if *value == Value::Null {
            return Ok(self.keeps_tombstones);
        }
        if !is_envelope(&record.value) || *field(value, "after") != Value::Null {
            return Ok(true);
        }
        if *field(value, "before") != Value::Null {
            return Ok(self.deletes != Deletes::Nothing);
        }
        if !std::mem::replace(&mut self.has_reported_truncation, true) {
            tracing::warn!(topic = %record.topic, "ExtractNewRecordState drops truncations, which have no row");
        }
        Ok(false)
    }

    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        if record.value.value == Value::Null {
            return self.add_headers(record);
        }
        let Some(schema) = record.value.schema.clone().filter(|schema| change_event::is_envelope(schema)) else {
            return Ok(());
        };
        self.add_headers(record)?;
        let state = if *field(&record.value.value, "after") == Value::Null { "before" } else { "after" };
        if let Some(name) = &self.route_field
            && let Some(topic) = route(field(&record.value.value, state), name)?
            && !topic.trim().is_empty()
        {
            record.topic = topic.into();
        }
        match (state, self.deletes) {
            ("before", Deletes::Null) => record.value = Data::new(&member(&schema, "after")?, Value::Null),
            ("before", Deletes::Tombstone) => record.value = Data::default(),
            _ => self.unwrap(record, state, &schema)?,
        }
        self.dropped_fields.as_ref().map_or(Ok(()), |dropped| dropped.apply(record))
    }
}

/// What a delete becomes, and whether the tombstone after it is kept.
fn modes(config: &Config) -> Result<(Deletes, bool), ConfigError> {
    let is_set = |name: &str| config.get(name).is_some();
    if is_set(MODE) {
        for old in [OLD_DELETE_MODE, OLD_DROP_TOMBSTONES].into_iter().filter(|old| is_set(old)) {
            config.warn(old, format!("{MODE} replaces it"));
        }
        let modes = [
            ("tombstone", (Deletes::Null, false)),
            ("delete-to-tombstone", (Deletes::Tombstone, false)),
            ("rewrite", (Deletes::Row, false)),
            ("rewrite-with-tombstone", (Deletes::Row, true)),
            ("drop", (Deletes::Nothing, false)),
        ];
        return config.choice(MODE, &modes);
    }
    let keeps_tombstones = is_set(OLD_DROP_TOMBSTONES) && !config.flag(OLD_DROP_TOMBSTONES)?;
    let old_modes = [("drop", Deletes::Nothing), ("none", Deletes::Null), ("rewrite", Deletes::Row)];
    let deletes = match (is_set(OLD_DELETE_MODE), is_set(OLD_DROP_TOMBSTONES)) {
        (true, _) => config.choice(OLD_DELETE_MODE, &old_modes)?,
        (false, true) => {
            if !keeps_tombstones {
                let statement =
                    format!("drops every delete, as it did in Debezium 2. Set {MODE}=tombstone to keep them");
                config.note(OLD_DROP_TOMBSTONES, statement);
            }
            Deletes::Nothing
        }
        (false, false) => Deletes::Null,
    };
    Ok((deletes, keeps_tombstones))
}

fn row_schema(envelope: &Schema, marks_deletes: bool, added: &[Reference]) -> anyhow::Result<Arc<Schema>> {
    let row = member(envelope, "after")?;
    let mut fields = row.fields().to_vec();
    let mut add = |name: Arc<str>, schema| {
        ensure!(fields.iter().all(|field| field.name != name), "two fields are named {name:?}");
        fields.push(Field { name, schema });
        Ok(())
    };
    if marks_deletes {
        add(DELETED_FIELD.into(), Schema::new(Type::String).with_optional(true).into())?;
    }
    for reference in added {
        if let Some(schema) = reference.schema(envelope)? {
            add(Arc::clone(&reference.new_name), schema)?;
        }
    }
    Ok(with_fields(&row, fields).into())
}

impl Reference {
    /// Reads items of the form `[struct.]field[:name]`.
    fn list(config: &Config, setting: &str) -> Result<Vec<Self>, ConfigError> {
        let prefix = config.get_or_empty(&format!("{setting}.prefix")).unwrap_or("__");
        let parse = |item: String| {
            let (path, alias) = item.split_once(':').map_or((&*item, None), |(path, alias)| (path, Some(alias)));
            let (parent, field) = match path.split_once('.') {
                Some((parent, field)) => (Some(parent), field),
                None if ["op", "ts_ms", "ts_us", "ts_ns"].contains(&path) => (None, path),
                None if ["id", "total_order", "data_collection_order"].contains(&path) => (Some("transaction"), path),
                None => (Some("source"), path),
            };
            if field.is_empty() || field.contains('.') || alias.is_some_and(|it| it.is_empty() || it.contains(':')) {
                return Err(config.invalid(setting, "write each item as field or struct.field, with an optional :name"));
            }
            let new_name = format!("{prefix}{}", alias.map_or_else(|| path.replace('.', "_"), str::to_owned)).into();
            Ok(Self { parent: parent.map(str::to_owned), field: field.to_owned(), new_name })
        };
        config.list(setting).into_iter().map(parse).collect()
    }

    /// A field that its struct lacks may be in the envelope itself. If that lacks it too, nothing is added.
    fn schema(&self, envelope: &Schema) -> anyhow::Result<Option<Arc<Schema>>> {
        let parent = self.parent.as_ref().map(|parent| member(envelope, parent)).transpose()?;
        let found = parent.as_ref().and_then(|parent| parent.field(&self.field)).or(envelope.field(&self.field));
        Ok(found.map(|schema| Schema::clone(schema).with_optional(true).with_default(None).into()))
    }

    fn value<'a>(&self, envelope: &'a Value) -> &'a Value {
        match self.parent.as_ref().map_or(envelope, |parent| field(envelope, parent)) {
            Value::Object(parent) => parent.get(self.field.as_str()).unwrap_or_else(|| field(envelope, &self.field)),
            _ => &Value::Null,
        }
    }
}

impl DroppedFields {
    fn apply(&self, record: &mut Record) -> anyhow::Result<()> {
        let problem = || format!("the header {:?} is not a list of names", self.header);
        let names = match header::read(record, &self.header).with_context(problem)? {
            Value::Null => return Ok(()),
            Value::Array(names) => names,
            _ => bail!(problem()),
        };
        let is_dropped = |field: &Field| {
            let is_listed = names.iter().any(|name| matches!(name, Value::String(name) if **name == *field.name));
            is_listed && (field.schema.optional || !self.only_optional)
        };
        for data in std::iter::once(&mut record.value).chain(self.includes_key.then_some(&mut record.key)) {
            if let (Value::Object(values), Some(schema)) = (&mut data.value, &mut data.schema)
                && schema.fields().iter().any(is_dropped)
            {
                let kept = schema.fields().iter().filter(|field| !is_dropped(field)).cloned().collect();
                *schema = with_fields(schema, kept).into();
                values.retain(|name, _| schema.field(name).is_some());
            }
        }
        Ok(())
    }
}
