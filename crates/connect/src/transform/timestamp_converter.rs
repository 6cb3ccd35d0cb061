//! The transform between the representations of a time.
//!
//! Only a schema can mark an integer as a date or a time. Without one, they are strings in ISO 8601.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::time::{self, DateFormat, Meaning, NANOS_PER_MILLI, NANOS_PER_SECOND, Temporal, TimeType};
use vltava_connect_api::{Field, Kind, Record, Schema, SchemaCache, Setting, Type, Value};
use vltava_host::clock;

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::{fields, with_fields};

const FORMS: &[(&str, Form)] = &[
    ("string", Form::String),
    ("unix", Form::Unix),
    ("Date", Form::Logical(Temporal::Date)),
    ("Time", Form::Logical(Temporal::Time)),
    ("Timestamp", Form::Logical(Temporal::Timestamp)),
];

const UNITS_NS: &[(&str, i64)] =
    &[("seconds", NANOS_PER_SECOND), ("milliseconds", NANOS_PER_MILLI), ("microseconds", 1000), ("nanoseconds", 1)];

const FRACTIONS: Setting = Setting::optional(
    "vltava.fraction.enable",
    Kind::Boolean,
    "Whether ss.SSSSSS is a fraction of the second. By default it counts milliseconds, as in Kafka.",
);

pub(super) struct TimestampConverter {
    target: Target,
    field: Option<Arc<str>>,
    conversion: Conversion,
    schemas: SchemaCache<Arc<Schema>>,
}

struct Conversion {
    to: Form,
    format: Option<DateFormat>,
    unix_unit_ns: i64,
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
            "The unit of plain integers: seconds, milliseconds, microseconds or nanoseconds.",
        ),
        FRACTIONS,
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let to = config.choice("target.type", FORMS)?;
        let pattern = if to == Form::String { Some(config.text("format")?) } else { config.get("format") };
        let format = pattern.map(DateFormat::new).transpose().map_err(|error| config.invalid("format", error))?;
        let has_fractions = config.get(FRACTIONS.name).map(|_| config.flag(FRACTIONS.name)).transpose()?;
        if has_fractions.is_none() && format.as_ref().is_some_and(DateFormat::pads_milliseconds) {
            let advice = format!("set {} to true for a fraction of the second, or to false", FRACTIONS.name);
            config.note("format", format!("counts milliseconds after the decimal point, as in Kafka; {advice}"));
        }
        let format = format.map(|format| format.with_fractions(has_fractions == Some(true)));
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
        let data = self.target.with_defaults(record);
        let conversion = &self.conversion;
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
        let meaning = TimeType::of(Some(from)).map(|time| time.meaning).filter(|meaning| *meaning != Meaning::Date);
        let schema = match (self.to, meaning.unwrap_or(Meaning::Instant)) {
            (Form::String, _) => Schema::new(Type::String),
            (Form::Unix, meaning) => {
                meaning.counted_in(self.written_unit_ns(Some(from))).mark(Schema::new(Type::Int64))
            }
            (Form::Logical(Temporal::Timestamp), meaning @ (Meaning::Local | Meaning::Utc)) => {
                meaning.counted_in(NANOS_PER_MILLI).mark(Temporal::Timestamp.schema())
            }
            (Form::Logical(temporal), _) => temporal.schema(),
        };
        Arc::new(schema.with_optional(from.optional))
    }

    /// The unit of `target.type=unix`. As in Kafka, the default precision leaves a plain integer as it is.
    fn written_unit_ns(&self, from: Option<&Schema>) -> i64 {
        match TimeType::of(from).filter(|time| *time != TimeType::DATE) {
            Some(time) if self.unix_unit_ns == NANOS_PER_MILLI && Temporal::of(from).is_none() => time.unit_nanos,
            _ => self.unix_unit_ns,
        }
    }

    /// Drops the part of a time that the target type does not hold, which is the purpose of this transform.
    fn apply(&self, value: &mut Value, schema: Option<&Schema>) -> anyhow::Result<()> {
        let milli = i128::from(NANOS_PER_MILLI);
        let unix_unit = i128::from(self.unix_unit_ns);
        let nanos = match (&*value, TimeType::of(schema)) {
            (Value::Null, _) => return Ok(()),
            (Value::Int(number), Some(time)) => time.nanos(*number),
            (Value::Int(number), None) if self.to == Form::String && self.format()?.is_fine() => {
                i128::from(*number) * unix_unit
            }
            // Kafka rounds toward 1970 here.
            (Value::Int(number), None) => i128::from(*number) * unix_unit / milli * milli,
            (Value::String(text), _) if let Some(nanos) = time::parse_zoned(text, schema) => nanos,
            (Value::String(text), _) => self.parse(text).or_else(|error| {
                let millis = time::parse_iso(text).filter(|_| schema.is_none());
                millis.map(|millis| i128::from(millis) * milli).ok_or(error)
            })?,
            (other, _) => bail!("expected a time, an integer or a string, not {}", other.type_name()),
        };
        let narrow = |count: i128| i64::try_from(count).ok().context("the time is out of range; check unix.precision");
        let millis = narrow(nanos.div_euclid(milli))?;
        *value = match self.to {
            Form::String => {
                let format = self.format()?;
                let is_local = TimeType::of(schema).is_some_and(|time| time.meaning == Meaning::Local);
                ensure!(
                    !is_local || !format.has_zone(),
                    "a local timestamp has no time zone; remove the zone from format"
                );
                Value::String(format.format_with_nanos(millis, narrow(nanos.rem_euclid(milli))?)?)
            }
            Form::Unix => Value::Int(narrow(nanos / i128::from(self.written_unit_ns(schema)))?),
            Form::Logical(temporal) if schema.is_none() => Value::String(temporal.iso_text(millis)?),
            Form::Logical(Temporal::Date) => {
                Value::Int(i32::try_from(Temporal::Date.value(millis)).ok().context("the date is out of range")?.into())
            }
            Form::Logical(temporal) => Value::Int(temporal.value(millis)),
        };
        Ok(())
    }

    fn parse(&self, text: &str) -> anyhow::Result<i128> {
        let unit_ns = if self.to == Form::Unix { self.unix_unit_ns } else { NANOS_PER_MILLI };
        self.format()?.parse(text, clock::now().0, unit_ns)
    }

    fn format(&self) -> anyhow::Result<&DateFormat> {
        self.format.as_ref().context("a string needs the setting format")
    }
}
