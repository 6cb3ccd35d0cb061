//! `vltava mirror list` and `status`.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vltava_mirror_admin::MirrorAdmin;
use vltava_mirror_admin::status::{MirrorStatus, PartitionStatus, State, Summary};

use super::Named;
use crate::commands::report::Report;
use crate::commands::{Common, Outcome};
use crate::console::Console;
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A copy of a source that receives writes is never exactly level. `--wait` ends within this lag.
const CLOSE_ENOUGH_MS: i64 = 2000;

const LAG_COLUMNS: [&str; 4] = ["state", "lag_records", "lag_seconds", "percent_copied"];

#[derive(Debug, Args)]
pub struct Arguments {
    /// Show each partition.
    #[arg(long)]
    partitions: bool,
    /// Show the progress until the mirror has caught up.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    mirror: Named,
}

pub async fn list(common: &Common, console: &mut Console<'_>) -> Outcome {
    let mut report = lag_report(&[
        "mirror",
        "source",
        "pattern",
        "exclude",
        "throttle",
        "acls",
        "quotas",
        "skip_deleted",
        "topics",
        "offsets_age_seconds",
    ]);
    for mirror in MirrorAdmin::list(common.admin(console).await?).await? {
        let settings = [
            json!(mirror.name),
            json!(mirror.source),
            json!(mirror.pattern),
            json!(Some(&mirror.exclude).filter(|exclude| !exclude.is_empty())),
            json!(Some(mirror.throttle).filter(|throttle| *throttle > 0)),
            json!(mirror.copies_acls),
            json!(mirror.copies_quotas),
            json!(mirror.skips_deleted),
            json!(mirror.topics.len()),
            json!(mirror.offsets_age_ms.map(|ms| ms / 1000)),
            json!(mirror.state()),
        ];
        report.push([&settings, &lag(&mirror.partitions)[1..]].concat());
    }
    common.show(&report, console)
}

pub async fn run(Arguments { partitions, wait, mirror }: Arguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = mirror.admin(console).await?;
    let status =
        if wait { caught_up(&mut admin, mirror.common.limit(), console).await? } else { admin.status().await? };
    mirror.common.show(&if partitions { by_partition(&status) } else { by_topic(&status) }, console)?;
    status.warnings.iter().try_for_each(|warning| console.complain(format_args!("warning: {warning}")))?;
    let mut problems = status.all_problems();
    let has = |state| status.partitions.iter().any(|partition| partition.state == state);
    problems.extend(has(State::Offline).then(|| "some partitions have no leader here; see `vltava doctor`".to_owned()));
    let stopped = status.partitions.iter().filter(|partition| partition.state == State::Stopped);
    problems.extend(stopped.map(PartitionStatus::advice));
    problems.dedup();
    let is_empty = status.topics.is_empty() && status.promoted.is_empty() && !status.is_finished;
    problems.extend(is_empty.then(|| "the mirror has no topics".to_owned()));
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    ensure!(!wait || !status.is_paused, "the mirror is paused; run `vltava mirror resume {}`", mirror.name);
    Ok(())
}

/// Also returns if the mirror is paused, or has had problems and no progress for `limit`.
async fn caught_up(
    admin: &mut MirrorAdmin,
    limit: Duration,
    console: &mut Console<'_>,
) -> anyhow::Result<MirrorStatus> {
    let mut progress = Progress::new("records copied", 0);
    let (mut least_lag, mut progress_at) = (i64::MAX, Instant::now());
    let mut close_since = None;
    loop {
        // A leader learns of a write that precedes this command only with its next fetch.
        sleep(POLL_INTERVAL).await;
        let status = admin.status().await?;
        let is_healthy = Summary::of(&status.partitions).state <= State::Starting && status.all_problems().is_empty();
        let lag: i64 = status.partitions.iter().filter_map(PartitionStatus::lag_records).sum();
        progress.show_left(lag.unsigned_abs(), console)?;
        if is_healthy || lag < least_lag {
            (least_lag, progress_at) = (lag, Instant::now());
        }
        let is_close = |it: &PartitionStatus| it.has_caught_up && it.lag_ms.is_some_and(|ms| ms < CLOSE_ENOUGH_MS);
        let is_done = is_healthy && status.partitions.iter().all(is_close) && {
            // Offsets that were read earlier may be capped.
            let close_for = close_since.get_or_insert_with(Instant::now).elapsed();
            status.offsets_age_ms.is_some_and(|age| Duration::from_millis(age) <= close_for)
        };
        if is_done || status.is_finished || status.is_paused || progress_at.elapsed() > limit {
            return Ok(status);
        }
    }
}

fn by_topic(status: &MirrorStatus) -> Report {
    let mut report = lag_report(&["topic", "partitions"]);
    for partitions in status.by_topic() {
        report.push([&[json!(partitions[0].topic), json!(partitions.len())][..], &lag(partitions)].concat());
    }
    for (topic, ends) in &status.promoted {
        report.push(vec![json!(topic), json!(ends.len()), json!("promoted"), Value::Null, Value::Null, Value::Null]);
    }
    report
}

fn by_partition(status: &MirrorStatus) -> Report {
    let mut report = lag_report(&["topic", "partition", "end_offset", "source_end_offset"]);
    for partition in &status.partitions {
        let end = Some(partition.high_watermark).filter(|_| partition.state != State::Offline);
        let offsets = [
            json!(partition.topic),
            json!(partition.partition),
            json!(end),
            json!(partition.source.map(|(_, end)| end)),
        ];
        report.push([offsets, lag(std::slice::from_ref(partition))].concat());
    }
    for (topic, ends) in &status.promoted {
        for (index, end) in ends.iter().enumerate() {
            let row = [json!(topic), json!(index), json!(end), Value::Null, json!("promoted")];
            report.push([&row[..], &[Value::Null, Value::Null, Value::Null]].concat());
        }
    }
    report
}

fn lag_report(first_columns: &[&'static str]) -> Report {
    Report::new(&[first_columns, &LAG_COLUMNS].concat()).with_alarm(|column, value| {
        column == "state" && [State::Failing, State::Offline, State::Stopped].iter().any(|state| value == state.name())
    })
}

fn lag(partitions: &[PartitionStatus]) -> [Value; 4] {
    let Summary { state, lag_records, lag_ms, percent } = Summary::of(partitions);
    [json!(state.name()), json!(lag_records), json!(lag_ms.map(|ms| ms / 1000)), json!(percent)]
}
