//! Debezium's logical types as the values that PostgreSQL reads.
//!
//! A value is converted only for a column of its own kind. Any other column takes it as its schema's base type, so a
//! `bigint` column takes a timestamp's count and a `jsonb` column takes a struct.

use std::fmt::Write as _;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::time::{DEBEZIUM_PACKAGE, Meaning, NANOS_PER_DAY, NANOS_PER_MILLI, NANOS_PER_SECOND, TimeType};
use vltava_connect_api::{Fields, Schema, Text, Type, Value};
use vltava_connect_converters::json;
use vltava_schema::Decimal;

use super::calendar::{Moment, TimeOfDay};
use super::{geometry, literal};

const NANOS_PER_MICRO: i64 = 1000;

/// What the JDBC driver has for an infinite timestamp, and the count if that overflows. The releases of Debezium take
/// the first as milliseconds or as microseconds.
const INFINITE_COUNTS: [(i64, i64, &str); 2] =
    [(9_223_372_036_825_200_000, i64::MAX, "infinity"), (-9_223_372_036_832_400_000, i64::MIN, "-infinity")];

/// The days that the releases of Debezium have for an infinite date. Those near -622,000,000 are the driver's timestamps,
/// which overflow and depend on the JVM's zone. No date of PostgreSQL's is among them.
const INFINITE_DAYS: [(i32, &str); 7] = [
    (2_146_033_979, "infinity"),
    (-2_147_472_692, "infinity"),
    (-622_191_234, "infinity"),
    (-622_191_233, "infinity"),
    (-2_147_472_691, "-infinity"),
    (-625_821_272, "-infinity"),
    (-625_821_271, "-infinity"),
];

const MAX_BITS: usize = 83_886_080;

/// The parameter that `column.propagate.source.type` adds.
const SOURCE_TYPE: &str = "__debezium.source.column.type";

/// The built-in types that a schema does not tell apart without [`SOURCE_TYPE`].
pub(crate) const PROPAGATED_TYPES: &str = "box cidr daterange inet int4range int8range jsonb lseg macaddr macaddr8 money numeric \
    numrange oid path polygon tsrange tstzrange varbit";

/// The value for a column, or for the elements of one, whose type has this name. `None` if it needs no conversion.
pub(crate) fn convert(value: &Value, schema: Option<&Schema>, type_name: &str) -> anyhow::Result<Option<Value>> {
    let name = schema.and_then(|schema| schema.name.as_deref()).unwrap_or_default();
    let text = match (value, type_name) {
        (Value::Null, _) => None,
        (Value::Array(items), _) => return convert_items(items, schema, |item, it| convert(item, Some(it), type_name)),
        (_, "date" | "time" | "timetz" | "timestamp" | "timestamptz" | "interval") => temporal(value, name)?,
        (Value::Object(fields), "numeric" | "money" | "float4" | "float8" | "int2" | "int4" | "int8")
            if name == "io.debezium.data.VariableScaleDecimal" =>
        {
            let Some(Value::Bytes(digits)) = fields.get("value") else { bail!("the decimal has no digits") };
            let scale = i32::try_from(integer(fields, "scale"))?;
            return Ok(Some(Value::Decimal(Decimal::from_bytes(digits, scale)?.to_string())));
        }
        (Value::String(text), "numeric" | "float4" | "float8") => special_value(text).map(str::to_owned),
        (Value::Boolean(flag), "bit" | "varbit") => Some(u8::from(*flag).to_string()),
        (Value::Bytes(bytes), "bit" | "varbit") if name == "io.debezium.data.Bits" => {
            Some(bits(bytes, schema.and_then(bit_count).filter(|_| type_name == "bit").unwrap_or(1)))
        }
        (Value::Object(entries), "hstore") => Some(hstore(entries)?),
        (Value::String(text), "hstore") if name == "io.debezium.data.Json" => match json::from_text(text, None)? {
            Value::Object(entries) => Some(hstore(&entries)?),
            other => bail!("{} does not fit hstore", other.type_name()),
        },
        // Protobuf drops the schema's name.
        (Value::String(text), "hstore") if let Ok(Value::Object(entries)) = json::from_text(text, None) => {
            Some(hstore(&entries)?)
        }
        (Value::Object(fields), "sparsevec") => Some(sparse_vector(fields)?),
        (Value::Object(fields), _) if name.starts_with("io.debezium.data.geometry.") => {
            geometry::text(fields, type_name)?
        }
        _ => None,
    };
    Ok(text.map(Value::String))
}

