//! Writes records to tables, in order, with one pipelined transaction for each batch.
//!
//! Values are checked against cached descriptions of the tables, and a prepared statement keeps the parameter types
//! that it began with. So each transaction describes its tables again, after its writes have locked them, and starts
//! over if one has changed. A rejection, too, counts only if the description was current.

mod copies;
pub(super) mod debezium_sink;
pub(super) mod definition;
pub(super) mod destination;
pub(super) mod evolution;
pub(super) mod flavor;
pub(super) mod losses;
pub(super) mod moved_rows;
mod offsets;
pub(super) mod parameters;
pub(super) mod placeholder;
pub(super) mod selection;
pub(super) mod spelling;
pub(super) mod sql;
pub(super) mod statement;
pub(super) mod untyped;

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures::future::{MaybeDone, maybe_done, try_join_all};
use tokio_postgres::error::SqlState;
use vltava_connect_api::change_event::{self, NEW_KEY, OLD_KEY};
use vltava_connect_api::format::Inexact;
use vltava_connect_api::table_sink::{DELETE_SETTING, MissingValue, StoredOffset, TRUNCATE_SETTING, TableSink};
use vltava_connect_api::{Config, ConfigError, Kind, Record, Setting, Sink, SinkError};
use vltava_connect_converters::json::field_types;

use super::connection::claim::Claim;
use super::connection::database::Database;
use super::connection::predecessor::{self, Predecessor};
use super::connection::{Connection, Query, driver, settings};
use super::values::calendar::Moment;
use super::values::zones;
use destination::{Catalog, Column, Destination};
use evolution::Change;
use flavor::{CONFLUENT, Flavor};
use losses::{Loss, Losses};
use moved_rows::{MovedRows, OldRow};
use parameters::{Parameter, Rules};
use statement::{Action, Cell, Plan, Planner};

pub(super) const HIDE_MESSAGES: Setting = Setting::with_default(
    "trim.sensitive.log",
    Kind::Boolean,
    "false",
    "Whether errors leave out the database's message, which can quote a value.",
);

const MAX_PREPARED_STATEMENTS: usize = 256;
const MAX_DESCRIBED_TABLES: usize = 1024;

/// A transaction ends once its parameters reach this size.
const MAX_TRANSACTION_BYTES: usize = 2 << 20;

pub struct PostgresSink {
    database: Database,
    predecessor: Option<Predecessor>,
    options: Options,
    session: Option<Session>,
    max_batch_size: usize,
    /// Shrinks at a rejected record and doubles after each success, so that many rejections do not resend many batches.
    batch_size: usize,
    /// How many records followed the one that the last put rejected. The worker puts these next.
    remaining: usize,
    losses: Losses,
    /// One for each record of the next put, or none.
    offsets: Vec<StoredOffset>,
}

struct Options {
    connector: String,
    /// Of the database.
    address: String,
    planner: Planner,
    rules: Rules,
    creates_tables: bool,
    alters_tables: bool,
    /// The database's messages can quote values.
    hides_messages: bool,
    moved_rows_retention: Duration,
}

struct Session {
    connection: Connection,
    claim: Option<Claim>,
    catalog: Catalog,
    /// By quoted name.
    tables: HashMap<String, Destination>,
    /// The routes of the current batch, which are usually topics, and their tables.
    used: HashMap<Arc<str>, Arc<str>>,
    /// The routes whose tables were described after the current records arrived. Their rejections need no check.
    verified: HashSet<Arc<str>>,
    /// By their SQL.
    statements: HashMap<String, Query>,
    /// The last change to a table, until a transaction commits.
    last_change: Option<String>,
    /// The names in `fields.whitelist` that were not reported as misspelt.
    unreported_fields: Vec<String>,
    /// The unchecked types that a warning has named.
    reported_types: HashSet<String>,
    field_types: field_types::Reader,
    gaps: Vec<String>,
    moved_rows: MovedRows,
    stores_offsets: bool,
    /// See [`TableSink::classify_tables`].
    copies: HashMap<Arc<str>, bool>,
}

/// What a transaction does with its records.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    /// With the offset after each record, if those are stored.
    Put(&'a [StoredOffset]),
    /// Deletes the rows that they have written.
    Erase,
}

/// What it means if a statement finds no row.
#[derive(Clone, Copy)]
enum Miss {
    Nothing,
    Update,
    /// The record has a placeholder, so it cannot add the row.
    Value,
}

struct Write {
    /// The record's index in the batch.
    index: usize,
    statement: Query,
    parameters: Vec<Parameter>,
    /// The generated columns, for each of which the statement returns whether it has the record's value.
    checked_columns: Vec<String>,
    if_missed: Miss,
    /// The times that the server converts by `db.timezone`, with their columns.
    converted_times: Vec<(String, Moment)>,
    /// For an upsert by other columns than the primary key: what to do if no unique index has them either.
    key_advice: Option<String>,
}

