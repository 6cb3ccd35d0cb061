//! `vltava return-to-kafka`: previews, makes or undoes the return of one node.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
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
    /// Give this node's directories back to Vltava, unless Kafka has started on them.
    #[arg(long, conflicts_with = "dry_run")]
    undo: bool,
}

const REFUSED: &str = "the cluster cannot return to Kafka yet; nothing was changed";

pub fn run(arguments: &ReturnArguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let output = Output { path: arguments.output.clone(), input: arguments.file.clone() };
    match arguments.to.filter(|_| !arguments.undo) {
        Some(release) if arguments.dry_run => preview(arguments.config()?, release, &output, console),
        Some(release) => convert(arguments, release, output, console),
        None => undo(arguments.config()?, &output, console),
    }
}

impl ReturnArguments {
    fn config(&self) -> anyhow::Result<BrokerConfig> {
        Ok(settings::read_from(self.file.as_deref(), &self.overrides)?.config)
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
    let nodes = Vec::from_iter(preview.nodes.iter().map(ToString::to_string)).join(", ");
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
    let mut directories = Directories::lock(arguments.config()?)?;
    if directories.is_interrupted() {
        directories.undo()?;
        drop(directories);
        // Some settings depend on the files that have just come back.
        directories = Directories::lock(arguments.config()?)?;
    }
    let properties = output.path(directories.config())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let findings = runtime.block_on(returning::run(directories, release, output));
    runtime.shutdown_background();
    print(&findings?, console)?;
    Ok(console.line(format_args!(
        "Every node's directories are Kafka's. On this node, start Kafka {release} with\n  kafka-server-start.sh {}\n\
         Until Kafka has started, --undo gives them back. Afterwards you may remove vltava-returned-*-stray from each, \
         while Kafka is stopped.",
        properties.display()
    ))?)
}

fn undo(config: BrokerConfig, output: &Output, console: &mut Console<'_>) -> anyhow::Result<()> {
    let mut directories = Directories::lock(config)?;
    let was_returning = directories.is_returning();
    directories.undo()?;
    output.remove(directories.config()).context("cannot remove Kafka's properties file")?;
    Ok(console.line(if was_returning {
        "This node's directories are Vltava's again. Undo the return on every node before you start them."
    } else {
        "This node's directories are Vltava's already."
    })?)
}

/// Fails if there is a refusal.
fn print(findings: &Findings, console: &mut Console<'_>) -> anyhow::Result<()> {
    findings.notes.iter().try_for_each(|note| console.line(format_args!("Note: {note}.")))?;
    findings.refusals.iter().try_for_each(|refusal| console.line(format_args!("Refused: {refusal}.")))?;
    ensure!(findings.refusals.is_empty(), REFUSED);
    Ok(())
}
