//! The transform that changes types. Where Kafka wraps a number around or reads any word as false, the record fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use vltava_connect_api::{Field, Kind, Record, Schema, SchemaCache, Setting, Type, Value};
use vltava_connect_converters::{header, json};

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::{fields, with_fields};

const TYPES: [(&str, Type); 8] = [
    ("int8", Type::Int8),
    ("int16", Type::Int16),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("float32", Type::Float32),
    ("float64", Type::Float64),
    ("boolean", Type::Boolean),
    ("string", Type::String),
];

pub(super) struct Cast {
    target: Target,
    spec: Spec,
    schemas: SchemaCache<Arc<Schema>>,
}

enum Spec {
    Whole(Type),
    Fields(BTreeMap<Arc<str>, Type>),
}

impl Cast {
    pub(super) const SETTINGS: &[Setting] =
        &[Setting::required("spec", Kind::List, "Pairs written field:type, or one type for the whole."), REPLACE_NULL];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let kind = |name: &str| {
            let found = TYPES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
            let unknown =
                || config.invalid("spec", format!("the types are {}", TYPES.map(|(name, _)| name).join(", ")));
            found.map(|(_, kind)| kind).ok_or_else(unknown)
        };
        let pair = |item: &String| match item.split_once(':') {
            Some((name, to)) => Ok((name.trim().into(), kind(to)?)),
            None => Err(config.invalid("spec", "write one type alone, or each pair as field:type")),
        };
        let spec = match config.items("spec")?.as_slice() {
            [whole] if !whole.contains(':') => Spec::Whole(kind(whole)?),
            pairs => Spec::Fields(pairs.iter().map(pair).collect::<Result<_, _>>()?),
        };
        Ok(Box::new(Self { target: *target, spec, schemas: SchemaCache::default() }))
    }
}

impl Transform for Cast {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.with_defaults(record);
        if data.value == Value::Null {
            return Ok(());
        }
        let schema = data.schema.as_deref();
        match &self.spec {
            Spec::Whole(kind) => data.value = cast(&data.value, schema, kind)?,
            Spec::Fields(casts) => {
                let fields = fields(&mut data.value, schema)?;
                for (name, kind) in casts {
                    let from = schema.and_then(|schema| schema.field(name)).map(|schema| &**schema);
                    if schema.is_none() || from.is_some() {
                        let value = fields.entry(Arc::clone(name)).or_default();
                        *value = cast(value, from, kind).with_context(|| format!("field {name:?}"))?;
                    }
                }
            }
        }
        self.schemas.replace(&mut data.schema, |schema| self.spec.schema(schema).map(Arc::new))
    }
}

impl Spec {
    fn schema(&self, from: &Schema) -> anyhow::Result<Schema> {
        match self {
            // The name of a logical type would no longer be true.
            Self::Whole(kind) if from.is_logical() => cast_schema(from, kind),
            Self::Whole(kind) => {
                Ok(from.clone().with_kind(kind.clone()).with_default(cast_schema(from, kind)?.default))
            }
            Self::Fields(casts) => {
                let field = |field: &Field| match casts.get(&field.name) {
                    Some(kind) => {
                        anyhow::Ok(Field { schema: cast_schema(&field.schema, kind)?.into(), ..field.clone() })
                    }
                    None => Ok(field.clone()),
                };
                let fields = from.fields().iter().map(field).collect::<Result<_, _>>()?;
                Ok(with_fields(from, fields).with_optional(from.optional))
            }
        }
    }
}

fn cast_schema(from: &Schema, kind: &Type) -> anyhow::Result<Schema> {
    let default = from.default.as_ref().map(|default| cast(default, Some(from), kind)).transpose()?;
    Ok(Schema::new(kind.clone()).with_optional(from.optional).with_default(default))
}

/// A cast to an integer drops the fraction, and one to a floating-point number rounds.
pub(super) fn cast(value: &Value, schema: Option<&Schema>, kind: &Type) -> anyhow::Result<Value> {
    let cast = match (value, kind) {
        (Value::Null, _) => Some(Value::Null),
        (Value::Array(_) | Value::Object(_) | Value::Map(_), _) => bail!("cannot cast {}", value.type_name()),
        (_, Type::String) => Some(Value::String(header::text(value, schema)?)),
        (Value::String(text), Type::Boolean) => text.to_ascii_lowercase().parse().ok().map(Value::Boolean),
        (Value::Float(number), Type::Boolean) => Some(Value::Boolean(number.abs() >= 1.0)),
        (_, Type::Boolean) => integer(value).map(|number| Value::Boolean(number != 0)),
        // Nothing would tell the converter to write only the digits of a float.
        (_, Type::Float32) if schema.is_none() => {
            float(value, true).and_then(|number| (number as f32).to_string().parse().ok()).map(Value::Float)
        }
        (_, Type::Float32 | Type::Float64) => float(value, *kind == Type::Float32).map(Value::Float),
        _ => integer(value).filter(|number| json::holds(kind, *number)).map(Value::Int),
    };
    cast.with_context(|| format!("the value is {} that does not fit {}", value.type_name(), json::type_name(kind)))
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Boolean(flag) => Some((*flag).into()),
        Value::Int(number) => Some(*number),
        Value::Float(number) if !number.is_nan() => (*number as i128).try_into().ok(),
        Value::Decimal(text) => text.split('.').next()?.parse().ok(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn float(value: &Value, is_narrow: bool) -> Option<f64> {
    let number = match value {
        Value::Boolean(flag) => u8::from(*flag).into(),
        Value::Int(number) if is_narrow => (*number as f32).into(),
        Value::Int(number) => *number as f64,
        Value::Float(number) if !is_narrow || !number.is_finite() => return Some(*number),
        Value::Float(number) => (*number as f32).into(),
        Value::String(text) if matches!(text.trim(), "NaN" | "Infinity" | "-Infinity") => {
            return text.trim().parse().ok();
        }
        Value::String(text) | Value::Decimal(text) if is_narrow => text.trim().parse::<f32>().ok()?.into(),
        Value::String(text) | Value::Decimal(text) => text.trim().parse().ok()?,
        _ => return None,
    };
    f64::is_finite(number).then_some(number)
}
