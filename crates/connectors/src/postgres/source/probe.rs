//! Runs the queries that delivery can do without. They share a time limit, and their errors leave the transaction intact.

use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::Client;
use tracing::warn;

use super::table::Table;

const TIME_LIMIT: Duration = Duration::from_secs(5);

/// In milliseconds, or null if there is none.
const SESSION_TIMEOUT: &str =
    "nullif((extract(epoch FROM current_setting('statement_timeout')::interval) * 1000)::int8, 0)";

pub(crate) struct Probe<'a> {
    pub(crate) client: &'a Client,
    table: &'a Table,
    deadline: Instant,
}

impl<'a> Probe<'a> {
    /// Needs a transaction.
    pub(crate) fn new(client: &'a Client, table: &'a Table) -> Self {
        Self { client, table, deadline: Instant::now() + TIME_LIMIT }
    }

    /// `None` if the time is up, or the server refuses a query.
    pub(crate) async fn run<T>(&self, queries: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<Option<T>> {
        let left_ms = self.deadline.saturating_duration_since(Instant::now()).as_millis();
        if left_ms == 0 {
            return Ok(None);
        }
        let limit = format!("SELECT set_config('statement_timeout', least({SESSION_TIMEOUT}, {left_ms})::text, true)");
        self.client.batch_execute(&format!("SAVEPOINT probe; {limit}")).await?;
        let outcome = match queries.await {
            Err(error) if error.downcast_ref().and_then(tokio_postgres::Error::as_db_error).is_some() => {
                warn!("cannot check whether the rows of {} are replaced: {error:#}", self.table.description());
                None
            }
            outcome => Some(outcome?),
        };
        self.client.batch_execute("ROLLBACK TO probe; RELEASE probe").await?;
        Ok(outcome)
    }

    /// Whether the relation `s` has such a row.
    pub(crate) async fn exists(&self, relation: &str, condition: &str) -> anyhow::Result<Option<bool>> {
        let select = format!("SELECT EXISTS (SELECT 1 FROM {relation} s WHERE {condition})");
        self.run(async { Ok(self.client.query_typed_one(&select, &[]).await?.try_get(0)?) }).await
    }
}
