//! From a column's type and text to a schema and a value.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use tokio_postgres::types::Type as Sql;
use vltava_connect_api::format::{Format, Inexact};
use vltava_connect_api::number::Number;
use vltava_connect_api::time::{Meaning, NANOS_PER_MILLI};
use vltava_connect_api::{Config, ConfigError, Field, Kind, Schema, Setting, Type, Value};

use super::result_columns::ResultColumn;
use crate::cdc::{Form, Temporal};
use crate::hex::from_bytea;
use crate::postgres::connection::driver::TimeZone;
use crate::postgres::sink::destination::precision_and_scale;
use crate::postgres::values::calendar::{Moment, TimeOfDay};
use crate::postgres::values::names::quote;
use crate::postgres::values::zones::SKIPPED_TIME;

pub(crate) const NUMERIC_MAPPING: Setting = Setting::optional(
    "numeric.mapping",
    Kind::String,
    "none, precision_only, best_fit or best_fit_eager_double: which numeric columns become int64 or double.",
);
pub(crate) const PRECISION_MAPPING: Setting = Setting::with_default(
    "numeric.precision.mapping",
    Kind::Boolean,
    "false",
    "The older name of numeric.mapping=precision_only.",
);
pub(crate) const GRANULARITY: Setting = Setting::with_default(
    "timestamp.granularity",
    Kind::String,
    "connect_logical",
    "connect_logical keeps milliseconds. micros_ or nanos_ with long, string or iso_datetime_string keep all digits, as \
     does a new connector with empty topics unless this is set.",
);
pub(crate) const UTC_OFFSET: Setting = Setting::optional(
    "vltava.utc.offset.enable",
    Kind::Boolean,
    "Whether the ISO string of a timestamptz ends with +00:00 if db.timezone is UTC. By default it does.",
);

const MAX_BEST_FIT_PRECISION: i32 = 18;

const NO_LOGICAL_TYPE: &str = "Connect has no value for infinity; select the column as text in a query";

#[derive(Clone, Copy)]
pub(crate) struct Mapping {
    numerics: Numerics,
    granularity: Granularity,
    has_chosen_granularity: bool,
    is_utc: bool,
    writes_offsets: bool,
}

/// Each variant includes the mappings of the variants before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Numerics {
    Decimal,
    Integer,
    BestFit,
    EagerDouble,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Granularity {
    Logical,
    Long { nanos_per_unit: i64 },
    Digits { nanos_per_unit: i64 },
    Iso { digits: usize },
}

pub(crate) struct Column {
    pub(crate) field: Field,
    /// Whether the query must place the column's local times in the session's zone.
    needs_zone: bool,
    decoder: Decoder,
    /// Whether the user has chosen milliseconds.
    may_cut: bool,
}

#[derive(Clone, Copy)]
enum Decoder {
    Boolean,
    Integer,
    Real,
    Double,
    NumericAsDouble {
        may_round: bool,
    },
    Decimal,
    Bytes,
    Date,
    Time,
    Timestamp {
        granularity: Granularity,
        writes_offsets: bool,
    },
    /// One of Debezium's types that keep microseconds.
    Exact(Temporal),
    Text,
}

