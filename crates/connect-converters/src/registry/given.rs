//! The types that a given schema (`use.latest.version`, `use.schema.id`) has for the parts of a record.
//!
//! The encoders take JSON, in which days and milliseconds are both numbers, and text and bytes are both strings. So
//! each value must be converted to its type in the given schema first.

use vltava_connect_api::time::{Meaning, TimeType};
use vltava_connect_api::{Schema, Type, Value};
use vltava_schema::avro::{self, Kind, Logical, TypeId};
use vltava_schema::protobuf::reflect::{self, FieldDescriptor, MessageDescriptor};
use vltava_schema::protobuf::well_known::WellKnown;
use vltava_schema::{Json, Model};

use super::{Mapping, json_in, metadata, protobuf_in};

/// What [`Target`]s need besides the schema's model.
pub(super) enum Given {
    /// The schema was derived from the records.
    None,
    Avro,
    Protobuf(MessageDescriptor),
    /// As a sink will read it.
    Json(Box<Schema>),
}

/// A type within a given schema.
#[derive(Clone)]
pub(super) enum Target<'a> {
    Unknown,
    Avro(&'a avro::Schema, TypeId),
    Protobuf(reflect::Kind),
    /// An integer of Protobuf whose field declares what it counts.
    ProtobufCount(TimeType),
    Json(&'a Schema),
}

/// What a [`Target`] holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    Unknown,
    Boolean,
    Integer,
    Float32,
    Float64,
    /// With its scale, if the encoder does not apply it.
    Decimal(Option<i32>),
    Text,
    Bytes,
    Uuid,
    Time(TimeType),
    /// `google.protobuf.Value`: any JSON, whose numbers become doubles.
    Dynamic,
    Container,
}

impl Given {
    /// `name` is that of the records' schema, which chooses among Protobuf messages.
    pub(super) fn new(model: &Model, name: Option<&str>, mapping: &Mapping) -> Self {
        match model {
            Model::Avro(_) => Self::Avro,
            Model::Protobuf(file) => {
                file.message(name).or_else(|_| file.message(None)).map_or(Self::None, Self::Protobuf)
            }
            Model::Json(json) => json_in::schema(json, mapping).map_or(Self::None, |schema| Self::Json(schema.into())),
        }
    }

    pub(super) fn root<'a>(&'a self, model: &'a Model) -> Target<'a> {
        match (self, model) {
            (Self::Avro, Model::Avro(avro)) => Target::avro(avro, avro.root()),
            (Self::Protobuf(message), _) => Target::Protobuf(reflect::Kind::Message(message.clone())),
            (Self::Json(schema), _) => Target::Json(schema),
            _ => Target::Unknown,
        }
    }
}

impl<'a> Target<'a> {
    /// Looks through a union with null.
    fn avro(avro: &'a avro::Schema, id: TypeId) -> Self {
        let only = match &avro[id].kind {
            Kind::Union(branches) if avro.is_simple_union(branches) => {
                branches.iter().copied().find(|branch| !matches!(avro[*branch].kind, Kind::Null))
            }
            _ => None,
        };
        Self::Avro(avro, only.unwrap_or(id))
    }

    fn protobuf(field: &FieldDescriptor) -> Self {
        let is_count = protobuf_slot(&field.kind()) == Slot::Integer;
        let time = is_count.then(|| TimeType::of_debezium(&protobuf_in::time_name(field)?)).flatten();
        time.map_or_else(|| Self::Protobuf(field.kind()), Self::ProtobufCount)
    }

    /// The type of a record's field, or of a map's entry.
    pub(super) fn member(&self, name: &str) -> Self {
        let member = match *self {
            Self::Unknown | Self::ProtobufCount(_) => None,
            Self::Avro(avro, id) => match &avro[id].kind {
                Kind::Record(fields) => fields.get(name).map(|field| Self::avro(avro, field.type_id)),
                Kind::Map(values) => Some(Self::avro(avro, *values)),
                _ => None,
            },
            Self::Protobuf(reflect::Kind::Message(ref entry)) if entry.is_map_entry() => {
                Some(Self::Protobuf(entry.map_entry_value_field().kind()))
            }
            Self::Protobuf(_) if self.slot() == Slot::Dynamic => Some(self.clone()),
            Self::Protobuf(_) => self.protobuf_field(name).map(|field| Self::protobuf(&field)),
            Self::Json(schema) => schema.member(name).map(|member| Self::Json(member)),
        };
        member.unwrap_or(Self::Unknown)
    }

