//! Values as text parameters, which the server reads as the types of their columns.
//!
//! PostgreSQL refuses a value that is out of range, but it silently rounds digits, drops offsets and guesses at dates.
//! So a value passes only if its column will hold it unchanged. Errors do not quote values.

use std::cell::RefCell;
use std::error::Error;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use tokio_postgres::types::{Format, IsNull, ToSql, Type as Sql, to_sql_checked};
use vltava_connect_api::number::Number;
use vltava_connect_api::time::{Meaning, NANOS_PER_DAY, NANOS_PER_MILLI, NANOS_PER_SECOND, Temporal, TimeType};
use vltava_connect_api::{Config, ConfigError, Kind, Schema, Setting, Type, Value};
use vltava_connect_converters::json;

use super::destination::{Column, Scalar, Shape};
use super::spelling;
use super::statement::Cell;
use crate::hex::to_bytea;
use crate::postgres::connection::driver::TimeZone;
use crate::postgres::values::calendar::{Moment, TimeOfDay};
use crate::postgres::values::literal;
use crate::postgres::values::logical;

pub(crate) const COERCION: Setting = Setting::with_default(
    "vltava.coercion.enable",
    Kind::Boolean,
    "false",
    "Whether PostgreSQL may round a value to its column, respell text, and read dates that are not in ISO 8601.",
);
pub(crate) const BYTEA_ENCODING: Setting = Setting::optional(
    "vltava.bytea.encoding",
    Kind::String,
    "How a string without a schema fills a bytea column: base64 or utf8. By default, it is refused.",
);
pub(crate) const EPOCH_UNIT: Setting = Setting::with_default(
    "timestamp.precision.mode",
    Kind::String,
    "microseconds",
    "The unit of timestamp.fields.list, unless a schema has one: seconds, milliseconds, microseconds or nanoseconds.",
);

const ROUNDED: &str = "the column would round or cut the value";
const REINTERPRETED: &str = "the column's type would not keep the string as it is written";
const NOT_ISO: &str = "the string is not in the ISO 8601 form of the column's type";

/// The settings of the conversion.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    coerces: bool,
    bytea_encoding: Option<Encoding>,
    nanos_per_epoch_unit: i64,
    is_utc: bool,
}

#[derive(Clone, Copy)]
enum Encoding {
    Base64,
    Utf8,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Parameter {
    text: Option<String>,
    /// An instant for a column without a zone. The statement must have the server convert it to the session's zone.
    pub(crate) needs_zone: bool,
}

impl Rules {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let encodings = [("base64", Encoding::Base64), ("utf8", Encoding::Utf8)];
        let encoding = config.get(BYTEA_ENCODING.name).map(|_| config.choice(BYTEA_ENCODING.name, &encodings));
        let units = [
            ("seconds", NANOS_PER_SECOND),
            ("milliseconds", NANOS_PER_MILLI),
            ("microseconds", 1000),
            ("nanoseconds", 1),
        ];
        Ok(Self {
            coerces: config.flag(COERCION.name)?,
            bytea_encoding: encoding.transpose()?,
            nanos_per_epoch_unit: config.choice(EPOCH_UNIT.name, &units)?,
            is_utc: TimeZone::new(config)?.is_utc(),
        })
    }

    pub(crate) const fn without_coercion(self) -> Self {
        Self { coerces: false, ..self }
    }

    pub(crate) fn parameter(&self, cell: &Cell<'_>, column: &Column) -> anyhow::Result<Parameter> {
        let Column { shape, scalar, .. } = *column;
        let count = match &*cell.value {
            Value::Int(count) if cell.is_epoch_time && Temporal::of(cell.schema).is_none() => Some(*count),
            Value::String(text) if cell.is_epoch_time => text.parse().ok(),
            _ => None,
        };
        let parameter = match count {
            Some(count) => {
                let configured = Meaning::Instant.counted_in(self.nanos_per_epoch_unit);
                self.count(count, TimeType::of(cell.schema).unwrap_or(configured), scalar)
            }
            // A string for an array is its literal, and not one element.
            None if shape == Shape::Array && matches!(*cell.value, Value::String(_)) => {
                self.value(&cell.value, cell.schema, shape, scalar)
            }
            None => {
                let converted = logical::convert(&cell.value, cell.schema, &column.type_name)?;
                let converted = converted.or_else(|| unknown_type_text(cell, column));
                self.value(converted.as_ref().unwrap_or(&cell.value), cell.schema, shape, scalar)
            }
        }?;
        match &parameter.text {
            Some(text) if !column.members.is_empty() && !self.coerces => {
                Ok(map_members(text, column, &|text, member| self.literal(text, member.shape, member.scalar))?.into())
            }
            _ => Ok(parameter),
        }
    }

