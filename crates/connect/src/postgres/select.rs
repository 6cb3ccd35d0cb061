//! Decides which rows are new, and where a batch may end.

use anyhow::Context as _;
use serde_json::{Map, Value};

use super::quote;
use crate::{Config, ConfigError};

const INCREMENTING: &str = "incrementing.column.name";
const TIMESTAMP: &str = "timestamp.column.name";

/// The columns that order the rows. Bulk mode has none.
pub(super) struct Mode {
    /// The configured names.
    pub(super) timestamp_columns: Vec<String>,
    pub(super) incrementing_column: Option<String>,
    /// The same as SQL expressions.
    timestamp: Option<String>,
    incrementing: Option<String>,
    delay_ms: u32,
}

/// A row's place in that order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) timestamp_micros: Option<i64>,
    pub(super) incrementing: Option<i64>,
}

impl Mode {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let modes = [
            ("incrementing", (false, true)),
            ("timestamp", (true, false)),
            ("timestamp+incrementing", (true, true)),
            ("bulk", (false, false)),
        ];
        let (uses_timestamp, uses_incrementing) = config.choice("mode", &modes)?;
        let column = |setting: &str, name: &str| {
            quote(name).map(|name| format!("s.{name}")).map_err(|error| config.invalid(setting, error))
        };
        let timestamp_columns =
            if uses_timestamp { config.text(TIMESTAMP).map(|_| config.list(TIMESTAMP))? } else { Vec::new() };
        let incrementing_column =
            uses_incrementing.then(|| config.text(INCREMENTING).map(str::to_owned)).transpose()?;
        let quoted = timestamp_columns.iter().map(|name| column(TIMESTAMP, name)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            timestamp: match &quoted[..] {
                [only] => Some(only.clone()),
                several => uses_timestamp.then(|| format!("COALESCE({})", several.join(", "))),
            },
            incrementing: incrementing_column.as_ref().map(|name| column(INCREMENTING, name)).transpose()?,
            timestamp_columns,
            incrementing_column,
            delay_ms: config.number("timestamp.delay.interval.ms", 0)?,
        })
    }

    /// Selects the rows of `relation` after a place, in order. Each ends with the two columns of its own place.
    pub(super) fn select(&self, relation: &str, after: Place) -> String {
        let (mut conditions, mut keys, mut bounds) = (vec!["TRUE".to_owned()], Vec::new(), Vec::new());
        if let Some(timestamp) = &self.timestamp {
            conditions.push(format!("{timestamp} < now() - {} * interval '1 millisecond'", self.delay_ms));
            keys.push(timestamp.as_str());
            bounds.push(
                after.timestamp_micros.map(|micros| format!("to_timestamp(0) + {micros} * interval '1 microsecond'")),
            );
        }
        if let Some(incrementing) = &self.incrementing {
            conditions.push(format!("{incrementing} IS NOT NULL"));
            keys.push(incrementing);
            bounds.push(after.incrementing.map(|number| number.to_string()));
        }
        let bounds: Vec<_> = bounds.into_iter().map_while(|bound| bound).collect();
        if !bounds.is_empty() {
            conditions.push(format!("({}) > ({})", keys[..bounds.len()].join(", "), bounds.join(", ")));
        }
        let micros =
            self.timestamp.as_ref().map(|timestamp| format!("(extract(epoch FROM {timestamp}) * 1000000)::int8"));
        let (micros, incrementing) =
            (micros.as_deref().unwrap_or("NULL"), self.incrementing.as_deref().unwrap_or("NULL"));
        let order = if keys.is_empty() { String::new() } else { format!(" ORDER BY {}", keys.join(", ")) };
        format!("SELECT s.*, {micros}, {incrementing} FROM {relation} s WHERE {}{order}", conditions.join(" AND "))
    }
}

impl Place {
    /// Reads an offset in the JDBC connector's form: `timestamp` in milliseconds, `timestamp_nanos` within the second.
    pub(super) fn from_offset(offset: &Value) -> anyhow::Result<Self> {
        let number = |name: &str| {
            offset
                .get(name)
                .map(|value| value.as_i64().with_context(|| format!("{name} must be an integer")))
                .transpose()
        };
        let nanos = number("timestamp_nanos")?;
        let micros = |millis: i64| match nanos {
            Some(nanos) => millis.div_euclid(1000).saturating_mul(1_000_000).saturating_add(nanos / 1000),
            None => millis.saturating_mul(1000),
        };
        Ok(Self { timestamp_micros: number("timestamp")?.map(micros), incrementing: number("incrementing")? })
    }

    pub(super) fn to_offset(self) -> Value {
        let fields = [
            ("timestamp", self.timestamp_micros.map(|micros| micros.div_euclid(1000))),
            ("timestamp_nanos", self.timestamp_micros.map(|micros| micros.rem_euclid(1_000_000) * 1000)),
            ("incrementing", self.incrementing),
        ];
        fields
            .into_iter()
            .filter_map(|(name, number)| Some((name.to_owned(), number?.into())))
            .collect::<Map<_, _>>()
            .into()
    }
}

/// How many of the fetched rows to emit, and the place that covers them. Rows can share a place, and a restart skips
/// all rows at its place, so there is an offset only where the next row is known to differ.
pub(super) fn cut(places: &[Place], is_end: bool) -> (usize, Option<Place>) {
    match places.windows(2).rposition(|pair| pair[0] != pair[1]) {
        _ if is_end => (places.len(), places.last().copied()),
        Some(last) => (last + 1, Some(places[last])),
        None => (places.len().saturating_sub(1), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: i64) -> Place {
        Place { timestamp_micros: Some(micros), incrementing: None }
    }

    #[test]
    fn an_offset_never_falls_between_equal_places() {
        assert_eq!(cut(&[1, 2, 3, 3].map(at), false), (2, Some(at(2))));
        assert_eq!(cut(&[3, 3, 3].map(at), false), (2, None));
        assert_eq!(cut(&[3, 3].map(at), true), (2, Some(at(3))));
        assert_eq!(cut(&[], true), (0, None));
    }

    #[test]
    fn offsets_keep_microseconds() {
        for place in [at(1_700_000_000_123_456), at(-1), Place { incrementing: Some(i64::MAX), ..at(0) }] {
            assert_eq!(Place::from_offset(&place.to_offset()).unwrap(), place);
        }
    }
}
