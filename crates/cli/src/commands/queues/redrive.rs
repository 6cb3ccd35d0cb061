//! `vltava queues redrive`.

use std::num::NonZeroU32;

use clap::Args;
use serde_json::json;
use vltava_admin::queues::redrive::{self, Clients, Redriven, Request};
use vltava_client::Security;

use super::Queue;
use crate::commands::Outcome;
use crate::commands::report::Report;
use crate::console::Console;
use crate::failures::some_of;
use crate::place::{Place, place};
use crate::signals::Signals;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    queue: Queue,
    /// Show what would be sent, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Read this topic instead of the queue's current dead-letter topic.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Pass over this dead letter for good. May be repeated.
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = position)]
    skip: Vec<(i32, i64)>,
    /// Pass over the dead letters that cannot be sent, for good.
    #[arg(long)]
    skip_failed: bool,
    /// Send the records to this topic instead of their own.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Begin at this offset of the dead-letter topic, or at a time (2025-01-31T09:30:00Z) or an age (15m).
    #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    from: Option<Place>,
    /// Stop before this offset, or before the first dead letter of this time or age.
    #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    until: Option<Place>,
    /// Send at most this many records in a second.
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// Accept dead letters that name this topic, although the queue does not read it. May be repeated.
    #[arg(long = "allow-topic", value_name = "TOPIC")]
    allowed_topics: Vec<String>,
    /// Send to compacted topics too, where old values replace newer ones and deleted keys return.
    #[arg(long)]
    allow_compacted: bool,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let Arguments { queue: Queue { common, name }, dry_run, dead_letter_topic, skip, to, from, until, rate, .. } =
        arguments;
    let Arguments { skip_failed: skips_failed, allowed_topics, allow_compacted: allows_compacted, .. } = arguments;
    let admin = common.admin(console).await?;
    let mut settings = common.client_settings(&[])?;
    let clients = Clients { security: Security::from_settings(&mut settings)?, settings, limit: common.limit() };
    let request = Request {
        queue: name,
        dry_run,
        dead_letter_topic,
        skip,
        skips_failed,
        to,
        from,
        until,
        rate,
        allowed_topics,
        allows_compacted,
    };
    let mut signals = Signals::new()?;
    let Redriven { counts, outcome } = redrive::run(admin, &clients, &request, signals.next(), console).await;
    if outcome.is_err() && counts.is_empty() {
        return outcome;
    }
    let mut report = Report::new(&["topic", "partition", "sent", "duplicates", "skipped", "failed"]);
    let mut topics = Vec::new();
    for (source, counts) in counts {
        let (topic, index) = source.unzip();
        let numbers = [counts.sent, counts.duplicates, counts.skipped, counts.failed].map(|count| json!(count));
        report.push([json!(topic), json!(index)].into_iter().chain(numbers).collect());
        topics.extend(topic.filter(|_| counts.sent > 0));
    }
    common.show(&report, console)?;
    topics.dedup();
    if let Some(to) = request.to.as_ref().filter(|_| !topics.is_empty()) {
        console.complain(format_args!("all groups that read {to} get these records"))?;
    } else if !topics.is_empty() {
        console.complain(format_args!("other groups that read {} get these records again", some_of(topics)))?;
    }
    if dry_run {
        console.complain("nothing is sent with --dry-run")?;
    }
    outcome
}

fn position(text: &str) -> Result<(i32, i64), &'static str> {
    let parsed = text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or("expected a partition and an offset of the dead-letter topic, such as 0:42")
}
