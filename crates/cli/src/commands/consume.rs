//! `vltava consume`: shows records.
//!
//! [`bounds`] asks the cluster for the [`range`] of each partition, and [`printer`] writes the records in it.

mod bounds;
pub(super) mod encoding;
mod last;
mod output;
mod printer;
mod progress;
mod queue;
mod range;
mod schemas;
mod template;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use futures::future::OptionFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use vltava_admin::records::open_transactions::Waits;
use vltava_client::{Consumer, Settings, TopicPartition};

use super::stall::{CLOSE_LIMIT, Transfer};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::{some_of, together};
use crate::place::{Place, place};
use crate::signals::Signals;
use output::Output;
use printer::Printer;
use progress::ProgressTimer;
use range::Range;
use schemas::SchemaOptions;
use template::Template;

const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// The search for the last records keeps this many offsets of a partition in memory.
const MAX_LAST: i64 = 1_000_000;

#[derive(Debug, Args)]
#[command(after_help = template::HELP)]
pub struct Consume {
    /// The topics to read.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Where to begin: beginning, end, an offset, a time (2025-01-31T09:30:00Z) or an age (15m).
    #[arg(long, default_value = "beginning", value_name = "PLACE", value_parser = start, allow_hyphen_values = true)]
    from: Place,
    /// Stop before this offset, or before the first record of this time or age.
    #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["follow", "group"])]
    until: Option<Place>,
    /// Begin with the last N records of each partition.
    #[arg(long, alias = "tail", value_name = "N", value_parser = clap::value_parser!(u32).range(..=MAX_LAST))]
    #[arg(conflicts_with_all = ["from", "group"])]
    last: Option<u32>,
    /// Only this partition of each topic.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Wait for new records until Ctrl-C, instead of stopping at the current end.
    #[arg(short, long)]
    follow: bool,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    max: Option<u64>,
    /// Read as a member of this group, and commit the records that have been written. Runs until Ctrl-C.
    #[arg(short, long, conflicts_with_all = ["partition", "follow"])]
    group: Option<String>,
    /// Take records from this queue (share group), and accept each once it is printed. Runs until Ctrl-C. A queue that
    /// `vltava queues create` has not made begins at the end.
    #[arg(short, long, conflicts_with_all = ["group", "partition", "follow", "from", "until", "last"])]
    #[arg(conflicts_with_all = ["read_committed", "value_filters", "key_filters"])]
    queue: Option<String>,
    /// Skip aborted transactions, and do not read past an open one. This is the default, unless the client's settings say
    /// otherwise, as with --set isolation.level=read_uncommitted.
    #[arg(long)]
    read_committed: bool,
    /// Print only the values, unchanged unless --decode is given, each followed by a newline.
    #[arg(long, conflicts_with_all = ["format", "output"])]
    values: bool,
    /// Print each record in this format, such as '%p:%o %k %v\n'. The placeholders are listed below.
    #[arg(long, value_parser = Template::parse, allow_hyphen_values = true, conflicts_with = "output")]
    format: Option<Template>,
    /// Set one setting of the consumer by Kafka's name. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    schemas: SchemaOptions,
    #[command(flatten)]
    common: Common,
}

fn start(text: &str) -> Result<Place, String> {
    match text.strip_prefix('-').map(str::parse::<u64>) {
        Some(Ok(count)) => Err(format!("for the last records of each partition, use --last {count}")),
        _ => place(text),
    }
}

