//! Measures the WAL that the slot retains, and notices a database that has stopped answering.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{sleep, timeout};
use vltava_host::task::{self, JoinHandle};

use super::catalog::WAL_END;
use super::connection::Connection;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Has its own connection and task, so it keeps measuring while the source waits for the brokers.
pub(super) struct Monitor {
    retained_bytes: Arc<AtomicU64>,
    task: JoinHandle<anyhow::Error>,
}

impl Monitor {
    pub(super) fn start(mut connection: Connection, slot: &str) -> Self {
        let retained_bytes = Arc::new(AtomicU64::new(0));
        let gauge = Arc::clone(&retained_bytes);
        let query = format!(
            "SELECT greatest(0, max({WAL_END} - restart_lsn)) FROM pg_replication_slots WHERE slot_name = '{slot}'"
        );
        let task = task::spawn(async move {
            loop {
                match measure(&mut connection, &query).await {
                    Ok(bytes) => gauge.store(bytes, Ordering::Relaxed),
                    Err(error) => return error,
                }
                sleep(INTERVAL).await;
            }
        });
        Self { retained_bytes, task }
    }

    pub(super) fn retained_bytes(&self) -> Weak<AtomicU64> {
        Arc::downgrade(&self.retained_bytes)
    }

    pub(super) async fn failure(&mut self) -> anyhow::Error {
        (&mut self.task).await.unwrap_or_else(anyhow::Error::from)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn measure(connection: &mut Connection, query: &str) -> anyhow::Result<u64> {
    let answer = timeout(TIMEOUT, connection.value(query, 0)).await;
    Ok(answer.ok().with_context(|| format!("the database has not answered for {TIMEOUT:?}"))??.parse()?)
}
