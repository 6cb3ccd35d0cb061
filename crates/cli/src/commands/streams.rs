//! `vltava streams`.

use clap::Subcommand;
use serde_json::json;
use vltava_admin::reset::streams::Reset;

use super::report::Report;
use super::{Common, Outcome, changing};
use crate::console::Console;
use crate::place::{Place, place};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make a stopped application process its input again: delete its internal topics and rewind its offsets.
    Reset {
        #[command(flatten)]
        common: Common,
        application_id: String,
        /// The topics to rewind; all that the application has offsets for if not given.
        #[arg(short = 't', long = "input-topic", value_name = "TOPIC")]
        input_topics: Vec<String>,
        /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z) or an age (15m).
        #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true, default_value = "earliest")]
        to: Place,
        /// Do it, instead of showing what would be done.
        #[arg(long)]
        execute: bool,
        /// Only show what would be done. This is the default.
        #[arg(long, conflicts_with = "execute")]
        dry_run: bool,
    },
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    let Command::Reset { common, application_id: id, input_topics, to, execute, dry_run: _ } = command;
    let mut admin = common.admin(console).await?;
    let inputs = (!input_topics.is_empty()).then_some(&input_topics[..]);
    let (reset, changes) = Reset::plan_with_changes(&mut admin, &id, inputs, to, console).await?;
    // An offset past the end of a log has become that end.
    to.check(reset.offsets.values().copied())?;
    let is_empty = reset.offsets.is_empty() && reset.internal_topics.is_empty();
    anyhow::ensure!(!is_empty, "there is nothing to reset");
    changing::announce(&changes, execute, &mut admin, &common, console).await?;
    if execute {
        reset.execute(&mut admin, &id).await?;
    }
    let mut report = Report::new(&["action", "topic", "partition", "offset"]);
    for ((topic, partition), offset) in &reset.offsets {
        report.push(vec![json!("rewind"), json!(topic), json!(partition), json!(offset)]);
    }
    for topic in &reset.internal_topics {
        report.push(vec![json!("delete"), json!(topic), json!(null), json!(null)]);
    }
    common.show(&report, console)?;
    if !execute {
        console.complain("nothing is changed without --execute")?;
    }
    Ok(())
}
