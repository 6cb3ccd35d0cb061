//! `vltava quorum recover` and `vltava quorum rejoin`, which work on the directories of a stopped node.

mod report;

use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches as _, Subcommand};
use vltava_cli::commands::report::Format;
use vltava_cli::console::Console;
use vltava_node::StoppedNode;
use vltava_types::BrokerId;

use vltava_server::{settings, zookeeper};

/// The client command that these are added to. Its crate has no access to a node's directories.
const PARENT: &str = "quorum";

#[derive(Subcommand)]
pub enum QuorumCommand {
    /// Form a quorum from this stopped node's metadata log, after a majority of the voters has lost its disks.
    ///
    /// Stop all nodes, and run this with --dry-run on each one that has data. Recover only the node with the highest term
    /// and, among those, the highest offset. Run `vltava quorum rejoin` on the others.
    Recover(RecoverArguments),
    /// Set this stopped node's metadata log aside, so that it joins a recovered quorum with its partitions.
    Rejoin(NodeArguments),
}

#[derive(Args)]
pub struct RecoverArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Show where the metadata log ends and what may be missing, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Use this copy of a __cluster_metadata-0 directory instead of the node's own.
    #[arg(long, value_name = "DIRECTORY")]
    from: Option<PathBuf>,
    /// Brokers and controllers that will not start again, not even with empty disks. They leave the voters. Partitions
    /// wait for all other replicas.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost_brokers: Vec<i32>,
    /// How to show results.
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Args)]
pub struct NodeArguments {
    /// The node's properties file, as for `vltava serve`. KAFKA_* variables override it.
    file: Option<PathBuf>,
    /// Set one property, over file and environment. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
}

impl QuorumCommand {
    pub fn add_to(program: clap::Command) -> clap::Command {
        program.mut_subcommand(PARENT, |parent| {
            Self::augment_subcommands(parent)
                .about("Show the metadata quorum, or recover a lost one")
                .args_conflicts_with_subcommands(true)
        })
    }

    /// `None` if the program's command line names another command.
    pub fn requested(matches: &ArgMatches) -> Option<Self> {
        Self::from_arg_matches(matches.subcommand_matches(PARENT)?).ok()
    }

    pub fn run(&self, console: &mut Console<'_>) -> anyhow::Result<()> {
        match self {
            Self::Recover(arguments) => recover(arguments, console),
            Self::Rejoin(arguments) => rejoin(arguments, console),
        }
    }
}

impl NodeArguments {
    fn lock(&self) -> anyhow::Result<StoppedNode> {
        let config = settings::read_from(self.file.as_deref(), &self.overrides)?.config;
        StoppedNode::lock(zookeeper::with_stored_quorum(config)?)
    }
}

fn recover(arguments: &RecoverArguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let node = arguments.node.lock()?;
    if !arguments.dry_run {
        node.complete_interrupted()?;
    }
    let lost_brokers = Vec::from_iter(arguments.lost_brokers.iter().copied().map(BrokerId));
    let plan = node.plan(arguments.from.as_deref(), &lost_brokers)?;
    let node_id = node.config().node_id;
    console.text(report::summary(node_id, &plan).show(arguments.output, console.colours))?;
    console.complain_in_lines(format_args!(
        "\nWhat may be missing:\n- {}\n",
        report::risks(node_id, &plan).join("\n- ")
    ))?;
    let next_steps = if arguments.dry_run {
        report::AFTER_DRY_RUN.to_owned()
    } else {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        report::kept(runtime.block_on(node.recover(&plan))?) + &report::next_steps(node.config(), &plan)
    };
    Ok(console.complain_in_lines(next_steps)?)
}

fn rejoin(arguments: &NodeArguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let node = arguments.lock()?;
    node.complete_interrupted()?;
    let kept = report::kept(node.rejoin()?);
    Ok(console.text(format_args!("{kept}Start this node after the recovered one. It keeps its partitions.\n"))?)
}