    /// The type of an array's items.
    pub(super) fn item(&self) -> Self {
        match *self {
            Self::Avro(avro, id) => match avro[id].kind {
                Kind::Array(items) => Self::avro(avro, items),
                _ => Self::Unknown,
            },
            Self::Json(Schema { kind: Type::Array(items), .. }) => Self::Json(items),
            // A repeated field has the type of its items.
            Self::Protobuf(_) | Self::ProtobufCount(_) => self.clone(),
            Self::Json(_) | Self::Unknown => Self::Unknown,
        }
    }

    /// The types of the key and of the value, in a map that is written as an array of entries.
    pub(super) fn entry(&self) -> [Self; 2] {
        match *self {
            Self::Json(Schema { kind: Type::Map { keys, values }, .. }) => [Self::Json(keys), Self::Json(values)],
            _ => ["key", "value"].map(|name| self.item().member(name)),
        }
    }

    /// Whether a reader would take null in this field for zero or for an empty value.
    pub(super) fn drops_null(&self, name: &str) -> bool {
        self.protobuf_field(name).is_some_and(|field| !field.supports_presence())
    }

    pub(super) fn slot(&self) -> Slot {
        match *self {
            Self::Unknown => Slot::Unknown,
            Self::Avro(avro, id) => avro_slot(&avro[id]),
            Self::Protobuf(ref kind) => protobuf_slot(kind),
            Self::ProtobufCount(time) => Slot::Time(time),
            // JSON keeps every digit.
            Self::Json(schema) => match TimeType::of(Some(schema)) {
                Some(time) => Slot::Time(time),
                None if schema.is_named(Schema::DECIMAL) => Slot::Decimal(metadata::scale(schema).ok()),
                None if schema.kind == Type::Bytes => Slot::Bytes,
                None if schema.kind == Type::String && !schema.is_named(metadata::JSON_TEXT) => Slot::Text,
                None => Slot::Unknown,
            },
        }
    }

    /// For an Avro union of several types, the branches to try for a value, best first, with their labels. An array or an
    /// object gets at most one, which keeps the work linear.
    pub(super) fn branches(&self, value: &Value, schema: Option<&Schema>) -> Option<Vec<(&'a str, Self)>> {
        let Self::Avro(avro, id) = *self else { return None };
        let Kind::Union(branches) = &avro[id].kind else { return None };
        let mut ranked: Vec<_> =
            branches.iter().filter_map(|id| Some((rank(&avro[*id], value, schema)?, *id))).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        if matches!(value, Value::Array(_) | Value::Object(_) | Value::Map(_)) {
            ranked.truncate(1);
        }
        Some(ranked.into_iter().map(|(_, id)| (avro[id].label(), Self::Avro(avro, id))).collect())
    }

    /// Whether the converted value is within the range of this branch.
    pub(super) fn holds(&self, json: &Json) -> bool {
        let Self::Avro(avro, id) = *self else { return true };
        match (&avro[id].kind, json) {
            _ if matches!(self.slot(), Slot::Decimal(_)) => {
                json.to_decimal().and_then(|number| avro[id].decimal(&number)).is_ok()
            }
            (Kind::Int, Json::Number(_)) => json.to_integer::<i32>().is_ok(),
            (Kind::Long, Json::Number(_)) => json.to_integer::<i64>().is_ok(),
            (Kind::Enum { symbols, .. }, Json::String(text)) => symbols.contains(text),
            (Kind::Fixed(size), Json::String(text)) if self.slot() == Slot::Bytes => text.chars().count() == *size,
            _ => true,
        }
    }

    fn protobuf_field(&self, name: &str) -> Option<FieldDescriptor> {
        let Self::Protobuf(reflect::Kind::Message(message)) = self else { return None };
        message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))
    }
}

