//! `vltava connect-standalone`: runs a Connect worker until a signal shuts it down.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use vltava_connect::{Origin, Plugins, Worker, WorkerConfig};

use vltava_properties::read_file;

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
    let set_log_filter = super::process::prepare()?;
    let config = WorkerConfig::new(&read_file(arguments.worker.as_ref())?, read_file);
    let worker = Worker::new(config.with_context(|| format!("cannot use {}", arguments.worker))?, Plugins::built_in())?;
    let mut connectors = Vec::new();
    let mut names = BTreeSet::new();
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
    super::process::run(std::future::ready(Ok(worker)), connectors, set_log_filter)
}
