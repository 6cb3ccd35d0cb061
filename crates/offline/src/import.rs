//! `vltava import-kafka`: checks, previews, reverts or finalizes the import of one node.
//!
//! The import itself is part of `serve`.

mod advice;
mod changes;
mod check;
mod logins;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Args};
use vltava_admin::inventory::Kind;
use vltava_broker::config::BrokerConfig;
use vltava_cli::console::Console;
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_node::import::{self, Examination};
use vltava_security::sasl::JaasFile;
use vltava_storage::import::Stage;

use changes::Properties;
use vltava_server::{logging, settings};

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct ImportArguments {
    /// The node's properties file, as for `vltava serve`. KAFKA_* variables override it.
    file: Option<PathBuf>,
    /// Set one property, over file and environment. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// In the container that will replace a running Kafka node: find what would stop the import or lose data, and which
    /// settings change. Reads Kafka's properties file from standard input, and changes nothing.
    #[arg(long, group = "action")]
    check: bool,
    /// Show what this node would carry over or refuse, and change nothing.
    #[arg(long, group = "action")]
    dry_run: bool,
    /// Give this stopped node's directories back to Kafka, as they were at the switch.
    #[arg(long, group = "action")]
    revert: bool,
    /// Delete Kafka's files, which rules out a revert. The node may be running.
    #[arg(long, group = "action")]
    finalize: bool,
}

/// What the check has found.
struct Findings {
    refusals: BTreeSet<String>,
    loses_logins: bool,
}

pub fn run(arguments: &ImportArguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let read = settings::read_from(arguments.file.as_deref(), &arguments.overrides);
    if arguments.check {
        let Findings { refusals, loses_logins } = check::run(read, console)?;
        print_refusals(&refusals, console)?;
        let verdict =
            if loses_logins { format!("{LOSES_LOGINS} Nothing else is in the way") } else { READY.to_owned() };
        return Ok(console.line(format_args!("Nothing was changed. {verdict}, {UNSEEN}"))?);
    }
    let config = read?.config;
    if arguments.dry_run {
        let mut refusals = preview(config.clone(), true, console)?;
        refusals.extend(settings_refusal(&config));
        let loses_logins = print_lost_logins(&config.properties, &config.properties, console)?;
        print_refusals(&refusals, console)?;
        if loses_logins {
            console.line(LOSES_LOGINS)?;
        }
        return Ok(console.line("Nothing was changed. To import, start every node with vltava.import.kafka=true.")?);
    }
    if arguments.revert {
        let kept = import::revert(&config)?;
        console.text(format_args!("{REVERTED}\n"))?;
        for path in kept {
            console.text(format_args!(
                "What Vltava has written since the switch is kept in {path}. Remove it when you no longer need it.\n  \
                 vltava set-aside export {path}/TOPIC-PARTITION\nprints a partition's records. Unless Vltava was stopped \
                 cleanly, the last ones may be only in the journal:\n  vltava set-aside export {path}\n",
                path = path.display()
            ))?;
        }
    } else {
        let kept = import::finalize(&config)?;
        console.line("Kafka's files are deleted on this node.")?;
        for path in kept {
            console.line(format_args!(
                "Set-aside logs are kept in {}. Remove it when you no longer need them.",
                path.display()
            ))?;
        }
    }
    Ok(())
}

const READY: &str = "This node is ready for the switch";
const LOSES_LOGINS: &str = "Switch only when no client needs the logins that stop working.";
const UNSEEN: &str = "unless the service has its own `command:` or `entrypoint:`. The check cannot see their settings; \
                      see \"A compose file\" in docs/start/import.md.";

const OLD_CLIENTS: &str = "Note: Kafka 3 serves old clients that stop working on Vltava, as on Kafka 4 (KIP-896), such as \
                           those that send Produce below version 3 or Fetch below version 4. To find them, read Kafka's \
                           metric kafka.network:type=RequestMetrics,name=RequestsPerSec by request and version; see \
                           \"Clients that stop working\" in docs/start/import.md.";

const REVERTED: &str = "This node's directories are Kafka's again, as of the switch. Later writes are not in them: no \
                        records, offsets, topics or other changes.\nRevert every node before you start Kafka, and restart \
                        the clients.";