enum Step {
    /// A skipped record has no writes.
    Write(Vec<Write>, Option<Loss>),
    /// The table must change first.
    Alter(Alteration),
    /// The earlier records must be committed first.
    Wait,
}

struct Alteration {
    table: Arc<str>,
    statements: Vec<String>,
    /// Whether it is right only for the table as it was described.
    needs_lock: bool,
    gap: Option<String>,
}

/// A statement that is not prepared yet, with the fields of [`Write`].
struct Draft {
    sql: String,
    parameters: Vec<Parameter>,
    checked_columns: Vec<String>,
    if_missed: Miss,
}

/// The result of a transaction. After a change to a table it has done nothing, and the same records are tried again.
#[derive(Default)]
struct Done {
    count: usize,
    /// With the indexes of their records.
    losses: Vec<(usize, Loss)>,
}

impl PostgresSink {
    pub(super) fn with_flavor(config: &Config, flavor: &'static Flavor) -> Result<Self, ConfigError> {
        let batch_size = config.number("batch.size", 1)?;
        let database = Database::new(config)?.for_writing();
        Ok(Self {
            predecessor: Predecessor::new(config)?,
            options: Options {
                connector: config.get("name").unwrap_or_default().to_owned(),
                address: database.address(),
                planner: Planner::new(config, flavor)?,
                rules: Rules::new(config)?,
                creates_tables: config.flag("auto.create")?,
                alters_tables: config.flag("auto.evolve")?,
                hides_messages: config.flag(HIDE_MESSAGES.name)?,
                moved_rows_retention: config.millis(moved_rows::RETENTION.name, 0)?,
            },
            database,
            session: None,
            max_batch_size: batch_size,
            batch_size,
            remaining: 0,
            losses: Losses::default(),
            offsets: Vec::new(),
        })
    }

    async fn write_all(&mut self, records: &[Record], purpose: Purpose<'_>) -> Result<(), SinkError> {
        let session = self.session.as_mut().context("the sink has not started")?;
        if std::mem::take(&mut self.remaining) != records.len() {
            session.verified.clear();
        }
        session.moved_rows.expire(&session.connection).await;
        let mut written = 0;
        while written < records.len() {
            let batch = &records[written..][..self.batch_size.min(records.len() - written)];
            let purpose = match purpose {
                Purpose::Put(offsets) => Purpose::Put(offsets.get(written..).unwrap_or_default()),
                Purpose::Erase => Purpose::Erase,
            };
            match session.write(&self.options, batch, purpose).await {
                Ok(Done { count, losses }) => {
                    for (index, loss) in losses {
                        self.losses.add(loss, &batch[index]);
                    }
                    if self.options.planner.removals.truncates == Some(true) {
                        batch[..count].iter().for_each(|record| self.losses.check_truncation(record));
                    }
                    written += count;
                    self.batch_size = self.max_batch_size.min(self.batch_size.saturating_mul(2));
                }
                Err(SinkError::Rejected { index: 0, cause }) => {
                    (self.batch_size, self.remaining) = (1, records.len() - written - 1);
                    return Err(SinkError::Rejected { index: written, cause });
                }
                // The records before it were rolled back with it.
                Err(SinkError::Rejected { index, .. }) => self.batch_size = index,
                Err(failed) => return Err(failed),
            }
        }
        Ok(())
    }
}