/// The value as for a column of its own type, if it would otherwise be a count, bytes or a struct.
pub(crate) fn readable(value: &Value, schema: &Schema) -> anyhow::Result<Option<Value>> {
    match value {
        Value::Array(items) => convert_items(items, Some(schema), readable),
        Value::Int(_) | Value::Bytes(_) | Value::Object(_) if let Some(own) = sql_type(schema, value) => {
            convert(value, Some(schema), own.split_once('(').map_or(&own, |(name, _)| name))
        }
        _ => Ok(None),
    }
}

/// The type of a new column, if the schema is one of Debezium's own.
pub(crate) fn sql_type(schema: &Schema, value: &Value) -> Option<String> {
    let propagated = schema.parameters.get(SOURCE_TYPE).filter(|_| !matches!(schema.kind, Type::Array(_)));
    let is_propagated = |name: &&str| propagated.is_some_and(|given| given.eq_ignore_ascii_case(name));
    if let Some(name) = PROPAGATED_TYPES.split_whitespace().find(is_propagated) {
        return Some(name.to_owned());
    }
    let name = match schema.name.as_deref()?.strip_prefix("io.debezium.")? {
        "time.Date" | "time.IsoDate" | "time.StructuredDate" => "date",
        "time.Time" | "time.MicroTime" | "time.NanoTime" | "time.IsoTime" | "time.StructuredTime" => "time",
        "time.ZonedTime" | "time.StructuredZonedTime" => "timetz",
        "time.Timestamp" | "time.MicroTimestamp" | "time.NanoTimestamp" => "timestamp",
        "time.IsoTimestamp" | "time.StructuredTimestamp" => "timestamp",
        "time.ZonedTimestamp" | "time.StructuredZonedTimestamp" => "timestamptz",
        "time.MicroDuration" | "time.NanoDuration" | "time.Interval" | "time.StructuredDuration" => "interval",
        "data.VariableScaleDecimal" => "numeric",
        "data.Bits" => return Some(bit_count(schema).map_or("varbit".to_owned(), |count| format!("bit({count})"))),
        "data.Json" => "json",
        "data.Uuid" => "uuid",
        "data.Xml" => "xml",
        "data.Tsvector" => "tsvector",
        "data.geometry.Point" => "point",
        "data.geometry.Circle" => "circle",
        "data.geometry.Line" => "line",
        "data.geometry.Geometry" => geometry::built_in_type(value)?,
        _ => return None,
    };
    Some(name.to_owned())
}

/// The text of a count that stands for an infinite date or timestamp. Other stages pass such a count on like any other.
pub(crate) fn infinity(count: i64, time: TimeType) -> Option<&'static str> {
    match time.meaning {
        Meaning::Date => infinite_date(count),
        Meaning::TimeOfDay => None,
        Meaning::Instant | Meaning::Local | Meaning::Utc => infinite_timestamp(count, time.unit_nanos),
    }
}

fn convert_items(
    items: &[Value],
    schema: Option<&Schema>,
    convert: impl Fn(&Value, &Schema) -> anyhow::Result<Option<Value>>,
) -> anyhow::Result<Option<Value>> {
    let Some(Type::Array(schema)) = schema.map(|schema| &schema.kind) else { return Ok(None) };
    let mut converted = None;
    for (index, item) in items.iter().enumerate() {
        if let Some(item) = convert(item, schema)? {
            converted.get_or_insert_with(|| items.to_vec())[index] = item;
        }
    }
    Ok(converted.map(Value::Array))
}