    /// Whether the column would respell captured text, although no setting asks for that.
    pub(crate) fn respells(&self, cell: &Cell<'_>, column: &Column) -> bool {
        !self.coerces && !cell.is_epoch_time && !cell.is_unchanged && spelling::is_respelled(cell, column)
    }

    pub(crate) fn check_spelling(&self, cell: &Cell<'_>, column: &Column) -> anyhow::Result<()> {
        self.require(!self.respells(cell, column), REINTERPRETED).with_context(|| format!("column {}", cell.column))
    }

    /// The times in a parameter that the server converts between an instant and a local time of `db.timezone`.
    pub(crate) fn converted_times(&self, parameter: &Parameter, column: &Column) -> anyhow::Result<Vec<Moment>> {
        let has_times = matches!(column.scalar, Scalar::Timestamp { .. }) || !column.members.is_empty();
        let Some(text) = parameter.text.as_ref().filter(|_| has_times && !self.is_utc && !self.coerces) else {
            return Ok(Vec::new());
        };
        let times = RefCell::new(Vec::new());
        map_members(text, column, &|text, member| {
            let Scalar::Timestamp { has_zone, .. } = member.scalar else { return Ok(String::new()) };
            map_elements(text, member.shape, &|text| {
                times.borrow_mut().extend(Moment::parse(text).filter(|time| time.is_instant() != has_zone));
                Ok(String::new())
            })
        })?;
        Ok(times.into_inner())
    }

    fn value(&self, value: &Value, schema: Option<&Schema>, shape: Shape, scalar: Scalar) -> anyhow::Result<Parameter> {
        let inner_shape = if shape == Shape::ArrayOfRanges { Shape::Range } else { Shape::Single };
        match (value, shape) {
            (Value::Null, _) => Ok(Parameter::default()),
            (_, Shape::Single) => self.single(value, schema, scalar),
            (Value::String(text), _) => Ok(self.literal(text, shape, scalar)?.into()),
            (Value::Array(items), Shape::Array | Shape::ArrayOfRanges) => {
                let schema = if let Some(Type::Array(items)) = schema.map(|schema| &schema.kind) {
                    Some(&**items)
                } else {
                    None
                };
                let item = |item: &Value| {
                    let text = self.value(item, schema, inner_shape, scalar)?.into_element()?;
                    Ok(text.map_or_else(|| "NULL".to_owned(), |text| literal::quote_element(&text)))
                };
                Ok(format!("{{{}}}", items.iter().map(item).collect::<anyhow::Result<Vec<_>>>()?.join(",")).into())
            }
            _ => bail!("{} does not fit an array or a range", value.type_name()),
        }
    }

    /// A string in PostgreSQL's syntax for the column.
    fn literal(&self, text: &str, shape: Shape, scalar: Scalar) -> anyhow::Result<String> {
        use Scalar::{Boolean, BuiltIn, Bytes, Json, UserDefined};
        if matches!(scalar, Boolean | Bytes | Json | BuiltIn | UserDefined | Scalar::Text { max_chars: None }) {
            return Ok(text.to_owned());
        }
        map_elements(text, shape, &|text| Ok(self.string(text, scalar)?.into_element()?.unwrap_or_default()))
    }

