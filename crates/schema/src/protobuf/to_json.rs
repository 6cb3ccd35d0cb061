//! Shows a Protobuf message as JSON. It is Protobuf's JSON mapping with the declared field names, with default
//! values, and with 64-bit integers as numbers. A well-known message that has no short form shows its fields.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DynamicMessage, Kind, ReflectMessage as _, Value};

use super::well_known::{self, WellKnown};
use super::{UNKNOWN_FIELDS, binary};
use crate::limits::Budget;
use crate::{DataError, Json, Members};

pub fn to_json(message: &DynamicMessage) -> Result<Json, DataError> {
    Writer(Budget::default()).message(message, 0)
}

struct Writer(Budget);

impl Writer {
    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<Json, DataError> {
        if let Some(json) = self.well_known(message, depth)? {
            return Ok(json);
        }
        let descriptor = message.descriptor();
        self.0.bytes(descriptor.fields().len())?;
        let mut members = Members::new();
        for field in descriptor.fields().filter(|field| !field.supports_presence() || message.has_field(field)) {
            self.member(&mut members, field.name().to_owned(), &field.kind(), &message.get_field(&field), depth)?;
        }
        for (extension, value) in message.extensions() {
            self.member(&mut members, format!("[{}]", extension.full_name()), &extension.kind(), value, depth)?;
        }
        let mut unknown = Vec::new();
        message.unknown_fields().for_each(|field| field.encode(&mut unknown));
        if !unknown.is_empty() {
            members.insert(UNKNOWN_FIELDS.to_owned(), Json::String(BASE64_STANDARD.encode(unknown)));
        }
        Ok(Json::Object(members))
    }

    fn member(
        &mut self,
        members: &mut Members,
        name: String,
        kind: &Kind,
        value: &Value,
        depth: usize,
    ) -> Result<(), DataError> {
        self.0.bytes(name.len())?;
        let json = self.value(kind, value, depth + 1).map_err(|error| error.at(&name))?;
        members.insert(name, json);
        Ok(())
    }

    fn well_known(&mut self, message: &DynamicMessage, depth: usize) -> Result<Option<Json>, DataError> {
        let descriptor = message.descriptor();
        let Some(known) = WellKnown::of(&descriptor) else { return Ok(None) };
        let field = match known {
            WellKnown::Any => return self.any(message, depth),
            WellKnown::Decimal => {
                return Ok(well_known::decimal(message).ok().map(|number| Json::String(number.to_string())));
            }
            WellKnown::Duration => return Ok(well_known::format_duration(message).map(Json::String)),
            WellKnown::FieldMask => return Ok(well_known::format_field_mask(message).map(Json::String)),
            WellKnown::Timestamp => return Ok(well_known::format_timestamp(message).map(Json::String)),
            WellKnown::Value => message.fields().map(|(field, _)| field).find(|field| field.name() != "null_value"),
            WellKnown::Collection | WellKnown::Wrapper => descriptor.get_field(1),
        };
        field.map_or(Ok(Json::Null), |field| self.value(&field.kind(), &message.get_field(&field), depth + 1)).map(Some)
    }

    fn any(&mut self, any: &DynamicMessage, depth: usize) -> Result<Option<Json>, DataError> {
        let url = any.get_field_by_number(1);
        let bytes = any.get_field_by_number(2);
        let (Some(Value::String(url)), Some(Value::Bytes(bytes))) = (url.as_deref(), bytes.as_deref()) else {
            return Ok(None);
        };
        let Some(packed) = well_known::packed_type(&any.descriptor(), url) else { return Ok(None) };
        let inner = binary::decode_message(&packed, bytes, &mut self.0, depth + 1)?;
        let mut members = Members::from([("@type".to_owned(), url.as_str().into())]);
        match self.message(&inner, depth + 1)? {
            Json::Object(fields) if WellKnown::of(&packed).is_none() => members.extend(fields),
            value => members.extend([("value".to_owned(), value)]),
        }
        Ok(Some(Json::Object(members)))
    }

    fn value(&mut self, kind: &Kind, value: &Value, depth: usize) -> Result<Json, DataError> {
        self.0.value(depth)?;
        let json = match value {
            Value::Bool(value) => Json::Bool(*value),
            Value::I32(number) => Json::integer(*number),
            Value::I64(number) => Json::integer(*number),
            Value::U32(number) => Json::integer(*number),
            Value::U64(number) => Json::integer(*number),
            Value::F32(number) => Json::float(*number),
            Value::F64(number) => Json::float(*number),
            Value::String(text) => Json::String(text.clone()),
            Value::Bytes(bytes) => Json::String(BASE64_STANDARD.encode(bytes)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|enumeration| enumeration.get_value(*number)) {
                Some(known) => known.name().into(),
                None => Json::integer(*number),
            },
            Value::Message(message) => self.message(message, depth)?,
            Value::List(items) => {
                Json::Array(items.iter().map(|item| self.value(kind, item, depth + 1)).collect::<Result<_, _>>()?)
            }
            Value::Map(entries) => {
                let kind = kind.as_message().expect("a map has entries").map_entry_value_field().kind();
                let mut entries: Vec<_> = entries.iter().collect();
                entries.sort_unstable_by_key(|(key, _)| *key);
                let mut members = Members::new();
                for (key, value) in entries {
                    let name = match self.value(&kind, &key.clone().into(), depth)? {
                        Json::String(text) => text,
                        other => other.to_string(),
                    };
                    self.member(&mut members, name, &kind, value, depth)?;
                }
                Json::Object(members)
            }
        };
        self.0.bytes(json.as_str().map_or(0, str::len)).map(|()| json)
    }
}
