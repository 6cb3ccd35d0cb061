//! kafka-features: describes and changes feature levels.

use std::collections::BTreeMap;

use vltava_client::AdminError;
use vltava_client::admin::{FeatureLevels, UpgradeType};

use super::cluster::connect;
use super::exceptions::{self, java_text};
use super::subcommands::{Argument, Command, Grammar, Parsed, Request, option, switch};
use crate::console::Console;
use crate::error::Failure;

const FEATURE: Argument = option("--feature", "", "A feature and its level, as feature=level. May be repeated.");
const METADATA: Argument = option("--metadata", "", "Not supported: use --feature.");
const RELEASE: Argument = option("--release-version", "", "Not supported: use --feature.");
const UNSAFE: Argument = switch("--unsafe", "Request the downgrade even if it may lose metadata.");
const DRY_RUN: Argument = switch("--dry-run", "Check the update without applying it.");

const GRAMMAR: Grammar = Grammar {
    tool: "kafka-features",
    purpose: "Describes and changes feature levels.",
    arguments: &[
        option("--bootstrap-server", "", "A comma-separated list of brokers, as host:port."),
        option("--bootstrap-controller", "", "The controllers, as host:port, separated by commas. They only describe."),
        option("--command-config", "", "A properties file with settings of the client."),
    ],
    commands: &[
        Command {
            name: "describe",
            help: "Show supported and finalized levels.",
            arguments: &[option("--node-id", "", "The broker to ask.")],
        },
        Command { name: "upgrade", help: "Raise levels.", arguments: &[METADATA, RELEASE, FEATURE, DRY_RUN] },
        Command { name: "downgrade", help: "Lower levels.", arguments: &[METADATA, RELEASE, FEATURE, UNSAFE, DRY_RUN] },
        Command {
            name: "disable",
            help: "Lower levels to 0.",
            arguments: &[option("--feature", "", "A feature's name. May be repeated."), UNSAFE, DRY_RUN],
        },
        Command { name: "version-mapping", help: "Not supported.", arguments: &[RELEASE] },
        Command { name: "feature-dependencies", help: "Not supported.", arguments: &[FEATURE] },
    ],
};

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    match GRAMMAR.parse(arguments)? {
        Request::Help(text) => console.text(text)?,
        Request::Run(parsed) if parsed.command == "describe" => describe(&parsed, console).await?,
        Request::Run(parsed) if needs_metadata_version(&parsed) => {
            let message = "Vltava's metadata.version is fixed, and its features depend neither on Kafka's releases nor \
                           on each other. Use upgrade --feature, or finalize all features with `vltava features upgrade`.";
            return Err(Failure::Message(message.to_owned()));
        }
        Request::Run(parsed) => update(&parsed, console).await?,
    }
    Ok(0)
}

fn needs_metadata_version(parsed: &Parsed) -> bool {
    matches!(parsed.command, "version-mapping" | "feature-dependencies")
        || parsed.has(METADATA.name)
        || parsed.has(RELEASE.name)
}

async fn describe(parsed: &Parsed, console: &mut Console<'_>) -> Result<(), Failure> {
    let node_id = parsed.number::<i32>("--node-id", &GRAMMAR)?;
    if let Some(id @ ..0) = node_id {
        return Err(Failure::Message(format!("Invalid node id {id}: must be non-negative.")));
    }
    let mut admin = connect(&GRAMMAR, parsed, console).await?;
    let features = admin.describe_features(node_id).await.map_err(|error| Failure::Message(java_text(&error)))?;
    let epoch = features.epoch.map_or("-".to_owned(), |epoch| epoch.to_string());
    for (name, FeatureLevels { min, max, finalized }) in features.by_name {
        let [min, max, finalized] = [min, max, finalized].map(|level| level_name(&name, level));
        console.line(format_args!(
            "Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  \
             FinalizedVersionLevel: {finalized:<15}  Epoch: {epoch}"
        ))?;
    }
    Ok(())
}

/// Kafka's tool names the levels of `metadata.version` after releases.
fn level_name(feature: &str, level: i16) -> String {
    if (feature, level) == ("metadata.version", 30) { "4.3-IV0".to_owned() } else { level.to_string() }
}

async fn update(parsed: &Parsed, console: &mut Console<'_>) -> Result<(), Failure> {
    let verb = parsed.command;
    let is_dry_run = parsed.has(DRY_RUN.name);
    let levels = requested_levels(parsed).map_err(Failure::Message)?;
    let upgrade_type = match (verb, parsed.has(UNSAFE.name)) {
        ("upgrade", _) => UpgradeType::Upgrade,
        (_, false) => UpgradeType::SafeDowngrade,
        (_, true) => UpgradeType::UnsafeDowngrade,
    };
    let mut admin = connect(&GRAMMAR, parsed, console).await?;
    let outcome = admin.update_features(&levels, upgrade_type, is_dry_run).await.map_err(|error| match error {
        AdminError::Api(error) => exceptions::message(&error),
        AdminError::Client(error) => error.to_string(),
    });
    let (succeeded, failed) = if is_dry_run { ("can be", "Can not") } else { ("was", "Could not") };
    for (name, level) in &levels {
        let target = if verb == "disable" { String::new() } else { format!(" to {level}") };
        match &outcome {
            Ok(()) => console.line(format_args!("{name} {succeeded} {verb}d{target}."))?,
            Err(reason) => console.line(format_args!("{failed} {verb} {name}{target}. {reason}"))?,
        }
    }
    outcome.map_err(|_| Failure::Message(format!("{0} out of {0} operation(s) failed.", levels.len())))
}

fn requested_levels(parsed: &Parsed) -> Result<BTreeMap<String, i16>, String> {
    let mut levels = BTreeMap::new();
    for text in parsed.values(FEATURE.name) {
        let (name, level) = if parsed.command == "disable" { (text, 0) } else { parse_level(text)? };
        if levels.insert(name.to_owned(), level).is_some() {
            return Err(format!("Feature {name} was specified more than once."));
        }
    }
    if levels.is_empty() {
        return Err(format!("You must specify at least one feature to {}", parsed.command));
    }
    Ok(levels)
}

fn parse_level(text: &str) -> Result<(&str, i16), String> {
    let invalid = |reason: &str| format!("Can't parse feature=level string {text}: {reason}.");
    let (name, level) = text.split_once('=').ok_or_else(|| invalid("equals sign not found"))?;
    let level = level.trim();
    Ok((name.trim(), level.parse().map_err(|_| invalid(&format!("unable to parse {level} as a short")))?))
}
