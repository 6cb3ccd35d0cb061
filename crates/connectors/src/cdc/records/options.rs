//! The settings that select tables and shape records, parsed.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_connect_api::{Config, ConfigError};
use vltava_pattern::Pattern;

use super::definition::TableName;
use super::filter::{Filter, Patterns, pattern};
use super::naming::Naming;
use crate::cdc::machine::start::{Policy, SnapshotMode};
use crate::cdc::values::types::Modes;
use crate::cdc::withholding::Withholding;
use crate::cdc::withholding::rules::Rules;
use crate::hex::from_hex;
use crate::postgres::values::names::SINK_TABLES;

pub(crate) struct Options {
    pub(crate) database: String,
    pub(crate) naming: Naming,
    pub(crate) modes: Modes,
    pub(crate) policy: Policy,
    /// Snapshot queries by `schema.table`.
    pub(crate) queries: BTreeMap<String, String>,
    pub(crate) messages: Filter,
    pub(crate) skipped: Vec<Operation>,
    /// Whether a transform replaces envelopes by their rows.
    pub(crate) flattens: bool,
    pub(crate) has_tombstones: bool,
    pub(crate) skips_unchanged: bool,
    pub(crate) has_transaction_metadata: bool,
    pub(crate) has_context_headers: bool,
    pub(crate) placeholder: Vec<u8>,
    /// Whether a value that its field cannot hold becomes null.
    pub(crate) nulls_invalid_values: bool,
    /// Whether a change that cannot become a record is a gap, whatever `errors.tolerance` is.
    pub(crate) skips_invalid_events: bool,
    /// The most rows of a backfill's chunk.
    pub(crate) chunk_size: usize,
    /// A checksum of the settings that select columns.
    pub(crate) selection: u32,
    /// As `schema.table`.
    pub(crate) signal_tables: Vec<String>,
    /// The converter's `replace.null.with.default`, if it is given.
    pub(crate) replaces_nulls: Option<bool>,
    /// The fields for the payload and the topic, of each outbox router among the transforms.
    outbox_fields: Vec<[String; 2]>,
    pub(crate) heartbeat_interval: Option<Duration>,
    pub(crate) heartbeat_query: Option<String>,
    pub(crate) withholding: Withholding,
    snapshot_tables: Patterns,
    propagated_columns: Patterns,
    propagated_types: Patterns,
    key_columns: Vec<Pattern>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Read,
    Create,
    Update,
    Delete,
    Truncate,
}

impl Operation {
    pub(crate) const CHANGES: [Self; 4] = [Self::Create, Self::Update, Self::Delete, Self::Truncate];

    pub(crate) const fn code(self) -> &'static str {
        match self {
            Self::Read => "r",
            Self::Create => "c",
            Self::Update => "u",
            Self::Delete => "d",
            Self::Truncate => "t",
        }
    }
}

