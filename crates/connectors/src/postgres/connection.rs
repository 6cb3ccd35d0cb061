//! A connection to the database, either direct or through a pooler.
//!
//! A pooler such as PgBouncer lends a server session for one transaction, and then to any other application. So a pooled
//! connection leaves nothing in a session: its settings are local to each transaction, and it prepares no statement.
//!
//! Invariant: behind a pooler, the sink ends no session.

pub(super) mod claim;
pub(super) mod database;
pub(super) mod driver;
pub(crate) mod predecessor;
pub(super) mod settings;
pub(crate) mod tls;

use std::sync::Arc;

use postgres_protocol::escape::escape_literal;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type as Sql};
use tokio_postgres::{Client, Error, Row, Statement};

/// A session is this client's own if its name came from the client's start-up message. A pooler starts its sessions
/// itself, and sets their names later.
const INSPECT: &str = "SELECT current_setting('server_version_num')::int, \
    EXISTS (SELECT FROM pg_settings WHERE name = 'application_name' AND source = 'client' AND setting = left($1, 63))";

pub(crate) struct Connection {
    /// A statement that depends on the settings must run after [`Connection::begin`] or in [`Connection::alone`].
    pub(super) client: Client,
    pub(super) server_version: i32,
    pub(super) is_pooled: bool,
    pub(super) prepares_statements: bool,
    /// The statements that follow each `BEGIN`.
    local_settings: String,
}

/// A statement that runs many times. The server infers the types of its parameters.
#[derive(Clone)]
pub(super) enum Query {
    Prepared(Statement),
    /// The server parses it each time.
    Text(Arc<str>),
}

impl Connection {
    pub(super) async fn new(client: Client, application_name: &str, may_prepare: bool) -> Result<Self, Error> {
        let session = client.query_typed_one(INSPECT, &[(&application_name, Sql::TEXT)]).await?;
        let server_version: i32 = session.try_get(0)?;
        let is_own: bool = session.try_get(1)?;
        let prepares_statements = may_prepare && is_own;
        Ok(Self { client, server_version, is_pooled: !is_own, prepares_statements, local_settings: String::new() })
    }

    /// Sets a parameter of the server for all later transactions.
    pub(super) async fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let statement =
            format!("SELECT set_config({}, {}, {});", escape_literal(name), escape_literal(value), self.is_pooled);
        self.client.batch_execute(&statement).await?;
        self.local_settings.extend(self.is_pooled.then_some(statement));
        Ok(())
    }

    /// `modes` are those of SQL's `BEGIN`.
    pub(super) async fn begin(&self, modes: &str) -> Result<(), Error> {
        self.client.batch_execute(&format!("BEGIN {modes}; {}", self.local_settings)).await
    }

    /// Runs statements with the settings, outside any other transaction. They must end at their first error.
    pub(super) async fn alone<T, E: From<Error>>(
        &self,
        statements: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        if !self.is_pooled {
            return statements.await;
        }
        self.begin("").await?;
        let outcome = statements.await;
        let ended = self.client.batch_execute(if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" }).await;
        outcome.and_then(|value| Ok(ended.map(|()| value)?))
    }

    /// Runs a statement with `IF NOT EXISTS`. If another session is creating the same table, that waits for it and then
    /// fails, so a second attempt succeeds.
    pub(super) async fn define(&self, sql: &str) -> Result<(), Error> {
        const RACES: [SqlState; 3] =
            [SqlState::UNIQUE_VIOLATION, SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT];
        let run = async || self.alone(self.client.execute_typed(sql, &[])).await.map(drop);
        match run().await {
            Err(error) if error.code().is_some_and(|code| RACES.contains(code)) => run().await,
            outcome => outcome,
        }
    }

    pub(super) async fn prepare(&self, sql: &str) -> Result<Query, Error> {
        if self.prepares_statements {
            self.client.prepare(sql).await.map(Query::Prepared)
        } else {
            Ok(Query::Text(sql.into()))
        }
    }

    /// Returns the number of affected rows.
    pub(super) async fn execute(&self, query: &Query, parameters: &[impl ToSql + Sync]) -> Result<u64, Error> {
        match query {
            Query::Prepared(statement) => self.client.execute_raw(statement, erased(parameters)).await,
            Query::Text(sql) => self.client.execute_typed(sql, &untyped(parameters)).await,
        }
    }

    pub(super) async fn query(&self, query: &Query, parameters: &[impl ToSql + Sync]) -> Result<Vec<Row>, Error> {
        match query {
            Query::Prepared(statement) => self.client.query(statement, &erased(parameters)).await,
            Query::Text(sql) => self.client.query_typed(sql, &untyped(parameters)).await,
        }
    }
}

/// Leaves the types of the parameters to the server.
pub(super) fn untyped(parameters: &[impl ToSql + Sync]) -> Vec<(&(dyn ToSql + Sync), Sql)> {
    parameters.iter().map(|parameter| (parameter as _, Sql::UNKNOWN)).collect()
}

fn erased(parameters: &[impl ToSql + Sync]) -> Vec<&(dyn ToSql + Sync)> {
    parameters.iter().map(|parameter| parameter as _).collect()
}
