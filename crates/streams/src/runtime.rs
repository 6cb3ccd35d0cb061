//! A running instance, and the handle that controls and queries it.
//!
//! The instance has a thread for its tasks and one for its sockets and heartbeats, so that neither slow operators nor
//! the state file block the caller's runtime.
//!
//! State passes through a write-back cache to the changelog at each commit, and only then to the local store, together
//! with its changelog offset. The store therefore holds committed state only. The work for one record is rolled back if
//! it fails.
//!
//! Invariant: a record arrives intact, goes to a dead-letter topic, or stops its task with its position and the cause.
//! A loss that cannot be prevented is reported.

mod barriers;
mod engine;
mod input;
mod inputs;
mod observer;
#[cfg(test)]
mod order_tests;
mod own_writes;
mod restoration;
mod topics;
mod warnings;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};
use vltava_host::clock;

use crate::config::Config;
use crate::plan::Plan;
use crate::state::Database;
use crate::table::Reader;
use crate::task::Task;
use crate::topology::StoreId;
use crate::{Codec, Error, KeyValueStore, Result, Settings, Table, Topology, Window, WindowedTable};
use engine::Engine;

/// Further queries wait until the queue has capacity.
const MAX_QUEUED_QUERIES: usize = 1024;
/// How long a stop waits for the last commit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// One running instance. Instances with the same `application.id` share the input partitions.
///
/// Queries see the partitions of this instance, and wait while it rebalances or restores. With exactly-once processing
/// they see committed state only. Dropping the handle stops the instance without waiting for its last commit.
pub struct Application {
    topology: Topology,
    queries: mpsc::Sender<Query>,
    stop: watch::Sender<bool>,
    outcome: tokio::sync::Mutex<Option<oneshot::Receiver<Result<()>>>>,
    metrics: Arc<Mutex<Metrics>>,
}

/// What an instance is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// It is starting, waiting for its partitions, or recovering from a failed commit.
    #[default]
    Rebalancing,
    /// It is reading changelogs.
    Restoring,
    Running,
    Stopped,
}

/// The state of an instance, and its totals since its start. Repeated work counts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    pub state: State,
    pub tasks: usize,
    /// Includes the records of repartition topics.
    pub processed_records: u64,
    /// Records that came after a window of theirs had closed.
    pub late_records: u64,
    pub dead_letters: u64,
    /// Records that the error handler skipped.
    pub skipped_records: u64,
    /// How often an input could not be read at its position, because records were deleted or the log was truncated.
    pub position_resets: u64,
    pub restored_records: u64,
    pub commits: u64,
    /// The memory of the changes that are not in the state file yet.
    pub cached_bytes: usize,
}

/// Receives the tasks, and the partition count of each store.
type Query = Box<dyn FnOnce(&[Task], &[i32]) + Send>;