impl Options {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        use SnapshotMode::{Always, Initial, InitialOnly, NoData, WhenNeeded};
        const STRATEGY: &str = "offset.mismatch.strategy";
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
        // An idle connector advances its offset, so the slot follows the server's WAL in both modes.
        config.choice("lsn.flush.mode", &[("connector", ()), ("connector_and_driver", ())])?;
        let failure_modes = [("fail", false), ("warn", true), ("skip", true), ("ignore", true)];
        if config.text(STRATEGY)?.eq_ignore_ascii_case("no_validation") {
            config.warn(STRATEGY, "a slot that is ahead of the offset stops the task");
        }
        let strategies =
            [("trust_offset", false), ("no_validation", false), ("trust_slot", true), ("trust_greater_lsn", true)];
        let skipped = skipped_operations(config)?;
        let skips_removals = skipped.contains(&Operation::Delete) || skipped.contains(&Operation::Truncate);
        let has_transaction_metadata = config.flag("provide.transaction.metadata")?;
        Ok(Self {
            database: config.text("database.dbname")?.to_owned(),
            naming: Naming::new(config)?,
            modes: Modes::new(config)?,
            policy: Policy {
                snapshot_mode: config.choice("snapshot.mode", &snapshot_modes)?,
                trusts_slot: config.choice(STRATEGY, &strategies)?,
                is_exactly_once: false,
                reports_transactions: has_transaction_metadata,
                merges_topics: has_transform(config, &["ByLogicalTableRouter", "ToLogicalTopicRouter", "RegexRouter"]),
                removes_rows: config.get("skipped.operations").map(|_| !skips_removals),
            },
            queries: queries(config)?,
            messages: Filter::new(config, "message.prefix")?,
            skipped,
            flattens: has_transform(config, &["ExtractNewRecordState"]),
            has_tombstones: config.flag("tombstones.on.delete")?,
            skips_unchanged: config.flag("skip.messages.without.change")?,
            has_transaction_metadata,
            has_context_headers: config.flag("extended.headers.enabled")?,
            placeholder: placeholder(config)?,
            nulls_invalid_values: config
                .choice("event.converting.failure.handling.mode", &[("fail", false), ("warn", true), ("skip", true)])?,
            skips_invalid_events: config.choice("event.processing.failure.handling.mode", &failure_modes)?,
            chunk_size: config.number("incremental.snapshot.chunk.size", 1)?,
            selection: selection(config),
            signal_tables: signal_tables(config),
            replaces_nulls: None,
            outbox_fields: outbox_fields(config),
            heartbeat_interval,
            heartbeat_query,
            withholding: Withholding::new(Rules::new(config)?),
            snapshot_tables: Patterns::new(config, "snapshot.include.collection.list")?,
            propagated_columns: Patterns::new(config, "column.propagate.source.type")?,
            propagated_types: Patterns::new(config, "datatype.propagate.source.type")?,
            key_columns: key_columns(config)?,
        })
    }

    pub(crate) fn is_outbox<'a>(&self, columns: impl Iterator<Item = &'a String> + Clone) -> bool {
        let has_field = |field: &String| columns.clone().any(|column| self.naming.field(column) == *field);
        self.outbox_fields.iter().any(|fields| fields.iter().all(has_field))
    }

    pub(crate) fn is_signal_table(&self, table: &TableName) -> bool {
        self.signal_tables.contains(&table.to_string())
    }

    pub(crate) fn captures(&self, oid: u32, table: &TableName) -> bool {
        self.may_capture(table) && self.withholding.captures(oid, table)
    }

    /// By its name alone. The tables of PostGIS and of the sink are never captured.
    pub(crate) fn may_capture(&self, table: &TableName) -> bool {
        table.name != "spatial_ref_sys"
            && !SINK_TABLES.contains(&table.name.as_str())
            && self.withholding.rules.allow(table)
    }

    pub(crate) fn snapshots(&self, oid: u32, table: &TableName) -> bool {
        self.captures(oid, table)
            && (self.snapshot_tables.is_empty() || self.snapshot_tables.matches(&table.to_string()))
    }

    pub(crate) fn propagates_type(&self, table: &TableName, column: &str, type_name: &str) -> bool {
        self.propagated_columns.matches(&format!("{table}.{column}"))
            || self.propagated_types.matches(&format!("{table}.{type_name}"))
    }

    /// The columns that `message.key.columns` chooses among those of a table, or else the table's `own` key.
    pub(crate) fn key_columns<'a>(
        &self,
        table: &TableName,
        columns: impl Iterator<Item = &'a String>,
        own: &[String],
    ) -> Vec<String> {
        let rank = |column: &String| self.key_columns.iter().position(|it| it.is_match(&format!("{table}.{column}")));
        let mut chosen: Vec<_> = columns.filter_map(|column| Some((rank(column)?, column))).collect();
        chosen.sort_by_key(|(rank, _)| *rank);
        if chosen.is_empty() { own.to_vec() } else { chosen.into_iter().map(|(_, name)| name.clone()).collect() }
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

fn signal_tables(config: &Config) -> Vec<String> {
    const CHANNELS: &str = "signal.enabled.channels";
    let (source, others): (Vec<_>, Vec<_>) = config.list(CHANNELS).into_iter().partition(|channel| channel == "source");
    if !others.is_empty() {
        config.warn(CHANNELS, "of its channels, only source is read");
    }
    let tables = config.list("signal.data.collection");
    tables.iter().filter(|_| !source.is_empty()).map(|table| table.replace('"', "")).collect()
}

fn has_transform(config: &Config, classes: &[&str]) -> bool {
    let is_listed = |class: &str| classes.iter().any(|listed| class.trim().ends_with(listed));
    config.list("transforms").iter().any(|alias| config.get(&format!("transforms.{alias}.type")).is_some_and(is_listed))
}

fn selection(config: &Config) -> u32 {
    let lists = ["column.include.list", "column.exclude.list"].map(|name| config.get(name).unwrap_or_default());
    crc32c::crc32c(lists.join("\n").as_bytes())
}
