//! What an integer counts, if it is a date or a time, and the one conversion between such counts.

use anyhow::{Context as _, bail, ensure};
use vltava_schema::time::format_instant;

use crate::Schema;

pub const NANOS_PER_MILLI: i64 = 1_000_000;
pub const NANOS_PER_SECOND: i64 = 1_000_000_000;
pub const NANOS_PER_DAY: i64 = 86_400 * NANOS_PER_SECOND;

/// Starts the names of Debezium's dates, times and durations.
pub const DEBEZIUM_PACKAGE: &str = "io.debezium.time.";

const MEANINGS: [(&str, Meaning); 4] =
    [("time", Meaning::TimeOfDay), ("instant", Meaning::Instant), ("local", Meaning::Local), ("utc", Meaning::Utc)];

/// The unit and the zone of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeType {
    pub meaning: Meaning,
    /// A day for a date, and otherwise a divisor of a second.
    pub unit_nanos: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// Since 1970. As in Kafka, a date is also its midnight in UTC.
    Date,
    /// Since midnight.
    TimeOfDay,
    /// Since 1970 in UTC.
    Instant,
    /// Since 1970 on the clock of an unknown zone.
    Local,
    /// A local time whose zone is known to be UTC, so it is an instant too.
    Utc,
}

impl TimeType {
    pub const DATE: Self = Meaning::Date.counted_in(NANOS_PER_DAY);

    /// `None` for a plain number.
    pub fn of(schema: Option<&Schema>) -> Option<Self> {
        let schema = schema?;
        let marked = || {
            let (name, unit) = schema.parameters.get(Schema::TIME_TYPE)?.split_once(':')?;
            Some(MEANINGS.into_iter().find(|(known, _)| *known == name)?.1.counted_in(unit.parse().ok()?))
        };
        let declared = || {
            let (unit, is_local) = schema.timestamp_unit()?;
            Some(if is_local { Meaning::Local } else { Meaning::Instant }.counted_in(unit))
        };
        // A record's own schema can hold any parameter.
        let is_valid = |time: &Self| time.unit_nanos > 0 && NANOS_PER_SECOND % time.unit_nanos == 0;
        marked()
            .filter(is_valid)
            .or_else(|| Self::named(schema.name.as_deref()?))
            .or_else(|| declared().filter(is_valid))
            .or_else(|| Self::of_debezium(schema.name.as_deref()?))
    }

    /// The type of one of Connect's logical names.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            Schema::DATE => Some(Self::DATE),
            Schema::TIME => Some(Meaning::TimeOfDay.counted_in(NANOS_PER_MILLI)),
            Schema::TIMESTAMP => Some(Meaning::Instant.counted_in(NANOS_PER_MILLI)),
            _ => None,
        }
    }

    /// The type of one of Debezium's logical names. Debezium counts a timestamp without a zone as if it were in UTC.
    pub fn of_debezium(name: &str) -> Option<Self> {
        Some(match name.strip_prefix(DEBEZIUM_PACKAGE)? {
            "Date" => Self::DATE,
            "Time" => Meaning::TimeOfDay.counted_in(NANOS_PER_MILLI),
            "MicroTime" => Meaning::TimeOfDay.counted_in(1000),
            "NanoTime" => Meaning::TimeOfDay.counted_in(1),
            "Timestamp" => Meaning::Utc.counted_in(NANOS_PER_MILLI),
            "MicroTimestamp" => Meaning::Utc.counted_in(1000),
            "NanoTimestamp" => Meaning::Utc.counted_in(1),
            _ => return None,
        })
    }

    /// Tells the later stages of the task what the schema's integers count.
    pub fn mark(self, schema: Schema) -> Schema {
        match MEANINGS.into_iter().find(|(_, meaning)| *meaning == self.meaning) {
            Some((name, _)) => schema.with_parameter(Schema::TIME_TYPE, format!("{name}:{}", self.unit_nanos)),
            None => schema,
        }
    }

    /// The same date or time as a count of `to`. Fails if that would round it, or would drop or invent a zone.
    pub fn convert(self, count: impl Into<i128>, to: Self) -> anyhow::Result<i128> {
        match (self.meaning, to.meaning) {
            (Meaning::TimeOfDay, Meaning::TimeOfDay) => {}
            (Meaning::TimeOfDay, _) => bail!("a time of day has no date"),
            (_, Meaning::TimeOfDay) => bail!("a time of day would drop the date"),
            (Meaning::Instant, Meaning::Local | Meaning::Date) => bail!("the new type would drop the time zone"),
            (Meaning::Local, Meaning::Instant | Meaning::Utc) => bail!("a local timestamp has no time zone"),
            _ => {}
        }
        let nanos = self.nanos(count);
        let unit = i128::from(to.unit_nanos);
        ensure!(nanos % unit == 0 || to.meaning != Meaning::Date, "a date would drop the time of day");
        ensure!(nanos % unit == 0, "the time is more precise than its new type");
        Ok(nanos / unit)
    }

    pub fn nanos(self, count: impl Into<i128>) -> i128 {
        count.into() * i128::from(self.unit_nanos)
    }

    /// In ISO 8601, with all its digits. Only an instant ends with `Z`.
    pub fn text(self, count: i64) -> anyhow::Result<String> {
        let instant = format_instant(self.nanos(count)).context("the time is outside the years -9999 to 9999")?;
        let local = instant.trim_end_matches('Z');
        let (date, time) = local.split_once('T').expect("an instant has a date and a time");
        Ok(match self.meaning {
            Meaning::Date => date,
            Meaning::TimeOfDay if date != "1970-01-01" => bail!("the time is not within a day"),
            Meaning::TimeOfDay => time,
            Meaning::Local => local,
            Meaning::Instant | Meaning::Utc => &instant,
        }
        .to_owned())
    }
}

impl Meaning {
    pub const fn counted_in(self, unit_nanos: i64) -> TimeType {
        TimeType { meaning: self, unit_nanos }
    }
}

#[cfg(test)]
mod tests {
    use super::Meaning::{Instant, Local, TimeOfDay, Utc};
    use super::*;
    use crate::Type;

    #[test]
    fn a_count_is_converted_exactly_or_refused() {
        let millis = Instant.counted_in(NANOS_PER_MILLI);
        let micros = Instant.counted_in(1000);
        for (count, from, to, expected) in [
            (-1, TimeType::DATE, millis, Some(-86_400_000)),
            (86_400_000, millis, TimeType::DATE, None),
            (86_400_000, Local.counted_in(NANOS_PER_MILLI), TimeType::DATE, Some(1)),
            (86_400_001, Local.counted_in(NANOS_PER_MILLI), TimeType::DATE, None),
            (-2000, micros, millis, Some(-2)),
            (-2001, micros, millis, None),
            (1, Utc.counted_in(1000), Local.counted_in(1), Some(1000)),
            (1, micros, Local.counted_in(1), None),
            (1, Local.counted_in(1000), micros, None),
            (1, TimeOfDay.counted_in(1000), micros, None),
            (0, TimeType::DATE, TimeOfDay.counted_in(1), None),
        ] {
            assert_eq!(from.convert(count, to).ok(), expected, "{count} from {from:?} to {to:?}");
        }
    }

    #[test]
    fn a_mark_is_read_back_and_never_written() {
        let marked = Local.counted_in(1000).mark(Schema::new(Type::Int64));
        assert_eq!(TimeType::of(Some(&marked)), Some(Local.counted_in(1000)));
        assert_eq!(marked.written_parameters().count(), 0);
        assert_eq!(TimeType::of(Some(&Local.counted_in(0).mark(marked))), None);
    }
}
