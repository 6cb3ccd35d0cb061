//! Ends the database session of a sink's earlier task, which may live on in a worker that was paused or cut off.
//!
//! That task could otherwise write the records that it holds over the newer ones of its successor. Each task holds an
//! advisory lock for as long as its one session lasts, and reads its first record only after it has the lock.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::{Config, ConfigError, Kind, Setting};

pub(super) const SETTING: Setting = Setting::with_default(
    "vltava.fencing.enable",
    Kind::Boolean,
    "true",
    "Whether a distributed task ends its predecessor's session. Turn it off behind a pooler in transaction mode.",
);

const ATTEMPTS: u32 = 300;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

const LOCK: &str = "SELECT pg_try_advisory_lock(hashtextextended($1, 0))";
const END_HOLDER: &str = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted \
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND objsubid = 1 \
    AND (classid::bigint << 32 | objid::bigint) = hashtextextended($1, 0)";

/// Holds the name of the lock. `None` if the task cannot move.
pub(super) struct Predecessor(Option<String>);

impl Predecessor {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let is_enabled = config.flag(SETTING.name)?;
        Ok(Self(config.task_id().filter(|_| is_enabled).map(|id| format!("vltava-connect {id}"))))
    }

    pub(super) async fn fence(&self, client: &Client) -> anyhow::Result<()> {
        let Some(name) = &self.0 else { return Ok(()) };
        let advice = format!("end that session, or set {}=false", SETTING.name);
        for _ in 0..ATTEMPTS {
            let locked = client.query_one(LOCK, &[name]).await;
            if locked.with_context(|| format!("cannot take an advisory lock; set {}=false", SETTING.name))?.get(0) {
                return Ok(());
            }
            let ended = client.execute(END_HOLDER, &[name]).await;
            ended.with_context(|| format!("cannot end the session of this connector's earlier task; {advice}"))?;
            sleep(RETRY_BACKOFF).await;
        }
        bail!("the session of this connector's earlier task does not end; {advice}")
    }
}
