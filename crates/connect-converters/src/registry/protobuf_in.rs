//! Protobuf messages and their types as Connect's values and schemas.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::time::DEBEZIUM_PACKAGE;
use vltava_connect_api::{Field, Fields, Schema, Type, Value};
use vltava_schema::limits::Budget;
use vltava_schema::protobuf::reflect::{
    self, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _,
};
use vltava_schema::protobuf::well_known::{self, WellKnown};
use vltava_schema::protobuf::{oneof_of, parameter, to_json};

use super::Mapping;
use super::metadata::{self, Expansion};
use crate::json::holds;

/// Starts the name of the struct for a oneof.
const UNION: &str = "io.confluent.connect.protobuf.Union.";
pub(super) const DATE: &str = "google.type.Date";
pub(super) const TIME: &str = "google.type.TimeOfDay";

pub(super) fn schema(message: &MessageDescriptor, mapping: &Mapping) -> anyhow::Result<Schema> {
    SchemaReader { mapping, expansion: Expansion::default(), enclosing: Vec::new() }
        .element(&Kind::Message(message.clone()), None)
}

pub(super) fn value(message: &DynamicMessage, schema: &Schema, mapping: &Mapping) -> anyhow::Result<Value> {
    ValueReader { mapping, budget: Budget::default() }.message(message, schema, "")
}

struct SchemaReader<'a> {
    mapping: &'a Mapping,
    expansion: Expansion,
    enclosing: Vec<MessageDescriptor>,
}

impl SchemaReader<'_> {
    /// `field` is the one whose options describe the value.
    fn element(&mut self, kind: &Kind, field: Option<&FieldDescriptor>) -> anyhow::Result<Schema> {
        self.expansion.enter()?;
        let schema = match kind {
            Kind::Message(message) => self.message(message, field)?,
            Kind::Bool => Schema::new(Type::Boolean),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Schema::new(metadata::integer(
                field.and_then(|field| parameter(field, metadata::TYPE)).as_deref(),
                Type::Int32,
            )),
            Kind::Uint32 | Kind::Fixed32 | Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Schema::new(Type::Int64),
            // Half of their range does not fit an int64.
            Kind::Uint64 | Kind::Fixed64 => Schema::decimal(0),
            Kind::Float => Schema::new(Type::Float32),
            Kind::Double => Schema::new(Type::Float64),
            Kind::Bytes => Schema::new(Type::Bytes),
            Kind::Enum(_) if self.mapping.numeric_enums => Schema::new(Type::Int32),
            Kind::String | Kind::Enum(_) => Schema::new(Type::String),
        };
        self.expansion.leave(match field.and_then(time_name).filter(|_| !schema.is_logical()) {
            Some(name) => schema.with_name(name),
            None => schema,
        })
    }

    fn message(&mut self, message: &MessageDescriptor, field: Option<&FieldDescriptor>) -> anyhow::Result<Schema> {
        if let Some(inner) = wrapped(message) {
            return self.element(&inner.kind(), field);
        }
        let text = Schema::new(Type::String);
        Ok(match (WellKnown::of(message), message.full_name()) {
            (Some(WellKnown::Timestamp), _) | (_, TIME) if self.mapping.textual_times => text,
            (Some(WellKnown::Timestamp), _) => Schema::logical(Type::Int64, Schema::TIMESTAMP),
            (_, TIME) => Schema::logical(Type::Int32, Schema::TIME),
            (_, DATE) => Schema::logical(Type::Int32, Schema::DATE),
            // Connect's decimals need a fixed scale.
            (Some(WellKnown::Decimal), _) => {
                field.and_then(|field| parameter(field, "scale")?.parse().ok()).map_or(text, Schema::decimal)
            }
            (Some(WellKnown::Value | WellKnown::Collection), _) => text,
            _ if self.enclosing.contains(message) => metadata::json_text(),
            (_, full_name) => {
                let name = if self.mapping.full_names { full_name } else { message.name() };
                let name =
                    change_event_name(message).or_else(|| debezium_name(message)).unwrap_or_else(|| name.to_owned());
                self.enclosing.push(message.clone());
                let fields = self.fields(message)?;
                self.enclosing.pop();
                Schema::new(Type::Struct(fields)).with_name(name)
            }
        })
    }

    fn fields(&mut self, message: &MessageDescriptor) -> anyhow::Result<Vec<Field>> {
        let flattens = self.mapping.flattens_unions;
        let is_grouped = |field: &FieldDescriptor| !flattens && oneof_of(field).is_some();
        let plain = message.fields().filter(|field| !is_grouped(field));
        let mut fields = plain.map(|field| self.field(&field)).collect::<Result<Vec<_>, _>>()?;
        for (index, oneof) in
            message.oneofs().filter(|oneof| oneof.fields().any(|field| is_grouped(&field))).enumerate()
        {
            let name = format!("{}_{index}", oneof.name());
            ensure!(
                message.get_field_by_name(&name).is_none(),
                "{name} names a field and a oneof; set flatten.unions=true"
            );
            let members = Type::Struct(oneof.fields().map(|field| self.field(&field)).collect::<Result<_, _>>()?);
            let schema = Schema::new(members).with_name(format!("{UNION}{}", oneof.name())).with_optional(true);
            fields.push(Field { name: name.into(), schema: schema.into() });
        }
        Ok(fields)
    }

    /// Every field is optional, as in Confluent's converter, so that a sink can add its column to a table.
    fn field(&mut self, field: &FieldDescriptor) -> anyhow::Result<Field> {
        let schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => Schema::new(Type::Map {
                keys: self.element(&entry.map_entry_key_field().kind(), None)?.into(),
                values: self.element(&entry.map_entry_value_field().kind(), Some(field))?.into(),
            }),
            kind if field.is_list() => Schema::new(Type::Array(self.element(&kind, Some(field))?.into())),
            kind => self.element(&kind, Some(field))?,
        };
        Ok(Field { name: field.name().into(), schema: schema.with_optional(true).into() })
    }
}

