//! `vltava return-to-kafka`: previews, makes or undoes the return of one node.

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use vltava_broker::config::BrokerConfig;
use vltava_cli::console::Console;
use vltava_node::returning::{self, Directories, Findings, Output, Release};
use vltava_server::{logging, settings};

#[derive(Args)]
pub struct ReturnArguments {
    /// The node's properties file, as for `vltava serve`. KAFKA_* variables override it.
    file: Option<PathBuf>,
    /// Set one property, over file and environment. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// The release of Kafka that will start: 4.1, 4.2, 4.3 or 4.4.
    #[arg(long, value_name = "RELEASE", required_unless_present = "undo")]
    to: Option<Release>,
    /// Where to write Kafka's properties. By default, kafka.properties beside the metadata log.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Show what would not carry over, and what this node would refuse. Changes nothing, and the node may be running.
    #[arg(long)]
    dry_run: bool,
    /// Give the directories back to Vltava, unless Kafka has started on any node. Run it on all nodes together.
    #[arg(long, conflicts_with = "dry_run")]
    undo: bool,
    /// Undo without asking the other nodes, because one is gone for good. Loses records if Kafka has started on any.
    #[arg(long, requires = "undo", conflicts_with_all = ["to", "dry_run"])]
    force: bool,
}

const REFUSED: &str = "the cluster cannot return to Kafka yet; nothing was changed";

pub fn run(arguments: &ReturnArguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let output = Output { path: arguments.output.clone(), input: arguments.file.clone() };
    match arguments.to.filter(|_| !arguments.undo) {
        Some(release) if arguments.dry_run => preview(arguments.config()?, release, &output, console),
        Some(release) => convert(arguments, release, output, console),
        None => undo(arguments, output, console),
    }
}

impl ReturnArguments {
    fn config(&self) -> anyhow::Result<BrokerConfig> {
        Ok(settings::read_from(self.file.as_deref(), &self.overrides)?.config)
    }

    /// Undoes an interrupted return or undo, because the exchange needs the metadata log in one place.
    fn lock(&self) -> anyhow::Result<Directories> {
        let mut directories = Directories::lock(self.config()?)?;
        if !directories.is_interrupted() {
            return Ok(directories);
        }
        directories.undo()?;
        drop(directories);
        // Some settings depend on the files that have just come back.
        Directories::lock(self.config()?)
    }
}

fn preview(config: BrokerConfig, release: Release, output: &Output, console: &mut Console<'_>) -> anyhow::Result<()> {
    let preview = returning::preview(config, release, output)?;
    let image = &preview.metadata.image;
    console.line(format_args!(
        "Cluster {} has {} topics with {} partitions, by this node's copy of the metadata.",
        image.cluster_id,
        image.topics.len(),
        image.partitions().count()
    ))?;
    print(&preview.findings, console)?;
    let nodes = returning::node_list(preview.nodes.iter().copied());
    Ok(console.line(format_args!(
        "Nothing was changed. To return, stop all nodes ({nodes}), and run this command on each without --dry-run."
    ))?)
}

fn convert(
    arguments: &ReturnArguments,
    release: Release,
    output: Output,
    console: &mut Console<'_>,
) -> anyhow::Result<()> {
    logging::init(None)?;
    let directories = arguments.lock()?;
    let properties = output.path(directories.config())?;
    print(&block_on(returning::run(directories, release, output))?, console)?;
    Ok(console.text(format_args!(
        "Every node's directories are Kafka's. On this node, start Kafka {release} with\n  kafka-server-start.sh {}\n\
         Until Kafka has started, --undo on all nodes gives them back. Afterwards you may remove \
         vltava-returned-*-stray from each, while Kafka is stopped.\n",
        properties.display()
    ))?)
}

fn undo(arguments: &ReturnArguments, output: Output, console: &mut Console<'_>) -> anyhow::Result<()> {
    logging::init(None)?;
    let mut directories = arguments.lock()?;
    if arguments.force {
        returning::undo_alone(&mut directories, &output)?;
        return Ok(console
            .line("This node's directories are Vltava's. Undo the return on every node before you start them.")?);
    }
    block_on(returning::undo(directories, output))?;
    Ok(console.line("Every node's directories are Vltava's.")?)
}

fn block_on<T>(exchange: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(exchange);
    runtime.shutdown_background();
    result
}

/// Fails if there is a refusal.
fn print(findings: &Findings, console: &mut Console<'_>) -> anyhow::Result<()> {
    findings.notes.iter().try_for_each(|note| console.line(format_args!("Note: {note}.")))?;
    findings.refusals.iter().try_for_each(|refusal| console.line(format_args!("Refused: {refusal}.")))?;
    ensure!(findings.refusals.is_empty(), REFUSED);
    Ok(())
}
