//! Runs a connector's task, and restarts it with back-off when it fails.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;
use vltava_connect_api::InvalidRecord;
use vltava_host::task::{self, JoinHandle};
use vltava_types::Backoff;

use super::context::{Context, stopped};
use super::definition::Definition;
use super::pipeline::{End, Pipeline};
use super::refusals::{Refusals, Replay};
use super::shared::Shared;
use super::status::Status;
use super::{sink_task, source_task};

/// Dropping it also asks the task to stop.
pub(super) struct Supervisor {
    stop: watch::Sender<()>,
    handle: JoinHandle<()>,
}

impl Supervisor {
    pub(super) fn start(worker: Arc<Shared>, definition: Definition, status: Arc<Status>) -> Self {
        let (stop, stopped) = watch::channel(());
        let span = tracing::info_span!("task", connector = definition.name());
        let supervised = async move { supervise(&worker, &definition, &status, &stopped).await };
        Self { stop, handle: task::spawn(supervised.instrument(span)) }
    }

    /// Lets the task commit its offsets, and cancels it after `limit`.
    pub(super) async fn stop(self, limit: Duration) {
        let Self { stop, mut handle } = self;
        drop(stop);
        if timeout(limit, &mut handle).await.is_err() {
            tracing::warn!("a task did not stop within task.shutdown.graceful.timeout.ms, and is cancelled");
            handle.abort();
            let _cancelled = handle.await;
        }
    }
}

async fn supervise(worker: &Shared, definition: &Definition, status: &Arc<Status>, stop: &watch::Receiver<()>) {
    let max_backoff = worker.config.restart_backoff_max;
    let mut backoff = Backoff::new(worker.config.restart_backoff, max_backoff);
    let mut refusals = Refusals::default();
    loop {
        tracing::info!("the task starts");
        status.clear_failure();
        let started = Instant::now();
        let outcome = AssertUnwindSafe(run(worker, definition, status, stop, &mut refusals)).catch_unwind().await;
        let Err(error) = outcome.unwrap_or_else(|_| Err(anyhow::anyhow!("the task panicked"))) else { return };
        if stop.has_changed().is_err() {
            return status.on_error(format!("the task failed while it stopped: {error}"));
        }
        if error.is::<Replay>() {
            continue;
        }
        if error.is::<InvalidRecord>() {
            return status.on_failure(error.to_string(), None);
        }
        if started.elapsed() > max_backoff {
            backoff.reset();
        }
        status.on_failure(error.to_string(), Some(backoff.on_failure()));
        tokio::select! {
            () = sleep(backoff.pause()) => {}
            () = stopped(stop) => return,
        }
    }
}

/// Succeeds when the task was asked to stop. An error's own message holds its causes, without secrets.
async fn run(
    worker: &Shared,
    definition: &Definition,
    status: &Arc<Status>,
    stop: &watch::Receiver<()>,
    refusals: &mut Refusals,
) -> anyhow::Result<()> {
    let Pipeline { end, stages, clients, secrets, .. } = definition.build(worker)?;
    let context = Context { worker, definition, name: definition.name(), status, clients, secrets, stop };
    let outcome = match end {
        End::Source(source, options) => source_task::run(&context, source, stages, options, refusals).await,
        End::Sink(sink, options) => sink_task::run(&context, sink, stages, options).await,
    };
    outcome.map_err(|error| {
        let message = context.secrets.scrub(format!("{error:#}"));
        error.context(message)
    })
}
