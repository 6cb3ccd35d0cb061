//! The text of headers, as Kafka's `SimpleHeaderConverter` writes it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use vltava_connect_api::time::{Meaning, Temporal, TimeType};
use vltava_connect_api::{Record, Schema, Text, Type, Value};

use crate::json;

/// A list or a struct in a header, as `SimpleHeaderConverter` or `JsonConverter` has written it.
pub fn read(record: &Record, name: &str) -> anyhow::Result<Value> {
    let header = record.headers.iter().find(|header| header.key == name.as_bytes());
    let Some(bytes) = header.and_then(|header| header.value.as_ref()) else { return Ok(Value::Null) };
    Ok(match json::from_text(str::from_utf8(bytes)?, None)? {
        Value::Object(mut fields) if fields.keys().map(|name| &**name).eq(["schema", "payload"]) => {
            fields.swap_remove("payload").unwrap_or_default()
        }
        value => value,
    })
}

/// Bytes are in base64, dates in ISO 8601, and collections resemble JSON.
pub fn text(value: &Value, schema: Option<&Schema>) -> anyhow::Result<String> {
    let (keys, values) = match schema.map(|schema| &schema.kind) {
        Some(Type::Array(items)) => (None, Some(&**items)),
        Some(Type::Map { keys, values }) => (Some(&**keys), Some(&**values)),
        _ => (None, None),
    };
    Ok(match (value, Temporal::of(schema)) {
        (Value::Int(number), Some(temporal)) => {
            temporal.text(*number, TimeType::of(schema).is_some_and(|time| time.meaning == Meaning::Local))?
        }
        (Value::Bytes(bytes), _) => BASE64_STANDARD.encode(bytes),
        (Value::Array(items), _) => format!("[{}]", join(items.iter().map(|item| embedded(item, values)))?),
        (Value::Object(fields), _) => {
            let members = fields.iter().map(|(name, value)| {
                let schema = schema.and_then(|schema| schema.member(name)).map(|schema| &**schema);
                Ok(format!("{}:{}", quoted(name), embedded(value.or_default_of(schema), schema)?))
            });
            format!("{{{}}}", join(members)?)
        }
        (Value::Map(entries), _) => {
            let entries =
                entries.iter().map(|(key, value)| Ok(format!("{}:{}", embedded(key, keys)?, embedded(value, values)?)));
            format!("{{{}}}", join(entries)?)
        }
        _ => Text(value, schema).to_string(),
    })
}

fn embedded(value: &Value, schema: Option<&Schema>) -> anyhow::Result<String> {
    let text = text(value, schema)?;
    Ok(if matches!(value, Value::String(_) | Value::Bytes(_)) { quoted(&text) } else { text })
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn join(items: impl Iterator<Item = anyhow::Result<String>>) -> anyhow::Result<String> {
    Ok(items.collect::<anyhow::Result<Vec<_>>>()?.join(","))
}