impl Mapping {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let numerics = [
            ("none", Numerics::Decimal),
            ("precision_only", Numerics::Integer),
            ("best_fit", Numerics::BestFit),
            ("best_fit_eager_double", Numerics::EagerDouble),
        ];
        let granularities = [
            ("connect_logical", Granularity::Logical),
            ("micros_long", Granularity::Long { nanos_per_unit: 1000 }),
            ("micros_string", Granularity::Digits { nanos_per_unit: 1000 }),
            ("micros_iso_datetime_string", Granularity::Iso { digits: 6 }),
            ("nanos_long", Granularity::Long { nanos_per_unit: 1 }),
            ("nanos_string", Granularity::Digits { nanos_per_unit: 1 }),
            ("nanos_iso_datetime_string", Granularity::Iso { digits: 9 }),
        ];
        let is_utc = TimeZone::new(config)?.is_utc();
        let granularity = config.choice(GRANULARITY.name, &granularities)?;
        let offsets = config.get(UTC_OFFSET.name).map(|_| config.flag(UTC_OFFSET.name)).transpose()?;
        Ok(Self {
            numerics: match config.get(NUMERIC_MAPPING.name) {
                Some(_) => config.choice(NUMERIC_MAPPING.name, &numerics)?,
                None if config.flag(PRECISION_MAPPING.name)? => Numerics::Integer,
                None => Numerics::Decimal,
            },
            granularity,
            has_chosen_granularity: !config.is_defaulted(GRANULARITY.name),
            is_utc,
            writes_offsets: offsets.unwrap_or(true) || !is_utc,
        })
    }

    /// A type without a counterpart in Connect becomes a string, which PostgreSQL reads back as the same value.
    pub(crate) fn column(self, column: &ResultColumn, is_optional: bool, format: Format) -> Column {
        let Self { granularity, is_utc, writes_offsets, .. } = self;
        let (decoder, schema) = match column.sql_type {
            _ if let Some(exact) = self.exact_time(column, format) => (Decoder::Exact(exact), exact.schema()),
            Sql::BOOL => (Decoder::Boolean, Schema::new(Type::Boolean)),
            Sql::INT2 => (Decoder::Integer, Schema::new(Type::Int16)),
            Sql::INT4 => (Decoder::Integer, Schema::new(Type::Int32)),
            Sql::INT8 => (Decoder::Integer, Schema::new(Type::Int64)),
            Sql::FLOAT4 => (Decoder::Real, Schema::new(Type::Float32)),
            Sql::FLOAT8 => (Decoder::Double, Schema::new(Type::Float64)),
            Sql::BYTEA => (Decoder::Bytes, Schema::new(Type::Bytes)),
            Sql::NUMERIC => self.numeric(column.type_modifier),
            Sql::DATE => (Decoder::Date, Schema::logical(Type::Int32, Schema::DATE)),
            Sql::TIME if granularity == Granularity::Logical => {
                (Decoder::Time, Schema::logical(Type::Int32, Schema::TIME))
            }
            Sql::TIMESTAMP | Sql::TIMESTAMPTZ => {
                let meaning = if is_utc { Meaning::Utc } else { Meaning::Instant };
                let schema = match granularity {
                    Granularity::Logical => {
                        meaning.counted_in(NANOS_PER_MILLI).mark(Schema::logical(Type::Int64, Schema::TIMESTAMP))
                    }
                    Granularity::Long { nanos_per_unit } => {
                        meaning.counted_in(nanos_per_unit).mark(Schema::new(Type::Int64))
                    }
                    Granularity::Digits { .. } | Granularity::Iso { .. } => Schema::new(Type::String),
                };
                (Decoder::Timestamp { granularity, writes_offsets }, schema)
            }
            _ => (Decoder::Text, Schema::new(Type::String)),
        };
        Column {
            field: Field { name: column.name.as_str().into(), schema: Arc::new(schema.with_optional(is_optional)) },
            needs_zone: !is_utc && column.sql_type == Sql::TIMESTAMP && !matches!(granularity, Granularity::Iso { .. }),
            decoder,
            may_cut: self.has_chosen_granularity,
        }
    }

    /// The type for a column whose times are finer than Connect's, unless the user has chosen one.
    fn exact_time(self, column: &ResultColumn, format: Format) -> Option<Temporal> {
        if format != Format::Exact || self.has_chosen_granularity || (0..=3).contains(&column.type_modifier) {
            return None;
        }
        match column.sql_type {
            Sql::TIME => Some(Temporal::Time(Form::Micros)),
            Sql::TIMESTAMP if self.is_utc => Some(Temporal::Timestamp(Form::Micros)),
            Sql::TIMESTAMP | Sql::TIMESTAMPTZ => Some(Temporal::ZonedTimestamp { digits: 6 }),
            _ => None,
        }
    }

    fn numeric(self, type_modifier: i32) -> (Decoder, Schema) {
        let Some((precision, scale)) = precision_and_scale(type_modifier) else {
            return (Decoder::Text, Schema::new(Type::String));
        };
        let is_short = precision <= MAX_BEST_FIT_PRECISION;
        let may_round = self.numerics == Numerics::EagerDouble;
        match scale {
            0 if is_short && self.numerics >= Numerics::Integer => (Decoder::Integer, Schema::new(Type::Int64)),
            1.. if may_round || (is_short && self.numerics == Numerics::BestFit) => {
                (Decoder::NumericAsDouble { may_round }, Schema::new(Type::Float64))
            }
            _ => (Decoder::Decimal, Schema::decimal(scale).with_parameter(Schema::COLUMN_PRECISION, precision)),
        }
    }
}

impl Column {
    /// As an item of a select list. A local time that the zone skips stays without an offset, since it is no instant.
    pub(crate) fn expression(&self) -> anyhow::Result<String> {
        let name = format!("s.{}", quote(&self.field.name)?);
        Ok(match self.needs_zone {
            true => format!(
                "CASE WHEN {name}::timestamptz::timestamp = {name} THEN {name}::timestamptz::text ELSE {name}::text END"
            ),
            false => name,
        })
    }

