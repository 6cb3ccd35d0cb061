//! Reads and rebuilds the structs that transforms work on.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use vltava_connect_api::{Field, Fields, Schema, Type, Value};

/// The fields of an object. A schema, if one is given, must be that of a struct.
pub(super) fn fields<'a>(value: &'a mut Value, schema: Option<&Schema>) -> anyhow::Result<&'a mut Fields> {
    match value {
        Value::Object(_) if schema.is_some_and(|schema| !schema.is_struct()) => bail!("expected a struct, not a map"),
        Value::Object(fields) => Ok(fields),
        other => bail!("expected a struct or a JSON object, not {}", other.type_name()),
    }
}

/// As in Kafka, the new struct is not optional.
pub(super) fn with_fields(schema: &Schema, fields: Vec<Field>) -> Schema {
    schema.clone().with_kind(Type::Struct(fields)).with_optional(false).with_default(None)
}

pub(super) fn member(schema: &Schema, name: &str) -> anyhow::Result<Arc<Schema>> {
    schema.member(name).cloned().with_context(|| format!("the schema has no field {name:?}"))
}