impl Application {
    /// The value of a key. Fails with [`Error::NotLocal`] if another instance has the key's partition.
    pub async fn get<K: Codec, V: Clone + Send + 'static>(&self, table: &Table<K, V>, key: K) -> Result<Option<V>> {
        self.topology.assert_same(&table.changes.topology);
        let store = table.store;
        let reader = table.reader();
        self.query(store, move |tasks, partitions| reader.find(tasks, (store, partitions), &key)).await
    }

    /// As [`Application::get`], for the store of a processor whose input has the same keys.
    pub async fn get_stored<K: Codec, V: Codec>(&self, store: &KeyValueStore<K, V>, key: K) -> Result<Option<V>> {
        let store = store.id().index_in(&self.topology);
        self.query(store, move |tasks, partitions| Reader::plain().find(tasks, (store, partitions), &key)).await
    }

    /// A page of this instance's entries: at most `limit` after the key `after`, in the order of their encoded keys.
    pub async fn entries<K: Codec, V: Clone + Send + 'static>(
        &self,
        table: &Table<K, V>,
        after: Option<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>> {
        self.topology.assert_same(&table.changes.topology);
        let store = table.store;
        let reader = table.reader();
        self.query(store, move |tasks, _| reader.entries(tasks, store, after.as_ref(), limit)).await
    }

    /// The open windows of a key, oldest first. Fails like [`Application::get`].
    pub async fn windows<K: Codec, V: Codec>(&self, table: &WindowedTable<K, V>, key: K) -> Result<Vec<(Window, V)>> {
        self.topology.assert_same(&table.changes.topology);
        self.query(table.store, table.query(key)).await
    }

    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let metrics = *self.metrics.lock();
        if self.queries.is_closed() { Metrics { state: State::Stopped, tasks: 0, ..metrics } } else { metrics }
    }

    /// Waits until the instance stops, and returns its failure. Later calls return [`Error::Stopped`]. Safe to cancel.
    pub async fn wait(&self) -> Result<()> {
        let mut pending = self.outcome.lock().await;
        let outcome = pending.as_mut().ok_or(Error::Stopped)?.await;
        *pending = None;
        outcome.unwrap_or(Err(Error::Panicked))
    }

    /// Commits, saves the state and leaves the group, within 30 seconds.
    pub async fn close(&self) -> Result<()> {
        self.stop.send_replace(true);
        self.wait().await
    }

    /// Waits until the instance fails, or closes it on SIGINT or SIGTERM. A second signal ends the wait for that.
    pub async fn run_until_signal(&self) -> Result<()> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Start)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(Error::Start)?;
        loop {
            tokio::select! {
                outcome = self.wait() => return outcome,
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if self.stop.send_replace(true) {
                return Err(Error::Interrupted);
            }
        }
    }

    pub(crate) fn start(topology: Topology, settings: Settings) -> Result<Self> {
        let config = Config::from_settings(settings)?;
        let plan = Plan::new(topology.finish(), &config.processing)?;
        let (queries, query_receiver) = mpsc::channel(MAX_QUEUED_QUERIES);
        let (stop, stop_receiver) = watch::channel(false);
        let (report, outcome) = oneshot::channel();
        let metrics = Arc::<Mutex<Metrics>>::default();
        let control = Control { queries: query_receiver, stop: stop_receiver, metrics: Arc::clone(&metrics) };
        let thread = std::thread::Builder::new().name("streams-tasks".to_owned());
        thread.spawn(move || _ = report.send(run(config, plan, control))).map_err(Error::Start)?;
        Ok(Self { topology, queries, stop, outcome: tokio::sync::Mutex::new(Some(outcome)), metrics })
    }

    async fn query<R: Send + 'static>(
        &self,
        store: StoreId,
        query: impl FnOnce(&[Task], i32) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let (reply, result) = oneshot::channel();
        let query: Query = Box::new(move |tasks, partitions| _ = reply.send(query(tasks, partitions[store])));
        self.queries.send(query).await.map_err(|_| Error::Stopped)?;
        result.await.map_err(|_| Error::Stopped)?
    }
}

/// The engine's end of an [`Application`].
struct Control {
    queries: mpsc::Receiver<Query>,
    stop: watch::Receiver<bool>,
    metrics: Arc<Mutex<Metrics>>,
}

fn run(config: Config, plan: Plan, control: Control) -> Result<()> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime =
        builder.worker_threads(1).thread_name("streams-network").enable_all().build().map_err(Error::Start)?;
    let database = Database::open(&config.state_directory, config.budget.page_cache_bytes(), clock::now().0)?;
    let mut stop = control.stop.clone();
    let outcome = runtime.block_on(async {
        let engine = tokio::select! {
            engine = Engine::new(config, plan, database, control) => engine?,
            _ = stop.wait_for(|stop| *stop) => return Ok(()),
        };
        let overdue = async {
            let _ = stop.wait_for(|stop| *stop).await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            outcome = Box::pin(engine.run()) => outcome,
            () = overdue => Err(Error::Interrupted),
        }
    });
    outcome.inspect_err(|error| tracing::error!(%error, "the application stopped"))
}
