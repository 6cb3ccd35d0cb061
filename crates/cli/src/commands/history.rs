//! `vltava history`: the numbers that the nodes remember, as small charts.

mod charts;

use std::collections::BTreeSet;

use anyhow::ensure;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use serde_json::json;
use vltava_admin::history::metrics::{self, Metric};
use vltava_admin::history::{Filter, History, Query, Reader, Series};
use vltava_admin::moment::shown;
use vltava_host::clock;

use super::events::period::{When, period, when};
use super::report::{Format, Report};
use super::{Common, Outcome};
use crate::console::Console;
use crate::place::local_zone;

const DEFAULT_PERIOD_MS: i64 = 3_600_000;

const OF_CLUSTER: &[Metric] = &[
    metrics::NODE_BYTES_IN,
    metrics::NODE_BYTES_OUT,
    metrics::NODE_PRODUCE_P99_MS,
    metrics::NODE_COMMIT_MS,
    metrics::NODE_FOLLOWER_WAIT_MS,
    metrics::NODE_STALL_MS,
    metrics::NODE_CPU,
    metrics::NODE_DISK_FREE,
    metrics::TOPIC_BYTES_IN,
    metrics::TOPIC_BYTES_OUT,
    metrics::TOPIC_SIZE,
    metrics::GROUP_LAG,
    metrics::GROUP_LAG_MS,
    metrics::CLIENT_BYTES_IN,
    metrics::CLIENT_BYTES_OUT,
    metrics::CLIENT_REQUESTS,
];

/// The writes to a group's topics show whether its lag comes from more input or from less work.
const OF_GROUP: &[Metric] = &[
    metrics::GROUP_LAG,
    metrics::GROUP_LAG_MS,
    metrics::GROUP_RECORDS,
    metrics::GROUP_TOPIC_LAG,
    metrics::TOPIC_RECORDS_IN,
    metrics::WRITER_RECORDS,
];

const OF_CLIENTS: &[Metric] = &[
    metrics::CLIENT_BYTES_IN,
    metrics::CLIENT_BYTES_OUT,
    metrics::CLIENT_REQUESTS,
    metrics::WRITER_RECORDS,
    metrics::READER_BYTES,
];

#[derive(Debug, Args)]
pub struct Arguments {
    /// From this time on: an age such as 2h, a time of day such as 03:10, or a date with or without a time. Times without
    /// an offset or Z are local [default: an hour before the end].
    #[arg(long, value_name = "TIME", value_parser = when)]
    since: Option<When>,
    /// Up to this time [default: now].
    #[arg(long, value_name = "TIME", value_parser = when)]
    until: Option<When>,
    #[command(flatten)]
    view: View,
    /// Draw at most this many lines of each chart. JSON and YAML have all.
    #[arg(long, default_value_t = 6, value_name = "COUNT")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct View {
    /// Show all numbers of this broker or controller.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Show this topic, with its partitions, writers, readers and groups.
    #[arg(long)]
    topic: Option<String>,
    /// Show this group or queue, with the writes to its topics.
    #[arg(long)]
    group: Option<String>,
    /// Show the busiest clients, with the topics that they write and read.
    #[arg(long)]
    clients: bool,
}

pub async fn run(Arguments { since, until, view, limit, common }: Arguments, console: &mut Console<'_>) -> Outcome {
    let zone = local_zone();
    let now_ms = clock::now().value();
    let (since_ms, until_ms) = period(since, until, now_ms, &zone)?;
    ensure!(since_ms.zip(until_ms).is_none_or(|(since, until)| since <= until), "--until is before --since");
    ensure!(since_ms <= Some(now_ms), "--since is in the future");
    let until_ms = until_ms.unwrap_or(now_ms).min(now_ms);
    let since_ms = since_ms.unwrap_or(until_ms - DEFAULT_PERIOD_MS);
    let is_drawn = common.output == Format::Table;
    let mut query = Query { filter: view.filter(), since_ms, until_ms, ..Query::default() };
    if is_drawn {
        query.max_points = charts::MAX_COLUMNS;
    }
    let mut reader = Reader::new(common.admin(console).await?);
    let mut history = view.select(reader.read(&query).await?);
    // A history that is shorter than the period gets the whole width, and so finer columns.
    while is_drawn && let Some(first @ 1..) = history.series.iter().filter_map(first_recorded).min() {
        let first_ms = history.grid.time_ms(first);
        if first_ms <= query.since_ms {
            break;
        }
        query.since_ms = first_ms;
        history = view.select(reader.read(&query).await?);
    }

    if !is_drawn {
        common.show(&report(&history), console)?;
    } else if !history.series.is_empty() {
        console.text(charts::draw(history.grid, &history.series, limit, &zone))?;
    }
    if history.series.is_empty() {
        let since = shown(since_ms, &zone);
        let until = shown(until_ms, &zone);
        console.complain(format_args!(
            "Nothing that matches, and that you may describe, was recorded from {since} to {until}."
        ))?;
    } else if query.since_ms > since_ms {
        console.complain("note: nothing of this was recorded earlier in the period")?;
    }
    for sentence in &history.left_out {
        console.complain(format_args!("note: {sentence}"))?;
    }
    for (id, reason) in &history.missing {
        console.complain(format_args!("warning: the history of node {id} is missing, also from the sums: {reason}"))?;
    }
    Ok(())
}

impl View {
    fn filter(&self) -> Filter {
        let wanted = match self {
            Self { group: Some(_), .. } => OF_GROUP,
            Self { clients: true, .. } => OF_CLIENTS,
            Self { broker: None, topic: None, .. } => OF_CLUSTER,
            _ => &[],
        };
        let metrics = wanted.iter().map(|metric| metric.name.to_owned()).collect();
        Filter { metrics, topic: self.topic.clone(), group: None, node: self.broker }
    }

    /// A filter cannot ask for a group together with its topics.
    fn select(&self, mut history: History) -> History {
        if self.group.is_some() {
            let own = history.series.iter().filter(|series| series.subject.group == self.group);
            let topics = BTreeSet::from_iter(own.filter_map(|series| series.subject.topic.clone()));
            history.series.retain(|Series { subject, .. }| match &subject.group {
                Some(_) => subject.group == self.group,
                None => subject.topic.as_ref().is_some_and(|topic| topics.contains(topic)),
            });
        }
        history
    }
}

fn first_recorded(series: &Series) -> Option<usize> {
    series.values.iter().position(Option::is_some)
}

fn report(History { grid, series, .. }: &History) -> Report {
    let mut report = Report::new(&["metric", "subject", "unit", "start_ms", "step_ms", "values"]);
    for Series { metric, subject, unit, values, .. } in series {
        let start_ms = json!(grid.start_ms);
        let step_ms = json!(grid.step_ms);
        report.push(vec![json!(metric), json!(subject), json!(unit), start_ms, step_ms, json!(values)]);
    }
    report
}