impl Sink for PostgresSink {
    const SETTINGS: &[Setting] = &[
        settings::URL,
        settings::USER,
        settings::PASSWORD,
        Setting::with_default(
            "table.name.format",
            Kind::String,
            "${topic}",
            "The table, as name, schema.name or database.schema.name. Dots in double quotes are part of a name.",
        ),
        statement::INSERT_MODE,
        Setting::with_default("pk.mode", Kind::String, "none", "none, kafka, record_key or record_value."),
        Setting::optional("pk.fields", Kind::List, "The columns of the primary key."),
        Setting::optional("fields.whitelist", Kind::List, "The fields of the value to write. By default, all."),
        Setting::optional("string.output.value.column.name", Kind::String, "The column for values that are strings."),
        statement::DELETE,
        statement::TRUNCATE,
        statement::UNWRAP,
        placeholder::SETTING,
        moved_rows::RETENTION,
        Setting::with_default("auto.create", Kind::Boolean, "false", "Whether to create missing tables."),
        Setting::with_default(
            "auto.evolve",
            Kind::Boolean,
            "false",
            "Whether to add columns, and to relax and widen those of the sink's own tables.",
        ),
        Setting::with_default("batch.size", Kind::Long, "3000", "The most records in one transaction."),
        Setting::optional("timestamp.fields.list", Kind::List, "The fields whose numbers are times since 1970."),
        parameters::EPOCH_UNIT,
        parameters::COERCION,
        parameters::BYTEA_ENCODING,
        HIDE_MESSAGES,
        predecessor::SETTING,
        settings::DIALECT,
        settings::TIME_ZONE,
        settings::QUOTING,
        settings::ATTEMPTS,
        settings::BACKOFF,
        driver::PROPERTIES,
        driver::CREDENTIALS_PROVIDER,
        driver::CALENDAR,
        Setting::superseded("max.retries", settings::BACKOFF.documentation),
        Setting::superseded("retry.backoff.ms", settings::BACKOFF.documentation),
        Setting::superseded("table.types", "any table or updatable view can be written"),
        Setting::superseded("date.timezone", "a date is the same in every zone"),
        Setting::superseded("replace.null.with.default", "the converter's setting of this name decides"),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        Self::with_flavor(config, &CONFLUENT)
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        let mut connection = self.database.connect().await?;
        let claim = match &self.predecessor {
            Some(predecessor) => predecessor.fence(&mut connection).await?,
            None => None,
        };
        let catalog = Catalog::new(&mut connection).await.context("cannot read the database's catalog")?;
        let (tables, used, verified, statements, gaps) = Default::default();
        let unreported_fields = self.options.planner.included_fields().to_vec();
        self.session = Some(Session {
            connection,
            claim,
            catalog,
            tables,
            used,
            verified,
            statements,
            last_change: None,
            unreported_fields,
            reported_types: HashSet::new(),
            field_types: field_types::Reader::default(),
            gaps,
            moved_rows: MovedRows::new(self.options.moved_rows_retention),
            stores_offsets: false,
            copies: HashMap::new(),
        });
        Ok(())
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let offsets = std::mem::take(&mut self.offsets);
        self.write_all(records, Purpose::Put(&offsets)).await
    }

    fn take_gaps(&mut self) -> Vec<String> {
        let others = self.session.iter_mut().flat_map(|session| session.gaps.drain(..));
        self.losses.take().chain(others).collect()
    }

    fn as_table_sink(&mut self) -> Option<&mut dyn TableSink> {
        Some(self)
    }
}

impl Session {
    /// Writes some of the first records in one transaction.
    async fn write(&mut self, options: &Options, records: &[Record], purpose: Purpose<'_>) -> Result<Done, SinkError> {
        self.used.clear();
        if self.tables.len() >= MAX_DESCRIBED_TABLES {
            self.forget();
        }
        let error = match self.try_write(options, records, purpose).await {
            Ok(done) => return Ok(done),
            Err(error @ SinkError::Rejected { .. }) if self.used.keys().all(|topic| self.verified.contains(topic)) => {
                return Err(error);
            }
            Err(error) => error,
        };
        match self.connection.alone(self.is_current()).await {
            Ok(true) => {
                self.verified.extend(self.used.keys().cloned());
                Err(error)
            }
            Ok(false) => {
                self.forget();
                Ok(Done::default())
            }
            Err(_) if matches!(error, SinkError::Failed(_)) => Err(error),
            Err(failure) => Err(failure.into()),
        }
    }

    async fn try_write(
        &mut self,
        options: &Options,
        records: &[Record],
        purpose: Purpose<'_>,
    ) -> Result<Done, SinkError> {
        let mut writes = Vec::with_capacity(records.len());
        let mut count = 0;
        let mut bytes = 0;
        let mut losses = Vec::new();
        while count < records.len() && bytes < MAX_TRANSACTION_BYTES {
            match self.step(options, records, count, purpose).await {
                Ok(Step::Write(more, loss)) => {
                    bytes += more.iter().flat_map(|write| &write.parameters).map(Parameter::len).sum::<usize>();
                    writes.extend(more);
                    losses.extend(loss.map(|loss| (count, loss)));
                }
                // This record begins the next transaction.
                Ok(Step::Wait) => break,
                Ok(Step::Alter(..)) | Err(SinkError::Rejected { .. }) if count > 0 => break,
                Ok(Step::Alter(alteration)) => {
                    self.alter(options, alteration).await?;
                    self.forget();
                    return Ok(Done::default());
                }
                Err(error) => return Err(error),
            }
            count += 1;
        }
        self.check_times(&writes).await?;
        let offsets = match purpose {
            Purpose::Put(offsets) if self.stores_offsets => offsets.get(..count).unwrap_or_default(),
            Purpose::Put(_) | Purpose::Erase => &[],
        };
        let Some(missed) = self.execute(options, &writes, offsets).await? else {
            self.forget();
            return Ok(Done::default());
        };
        self.last_change = None;
        losses.extend(missed);
        Ok(Done { count, losses })
    }

