//! The transform that hides the values of fields.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use vltava_connect_api::time::Temporal;
use vltava_connect_api::{Kind, Record, Schema, Setting, Type, Value};

use super::cast::cast;
use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::fields;

pub(super) struct MaskField {
    target: Target,
    names: Vec<Arc<str>>,
    replacement: Option<String>,
}

impl MaskField {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("fields", Kind::List, "The fields to mask."),
        Setting::optional(
            "replacement",
            Kind::String,
            "Replaces strings and numbers. By default, they become empty or 0.",
        ),
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let names = config.items("fields")?.into_iter().map(Into::into).collect();
        Ok(Box::new(Self { target: *target, names, replacement: config.get("replacement").map(str::to_owned) }))
    }
}

impl Transform for MaskField {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.with_defaults(record);
        if data.value == Value::Null {
            return Ok(());
        }
        let schema = data.schema.as_deref();
        let fields = fields(&mut data.value, schema)?;
        for name in &self.names {
            let field = schema.and_then(|schema| schema.field(name)).map(|schema| &**schema);
            if schema.is_none() || field.is_some() {
                let value = fields.entry(Arc::clone(name)).or_default();
                let masked = match &self.replacement {
                    Some(replacement) => replaced(value, field, replacement),
                    None => emptied(value, field),
                };
                *value = masked.with_context(|| format!("field {name:?}"))?;
            }
        }
        Ok(())
    }
}

fn emptied(value: &Value, schema: Option<&Schema>) -> anyhow::Result<Value> {
    Ok(match value {
        Value::Null => Value::Null,
        Value::Boolean(_) => Value::Boolean(false),
        Value::Int(_) => Value::Int(0),
        Value::Float(_) => Value::Float(0.0),
        Value::Decimal(_) => Value::Decimal("0".to_owned()),
        Value::String(_) => Value::String(String::new()),
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Map(_) => Value::Map(Vec::new()),
        Value::Object(_) if !schema.is_some_and(Schema::is_struct) => Value::object([]),
        Value::Object(_) | Value::Bytes(_) => bail!("cannot mask a struct or bytes; drop the field with ReplaceField"),
    })
}

fn replaced(value: &Value, schema: Option<&Schema>, replacement: &str) -> anyhow::Result<Value> {
    let as_type = |kind| {
        let number = Value::Decimal(replacement.to_owned());
        cast(&number, None, schema.map_or(kind, |schema| &schema.kind)).ok().context("the replacement does not fit")
    };
    match value {
        Value::Null => Ok(Value::Null),
        Value::String(_) => Ok(Value::String(replacement.to_owned())),
        Value::Int(_) if Temporal::of(schema).is_none() => as_type(&Type::Int64),
        Value::Float(_) => as_type(&Type::Float64),
        Value::Decimal(_) if is_decimal(replacement) => Ok(Value::Decimal(replacement.to_owned())),
        _ => bail!("the replacement does not apply to this type; without it, the field is emptied"),
    }
}

fn is_decimal(text: &str) -> bool {
    let mut parts = text.strip_prefix('-').unwrap_or(text).splitn(2, '.');
    parts.all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
}
