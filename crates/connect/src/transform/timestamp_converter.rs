//! The transform between the representations of a time.
//!
//! Only a schema can mark an integer as a date or a time. Without one, they are strings in ISO 8601.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use vltava_host::clock;

use super::fields::{fields, with_fields};
use super::{Arguments, Built, REPLACE_NULL, Target, Transform};
use crate::data::SchemaCache;
use crate::time::{self, DateFormat, Temporal};
use crate::{Field, Kind, Record, Schema, Setting, Type, Value};

const MILLISECOND_NS: i128 = 1_000_000;

const FORMS: &[(&str, Form)] = &[
    ("string", Form::String),
    ("unix", Form::Unix),
    ("Date", Form::Logical(Temporal::Date)),
    ("Time", Form::Logical(Temporal::Time)),
    ("Timestamp", Form::Logical(Temporal::Timestamp)),
];

const UNITS_NS: &[(&str, i128)] =
    &[("seconds", 1_000_000_000), ("milliseconds", MILLISECOND_NS), ("microseconds", 1000), ("nanoseconds", 1)];

pub(super) struct TimestampConverter {
    target: Target,
    field: Option<Arc<str>>,
    conversion: Conversion,
    schemas: SchemaCache<Arc<Schema>>,
}

struct Conversion {
    to: Form,
    format: Option<DateFormat>,
    unix_unit_ns: i128,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    String,
    Unix,
    Logical(Temporal),
}

impl TimestampConverter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("field", Kind::String, "The field to convert. By default, the whole key or value."),
        Setting::required("target.type", Kind::String, "string, unix, Date, Time or Timestamp."),
        Setting::optional("format", Kind::String, "The SimpleDateFormat pattern of strings that are read or written."),
        Setting::with_default(
            "unix.precision",
            Kind::String,
            "milliseconds",
            "The unit of integers: seconds, milliseconds, microseconds or nanoseconds.",
        ),
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let to = config.choice("target.type", FORMS)?;
        let pattern = if to == Form::String { Some(config.text("format")?) } else { config.get("format") };
        let format = pattern.map(DateFormat::new).transpose().map_err(|error| config.invalid("format", error))?;
        Ok(Box::new(Self {
            target: *target,
            field: config.get("field").map(Into::into),
            conversion: Conversion { to, format, unix_unit_ns: config.choice("unix.precision", UNITS_NS)? },
            schemas: SchemaCache::default(),
        }))
    }
}

impl Transform for TimestampConverter {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let (data, conversion) = (self.target.with_defaults(record), &self.conversion);
        let schema = data.schema.as_deref();
        let Some(name) = &self.field else {
            conversion.apply(&mut data.value, schema)?;
            return self.schemas.replace(&mut data.schema, |schema| Ok(conversion.schema(schema)));
        };
        if data.value != Value::Null {
            let fields = fields(&mut data.value, schema)?;
            let from = schema.and_then(|schema| schema.field(name)).map(|schema| &**schema);
            if schema.is_none() || from.is_some() {
                let value = fields.entry(Arc::clone(name)).or_default();
                conversion.apply(value, from).with_context(|| format!("field {name:?}"))?;
            }
        }
        self.schemas.replace(&mut data.schema, |schema| {
            let convert = |field: &Field| match field.name == *name {
                true => Field { schema: conversion.schema(&field.schema), ..field.clone() },
                false => field.clone(),
            };
            let fields = schema.fields().iter().map(convert).collect();
            Ok(with_fields(schema, fields).with_optional(schema.optional).into())
        })
    }
}

impl Conversion {
    fn schema(&self, from: &Schema) -> Arc<Schema> {
        let schema = match self.to {
            Form::String => Schema::new(Type::String),
            Form::Unix => Schema::new(Type::Int64),
            Form::Logical(temporal) => temporal.schema(),
        };
        Arc::new(schema.with_optional(from.optional))
    }

    fn apply(&self, value: &mut Value, schema: Option<&Schema>) -> anyhow::Result<()> {
        let millis = match (&*value, Temporal::of(schema)) {
            (Value::Null, _) => return Ok(()),
            (Value::Int(number), Some(temporal)) => temporal.millis(*number),
            (Value::Int(number), None) => scale(*number, self.unix_unit_ns, MILLISECOND_NS)?,
            (Value::String(text), _) => {
                self.parse(text).or_else(|error| time::parse_iso(text).filter(|_| schema.is_none()).ok_or(error))?
            }
            (other, _) => bail!("expected a time, an integer or a string, not {}", other.type_name()),
        };
        *value = match self.to {
            Form::String => Value::String(self.format()?.format(millis)?),
            Form::Unix => Value::Int(scale(millis, MILLISECOND_NS, self.unix_unit_ns)?),
            Form::Logical(temporal) if schema.is_none() => Value::String(temporal.iso_text(millis)?),
            Form::Logical(Temporal::Date) => {
                Value::Int(i32::try_from(Temporal::Date.value(millis)).ok().context("the date is out of range")?.into())
            }
            Form::Logical(temporal) => Value::Int(temporal.value(millis)),
        };
        Ok(())
    }

    fn parse(&self, text: &str) -> anyhow::Result<i64> {
        self.format()?.parse(text, clock::now().0)
    }

    fn format(&self) -> anyhow::Result<&DateFormat> {
        self.format.as_ref().context("a string needs the setting format")
    }
}

fn scale(time: i64, from_ns: i128, to_ns: i128) -> anyhow::Result<i64> {
    (i128::from(time) * from_ns / to_ns).try_into().ok().context("the time is out of range; check unix.precision")
}
