//! `vltava mirror verify`.

use anyhow::bail;
use clap::Args;
use serde_json::json;
use vltava_admin::mirrors::TopicPattern;
use vltava_admin::mirrors::verification::{Compared, compare};

use super::Named;
use crate::commands::Outcome;
use crate::commands::report::{Report, Selection};
use crate::console::Console;
use crate::progress::Progress;

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topics to compare: names or regular expressions, separated by commas.
    #[arg(long, value_name = "PATTERN", default_value = TopicPattern::ALL)]
    topics: String,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    mirror: Named,
}

pub async fn run(Arguments { topics, selection, mirror }: Arguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = mirror.admin(console).await?;
    let mut progress = Progress::new("partitions compared", 0);
    let show = |left: usize| _ = progress.show_left(left as u64, console);
    let comparison = compare(&mut admin, &topics, mirror.common.limit(), show).await?;
    progress.finish(console)?;
    let columns = ["topic", "partition", "start_offset", "end_offset", "records", "checksum", "result"];
    let mut report = Report::new(&columns).with_alarm(|column, value| column == "result" && value != "equal");
    for ((topic, partition), Compared { found, problem }) in comparison.partitions {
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
    mirror.common.show(&selection.apply(&report)?, console)?;
    comparison.omissions.iter().try_for_each(|omission| console.complain(omission))?;
    if let Some(failure) = comparison.failure {
        bail!(failure);
    }
    Ok(())
}
