//! `vltava features`: shows feature levels, and finalizes an upgrade.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_admin::health::{self, SECURITY_VERSION};
use vltava_client::admin::UpgradeType;
use vltava_client::{Admin, AdminError};
use vltava_types::ErrorCode;

use super::report::Report;
use super::{Common, Listing, Outcome, pair};
use crate::console::Console;
use crate::failures::cannot;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(flatten)]
    common: Listing,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show supported and finalized levels. This is the default.
    #[command(visible_alias = "describe")]
    List(Listing),
    /// Finalize the newest levels, or the given ones. Older releases cannot run in the cluster afterwards.
    Upgrade(Update),
    /// Lower finalized levels. A feature cannot be disabled.
    Downgrade(Update),
}

#[derive(Debug, Args)]
struct Update {
    /// The levels to finalize.
    #[arg(value_name = "FEATURE=LEVEL", value_parser = feature_level)]
    levels: Vec<(String, i16)>,
    /// Check the update without applying it.
    #[arg(long)]
    dry_run: bool,
    /// Finalize even if that locks out a broker whose certificate or login the others do not accept.
    #[arg(long)]
    allow_destructive: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    match arguments.command.unwrap_or(Command::List(arguments.common)) {
        Command::List(common) => list(&common, console).await,
        Command::Upgrade(arguments) => update(arguments, UpgradeType::Upgrade, console).await,
        Command::Downgrade(arguments) => {
            ensure!(!arguments.levels.is_empty(), "name at least one FEATURE=LEVEL to downgrade to");
            update(arguments, UpgradeType::SafeDowngrade, console).await
        }
    }
}

async fn list(common: &Listing, console: &mut Console<'_>) -> Outcome {
    let features = common.admin(console).await?.describe_features(None).await.map_err(cannot("describe features"))?;
    let mut report = Report::new(&["feature", "finalized", "min_supported", "max_supported"]);
    for (name, levels) in features.by_name {
        report.push(vec![json!(name), json!(levels.finalized), json!(levels.min), json!(levels.max)]);
    }
    common.show(&report, console)
}

async fn update(arguments: Update, upgrade_type: UpgradeType, console: &mut Console<'_>) -> Outcome {
    let mut levels: BTreeMap<String, i16> = arguments.levels.iter().cloned().collect();
    ensure!(levels.len() == arguments.levels.len(), "a feature is named more than once");
    let mut admin = arguments.common.admin(console).await?;
    let before = admin.describe_features(None).await.map_err(cannot("describe features"))?.by_name;
    if levels.is_empty() {
        levels = before.iter().map(|(name, levels)| (name.clone(), levels.max)).collect();
    }
    // From level 2 on, brokers refuse one that fails the inter-broker listener's authentication.
    let from = before.get(SECURITY_VERSION.name).map_or(0, |levels| levels.finalized);
    let begins_to_refuse = from < 2 && levels.get(SECURITY_VERSION.name).is_some_and(|level| *level >= 2);
    if begins_to_refuse && !arguments.allow_destructive {
        Box::pin(check_brokers(&arguments.common, &mut admin)).await?;
    }
    match admin.update_features(&levels, upgrade_type, arguments.dry_run).await {
        Err(AdminError::Api(error)) if error.code == ErrorCode::UnsupportedVersion => {
            bail!("the broker does not support feature updates; upgrade every node first")
        }
        outcome => outcome.map_err(cannot("update features"))?,
    }
    if arguments.levels.is_empty() && before.values().all(|levels| levels.finalized >= levels.max) {
        console.complain(
            "nothing to upgrade: this broker's release supports no newer level; for the levels of a newer release, run it \
             on every node first",
        )?;
    }
    let mut report = Report::new(&["feature", "from", "to", "result"]);
    for (name, level) in levels {
        let from = before.get(&name).map_or(0, |levels| levels.finalized);
        let result = match (from == level, arguments.dry_run) {
            (true, _) => "unchanged",
            (false, true) => "can be finalized",
            (false, false) => "finalized",
        };
        report.push(vec![json!(name), json!(from), json!(level), json!(result)]);
    }
    arguments.common.show(&report, console)
}

/// Fails if a broker gets records only because the upgrade is not finalized.
async fn check_brokers(common: &Common, admin: &mut Admin) -> Outcome {
    let examined = common.examined(&common.target(&[])?, health::MAX_TRANSACTION_AGE_SECONDS);
    let obstacles = health::collect(Ok(admin), &examined).await.obstacles_to_finalizing();
    ensure!(obstacles.is_empty(), "{}\nto finalize anyway, add --allow-destructive", obstacles.join("\n"));
    admin.restart_time_limit();
    Ok(())
}

fn feature_level(text: &str) -> Result<(String, i16), String> {
    let (name, level) = pair(text)?;
    Ok((name, level.parse().map_err(|_| format!("{level:?} is not a feature level"))?))
}
