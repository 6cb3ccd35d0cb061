//! `vltava mirror verify`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use serde_json::json;
use vltava_mirror_admin::TopicPattern;
use vltava_mirror_admin::status::State;

use super::Named;
use crate::commands::Outcome;
use crate::commands::report::Report;
use crate::console::Console;
use crate::progress::Progress;

/// Longer than a broker's timeout for the source, so that its error is shown.
const MIN_STALL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topics to compare: names or regular expressions, separated by commas.
    #[arg(long, value_name = "PATTERN", default_value = TopicPattern::ALL)]
    topics: String,
    #[command(flatten)]
    mirror: Named,
}

pub async fn run(Arguments { topics, mirror }: Arguments, console: &mut Console<'_>) -> Outcome {
    let (mut admin, mut progress) = (mirror.admin(console).await?, Progress::new("partitions compared", 0));
    let mut show = |left: usize| _ = progress.show_left(left as u64, console);
    let results = admin.verify(&topics, mirror.common.limit().max(MIN_STALL), &mut show).await?;
    progress.finish(console)?;
    let columns = ["topic", "partition", "start_offset", "end_offset", "records", "checksum", "result"];
    let mut report = Report::new(&columns).with_alarm(|column, value| column == "result" && value != "equal");
    let (status, mut failures) = (admin.status().await?, 0);
    let stopped = status.partitions.iter().filter(|partition| partition.state == State::Stopped);
    let stops: BTreeMap<_, _> = stopped.filter_map(|it| Some((it.key(), it.reason.as_ref()?))).collect();
    let unstable: i64 = results.values().map(|found| found.unstable_offsets).sum();
    for ((topic, partition), found) in results {
        let stop = stops.get(&(topic.clone(), partition)).map(|reason| format!("stopped: {reason}"));
        let is_blocked = found.start_offset == found.end_offset && found.unstable_offsets > 0;
        let error = found.error.or(is_blocked.then(|| "all its records are behind an open transaction".to_owned()));
        let problem = found.difference.or(stop).or(error.map(|error| format!("not compared: {error}")));
        failures += usize::from(problem.is_some());
        let figures = [
            json!(found.start_offset),
            json!(found.end_offset),
            json!(found.records),
            json!(format!("{:08x}", found.checksum)),
        ];
        let figures = if problem.is_none() { figures } else { Default::default() };
        report.push(
            [&[json!(topic), json!(partition)][..], &figures, &[json!(problem.as_deref().unwrap_or("equal"))]].concat(),
        );
    }
    mirror.common.show(&report, console)?;
    ensure!(failures == 0, "{failures} partition(s) differ or were not compared");
    ensure!(
        topics != TopicPattern::ALL || status.problems.is_empty(),
        "{}",
        Vec::from_iter(status.problems).join("\n")
    );
    if unstable > 0 {
        console.complain(format_args!("{unstable} record(s) behind open transactions were not compared"))?;
    }
    let behind: i64 = status.partitions.iter().filter_map(|partition| partition.lag_records()).sum();
    if behind > 0 {
        console.complain(format_args!("the mirror has yet to copy {behind} record(s), which were not compared"))?;
    }
    Ok(())
}