    /// Does nothing if the table has changed meanwhile.
    async fn alter(&mut self, options: &Options, alteration: Alteration) -> Result<(), SinkError> {
        let Alteration { table, statements, needs_lock, gap } = alteration;
        let change = statements.join("; ");
        let client = &self.connection.client;
        let classify = |error: tokio_postgres::Error| {
            // Another task has created the table at the same time, which `write` will find.
            let is_race = error.code() == Some(&SqlState::UNIQUE_VIOLATION);
            match options.classify(error, 0) {
                rejected @ SinkError::Rejected { .. } if !is_race => rejected,
                SinkError::Rejected { cause, .. } | SinkError::Failed(cause) => {
                    cause.context(format!("cannot run {change}")).into()
                }
            }
        };
        self.connection.begin("ISOLATION LEVEL READ COMMITTED").await.context("cannot begin a transaction")?;
        let outcome = async {
            // If another task had widened a column further, this change would narrow it.
            if needs_lock {
                client.execute_typed(&format!("LOCK TABLE {table}"), &[]).await.map_err(classify)?;
                if !self.is_current().await? {
                    return Ok(false);
                }
            }
            tracing::info!(statement = ?change, "changing the database's schema");
            for statement in &statements {
                client.execute_typed(statement, &[]).await.map_err(classify)?;
            }
            client.batch_execute("COMMIT").await.map_err(classify)?;
            Ok::<_, SinkError>(true)
        }
        .await;
        if !matches!(outcome, Ok(true)) {
            // The next statement reports a broken connection.
            _ = client.batch_execute("ROLLBACK").await;
            return outcome.map(drop);
        }
        self.gaps.extend(gap);
        if self.last_change.replace(change.clone()).as_ref() == Some(&change) {
            return Err(anyhow!("this statement had no effect: {change}").into());
        }
        Ok(())
    }

    /// What the table needs before it can take the plan.
    async fn evolve(
        &self,
        options: &Options,
        plan: &Plan<'_>,
        table: &Destination,
    ) -> anyhow::Result<Option<Alteration>> {
        let changes = evolution::changes(plan, table, &options.rules, options.creates_tables);
        if changes.is_empty() {
            return Ok(None);
        }
        let is_missing = |name: &str| !table.columns.contains_key(name);
        if let Some(key) = plan.keys().iter().find(|key| plan.action == Action::Upsert && is_missing(&key.column)) {
            anyhow::bail!(
                "table {} lacks the key column {}, and the sink does not change a key; rename the old column, or add \
                 the new one and make it the primary key",
                plan.table,
                key.column
            );
        }
        let mut gap = plan.unfilled_columns(&changes, is_missing);
        // A user who may not read the table gets the gap.
        let connection = &self.connection;
        let any_row = format!("SELECT FROM {} LIMIT 1", plan.table);
        if gap.is_some() && matches!(connection.alone(connection.client.execute_typed(&any_row, &[])).await, Ok(0)) {
            gap = None;
        }
        let needs_lock = changes.iter().any(|change| !matches!(change, Change::Add { .. }));
        Ok(Some(Alteration { table: plan.table.into(), statements: vec![plan.alter_table(&changes)], needs_lock, gap }))
    }

    /// Rejects a local time that does not exist, and an instant whose local time would be read as another instant.
    async fn check_times(&self, writes: &[Write]) -> Result<(), SinkError> {
        let mut times = Vec::new();
        for write in writes {
            times.extend(write.converted_times.iter().map(|(column, time)| (write.index, column, *time)));
        }
        let moments: Vec<_> = times.iter().map(|(_, _, time)| *time).collect();
        let Some(moved) = zones::moved(&self.connection, &moments).await?.first().copied() else { return Ok(()) };
        let (index, column, time) = times[moved];
        let problem = if time.is_instant() { zones::REPEATED_TIME } else { zones::SKIPPED_TIME };
        let cause = anyhow!("column {column}: {problem}; change the column, or set {}=true", parameters::COERCION.name);
        Err(SinkError::Rejected { index, cause })
    }