    pub(crate) fn value(&self, text: &str) -> anyhow::Result<Value> {
        Ok(match self.decoder {
            Decoder::Boolean => Value::Boolean(text == "t"),
            Decoder::Integer => Value::Int(text.parse().context("not an integer")?),
            Decoder::Real => Value::Float(text.parse::<f32>()?.into()),
            Decoder::Double => Value::Float(text.parse()?),
            Decoder::NumericAsDouble { may_round } => {
                let is_kept = may_round || Number::parse(text).is_none_or(Number::fits_double);
                ensure!(is_kept, "a double would round the number; set {}=none", NUMERIC_MAPPING.name);
                Value::Float(text.parse()?)
            }
            Decoder::Decimal => Value::Decimal(text.to_owned()),
            Decoder::Bytes => Value::Bytes(from_bytea(text).context("the bytes are not in hex format")?.into()),
            Decoder::Date => Value::Int(Moment::parse(text).context(NO_LOGICAL_TYPE)?.days),
            Decoder::Time => self.millis(TimeOfDay::parse(text).context("not a time")?.nanos.into())?,
            Decoder::Timestamp { granularity, writes_offsets } => {
                let nanos = || self.moment(text).map(Moment::epoch_nanos);
                match granularity {
                    Granularity::Logical => self.millis(nanos()?)?,
                    Granularity::Long { nanos_per_unit } => Value::Int(
                        (nanos()? / i128::from(nanos_per_unit))
                            .try_into()
                            .ok()
                            .context("the time does not fit an int64")?,
                    ),
                    Granularity::Digits { nanos_per_unit } => {
                        Value::String((nanos()? / i128::from(nanos_per_unit)).to_string())
                    }
                    Granularity::Iso { digits } => {
                        Value::String(iso(text, digits, writes_offsets).unwrap_or_else(|| text.to_owned()))
                    }
                }
            }
            // Capture's codec reads an instant in UTC, and the session has the zone of `db.timezone`.
            Decoder::Exact(zoned @ Temporal::ZonedTimestamp { .. }) if !text.ends_with("infinity") => {
                zoned.read(&self.moment(text)?.zoned_text().replacen('T', " ", 1), &mut None)?
            }
            Decoder::Exact(Temporal::Timestamp(_)) if Moment::parse(text).is_some_and(is_beyond_micros) => {
                bail!("the time does not fit an int64; set {}=micros_iso_datetime_string", GRANULARITY.name)
            }
            Decoder::Exact(temporal) => temporal.read(text, &mut None)?,
            Decoder::Text => Value::String(text.to_owned()),
        })
    }

    fn moment(&self, text: &str) -> anyhow::Result<Moment> {
        let moment = Moment::parse(text).context(NO_LOGICAL_TYPE)?;
        ensure!(
            moment.is_instant() || !self.needs_zone,
            "{SKIPPED_TIME}; to keep local times, set {}=micros_iso_datetime_string",
            GRANULARITY.name
        );
        Ok(moment)
    }

    fn millis(&self, nanos: i128) -> anyhow::Result<Value> {
        let millis = nanos.div_euclid(NANOS_PER_MILLI.into());
        if !self.may_cut && millis * i128::from(NANOS_PER_MILLI) != nanos {
            bail!(Inexact(format!(
                "the time would lose its microseconds; set {} to micros_iso_datetime_string, or to connect_logical to \
                 accept that",
                GRANULARITY.name
            )));
        }
        Ok(Value::Int(millis.try_into()?))
    }
}

fn is_beyond_micros(moment: Moment) -> bool {
    i64::try_from(moment.epoch_nanos() / 1000).is_err()
}

/// A timestamp of the years 1 to 9999 with a fraction of fixed width. Only a `timestamptz` has an offset.
fn iso(text: &str, digits: usize, writes_offsets: bool) -> Option<String> {
    let (date, time) = text.split_once(' ').filter(|(date, time)| date.len() == 10 && !time.ends_with("BC"))?;
    let (time, offset) = time.split_at(time.find(['+', '-']).unwrap_or(time.len()));
    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let offset = if writes_offsets { offset } else { "" };
    let minutes = if offset.len() == "+01".len() { ":00" } else { "" };
    Some(format!("{date}T{time}.{fraction:0<digits$}{offset}{minutes}"))
}
