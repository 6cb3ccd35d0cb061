//! What a number or bytes stand for, by a logical type or by Kafka Connect's annotations, and which changes of that give
//! a reader other values.

use std::fmt;

use crate::avro::{Logical, Unit};
use crate::compatibility::{Problems, Roles};
use crate::{Json, Members};

/// The kind of the incompatibilities that this module finds.
pub(crate) const LOGICAL_TYPE_CHANGED: &str = "LOGICAL_TYPE_CHANGED";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The bytes of an unscaled number.
    Decimal {
        scale: i32,
        precision: Option<u32>,
    },
    /// A number that has its own scale, and at most these decimal places.
    ScaledDecimal {
        places: i32,
    },
    /// Avro's bytes that hold both a number and its scale.
    BigDecimal,
    Date,
    Time(Unit),
    Duration(Unit),
    Timestamp(Unit),
    LocalTimestamp(Unit),
    /// Debezium counts a timestamp without a zone as if it were in UTC, so it is both of the above.
    UtcTimestamp(Unit),
}

/// `None` is a type without a meaning.
pub(crate) fn compare(reader: Option<Meaning>, writer: Option<Meaning>, roles: Roles) -> Problems {
    if keeps_values(reader, writer) {
        return Problems::default();
    }
    let describe = |meaning: Option<Meaning>| meaning.map_or_else(|| "absent".to_owned(), |it| it.to_string());
    Problems::one(LOGICAL_TYPE_CHANGED, roles.differ("the logical type", describe(reader), describe(writer)))
}

fn keeps_values(reader: Option<Meaning>, writer: Option<Meaning>) -> bool {
    use Meaning::{BigDecimal, Decimal, LocalTimestamp, ScaledDecimal, Timestamp, UtcTimestamp};
    match (reader, writer) {
        (None, None) => true,
        // A count is the same number with or without its unit. The bytes of a decimal are no number without it.
        (Some(only), None) | (None, Some(only)) => !matches!(only, Decimal { .. } | BigDecimal),
        (Some(reader), Some(writer)) => match (reader, writer) {
            (Decimal { scale, precision }, Decimal { scale: written_scale, precision: written_precision }) => {
                scale == written_scale && precision.zip(written_precision).is_none_or(|(read, written)| written <= read)
            }
            (ScaledDecimal { places: read }, ScaledDecimal { places: written }) => written <= read,
            (UtcTimestamp(read), Timestamp(written) | LocalTimestamp(written))
            | (Timestamp(read) | LocalTimestamp(read), UtcTimestamp(written)) => read == written,
            _ => reader == writer,
        },
    }
}

impl Meaning {
    pub(crate) fn of_logical(logical: Logical) -> Option<Self> {
        Some(match logical {
            Logical::Decimal { precision, scale } => Self::Decimal { scale: scale.into(), precision: Some(precision) },
            Logical::Uuid => return None,
            Logical::Date => Self::Date,
            Logical::Time(unit) => Self::Time(unit),
            Logical::Timestamp(unit) => Self::Timestamp(unit),
            Logical::LocalTimestamp(unit) => Self::LocalTimestamp(unit),
        })
    }

    /// From the name and the parameters of a Connect schema.
    pub(crate) fn of_connect(name: Option<&str>, parameter: impl Fn(&str) -> Option<i32>) -> Option<Self> {
        let unit = |name| {
            let nanos = i64::from(parameter(name)?);
            [Unit::Millis, Unit::Micros, Unit::Nanos].into_iter().find(|unit| unit.nanos() == nanos)
        };
        if let Some(unit) = unit("vltava.timestamp.unit.nanos") {
            return Some(Self::Timestamp(unit));
        }
        if let Some(unit) = unit("vltava.local.timestamp.unit.nanos") {
            return Some(Self::LocalTimestamp(unit));
        }
        Some(match name? {
            "org.apache.kafka.connect.data.Decimal" => Self::Decimal { scale: parameter("scale")?, precision: None },
            "org.apache.kafka.connect.data.Date" | "io.debezium.time.Date" => Self::Date,
            "org.apache.kafka.connect.data.Time" | "io.debezium.time.Time" => Self::Time(Unit::Millis),
            "org.apache.kafka.connect.data.Timestamp" => Self::Timestamp(Unit::Millis),
            "io.debezium.time.MicroTime" => Self::Time(Unit::Micros),
            "io.debezium.time.NanoTime" => Self::Time(Unit::Nanos),
            "io.debezium.time.Timestamp" => Self::UtcTimestamp(Unit::Millis),
            "io.debezium.time.MicroTimestamp" => Self::UtcTimestamp(Unit::Micros),
            "io.debezium.time.NanoTimestamp" => Self::UtcTimestamp(Unit::Nanos),
            "io.debezium.time.MicroDuration" => Self::Duration(Unit::Micros),
            "io.debezium.time.NanoDuration" => Self::Duration(Unit::Nanos),
            _ => return None,
        })
    }

    /// From the members of an Avro or JSON Schema type. The member `name` has the name of the Connect schema.
    pub(crate) fn of_annotations(members: &Members, name: &str) -> Option<Self> {
        Self::of_connect(members.get(name).and_then(Json::as_str), |parameter| {
            let value = members.get("connect.parameters")?.get(parameter)?;
            value.as_str().map_or_else(|| value.to_integer().ok(), |text| text.parse().ok())
        })
    }

    /// The meaning in an encoding whose decimals have their own scale.
    pub(crate) const fn with_scale_in_value(self) -> Self {
        if let Self::Decimal { scale, .. } = self { Self::ScaledDecimal { places: scale } } else { self }
    }
}

impl fmt::Display for Meaning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, unit) = match *self {
            Self::Decimal { scale, precision: Some(precision) } => {
                return write!(formatter, "decimal({precision}, {scale})");
            }
            Self::Decimal { scale, precision: None } | Self::ScaledDecimal { places: scale } => {
                return write!(formatter, "a decimal of scale {scale}");
            }
            Self::BigDecimal => return formatter.write_str("big-decimal"),
            Self::Date => return formatter.write_str("date"),
            Self::Time(unit) => ("time", unit),
            Self::Duration(unit) => ("duration", unit),
            Self::Timestamp(unit) | Self::UtcTimestamp(unit) => ("timestamp", unit),
            Self::LocalTimestamp(unit) => ("local-timestamp", unit),
        };
        let unit = match unit {
            Unit::Millis => "millis",
            Unit::Micros => "micros",
            Unit::Nanos => "nanos",
        };
        write!(formatter, "{name}-{unit}")
    }
}