pub async fn run(mut arguments: Consume, console: &mut Console<'_>) -> Outcome {
    let mut seen = BTreeSet::new();
    arguments.topics.retain(|topic| seen.insert(topic.clone()));
    arguments.check()?;
    if let Some(queue) = &arguments.queue {
        return queue::run(&arguments, queue, console).await.map_err(name_unread_records);
    }
    let mut consumer = consumer(arguments.consumer_settings()?)?;
    let Consume { common, topics, partition, .. } = &arguments;
    let transfer = Transfer { common, settings: &arguments.settings, topics, partition: *partition, is_write: false };
    let mut timer = ProgressTimer::new(&transfer);
    let mut admin = common.admin_with(&arguments.settings, console).await?;
    let partitions = partitions(&arguments, &mut consumer, &timer).await?;
    let mut ranges = BTreeMap::new();
    if arguments.group.is_some() {
        consumer.subscribe(topics.iter().cloned())?;
    } else {
        ranges = bounds::look_up(&arguments, &partitions, &mut admin, &mut timer, console).await?;
        consumer.assign(ranges.iter().map(|(partition, range)| (partition.clone(), range.start)));
    }
    drop(admin);
    let mut outcome = show(&arguments, &mut consumer, ranges, timer, console).await;
    if arguments.group.is_some() {
        outcome = outcome.map_err(name_unread_records);
    }
    let closed = timeout(if outcome.is_ok() { common.limit() } else { CLOSE_LIMIT }, consumer.close()).await;
    outcome?;
    Ok(closed.ok().with_context(|| format!("cannot commit the offsets within {} s", common.limit().as_secs()))??)
}

/// A closed pipe ends other commands with success. Here, records that count as consumed may still have been in it.
fn name_unread_records(error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref::<std::io::Error>().is_none_or(|it| it.kind() != std::io::ErrorKind::BrokenPipe) {
        return error;
    }
    anyhow::anyhow!(
        "the pipe was closed; records that were written to it count as consumed, even if nothing read them. To take \
         only a few, use --max"
    )
}

impl Consume {
    fn check(&self) -> Outcome {
        // kcat and rpk take the format with -f.
        if let Some(format) = self.topics.iter().find(|topic| topic.contains('%')) {
            bail!("{format} is not a topic name; a format goes after --format, and -f means --follow");
        }
        ensure!(
            self.group.is_none() || [Place::EARLIEST, Place::LATEST].contains(&self.from),
            "a group continues at its committed offsets; move them with `vltava groups reset`, or leave out --group"
        );
        if let (Place::Offset(from), Some(Place::Offset(until))) | (Place::Time(from), Some(Place::Time(until @ 0..))) =
            (self.from, self.until)
        {
            ensure!(from <= until, "--until is before --from");
        }
        Ok(())
    }

    const fn is_endless(&self) -> bool {
        self.follow || self.group.is_some()
    }

    fn consumer_settings(&self) -> anyhow::Result<Settings> {
        let mut settings = self.common.client_settings(&self.settings)?;
        if let Some(group) = &self.group {
            settings.set("group.id", group.clone());
        } else {
            // An application's properties file names its group, whose offsets must not move.
            settings.set("enable.auto.commit", "false");
        }
        // The client's default starts a new group at the end. Unlike `latest`, it skips no record after that.
        let is_new_only = self.group.is_some() && self.from == Place::LATEST;
        if !is_new_only {
            settings.set_default("auto.offset.reset", "earliest");
        }
        settings.set_default("allow.auto.create.topics", "false");
        settings.set_default("isolation.level", "read_committed");
        if self.read_committed {
            settings.set("isolation.level", "read_committed");
        }
        Ok(settings)
    }

    fn output(&self, console: &Console<'_>) -> Output {
        let template = self.format.clone().or_else(|| self.values.then(Template::values));
        Output::new(template, self.common.output, &self.topics, console)
    }
}

fn consumer(mut settings: Settings) -> anyhow::Result<Consumer> {
    let consumer = Consumer::from_settings(&mut settings)?;
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the consumer");
    }
    Ok(consumer)
}

/// The partitions to read. The error names every topic that is missing, or lacks the partition.
async fn partitions(
    arguments: &Consume,
    consumer: &mut Consumer,
    timer: &ProgressTimer<'_>,
) -> anyhow::Result<Vec<TopicPartition>> {
    let mut partitions = vec![];
    let mut failures = vec![];
    for topic in &arguments.topics {
        match (timer.request(consumer.partition_count(topic)).await?, arguments.partition) {
            (None, _) => failures.push(format!("topic {topic} does not exist")),
            (Some(count), Some(index)) if !(0..count).contains(&index) => {
                failures.push(format!("topic {topic} has partitions 0 to {}, not {index}", count - 1));
            }
            (Some(_), Some(index)) => partitions.push(TopicPartition::new(topic, index)),
            (Some(count), None) => partitions.extend((0..count).map(|index| TopicPartition::new(topic, index))),
        }
    }
    together(failures.into_iter().map(|failure| Err(anyhow::Error::msg(failure))))?;
    Ok(partitions)
}