    fn single(&self, value: &Value, schema: Option<&Schema>, scalar: Scalar) -> anyhow::Result<Parameter> {
        let takes_text = matches!(scalar, Scalar::Text { .. } | Scalar::ShortText { .. } | Scalar::UserDefined);
        let takes_time =
            matches!(scalar, Scalar::Date | Scalar::Time { .. } | Scalar::Timestamp { .. } | Scalar::Interval { .. });
        match (value, scalar) {
            (Value::Int(number), Scalar::Integer) => Ok(number.to_string().into()),
            (Value::Int(number), _) => match TimeType::of(schema) {
                Some(time) if takes_time || Temporal::of(schema).is_some() => self.count(*number, time, scalar),
                _ => self.number(number.to_string(), scalar),
            },
            (Value::Float(number), Scalar::Real) if f64::from(*number as f32) == *number => {
                Ok(format!("{:?}", *number as f32).into())
            }
            (Value::Float(number), _) if schema.is_some_and(|schema| schema.kind == Type::Float32) => {
                self.number(format!("{:?}", *number as f32), scalar)
            }
            (Value::Float(number), Scalar::Double) => Ok(format!("{number:?}").into()),
            (Value::Float(number), _) => self.number(format!("{number:?}"), scalar),
            (Value::Decimal(text), Scalar::Double)
                if schema.is_none() && Number::parse(text).is_some_and(Number::is_printed_double) =>
            {
                Ok(text.clone().into())
            }
            (Value::Decimal(text), _) => self.number(text.clone(), scalar),
            (Value::String(text), Scalar::Bytes) => self.string_as_bytes(text, schema.is_some()),
            (Value::String(text), _) => self.string(text, scalar),
            (Value::Bytes(bytes), Scalar::Bytes) => Ok(to_bytea(bytes).into()),
            (Value::Bytes(bytes), _) if takes_text => self.string(&to_bytea(bytes), scalar),
            (Value::Boolean(flag), _) if takes_text || matches!(scalar, Scalar::Boolean | Scalar::Json) => {
                self.string(&flag.to_string(), scalar)
            }
            (Value::Array(_) | Value::Object(_) | Value::Map(_), _) if takes_text || scalar == Scalar::Json => {
                self.string(str::from_utf8(&json::to_text(value, schema)?)?, scalar)
            }
            _ => bail!("{} does not fit the column's type", value.type_name()),
        }
    }

    fn number(&self, text: String, scalar: Scalar) -> anyhow::Result<Parameter> {
        // NaN and infinity have no digits to round, and the server refuses them where they do not fit.
        let number = Number::parse(&text);
        let is_kept = match scalar {
            Scalar::Integer | Scalar::ObjectId => {
                ensure!(scalar == Scalar::Integer || !text.starts_with('-'), "an oid cannot be negative");
                return Ok(number.and_then(Number::integer_text).unwrap_or(text).into());
            }
            Scalar::Numeric { scale: Some(scale) } => number.is_none_or(|number| number.fits_scale(scale)),
            Scalar::Money { scale } => {
                ensure!(number.is_some(), "the value is not an amount of money");
                number.is_some_and(|number| number.fits_scale(scale))
            }
            Scalar::Real => number.is_none_or(Number::fits_real),
            Scalar::Double => number.is_none_or(Number::fits_double),
            Scalar::Numeric { scale: None } | Scalar::Boolean | Scalar::Json | Scalar::UserDefined => true,
            Scalar::Text { .. } | Scalar::ShortText { .. } => return self.string(&text, scalar),
            Scalar::Date | Scalar::Timestamp { .. } => bail!(
                "a number has no unit of time; list the field in timestamp.fields.list, and set {}",
                EPOCH_UNIT.name
            ),
            Scalar::Time { .. } | Scalar::Interval { .. } => {
                bail!("a number has no unit of time; send a string, or a schema with a logical type")
            }
            Scalar::Bytes | Scalar::BuiltIn => bail!("a number does not fit the column's type"),
        };
        self.require(is_kept, ROUNDED)?;
        Ok(text.into())
    }

    fn string(&self, text: &str, scalar: Scalar) -> anyhow::Result<Parameter> {
        match scalar {
            Scalar::Text { max_chars } => {
                self.require(max_chars.is_none_or(|max| text.len() <= max || text.chars().count() <= max), ROUNDED)?;
            }
            Scalar::ShortText { max_bytes } => self.require(text.len() <= max_bytes, ROUNDED)?,
            Scalar::Integer | Scalar::ObjectId | Scalar::Numeric { .. } | Scalar::Real | Scalar::Double => {
                let text = text.trim_ascii();
                let is_word = !text.contains(|character: char| character.is_ascii_digit());
                ensure!(is_word || Number::parse(text).is_some(), "the string is not a decimal number");
                self.require(!has_ignored_prefix(text), REINTERPRETED)?;
                return self.number(text.to_owned(), scalar);
            }
            Scalar::Money { scale } => {
                // The server skips what it does not understand, and reads an empty string as zero.
                let amount = text.trim_ascii().replace(['$', ','], "");
                let last_digits = text.rsplit(|next: char| !next.is_ascii_digit()).find(|run| !run.is_empty());
                // In another locale's format, the last digits are the fraction.
                let is_local = last_digits.is_some_and(|run| scale == 0 || run.len() <= scale as usize);
                let number = Number::parse(&amount);
                self.require(!has_ignored_prefix(&amount), REINTERPRETED)?;
                self.require(number.map_or(is_local, |number| number.fits_scale(scale)), ROUNDED)?;
            }
            Scalar::Date | Scalar::Timestamp { .. } => match Moment::parse(text.trim_ascii()) {
                Some(moment) => return self.moment(moment, scalar),
                None => {
                    ensure!(Number::parse(text).is_none() || text.len() == "yyyymmdd".len(), NOT_ISO);
                    self.require(text.trim_start_matches('-').eq_ignore_ascii_case("infinity"), NOT_ISO)?;
                }
            },
            Scalar::Time { digits, has_zone } => {
                let time = TimeOfDay::parse(text.trim_ascii());
                self.require(time.is_some(), NOT_ISO)?;
                let is_kept = |time: TimeOfDay| {
                    fits(Meaning::TimeOfDay.counted_in(1), time.nanos.into(), digits)
                        && (has_zone || time.offset_seconds.unwrap_or(0) == 0)
                };
                self.require(time.is_none_or(is_kept), ROUNDED)?;
            }
            Scalar::Interval { modifier } => {
                let is_count = text.trim_ascii().parse::<f64>().is_ok_and(|count| count.is_normal());
                self.require(!is_count, "a number has no unit of time")?;
                self.require(literal::interval_fits(text, modifier), ROUNDED)?;
            }
            Scalar::Boolean | Scalar::Bytes | Scalar::Json | Scalar::BuiltIn | Scalar::UserDefined => {}
        }
        Ok(text.to_owned().into())
    }