struct ValueReader<'a> {
    mapping: &'a Mapping,
    budget: Budget,
}

impl ValueReader<'_> {
    fn message(&mut self, message: &DynamicMessage, schema: &Schema, field: &str) -> anyhow::Result<Value> {
        let descriptor = message.descriptor();
        if let Some(inner) = wrapped(&descriptor) {
            return self.value(&inner, &message.get_field(&inner), schema);
        }
        if schema.is_struct() {
            if message.unknown_fields().next().is_some() || message.extensions().next().is_some() {
                self.mapping
                    .check_loss(descriptor.full_name(), "has extensions or undeclared fields, which are left out")?;
            }
            return Ok(Value::Object(self.fields(message, schema.fields())?.into()));
        }
        let part = |number| {
            let value = message.get_field_by_number(number);
            value.and_then(|value| value.as_i64().or(value.as_i32().map(i64::from))).context("not a valid date or time")
        };
        let millis = |seconds: i64, nanos: i64| {
            if nanos % 1_000_000 != 0 {
                self.mapping.check_loss(field, "loses its microseconds without vltava.timestamps.as.strings=true")?;
            }
            let millis = seconds.checked_mul(1000).and_then(|millis| millis.checked_add(nanos / 1_000_000));
            millis.filter(|millis| holds(&schema.kind, *millis)).map(Value::Int).context("the time is out of range")
        };
        Ok(match schema.name.as_deref() {
            Some(Schema::DECIMAL) => {
                Value::Decimal(well_known::decimal(message)?.with_scale(metadata::scale(schema)?)?.to_string())
            }
            Some(Schema::TIMESTAMP) => millis(part(1)?, part(2)?)?,
            Some(Schema::TIME) => millis(
                [part(1)?, part(2)?, part(3)?]
                    .into_iter()
                    .fold(0, |sum: i64, next| sum.saturating_mul(60).saturating_add(next)),
                part(4)?,
            )?,
            Some(Schema::DATE) => {
                let date = jiff::civil::Date::new(part(1)?.try_into()?, part(2)?.try_into()?, part(3)?.try_into()?);
                let date = date.ok().filter(|date| date.year() > 0).context("not a complete date")?;
                Value::Int(date.duration_since(jiff::civil::date(1970, 1, 1)).as_hours() / 24)
            }
            _ if descriptor.full_name() == TIME => {
                Value::String(format!("{:02}:{:02}:{:02}.{:09}", part(1)?, part(2)?, part(3)?, part(4)?))
            }
            _ => Value::String(match to_json(message)? {
                vltava_schema::Json::String(text) if WellKnown::of(&descriptor) != Some(WellKnown::Value) => text,
                json => json.to_string(),
            }),
        })
    }

    fn fields(&mut self, message: &DynamicMessage, fields: &[Field]) -> anyhow::Result<Fields> {
        let descriptor = message.descriptor();
        let mut values = Fields::with_capacity(fields.len());
        for Field { name, schema } in fields {
            self.budget.value(0)?;
            let has_default = |field: &FieldDescriptor| {
                field.field_descriptor_proto().default_value.is_some() && oneof_of(field).is_none()
            };
            let value = match descriptor.get_field_by_name(name) {
                Some(field) if field.supports_presence() && !message.has_field(&field) && !has_default(&field) => {
                    Value::Null
                }
                Some(field) => {
                    self.value(&field, &message.get_field(&field), schema).with_context(|| format!("field {name:?}"))?
                }
                // A oneof.
                None => match self.fields(message, schema.fields())? {
                    members if members.values().all(|member| matches!(member, Value::Null)) => Value::Null,
                    members => Value::Object(members.into()),
                },
            };
            values.insert(Arc::clone(name), value);
        }
        Ok(values)
    }

    fn value(&mut self, field: &FieldDescriptor, value: &reflect::Value, schema: &Schema) -> anyhow::Result<Value> {
        use reflect::Value as Protobuf;
        let converted = match (value, &schema.kind) {
            (Protobuf::Bool(value), _) => Value::Boolean(*value),
            (Protobuf::EnumNumber(number), Type::String) => {
                let known = field.kind().as_enum().and_then(|enumeration| enumeration.get_value(*number));
                Value::String(known.map_or_else(|| number.to_string(), |value| value.name().to_owned()))
            }
            (Protobuf::I32(number) | Protobuf::EnumNumber(number), kind) if holds(kind, (*number).into()) => {
                Value::Int((*number).into())
            }
            (Protobuf::U32(number), _) => Value::Int((*number).into()),
            (Protobuf::I64(number), _) => Value::Int(*number),
            (Protobuf::U64(number), _) => Value::Decimal(number.to_string()),
            (Protobuf::F32(number), _) => Value::Float((*number).into()),
            (Protobuf::F64(number), _) => Value::Float(*number),
            (Protobuf::String(text), _) => Value::String(text.clone()),
            (Protobuf::Bytes(bytes), _) => Value::Bytes(bytes.clone()),
            (Protobuf::Message(message), _) => self.message(message, schema, field.name())?,
            (Protobuf::List(items), Type::Array(schema)) => {
                Value::Array(items.iter().map(|item| self.value(field, item, schema)).collect::<Result<_, _>>()?)
            }
            (Protobuf::Map(entries), Type::Map { keys, values }) => {
                let inner = field.kind().as_message().context("expected map entries")?.map_entry_value_field();
                let mut entries: Vec<_> = entries.iter().collect();
                entries.sort_unstable_by_key(|(key, _)| *key);
                let entries = entries.into_iter().map(|(key, value)| {
                    Ok((self.value(field, &key.clone().into(), keys)?, self.value(&inner, value, values)?))
                });
                metadata::map(entries.collect::<anyhow::Result<_>>()?, keys)?
            }
            _ => bail!("the value is outside the range of its connect.type"),
        };
        if let Value::String(text) | Value::Decimal(text) = &converted {
            self.budget.bytes(text.len())?;
        }
        Ok(converted)
    }
}

