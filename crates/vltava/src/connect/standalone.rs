//! `vltava connect-standalone`: runs a Connect worker until a signal shuts it down.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use vltava_connect::rest::{Server, SetLogFilter};
use vltava_connect::{NewConnector, Origin, Plugins, Worker, WorkerConfig};

use crate::settings::read_properties;
use crate::signals::Signals;

#[derive(clap::Args)]
pub struct Arguments {
    /// The worker's properties file.
    worker: String,
    /// Connectors to start, each in a properties file or a JSON file.
    connectors: Vec<String>,
    /// Run in the background, and log to connectStandalone.out in $LOG_DIR or ./logs.
    #[arg(long)]
    daemon: bool,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let set_log_filter = crate::logging::init_adjustable()?;
    let config = WorkerConfig::new(&read_properties(arguments.worker.as_ref())?, read_properties);
    let worker = Worker::new(config.with_context(|| format!("cannot use {}", arguments.worker))?, Plugins::built_in())?;
    let (mut connectors, mut names) = (Vec::new(), BTreeSet::new());
    for file in &arguments.connectors {
        let connector = super::read_connector(file)?;
        worker.validate(&connector.properties, Origin::File).with_context(|| format!("cannot use {file}"))?;
        let name = connector.properties["name"].trim().to_owned();
        ensure!(names.insert(name.clone()), "cannot use {file}: another connector is named {name}");
        connectors.push(connector);
    }

    if arguments.daemon {
        // Release the worker's lock on the offset file, which the daemon needs.
        drop(worker);
        let command =
            [&["connect-standalone".to_owned(), arguments.worker.clone()], &arguments.connectors[..]].concat();
        vltava_cli::kafka::launch(&command, Some("connectStandalone.out"))?;
        return Ok(());
    }
    vltava_host::fs::raise_max_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_name("connect").enable_all().build()?;
    let outcome = runtime.block_on(serve(Arc::new(worker), connectors, set_log_filter));
    runtime.shutdown_background();
    outcome
}

async fn serve(worker: Arc<Worker>, connectors: Vec<NewConnector>, set_log_filter: SetLogFilter) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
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
            tracing::info!(signal, "shutting down; a second signal ends the process at once");
            Ok(())
        }
    };
    tokio::select! {
        () = worker.stop() => outcome,
        signal = signals.next() => anyhow::bail!("ended by a second {signal} before all offsets were committed"),
    }
}
