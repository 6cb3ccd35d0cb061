//! The connector's settings, parsed.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_pattern::Pattern;

use super::catalog::{Definition, TableName};
use super::endpoint::Endpoint;
use super::events::Operation;
use super::filter::{Filter, Patterns, pattern};
use super::naming::Naming;
use super::publication::Publication;
use super::settings::NO_SIGNALS;
use super::slot::Slot;
use super::types::Modes;
use super::values::from_hex;
use crate::{Config, ConfigError};

/// The most asterisks of a mask.
const MAX_MASK_CHARACTERS: usize = 65_536;

pub(super) struct Options {
    pub(super) endpoint: Endpoint,
    pub(super) slot: Slot,
    pub(super) publication: Publication,
    pub(super) naming: Naming,
    pub(super) modes: Modes,
    pub(super) snapshot_mode: SnapshotMode,
    /// Snapshot queries by `schema.table`.
    pub(super) queries: BTreeMap<String, String>,
    pub(super) messages: Filter,
    pub(super) skipped: Vec<Operation>,
    pub(super) has_tombstones: bool,
    pub(super) skips_unchanged: bool,
    pub(super) has_transaction_metadata: bool,
    pub(super) has_context_headers: bool,
    pub(super) placeholder: Vec<u8>,
    /// Whether a value that its field cannot hold becomes null.
    pub(super) nulls_invalid_values: bool,
    /// Whether a change that cannot become a record is a gap, whatever `errors.tolerance` is.
    pub(super) skips_invalid_events: bool,
    pub(super) signal_table: Option<String>,
    /// The converter's `replace.null.with.default`, if it is given.
    pub(super) replaces_nulls: Option<bool>,
    /// The fields for the payload and the topic, of each outbox router among the transforms.
    outbox_fields: Vec<[String; 2]>,
    pub(super) heartbeat_interval: Option<Duration>,
    pub(super) heartbeat_query: Option<String>,
    schemas: Filter,
    tables: Filter,
    columns: Filter,
    snapshot_tables: Patterns,
    propagated_columns: Patterns,
    propagated_types: Patterns,
    key_columns: Vec<Pattern>,
    masks: Vec<(Mask, Patterns)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotMode {
    Initial,
    InitialOnly,
    NoData,
    Always,
    WhenNeeded,
}

/// Hides all or the end of a column's values. The number counts characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mask {
    Asterisks(usize),
    Truncate(usize),
}

impl Options {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        use SnapshotMode::{Always, Initial, InitialOnly, NoData, WhenNeeded};
        let snapshot_modes = [
            ("initial", Initial),
            ("initial_only", InitialOnly),
            ("no_data", NoData),
            ("never", NoData),
            ("always", Always),
            ("when_needed", WhenNeeded),
        ];
        let heartbeat_interval = Some(config.millis("heartbeat.interval.ms", 0)?).filter(|time| !time.is_zero());
        let heartbeat_query = config.get("heartbeat.action.query").map(str::to_owned);
        if heartbeat_query.is_some() && heartbeat_interval.is_none() {
            config.warn("heartbeat.action.query", "heartbeat.interval.ms is 0");
        }
        let signal_table = config.get("signal.data.collection").map(str::to_owned);
        if signal_table.is_some() {
            config.warn("signal.data.collection", NO_SIGNALS);
        }
        // An idle connector advances its offset, so the slot follows the server's WAL in both modes.
        config.choice("lsn.flush.mode", &[("connector", ()), ("connector_and_driver", ())])?;
        let failure_modes = [("fail", false), ("warn", true), ("skip", true), ("ignore", true)];
        let skipped = skipped_operations(config)?;
        Ok(Self {
            endpoint: Endpoint::new(config)?,
            slot: Slot::new(config)?,
            publication: Publication::new(config, &skipped)?,
            naming: Naming::new(config)?,
            modes: Modes::new(config)?,
            snapshot_mode: config.choice("snapshot.mode", &snapshot_modes)?,
            queries: queries(config)?,
            messages: Filter::new(config, "message.prefix")?,
            skipped,
            has_tombstones: config.flag("tombstones.on.delete")?,
            skips_unchanged: config.flag("skip.messages.without.change")?,
            has_transaction_metadata: config.flag("provide.transaction.metadata")?,
            has_context_headers: config.flag("extended.headers.enabled")?,
            placeholder: placeholder(config)?,
            nulls_invalid_values: config
                .choice("event.converting.failure.handling.mode", &[("fail", false), ("warn", true), ("skip", true)])?,
            skips_invalid_events: config.choice("event.processing.failure.handling.mode", &failure_modes)?,
            signal_table,
            replaces_nulls: None,
            outbox_fields: outbox_fields(config),
            heartbeat_interval,
            heartbeat_query,
            schemas: Filter::new(config, "schema")?,
            tables: Filter::new(config, "table")?,
            columns: Filter::new(config, "column")?,
            snapshot_tables: Patterns::new(config, "snapshot.include.collection.list")?,
            propagated_columns: Patterns::new(config, "column.propagate.source.type")?,
            propagated_types: Patterns::new(config, "datatype.propagate.source.type")?,
            key_columns: key_columns(config)?,
            masks: masks(config)?,
        })
    }

    pub(super) fn is_outbox(&self, table: &Definition) -> bool {
        let has_field = |field: &String| table.columns.iter().any(|column| self.naming.field(&column.name) == *field);
        self.outbox_fields.iter().any(|fields| fields.iter().all(has_field))
    }

    /// PostGIS's own table is never captured.
    pub(super) fn captures(&self, table: &TableName) -> bool {
        table.name != "spatial_ref_sys" && self.schemas.allows(&table.schema) && self.tables.allows(&table.to_string())
    }

    pub(super) fn snapshots(&self, table: &TableName) -> bool {
        self.captures(table) && (self.snapshot_tables.is_empty() || self.snapshot_tables.matches(&table.to_string()))
    }

    pub(super) fn captures_column(&self, table: &TableName, column: &str) -> bool {
        self.columns.allows(&format!("{table}.{column}"))
    }

    pub(super) fn propagates_type(&self, table: &TableName, column: &str, type_name: &str) -> bool {
        self.propagated_columns.matches(&format!("{table}.{column}"))
            || self.propagated_types.matches(&format!("{table}.{type_name}"))
    }

    /// The place of a column in the key that `message.key.columns` gives its table.
    pub(super) fn key_rank(&self, table: &TableName, column: &str) -> Option<usize> {
        self.key_columns.iter().position(|pattern| pattern.is_match(&format!("{table}.{column}")))
    }

    pub(super) fn mask(&self, table: &TableName, column: &str) -> Option<Mask> {
        let name = format!("{table}.{column}");
        self.masks.iter().filter(|(_, columns)| columns.matches(&name)).map(|(mask, _)| *mask).min()
    }
}