    /// JSON writes bytes as base64, so only a schema distinguishes them from text.
    fn string_as_bytes(&self, text: &str, has_schema: bool) -> anyhow::Result<Parameter> {
        let encoding = if has_schema { Some(Encoding::Utf8) } else { self.bytea_encoding };
        Ok(match encoding {
            Some(Encoding::Utf8) => to_bytea(text.as_bytes()).into(),
            Some(Encoding::Base64) => {
                to_bytea(&BASE64_STANDARD.decode(text).ok().context("the string is not base64")?).into()
            }
            None => {
                bail!("a string without a schema may be text or base64; set {} to base64 or utf8", BYTEA_ENCODING.name)
            }
        })
    }

    fn count(&self, count: i64, time: TimeType, scalar: Scalar) -> anyhow::Result<Parameter> {
        if let Some(text) = logical::infinity(count, time) {
            return match scalar {
                Scalar::Date | Scalar::Timestamp { .. } => self.string(text, scalar),
                _ => self.time_as_text(text, scalar),
            };
        }
        let instant = || Moment::from_epoch(count, time.unit_nanos);
        match time.meaning {
            Meaning::Date => self.date(Moment::from_days(count), scalar),
            Meaning::TimeOfDay => self.time(count.saturating_mul(time.unit_nanos), scalar),
            Meaning::Instant | Meaning::Utc => self.timestamp(instant(), scalar),
            Meaning::Local => {
                let Moment { days, time } = instant();
                self.timestamp(Moment { days, time: TimeOfDay { offset_seconds: None, ..time } }, scalar)
            }
        }
    }

    fn date(&self, date: Moment, scalar: Scalar) -> anyhow::Result<Parameter> {
        match scalar {
            Scalar::Date | Scalar::Timestamp { .. } => self.moment(date, scalar),
            _ => self.time_as_text(&date.date_text(), scalar),
        }
    }

    fn time(&self, nanos: i64, scalar: Scalar) -> anyhow::Result<Parameter> {
        ensure!((0..=NANOS_PER_DAY).contains(&nanos), "the time is not within a day");
        let text = TimeOfDay { nanos, offset_seconds: None }.to_string();
        match scalar {
            Scalar::Time { .. } | Scalar::Interval { .. } => self.string(&text, scalar),
            _ => self.time_as_text(&text, scalar),
        }
    }

    fn timestamp(&self, moment: Moment, scalar: Scalar) -> anyhow::Result<Parameter> {
        match scalar {
            Scalar::Date | Scalar::Timestamp { .. } => self.moment(moment, scalar),
            Scalar::Time { .. } if moment.days == 0 || self.coerces => {
                self.string(&format!("{}{}", moment.time, if moment.is_instant() { "+00" } else { "" }), scalar)
            }
            _ => self.time_as_text(&moment.plain_text(), scalar),
        }
    }

    fn time_as_text(&self, text: &str, scalar: Scalar) -> anyhow::Result<Parameter> {
        match scalar {
            Scalar::Text { .. } | Scalar::ShortText { .. } | Scalar::UserDefined => self.string(text, scalar),
            Scalar::Json => Ok(format!("\"{text}\"").into()),
            _ => bail!("this kind of date or time does not fit the column's type"),
        }
    }

