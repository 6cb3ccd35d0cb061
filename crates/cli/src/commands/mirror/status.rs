//! `vltava mirror list` and `status`.

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use vltava_admin::mirrors::MirrorAdmin;
use vltava_admin::mirrors::setup::caught_up;
use vltava_admin::mirrors::status::{MirrorStatus, PartitionStatus, State, Summary};

use super::Named;
use crate::commands::report::{Report, Selection};
use crate::commands::{Listing, Outcome};
use crate::console::Console;
use crate::progress::Progress;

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
    selection: Selection,
    #[command(flatten)]
    mirror: Named,
}

pub async fn list(common: &Listing, console: &mut Console<'_>) -> Outcome {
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

pub async fn run(Arguments { partitions, wait, selection, mirror }: Arguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = mirror.admin(console).await?;
    let status = if wait {
        let mut progress = Progress::new("records copied", 0);
        caught_up(&mut admin, mirror.common.limit(), |lag| Ok(progress.show_left(lag, console)?)).await?
    } else {
        admin.status().await?
    };
    let report = if partitions { by_partition(&status) } else { by_topic(&status) };
    mirror.common.show(&selection.apply(&report)?, console)?;
    status.warnings.iter().try_for_each(|warning| console.complain(format_args!("warning: {warning}")))?;
    let problems = status.obstacles();
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    ensure!(!wait || !status.is_paused, "the mirror is paused; run `vltava mirror resume {}`", mirror.name);
    Ok(())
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
