//! `vltava restore`. The brokers copy the records. The command starts them, waits, and then asks for the groups.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};
use vltava_mirror_admin::TopicPattern;
use vltava_remote_admin::restore::{GroupsReport, Options, PartitionReport, RestoreAdmin, Source, State};
use vltava_types::TimestampMs;

use super::consume::encoding::iso_8601;
use super::report::Report;
use super::{Common, Outcome, pair};
use crate::console::Console;
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const UNFINISHED: &str = "the restore is not finished; run the command again to continue";

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topics to restore: names or regular expressions, separated by commas.
    #[arg(long, value_name = "PATTERN", default_value = TopicPattern::ALL)]
    topics: String,
    /// The old cluster's id or directory, if the object store holds several.
    #[arg(long, value_name = "CLUSTER", allow_hyphen_values = true)]
    from: Option<String>,
    /// The number of replicas [default: as in the old cluster].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A topic config that replaces the saved one, such as retention.ms=-1. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    config: Vec<(String, String)>,
    /// Continue past missing or corrupt objects, without their records.
    #[arg(long)]
    skip_damaged: bool,
    /// Show what would be restored, without reading the records or changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let Arguments { topics, from, replication_factor, config, skip_damaged, dry_run, common } = arguments;
    let options = Options {
        replication_factor,
        configs: config.into_iter().collect(),
        skips_damaged: skip_damaged,
        is_dry_run: dry_run,
    };
    let (pattern, mut admin) = (TopicPattern::new(&topics)?, RestoreAdmin::new(common.admin(console).await?));
    let source = choose_source(admin.sources().await?, from.as_deref())?;
    if let Some(unmatched) = pattern.unmatched(source.topics.keys()) {
        bail!("no topic in {} matches {unmatched}; `vltava restore --dry-run` shows all", source.directory);
    }
    ensure!(source.topics.keys().any(|topic| pattern.matches(topic)), "--topics names no topic");
    console.complain(format_args!("source: {}", describe(&source)))?;
    let (mut begun, mut partitions, mut problems) = (vec![], vec![], vec![]);
    for topic in source.topics.keys().filter(|topic| pattern.matches(topic)) {
        match admin.begin(&source, topic, options.clone()).await {
            Ok(plan) => {
                plan.warnings
                    .iter()
                    .try_for_each(|warning| console.complain(format_args!("warning: topic {topic}: {warning}")))?;
                partitions.extend(plan.partitions);
                begun.push(topic.clone());
            }
            Err(failure) if failure.is_retriable => bail!("topic {topic}: {failure}\n{UNFINISHED}"),
            Err(failure) => problems.push(format!("topic {topic}: {failure}")),
        }
    }
    if !begun.is_empty() {
        if !dry_run {
            partitions = wait(&mut admin, &begun, common.limit(), console).await.context(UNFINISHED)?;
        }
        // Before any output, because a closed pipe ends the command.
        let groups = admin.groups(&source, &begun, dry_run).await;
        common.show(&report(&partitions), console)?;
        problems.extend(damage(&partitions));
        match groups {
            Ok(groups) => problems.extend(show_groups(groups, dry_run, console)?),
            Err(failure) => problems.push(format!("groups: {failure}\n{UNFINISHED}")),
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

fn choose_source(mut sources: Vec<Source>, from: Option<&str>) -> anyhow::Result<Source> {
    ensure!(
        !sources.is_empty(),
        "the object store holds no topic of another cluster; vltava.remote.storage.url must be the old cluster's"
    );
    sources.sort_by_key(|source| source.created_at);
    let all = Vec::from_iter(sources.iter().map(describe)).join("\n  ");
    sources.retain(|source| from.is_none_or(|name| source.directory == name || source.cluster_id.as_deref() == from));
    ensure!(sources.len() == 1, "--from must name one of these directories:\n  {all}");
    Ok(sources.remove(0))
}

fn describe(source: &Source) -> String {
    let created = source.created_at.and_then(time);
    let [id, created] = [&source.cluster_id, &created].map(|text| text.as_deref().unwrap_or("unknown"));
    format!("{} (cluster id {id}, created {created}, {} topic(s))", source.directory, source.topics.len())
}

/// Gives up if nothing is copied for `max_stall` and there is a reason. A throttled copy has none.
async fn wait(
    admin: &mut RestoreAdmin,
    topics: &[String],
    max_stall: Duration,
    console: &mut Console<'_>,
) -> anyhow::Result<Vec<PartitionReport>> {
    let (mut progress, mut last) = (Progress::new("offsets restored", 0), (0, Instant::now()));
    loop {
        let partitions = admin.progress(topics).await?;
        let (mut copying, mut left, mut leaderless) = (vec![], 0, None);
        for report in &partitions {
            if let State::Copying { offsets_left, has_leader } = report.state {
                copying.push(report);
                left += offsets_left.unsigned_abs();
                leaderless = leaderless.or((!has_leader).then_some(report));
            }
        }
        // A stopped partition has nothing left either, but was not restored.
        if !copying.is_empty() || damage(&partitions).is_none() {
            progress.show_left(left, console)?;
        }
        if copying.is_empty() {
            progress.finish(console)?;
            return Ok(partitions);
        }
        if left != last.0 {
            last = (left, Instant::now());
        } else if max_stall < last.1.elapsed() {
            let leaderless = leaderless.map(|report| format!("{}-{} has no leader", report.topic, report.partition));
            if let Some(obstacle) = admin.obstacle(&copying).await?.or(leaderless) {
                bail!(obstacle);
            }
            last.1 = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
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

fn damage(partitions: &[PartitionReport]) -> Option<String> {
    let stopped = partitions.iter().filter(|it| matches!(it.state, State::Stopped(_))).count();
    if stopped > 0 {
        return Some(format!(
            "{stopped} partition(s) stopped and serve no client; put the objects back and run the command again, or add \
             --skip-damaged"
        ));
    }
    let incomplete = partitions.iter().filter(|it| !it.missing.is_empty()).count();
    (incomplete > 0).then(|| format!("{incomplete} partition(s) lack records whose objects are missing or corrupt"))
}

/// Returns the problems.
fn show_groups(report: GroupsReport, is_dry_run: bool, console: &mut Console<'_>) -> anyhow::Result<Vec<String>> {
    let mut problems = Vec::from_iter(report.problems.iter().map(|problem| format!("groups: {problem}")));
    for (group, result) in report.groups {
        let group = group.escape_debug();
        match result {
            Ok(count) if is_dry_run => console.complain(format_args!("group {group}: {count} saved position(s)"))?,
            Ok(0) => console.complain(format_args!("group {group}: keeps the positions that it has here"))?,
            Ok(count) => console.complain(format_args!("group {group}: {count} position(s) restored"))?,
            Err(failure) => problems.push(format!("group {group}: {failure}")),
        }
    }
    Ok(problems)
}

fn time(timestamp_ms: i64) -> Option<String> {
    iso_8601(TimestampMs(timestamp_ms)).filter(|_| timestamp_ms >= 0)
}
