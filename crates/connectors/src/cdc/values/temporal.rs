//! Dates, times and intervals in each `time.precision.mode` and `interval.handling.mode`.

use anyhow::Context as _;
use vltava_connect_api::time::{NANOS_PER_DAY, NANOS_PER_SECOND};
use vltava_connect_api::{Schema, Type, Value};

use super::schemas::Rounding;
use crate::postgres::values::calendar::{Moment, TimeOfDay};

/// Debezium's microseconds for `infinity` and `-infinity`.
const INFINITE_MICROS: [i64; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];

/// Debezium's days for them.
const INFINITE_DAYS: [i64; 2] = [-2_147_472_692, -2_147_472_691];

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i128 = 86_400_000_000;

/// A twelfth of 365.25 days.
const MICROS_PER_MONTH: i128 = MICROS_PER_DAY * 1461 / 48;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeMode {
    Adaptive,
    AdaptiveTimeMicroseconds,
    Fixed(Form),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Kafka's own logical types, in milliseconds.
    Connect,
    Millis,
    Micros,
    Nanos,
    Iso,
}

#[derive(Clone, Copy)]
pub(crate) enum Temporal {
    Date(Form),
    Time(Form),
    Timestamp(Form),
    ZonedTimestamp {
        digits: u8,
    },
    ZonedTime {
        keeps_offset: bool,
    },
    /// Microseconds. Only a user who has chosen them gets a month as an average.
    Duration {
        is_chosen: bool,
    },
    Interval,
}

#[derive(Default)]
struct Interval {
    months: i64,
    days: i64,
    micros: i128,
}

impl TimeMode {
    pub(crate) const NAMES: &[(&str, Self)] = &[
        ("adaptive", Self::Adaptive),
        ("adaptive_time_microseconds", Self::AdaptiveTimeMicroseconds),
        ("connect", Self::Fixed(Form::Connect)),
        ("isostring", Self::Fixed(Form::Iso)),
        ("microseconds", Self::Fixed(Form::Micros)),
        ("nanoseconds", Self::Fixed(Form::Nanos)),
    ];

    pub(crate) const fn date(self) -> Temporal {
        Temporal::Date(self.form(0))
    }

    pub(crate) const fn time(self, digits: u8) -> Temporal {
        Temporal::Time(if matches!(self, Self::AdaptiveTimeMicroseconds) { Form::Micros } else { self.form(digits) })
    }

    pub(crate) const fn timestamp(self, digits: u8) -> Temporal {
        Temporal::Timestamp(self.form(digits))
    }

    const fn form(self, digits: u8) -> Form {
        match self {
            Self::Fixed(form) => form,
            _ if digits <= 3 => Form::Millis,
            _ => Form::Micros,
        }
    }
}

impl Temporal {
    pub(crate) fn schema(self) -> Schema {
        let (kind, name) = match self {
            Self::Date(Form::Connect) => return Schema::logical(Type::Int32, Schema::DATE),
            Self::Time(Form::Connect) => return Schema::logical(Type::Int32, Schema::TIME),
            Self::Timestamp(Form::Connect) => return Schema::logical(Type::Int64, Schema::TIMESTAMP),
            Self::Date(Form::Iso) => (Type::String, "IsoDate"),
            Self::Date(_) => (Type::Int32, "Date"),
            Self::Time(Form::Millis) => (Type::Int32, "Time"),
            Self::Time(Form::Micros) => (Type::Int64, "MicroTime"),
            Self::Time(Form::Nanos) => (Type::Int64, "NanoTime"),
            Self::Time(Form::Iso) => (Type::String, "IsoTime"),
            Self::Timestamp(Form::Millis) => (Type::Int64, "Timestamp"),
            Self::Timestamp(Form::Micros) => (Type::Int64, "MicroTimestamp"),
            Self::Timestamp(Form::Nanos) => (Type::Int64, "NanoTimestamp"),
            Self::Timestamp(Form::Iso) => (Type::String, "IsoTimestamp"),
            Self::ZonedTimestamp { .. } => (Type::String, "ZonedTimestamp"),
            Self::ZonedTime { .. } => (Type::String, "ZonedTime"),
            Self::Duration { .. } => (Type::Int64, "MicroDuration"),
            Self::Interval => (Type::String, "Interval"),
        };
        Schema::logical(kind, &format!("io.debezium.time.{name}"))
    }

    /// The literal of the value 0.
    pub(crate) const fn epoch(self) -> &'static str {
        match self {
            Self::Date(_) => "1970-01-01",
            Self::Timestamp(_) | Self::ZonedTimestamp { .. } => "1970-01-01 00:00:00",
            Self::Time(_) | Self::ZonedTime { .. } | Self::Duration { .. } | Self::Interval => "00:00:00",
        }
    }

    /// The session's time zone is UTC.
    pub(crate) fn read(self, text: &str, rounding: &mut Rounding) -> anyhow::Result<Value> {
        let infinity = ["infinity", "-infinity"].iter().position(|name| *name == text);
        let moment = || Moment::parse(text).context("invalid date");
        let time = || TimeOfDay::parse(text).context("invalid time");
        let interval = || Interval::parse(text).context("an infinite interval needs interval.handling.mode=string");
        Ok(match (self, infinity) {
            (
                Self::ZonedTimestamp { .. } | Self::Timestamp(Form::Iso) | Self::Date(Form::Iso) | Self::Interval,
                Some(_),
            ) => Value::String(text.to_owned()),
            (Self::Date(_), Some(sign)) => Value::Int(INFINITE_DAYS[sign]),
            (Self::Timestamp(Form::Nanos), Some(sign)) => Value::Int([i64::MAX, i64::MIN][sign]),
            (Self::Timestamp(Form::Micros), Some(sign)) => Value::Int(INFINITE_MICROS[sign]),
            (Self::Timestamp(_), Some(sign)) => Value::Int(INFINITE_MICROS[sign] / 1000),
            (Self::Date(Form::Iso) | Self::Timestamp(Form::Iso), _) => iso(text, 0).context("invalid date")?,
            (Self::ZonedTimestamp { digits }, _) => iso(text, digits.into()).context("invalid date")?,
            (Self::Date(_), _) => Value::Int(moment()?.days),
            (Self::Timestamp(form), _) => form.count(moment()?.epoch_nanos())?,
            (Self::ZonedTime { keeps_offset: true }, _) => offset_time(time()?),
            (Self::Time(Form::Iso) | Self::ZonedTime { .. }, _) => utc_time(time()?, rounding),
            (Self::Time(form), _) => form.count(time()?.nanos.into())?,
            (Self::Duration { is_chosen }, _) => interval()?.duration(is_chosen, rounding)?,
            (Self::Interval, _) => interval()?.iso(),
        })
    }
}

