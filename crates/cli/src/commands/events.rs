//! `vltava events`: what has happened in the cluster, and why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use anyhow::ensure;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use jiff::Timestamp;
use jiff::civil::Time;
use serde_json::{Value, json};
use vltava_admin::events::{Filter, Reader, Record, Timeline, printable};
use vltava_host::clock;

use super::report::{Format, Report};
use super::{Common, Outcome};
use crate::console::Console;
use crate::place::{Place, place};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
const DAY_MS: i64 = 86_400_000;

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
    /// without an offset are in UTC.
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
    common: Common,
}

#[derive(Clone, Copy, Debug)]
enum When {
    At(i64),
    /// Milliseconds since midnight in UTC.
    TimeOfDay(i64),
}

pub async fn run(arguments: Arguments, console: &mut Console<'_>) -> Outcome {
    let Arguments { since, until, topic, group, broker, kind: kinds, limit, follow, common } = arguments;
    let (since_ms, until_ms) = period(since, until, clock::now().value());
    ensure!(since_ms.zip(until_ms).is_none_or(|(since, until)| since <= until), "--until is before --since");
    let filter = Filter { since_ms, until_ms, topic, group, broker, kinds };
    let mut reader = Reader::new(common.admin(console).await?, filter);
    let timeline = reader.read(limit).await?;
    if common.output == Format::Table && (follow || !timeline.events.is_empty()) {
        console.line(row("TIME (UTC)", "NODE", "KIND", "EVENT"))?;
    }
    show(&timeline.events, common.output, follow, console)?;
    if timeline.events.is_empty() && !follow {
        console.complain("No event matches, among those that you may describe.")?;
    }
    if timeline.has_earlier {
        console
            .complain(format_args!("note: these are the latest {limit}; for earlier ones use --until or --limit"))?;
    }
    for (category, until_ms) in &timeline.dropped_until_ms {
        let (category, until) = (printable(category), time(*until_ms));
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
                show(&timeline.events, common.output, true, console)?;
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
        console.complain(format_args!("warning: the events of node {id} are missing: {}", printable(reason)))?;
    }
    Ok(timeline.missing.keys().copied().collect())
}

fn show(events: &[Record], format: Format, is_following: bool, console: &mut Console<'_>) -> Outcome {
    match format {
        Format::Table => {
            for event in events {
                let (node, kind) = (event.node.to_string(), printable(&event.kind));
                if event.omitted_before > 0 {
                    let text = format!("({} events like the next one were left out)", event.omitted_before);
                    console.line(row("", &node, &kind, &text))?;
                }
                let style =
                    if event.is_warning && console.colours { AnsiColor::Red.on_default() } else { Style::new() };
                console
                    .line(format_args!("{style}{}{style:#}", row(&time(event.time_ms), &node, &kind, &event.text())))?;
            }
        }
        Format::Json if is_following => {
            for event in events {
                console.line(Value::from_iter(COLUMNS.into_iter().zip(values(event))))?;
            }
        }
        Format::Yaml if is_following && events.is_empty() => {}
        Format::Json | Format::Yaml => {
            let mut report = Report::new(&COLUMNS);
            events.iter().for_each(|event| report.push(values(event)));
            console.text(report.show(format, false))?;
        }
    }
    Ok(())
}

/// The widths are fixed, so that followed lines align too.
fn row(time: &str, node: &str, kind: &str, text: &str) -> String {
    format!("{time:<24}  {node:>4}  {kind:<22}  {text}")
}

fn values(event: &Record) -> Vec<Value> {
    vec![
        json!(time(event.time_ms)),
        json!(event.node),
        json!(event.kind),
        json!(event.category),
        json!(event.is_warning),
        json!(event.message),
        json!(event.brokers),
        json!(event.topics.iter().collect::<BTreeMap<_, _>>()),
        json!(event.omitted_topics),
        json!(event.group.as_deref().map(printable)),
        json!(event.transactional_id.as_deref().map(printable)),
        json!(event.details),
        json!(event.omitted_before),
    ]
}

fn time(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}

fn when(text: &str) -> Result<When, String> {
    let time_of_day = ["%H:%M", "%H:%M:%S"].into_iter().find_map(|format| Time::strptime(format, text).ok());
    match (time_of_day, place(text)) {
        (Some(time), _) => Ok(When::TimeOfDay(time.duration_since(Time::midnight()).as_secs() * 1000)),
        (None, Ok(Place::Time(ms @ 0..))) => Ok(When::At(ms)),
        _ => Err("expected an age such as 2h, a time of day in UTC such as 03:10, or a date such as 2025-01-31 or \
                  2025-01-31T03:10+01:00"
            .to_owned()),
    }
}

/// A time of day is its last occurrence. As the end of a period, it is the first one after the start.
fn period(since: Option<When>, until: Option<When>, now_ms: i64) -> (Option<i64>, Option<i64>) {
    let last_until = |when, limit_ms: i64| match when {
        When::At(ms) => ms,
        When::TimeOfDay(ms) => limit_ms - (limit_ms - ms).rem_euclid(DAY_MS),
    };
    let since_ms = since.map(|since| last_until(since, now_ms));
    (since_ms, until.map(|until| last_until(until, since_ms.map_or(now_ms, |since_ms| since_ms + DAY_MS))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At 03:12 on January 2, 1970.
    fn check(since: &str, until: &str) -> String {
        let (since, until) = period(when(since).ok(), when(until).ok(), DAY_MS + 192 * 60_000);
        [since, until].map(|ms| ms.map_or("-".to_owned(), |ms| time(ms)[8..19].to_owned())).join(" ")
    }

    #[test]
    fn a_time_of_day_is_the_last_one_and_a_period_runs_forward() {
        assert_eq!(check("03:10", "03:15:30"), "02T03:10:00 02T03:15:30");
        assert_eq!(check("23:00", "1:00"), "01T23:00:00 02T01:00:00");
        assert_eq!(check("", "03:15"), "- 01T03:15:00");
        assert_eq!(check("1970-01-01", "1970-01-01T03:00+01:00"), "01T00:00:00 01T02:00:00");
        assert_eq!(check("earliest", "12"), "- -");
    }
}
