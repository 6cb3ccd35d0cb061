//! `vltava connect-distributed`: runs one worker of a Connect group until a signal shuts it down.

use anyhow::Context as _;
use vltava_connect::{Plugins, Properties, Worker, WorkerConfig};

use vltava_properties::read_file;

#[derive(clap::Args)]
pub struct Arguments {
    /// The worker's properties file.
    worker: String,
    /// Run in the background, and log to connectDistributed.out in $LOG_DIR or ./logs.
    #[arg(long)]
    daemon: bool,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let properties = read_file(arguments.worker.as_ref())?;
    if !arguments.daemon {
        return serve(properties);
    }
    WorkerConfig::distributed(&properties, read_file).with_context(|| format!("cannot use {}", arguments.worker))?;
    let command = ["connect-distributed".to_owned(), arguments.worker.clone()];
    vltava_cli::kafka::launch(&command, Some("connectDistributed.out"))?;
    Ok(())
}

pub fn serve(properties: Properties) -> anyhow::Result<()> {
    let set_log_filter = super::process::prepare()?;
    let config = WorkerConfig::distributed(&properties, read_file).context("cannot use the worker's settings")?;
    super::process::run(Worker::distributed(config, Plugins::built_in()), Vec::new(), set_log_filter)
}