    async fn step(
        &mut self,
        options: &Options,
        records: &[Record],
        index: usize,
        purpose: Purpose<'_>,
    ) -> Result<Step, SinkError> {
        let record = &records[index];
        let planner = &options.planner;
        let rejected = |cause| SinkError::Rejected { index, cause };
        let Some(route) = planner.route(record).map_err(rejected)? else { return Ok(Step::Write(Vec::new(), None)) };
        let table = self.table(options, &route).await?;
        let types = self.field_types.read(record);
        let destination = self.tables.get(&*table);
        let has_column = |name: &str| destination.is_some_and(|it| it.columns.contains_key(name));
        let mut plan = planner.plan(record, &table, has_column).map_err(rejected)?;
        if plan.is_skipped {
            let is_loss = plan.action == Action::Truncate && planner.removals.truncates.is_none();
            return Ok(Step::Write(Vec::new(), is_loss.then_some(Loss::SkippedTruncation)));
        }
        if matches!(purpose, Purpose::Erase) {
            planner.check_erasure(record, &table).map_err(rejected)?;
            plan.erase();
        }
        if plan.action == Action::Delete && destination.is_some() {
            self.check_removal(options, &table, purpose).map_err(rejected)?;
        }
        untyped::restore(&mut plan, &types, destination, &options.rules).map_err(rejected)?;
        let Some(destination @ Destination { columns, .. }) = destination else {
            return match (options.creates_tables, plan.has_row()) {
                (true, false) => Ok(Step::Write(Vec::new(), None)),
                (true, true) => Ok(Step::Alter(Alteration {
                    table: Arc::clone(&table),
                    statements: plan.create_table(),
                    needs_lock: false,
                    gap: None,
                })),
                (false, _) => {
                    let setting = planner.flavor.to_create;
                    let advice = options.advice(&route);
                    Err(anyhow!("table {table} does not exist; create it, or set {setting}{advice}").into())
                }
            };
        };
        self.unreported_fields.retain(|name| {
            let gap = planner.misspelling(name, &record.topic, &plan, has_column);
            gap.map(|gap| self.gaps.push(gap)).is_none()
        });
        if options.alters_tables {
            match self.evolve(options, &plan, destination).await {
                Ok(None) => {}
                // The records before this one are written first.
                _ if index > 0 => return Ok(Step::Wait),
                Ok(Some(alteration)) => return Ok(Step::Alter(alteration)),
                Err(error) => return Err(error.into()),
            }
        }
        if options.alters_tables || plan.is_exact {
            evolution::make_readable(&mut plan, destination, options.creates_tables).map_err(rejected)?;
        }
        if let Some(Cell { column, .. }) = plan.cells.iter().find(|cell| !has_column(&cell.column)) {
            let setting = planner.flavor.to_evolve;
            return Err(rejected(anyhow!("table {table} has no column {column}; add it, or set {setting}")));
        }
        plan.cells.iter_mut().for_each(|cell| cell.generated = columns[&cell.column].generated);
        plan.omit_null_identities();
        let mut parameters = options.parameters(&plan.cells, columns).map_err(rejected)?;
        let mut converted_times = Vec::new();
        for (cell @ Cell { column, .. }, parameter) in plan.cells.iter().zip(&parameters) {
            if let Err(cause) = options.rules.check_spelling(cell, &columns[column]) {
                // No setting makes the column take invalid text.
                let awaits_choice = evolution::holds(cell, &columns[column], &options.rules);
                return Err(rejected(if awaits_choice { Inexact(format!("{cause:#}")).into() } else { cause }));
            }
            let times = options.rules.converted_times(parameter, &columns[column]).map_err(rejected)?;
            converted_times.extend(times.into_iter().map(|time| (column.clone(), time)));
        }

        let mut drafts = Vec::new();
        let mut loss = None;
        if plan.action == Action::Delete && self.moved_rows.is_enabled() && change_event::has_header(record, NEW_KEY) {
            if let Some(row) = options.row_to_save(&plan, &parameters, columns, &records[index..]) {
                let saving = self.moved_rows.save(&self.connection, row, record).await?;
                drafts.extend(saving.map(|(sql, parameters)| Draft {
                    sql,
                    parameters,
                    checked_columns: Vec::new(),
                    if_missed: Miss::Nothing,
                }));
            }
        } else if plan.cells.iter().any(|cell| cell.is_unchanged) && change_event::has_header(record, OLD_KEY) {
            if index > 0 {
                return Ok(Step::Wait);
            }
            let found = match options.old_row(record, &plan, columns) {
                Some(row) => {
                    self.moved_rows.find(&self.connection, &row, record).await.context("cannot read a moved row")?
                }
                None => None,
            };
            loss = found.as_ref().is_none_or(|found| !found.is_certain).then_some(Loss::UncertainValue);
            let unchanged = plan.cells.iter_mut().zip(&mut parameters).filter(|(cell, _)| cell.is_unchanged);
            for ((cell, parameter), value) in unchanged.zip(found.into_iter().flat_map(|found| found.values)) {
                (cell.is_unchanged, *parameter) = (false, value.map(Parameter::from).unwrap_or_default());
            }
        }
        let key_advice = key_advice(&plan, columns);
        drafts.extend(draft(plan, parameters));

        let mut writes = Vec::with_capacity(drafts.len());
        for Draft { sql, parameters, checked_columns, if_missed } in drafts {
            let statement = self.statement(sql).await.map_err(|error| options.classify(error, index))?;
            let converted_times = std::mem::take(&mut converted_times);
            let key_advice = key_advice.clone();
            writes.push(Write {
                index,
                statement,
                parameters,
                checked_columns,
                if_missed,
                converted_times,
                key_advice,
            });
        }
        Ok(Step::Write(writes, loss))
    }

