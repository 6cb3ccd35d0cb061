//! Writes records to tables, in order, with one pipelined transaction for each batch.
//!
//! Values are checked against cached descriptions of the tables, and a prepared statement keeps the parameter types
//! that it began with. So each transaction describes its tables again, after its writes have locked them, and starts
//! over if one has changed. A rejection, too, counts only if the description was current.

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use futures::future::{MaybeDone, maybe_done};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

use super::connection::Database;
use super::destination::{Catalog, Destination};
use super::parameters::{self, Parameter, Rules};
use super::statement::{DOTTED_TOPIC_ADVICE, Plan, Planner};
use super::{driver, settings};
use crate::{Config, ConfigError, Kind, Record, Setting, Sink, SinkError};

const MAX_PREPARED_STATEMENTS: usize = 256;
const MAX_DESCRIBED_TABLES: usize = 1024;

/// A transaction ends once its parameters reach this size.
const MAX_TRANSACTION_BYTES: usize = 2 << 20;

pub(crate) struct PostgresSink {
    database: Database,
    options: Options,
    session: Option<Session>,
    max_batch_size: usize,
    /// Shrinks at a rejected record and doubles after each success, so that many rejections do not resend many batches.
    batch_size: usize,
    /// How many records followed the one that the last put rejected. The worker puts these next.
    remaining: usize,
    /// The updates that found no row since the last report: how many, and the position of the first.
    missed_updates: Option<(usize, String)>,
}

struct Options {
    planner: Planner,
    rules: Rules,
    creates_tables: bool,
    adds_columns: bool,
    /// The database's messages can quote values.
    hides_messages: bool,
}

struct Session {
    client: Client,
    catalog: Catalog,
    /// By quoted name.
    tables: HashMap<String, Destination>,
    /// The topics of the current batch, and their tables.
    used: HashMap<Arc<str>, Arc<str>>,
    /// The topics whose tables were described after the current records arrived. Their rejections need no check.
    verified: HashSet<Arc<str>>,
    /// By their SQL.
    statements: HashMap<String, Statement>,
    /// The last change to a table, until a transaction commits.
    last_change: Option<String>,
}

struct Write {
    /// The record's index in the batch.
    index: usize,
    statement: Statement,
    parameters: Vec<Parameter>,
    is_update: bool,
}

enum Step {
    Write(Write),
    /// A delete from a table that is still to be created.
    Nothing,
    /// The table must change first.
    Alter(String),
}

