//! `vltava events`: what has happened in the cluster, and why.

pub(super) mod period;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use anyhow::ensure;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use vltava_admin::events::{Filter, Reader, Record, Timeline, printable};
use vltava_admin::moment::shown;
use vltava_host::clock;

use super::report::{Format, Report, Selection};
use super::{Common, Outcome};
use crate::console::Console;
use crate::place::local_zone;
use period::{When, period, when};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Followed lines leave this much room for their kind.
const LONGEST_KIND: &str = "client-connections-refused";

const COLUMNS: [&str; 13] = [
    "time",
    "node",
    "kind",
    "category",
    "is_warning",
    "message",
    "brokers",
    "topics",
    "omitted_topics",
    "group",
    "transactional_id",
    "details",
    "omitted_before",
];

#[derive(Debug, Args)]
pub struct Arguments {
    /// Only from this time on: an age such as 2h, a time of day such as 03:10, or a date with or without a time. Times
    /// without an offset or Z are local.
    #[arg(long, value_name = "TIME", value_parser = when)]
    since: Option<When>,
    /// Only up to this time.
    #[arg(long, value_name = "TIME", value_parser = when, conflicts_with = "follow")]
    until: Option<When>,
    /// Only events about this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only events about this group.
    #[arg(long)]
    group: Option<String>,
    /// Only events about this broker or controller.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Only these kinds, such as topic-deleted, or categories: cluster, group, transaction, change, client.
    #[arg(long, value_delimiter = ',')]
    kind: Vec<String>,
    /// Show at most this many of the latest events.
    #[arg(long, default_value_t = 200, value_name = "COUNT")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    /// Keep showing new events. JSON then has one object per line.
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    common: Common,
}

/// How events are shown. The widths are fixed at the start, so that followed lines align too.
struct Layout {
    format: Format,
    is_following: bool,
    selection: Selection,
    zone: TimeZone,
    time_width: usize,
    kind_width: usize,
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let Arguments { since, until, topic, group, broker, kind: kinds, limit, follow, selection, common } = arguments;
    let zone = local_zone();
    let now_ms = clock::now().value();
    let format = common.output;
    let (since_ms, until_ms) = period(since, until, now_ms, &zone)?;
    ensure!(since_ms.zip(until_ms).is_none_or(|(since, until)| since <= until), "--until is before --since");
    ensure!(!follow || !selection.sorts(), "--follow shows events as they happen, and cannot sort them");
    selection.apply(&Report::new(&COLUMNS))?;
    let has_kinds = !kinds.is_empty();
    let admin = common.admin(console).await?;
    let filter = Filter { since_ms, until_ms, topic, group, broker, kinds };
    let mut reader = if format == Format::Table { Reader::new(admin, filter) } else { Reader::verbatim(admin, filter) };
    let timeline = reader.read(limit).await?;
    let kinds = timeline.events.iter().map(|event| event.kind.as_str()).chain(follow.then_some(LONGEST_KIND));
    let time_width = shown(now_ms, &zone).len();
    let kind_width = kinds.map(str::len).max().unwrap_or(0);
    let layout = Layout { format, is_following: follow, selection, zone, time_width, kind_width };
    if format == Format::Table && (follow || !timeline.events.is_empty()) {
        console.line(layout.row("TIME", "NODE", "KIND", "EVENT"))?;
    }
    layout.show(&timeline.events, console)?;
    if timeline.events.is_empty() && !follow {
        let bound =
            |word, ms: Option<i64>| ms.map_or(String::new(), |ms| format!(" {word} {}", shown(ms, &layout.zone)));
        let since = bound("since", since_ms);
        let until = bound("until", until_ms);
        let hint = if has_kinds { " docs/operate/events.md lists the kinds." } else { "" };
        console.complain(format_args!("No event{since}{until} matches, among those that you may describe.{hint}"))?;
    }
    if format == Format::Table && timeline.events.iter().any(|event| event.kind == "access-denied") {
        console.complain("note: `vltava acls explain USER OPERATION --topic TOPIC` says why access is denied")?;
    }
    if timeline.has_earlier {
        console
            .complain(format_args!("note: these are the latest {limit}; for earlier ones use --until or --limit"))?;
    }
    for (category, until_ms) in &timeline.dropped_until_ms {
        let until = shown(*until_ms, &layout.zone);
        console.complain(format_args!("note: {category} events up to {until} were dropped to make room"))?;
    }
    let mut missing = warn_of_missing(&timeline, &BTreeSet::new(), console)?;
    if !follow {
        return Ok(());
    }
    let mut is_cut_off = false;
    loop {
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let result = reader.read(usize::MAX).await;
        match &result {
            Ok(timeline) => {
                layout.show(&timeline.events, console)?;
                missing = warn_of_missing(timeline, &missing, console)?;
            }
            Err(_) if is_cut_off => {}
            Err(failure) => console.complain(format_args!("warning: no node answers; still trying: {failure}"))?,
        }
        is_cut_off = result.is_err();
    }
}

/// Returns the nodes that are missing now.
fn warn_of_missing(
    timeline: &Timeline,
    known: &BTreeSet<i32>,
    console: &mut Console<'_>,
) -> anyhow::Result<BTreeSet<i32>> {
    for (id, reason) in timeline.missing.iter().filter(|(id, _)| !known.contains(*id)) {
        console.complain(format_args!("warning: the events of node {id} are missing: {reason}"))?;
    }
    Ok(timeline.missing.keys().copied().collect())
}

impl Layout {
    fn show(&self, events: &[Record], console: &mut Console<'_>) -> Outcome {
        let mut report = Report::new(&COLUMNS);
        events.iter().for_each(|event| report.push(values(event)));
        let events = Vec::from_iter(self.selection.indexes(&report)?.into_iter().map(|index| &events[index]));
        match self.format {
            Format::Table => {
                for event in events {
                    let node = event.node.to_string();
                    let kind = printable(&event.kind);
                    if event.omitted_before > 0 {
                        let text = format!("({} events like the next one were left out)", event.omitted_before);
                        console.line(self.row("", &node, &kind, &text))?;
                    }
                    let style =
                        if event.is_warning && console.colours { AnsiColor::Red.on_default() } else { Style::new() };
                    let row = self.row(&shown(event.time_ms, &self.zone), &node, &kind, &event.text());
                    console.text(format_args!("{style}{row}{style:#}\n"))?;
                }
            }
            Format::Json if self.is_following => {
                for event in events {
                    console.text(format_args!("{}\n", Value::from_iter(COLUMNS.into_iter().zip(values(event)))))?;
                }
            }
            Format::Yaml if self.is_following && events.is_empty() => {}
            Format::Json | Format::Yaml => console.text(self.selection.apply(&report)?.show(self.format, false))?,
        }
        Ok(())
    }

    fn row(&self, time: &str, node: &str, kind: &str, text: &str) -> String {
        let time_width = self.time_width;
        let kind_width = self.kind_width;
        format!("{time:<time_width$}  {node:>4}  {kind:<kind_width$}  {text}")
    }
}

fn values(event: &Record) -> Vec<Value> {
    vec![
        json!(shown(event.time_ms, &TimeZone::UTC)),
        json!(event.node),
        json!(event.kind),
        json!(event.category),
        json!(event.is_warning),
        json!(event.message),
        json!(event.brokers),
        json!(event.topics.iter().collect::<BTreeMap<_, _>>()),
        json!(event.omitted_topics),
        json!(event.group),
        json!(event.transactional_id),
        json!(event.details),
        json!(event.omitted_before),
    ]
}
