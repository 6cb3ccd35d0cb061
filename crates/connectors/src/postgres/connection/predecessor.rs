//! Ends the database sessions of a connector's earlier task, which may live on in a worker that was paused or cut off.
//!
//! A sink's task could otherwise write the records that it holds over the newer ones of its successor, and change capture
//! would keep its slot busy. An advisory lock marks a task's sessions. A sink has one session, and reads its first record
//! only after it has that lock alone. Behind a pooler, it takes a [`Claim`] instead.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use postgres_protocol::escape::escape_literal;
use tokio::time::sleep;
use vltava_connect_api::claims::ClaimLog;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use super::Connection;
use super::claim::Claim;

pub(crate) const SETTING: Setting = Setting::with_default(
    "vltava.fencing.enable",
    Kind::Boolean,
    "true",
    "Whether a distributed task keeps its predecessor from writing, and ends its sessions.",
);

const ATTEMPTS: u32 = 300;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) const CANNOT_END: &str =
    "cannot end the session of this connector's earlier task; end it yourself, or set vltava.fencing.enable=false";

#[derive(Clone)]
pub(crate) struct Predecessor {
    task_id: String,
    claim_log: Arc<dyn ClaimLog>,
    /// An SQL expression.
    lock: String,
}

impl Predecessor {
    /// `None` if the task cannot move.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, ConfigError> {
        let is_enabled = config.flag(SETTING.name)?;
        Ok(config.task_id().zip(config.claim_log()).filter(|_| is_enabled).map(|(id, claim_log)| Self {
            task_id: id.to_owned(),
            claim_log: Arc::clone(claim_log),
            lock: format!("hashtextextended({}, 0)", escape_literal(&format!("vltava-connect {id}"))),
        }))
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

    /// Makes `connection` the only one that can write for the connector. Each transaction must check a returned claim.
    pub(crate) async fn fence(&self, connection: &mut Connection) -> anyhow::Result<Option<Claim>> {
        if connection.is_pooled {
            return Claim::take(connection, &self.task_id, &self.claim_log).await.map(Some);
        }
        let client = &connection.client;
        // Release 0.1.3 can have left the lock in a pooler's session, which another application may be using.
        let end = format!(
            "{} AND pid IN (SELECT pid FROM pg_stat_activity WHERE application_name = current_setting('application_name'))",
            self.end_statement()
        );
        let lock = format!("SELECT pg_try_advisory_lock({})", self.lock);
        for _ in 0..ATTEMPTS {
            let locked = client.query_typed_one(&lock, &[]).await;
            if locked.with_context(|| format!("cannot take an advisory lock; set {}=false", SETTING.name))?.get(0) {
                return Claim::hold(connection, &self.task_id, &*self.claim_log).await.map(|()| None);
            }
            client.batch_execute(&end).await.context(CANNOT_END)?;
            sleep(RETRY_BACKOFF).await;
        }
        bail!(CANNOT_END)
    }
}