impl Form {
    fn count(self, nanos: i128) -> anyhow::Result<Value> {
        let unit = match self {
            Self::Nanos => 1,
            Self::Micros => 1000,
            _ => 1_000_000,
        };
        let count = i64::try_from(nanos.div_euclid(unit)).ok();
        count.map(Value::Int).context("the timestamp is out of range; time.precision.mode=isostring holds all")
    }
}

impl Interval {
    /// Reads `-1 years 2 mons +3 days -04:05:06.7`.
    fn parse(text: &str) -> Option<Self> {
        let mut interval = Self::default();
        let mut words = text.split(' ');
        while let Some(word) = words.next() {
            if let Some((hours, rest)) = word.split_once(':') {
                let within_hour = TimeOfDay::parse(&format!("0:{rest}"))?.nanos / 1000;
                let micros = hours.parse::<i128>().ok()?.abs() * 3_600_000_000 + i128::from(within_hour);
                interval.micros = if word.starts_with('-') { -micros } else { micros };
                continue;
            }
            let count: i64 = word.parse().ok()?;
            match words.next()?.trim_end_matches('s') {
                "year" => interval.months += 12 * count,
                "mon" => interval.months += count,
                "day" => interval.days = count,
                _ => return None,
            }
        }
        Some(interval)
    }

    fn duration(self, is_chosen: bool, rounding: &mut Rounding) -> anyhow::Result<Value> {
        if self.months != 0 && !is_chosen {
            *rounding = Some(
                "a month would become 30.4375 days; set interval.handling.mode to string, or to numeric to accept that",
            );
        }
        let micros = i128::from(self.months) * MICROS_PER_MONTH + i128::from(self.days) * MICROS_PER_DAY + self.micros;
        let micros = i64::try_from(micros).ok();
        micros.map(Value::Int).context("the interval is out of range; interval.handling.mode=string holds all")
    }

    fn iso(self) -> Value {
        let Self { months, days, micros } = self;
        let minutes = micros / i128::from(60 * MICROS_PER_SECOND);
        let rest = (micros % i128::from(60 * MICROS_PER_SECOND)) as i64;
        let sign = if rest < 0 { "-" } else { "" };
        let seconds = format!("{sign}{}.{:06}", rest.abs() / MICROS_PER_SECOND, rest.abs() % MICROS_PER_SECOND);
        let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
        let years = months / 12;
        let months = months % 12;
        let hours = minutes / 60;
        let minutes = minutes % 60;
        Value::String(format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S"))
    }
}

/// A date or a timestamp as Java writes it in UTC, with at least `digits` decimal places.
fn iso(text: &str, digits: usize) -> Option<Value> {
    let (text, is_before_christ) = text.strip_suffix(" BC").map_or((text, false), |text| (text, true));
    let (year, rest) = text.strip_suffix("+00").unwrap_or(text).split_once('-')?;
    let mut iso = String::with_capacity(32);
    match (is_before_christ, year) {
        (true, "0001") => iso.push_str("0000"),
        (true, _) => iso.push_str(&format!("-{:04}", year.parse::<u32>().ok()?.checked_sub(1)?)),
        (false, _) => iso.extend([if year.len() > 4 { "+" } else { "" }, year]),
    }
    match rest.split_once(' ') {
        Some((day, time)) => iso.extend(["-", day, "T", time]),
        None => iso.extend(["-", rest]),
    }
    let places = rest.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    if places == 0 && digits > 0 {
        iso.push('.');
    }
    iso.extend(std::iter::repeat_n('0', digits.saturating_sub(places)));
    iso.push('Z');
    Some(Value::String(iso))
}

/// As Java writes an `OffsetTime`.
fn offset_time(time: TimeOfDay) -> Value {
    let offset = time.offset_seconds.unwrap_or(0);
    if offset == 0 {
        return Value::String(format!("{time}Z"));
    }
    let sign = if offset < 0 { '-' } else { '+' };
    let clock = TimeOfDay { nanos: offset.abs() * NANOS_PER_SECOND, offset_seconds: None }.to_string();
    Value::String(format!("{time}{sign}{}", clock.strip_suffix(":00").unwrap_or(&clock)))
}

fn utc_time(time: TimeOfDay, rounding: &mut Rounding) -> Value {
    let offset = time.offset_seconds.unwrap_or(0);
    if offset != 0 {
        *rounding = Some("the time would lose its offset, which only a connector with new topics keeps");
    }
    let nanos =
        if offset == 0 { time.nanos } else { (time.nanos - offset * NANOS_PER_SECOND).rem_euclid(NANOS_PER_DAY) };
    Value::String(format!("{}Z", TimeOfDay { nanos, offset_seconds: None }))
}
