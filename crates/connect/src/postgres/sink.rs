//! Writes records to tables, in order, with one pipelined transaction for each batch.

use std::collections::HashMap;

use anyhow::{Context as _, anyhow};
use futures::future::maybe_done;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

use super::connection::{self, Database};
use super::parameters::Parameter;
use super::statement::{Plan, Planner};
use crate::{Config, ConfigError, Kind, Record, Setting, Sink, SinkError};

const MAX_PREPARED_STATEMENTS: usize = 256;

pub(crate) struct PostgresSink {
    database: Database,
    planner: Planner,
    statements: Statements,
    client: Option<Client>,
    max_batch_size: usize,
    /// Shrinks at a rejected record and doubles after each success, so that many rejections do not resend many batches.
    batch_size: usize,
}

struct Statements {
    prepared: HashMap<String, Statement>,
    creates_tables: bool,
    adds_columns: bool,
}

impl Sink for PostgresSink {
    const SETTINGS: &[Setting] = &[
        connection::URL,
        connection::USER,
        connection::PASSWORD,
        Setting::with_default("table.name.format", Kind::String, "${topic}", "The table, as name or schema.name."),
        Setting::with_default("insert.mode", Kind::String, "insert", "insert, upsert or update."),
        Setting::with_default("pk.mode", Kind::String, "none", "none, kafka, record_key or record_value."),
        Setting::optional("pk.fields", Kind::List, "The columns of the primary key."),
        Setting::optional("fields.whitelist", Kind::List, "The fields of the value to write. By default, all."),
        Setting::with_default("delete.enabled", Kind::Boolean, "false", "Whether a null value deletes its key's row."),
        Setting::with_default("auto.create", Kind::Boolean, "false", "Whether to create missing tables."),
        Setting::with_default("auto.evolve", Kind::Boolean, "false", "Whether to add missing columns."),
        Setting::with_default("batch.size", Kind::Long, "3000", "The most records in one transaction."),
        connection::DIALECT,
        connection::TIME_ZONE,
        connection::QUOTING,
        connection::ATTEMPTS,
        connection::BACKOFF,
        Setting::superseded("max.retries", connection::BACKOFF.documentation),
        Setting::superseded("retry.backoff.ms", connection::BACKOFF.documentation),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let batch_size = config.number("batch.size", 1)?;
        Ok(Self {
            database: Database::new(config)?,
            planner: Planner::new(config)?,
            statements: Statements {
                prepared: HashMap::new(),
                creates_tables: config.flag("auto.create")?,
                adds_columns: config.flag("auto.evolve")?,
            },
            client: None,
            max_batch_size: batch_size,
            batch_size,
        })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        self.client = Some(self.database.connect().await?);
        Ok(())
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let mut written = 0;
        while written < records.len() {
            let count = self.batch_size.min(records.len() - written);
            match self.write(&records[written..written + count]).await {
                Ok(()) => {
                    written += count;
                    self.batch_size = self.max_batch_size.min(self.batch_size.saturating_mul(2));
                }
                Err(SinkError::Rejected { index: 0, cause }) => {
                    self.batch_size = 1;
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

impl PostgresSink {
    /// Writes all records or none.
    async fn write(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let client = self.client.as_mut().context("the sink has not started")?;
        let mut writes = Vec::with_capacity(records.len());
        for (index, record) in records.iter().enumerate() {
            let rejected = |cause| SinkError::Rejected { index, cause };
            let plan = self.planner.plan(record).map_err(rejected)?;
            let Some(statement) = self.statements.get(client, &plan).await.map_err(|error| classify(error, index))?
            else {
                continue;
            };
            let parameters = plan
                .cells
                .iter()
                .zip(statement.params())
                .map(|(cell, column)| Parameter::new(&cell.value, cell.schema, column));
            let parameters = parameters.collect::<Result<Vec<_>, _>>().map_err(rejected)?;
            writes.push((index, statement, parameters));
        }
        let transaction = client.transaction().await.context("cannot begin a transaction")?;
        // A violation at the commit could not be traced to its record.
        transaction.batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await.context("cannot begin a transaction")?;
        let mut executions = Vec::with_capacity(writes.len());
        for (index, statement, parameters) in &writes {
            // The first poll sends the statement, so the server receives them in this order.
            let mut execution = Box::pin(maybe_done(transaction.execute_raw(statement, parameters)));
            let _is_done = futures::poll!(&mut execution);
            executions.push((*index, execution));
        }
        for (index, mut execution) in executions {
            execution.as_mut().await;
            execution.as_mut().take_output().expect("it was awaited").map_err(|error| classify(error, index))?;
        }
        Ok(transaction.commit().await.context("cannot commit a transaction")?)
    }
}

impl Statements {
    /// `None` for a delete from a table that is still to be created.
    async fn get(&mut self, client: &Client, plan: &Plan<'_>) -> Result<Option<Statement>, tokio_postgres::Error> {
        if let Some(statement) = self.prepared.get(&plan.sql) {
            return Ok(Some(statement.clone()));
        }
        let statement = match client.prepare(&plan.sql).await {
            Ok(statement) => statement,
            Err(error) => {
                let change = match error.code() {
                    Some(&SqlState::UNDEFINED_TABLE) if self.creates_tables && plan.is_delete => return Ok(None),
                    Some(&SqlState::UNDEFINED_TABLE) if self.creates_tables => plan.create_table(),
                    Some(&SqlState::UNDEFINED_COLUMN) if self.adds_columns && !plan.is_delete => plan.add_columns(),
                    _ => return Err(error),
                };
                tracing::info!(statement = ?change, "changing the database's schema");
                client.execute(&change, &[]).await?;
                client.prepare(&plan.sql).await?
            }
        };
        if self.prepared.len() >= MAX_PREPARED_STATEMENTS {
            self.prepared.clear();
        }
        self.prepared.insert(plan.sql.clone(), statement.clone());
        Ok(Some(statement))
    }
}

/// Tells errors that the record caused from those of the database.
fn classify(error: tokio_postgres::Error, index: usize) -> SinkError {
    let Some(refusal) = error.as_db_error() else {
        return anyhow::Error::from(error).context("cannot write to the database").into();
    };
    let (code, message) = (refusal.code().code(), refusal.message());
    let cause = |advice: &str| anyhow!("the database answered: {message} (SQLSTATE {code}){advice}");
    match *refusal.code() {
        SqlState::UNDEFINED_TABLE => cause("; create it, or set auto.create=true").into(),
        SqlState::UNDEFINED_COLUMN => SinkError::Rejected { index, cause: cause("; add it, or set auto.evolve=true") },
        // Data exceptions, integrity violations, and limits such as the size of an index entry.
        _ if ["22", "23", "54"].iter().any(|class| code.starts_with(class)) => {
            SinkError::Rejected { index, cause: cause("") }
        }
        _ => cause("").into(),
    }
}