fn avro_slot(declared: &avro::Type) -> Slot {
    match (declared.logical, &declared.kind) {
        (Some(Logical::Decimal { .. }), _) => Slot::Decimal(None),
        (Some(Logical::Uuid), _) => Slot::Uuid,
        (Some(Logical::Date), _) => Slot::Time(TimeType::DATE),
        (Some(Logical::Time(unit)), _) => Slot::Time(Meaning::TimeOfDay.counted_in(unit.nanos())),
        (Some(Logical::Timestamp(unit)), _) => Slot::Time(Meaning::Instant.counted_in(unit.nanos())),
        (Some(Logical::LocalTimestamp(unit)), _) => Slot::Time(Meaning::Local.counted_in(unit.nanos())),
        (_, Kind::Int | Kind::Long) => {
            let name = declared.properties.get(metadata::NAME).and_then(Json::as_str);
            name.and_then(|name| TimeType::named(name).or_else(|| TimeType::of_debezium(name)))
                .map_or(Slot::Integer, Slot::Time)
        }
        (_, Kind::Boolean) => Slot::Boolean,
        (_, Kind::Float) => Slot::Float32,
        (_, Kind::Double) => Slot::Float64,
        (_, Kind::Bytes | Kind::Fixed(_)) => Slot::Bytes,
        (_, Kind::String | Kind::Enum { .. }) => Slot::Text,
        (_, Kind::Null | Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record(_)) => Slot::Container,
    }
}

fn protobuf_slot(kind: &reflect::Kind) -> Slot {
    let message = match kind {
        reflect::Kind::Message(message) => message,
        reflect::Kind::Bool => return Slot::Boolean,
        reflect::Kind::Float => return Slot::Float32,
        reflect::Kind::Double => return Slot::Float64,
        reflect::Kind::Bytes => return Slot::Bytes,
        reflect::Kind::String | reflect::Kind::Enum(_) => return Slot::Text,
        _ => return Slot::Integer,
    };
    match (WellKnown::of(message), message.full_name()) {
        (Some(WellKnown::Wrapper), _) => {
            message.get_field(1).map_or(Slot::Unknown, |field| protobuf_slot(&field.kind()))
        }
        (Some(WellKnown::Timestamp), _) => Slot::Time(Meaning::Instant.counted_in(1)),
        (_, protobuf_in::TIME) => Slot::Time(Meaning::TimeOfDay.counted_in(1)),
        (_, protobuf_in::DATE) => Slot::Time(TimeType::DATE),
        (Some(WellKnown::Decimal), _) => Slot::Decimal(None),
        // It has the fields of a timestamp, so only its own text may fill it.
        (Some(WellKnown::Duration), _) => Slot::Text,
        (Some(WellKnown::Value | WellKnown::Collection), _) => Slot::Dynamic,
        _ => Slot::Container,
    }
}

/// How well a branch suits a value. Less is better.
fn rank(branch: &avro::Type, value: &Value, schema: Option<&Schema>) -> Option<u8> {
    let own_time = TimeType::of(schema);
    let is_entries =
        matches!(schema.map(|schema| &schema.kind), Some(Type::Map { keys, .. }) if !metadata::are_names(keys));
    Some(match (value, avro_slot(branch), &branch.kind) {
        (Value::Array(_) | Value::Map(_), _, Kind::Array(_)) => 0,
        (Value::Object(_), _, Kind::Array(_)) if is_entries => 0,
        (Value::Object(_), ..) if is_entries => return None,
        (Value::Object(_), _, Kind::Record(_)) if schema.is_some_and(|schema| schema.is_named(branch.label())) => 0,
        (Value::Object(_), _, Kind::Map(_)) if schema.is_some_and(|schema| !schema.is_struct()) => 0,
        (Value::Object(values), _, Kind::Record(fields)) if values.keys().all(|name| fields.contains_key(&**name)) => 1,
        (Value::Object(_), _, Kind::Map(_)) => 2,
        (Value::Int(_), Slot::Time(time), _) if own_time.is_some() => u8::from(own_time != Some(time)),
        (Value::Boolean(_), Slot::Boolean, _)
        | (Value::Float(_), Slot::Float64, _)
        | (Value::Decimal(_), Slot::Decimal(_), _)
        | (Value::String(_), Slot::Text, _)
        | (Value::Bytes(_), Slot::Bytes, _) => 0,
        (Value::Float(_), Slot::Float32, _) | (Value::Bytes(_), Slot::Text, _) => 1,
        (Value::Int(_) | Value::Float(_) | Value::Decimal(_), Slot::Integer, _) => 2,
        (Value::Int(_) | Value::Float(_) | Value::String(_), Slot::Decimal(_), _) => 3,
        (Value::Int(_) | Value::String(_), Slot::Time(_), _) | (Value::String(_), Slot::Uuid, _) => 4,
        (Value::Int(_), Slot::Text, _) if own_time.is_some() => 5,
        (Value::Int(_) | Value::Decimal(_), Slot::Float64, _) | (Value::String(_), Slot::Bytes, _) => 6,
        (Value::Int(_) | Value::Decimal(_), Slot::Float32, _) => 7,
        _ => return None,
    })
}