    /// A table that is no copy may be an archive, so it loses a row only if the user has chosen that.
    fn check_removal(&self, options: &Options, table: &str, purpose: Purpose<'_>) -> anyhow::Result<()> {
        let removals = options.planner.removals;
        let unchosen = match purpose {
            _ if self.copies.get(table) == Some(&true) => return Ok(()),
            Purpose::Erase if removals.truncates.is_none() => TRUNCATE_SETTING,
            Purpose::Put(_) if removals.deletes.is_none() => DELETE_SETTING,
            Purpose::Erase | Purpose::Put(_) => return Ok(()),
        };
        anyhow::bail!(Inexact(format!(
            "the source no longer has a row of table {table}, which may be an archive, because the table had rows or \
             the sink had offsets before; set {unchosen}=true to remove such rows, or {unchosen}=false to keep them"
        )))
    }

    /// Names the table of a topic or another route, and describes it if it is not known.
    async fn table(&mut self, options: &Options, topic: &Arc<str>) -> anyhow::Result<Arc<str>> {
        if let Some(table) = self.used.get(topic) {
            return Ok(Arc::clone(table));
        }
        let divided = options.planner.table(topic);
        let table = match options.planner.undivided_table(topic) {
            Some(undivided) if self.is_only_table(&undivided, divided.as_deref().ok()).await => undivided,
            _ => divided?,
        };
        if !self.tables.contains_key(&table) {
            let described = self.describe(&table).await;
            let described = described.with_context(|| format!("cannot find table {table}{}", options.advice(topic)))?;
            for name in described.iter().flat_map(|destination| &destination.unchecked_types) {
                if self.reported_types.insert(name.clone()) {
                    tracing::warn!("the sink cannot check whether the type {name:?} in table {table} rounds a value");
                }
            }
            self.tables.extend(described.map(|destination| (table.clone(), destination)));
        }
        Ok(Arc::clone(self.used.entry(Arc::clone(topic)).or_insert(table.into())))
    }

    /// Whether `table` exists and `other` does not. The server refuses to look up a name in another database.
    async fn is_only_table(&self, table: &str, other: Option<&str>) -> bool {
        if other.is_some_and(|other| self.tables.contains_key(other)) {
            return false;
        }
        if self.tables.contains_key(table) {
            return true;
        }
        if let Some(other) = other
            && let Ok(Some(_)) = self.describe(other).await
        {
            return false;
        }
        matches!(self.describe(table).await, Ok(Some(_)))
    }

    /// Outside a transaction.
    async fn describe(&self, table: &str) -> anyhow::Result<Option<Destination>> {
        self.connection.alone(self.catalog.describe(&self.connection, table)).await
    }

    async fn statement(&mut self, sql: String) -> Result<Query, tokio_postgres::Error> {
        if let Some(statement) = self.statements.get(&sql) {
            return Ok(statement.clone());
        }
        let statement = self.connection.prepare(&sql).await?;
        if self.statements.len() >= MAX_PREPARED_STATEMENTS {
            self.statements.clear();
        }
        self.statements.insert(sql, statement.clone());
        Ok(statement)
    }

    /// Commits the writes and returns the losses of those that found no row, or rolls back because a table has changed.
    async fn execute(
        &self,
        options: &Options,
        writes: &[Write],
        offsets: &[StoredOffset],
    ) -> Result<Option<Vec<(usize, Loss)>>, SinkError> {
        let outcome = self.execute_uncommitted(options, writes, offsets).await;
        let client = &self.connection.client;
        match outcome {
            Ok(Some(_)) => client.batch_execute("COMMIT").await.context("cannot commit a transaction")?,
            // The next statement reports a broken connection.
            Ok(None) | Err(_) => _ = client.batch_execute("ROLLBACK").await,
        }
        outcome
    }

    async fn execute_uncommitted(
        &self,
        options: &Options,
        writes: &[Write],
        offsets: &[StoredOffset],
    ) -> Result<Option<Vec<(usize, Loss)>>, SinkError> {
        let connection = &self.connection;
        // Without a transaction, each of the pipelined writes would commit.
        connection.begin("").await.context("cannot begin a transaction")?;
        // A violation at the commit could not be traced to its record.
        let constraints = send(connection.client.batch_execute("SET CONSTRAINTS ALL IMMEDIATE")).await;
        let mut executions = Vec::with_capacity(writes.len());
        for write in writes {
            executions.push(send(write.execute(connection, options)).await);
        }
        let stored = send(async {
            if offsets.is_empty() { Ok(()) } else { offsets::store(connection, &options.connector, offsets).await }
        })
        .await;
        let is_current = send(self.is_current()).await;
        receive(constraints).await.context("cannot begin a transaction")?;
        let mut missed = Vec::new();
        for (write, execution) in writes.iter().zip(executions) {
            match (receive(execution).await?, write.if_missed) {
                (0, Miss::Update) => missed.push((write.index, Loss::MissedUpdate)),
                (0, Miss::Value) => return Err(SinkError::Rejected { index: write.index, cause: MissingValue.into() }),
                _ => {}
            }
        }
        receive(stored).await.context("cannot store the offsets")?;
        if !receive(is_current).await? {
            return Ok(None);
        }
        if let Some(claim) = &self.claim {
            claim.check(connection).await?;
        }
        Ok(Some(missed))
    }