fn skipped_operations(config: &Config) -> Result<Vec<Operation>, ConfigError> {
    const NAME: &str = "skipped.operations";
    let operation = |code: &String| {
        let operation = Operation::CHANGES.into_iter().find(|operation| operation.code().eq_ignore_ascii_case(code));
        operation.ok_or_else(|| config.invalid(NAME, "list c, u, d and t, or write none"))
    };
    config.list(NAME).iter().filter(|code| !code.eq_ignore_ascii_case("none")).map(operation).collect()
}

fn queries(config: &Config) -> Result<BTreeMap<String, String>, ConfigError> {
    const NAME: &str = "snapshot.select.statement.overrides";
    let query = |table: String| {
        let query = config.text(&format!("{NAME}.{table}"))?.trim_end_matches(';').to_owned();
        Ok((table.replace('"', ""), query))
    };
    config.list(NAME).into_iter().map(query).collect()
}

pub(crate) fn placeholder(config: &Config) -> Result<Vec<u8>, ConfigError> {
    const NAME: &str = "unavailable.value.placeholder";
    let text = config.text(NAME)?;
    let bytes = text.strip_prefix("hex:").map_or_else(|| Some(text.into()), from_hex);
    bytes.ok_or_else(|| config.invalid(NAME, "pairs of hexadecimal digits must follow hex:"))
}

fn key_columns(config: &Config) -> Result<Vec<Pattern>, ConfigError> {
    const NAME: &str = "message.key.columns";
    let mut patterns = Vec::new();
    for entry in config.get(NAME).unwrap_or_default().split(';').filter(|entry| !entry.trim().is_empty()) {
        let (table, columns) =
            entry.split_once(':').ok_or_else(|| config.invalid(NAME, "write schema.table:column,column;..."))?;
        for column in columns.split(',') {
            patterns.push(pattern(config, NAME, &format!("{}.{}", table.trim(), column.trim()))?);
        }
    }
    Ok(patterns)
}

fn masks(config: &Config) -> Result<Vec<(Mask, Patterns)>, ConfigError> {
    let mask = |name: &String| {
        let length = |prefix| name.strip_prefix(prefix)?.strip_suffix(".chars")?.parse::<usize>().ok();
        let asterisks = length("column.mask.with.").filter(|count| *count <= MAX_MASK_CHARACTERS).map(Mask::Asterisks);
        let mask = asterisks.or_else(|| length("column.truncate.to.").map(Mask::Truncate)).ok_or_else(|| {
            config.invalid(name, "not supported; use column.mask.with.N.chars or column.truncate.to.N.chars")
        })?;
        Ok((mask, Patterns::new(config, name)?))
    };
    let is_mask = |name: &&String| name.starts_with("column.mask.") || name.starts_with("column.truncate.");
    config.values().keys().filter(is_mask).map(mask).collect()
}

fn outbox_fields(config: &Config) -> Vec<[String; 2]> {
    let fields = |alias: &String| {
        let get = |name: &str| config.get(&format!("transforms.{alias}.{name}")).map(str::trim);
        let settings = [("table.field.event.payload", "payload"), ("route.by.field", "aggregatetype")];
        get("type")?
            .ends_with("EventRouter")
            .then(|| settings.map(|(name, default)| get(name).unwrap_or(default).to_owned()))
    };
    config.list("transforms").iter().filter_map(fields).collect()
}
