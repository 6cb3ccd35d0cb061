//! `vltava queues`: share groups, with their delivery settings and dead letters.

mod redrive;
mod settings;
mod views;

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_client::admin::{Partition, ShareOffsets};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::probe::Probe;
use super::report::Report;
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::lookup;
use crate::place::{Place, place};
use settings::QueueSettings;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List queues with their waiting, in-flight and dead records.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Show the records of a queue by partition and state.
    Describe(Queue),
    /// Show the members of a queue.
    Members(Queue),
    /// Create a queue on existing topics, with its dead-letter topic.
    Create(Create),
    /// Show the settings of a queue, after changing those that are given.
    Configure {
        #[command(flatten)]
        queue: Queue,
        #[command(flatten)]
        settings: QueueSettings,
    },
    /// Set where a queue without members continues, and forget its delivery counts.
    Reset(Reset),
    /// Delete queues without members. Their topics, dead letters and settings stay.
    Delete {
        #[command(flatten)]
        common: Common,
        #[arg(required = true)]
        queues: Vec<String>,
    },
    /// Send a queue's dead letters back to their partitions, each once.
    Redrive(redrive::Arguments),
}

#[derive(Debug, Args)]
pub struct Queue {
    #[command(flatten)]
    common: Common,
    /// The id of the share group.
    #[arg(value_name = "QUEUE")]
    name: String,
}

#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    queue: Queue,
    /// A topic to take records from. May be repeated.
    #[arg(short, long = "topic", required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Where to begin: beginning, end, an offset, a time (2025-01-31T09:30:00Z; UTC without a zone) or an age (15m).
    #[arg(long, default_value = "beginning", value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    from: Place,
    #[command(flatten)]
    settings: QueueSettings,
}

#[derive(Debug, Args)]
pub struct Reset {
    #[command(flatten)]
    queue: Queue,
    /// The topics; all of the queue if not given.
    #[arg(short, long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z; UTC without a zone) or an age (15m).
    #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    to: Place,
    /// Do it, instead of showing what would be done.
    #[arg(long)]
    execute: bool,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List { common } => views::list(&common, console).await,
        Command::Describe(queue) => views::describe(&queue, console).await,
        Command::Members(queue) => views::members(&queue, console).await,
        Command::Create(arguments) => create(arguments, console).await,
        Command::Configure { queue, settings } => {
            let (mut admin, offsets) = queue.open(console).await?;
            settings.apply(&mut admin, &queue.name, &offsets.topics(), console).await?;
            queue.common.show(&settings::report(&mut admin, &queue.name).await?, console)
        }
        Command::Reset(arguments) => reset(arguments, console).await,
        Command::Delete { common, queues } => delete(&common, &queues, console).await,
        Command::Redrive(arguments) => redrive::run(&arguments, console).await,
    }
}

impl Queue {
    /// Connects, and fails unless the share group exists.
    async fn open(&self, console: &mut Console<'_>) -> anyhow::Result<(Admin, ShareOffsets)> {
        let mut admin = self.common.admin(console).await?;
        let what = || cannot(format!("describe {}", self.name));
        admin.describe_share_group(&self.name).await.map_err(what())?;
        let offsets = admin.share_offsets(&self.name).await.map_err(what())?;
        Ok((admin, offsets))
    }
}

/// The last step creates the group, so a command that has failed can be repeated.
async fn create(arguments: Create, console: &mut Console<'_>) -> Outcome {
    let Create { queue: Queue { common, name }, topics, from, settings } = arguments;
    let mut admin = common.admin(console).await?;
    let groups = Probe::new(&mut admin, "list groups").await?.watch(admin.list_groups(&[], &[])).await?;
    match groups.iter().find(|group| group.group_id.as_str() == name).map(|group| group.group_type.as_str()) {
        Some("share") => {
            bail!("queue {name} exists; change it with `vltava queues configure` or `vltava queues reset`")
        }
        Some(kind) => bail!("{name} is the id of a {kind} group; choose another name"),
        None => {}
    }
    let offsets = offsets_at(&mut admin, &name, &topics, from, console).await?;
    settings.for_new_queue(&name, from).apply(&mut admin, &name, &topics, console).await?;
    set_offsets(&mut admin, &name, &offsets).await?;
    Ok(console.complain(format_args!("created queue {name}"))?)
}

async fn reset(Reset { queue, topics, to, execute }: Reset, console: &mut Console<'_>) -> Outcome {
    let (mut admin, old) = queue.open(console).await?;
    let topics = if topics.is_empty() { old.topics() } else { topics };
    ensure!(!topics.is_empty(), "{} has no offsets; name topics with --topic", queue.name);
    let new = offsets_at(&mut admin, &queue.name, &topics, to, console).await?;
    let (mut report, mut pending) = (Report::new(&["topic", "partition", "old_offset", "new_offset"]), 0);
    for (partition, offset) in &new {
        let old = old.partitions.get(partition).cloned().unwrap_or_default();
        pending += old.details.map_or(0, |details| details.pending_dead_letters);
        report.push(vec![json!(partition.0), json!(partition.1), json!(old.start_offset), json!(offset)]);
    }
    if pending > 0 {
        console.complain(pending_warning(&queue.name, pending))?;
    }
    match execute {
        true => set_offsets(&mut admin, &queue.name, &new).await?,
        false => console.complain("nothing is changed without --execute")?,
    }
    queue.common.show(&report, console)
}

async fn delete(common: &Common, queues: &[String], console: &mut Console<'_>) -> Outcome {
    let (mut admin, mut failures) = (common.admin(console).await?, Failures::to("delete"));
    for queue in queues {
        // DeleteGroups would delete a consumer group just as well.
        if failures.check(queue, admin.describe_share_group(queue).await).is_none() {
            continue;
        }
        let deleted = admin.delete_group(queue).await;
        // The response has no message that could name this cause.
        if matches!(deleted, Err(AdminError::Api(ApiError { code: ErrorCode::NonEmptyGroup, .. })))
            && let Ok(offsets) = admin.share_offsets(queue).await
            && let pending @ 1.. =
                offsets.partitions.values().flat_map(|it| &it.details).map(|it| it.pending_dead_letters).sum::<i64>()
        {
            console.complain(pending_warning(queue, pending))?;
        }
        if failures.check(queue, deleted).is_some() {
            console.complain(format_args!("deleted {queue}"))?;
        }
    }
    failures.finish()
}

fn pending_warning(queue: &str, count: i64) -> String {
    format!(
        "warning: {queue} cannot be reset or deleted while dead letters are not written yet: {count}. `vltava queues \
         describe` says why, and `vltava queues configure --no-dead-letters` discards them"
    )
}

async fn offsets_at(
    admin: &mut Admin,
    queue: &str,
    topics: &[String],
    place: Place,
    console: &mut Console<'_>,
) -> anyhow::Result<BTreeMap<Partition, i64>> {
    let partitions = lookup::partitions(admin, topics).await?;
    let offsets = lookup::offsets_at(admin, queue, &partitions, place).await?;
    place.warning(offsets.values().copied()).map(|warning| console.complain(warning)).transpose()?;
    Ok(offsets)
}

async fn set_offsets(admin: &mut Admin, queue: &str, offsets: &BTreeMap<Partition, i64>) -> Outcome {
    let outcomes = admin.alter_share_offsets(queue, offsets).await;
    let mut failures = Failures::to("set the start offset of");
    for ((topic, index), outcome) in outcomes.map_err(cannot(format!("set the offsets of {queue}")))? {
        failures.check(format_args!("{topic}-{index}"), outcome);
    }
    failures.finish()
}