/// Prints what the node would carry over, and returns the refusals.
fn preview(config: BrokerConfig, must_be_stopped: bool, console: &mut Console<'_>) -> anyhow::Result<BTreeSet<String>> {
    let directories = import::directories(&config)?;
    let is_pending = |stage| matches!(stage, None | Some(Stage::Moving | Stage::Linking));
    ensure!(
        directories.iter().any(|directory| is_pending(directory.stage())),
        "no directory of this node is Kafka's. Pass the same file and variables as to Kafka"
    );
    let examination = Examination::of(config, directories)?;
    let converted = examination.convert(1);
    let end = examination.metadata.end();
    let voters = Vec::from_iter(examination.voters().keys().map(ToString::to_string)).join(", ");
    console.line(format_args!("Node {} of cluster {}", examination.config.node_id, converted.image.cluster_id))?;
    for (directory, contents) in examination.directories.iter().zip(&examination.contents) {
        let bytes: u64 = contents.logs.iter().flat_map(|log| log.segments.values()).map(|(_, bytes)| bytes).sum();
        let path = directory.path().display();
        let logs = contents.logs.len();
        let state = if contents.is_clean || logs == 0 || !must_be_stopped { "" } else { ", not stopped cleanly" };
        console.line(format_args!("  {path}: {logs} partitions, {} MiB{state}", bytes.div_ceil(1 << 20)))?;
    }
    console.line(format_args!(
        "Its metadata ends at offset {} in epoch {}. The import takes the most recent copy among the voters ({voters}).",
        end.offset, end.epoch
    ))?;
    console.line("Carried over, by this node's copy:")?;
    for (kind, count) in inventory(&converted.image) {
        console.line(format_args!("  {kind}{}", count.map(|count| format!(": {count}")).unwrap_or_default()))?;
    }
    let both = [&examination.local, &converted];
    let adjustments = both.iter().flat_map(|it| &it.adjustments).map(|adjustment| format!("Note: {adjustment}."));
    BTreeSet::from_iter(adjustments).into_iter().try_for_each(|line| console.line(line))?;
    if examination.metadata.is_of_kafka_3() {
        console.line(OLD_CLIENTS)?;
    }
    let mut refusals = BTreeSet::from_iter(both.iter().flat_map(|it| &it.refusals).map(ToString::to_string));
    let running = must_be_stopped.then(|| examination.check_stopped().err()).flatten();
    refusals.extend(running.map(|error| format!("{error:#}")));
    Ok(refusals)
}

/// Why the node would not start. It also prints the start's warnings, such as of TLS versions that stay disabled.
fn settings_refusal(config: &BrokerConfig) -> Option<String> {
    logging::printing_warnings(|| import::check_settings(config)).err().map(|error| format!("{error:#}"))
}

/// Returns whether there are any.
fn print_lost_logins(kafka: &Properties, ours: &Properties, console: &mut Console<'_>) -> anyhow::Result<bool> {
    let lost = logins::lost(kafka, ours, &JaasFile::of_server());
    lost.iter().try_for_each(|login| console.line(format_args!("Stops working: {login}.")))?;
    Ok(!lost.is_empty())
}

/// Fails if there are any.
fn print_refusals(refusals: &BTreeSet<String>, console: &mut Console<'_>) -> anyhow::Result<()> {
    refusals.iter().try_for_each(|refusal| console.line(format_args!("Refused: {refusal}.")))?;
    if !refusals.is_empty() {
        bail!("this node cannot be imported yet; nothing was changed");
    }
    Ok(())
}

/// The kinds of state in the image. Those that one internal topic holds have no count.
fn inventory(image: &ClusterImage) -> BTreeMap<Kind, Option<usize>> {
    let mut kinds = BTreeMap::new();
    for record in image.to_records() {
        match (Kind::of_metadata(&record), &record) {
            (Kind::Topology, _) | (Kind::Topics, MetadataRecord::Config { .. }) => {}
            (kind @ (Kind::Offsets | Kind::Producers | Kind::Schemas), _) => _ = kinds.insert(kind, None),
            (kind, _) => *kinds.entry(kind).or_insert(Some(0)).get_or_insert(0) += 1,
        }
    }
    kinds
}
