//! Decides which rows are new, and where a batch may end.

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use vltava_connect_api::format::Format;
use vltava_connect_api::{Config, ConfigError};
use vltava_pattern::Pattern;

use super::table::{self, Table};
use crate::postgres::values::calendar::Moment;
use crate::postgres::values::names::{Case, quote};

const INCREMENTING: &str = "incrementing.column.name";
const TIMESTAMP: &str = "timestamp.column.name";

/// A field of each offset.
const FORMAT: &str = "vltava_format";

/// The place of `-infinity`: a whole second before every timestamp.
const NEGATIVE_INFINITY_MICROS: i64 = -9_000_000_000_000_000_000;

/// The settings that order the rows. Bulk mode has no columns.
pub(crate) struct Mode {
    timestamp: Option<Choice>,
    incrementing: Option<Choice>,
    requires_not_null: bool,
    suffix: String,
}

/// Column names for the tables that match a pattern, and for all others.
struct Choice {
    mappings: Vec<(Pattern, Vec<String>)>,
    default: Vec<String>,
}

/// What the catalog says of a column. The columns of a query have no entry.
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) is_not_null: bool,
    /// Whether a sequence fills it.
    pub(crate) is_serial: bool,
}

/// The order of one table's rows.
pub(crate) struct Order {
    pub(crate) timestamp_columns: Vec<String>,
    /// SQL expressions.
    timestamp: Option<String>,
    incrementing: Option<String>,
    requires_not_null: bool,
    suffix: String,
}

/// A row's place in that order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) timestamp_micros: Option<i64>,
    pub(crate) incrementing: Option<i64>,
}

impl Mode {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let modes = [
            ("incrementing", (false, true)),
            ("timestamp", (true, false)),
            ("timestamp+incrementing", (true, true)),
            ("bulk", (false, false)),
        ];
        let (uses_timestamp, uses_incrementing) = config.choice("mode", &modes)?;
        let timestamp =
            uses_timestamp.then(|| Choice::new(config, TIMESTAMP, "timestamp.columns.mapping")).transpose()?;
        let incrementing =
            uses_incrementing.then(|| Choice::new(config, INCREMENTING, "incrementing.column.mapping")).transpose()?;
        let is_query = table::query(config).is_some();
        if timestamp.as_ref().is_some_and(|choice| is_query || choice.mappings.is_empty()) {
            config.text(TIMESTAMP)?;
        }
        if uses_incrementing && is_query {
            config.text(INCREMENTING)?;
        }
        // A limit could end between rows of one timestamp. The cursor reads in batches without it.
        let suffix = config.get("query.suffix").unwrap_or_default();
        let is_limit = ["LIMIT", "FETCH"].iter().any(|word| suffix.to_ascii_uppercase().starts_with(word));
        let suffix = if is_limit && uses_timestamp { "" } else { suffix }.to_owned();
        Ok(Self { timestamp, incrementing, requires_not_null: config.flag("validate.non.null")?, suffix })
    }

    pub(crate) fn order(&self, table: &Table, attributes: &[Attribute]) -> anyhow::Result<Order> {
        let timestamp_columns = self.timestamp.as_ref().map_or(&[][..], |choice| choice.columns(table));
        ensure!(
            self.timestamp.is_none() || !timestamp_columns.is_empty(),
            "timestamp.columns.mapping lacks this table"
        );
        let incrementing_column = match self.incrementing.as_ref().map(|choice| choice.columns(table)) {
            None => None,
            Some([name]) => Some(name.clone()),
            Some([]) => match attributes.iter().find(|attribute| attribute.is_serial) {
                Some(serial) => Some(serial.name.clone()),
                None => bail!("it has no serial or identity column; set {INCREMENTING}"),
            },
            Some(_) => bail!("{INCREMENTING} must name one column"),
        };
        for columns in [timestamp_columns, incrementing_column.as_slice()] {
            let found: Vec<_> = attributes.iter().filter(|attribute| columns.contains(&attribute.name)).collect();
            ensure!(
                !self.requires_not_null || found.is_empty() || found.iter().any(|attribute| attribute.is_not_null),
                "{} may be null; add NOT NULL, or set validate.non.null=false to skip such rows",
                columns.join(", ")
            );
        }
        let column = |name: &String| quote(name).map(|name| format!("s.{name}"));
        let timestamp = match &timestamp_columns.iter().map(column).collect::<Result<Vec<_>, _>>()?[..] {
            [] => None,
            [only] => Some(only.clone()),
            several => Some(format!("COALESCE({})", several.join(", "))),
        };
        Ok(Order {
            timestamp_columns: timestamp_columns.to_vec(),
            timestamp,
            incrementing: incrementing_column.as_ref().map(column).transpose()?,
            requires_not_null: self.requires_not_null,
            suffix: self.suffix.clone(),
        })
    }
}

impl Choice {
    /// A mapping is `pattern:column` or `pattern:[column|column]`.
    fn new(config: &Config, default: &str, mappings: &str) -> Result<Self, ConfigError> {
        let case = Case::new(config)?;
        let column = |setting: &str, name: &str| {
            quote(name).map(|_| case.apply(name)).map_err(|error| config.invalid(setting, error))
        };
        let mapping = |text: &String| {
            let (tables, columns) =
                text.rsplit_once(':').ok_or_else(|| config.invalid(mappings, "write pattern:column"))?;
            let columns = columns.trim().trim_matches(['[', ']']).split('|').map(|name| column(mappings, name.trim()));
            let tables = Pattern::new(tables).map_err(|error| config.invalid(mappings, error))?;
            Ok((tables, columns.collect::<Result<_, _>>()?))
        };
        Ok(Self {
            mappings: config.list(mappings).iter().map(mapping).collect::<Result<_, ConfigError>>()?,
            default: config.list(default).iter().map(|name| column(default, name)).collect::<Result<_, _>>()?,
        })
    }

