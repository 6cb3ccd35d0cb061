//! Follows the log, from the first demand on. One round trip to the leader serves all requests that arrived before it began.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_host::task::{self, JoinHandle};
use vltava_types::{Backoff, Offset};

use crate::error::Result;
use crate::log::{Chunk, Log};
use crate::state::State;
use crate::{Leader, LogError};

/// [`Reader::recent`] trusts a snapshot for this long. A deletion or a setting waits as long before it is acknowledged.
pub const LEASE: Duration = Duration::from_millis(50);

/// Once the leader has not answered for this long, [`Reader::recent`] stops waiting for it.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Outlasts the failover of a leader that hangs.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);

/// An idle registry catches up this often, so that it has the schemas when an outage begins.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A shorter outage is an ordinary change of leader, which is not logged and which [`Reader::find_latest`] waits for.
const FAILOVER_TIME: Duration = Duration::from_secs(5);

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));

/// The skipped records that are logged, of one pass over the log.
const MAX_WARNINGS: usize = 10;

pub struct Reader {
    progress: watch::Receiver<Progress>,
    demand: Arc<Notify>,
    task: JoinHandle<()>,
}

/// The state after all records below `end`.
#[derive(Clone, Default)]
pub struct Snapshot {
    pub state: State,
    /// `None` if there is no topic.
    pub leader: Option<Leader>,
    pub end: i64,
}

#[derive(Default)]
struct Progress {
    snapshot: Arc<Snapshot>,
    /// The snapshot has every record that was committed before this time.
    confirmed_at: Option<Instant>,
    /// The start of the first attempt since the last success.
    waiting_since: Option<Instant>,
    /// The last attempt's start and error, if it failed.
    failure: Option<(Instant, LogError)>,
}

impl Reader {
    pub fn start(log: Log) -> Self {
        let (sender, progress) = watch::channel(Progress::default());
        let demand = Arc::new(Notify::new());
        let task = task::spawn(follow(log, Arc::clone(&demand), sender));
        Self { progress, demand, task }
    }

    /// Has every change that any broker acknowledged before this call.
    pub async fn current(&self) -> Result<Arc<Snapshot>> {
        let asked_at = Instant::now();
        let _ = timeout(CATCH_UP_TIMEOUT, self.attempt_after(asked_at)).await;
        let progress = self.progress.borrow();
        if progress.confirmed_at >= Some(asked_at) {
            return Ok(Arc::clone(&progress.snapshot));
        }
        let slow = || LogError::Transient("this broker has not read _schemas to its end yet".to_owned());
        Err(progress.failure.as_ref().map_or_else(slow, |(_, error)| error.clone()).into())
    }

    /// For queries whose positive answer only a deletion or a setting changes. It has all that are acknowledged, unless the
    /// leader is unreachable: known schemas stay readable then.
    /// A negative answer must be checked with [`Reader::current`].
    pub async fn recent(&self) -> Arc<Snapshot> {
        let now = Instant::now();
        let waiting_since = {
            let progress = self.progress.borrow();
            if progress.confirmed_at.is_some_and(|at| now < at + LEASE) {
                return Arc::clone(&progress.snapshot);
            }
            progress.waiting_since.unwrap_or(now)
        };
        self.refresh();
        if now < waiting_since + STALL_TIMEOUT {
            let _ = timeout_at(waiting_since + STALL_TIMEOUT, self.attempt_after(now)).await;
        }
        self.last()
    }

    /// Runs a query on [`Reader::recent`], and after an error on [`Reader::current`].
    pub async fn find<T>(&self, query: impl Fn(&State) -> Result<T>) -> Result<(Arc<Snapshot>, T)> {
        let recent = self.recent().await;
        if let Ok(found) = query(&recent.state) {
            return Ok((recent, found));
        }
        let current = self.current().await?;
        query(&current.state).map(|found| (current, found))
    }

    /// For queries whose answer any change may alter. Runs on [`Reader::current`], but once an outage has outlasted a change of
    /// leader, a positive answer may come from the last snapshot.
    pub async fn find_latest<T>(&self, query: impl Fn(&State) -> Result<T>) -> Result<(Arc<Snapshot>, T)> {
        let waiting_since = self.progress.borrow().waiting_since.unwrap_or_else(Instant::now);
        let mut current = std::pin::pin!(self.current());
        let snapshot = if let Ok(outcome) = timeout_at(waiting_since + FAILOVER_TIME, &mut current).await {
            outcome?
        } else {
            let last = self.last();
            if query(&last.state).is_ok() { last } else { current.await? }
        };
        query(&snapshot.state).map(|found| (snapshot, found))
    }

    /// Catches up in the background.
    pub fn refresh(&self) {
        self.demand.notify_one();
    }

    pub fn lease_end(&self) -> Option<Instant> {
        self.progress.borrow().confirmed_at.map(|at| at + LEASE)
    }

    pub fn last(&self) -> Arc<Snapshot> {
        Arc::clone(&self.progress.borrow().snapshot)
    }

    /// Whether the last attempt to catch up succeeded. `None` if none has ended.
    pub fn is_available(&self) -> Option<bool> {
        let progress = self.progress.borrow();
        if progress.failure.is_some() { Some(false) } else { progress.confirmed_at.map(|_| true) }
    }

    pub fn failure(&self) -> Option<LogError> {
        self.progress.borrow().failure.as_ref().map(|(_, error)| error.clone())
    }

