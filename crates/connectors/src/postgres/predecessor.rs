//! Ends the database sessions of a connector's earlier task, which may live on in a worker that was paused or cut off.
//!
//! A sink's task could otherwise write the records that it holds over the newer ones of its successor, and change capture
//! would keep its slot busy. An advisory lock marks a task's sessions. A sink has one session, and reads its first record
//! only after it has that lock alone.

use std::time::Duration;

use anyhow::{Context as _, bail};
use postgres_protocol::escape::escape_literal;
use tokio::time::sleep;
use tokio_postgres::Client;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};

pub(crate) const SETTING: Setting = Setting::with_default(
    "vltava.fencing.enable",
    Kind::Boolean,
    "true",
    "Whether a distributed task ends its predecessor's session. Turn it off behind a pooler in transaction mode.",
);

const ATTEMPTS: u32 = 300;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) const CANNOT_END: &str =
    "cannot end the session of this connector's earlier task; end it yourself, or set vltava.fencing.enable=false";

#[derive(Clone)]
pub(crate) struct Predecessor {
    /// An SQL expression.
    lock: String,
}

impl Predecessor {
    /// `None` if the task cannot move.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, ConfigError> {
        let is_enabled = config.flag(SETTING.name)?;
        let name = config.task_id().filter(|_| is_enabled).map(|id| escape_literal(&format!("vltava-connect {id}")));
        Ok(name.map(|name| Self { lock: format!("hashtextextended({name}, 0)") }))
    }

    /// Marks one of several sessions of a task.
    pub(crate) fn mark_statement(&self) -> String {
        format!("SELECT pg_try_advisory_lock_shared({})", self.lock)
    }

    pub(crate) fn end_statement(&self) -> String {
        format!(
            "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1 \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND (classid::bigint << 32 | objid::bigint) = {}",
            self.lock
        )
    }

    /// Makes `client` the connector's only session.
    pub(super) async fn fence(&self, client: &Client) -> anyhow::Result<()> {
        let lock = format!("SELECT pg_try_advisory_lock({})", self.lock);
        for _ in 0..ATTEMPTS {
            let locked = client.query_one(&lock, &[]).await;
            if locked.with_context(|| format!("cannot take an advisory lock; set {}=false", SETTING.name))?.get(0) {
                return Ok(());
            }
            client.batch_execute(&self.end_statement()).await.context(CANNOT_END)?;
            sleep(RETRY_BACKOFF).await;
        }
        bail!(CANNOT_END)
    }
}
