//! From a column's type and text to a schema and a value.

use anyhow::Context as _;
use jiff::civil::{DateTime, Time};
use tokio_postgres::Column;
use tokio_postgres::types::Type as Sql;

use super::EPOCH;
use crate::{Config, ConfigError, Kind, Schema, Setting, Type, Value};

pub(super) const NUMERIC_MAPPING: Setting = Setting::with_default(
    "numeric.mapping",
    Kind::String,
    "none",
    "With best_fit, up to 18 digits become int64 or double.",
);
pub(super) const GRANULARITY: Setting = Setting::with_default(
    "timestamp.granularity",
    Kind::String,
    "connect_logical",
    "connect_logical keeps milliseconds; micros_iso_datetime_string and nanos_iso_datetime_string keep all digits.",
);

const MAX_BEST_FIT_PRECISION: i32 = 18;
const SECONDS_PER_DAY: i64 = 86_400;

pub(super) struct Mapping {
    is_best_fit: bool,
    /// The format of timestamps as strings, if they are not logical types.
    timestamp_format: Option<&'static str>,
    has_warned_of_truncation: bool,
}

impl Mapping {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let formats = [
            ("connect_logical", None),
            ("micros_iso_datetime_string", Some("%Y-%m-%dT%H:%M:%S.%6f")),
            ("nanos_iso_datetime_string", Some("%Y-%m-%dT%H:%M:%S.%9f")),
        ];
        Ok(Self {
            is_best_fit: config.choice(NUMERIC_MAPPING.name, &[("none", false), ("best_fit", true)])?,
            timestamp_format: config.choice(GRANULARITY.name, &formats)?,
            has_warned_of_truncation: false,
        })
    }

    /// A type without a counterpart in Connect becomes a string, which PostgreSQL reads back as the same value.
    pub(super) fn schema(&self, column: &Column) -> Schema {
        let is_logical = self.timestamp_format.is_none();
        Schema::new(match *column.type_() {
            Sql::BOOL => Type::Boolean,
            Sql::INT2 => Type::Int16,
            Sql::INT4 => Type::Int32,
            Sql::INT8 => Type::Int64,
            Sql::FLOAT4 => Type::Float32,
            Sql::FLOAT8 => Type::Float64,
            Sql::BYTEA => Type::Bytes,
            Sql::NUMERIC if column.type_modifier() >= 0 => match precision_and_scale(column.type_modifier()) {
                (..=MAX_BEST_FIT_PRECISION, 0) if self.is_best_fit => Type::Int64,
                (..=MAX_BEST_FIT_PRECISION, 1..) if self.is_best_fit => Type::Float64,
                (_, scale) => return Schema::decimal(scale),
            },
            Sql::DATE => return Schema::logical(Type::Int32, Schema::DATE),
            Sql::TIME if is_logical => return Schema::logical(Type::Int32, Schema::TIME),
            Sql::TIMESTAMP | Sql::TIMESTAMPTZ if is_logical => return Schema::logical(Type::Int64, Schema::TIMESTAMP),
            _ => Type::String,
        })
    }

    pub(super) fn value(&mut self, text: &str, column: &Column, schema: &Schema) -> anyhow::Result<Value> {
        let date_time = || text.trim_end_matches("+00").parse::<DateTime>();
        let unsupported = "the value has no logical type in Connect; select it as text in a query";
        let elapsed = match (schema.name.as_deref(), &schema.kind) {
            (Some(Schema::DECIMAL), _) => return Ok(Value::Decimal(text.to_owned())),
            (Some(Schema::DATE), _) => {
                return Ok(Value::Int(
                    date_time().context(unsupported)?.duration_since(EPOCH).as_secs() / SECONDS_PER_DAY,
                ));
            }
            (Some(Schema::TIME), _) => text.parse::<Time>().context(unsupported)?.duration_since(Time::midnight()),
            (Some(_), _) => date_time().context(unsupported)?.duration_since(EPOCH),
            (None, Type::Boolean) => return Ok(Value::Boolean(text == "t")),
            (None, Type::Int16 | Type::Int32 | Type::Int64) => return Ok(Value::Int(text.parse()?)),
            (None, Type::Float32) => return Ok(Value::Float(text.parse::<f32>()?.into())),
            (None, Type::Float64) => return Ok(Value::Float(text.parse()?)),
            (None, Type::Bytes) => {
                return Ok(Value::Bytes(from_hex(text).context("the bytes are not in hex format")?.into()));
            }
            (None, _) => {
                let format =
                    self.timestamp_format.filter(|_| matches!(*column.type_(), Sql::TIMESTAMP | Sql::TIMESTAMPTZ));
                let formatted = format.and_then(|format| Some(date_time().ok()?.strftime(format).to_string()));
                return Ok(Value::String(formatted.unwrap_or_else(|| text.to_owned())));
            }
        };
        if elapsed.as_micros() % 1000 != 0 && !std::mem::replace(&mut self.has_warned_of_truncation, true) {
            let (column, setting) = (column.name(), GRANULARITY.name);
            tracing::warn!(
                "column {column:?} loses its microseconds; to keep them, set {setting}=micros_iso_datetime_string"
            );
        }
        Ok(Value::Int(elapsed.as_micros().div_euclid(1000).try_into()?))
    }
}

/// After a header of 4, the precision is in the upper half, and the scale is a signed number of 11 bits.
const fn precision_and_scale(type_modifier: i32) -> (i32, i16) {
    let packed = type_modifier - 4;
    (packed >> 16, ((packed as i16) << 5) >> 5)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?;
    (0..digits.len()).step_by(2).map(|index| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok()).collect()
}