/// The name that change capture gave to an envelope or a row. Transforms and sinks recognize both by their full names.
fn change_event_name(message: &MessageDescriptor) -> Option<String> {
    let is_envelope = |message: &MessageDescriptor| {
        let has_field = |name| message.get_field_by_name(name).is_some();
        message.name() == "Envelope" && ["before", "after", "source", "op"].into_iter().all(has_field)
    };
    let is_row_of = |envelope: &MessageDescriptor| {
        let holds_message = |field: FieldDescriptor| field.kind().as_message() == Some(message);
        ["before", "after"].into_iter().filter_map(|name| envelope.get_field_by_name(name)).any(holds_message)
    };
    let package = message.package_name();
    match message.parent_message() {
        Some(parent) => (is_envelope(&parent) && is_row_of(&parent)).then(|| format!("{package}.Value")),
        None => (is_envelope(message) || message.name() == "Value").then(|| message.full_name().to_owned()),
    }
}

/// The full name of one of Debezium's structs, of which its message keeps only the last part.
fn debezium_name(message: &MessageDescriptor) -> Option<String> {
    const STRUCTS: [(&str, &str, &[&str]); 6] = [
        ("", "VariableScaleDecimal", &["scale", "value"]),
        ("geometry.", "Point", &["x", "y", "wkb", "srid"]),
        ("geometry.", "Line", &["a", "b", "c"]),
        ("geometry.", "Circle", &["center", "radius"]),
        ("geometry.", "Geometry", &["wkb", "srid", "extensions"]),
        ("geometry.", "Geography", &["wkb", "srid"]),
    ];
    // A name that repeats in its scope ends with underscores.
    let (package, name, fields) = STRUCTS.into_iter().find(|it| it.1 == message.name().trim_end_matches('_'))?;
    let has_fields =
        message.fields().len() == fields.len() && fields.iter().all(|name| message.get_field_by_name(name).is_some());
    let is_in_row = std::iter::successors(message.parent_message(), MessageDescriptor::parent_message)
        .any(|outer| change_event_name(&outer).is_some());
    (has_fields && is_in_row).then(|| format!("io.debezium.data.{package}{name}"))
}

/// The only field of one of Google's wrappers. A schema for plain keys or values declares the wrapper itself.
fn wrapped(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let is_wrapper = message.package_name() == "google.protobuf" && message.fields().len() == 1;
    is_wrapper
        .then(|| message.get_field_by_name("value"))?
        .filter(|field| !field.is_list() && field.kind().as_message().is_none())
}

/// The name of the Debezium type that a field holds, if that is a date or a time.
pub(super) fn time_name(field: &FieldDescriptor) -> Option<String> {
    parameter(field, metadata::NAME).filter(|name| name.starts_with(DEBEZIUM_PACKAGE))
}