/// The result of a transaction. After a change to a table it has done nothing, and the same records are tried again.
#[derive(Default)]
struct Done {
    count: usize,
    /// The indexes of the updates that found no row.
    missed: Vec<usize>,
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
        Setting::with_default("insert.mode", Kind::String, "insert", "insert, upsert or update."),
        Setting::with_default("pk.mode", Kind::String, "none", "none, kafka, record_key or record_value."),
        Setting::optional("pk.fields", Kind::List, "The columns of the primary key."),
        Setting::optional("fields.whitelist", Kind::List, "The fields of the value to write. By default, all."),
        Setting::optional("string.output.value.column.name", Kind::String, "The column for values that are strings."),
        Setting::with_default("delete.enabled", Kind::Boolean, "false", "Whether a null value deletes its key's row."),
        Setting::with_default("auto.create", Kind::Boolean, "false", "Whether to create missing tables."),
        Setting::with_default("auto.evolve", Kind::Boolean, "false", "Whether to add missing columns."),
        Setting::with_default("batch.size", Kind::Long, "3000", "The most records in one transaction."),
        Setting::optional("timestamp.fields.list", Kind::List, "The fields whose numbers are times since 1970."),
        parameters::EPOCH_UNIT,
        parameters::COERCION,
        parameters::BYTEA_ENCODING,
        Setting::with_default(
            "trim.sensitive.log",
            Kind::Boolean,
            "false",
            "Whether errors leave out the database's message, which can quote a value.",
        ),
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
        let batch_size = config.number("batch.size", 1)?;
        Ok(Self {
            database: Database::new(config)?,
            options: Options {
                planner: Planner::new(config)?,
                rules: Rules::new(config)?,
                creates_tables: config.flag("auto.create")?,
                adds_columns: config.flag("auto.evolve")?,
                hides_messages: config.flag("trim.sensitive.log")?,
            },
            session: None,
            max_batch_size: batch_size,
            batch_size,
            remaining: 0,
            missed_updates: None,
        })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        let client = self.database.connect().await?;
        let catalog = Catalog::new(&client).await.context("cannot read the database's catalog")?;
        let (tables, used, verified, statements) = Default::default();
        self.session = Some(Session { client, catalog, tables, used, verified, statements, last_change: None });
        Ok(())
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let session = self.session.as_mut().context("the sink has not started")?;
        if std::mem::take(&mut self.remaining) != records.len() {
            session.verified.clear();
        }
        let mut written = 0;
        while written < records.len() {
            let batch = &records[written..][..self.batch_size.min(records.len() - written)];
            match session.write(&self.options, batch).await {
                Ok(Done { count, missed }) => {
                    for index in missed {
                        self.missed_updates.get_or_insert_with(|| (0, position(&batch[index]))).0 += 1;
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

    fn take_gaps(&mut self) -> Vec<String> {
        let describe = |(count, first)| {
            format!("insert.mode=update found no row for {count} records, the first at {first}; upsert would add them")
        };
        self.missed_updates.take().map(describe).into_iter().collect()
    }
}

impl Session {
    /// Writes some of the first records in one transaction.
    async fn write(&mut self, options: &Options, records: &[Record]) -> Result<Done, SinkError> {
        self.used.clear();
        if self.tables.len() >= MAX_DESCRIBED_TABLES {
            self.forget();
        }
        let error = match self.try_write(options, records).await {
            Ok(done) => return Ok(done),
            Err(error @ SinkError::Rejected { .. }) if self.used.keys().all(|topic| self.verified.contains(topic)) => {
                return Err(error);
            }
            Err(error) => error,
        };
        match is_current(&self.client, &self.catalog, &self.used, &self.tables).await {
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

    async fn try_write(&mut self, options: &Options, records: &[Record]) -> Result<Done, SinkError> {
        let (mut writes, mut count, mut bytes) = (Vec::with_capacity(records.len()), 0, 0);
        while count < records.len() && bytes < MAX_TRANSACTION_BYTES {
            match self.step(options, &records[count], count).await {
                Ok(Step::Write(write)) => {
                    bytes += write.parameters.iter().map(Parameter::len).sum::<usize>();
                    writes.push(write);
                }
                Ok(Step::Nothing) => {}
                // This record begins the next transaction.
                Ok(Step::Alter(_)) | Err(SinkError::Rejected { .. }) if count > 0 => break,
                Ok(Step::Alter(change)) => {
                    tracing::info!(statement = ?change, "changing the database's schema");
                    self.client.execute_typed(&change, &[]).await.map_err(|error| options.classify(error, 0))?;
                    if self.last_change.replace(change.clone()).as_ref() == Some(&change) {
                        return Err(anyhow!("this statement had no effect: {change}").into());
                    }
                    self.forget();
                    return Ok(Done::default());
                }
                Err(error) => return Err(error),
            }
            count += 1;
        }
        let Some(missed) = self.execute(options, &writes).await? else {
            self.forget();
            return Ok(Done::default());
        };
        self.last_change = None;
        Ok(Done { count, missed })
    }

    async fn step(&mut self, options: &Options, record: &Record, index: usize) -> Result<Step, SinkError> {
        let rejected = |cause| SinkError::Rejected { index, cause };
        let table = self.table(options, &record.topic).await?;
        let plan = options.planner.plan(record, &table).map_err(rejected)?;
        let Some(Destination { columns }) = self.tables.get(&*table) else {
            return match (options.creates_tables, plan.is_delete) {
                (true, true) => Ok(Step::Nothing),
                (true, false) => Ok(Step::Alter(plan.create_table())),
                (false, _) => Err(missing_table(&table, &record.topic).into()),
            };
        };
        let mut parameters = Vec::with_capacity(plan.cells.len());
        for cell in &plan.cells {
            let name = &cell.column;
            let parameter = match columns.get(name) {
                Some(column) => options.rules.parameter(cell, *column).with_context(|| format!("column {name}")),
                None if options.adds_columns && !plan.is_delete => {
                    return Ok(Step::Alter(plan.add_columns(|name| !columns.contains_key(name))));
                }
                None => Err(anyhow!("table {table} has no column {name}; add it, or set auto.evolve=true")),
            };
            parameters.push(parameter.map_err(rejected)?);
        }
        let statement = self.statement(&plan, &parameters).await.map_err(|error| options.classify(error, index))?;
        Ok(Step::Write(Write { index, statement, parameters, is_update: plan.is_update() }))
    }

    /// Names the table of a topic, and describes it if it is not known.
    async fn table(&mut self, options: &Options, topic: &Arc<str>) -> anyhow::Result<Arc<str>> {
        if let Some(table) = self.used.get(topic) {
            return Ok(Arc::clone(table));
        }
        let table = options.planner.table(topic)?;
        if !self.tables.contains_key(&table) {
            let described = self.catalog.describe(&self.client, &table).await;
            let described = described.with_context(|| format!("cannot find table {table}{}", advice(topic)))?;
            self.tables.extend(described.map(|destination| (table.clone(), destination)));
        }
        Ok(Arc::clone(self.used.entry(Arc::clone(topic)).or_insert(table.into())))
    }

    async fn statement(
        &mut self,
        plan: &Plan<'_>,
        parameters: &[Parameter],
    ) -> Result<Statement, tokio_postgres::Error> {
        let sql = plan.sql(|index| parameters[index].needs_zone);
        if let Some(statement) = self.statements.get(&sql) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(&sql).await?;
        if self.statements.len() >= MAX_PREPARED_STATEMENTS {
            self.statements.clear();
        }
        self.statements.insert(sql, statement.clone());
        Ok(statement)
    }

    /// Commits the writes and returns the updates that found no row, or rolls back because a table has changed.
    async fn execute(&mut self, options: &Options, writes: &[Write]) -> Result<Option<Vec<usize>>, SinkError> {
        let transaction = self.client.transaction().await.context("cannot begin a transaction")?;
        // A violation at the commit could not be traced to its record.
        let constraints = send(transaction.batch_execute("SET CONSTRAINTS ALL IMMEDIATE")).await;
        let mut executions = Vec::with_capacity(writes.len());
        for write in writes {
            executions.push(send(transaction.execute_raw(&write.statement, &write.parameters)).await);
        }
        let check = send(is_current(transaction.client(), &self.catalog, &self.used, &self.tables)).await;
        receive(constraints).await.context("cannot begin a transaction")?;
        let mut missed = Vec::new();
        for (write, execution) in writes.iter().zip(executions) {
            let rows = receive(execution).await;
            if rows.map_err(|error| options.classify(error, write.index))? == 0 && write.is_update {
                missed.push(write.index);
            }
        }
        if !receive(check).await? {
            return Ok(None);
        }
        transaction.commit().await.context("cannot commit a transaction")?;
        Ok(Some(missed))
    }

    fn forget(&mut self) {
        self.tables.clear();
        self.statements.clear();
    }
}

impl Options {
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
            SqlState::INVALID_SCHEMA_NAME => return cause(&format!("; create the schema{DOTTED_TOPIC_ADVICE}")).into(),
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

/// Whether the tables of the current batch are as they were described.
async fn is_current(
    client: &Client,
    catalog: &Catalog,
    used: &HashMap<Arc<str>, Arc<str>>,
    tables: &HashMap<String, Destination>,
) -> anyhow::Result<bool> {
    let mut names: Vec<&str> = used.values().map(|table| &**table).collect();
    names.sort_unstable();
    names.dedup();
    let described = futures::future::try_join_all(names.iter().map(|table| catalog.describe(client, table))).await;
    let described = described.context("cannot read the database's catalog")?;
    Ok(names.iter().zip(&described).all(|(table, described)| tables.get(*table) == described.as_ref()))
}

fn missing_table(table: &str, topic: &str) -> anyhow::Error {
    anyhow!("table {table} does not exist; create it, or set auto.create=true{}", advice(topic))
}

fn advice(topic: &str) -> &'static str {
    if topic.contains('.') { DOTTED_TOPIC_ADVICE } else { "" }
}

fn position(record: &Record) -> String {
    let (partition, offset) = (record.partition.unwrap_or(-1), record.offset.map_or(-1, |offset| offset.0));
    format!("topic {}, partition {partition}, offset {offset}", record.topic)
}