fn temporal(value: &Value, name: &str) -> anyhow::Result<Option<String>> {
    let nanos = |count: &i64, unit: i64| i128::from(*count) * i128::from(unit);
    Ok(Some(match (value, name.strip_prefix(DEBEZIUM_PACKAGE).unwrap_or_default()) {
        (Value::Int(days), "") if name == Schema::DATE => return Ok(infinite_date(*days).map(str::to_owned)),
        (Value::Int(count), "") if name == Schema::TIMESTAMP => {
            return Ok(infinite_timestamp(*count, NANOS_PER_MILLI).map(str::to_owned));
        }
        (Value::Int(days), "Date") => {
            infinite_date(*days).map_or_else(|| Moment::from_days(*days).date_text(), str::to_owned)
        }
        (Value::Int(count), "Time") => clock(nanos(count, NANOS_PER_MILLI)),
        (Value::Int(count), "MicroTime") => clock(nanos(count, NANOS_PER_MICRO)),
        (Value::Int(count), "NanoTime") => clock(nanos(count, 1)),
        (Value::Int(count), "Timestamp") => timestamp(*count, NANOS_PER_MILLI),
        (Value::Int(count), "MicroTimestamp") => timestamp(*count, NANOS_PER_MICRO),
        (Value::Int(count), "NanoTimestamp") => timestamp(*count, 1),
        (Value::Int(count), "MicroDuration") => duration(nanos(count, NANOS_PER_MICRO)),
        (Value::Int(count), "NanoDuration") => duration(nanos(count, 1)),
        (Value::String(text), "Interval") => return Ok(iso_interval(text)),
        (Value::String(text), "ZonedTimestamp") => with_era(text),
        // These end with `Z` although they have no zone.
        (Value::String(text), "IsoTime") => text.trim_end_matches('Z').to_owned(),
        (Value::String(text), kind @ ("IsoDate" | "IsoTimestamp")) => {
            let text = with_era(text.trim_end_matches('Z'));
            let infinity = Moment::parse(&text).and_then(|moment| match kind {
                "IsoDate" => infinite_date(moment.days),
                _ => infinite_timestamp(moment.epoch_nanos(), 1),
            });
            infinity.map_or(text, str::to_owned)
        }
        (Value::Object(fields), "StructuredDuration") => {
            let part = |name| i128::from(integer(fields, name));
            let seconds = (part("hours") * 60 + part("minutes")) * 60 + part("seconds");
            interval(part("years") * 12 + part("months"), part("days"), nanos_of(seconds) + part("nanos"))
        }
        (Value::Object(fields), kind) if kind.starts_with("Structured") => structured(fields),
        _ => return Ok(None),
    }))
}

fn infinite_date(days: i64) -> Option<&'static str> {
    INFINITE_DAYS.into_iter().find(|(marker, _)| *marker == days as i32).map(|(_, text)| text)
}

fn infinite_timestamp(count: impl Into<i128>, unit_nanos: i64) -> Option<&'static str> {
    let count = count.into();
    let is_marker = |(marker, overflow, _): &(i64, i64, _)| {
        let is_in = |unit: i64| count * i128::from(unit_nanos) == i128::from(*marker) * i128::from(unit);
        count == i128::from(*overflow) || is_in(NANOS_PER_MILLI) || is_in(NANOS_PER_MICRO)
    };
    INFINITE_COUNTS.into_iter().find(is_marker).map(|(.., text)| text)
}

/// A local time, which Debezium counts as if it were in UTC.
fn timestamp(count: i64, unit_nanos: i64) -> String {
    infinite_timestamp(count, unit_nanos)
        .map_or_else(|| Moment::from_epoch(count, unit_nanos).plain_text(), str::to_owned)
}

/// ISO 8601 signs the years outside 0 to 9999, and its year 0 is 1 BC.
fn with_era(text: &str) -> String {
    let (sign, unsigned) = text.strip_prefix('-').map_or((1, text.trim_start_matches('+')), |rest| (-1, rest));
    match unsigned.split_once('-').and_then(|(year, rest)| Some((sign * i64::from(year.parse::<u32>().ok()?), rest))) {
        Some((year @ ..=0, rest)) => format!("{:04}-{rest} BC", 1 - year),
        Some(_) => unsigned.to_owned(),
        None => text.to_owned(),
    }
}

/// A date, a time or both, with an offset if the struct has one.
fn structured(fields: &Fields) -> String {
    if let Some(Value::String(special)) = fields.get("specialValue") {
        return special_value(special).unwrap_or(special).to_owned();
    }
    let part = |name| i128::from(integer(fields, name));
    let has = |name| fields.contains_key(name);
    let date = has("year").then(|| format!("{:+05}-{:02}-{:02}", part("year"), part("month"), part("day")));
    let time = has("hour").then(|| {
        let time = clock(nanos_of((part("hour") * 60 + part("minute")) * 60 + part("second")) + part("nanos"));
        let offset = part("offsetSeconds");
        let zone =
            has("offsetSeconds").then(|| format!("{}{}", if offset < 0 { "" } else { "+" }, clock(nanos_of(offset))));
        time + &zone.unwrap_or_default()
    });
    with_era(&[date, time].into_iter().flatten().collect::<Vec<_>>().join("T"))
}