    /// For a date or a timestamp column.
    fn moment(&self, moment: Moment, scalar: Scalar) -> anyhow::Result<Parameter> {
        let time = moment.time_type();
        let nanos = moment.epoch_nanos();
        let Scalar::Timestamp { digits, has_zone } = scalar else {
            // Connect writes a date as its midnight in UTC.
            let time = if moment.time.offset_seconds == Some(0) { Meaning::Utc.counted_in(1) } else { time };
            let is_kept = time.convert(nanos, TimeType::DATE).ok() == Some(moment.days.into());
            self.require(is_kept, "a date column would drop the time of day")?;
            return Ok(moment.date_text().into());
        };
        self.require(fits(time, nanos, digits), ROUNDED)?;
        let needs_zone = !has_zone && !self.is_utc && moment.is_instant();
        Ok(Parameter { text: Some(moment.zoned_text()), needs_zone })
    }

    pub(crate) fn require(&self, is_exact: bool, problem: &str) -> anyhow::Result<()> {
        ensure!(is_exact || self.coerces, "{problem}; change the column, or set {}=true", COERCION.name);
        Ok(())
    }
}

impl Parameter {
    pub(crate) fn text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    pub(crate) fn len(&self) -> usize {
        self.text.as_ref().map_or(0, String::len)
    }

    fn into_element(self) -> anyhow::Result<Option<String>> {
        ensure!(!self.needs_zone, "db.timezone does not apply within arrays, ranges and composites; use timestamptz");
        Ok(self.text)
    }
}

impl From<String> for Parameter {
    fn from(text: String) -> Self {
        Self { text: Some(text), needs_zone: false }
    }
}

impl ToSql for Parameter {
    fn to_sql(&self, _column: &Sql, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Some(text) = &self.text else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_column: &Sql) -> bool {
        true
    }

    fn encode_format(&self, _column: &Sql) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

/// A plus sign or a leading zero, as in a telephone number or a postal code.
fn has_ignored_prefix(text: &str) -> bool {
    matches!(text.trim_start_matches('-').as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..])
}

/// With `include.unknown.datatypes`, a captured value of a type that Debezium lacks is PostgreSQL's text, as bytes.
fn unknown_type_text(cell: &Cell<'_>, column: &Column) -> Option<Value> {
    let takes_bytes = matches!(column.scalar, Scalar::Bytes | Scalar::Text { .. } | Scalar::ShortText { .. });
    if !cell.is_captured || (takes_bytes && (column.shape == Shape::Single || column.scalar == Scalar::Bytes)) {
        return None;
    }
    let text = |value: &Value| match value {
        Value::Null => Some(Value::Null),
        Value::Bytes(bytes) => Some(Value::String(str::from_utf8(bytes).ok()?.to_owned())),
        _ => None,
    };
    match &*cell.value {
        Value::Array(items) if column.shape != Shape::Single => {
            items.iter().map(text).collect::<Option<_>>().map(Value::Array)
        }
        value => text(value),
    }
}

/// Whether a column that keeps this many digits of a second holds the time.
fn fits(time: TimeType, count: i128, digits: u32) -> bool {
    time.convert(count, time.meaning.counted_in(10_i64.pow(9 - digits))).is_ok()
}

/// Converts a literal, or each of its elements and bounds.
fn map_elements(text: &str, shape: Shape, convert: literal::Convert<'_>) -> anyhow::Result<String> {
    match shape {
        Shape::Single => convert(text),
        Shape::Array => literal::map_array(text, convert),
        Shape::Range => literal::map_range(text, convert),
        Shape::ArrayOfRanges => literal::map_array(text, &|range| literal::map_range(range, convert)),
    }
}

type ConvertMember<'a> = &'a dyn Fn(&str, &Column) -> anyhow::Result<String>;

/// Converts the innermost members of the composites in a literal, or the whole literal if its type has none.
fn map_members(text: &str, column: &Column, convert: ConvertMember<'_>) -> anyhow::Result<String> {
    if column.members.is_empty() {
        return convert(text, column);
    }
    map_arrays(text, column.array_levels, &|row| {
        literal::map_row(row, &|index, text| {
            map_members(text, column.members.get(index).context("the value has more members than its type")?, convert)
        })
    })
}

/// Converts the elements within this many levels of array literals.
fn map_arrays(text: &str, levels: i32, convert: literal::Convert<'_>) -> anyhow::Result<String> {
    if levels == 0 { convert(text) } else { literal::map_array(text, &|text| map_arrays(text, levels - 1, convert)) }
}
