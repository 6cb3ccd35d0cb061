//! Runs a Connect worker and its REST API until a signal shuts them down.

use std::sync::Arc;

use tracing::info;
use vltava_connect::rest::{Server, SetLogFilter};
use vltava_connect::{NewConnector, Origin, Worker};

use vltava_server::signals::Signals;

/// Call it before any thread starts.
pub fn prepare() -> anyhow::Result<SetLogFilter> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    vltava_server::allocator::configure();
    Ok(Box::new(vltava_server::logging::init_adjustable()?))
}

pub fn run(
    worker: impl Future<Output = anyhow::Result<Worker>>,
    connectors: Vec<NewConnector>,
    set_log_filter: SetLogFilter,
) -> anyhow::Result<()> {
    vltava_host::fs::raise_max_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_name("connect").enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::new()?;
        let worker = tokio::select! {
            biased;
            worker = worker => Arc::new(worker?),
            _ = signals.next() => return Ok(()),
        };
        serve(worker, connectors, set_log_filter, signals).await
    });
    runtime.shutdown_background();
    outcome
}

async fn serve(
    worker: Arc<Worker>,
    connectors: Vec<NewConnector>,
    set_log_filter: SetLogFilter,
    mut signals: Signals,
) -> anyhow::Result<()> {
    let running = async {
        let server = Server::bind(Arc::clone(&worker)).await?.with_log_filter(set_log_filter);
        let cluster_id = worker.cluster_id().await?;
        for connector in connectors {
            worker.create(connector, Origin::File).await?;
        }
        Ok(server.serve(cluster_id).await?)
    };
    let outcome = tokio::select! {
        outcome = running => outcome,
        signal = signals.next() => {
            info!(signal, "shutting down; a second signal ends the process at once");
            Ok(())
        }
    };
    tokio::select! {
        () = worker.stop() => outcome,
        signal = signals.next() => anyhow::bail!("ended by a second {signal} before all offsets were committed"),
    }
}
