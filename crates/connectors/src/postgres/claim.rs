//! Fences a sink's earlier task behind a pooler, where no session belongs to a task and none may be ended.
//!
//! Each start of a task stores a new token in the connector's row. A transaction locks that row before it commits, and
//! commits only if the row still has its task's token. So it commits before the successor has started, or never.

use anyhow::{Context as _, ensure};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type as Sql;

use super::connection::Connection;

const TABLE: &str = "vltava_sink_tasks (task text PRIMARY KEY, token bigint NOT NULL)";
const EXISTS: &str = "SELECT WHERE to_regclass('vltava_sink_tasks') IS NOT NULL";
const TAKE: &str = "INSERT INTO vltava_sink_tasks VALUES ($1, $2) ON CONFLICT (task) DO UPDATE SET token = $2";
const CHECK: &str = "SELECT FROM vltava_sink_tasks WHERE task = $1 AND token = $2 FOR SHARE";

/// After this long, the server ends the transaction of a paused worker, whose locks would block its successor.
const IDLE_TIMEOUT: &str = "30s";

pub(super) struct Claim {
    task_id: String,
    token: i64,
}

impl Claim {
    /// `None`, after a warning, if the user may not create or write the table.
    pub(super) async fn take(connection: &mut Connection, task_id: &str) -> anyhow::Result<Option<Self>> {
        connection.set("idle_in_transaction_session_timeout", IDLE_TIMEOUT).await?;
        let (client, token) = (&connection.client, vltava_host::random::u64().cast_signed());
        let taken = connection.alone(async {
            // `IF NOT EXISTS` would need the right to create tables.
            if client.execute_typed(EXISTS, &[]).await? == 0 {
                client.batch_execute(&format!("CREATE TABLE {TABLE}")).await?;
            }
            client.execute_typed(TAKE, &[(&task_id, Sql::TEXT), (&token, Sql::INT8)]).await
        });
        match taken.await {
            Ok(_) => Ok(Some(Self { task_id: task_id.to_owned(), token })),
            Err(error)
                if matches!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE | &SqlState::INVALID_SCHEMA_NAME)) =>
            {
                tracing::warn!(
                    "behind a pooler, a paused worker can overwrite this task's rows with older ones; run CREATE TABLE \
                     {TABLE}, grant the user SELECT, INSERT and UPDATE on it, and restart the task"
                );
                Ok(None)
            }
            Err(error) => Err(error).context("cannot write to the table vltava_sink_tasks"),
        }
    }

    /// Keeps a successor from starting until the current transaction ends.
    pub(super) async fn check(&self, connection: &Connection) -> anyhow::Result<()> {
        let rows =
            connection.client.execute_typed(CHECK, &[(&self.task_id, Sql::TEXT), (&self.token, Sql::INT8)]).await;
        let rows = rows.context("cannot read the table vltava_sink_tasks")?;
        ensure!(rows == 1, "another task of this connector has started");
        Ok(())
    }
}
