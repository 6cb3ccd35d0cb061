//! `vltava purge`: deletes a topic's oldest records.

use anyhow::Context as _;
use clap::Args;
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_admin::purge::{self, Plan};

use super::report::Report;
use super::{Common, Outcome, changing};
use crate::console::Console;
use crate::place::{Place, place};

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topic. It keeps its configs, and its groups keep their offsets.
    topic: String,
    /// Only the records before this offset, time (2025-01-31T09:30:00Z) or age (7d).
    #[arg(long, default_value = "end", value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    before: Place,
    /// Only this partition.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Do it, instead of showing what would be done.
    #[arg(long)]
    execute: bool,
    /// Only show what would be done. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let Arguments { topic, before, partition, execute, dry_run: _, common } = arguments;
    let failed = || format!("cannot purge {topic}");
    let mut admin = common.admin(console).await?;
    let Plan { topic_id, partitions } =
        purge::plan(&mut admin, &topic, partition, before).await.with_context(failed)?;
    let changed = partitions.iter().filter(|(_, change)| change.new != change.start);
    let offsets = Vec::from_iter(changed.map(|(index, change)| (*index, change.new)));
    if offsets.is_empty() {
        console.complain("there are no such records")?;
    } else {
        let change = Change::Purge { topic: topic.clone(), starts: offsets.iter().copied().collect() };
        changing::announce(&[change], execute, &mut admin, &common, console).await?;
        match execute {
            true => purge::apply(&mut admin, &topic, &topic_id, &offsets).await.with_context(failed)?,
            false => console.complain("nothing is deleted without --execute")?,
        }
    }
    let mut report = Report::new(&["topic", "partition", "old_start_offset", "new_start_offset", "deleted", "left"]);
    for (index, change) in partitions {
        let deleted = change.new - change.start;
        let left = change.end - change.new;
        report.push(vec![
            json!(topic),
            json!(index),
            json!(change.start),
            json!(change.new),
            json!(deleted),
            json!(left),
        ]);
    }
    common.show(&report, console)
}
