//! Connect's dates and times, and their text. All are in UTC and in the Gregorian calendar.
//!
//! Invariant: a time's unit and zone are in its schema (`TimeType`). `TimeType::convert` decides whether another type
//! holds it, for converters and sinks alike.

mod format;
mod parse;
mod unit;

use anyhow::Context as _;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::{Schema, Type};

pub use format::DateFormat;
pub use unit::{DEBEZIUM_PACKAGE, Meaning, NANOS_PER_DAY, NANOS_PER_MILLI, NANOS_PER_SECOND, TimeType};

const DAY_MS: i64 = 86_400_000;

/// The logical types that are integers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Temporal {
    Date,
    Time,
    Timestamp,
}

impl Temporal {
    pub fn of(schema: Option<&Schema>) -> Option<Self> {
        match schema?.name.as_deref()? {
            Schema::DATE => Some(Self::Date),
            Schema::TIME => Some(Self::Time),
            Schema::TIMESTAMP => Some(Self::Timestamp),
            _ => None,
        }
    }

    pub fn schema(self) -> Schema {
        match self {
            Self::Date => Schema::logical(Type::Int32, Schema::DATE),
            Self::Time => Schema::logical(Type::Int32, Schema::TIME),
            Self::Timestamp => Schema::logical(Type::Int64, Schema::TIMESTAMP),
        }
    }

    /// The milliseconds since 1970 of a value of this type.
    pub const fn millis(self, value: i64) -> i64 {
        match self {
            Self::Date => value.saturating_mul(DAY_MS),
            Self::Time | Self::Timestamp => value,
        }
    }

    /// The part of an instant that this type holds.
    pub const fn value(self, millis: i64) -> i64 {
        match self {
            Self::Date => millis.div_euclid(DAY_MS),
            Self::Time => millis.rem_euclid(DAY_MS),
            Self::Timestamp => millis,
        }
    }

    /// The part of an instant that this type holds, in ISO 8601.
    pub fn iso_text(self, millis: i64) -> anyhow::Result<String> {
        let civil = civil(millis)?;
        Ok(match self {
            Self::Date => civil.date().to_string(),
            Self::Time => format!("{:.3}Z", civil.time()),
            Self::Timestamp => format!("{civil:.3}Z"),
        })
    }

    /// A value as text for headers and strings. Kafka writes any timestamp at midnight as a date, which drops the zone of
    /// an instant, so here only a local timestamp is shortened. Kafka also drops the date before 2 January 1970.
    pub fn text(self, value: i64, is_local: bool) -> anyhow::Result<String> {
        let is_date = is_local && self == Self::Timestamp && value > 0 && value % DAY_MS == 0;
        let text = if is_date { Self::Date } else { self }.iso_text(self.millis(value))?;
        Ok(if is_local { text.replace('Z', "") } else { text })
    }
}

/// Reads exactly what [`Temporal::iso_text`] writes.
pub fn parse_iso(text: &str) -> Option<i64> {
    let candidates = [
        (Temporal::Timestamp, text.to_owned()),
        (Temporal::Date, format!("{text}T00:00Z")),
        (Temporal::Time, format!("1970-01-01T{text}")),
    ];
    candidates.into_iter().find_map(|(kind, complete)| {
        let millis = complete.parse::<jiff::Timestamp>().ok()?.as_millisecond();
        (kind.iso_text(millis).ok()? == text).then_some(millis)
    })
}

/// The nanoseconds since 1970 of a string whose schema says that it is an instant in ISO 8601.
pub fn parse_zoned(text: &str, schema: Option<&Schema>) -> Option<i128> {
    if schema?.name.as_deref()?.strip_prefix(DEBEZIUM_PACKAGE)? != "ZonedTimestamp" {
        return None;
    }
    Some(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond())
}

fn civil(millis: i64) -> anyhow::Result<DateTime> {
    let instant =
        jiff::Timestamp::from_millisecond(millis).ok().context("the time is outside the years -9999 to 9999")?;
    Ok(Offset::UTC.to_datetime(instant))
}