    /// Whether the tables of the current batch are as they were described.
    async fn is_current(&self) -> anyhow::Result<bool> {
        let mut names: Vec<&str> = self.used.values().map(|table| &**table).collect();
        names.sort_unstable();
        names.dedup();
        let described = try_join_all(names.iter().map(|table| self.catalog.describe(&self.connection, table))).await;
        let described = described.context("cannot read the database's catalog")?;
        Ok(names.iter().zip(&described).all(|(table, described)| self.tables.get(*table) == described.as_ref()))
    }

    fn forget(&mut self) {
        self.tables.clear();
        self.statements.clear();
    }
}

impl Write {
    /// Returns the number of rows that it has found or added.
    async fn execute(&self, connection: &Connection, options: &Options) -> Result<u64, SinkError> {
        let classify = |error: tokio_postgres::Error| {
            let advice = self.key_advice.clone().filter(|_| error.code() == Some(&SqlState::INVALID_COLUMN_REFERENCE));
            match (options.classify(error, self.index), advice) {
                (SinkError::Failed(cause), Some(advice)) => cause.context(advice).into(),
                (error, _) => error,
            }
        };
        if self.checked_columns.is_empty() {
            return connection.execute(&self.statement, &self.parameters).await.map_err(classify);
        }
        let rows = connection.query(&self.statement, &self.parameters).await.map_err(classify)?;
        for (position, column) in self.checked_columns.iter().enumerate() {
            if !rows.iter().all(|row| matches!(row.try_get(position), Ok(true))) {
                let cause = anyhow!(
                    "column {column} is GENERATED ALWAYS, and its value differs from the record's; change the column, or \
                     leave the field out"
                );
                return Err(SinkError::Rejected { index: self.index, cause });
            }
        }
        Ok(rows.len() as u64)
    }
}

impl Draft {
    fn new(plan: &Plan<'_>, action: Action, parameters: Vec<Parameter>, if_missed: Miss) -> Self {
        let checked_columns = plan.checked(action).map(|(_, cell)| cell.column.clone()).collect();
        Self { sql: plan.sql(action, |index| parameters[index].needs_zone), parameters, checked_columns, if_missed }
    }
}

impl Options {
    /// A placeholder gives null, which is not written.
    fn parameters(&self, cells: &[Cell<'_>], columns: &HashMap<String, Column>) -> anyhow::Result<Vec<Parameter>> {
        let parameter = |cell: &Cell<'_>| match columns.get(&cell.column).context("the table lacks it")? {
            _ if cell.is_unchanged => Ok(Parameter::default()),
            column => self.rules.parameter(cell, column),
        };
        cells.iter().map(|cell| parameter(cell).with_context(|| format!("column {}", cell.column))).collect()
    }

