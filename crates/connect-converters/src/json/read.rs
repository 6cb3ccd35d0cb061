//! Reads values and schemas. Members are kept as text until their type is known, so numbers stay exact and fields in order.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use indexmap::IndexMap;
use serde::Deserialize;
use serde_json::value::RawValue;
use vltava_connect_api::format::Inexact;
use vltava_connect_api::{Field, Fields, Schema, Type, Value};

use super::decimal::{self, Decimal};
use super::options::{LOSSY, Options};
use super::write::{holds, type_name};

const MAX_DEPTH: usize = 64;

#[derive(Deserialize)]
struct SchemaText<'a> {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    optional: bool,
    name: Option<String>,
    version: Option<i32>,
    doc: Option<String>,
    parameters: Option<IndexMap<String, String>>,
    field: Option<String>,
    #[serde(borrow)]
    default: Option<&'a RawValue>,
    items: Option<&'a RawValue>,
    keys: Option<&'a RawValue>,
    values: Option<&'a RawValue>,
    fields: Option<Vec<&'a RawValue>>,
}

pub(super) fn schema(text: &str, options: Options, depth: usize) -> anyhow::Result<Arc<Schema>> {
    Ok(named_schema(text, options, depth)?.1)
}

/// Fails unless `text` is one JSON value that fits the schema. Errors do not quote it.
pub(super) fn value(text: &str, schema: Option<&Schema>, options: Options, depth: usize) -> anyhow::Result<Value> {
    ensure!(depth < MAX_DEPTH, "the value is nested more than {MAX_DEPTH} levels deep");
    let member = |text: &RawValue, schema: Option<&Schema>| value(text.get(), schema, options, depth + 1);
    let kind = schema.map(|schema| &schema.kind);
    let decimal = schema.filter(|schema| schema.kind == Type::Bytes && schema.is_named(Schema::DECIMAL));
    let mismatch = || format!("expected {}", kind.map_or("a JSON value", type_name));
    Ok(match (text.as_bytes().first(), kind) {
        (Some(b'"'), None | Some(Type::String)) => Value::String(serde_json::from_str(text)?),
        (Some(b'n'), _) if text == "null" => match schema.and_then(|schema| schema.default.as_ref()) {
            Some(default) if options.replace_null_with_default => default.clone(),
            _ if schema.is_none_or(|schema| schema.optional) => Value::Null,
            _ => bail!("null or absent, but the schema is not optional"),
        },
        (Some(b't' | b'f'), None | Some(Type::Boolean)) => Value::Boolean(text.parse()?),
        (Some(b'"'), Some(Type::Bytes)) => {
            let bytes = BASE64_STANDARD.decode(serde_json::from_str::<String>(text)?).context("expected base64")?;
            match decimal {
                Some(schema) => Value::Decimal(Decimal::from_bytes(&bytes, schema)?.to_text()),
                None => Value::Bytes(bytes.into()),
            }
        }
        (Some(b'"'), Some(Type::Float32 | Type::Float64))
            if matches!(text, r#""NaN""# | r#""Infinity""# | r#""-Infinity""#) =>
        {
            Value::Float(text.trim_matches('"').parse()?)
        }
        (Some(b'-' | b'0'..=b'9'), _) => {
            let text = serde_json::from_str::<&RawValue>(text)?.get();
            match decimal {
                Some(schema) => Value::Decimal(Decimal::parse(text, schema)?.to_text()),
                None => number(text, kind).with_context(mismatch)?,
            }
        }
        (Some(b'['), None | Some(Type::Array(_))) => {
            let schema = if let Some(Type::Array(items)) = kind { Some(&**items) } else { None };
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            Value::Array(items.into_iter().map(|item| member(item, schema)).collect::<Result<_, _>>()?)
        }
        (Some(b'['), Some(Type::Map { keys, values })) if keys.kind != Type::String => {
            let entries: Vec<(&RawValue, &RawValue)> = serde_json::from_str(text).ok().context("expected pairs")?;
            let entry = |(key, value)| anyhow::Ok((member(key, Some(keys))?, member(value, Some(values))?));
            Value::Map(entries.into_iter().map(entry).collect::<Result<_, _>>()?)
        }
        (Some(b'{'), Some(Type::Struct(fields))) => {
            let members: IndexMap<String, &RawValue> = serde_json::from_str(text)?;
            let mut values = Fields::with_capacity(fields.len());
            let field_options = options.for_fields_of(schema);
            for Field { name, schema } in fields {
                let text = members.get(&**name).copied().unwrap_or(RawValue::NULL);
                let read = value(text.get(), Some(schema), field_options(schema), depth + 1);
                values.insert(Arc::clone(name), read.with_context(|| format!("field {name:?}"))?);
            }
            for (name, text) in &members {
                ensure!(
                    values.contains_key(name.as_str()) || text.get() == "null" || options.drops_undeclared,
                    Inexact(format!(
                        "the schema lacks the field {:?}; add it, or set the converter's {LOSSY}=true to drop it",
                        format!("{name:.100}")
                    ))
                );
            }
            Value::Object(Box::new(values))
        }
        (Some(b'{'), None) => object(text, |text| member(text, None))?,
        (Some(b'{'), Some(Type::Map { keys, values })) if keys.kind == Type::String => {
            object(text, |text| member(text, Some(values)))?
        }
        _ => bail!(mismatch()),
    })
}

fn object(text: &str, member: impl Fn(&RawValue) -> anyhow::Result<Value>) -> anyhow::Result<Value> {
    let members: IndexMap<String, &RawValue> = serde_json::from_str(text)?;
    let fields = members.into_iter().map(|(name, text)| Ok((name.into(), member(text)?)));
    Ok(Value::Object(Box::new(fields.collect::<anyhow::Result<_>>()?)))
}

fn number(text: &str, kind: Option<&Type>) -> Option<Value> {
    let finite = |number: f64| number.is_finite().then_some(Value::Float(number));
    match kind {
        None if !text.contains(['.', 'e', 'E']) => {
            Some(text.parse().map_or_else(|_| Value::Decimal(text.to_owned()), Value::Int))
        }
        None => match text.parse().ok().and_then(finite) {
            Some(Value::Float(number)) if has_digits_of(text, number) => Some(Value::Float(number)),
            _ => decimal::plain(text).map(Value::Decimal),
        },
        Some(Type::Float64) => finite(text.parse().ok()?),
        Some(Type::Float32) => finite(text.parse::<f32>().ok()?.into()),
        Some(kind) => text.parse().ok().filter(|number| holds(kind, *number)).map(Value::Int),
    }
}

/// Whether `text` has the digits with which this double would be written again.
fn has_digits_of(text: &str, number: f64) -> bool {
    if text.len() <= f64::DIGITS as usize && number.is_normal() {
        return true;
    }
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    digits(text) == digits(&format!("{number:e}"))
}

/// A schema, and its name as a field of a struct.
fn named_schema(text: &str, options: Options, depth: usize) -> anyhow::Result<(Option<String>, Arc<Schema>)> {
    ensure!(depth < MAX_DEPTH, "the schema is nested more than {MAX_DEPTH} levels deep");
    let read: SchemaText<'_> = serde_json::from_str(text)?;
    let inner = |text: Option<&RawValue>, name: &str| {
        schema(text.with_context(|| format!("no {name}"))?.get(), options, depth + 1)
    };
    let field = |text: &RawValue| {
        let (name, schema) = named_schema(text.get(), options, depth + 1)?;
        anyhow::Ok(Field { name: name.context("a field has no name")?.into(), schema })
    };
    let kind = match read.kind.as_str() {
        "array" => Type::Array(inner(read.items, "items")?),
        "map" => Type::Map { keys: inner(read.keys, "keys")?, values: inner(read.values, "values")? },
        "struct" => Type::Struct(read.fields.context("no fields")?.into_iter().map(field).collect::<Result<_, _>>()?),
        name => {
            use Type::{Boolean, Bytes, Float32, Float64, Int8, Int16, Int32, Int64};
            let mut scalars = [Boolean, Int8, Int16, Int32, Int64, Float32, Float64, Type::String, Bytes].into_iter();
            scalars.find(|kind| type_name(kind) == name).with_context(|| format!("unknown type {name:?}"))?
        }
    };
    let SchemaText { optional, name, version, doc, parameters, .. } = read;
    let mut schema = Schema::new(kind).with_optional(optional).with_name(name).with_version(version).with_doc(doc);
    schema.parameters = parameters.unwrap_or_default();
    schema.default = read.default.map(|text| value(text.get(), Some(&schema), options, depth + 1)).transpose()?;
    Ok((read.field, Arc::new(schema)))
}
