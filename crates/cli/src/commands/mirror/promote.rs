//! `vltava mirror promote`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use serde_json::json;
use vltava_admin::inventory::Kind;
use vltava_admin::mirrors::promotion::{DEFAULT_MAX_STALL_SECONDS, Options, prepare};
use vltava_admin::mirrors::status::{MirrorStatus, PartitionStatus};
use vltava_admin::units::Unit;

use super::Named;
use crate::commands::Outcome;
use crate::commands::report::Report;
use crate::console::Console;
use crate::input;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Promote only these topics, and keep copying the others: names or regular expressions.
    #[arg(long, value_name = "PATTERN", num_args = 1..)]
    topics: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// For a source that is gone: keep what has been copied, abort open transactions, and list what may be missing.
    #[arg(long)]
    force: bool,
    /// Promote although applications will miss these kinds of the source's state.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    leave_behind: Vec<Kind>,
    /// How long the source must have received no write.
    #[arg(long, default_value_t = 5, value_name = "SECONDS")]
    #[arg(value_parser = crate::commands::quantity::<u32>(Unit::SECONDS, 0))]
    quiet_period: u32,
    /// How long to wait without progress, for example for an open transaction.
    #[arg(long, default_value_t = DEFAULT_MAX_STALL_SECONDS, value_name = "SECONDS")]
    #[arg(value_parser = crate::commands::quantity::<u32>(Unit::SECONDS, 0))]
    wait: u32,
    #[command(flatten)]
    mirror: Named,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let options = Options {
        topics: (!arguments.topics.is_empty()).then(|| arguments.topics.join(",")),
        is_forced: arguments.force,
        quiet_period: Duration::from_secs(arguments.quiet_period.into()),
        max_stall: Duration::from_secs(arguments.wait.into()),
        leaves_behind: arguments.leave_behind.iter().copied().collect(),
    };
    let mirror = &arguments.mirror;
    let mut shown = String::new();
    let mut admin = mirror.admin(console).await?;
    let mut on_wait = |waiting: &str| {
        if std::mem::replace(&mut shown, waiting.to_owned()) != waiting {
            let _ = console.complain(format_args!("waiting: {waiting}"));
        }
    };
    let Some(plan) = prepare(&mut admin, options, &mut on_wait).await? else {
        mirror.common.show(&end_offsets(&admin.status().await?, &[]), console)?;
        return Ok(console.complain(format_args!("mirror {} is already promoted", mirror.name))?);
    };
    // A forced promotion lists its losses afterwards, when they are final.
    if !arguments.yes || !arguments.force {
        plan.warnings.iter().try_for_each(|warning| console.complain(format_args!("warning: {warning}")))?;
    }
    if !arguments.yes {
        confirm(plan.topics.len(), console).await?;
    }
    let promoted = plan.complete(&mut admin).await?;
    let mut warnings = promoted.warnings.iter().filter(|warning| arguments.force || !plan.warnings.contains(*warning));
    warnings.try_for_each(|warning| console.complain(format_args!("warning: {warning}")))?;
    let topics = plan.topics.len();
    let groups = promoted.groups.len();
    console.complain(format_args!("{topics} topic(s) are now writable, with the last offsets of {groups} group(s)"))?;
    mirror.common.show(&end_offsets(&admin.status().await?, &promoted.partitions), console)
}

/// Includes the topics of earlier promotions, because the way back needs them all.
fn end_offsets(mirror: &MirrorStatus, just_promoted: &[PartitionStatus]) -> Report {
    let aborted: BTreeMap<_, _> = just_promoted.iter().map(|it| (it.key(), it.open_transactions.len())).collect();
    let mut report = Report::new(&["topic", "partition", "copied_end_offset", "aborted_transactions"]);
    for (topic, ends) in &mirror.promoted {
        for (index, end) in (0..).zip(ends) {
            report.push(vec![json!(topic), json!(index), json!(end), json!(aborted.get(&(topic.clone(), index)))]);
        }
    }
    report
}

async fn confirm(topics: usize, console: &mut Console<'_>) -> Outcome {
    console.complain(format_args!("Make {topics} topic(s) writable? They can never be mirrored again. (y/n)"))?;
    let Some(Ok(answer)) = input::lines(None).recv().await else { bail!("no answer on standard input; use --yes") };
    ensure!(matches!(&answer.trim_ascii().to_ascii_lowercase()[..], b"y" | b"yes"), "nothing was promoted");
    Ok(())
}
