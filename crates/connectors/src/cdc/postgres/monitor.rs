//! Measures the WAL that the slot retains, and notices a database that has stopped answering.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use vltava_host::task;

use super::connection::Connection;
use super::endpoint::{Endpoint, Protocol};
use super::server::WAL_END;

const INTERVAL: Duration = Duration::from_secs(2);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Gets the error and closes when the database has stopped answering, also while nobody polls the source.
pub(crate) type Watchdog = watch::Receiver<String>;

/// Has its own connection and task, because the source's connections may rightly be silent for any time.
pub(crate) fn start_watchdog(mut connection: Connection) -> Watchdog {
    let (sender, watchdog) = watch::channel(String::new());
    let failure = async move {
        loop {
            if let Err(error) = number(&mut connection, "SELECT 1").await {
                return error;
            }
            sleep(INTERVAL).await;
        }
    };
    task::spawn(async move {
        tokio::select! {
            error = failure => drop(sender.send_replace(format!("{error:#}"))),
            () = sender.closed() => {}
        }
    });
    watchdog
}

/// Endless measurements in bytes, with `None` for each that fails. It connects again after a failure.
pub(crate) fn retained_wal(endpoint: Endpoint, slot: &str) -> BoxStream<'static, Option<u64>> {
    let query = format!(
        "SELECT greatest(0, max({WAL_END} - restart_lsn)) FROM pg_replication_slots WHERE slot_name = '{slot}'"
    );
    let target = Arc::new((endpoint, query));
    let measurements = stream::unfold((None, Duration::ZERO), move |(connection, delay)| {
        let target = Arc::clone(&target);
        async move {
            sleep(delay).await;
            let measurement = async {
                let mut connection = match connection {
                    Some(connection) => connection,
                    None => target.0.connect(Protocol::Sql).await?,
                };
                anyhow::Ok((Some(number(&mut connection, &target.1).await?), (Some(connection), INTERVAL)))
            };
            Some(measurement.await.unwrap_or_else(|error| {
                tracing::debug!("cannot measure the retained WAL: {error:#}");
                (None, (None, RECONNECT_INTERVAL))
            }))
        }
    });
    measurements.boxed()
}

async fn number(connection: &mut Connection, query: &str) -> anyhow::Result<u64> {
    let answer = timeout(TIMEOUT, connection.value(query, 0)).await;
    Ok(answer.ok().with_context(|| format!("the database has not answered for {TIMEOUT:?}"))??.parse()?)
}
