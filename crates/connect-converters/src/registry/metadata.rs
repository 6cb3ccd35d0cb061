//! What the formats' mappings share: Confluent's `connect.*` properties, and the limits of a derived schema.

use anyhow::{Context as _, ensure};
use vltava_connect_api::{Schema, Type, Value};
use vltava_schema::{Json, Members};

const MAX_DEPTH: usize = 48;
const MAX_TYPES: usize = 20_000;
const MAX_TEXT_BYTES: usize = 4 << 20;

pub(super) const TYPE: &str = "connect.type";
pub(super) const NAME: &str = "connect.name";
/// The name of the schema of a string that holds JSON.
pub(super) const JSON_TEXT: &str = "vltava.Json";

/// Connect's schemas are trees, so a type is repeated wherever it is used.
#[derive(Default)]
pub(super) struct Expansion {
    types: usize,
    text_bytes: usize,
    depth: usize,
}

impl Expansion {
    pub(super) fn enter(&mut self) -> anyhow::Result<()> {
        (self.types, self.depth) = (self.types + 1, self.depth + 1);
        ensure!(self.depth <= MAX_DEPTH, "Connect cannot hold a schema that is more than {MAX_DEPTH} levels deep");
        ensure!(self.types <= MAX_TYPES, "the schema expands to more than {MAX_TYPES} fields");
        Ok(())
    }

    pub(super) fn leave(&mut self, schema: Schema) -> anyhow::Result<Schema> {
        self.depth -= 1;
        let parameters = schema.parameters.iter().flat_map(|(name, value)| [name, value]);
        self.text_bytes += schema.name.iter().chain(&schema.doc).chain(parameters).map(String::len).sum::<usize>();
        self.text_bytes += schema.fields().iter().map(|field| field.name.len()).sum::<usize>();
        ensure!(self.text_bytes <= MAX_TEXT_BYTES, "the schema expands to more than {MAX_TEXT_BYTES} bytes");
        Ok(schema)
    }
}

/// Stands for a type that Connect lacks.
pub(super) fn json_text() -> Schema {
    Schema::logical(Type::String, JSON_TEXT).with_optional(true)
}

pub(super) fn set(members: &mut Members, name: &str, value: Option<impl Into<Json>>) {
    members.extend(value.map(|value| (name.to_owned(), value.into())));
}

pub(super) fn write(members: &mut Members, schema: &Schema) {
    set(members, "connect.version", schema.version.map(Json::integer));
    let mut parameters = schema.written_parameters().map(|(name, value)| (name, value.as_str().into())).peekable();
    set(members, "connect.parameters", parameters.peek().is_some().then(|| Json::object(parameters)));
}

pub(super) fn read(members: &Members, schema: &mut Schema) {
    schema.version = members.get("connect.version").and_then(|version| version.to_integer().ok()).or(schema.version);
    for (name, value) in members.get("connect.parameters").and_then(Json::as_object).into_iter().flatten() {
        schema
            .parameters
            .entry(name.clone())
            .or_insert_with(|| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
}

/// The `connect.type` of a type that a format lacks.
pub(super) const fn type_name(kind: &Type) -> Option<&'static str> {
    Some(match kind {
        Type::Int8 => "int8",
        Type::Int16 => "int16",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Float32 => "float32",
        Type::Float64 => "float64",
        Type::Bytes => "bytes",
        Type::Map { .. } => "map",
        _ => return None,
    })
}

/// The integer type that `connect.type` names, or else `widest`.
pub(super) fn integer(connect_type: Option<&str>, widest: Type) -> Type {
    [Type::Int8, Type::Int16, Type::Int32].into_iter().find(|kind| type_name(kind) == connect_type).unwrap_or(widest)
}

pub(super) fn scale(schema: &Schema) -> anyhow::Result<i32> {
    schema.parameters.get("scale").and_then(|scale| scale.parse().ok()).context("the decimal schema has no valid scale")
}

/// Whether Avro and JSON hold a map with these keys as an object, and not as an array of entries.
pub(super) fn are_names(keys: &Schema) -> bool {
    keys.kind == Type::String && !keys.optional
}

/// Connect holds a map with string keys as an object.
pub(super) fn map(entries: Vec<(Value, Value)>, keys: &Schema) -> anyhow::Result<Value> {
    if keys.kind != Type::String {
        return Ok(Value::Map(entries));
    }
    let named = entries
        .into_iter()
        .map(|(key, value)| if let Value::String(key) = key { Some((key.into(), value)) } else { None });
    Ok(Value::Object(Box::new(named.collect::<Option<_>>().context("a key of the map is null")?)))
}
