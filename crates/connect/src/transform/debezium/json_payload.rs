//! Expands the JSON text of an outbox event into a struct, with a schema that is inferred from the text.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::number::Number;
use vltava_connect_api::{Config, ConfigError, Data, Field, Kind, Schema, Setting, Type, Value};
use vltava_connect_converters::json;

pub(super) struct Expansion {
    keeps_nulls: bool,
    keeps_empty_arrays: bool,
}

impl Expansion {
    pub(super) const ENABLE: Setting =
        Setting::with_default("table.expand.json.payload", Kind::Boolean, "false", "Whether JSON text is expanded.");
    pub(super) const NULLS: Setting = Setting::with_default(
        "table.json.payload.null.behavior",
        Kind::String,
        "ignore",
        "With optional_bytes, expanded JSON keeps its null fields.",
    );
    pub(super) const EMPTY_ARRAYS: Setting = Setting::with_default(
        "table.json.payload.empty.array.behavior",
        Kind::String,
        "ignore",
        "With optional_string, expanded JSON keeps its empty arrays.",
    );

    pub(super) fn new(config: &Config) -> Result<Option<Self>, ConfigError> {
        let keeps = |setting: Setting, kept| config.choice(setting.name, &[("ignore", false), (kept, true)]);
        let expansion = Self {
            keeps_nulls: keeps(Self::NULLS, "optional_bytes")?,
            keeps_empty_arrays: keeps(Self::EMPTY_ARRAYS, "optional_string")?,
        };
        Ok(config.flag(Self::ENABLE.name)?.then_some(expansion))
    }

    /// `name` is that of the outermost struct. Errors do not quote the text.
    pub(super) fn expand(&self, text: &str, name: &str) -> anyhow::Result<Data> {
        ensure!(text.starts_with(['{', '[']), "it is no JSON object or array");
        let text = text.trim_end();
        let schema = self.infer(&json::from_text(text, None)?, name)?.context("it is an empty array")?;
        Ok(Data { value: json::declared_fields(text, &schema)?, schema: Some(schema) })
    }

    /// `None` for a value that is left out.
    fn infer(&self, value: &Value, name: &str) -> anyhow::Result<Option<Arc<Schema>>> {
        let optional = |kind| Schema::new(kind).with_optional(true);
        let schema = match value {
            Value::Null if self.keeps_nulls => optional(Type::Bytes),
            Value::Null => return Ok(None),
            Value::Boolean(_) => optional(Type::Boolean),
            Value::Int(number) if i32::try_from(*number).is_ok() => optional(Type::Int32),
            Value::Int(_) => optional(Type::Int64),
            Value::Float(_) => optional(Type::Float64),
            Value::Decimal(text) if Number::parse(text).is_some_and(Number::is_printed_double) => {
                optional(Type::Float64)
            }
            Value::Decimal(_) => bail!("a double would round one of its numbers"),
            Value::String(_) => optional(Type::String),
            Value::Array(items) if items.is_empty() && !self.keeps_empty_arrays => return Ok(None),
            Value::Array(items) if items.is_empty() => optional(Type::Array(optional(Type::String).into())),
            Value::Array(items) => optional(Type::Array(self.item_schema(items, name)?)),
            Value::Object(members) => {
                let mut fields = Vec::with_capacity(members.len());
                for (member, value) in &**members {
                    let path = if name.is_empty() { member.to_string() } else { format!("{name}.{member}") };
                    fields.extend(self.infer(value, &path)?.map(|schema| Field { name: Arc::clone(member), schema }));
                }
                optional(Type::Struct(fields)).with_name((!name.is_empty()).then(|| name.to_owned()))
            }
            Value::Bytes(_) | Value::Map(_) => unreachable!("JSON without a schema has no bytes and no maps"),
        };
        Ok(Some(schema.into()))
    }

    fn item_schema(&self, items: &[Value], name: &str) -> anyhow::Result<Arc<Schema>> {
        let mut merged: Option<Arc<Schema>> = None;
        for item in items {
            // As in Debezium, the structs within nested arrays have no name.
            let Some(schema) = self.infer(item, if matches!(item, Value::Object(_)) { name } else { "" })? else {
                continue;
            };
            merged = Some(merged.map_or(Ok(Arc::clone(&schema)), |merged| merge(&merged, &schema))?);
        }
        merged.context("the items of an array have no type")
    }
}

/// The schema that holds the values of both. Bytes stand for null.
fn merge(left: &Arc<Schema>, right: &Arc<Schema>) -> anyhow::Result<Arc<Schema>> {
    let kind = match (&left.kind, &right.kind) {
        (_, Type::Bytes) => return Ok(Arc::clone(left)),
        (Type::Bytes, _) => return Ok(Arc::clone(right)),
        _ if left == right => return Ok(Arc::clone(left)),
        (Type::Array(left), Type::Array(right)) => Type::Array(merge(left, right)?),
        (Type::Struct(left), Type::Struct(right)) => {
            let mut fields: indexmap::IndexMap<_, _> = left.iter().map(|it| (&it.name, it.clone())).collect();
            for field in right {
                let known = fields.entry(&field.name).or_insert_with(|| field.clone());
                known.schema = merge(&known.schema, &field.schema)?;
            }
            Type::Struct(fields.into_values().collect())
        }
        _ => bail!("the items of an array have different types"),
    };
    Ok(Schema::new(kind).with_optional(true).with_name(left.name.clone()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_array_is_left_out_of_an_expanded_payload() {
        let expansion = Expansion { keeps_nulls: false, keeps_empty_arrays: false };
        let expanded = expansion.expand(r#"{"a":1,"b":[]}"#, "payload").unwrap();
        assert_eq!(expanded.value, json::from_text(r#"{"a":1}"#, None).unwrap());
    }
}