fn special_value(text: &str) -> Option<&'static str> {
    match text {
        "POSITIVE_INFINITY" => Some("infinity"),
        "NEGATIVE_INFINITY" => Some("-infinity"),
        _ => None,
    }
}

/// Reads `PnYnMnDTnHnMnS`, where each number has its own sign.
pub(crate) fn iso_interval(text: &str) -> Option<String> {
    let parts: Vec<_> = text.strip_prefix('P')?.split(['Y', 'M', 'D', 'T', 'H', 'S']).collect();
    let [years, months, days, "", hours, minutes, seconds, ""] = parts[..] else { return None };
    let number = |text: &str| text.parse::<i64>().ok().map(i128::from);
    let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    let nanos = number(&format!("{whole}{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
    let time = nanos_of((number(hours)? * 60 + number(minutes)?) * 60) + nanos;
    Some(interval(number(years)? * 12 + number(months)?, number(days)?, time))
}

fn duration(nanos: i128) -> String {
    interval(0, nanos / i128::from(NANOS_PER_DAY), nanos % i128::from(NANOS_PER_DAY))
}

/// As PostgreSQL prints it, which shows whether a column such as `interval day` holds it.
fn interval(months: i128, days: i128, nanos: i128) -> String {
    let parts = [(months / 12, "years"), (months % 12, "mons"), (days, "days")];
    let parts = parts.into_iter().filter(|(count, _)| *count != 0).map(|(count, unit)| format!("{count} {unit}"));
    parts.chain([clock(nanos)]).collect::<Vec<_>>().join(" ")
}

/// Any number of hours, with minutes and seconds.
fn clock(nanos: i128) -> String {
    let hour = nanos_of(3600);
    let rest = TimeOfDay { nanos: (nanos.abs() % hour) as i64, offset_seconds: None }.to_string();
    format!("{}{:02}{}", if nanos < 0 { "-" } else { "" }, nanos.abs() / hour, &rest["00".len()..])
}

fn nanos_of(seconds: i128) -> i128 {
    seconds * i128::from(NANOS_PER_SECOND)
}

/// Zero if it is null.
fn integer(fields: &Fields, name: &str) -> i64 {
    if let Some(Value::Int(number)) = fields.get(name) { *number } else { 0 }
}

fn bit_count(schema: &Schema) -> Option<usize> {
    schema.parameters.get("length")?.parse().ok().filter(|count| (1..=MAX_BITS).contains(count))
}

/// The bytes are a little-endian number, so they do not tell how many zeros lead.
fn bits(bytes: &[u8], min_count: usize) -> String {
    let digits: String = bytes.iter().rev().map(|byte| format!("{byte:08b}")).collect();
    let digits = digits.trim_start_matches('0');
    "0".repeat(min_count.saturating_sub(digits.len())) + digits
}

fn hstore(entries: &Fields) -> anyhow::Result<String> {
    let mut text = String::new();
    for (key, value) in entries {
        let value = match value {
            Value::Null => "NULL".to_owned(),
            Value::String(text) => literal::quote_element(text),
            other => bail!("hstore holds strings, not {}", other.type_name()),
        };
        write!(text, "{}{}=>{value}", if text.is_empty() { "" } else { "," }, literal::quote_element(key))?;
    }
    Ok(text)
}

fn sparse_vector(fields: &Fields) -> anyhow::Result<String> {
    let Value::Map(entries) = fields.get("vector").context("the struct is no sparse vector")? else {
        bail!("a sparse vector needs a schema")
    };
    let dimensions = integer(fields, "dimensions");
    ensure!(dimensions > 0, "the sparse vector has no dimensions");
    let entries = entries.iter().map(|(index, value)| format!("{}:{}", Text(index, None), Text(value, None)));
    Ok(format!("{{{}}}/{dimensions}", entries.collect::<Vec<_>>().join(",")))
}
