//! Reads a Protobuf message from Protobuf's JSON mapping, or from the JSON that decoding shows.

use std::collections::{HashMap, HashSet};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

use super::well_known::{self, WellKnown};
use super::{UNKNOWN_FIELDS, binary, oneof_of, type_name, write};
use crate::limits::Budget;
use crate::{DataError, Decimal, Json};

pub(crate) fn from_json(descriptor: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, DataError> {
    Reader(Budget::default()).message(descriptor, json, 0)
}

struct Reader(Budget);

impl Reader {
    fn message(
        &mut self,
        descriptor: &MessageDescriptor,
        json: &Json,
        depth: usize,
    ) -> Result<DynamicMessage, DataError> {
        self.0.value(depth)?;
        self.0.bytes(binary::MESSAGE_BYTES + descriptor.fields().len())?;
        let number = match (WellKnown::of(descriptor), json) {
            (Some(WellKnown::Any), _) if json.get("@type").is_some() => return self.any(descriptor, json, depth),
            (Some(WellKnown::Decimal), Json::String(_) | Json::Number(_)) => {
                return well_known::message(descriptor, well_known::decimal_fields(&json.to_decimal()?));
            }
            (Some(WellKnown::Duration), Json::String(text)) => {
                return well_known::message(descriptor, well_known::parse_duration(text)?);
            }
            (Some(WellKnown::FieldMask), Json::String(text)) => {
                let paths =
                    well_known::field_mask_paths(text).map(|path| self.0.value(depth).map(|()| Value::String(path)));
                return well_known::message(descriptor, [Value::List(paths.collect::<Result<_, _>>()?)]);
            }
            (Some(WellKnown::Timestamp), Json::String(text)) => {
                return well_known::message(descriptor, well_known::parse_timestamp(text)?);
            }
            (Some(WellKnown::Value), Json::Null) => return well_known::message(descriptor, [Value::EnumNumber(0)]),
            (Some(WellKnown::Value), Json::Number(_)) => 2,
            (Some(WellKnown::Value), Json::String(_)) => 3,
            (Some(WellKnown::Value), Json::Bool(_)) => 4,
            (Some(WellKnown::Value), Json::Object(_)) => 5,
            (Some(WellKnown::Value), Json::Array(_)) => 6,
            (Some(WellKnown::Collection | WellKnown::Wrapper), _) => 1,
            (_, Json::Object(members)) => return self.fields(descriptor, members.iter().collect(), depth),
            _ => return Err(DataError::expected(descriptor.full_name(), json)),
        };
        let field = descriptor.get_field(number).expect("a built-in type has its fields");
        let mut message = DynamicMessage::new(descriptor.clone());
        message.set_field(&field, self.field(&field, json, depth)?);
        Ok(message)
    }

    fn any(&mut self, any: &MessageDescriptor, json: &Json, depth: usize) -> Result<DynamicMessage, DataError> {
        let url = json.get("@type").and_then(Json::as_str).unwrap_or_default();
        let unknown = || DataError::new("the schema and its imports have no such message").at("@type");
        let packed = well_known::packed_type(any, url).ok_or_else(unknown)?;
        let members: Vec<_> = json.as_object().into_iter().flatten().filter(|(name, _)| *name != "@type").collect();
        let inner = match &*members {
            [(name, value)] if *name == "value" && WellKnown::of(&packed).is_some() => {
                self.message(&packed, value, depth + 1)?
            }
            _ => self.fields(&packed, members, depth + 1)?,
        };
        well_known::message(any, [Value::String(url.to_owned()), Value::Bytes(write::to_bytes(&inner).into())])
    }

    fn fields(
        &mut self,
        descriptor: &MessageDescriptor,
        members: Vec<(&String, &Json)>,
        depth: usize,
    ) -> Result<DynamicMessage, DataError> {
        let mut message = match members.iter().find(|(name, _)| *name == UNKNOWN_FIELDS) {
            Some((_, unknown)) => binary::decode_message(descriptor, &bytes(unknown)?, &mut self.0, depth)?,
            None => DynamicMessage::new(descriptor.clone()),
        };
        let mut assigned = HashSet::new();
        for (name, json) in members.into_iter().filter(|(name, _)| *name != UNKNOWN_FIELDS) {
            let locate = |error: DataError| error.at(name);
            let Some(field) = descriptor.get_field_by_name(name).or_else(|| descriptor.get_field_by_json_name(name))
            else {
                let extension = descriptor.get_extension_by_json_name(name).filter(|extension| !extension.is_map());
                let extension =
                    extension.ok_or_else(|| locate(DataError::structural("the schema has no such field")))?;
                message.set_extension(
                    &extension,
                    self.values(&extension.kind(), extension.is_list(), json, depth).map_err(locate)?,
                );
                continue;
            };
            if *json == Json::Null && (field.is_list() || !holds_null(&field.kind())) {
                continue;
            }
            let slot =
                oneof_of(&field).map_or_else(|| field.name().to_owned(), |oneof| format!("the oneof {}", oneof.name()));
            if let Some(slot) = assigned.replace(slot) {
                return Err(locate(DataError::new(format!("{slot} already has a value"))));
            }
            message.set_field(&field, self.field(&field, json, depth).map_err(locate)?);
        }
        match descriptor
            .fields()
            .find(|field| field.cardinality() == Cardinality::Required && !message.has_field(field))
        {
            Some(missing) => Err(DataError::new("it is required and missing").at(missing.name())),
            None => Ok(message),
        }
    }

    fn field(&mut self, field: &FieldDescriptor, json: &Json, depth: usize) -> Result<Value, DataError> {
        let kind = field.kind();
        let Some(entry) = kind.as_message().filter(|_| field.is_map()) else {
            return self.values(&kind, field.is_list(), json, depth);
        };
        let keys = entry.map_entry_key_field().kind();
        let values = entry.map_entry_value_field().kind();
        let mut entries = HashMap::new();
        for (name, member) in json.as_object().ok_or_else(|| DataError::expected("an object", json))? {
            let key = name.parse().ok().filter(|_| keys == Kind::Bool).map_or_else(|| name.as_str().into(), Json::Bool);
            let key = scalar(&keys, &key).map_err(|error| error.at(name))?.into_map_key().expect("keys are scalars");
            if entries
                .insert(key, self.values(&values, false, member, depth + 1).map_err(|error| error.at(name))?)
                .is_some()
            {
                return Err(DataError::new("the map has this key twice").at(name));
            }
        }
        Ok(Value::Map(entries))
    }

    fn values(&mut self, kind: &Kind, is_list: bool, json: &Json, depth: usize) -> Result<Value, DataError> {
        match kind {
            _ if is_list => {
                let mut values = Vec::new();
                for item in json.as_array().ok_or_else(|| DataError::expected("an array", json))? {
                    values.push(self.values(kind, false, item, depth + 1).map_err(|error| error.at(values.len()))?);
                }
                Ok(Value::List(values))
            }
            Kind::Message(descriptor) => self.message(descriptor, json, depth + 1).map(Value::Message),
            _ => scalar(kind, json),
        }
    }
}

/// Whether `null` is a value of this type. Otherwise it leaves a field unset.
fn holds_null(kind: &Kind) -> bool {
    kind.as_message().and_then(WellKnown::of) == Some(WellKnown::Value)
        || kind.as_enum().is_some_and(|enumeration| enumeration.full_name() == "google.protobuf.NullValue")
}

fn scalar(kind: &Kind, json: &Json) -> Result<Value, DataError> {
    Ok(match (kind, json) {
        (Kind::Bool, Json::Bool(value)) => Value::Bool(*value),
        (Kind::String, Json::String(text)) => Value::String(text.clone()),
        (Kind::Bytes, _) => Value::Bytes(bytes(json)?.into()),
        (Kind::Enum(_), Json::Null) if holds_null(kind) => Value::EnumNumber(0),
        (Kind::Enum(enumeration), Json::String(name)) => {
            let unknown = || DataError::new(format!("not a value of the enum {}", enumeration.full_name()));
            Value::EnumNumber(enumeration.get_value_by_name(name).ok_or_else(unknown)?.number())
        }
        (Kind::Bool | Kind::String | Kind::Message(_), _) => return Err(DataError::expected(type_name(kind), json)),
        (_, Json::String(text)) if text.parse::<Decimal>().is_ok() => scalar(kind, &Json::Number(text.clone()))?,
        (Kind::Enum(_), _) => Value::EnumNumber(json.to_integer()?),
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, _) => Value::I32(json.to_integer()?),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, _) => Value::I64(json.to_integer()?),
        (Kind::Uint32 | Kind::Fixed32, _) => Value::U32(json.to_integer()?),
        (Kind::Uint64 | Kind::Fixed64, _) => Value::U64(json.to_integer()?),
        (Kind::Float, _) => Value::F32(json.to_float()?),
        (Kind::Double, _) => Value::F64(json.to_float()?),
    })
}

fn bytes(json: &Json) -> Result<Vec<u8>, DataError> {
    let text = json.as_str().ok_or_else(|| DataError::expected("a string in base64", json))?.trim_end_matches('=');
    let decoded = BASE64_STANDARD_NO_PAD.decode(text).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text));
    decoded.map_err(|_| DataError::new("expected base64"))
}