    /// Waits until an attempt that began at `time` or later has succeeded, or has failed for good.
    async fn attempt_after(&self, time: Instant) {
        self.refresh();
        let is_decided = |progress: &Progress| {
            progress.confirmed_at >= Some(time)
                || matches!(progress.failure, Some((at, LogError::Permanent(_))) if at >= time)
        };
        let _ = self.progress.clone().wait_for(is_decided).await;
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(mut log: Log, demand: Arc<Notify>, progress: watch::Sender<Progress>) {
    let mut backoff = BACKOFF;
    let mut is_reported = false;
    demand.notified().await;
    loop {
        let started = Instant::now();
        progress.send_if_modified(|progress| {
            progress.waiting_since.get_or_insert(started);
            false
        });
        let known = Arc::clone(&progress.borrow().snapshot);
        match catch_up(&mut log, known).await {
            Ok(snapshot) => {
                backoff.reset();
                if std::mem::take(&mut is_reported) {
                    tracing::info!("the schema registry is available again");
                }
                report_deletion(&progress.borrow().snapshot, &snapshot);
                progress.send_replace(Progress {
                    snapshot,
                    confirmed_at: Some(started),
                    waiting_since: None,
                    failure: None,
                });
            }
            Err(error) => {
                tracing::debug!(?error, "the schema registry cannot read its topic");
                if !is_reported && progress.borrow().waiting_since.is_some_and(|since| since.elapsed() >= FAILOVER_TIME)
                {
                    is_reported = true;
                    tracing::warn!("the schema registry cannot read _schemas: {}", error.cause());
                }
                if matches!(error, LogError::Transient(_)) {
                    demand.notify_one();
                }
                progress.send_modify(|progress| progress.failure = Some((started, error)));
                sleep(backoff.on_failure()).await;
            }
        }
        // After the topic's deletion, one more attempt brings the state up to date.
        let host = &log.host;
        let is_due = || host.has_topic() || progress.borrow().snapshot.leader.is_some();
        while timeout(POLL_INTERVAL, demand.notified()).await.is_err() && !is_due() {}
    }
}

fn report_deletion(old: &Snapshot, new: &Snapshot) {
    let [before, after] = [old, new].map(|snapshot| snapshot.leader.map(|leader| leader.topic_id));
    if before != after && old.state.highest_id() > 0 {
        tracing::error!(
            "_schemas was deleted with the ids up to {}: restore it, or new schemas will get those ids and old records will be misread",
            old.state.highest_id()
        );
    }
}

async fn catch_up(log: &mut Log, known: Arc<Snapshot>) -> Result<Arc<Snapshot>, LogError> {
    let Some(leader) = log.host.leader().await? else { return Ok(Arc::default()) };
    let end = log.offset(leader, LATEST).await?.value();
    if known.leader == Some(leader) && known.end == end {
        return Ok(known);
    }
    if known.leader.is_some_and(|old| old.topic_id == leader.topic_id) && known.end <= end {
        let from = Snapshot { leader: Some(leader), ..Snapshot::clone(&known) };
        // A gap may have held a tombstone that compaction has removed since. Only a new start forgets its schema.
        if let Some((snapshot, count)) = read_to(log, leader, from, end).await?
            && count == snapshot.end - known.end
        {
            return Ok(Arc::new(snapshot));
        }
    }
    let removed = log.offset(leader, EARLIEST).await?.value();
    if removed > 0 {
        tracing::error!(
            name: "has-own-check",
            "_schemas has lost its first {removed} records: import the missing schemas with their ids"
        );
    }
    let start = Snapshot { state: State::after_loss(removed), leader: Some(leader), end: removed };
    let loaded = read_to(log, leader, start, end).await?;
    let (snapshot, _) = loaded.ok_or_else(|| LogError::Transient("_schemas changed while it was read".to_owned()))?;
    Ok(Arc::new(snapshot))
}

/// Also returns the number of records read. `None` if the log no longer has these offsets.
async fn read_to(
    log: &mut Log,
    leader: Leader,
    mut snapshot: Snapshot,
    end: i64,
) -> Result<Option<(Snapshot, i64)>, LogError> {
    let mut total = 0;
    while snapshot.end < end {
        let from = snapshot.end;
        let Some(chunk) = log.read(leader, Offset(from)).await? else { return Ok(None) };
        let count;
        (snapshot, count) = task::blocking(move || replay(snapshot, &chunk)).await?;
        if snapshot.end == from {
            return Err(LogError::Transient(format!("the leader of _schemas sent no records from offset {from}")));
        }
        total += count;
    }
    Ok(Some((snapshot, total)))
}

fn replay(mut snapshot: Snapshot, chunk: &Chunk) -> Result<(Snapshot, i64), LogError> {
    let was_ambiguous = snapshot.state.ambiguous_id().is_some();
    let mut count = 0;
    let next = chunk.for_each(|offset, record| {
        count += 1;
        if let Err(error) = snapshot.state.replay(&record)
            && snapshot.state.usage().skipped_records <= MAX_WARNINGS
        {
            tracing::warn!(%offset, "the schema registry skipped a record of _schemas: {error}");
        }
    })?;
    if !was_ambiguous && let Some(id) = snapshot.state.ambiguous_id() {
        tracing::warn!(
            "_schemas gives the id {id} to different schemas, so it is not served: \
             stop any other writer of the topic, and compare the versions in /schemas/ids/{id}/versions"
        );
    }
    Ok((Snapshot { end: next.value(), ..snapshot }, count))
}
