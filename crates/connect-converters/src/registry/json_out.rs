//! Connect's schemas as JSON Schemas.

use vltava_connect_api::{Schema, Type};
use vltava_schema::{Json, Members};

use super::metadata::{self, set};
use super::{Mapping, to_json};

/// A null key or value is not encoded, so the top level does not allow null.
pub(super) fn schema(schema: &Schema, mapping: &Mapping) -> anyhow::Result<Json> {
    required(schema, mapping).map(Json::Object)
}

fn any(schema: &Schema, index: Option<u32>, mapping: &Mapping) -> anyhow::Result<Json> {
    let mut members = required(schema, mapping)?;
    if schema.optional {
        let alternatives = vec![Json::object([("type", "null".into())]), Json::Object(members)];
        members = Members::from([("oneOf".to_owned(), Json::Array(alternatives))]);
    }
    set(&mut members, "connect.index", index.map(Json::integer));
    Ok(Json::Object(members))
}

fn required(schema: &Schema, mapping: &Mapping) -> anyhow::Result<Members> {
    let (kind, content) = match &schema.kind {
        Type::Boolean => ("boolean", None),
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => ("integer", None),
        Type::Float32 | Type::Float64 => ("number", None),
        Type::Bytes if schema.is_named(Schema::DECIMAL) && mapping.numeric_decimals => ("number", None),
        Type::String | Type::Bytes => ("string", None),
        Type::Array(items) => ("array", Some(("items", any(items, None, mapping)?))),
        Type::Map { keys, values } if metadata::are_names(keys) => {
            ("object", Some(("additionalProperties", any(values, None, mapping)?)))
        }
        Type::Map { keys, values } => {
            let pair = Json::object([("key", any(keys, Some(0), mapping)?), ("value", any(values, Some(1), mapping)?)]);
            ("array", Some(("items", Json::object([("type", "object".into()), ("properties", pair)]))))
        }
        Type::Struct(fields) => {
            let properties = fields
                .iter()
                .zip(0..)
                .map(|(field, index)| Ok((field.name.to_string(), any(&field.schema, Some(index), mapping)?)));
            ("object", Some(("properties", Json::Object(properties.collect::<anyhow::Result<_>>()?))))
        }
    };
    let mut members = Members::new();
    set(&mut members, "type", Some(kind));
    set(&mut members, "title", schema.name.as_deref());
    set(&mut members, "description", schema.doc.as_deref());
    set(&mut members, "default", to_json::default(schema, mapping)?);
    set(&mut members, metadata::TYPE, metadata::type_name(&schema.kind));
    if mapping.keeps_metadata || schema.is_logical() {
        metadata::write(&mut members, schema);
    }
    members.extend(content.map(|(keyword, json)| (keyword.to_owned(), json)));
    set(
        &mut members,
        "additionalProperties",
        (schema.is_struct() && !mapping.open_objects).then_some(Json::Bool(false)),
    );
    Ok(members)
}