    /// The row that the first of `records` deletes because its key has changed, unless no create can need its values.
    fn row_to_save<'a>(
        &self,
        delete: &Plan<'a>,
        key: &[Parameter],
        columns: &'a HashMap<String, Column>,
        records: &[Record],
    ) -> Option<OldRow<'a>> {
        let is_complete_create = |next: &Record| {
            let Ok(plan) = self.planner.plan(next, delete.table, |name| columns.contains_key(name)) else {
                return false;
            };
            let has_key = |row: OldRow<'_>| row.key.iter().map(Parameter::text).eq(key.iter().map(Parameter::text));
            !plan.cells.iter().any(|cell| cell.is_unchanged) && self.old_row(next, &plan, columns).is_some_and(has_key)
        };
        // A tombstone may come between the two.
        if records.iter().skip(1).take(2).filter(|next| next.topic == records[0].topic).any(is_complete_create) {
            return None;
        }
        let is_key = |name: &str| delete.keys().iter().any(|cell| cell.column == name);
        let large = columns.iter().filter(|(name, column)| column.may_be_large() && !is_key(name));
        let mut columns: Vec<_> = large.map(|(name, _)| name.as_str()).collect();
        columns.sort_unstable();
        let condition = delete.condition(|index| key[index].needs_zone);
        (!columns.is_empty()).then(|| OldRow { table: delete.table, condition, key: key.to_vec(), columns })
    }

    /// Where the values are for the placeholders of a record that creates a row because its key has changed.
    fn old_row<'a>(
        &self,
        record: &Record,
        plan: &'a Plan<'_>,
        columns: &HashMap<String, Column>,
    ) -> Option<OldRow<'a>> {
        let key = self.parameters(&self.planner.old_key(record, plan)?, columns).ok()?;
        let columns = plan.cells.iter().filter(|cell| cell.is_unchanged).map(|cell| cell.column.as_str()).collect();
        Some(OldRow { table: plan.table, condition: plan.condition(|index| key[index].needs_zone), key, columns })
    }

    fn advice(&self, topic: &str) -> &'static str {
        if topic.contains('.') { self.planner.flavor.dots_advice() } else { "" }
    }

    /// Distinguishes errors that the record caused from failures of the database.
    fn classify(&self, error: tokio_postgres::Error, index: usize) -> SinkError {
        // Data exceptions, integrity violations, a view's check option, limits such as the size of an index entry, and
        // exceptions that a trigger raises.
        const RECORD_CLASSES: [&str; 5] = ["22", "23", "44", "54", "P0"];
        // The connection, conflicts, resources, locks, cancellations and the operating system.
        const SERVER_CLASSES: [&str; 6] = ["08", "40", "53", "55", "57", "58"];
        let Some(refusal) = error.as_db_error() else {
            return anyhow::Error::from(error).context("cannot write to the database").into();
        };
        let code = refusal.code().code();
        let message = if self.hides_messages { "an error" } else { refusal.message() };
        let cause = |advice: &str| anyhow!("the database answered: {message} (SQLSTATE {code}){advice}");
        // A type's parser and a trigger's `RAISE` may use any code.
        let is_from_value = refusal.where_().is_some_and(|context| context.contains("portal parameter $"))
            || refusal.routine() == Some("exec_stmt_raise");
        let is_record_error = match *refusal.code() {
            _ if is_from_value && !SERVER_CLASSES.iter().any(|class| code.starts_with(class)) => true,
            SqlState::INVALID_SCHEMA_NAME => {
                return cause(&format!("; create the schema{}", self.planner.flavor.dots_advice())).into();
            }
            SqlState::UNDEFINED_COLUMN | SqlState::DUPLICATE_COLUMN | SqlState::GENERATED_ALWAYS => true,
            // A row security policy refuses one row; a missing grant refuses all.
            SqlState::INSUFFICIENT_PRIVILEGE => refusal.routine() == Some("ExecWithCheckOptions"),
            // The parsers of some types, such as `tsquery`, report this for a parameter. Then it has no position.
            SqlState::SYNTAX_ERROR => refusal.position().is_none(),
            _ => RECORD_CLASSES.iter().any(|class| code.starts_with(class)),
        };
        if is_record_error { SinkError::Rejected { index, cause: cause("") } } else { cause("").into() }
    }
}

/// `None` unless the plan is an upsert by other columns than the table's primary key.
fn key_advice(plan: &Plan<'_>, columns: &HashMap<String, Column>) -> Option<String> {
    let is_primary_key = plan.keys().iter().all(|cell| columns[&cell.column].is_key)
        && plan.keys().len() == columns.values().filter(|column| column.is_key).count();
    if plan.action != Action::Upsert || is_primary_key {
        return None;
    }
    let key = Vec::from_iter(plan.keys().iter().map(|cell| cell.column.as_str())).join(", ");
    Some(format!(
        "table {} has no primary key or unique index on the records' key ({key}), and the sink does not change a key; \
         make ({key}) its primary key",
        plan.table
    ))
}

/// The statements of a plan, without the columns that keep their values.
fn draft(mut plan: Plan<'_>, parameters: Vec<Parameter>) -> Vec<Draft> {
    let if_missed = if plan.action == Action::Update { Miss::Update } else { Miss::Nothing };
    if !plan.cells.iter().any(|cell| cell.is_unchanged) {
        // An upsert that changes nothing returns no row to check.
        let is_unchecked = plan.action == Action::Upsert && !plan.assigns() && plan.checked(Action::Update).count() > 0;
        let check = is_unchecked.then(|| Draft::new(&plan, Action::Update, parameters.clone(), Miss::Nothing));
        return check.into_iter().chain([Draft::new(&plan, plan.action, parameters, if_missed)]).collect();
    }
    let written = std::mem::take(&mut plan.cells).into_iter().zip(parameters).filter(|(cell, _)| !cell.is_unchanged);
    let parameters: Vec<Parameter>;
    (plan.cells, parameters) = written.unzip();
    let if_missed = if plan.action == Action::Update { Miss::Update } else { Miss::Value };
    vec![Draft::new(&plan, Action::Update, parameters, if_missed)]
}

/// The first poll of a request sends it, so the server receives requests in the order of these calls.
async fn send<F: Future>(request: F) -> Pin<Box<MaybeDone<F>>> {
    let mut sent = Box::pin(maybe_done(request));
    let _is_done = futures::poll!(&mut sent);
    sent
}

async fn receive<F: Future>(mut sent: Pin<Box<MaybeDone<F>>>) -> F::Output {
    sent.as_mut().await;
    sent.as_mut().take_output().expect("it was awaited")
}
