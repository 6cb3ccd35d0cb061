//! `vltava queues`: share groups, with their delivery settings and dead letters.

mod redrive;
mod settings;
mod views;

use clap::{Args, Subcommand};
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_admin::queues;

use super::configs::value_text;
use super::report::Report;
use super::reset::ResetOptions;
use super::{Changing, Common, Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::place::{Place, place};
use crate::time_limit::restart_if_answered;
use settings::QueueSettings;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List queues with their waiting, in-flight and dead records.
    List {
        #[command(flatten)]
        common: Listing,
    },
    /// Show the records of a queue by partition and state.
    Describe(View),
    /// Show the members of a queue.
    Members(View),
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
        common: Changing,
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
pub struct View {
    #[command(flatten)]
    common: Listing,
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
    /// Where to begin: beginning, end, an offset, a time (2025-01-31T09:30:00Z) or an age (15m).
    #[arg(long, default_value = "beginning", value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    from: Place,
    #[command(flatten)]
    settings: QueueSettings,
}

#[derive(Debug, Args)]
pub struct Reset {
    #[command(flatten)]
    queue: Queue,
    #[command(flatten)]
    options: ResetOptions,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List { common } => views::list(&common, console).await,
        Command::Describe(queue) => views::describe(&queue, console).await,
        Command::Members(queue) => views::members(&queue, console).await,
        Command::Create(Create { queue: Queue { common, name }, topics, from, settings }) => {
            queues::create(&mut common.admin(console).await?, &name, &topics, from, settings.into(), console).await?;
            Ok(console.complain(format_args!("created queue {name}"))?)
        }
        Command::Configure { queue: Queue { common, name }, settings } => {
            let mut admin = common.admin(console).await?;
            let mut report = Report::new(&["name", "value"]).with_text(value_text);
            queues::configure(&mut admin, &name, settings.into(), console).await?;
            for (name, value) in queues::settings(&mut admin, &name).await? {
                report.push(vec![json!(name), json!(value)]);
            }
            common.show(&report, console)
        }
        Command::Reset(Reset { queue: Queue { common, name }, options }) => {
            let mut admin = common.admin(console).await?;
            admin.describe_share_group(&name).await.map_err(cannot(format!("describe {name}")))?;
            common.show(&options.run(&mut admin, &name, &common, console).await?, console)
        }
        Command::Delete { common, queues } => {
            let mut admin = common.admin(console).await?;
            let mut failures = Failures::to("delete");
            let changes = Vec::from_iter(queues.iter().cloned().map(Change::DeleteGroup));
            if !common.announce(&changes, &mut admin, console).await? {
                return Ok(());
            }
            for queue in &queues {
                let outcome = queues::delete(&mut admin, queue, console).await;
                restart_if_answered(&mut admin, &outcome);
                if failures.check(queue, outcome).is_some() {
                    console.complain(format_args!("deleted {queue}"))?;
                }
            }
            failures.finish()
        }
        Command::Redrive(arguments) => redrive::run(arguments, console).await,
    }
}
