//! Fences a sink's earlier task behind a pooler, where no session belongs to a task and none may be ended.
//!
//! Each start of a task stores a claim in the worker's [`ClaimLog`]. A transaction takes an advisory lock before it commits,
//! and commits only if its task's claim is still the latest. A start waits for that lock. So a transaction commits before
//! the successor has started, or never.
//!
//! A task with a session of its own holds that lock throughout instead. That orders the two kinds after a change of the URL.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use tokio_postgres::Row;
use tokio_postgres::types::Type as Sql;
use vltava_connect_api::claims::{ClaimId, ClaimLog};

use super::Connection;

/// Differs from the key of a direct connection's lock, which release 0.1.3 can have left in a pooler's session.
const LOCK_KEY: &str = "hashtextextended('vltava-claim ' || $1, 0)";

/// After this long, the server ends the transaction of a paused worker, whose locks would block its successor.
const IDLE_TIMEOUT: &str = "30s";

pub(crate) struct Claim {
    task_id: String,
    log: Arc<dyn ClaimLog>,
    id: ClaimId,
}

impl Claim {
    pub(crate) async fn take(
        connection: &mut Connection,
        task_id: &str,
        log: &Arc<dyn ClaimLog>,
    ) -> anyhow::Result<Self> {
        connection.set("idle_in_transaction_session_timeout", IDLE_TIMEOUT).await?;
        let claim = Self { task_id: task_id.to_owned(), log: Arc::clone(log), id: log.append().await? };
        connection.alone(lock(connection, "pg_advisory_xact_lock", task_id)).await?;
        Ok(claim)
    }

    /// For a connection without a pooler, whose transactions need no check.
    pub(crate) async fn hold(connection: &Connection, task_id: &str, log: &dyn ClaimLog) -> anyhow::Result<()> {
        log.append().await?;
        lock(connection, "pg_advisory_lock", task_id).await.map(drop)
    }

    /// Keeps a successor from starting until the current transaction ends.
    pub(crate) async fn check(&self, connection: &Connection) -> anyhow::Result<()> {
        // The lock comes first, because the worker can be paused right after the answer.
        let is_free: bool = lock(connection, "pg_try_advisory_xact_lock_shared", &self.task_id).await?.get(0);
        ensure!(is_free && self.log.is_latest(self.id).await?, "another task of this connector has started");
        Ok(())
    }
}

async fn lock(connection: &Connection, function: &str, task_id: &str) -> anyhow::Result<Row> {
    let select = format!("SELECT {function}({LOCK_KEY})");
    let locked = connection.client.query_typed_one(&select, &[(&task_id, Sql::TEXT)]).await;
    locked.context("cannot take the advisory lock that fences this connector's tasks")
}
