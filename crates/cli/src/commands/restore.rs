//! `vltava restore`.

use clap::Args;
use serde_json::json;
use vltava_admin::inventory::Kind;
use vltava_admin::restore::{self, Extras, Request, time};
use vltava_admin::tiering::restore::{Options, PartitionReport, State};

use super::registry::Registry;
use super::report::{Report, Selection};
use super::{Common, Outcome, config};
use crate::console::Console;
use crate::place::time_of_records;
use crate::progress::{ConsoleMonitor, Progress};

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topics to restore: names or regular expressions, separated by commas [default: the whole cluster].
    #[arg(long, value_name = "PATTERN")]
    topics: Option<String>,
    /// The old cluster's id or directory, if the object store holds several.
    #[arg(long, value_name = "CLUSTER", allow_hyphen_values = true)]
    from: Option<String>,
    /// Use the last backup point that has nothing from after this time, such as 2026-01-31T09:00:00Z [default: the newest].
    #[arg(long, value_name = "TIME", value_parser = time_of_records, conflicts_with = "tiered_only")]
    at: Option<i64>,
    /// Ignore the backup, and restore the tiered topics up to their newest uploads.
    #[arg(long)]
    tiered_only: bool,
    /// Continue although these kinds of state cannot be restored, such as acls,users.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    leave_behind: Vec<Kind>,
    /// Restore deleted topics that are within their grace period, also this cluster's [default: the newest of each name].
    #[arg(long, value_name = "GENERATION", require_equals = true, conflicts_with_all = ["at", "tiered_only"])]
    deleted: Option<Option<u64>>,
    /// Restore the one topic under this name, beside the live one.
    #[arg(long = "as", value_name = "NAME", requires = "topics", conflicts_with = "tiered_only")]
    target: Option<String>,
    /// List the last 100 backup points, or those up to --at, and restore nothing.
    #[arg(long, conflicts_with_all = ["topics", "deleted", "tiered_only", "dry_run"])]
    list_points: bool,
    #[command(flatten)]
    selection: Selection,
    /// The number of replicas [default: as in the old cluster, or up to 3 if that had 1 and no default is set].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A topic config that replaces the saved one, such as retention.ms=-1. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = config)]
    config: Vec<(String, String)>,
    /// Continue past missing or corrupt objects, without their records.
    #[arg(long)]
    skip_damaged: bool,
    /// Restore topics although their retention deletes some of the records at once.
    #[arg(long)]
    allow_destructive: bool,
    /// Show what would be restored, without reading the records or changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    common: Common,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let common = &arguments.common;
    let at = arguments.at;
    if arguments.list_points {
        return list(common, &arguments.selection, arguments.from.as_deref(), at, console).await;
    }
    anyhow::ensure!(
        arguments.selection.is_empty(),
        "--sort and --filter need --list-points; choose what to restore with --topics"
    );
    let options = Options {
        replication_factor: arguments.replication_factor,
        configs: arguments.config.into_iter().collect(),
        skips_damaged: arguments.skip_damaged,
        is_dry_run: arguments.dry_run,
    };
    let request = Request {
        topics: arguments.topics,
        from: arguments.from,
        at,
        is_tiered_only: arguments.tiered_only,
        leave_behind: arguments.leave_behind.into_iter().collect(),
        deleted: arguments.deleted.map(|generation| restore::Deleted { generation }),
        allows_destructive: arguments.allow_destructive,
        options,
    };
    let admin = common.admin(console).await?;
    let mut extras = Extras::default();
    extras.target = arguments.target;
    if request.topics.is_some() || request.deleted.is_some() {
        match arguments.registry.find(common, &[]).await {
            Ok(found) => extras.registry = found,
            Err(error) => console.complain(format_args!("warning: cannot check for deleted schemas: {error:#}"))?,
        }
    }
    let mut monitor = ConsoleMonitor(Progress::new("offsets restored", 0), console);
    let restored = restore::run_with(admin, request, extras, common.limit(), &mut monitor).await?;
    if !restored.partitions.is_empty() {
        common.show(&report(&restored.partitions), console)?;
    }
    for (group, count) in restored.groups {
        match count {
            _ if arguments.dry_run => console.complain(format_args!("group {group}: {count} saved position(s)"))?,
            0 => console.complain(format_args!("group {group}: keeps the positions that it has here"))?,
            _ => console.complain(format_args!("group {group}: {count} position(s) restored"))?,
        }
    }
    anyhow::ensure!(restored.problems.is_empty(), "{}", restored.problems.join("\n"));
    Ok(())
}

async fn list(
    common: &Common,
    selection: &Selection,
    from: Option<&str>,
    at: Option<i64>,
    console: &mut Console<'_>,
) -> Outcome {
    let list = restore::points(common.admin(console).await?, from, at).await?;
    let mut report = Report::new(&["time", "topics", "bytes", "state"])
        .with_alarm(|column, value| column == "state" && value != "complete");
    for it in &list.points {
        report.push(vec![
            json!(time(it.cut_at)),
            json!(it.topics),
            json!(it.bytes),
            json!(it.damage.as_deref().unwrap_or("complete")),
        ]);
    }
    common.show(&selection.apply(&report)?, console)?;
    if let Some(first) = list.points.first().filter(|_| list.earlier > 0).and_then(|it| time(it.cut_at)) {
        console.complain(format_args!("{} earlier point(s); to list them, add --at {first}", list.earlier))?;
    }
    Ok(())
}

fn report(partitions: &[PartitionReport]) -> Report {
    let mut report = Report::new(&["topic", "partition", "start_offset", "end_offset", "latest_time", "result"])
        .with_alarm(|column, value| column == "result" && value != "restored" && value != "planned");
    for it in partitions {
        let mut result = match &it.state {
            State::Planned => "planned".to_owned(),
            State::Copying { .. } => "copying".to_owned(),
            State::Stopped(reason) => format!("stopped: {reason}"),
            State::Finished => "restored".to_owned(),
        };
        if !it.missing.is_empty() {
            let ranges = Vec::from_iter(it.missing.iter().map(|(start, end)| format!("{start}-{}", end - 1)));
            result = format!("{result} without offsets {}", ranges.join(", "));
        }
        report.push(vec![
            json!(it.topic),
            json!(it.partition),
            json!(it.start_offset),
            json!(it.end_offset),
            json!(time(it.max_timestamp)),
            json!(result),
        ]);
    }
    report
}
