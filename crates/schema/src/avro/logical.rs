//! Avro's logical types, and their values as text.

use jiff::civil::{Date, DateTime, Time};

use super::{Kind, Type, Value};
use crate::limits::MAX_DECIMAL_DIGITS;
use crate::time::{EPOCH, civil, format_instant, has_offset, parse_instant, refuse_leap_second};
use crate::wire::Guid;
use crate::{DataError, Decimal, Json, Members};

const NANOS_PER_DAY: i128 = 86_400_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Logical {
    Decimal {
        precision: u32,
        scale: i16,
    },
    /// A UUID in 16 bytes. One in a string needs no conversion.
    Uuid,
    Date,
    Time(Unit),
    Timestamp(Unit),
    LocalTimestamp(Unit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Logical {
    /// As the specification requires, an unknown or invalid logical type is ignored.
    pub(super) fn of(kind: &Kind, properties: &Members) -> Option<Self> {
        Some(match (properties.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(1..=MAX_DECIMAL_DIGITS)) => {
                let precision = properties.get("precision")?.to_integer().ok().filter(|precision| *precision > 0)?;
                let scale: i16 = properties.get("scale").map_or(Ok(0), Json::to_integer).ok()?;
                (u32::try_from(scale).ok()? <= precision).then_some(Self::Decimal { precision, scale })?
            }
            ("uuid", Kind::Fixed(16)) => Self::Uuid,
            ("date", Kind::Int) => Self::Date,
            ("time-millis", Kind::Int) => Self::Time(Unit::Millis),
            ("time-micros", Kind::Long) => Self::Time(Unit::Micros),
            ("timestamp-millis", Kind::Long) => Self::Timestamp(Unit::Millis),
            ("timestamp-micros", Kind::Long) => Self::Timestamp(Unit::Micros),
            ("timestamp-nanos", Kind::Long) => Self::Timestamp(Unit::Nanos),
            ("local-timestamp-millis", Kind::Long) => Self::LocalTimestamp(Unit::Millis),
            ("local-timestamp-micros", Kind::Long) => Self::LocalTimestamp(Unit::Micros),
            ("local-timestamp-nanos", Kind::Long) => Self::LocalTimestamp(Unit::Nanos),
            _ => return None,
        })
    }

    /// `None` for a time outside the calendar, which is then shown as its number.
    pub(super) fn format(self, value: &Value) -> Result<Option<String>, DataError> {
        Ok(match (self, value) {
            (Self::Decimal { scale, .. }, Value::Bytes(bytes)) => {
                Some(Decimal::from_bytes(bytes, scale.into())?.to_string())
            }
            (Self::Uuid, Value::Bytes(bytes)) => bytes[..].try_into().ok().map(|bytes| Guid(bytes).to_string()),
            (_, Value::Integer(count)) => self.format_time(i128::from(*count) * self.unit_nanos()),
            _ => None,
        })
    }

    fn format_time(self, nanos: i128) -> Option<String> {
        let time = civil(nanos)?;
        Some(match self {
            Self::Date => time.date().to_string(),
            Self::Time(_) => (0..NANOS_PER_DAY).contains(&nanos).then(|| time.time().to_string())?,
            Self::Timestamp(_) => format_instant(nanos)?,
            _ => time.to_string(),
        })
    }

    /// Reads an ISO 8601 date or time as a count of this type's unit.
    pub(super) fn parse_time(self, text: &str) -> Result<Value, DataError> {
        refuse_leap_second(text)?;
        // The parsers of civil times would drop an offset, a date or a time of day that the type cannot hold.
        let clock = text.split_once(['T', 't', ' ']).map_or("", |(_, clock)| clock);
        let (time, example) = match self {
            Self::Date => (text.parse::<Date>().ok().filter(|_| clock.is_empty()).map(DateTime::from), "2024-05-31"),
            Self::Time(_) => {
                let time = text.parse::<Time>().ok().filter(|_| clock.is_empty() && !has_offset(text));
                (time.map(|time| EPOCH.date().to_datetime(time)), "14:30:00")
            }
            Self::Timestamp(_) => (parse_instant(text).and_then(civil), "2024-05-31T14:30:00Z"),
            _ => (text.parse().ok().filter(|_| !has_offset(clock)), "2024-05-31T14:30:00"),
        };
        let time = time.ok_or_else(|| DataError::new(format!("expected a number, or a string such as {example}")))?;
        let nanos = time.duration_since(EPOCH).as_nanos();
        if nanos % self.unit_nanos() != 0 {
            return Err(DataError::new("the time is more precise than its type"));
        }
        let count = i64::try_from(nanos / self.unit_nanos());
        count.map(Value::Integer).map_err(|_| DataError::new("the time is outside the range of its type"))
    }

    const fn unit_nanos(self) -> i128 {
        match self {
            Self::Time(unit) | Self::Timestamp(unit) | Self::LocalTimestamp(unit) => unit.nanos() as i128,
            _ => NANOS_PER_DAY,
        }
    }
}

impl Unit {
    #[must_use]
    pub const fn nanos(self) -> i64 {
        match self {
            Self::Millis => 1_000_000,
            Self::Micros => 1000,
            Self::Nanos => 1,
        }
    }
}

impl Type {
    /// A value of this decimal type. Fails if the number exceeds the scale, the precision or the fixed size.
    pub fn decimal(&self, number: &Decimal) -> Result<Value, DataError> {
        let Some(Logical::Decimal { precision, scale }) = self.logical else {
            return Err(DataError::new(format!("expected {}, not a decimal", self.label())));
        };
        let number = number.with_scale(scale.into())?;
        let precision = MAX_DECIMAL_DIGITS.min(precision as usize);
        if number.precision() > precision {
            return Err(DataError::new(format!("the number has more than {precision} digits")));
        }
        let bytes = number.to_bytes();
        let Kind::Fixed(size) = self.kind else { return Ok(Value::Bytes(bytes)) };
        let unfit = || DataError::new(format!("the number needs more than {size} bytes"));
        let sign = if number < Decimal::default() { 0xff } else { 0 };
        Ok(Value::Bytes([vec![sign; size.checked_sub(bytes.len()).ok_or_else(unfit)?], bytes].concat()))
    }
}