    fn columns(&self, table: &Table) -> &[String] {
        self.mappings.iter().find(|(pattern, _)| table.matches(pattern)).map_or(&self.default, |(_, columns)| columns)
    }
}

impl Order {
    pub(crate) const fn is_bulk(&self) -> bool {
        self.timestamp.is_none() && self.incrementing.is_none()
    }

    /// The id as SQL, if the rows are ordered by it alone.
    pub(crate) fn only_id(&self) -> Option<&str> {
        self.incrementing.as_deref().filter(|_| self.timestamp.is_none())
    }

    /// Selects the greatest id above `after` as text, if the rows are ordered by id alone.
    pub(crate) fn select_greatest_id(&self, relation: &str, after: Option<i64>) -> Option<String> {
        let id = self.only_id()?;
        let condition = after.map(|after| format!(" WHERE {id} > {after}")).unwrap_or_default();
        Some(format!("SELECT max({id})::text FROM {relation} s{condition}"))
    }

    /// Selects one row that has no place, unless such rows are allowed.
    pub(crate) fn select_null_row(&self, relation: &str) -> Option<String> {
        let tests: Vec<_> =
            self.timestamp.iter().chain(&self.incrementing).map(|key| format!("{key} IS NULL")).collect();
        (self.requires_not_null && !self.is_bulk())
            .then(|| format!("SELECT 1 FROM {relation} s WHERE {} LIMIT 1", tests.join(" OR ")))
    }

    /// Selects a row if the newest one after a place has about the current time of the zone `$1`.
    pub(crate) fn select_if_current(&self, relation: &str, after: Place) -> Option<String> {
        let timestamp = self.timestamp.as_ref()?;
        let start = timestamp_literal(after.timestamp_micros.unwrap_or(NEGATIVE_INFINITY_MICROS));
        Some(format!(
            "SELECT 1 FROM {relation} s WHERE {timestamp} > {start} HAVING max({timestamp})::timestamp \
             BETWEEN timezone($1, now() - interval '15 minutes') AND timezone($1, now() + interval '1 minute')"
        ))
    }

    /// Selects `columns` of the rows after a place, in order. Each row ends with the two columns of its own place.
    /// `horizon` bounds the first column of the order: it is the last id, or the end of the timestamps.
    pub(crate) fn select(&self, relation: &str, columns: &str, after: Place, horizon: i64) -> String {
        let mut conditions = Vec::new();
        let mut keys = Vec::new();
        let mut bounds = Vec::new();
        if let Some(timestamp) = &self.timestamp {
            conditions.push(format!("{timestamp} < {}", timestamp_literal(horizon)));
            keys.push(timestamp.as_str());
            bounds.push(after.timestamp_micros.map(timestamp_literal));
        }
        if let Some(id) = &self.incrementing {
            conditions.push(if keys.is_empty() { format!("{id} <= {horizon}") } else { format!("{id} IS NOT NULL") });
            keys.push(id);
            bounds.push(after.incrementing.map(|number| number.to_string()));
        }
        let bounds: Vec<_> = bounds.into_iter().map_while(|bound| bound).collect();
        if !bounds.is_empty() {
            conditions.push(format!("({}) > ({})", keys[..bounds.len()].join(", "), bounds.join(", ")));
        }
        let micros = self.timestamp.as_ref().map(|timestamp| {
            format!(
                "CASE WHEN isfinite({timestamp}) THEN (extract(epoch FROM {timestamp}::timestamptz) * 1000000)::int8 \
                 ELSE {NEGATIVE_INFINITY_MICROS} END"
            )
        });
        let micros = micros.as_deref().unwrap_or("NULL");
        let id = self.incrementing.as_deref().unwrap_or("NULL");
        let clauses = match self.is_bulk() {
            true => String::new(),
            false => format!("WHERE {} ORDER BY {}", conditions.join(" AND "), keys.join(", ")),
        };
        format!("SELECT {columns}, {micros}, {id} FROM {relation} s {clauses} {}", self.suffix)
    }
}

pub(crate) fn with_format(mut offset: Value, format: Format) -> Value {
    offset[FORMAT] = json!(format);
    offset
}

/// `None` for an offset of the Java connector or of an earlier release.
pub(crate) fn stored_format(offset: &Value) -> Option<Format> {
    Format::deserialize(offset.get(FORMAT)?).ok()
}

fn timestamp_literal(micros: i64) -> String {
    match micros {
        ..=NEGATIVE_INFINITY_MICROS => "timestamptz '-infinity'".to_owned(),
        _ => format!("timestamptz '{}'", Moment::from_epoch(micros, 1000).zoned_text()),
    }
}

impl Place {
    /// Reads an offset in the JDBC connector's form: `timestamp` in milliseconds, `timestamp_nanos` within the second.
    pub(crate) fn from_offset(offset: &Value) -> anyhow::Result<Self> {
        let offset = offset.as_object().context("an offset must be a JSON object")?;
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

    pub(crate) fn to_offset(self) -> Value {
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
pub(crate) fn cut(places: &[Place], is_end: bool) -> (usize, Option<Place>) {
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
        for place in [
            at(1_700_000_000_123_456),
            at(-1),
            at(NEGATIVE_INFINITY_MICROS),
            Place { incrementing: Some(i64::MAX), ..at(0) },
        ] {
            assert_eq!(Place::from_offset(&place.to_offset()).unwrap(), place);
        }
    }
}