/// `ranges` holds the partitions that are not read to their end yet. A member of a group has none.
async fn show(
    arguments: &Consume,
    consumer: &mut Consumer,
    mut ranges: BTreeMap<TopicPartition, Range>,
    mut timer: ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> Outcome {
    let mut interrupt = signal(SignalKind::interrupt())?;
    // A member must commit and leave. Any other read dies of the signal, so that it does not pass for complete.
    let mut signals = arguments.group.is_some().then(Signals::new).transpose()?;
    let mut printer = Printer::new(arguments, console);
    let is_endless = arguments.is_endless();
    let cut_short = Vec::from_iter(ranges.iter().filter(|(_, range)| range.is_cut_short).map(|(it, _)| it.clone()));
    let mut waits = Waits::default();
    let mut was_waiting = false;
    pause_finished(consumer, &mut ranges);
    while printer.wants_more() && (is_endless || !ranges.is_empty()) {
        let positions = consumer.positions();
        let records = tokio::select! {
            biased;
            _ = interrupt.recv() => break,
            Some(()) = OptionFuture::from(signals.as_mut().map(Signals::next)) => break,
            records = consumer.poll(POLL_TIMEOUT) => records,
        };
        let records = match records {
            Ok(records) => records,
            Err(error) => return Err(timer.explain(error).await),
        };
        // With `--follow`, successful fetches without records count as progress.
        let has_progressed =
            !records.is_empty() || has_moved(consumer, &positions) || (is_endless && is_fetching(consumer));
        printer.print(consumer, &records, &mut ranges, console).await?;
        pause_finished(consumer, &mut ranges);
        // A read without an end warns when it has caught up.
        if is_endless && consumer.assignment().all(|partition| consumer.current_lag(partition) == Some(0)) {
            printer.decoder.warn(console)?;
        }
        if is_endless {
            let waiting = waits.observe(consumer);
            if !was_waiting {
                note_open_transactions(&waiting, console)?;
            }
            was_waiting = !waiting.is_empty();
        }
        if has_progressed {
            timer.on_progress();
        } else if is_endless {
            timer.outlast_outage(console).await?;
        } else if !ranges.is_empty() {
            timer.fail_if_late().await?;
        }
    }
    if ranges.is_empty() {
        note_open_transactions(&cut_short, console)?;
    }
    printer.decoder.finish(console)
}

fn note_open_transactions(partitions: &[TopicPartition], console: &mut Console<'_>) -> Outcome {
    if !partitions.is_empty() {
        console.complain(format_args!(
            "note: an open transaction hides the newest records of {}; see `vltava transactions list --open`, or read \
             them with --set isolation.level=read_uncommitted",
            some_of(partitions)
        ))?;
    }
    Ok(())
}

fn pause_finished(consumer: &mut Consumer, ranges: &mut BTreeMap<TopicPartition, Range>) {
    ranges.retain(|partition, range| {
        let is_finished = consumer.position(partition).is_some_and(|position| range.is_finished_at(position));
        if is_finished {
            consumer.pause(partition);
        }
        !is_finished
    });
}

/// Positions also advance over aborted records.
fn has_moved(consumer: &Consumer, before: &last::Offsets) -> bool {
    before.iter().any(|(partition, before)| consumer.position(partition) > Some(*before))
}

/// Whether the last fetch of every partition succeeded. A member of a group may have no partition.
fn is_fetching(consumer: &Consumer) -> bool {
    let has_work = consumer.assignment().next().is_some() || consumer.generation_id().is_some();
    has_work && consumer.assignment().all(|partition| consumer.current_lag(partition).is_some())
}
