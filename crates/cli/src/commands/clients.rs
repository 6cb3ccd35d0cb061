//! `vltava clients`: shows who uses the cluster or a topic, the noisiest first.

use std::cmp::Reverse;

use anyhow::ensure;
use clap::Args;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use vltava_admin::clients::{Client, Clients, list};
use vltava_admin::moment;
use vltava_host::clock;

use super::report::{Format, Report};
use super::{Listing, Outcome};
use crate::console::Console;

type Column = (&'static str, fn(&Client) -> Value);

const CLIENT_ID: Column = ("client_id", |it| json!(it.client_id));
const USER: Column = ("user", |it| json!(it.user));
const ADDRESS: Column = ("address", |it| json!(it.address));

/// The first table: who they are, and what they do now.
const RATES: &[Column] = &[
    CLIENT_ID,
    USER,
    ADDRESS,
    ("software", |it| json!(it.software.as_deref().map(without_build))),
    ("conns", |it| json!(it.connections)),
    ("req/s", |it| json!((it.per_second.requests * 10.0).round() / 10.0)),
    ("in/s", |it| bytes(it.per_second.bytes_in)),
    ("out/s", |it| bytes(it.per_second.bytes_out)),
    ("writes", |it| few(it.writes.iter().cloned(), it.has_more_topics)),
    ("reads", |it| few(it.reads.iter().cloned(), it.has_more_topics)),
    ("idle_seconds", |it| json!((clock::now().value() - it.last_seen_ms).max(0) / 1000)),
];

/// The second table: what they have done since the brokers started.
const TOTALS: &[Column] = &[
    CLIENT_ID,
    USER,
    ADDRESS,
    ("errors", errors),
    ("throttled_ms", |it| json!((it.total.throttled_ms > 0).then_some(it.total.throttled_ms))),
    ("producer_ids", |it| json!(it.total.new_producer_ids)),
    ("connects", |it| json!(it.total.new_connections)),
    ("bytes", |it| bytes((it.total.bytes_in + it.total.bytes_out) as f64)),
    ("peak/s", |it| bytes(it.peak_bytes_per_second)),
    ("peak_at", |it| it.peak_at_ms.map_or(Value::Null, time)),
];

/// The third table: the consumers that name their rack.
const RACKS: &[Column] = &[
    CLIENT_ID,
    USER,
    ADDRESS,
    ("rack", |it| json!(it.racks)),
    ("out/s", |it| bytes(it.per_second.bytes_out)),
    ("cross_rack/s", |it| bytes(it.per_second.cross_rack_bytes_out)),
    ("read_bytes", |it| bytes(it.total.bytes_out as f64)),
    ("cross_rack_bytes", |it| bytes(it.total.cross_rack_bytes_out as f64)),
];

/// For scripts: exact, and without units.
const DETAILS: &[Column] = &[
    CLIENT_ID,
    USER,
    ADDRESS,
    ("software", |it| json!(it.software)),
    ("racks", |it| json!(it.racks)),
    ("connections", |it| json!(it.connections)),
    ("folded_ids", |it| json!(it.folded_ids)),
    ("per_second", |it| json!(it.per_second)),
    ("total", |it| json!(it.total)),
    ("peak_bytes_per_second", |it| json!(it.peak_bytes_per_second)),
    ("peak_requests_per_second", |it| json!(it.peak_requests_per_second)),
    ("peak_at_ms", |it| json!(it.peak_at_ms)),
    ("last_seen_ms", |it| json!(it.last_seen_ms)),
    ("writes", |it| json!(it.writes)),
    ("reads", |it| json!(it.reads)),
    ("has_more_topics", |it| json!(it.has_more_topics)),
    ("errors", |it| json!(it.errors)),
];

#[derive(Debug, Args)]
pub struct Arguments {
    /// Only the clients that write or read this topic, with their traffic on it.
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    common: Listing,
}

pub async fn run(Arguments { topic, common }: Arguments, console: &mut Console<'_>) -> Outcome {
    let Clients { clients, notes, gaps } = list(&mut common.admin(console).await?, topic).await?;
    // A column of any table selects the same clients in all of them.
    let all = report(&[RATES, TOTALS, RACKS, DETAILS].concat(), &Vec::from_iter(&clients));
    let mut clients = Vec::from_iter(common.selection.indexes(&all)?.into_iter().map(|index| &clients[index]));
    let text = |columns, clients: &[&Client], colours| report(columns, clients).show(common.output, colours);
    if common.output == Format::Table {
        console.text(text(RATES, &clients, console.colours))?;
        console.text("\nSince the brokers started:\n")?;
        if !common.selection.sorts() {
            clients.sort_by(|one, other| Client::by_total_noise(one, other));
        }
        console.text(text(TOTALS, &clients, console.colours))?;
        clients.retain(|client| !client.racks.is_empty());
        if !clients.is_empty() {
            console.text("\nConsumers with client.rack:\n")?;
            console.text(text(RACKS, &clients, console.colours))?;
        }
    } else {
        console.text(text(DETAILS, &clients, false))?;
    }
    for note in notes {
        console.complain(format_args!("note: {note}"))?;
    }
    ensure!(gaps.is_empty(), gaps.join("\n"));
    Ok(())
}

fn report(columns: &[Column], clients: &[&Client]) -> Report {
    let mut report = Report::new(&Vec::from_iter(columns.iter().map(|(name, _)| *name)));
    for client in clients {
        report.push(columns.iter().map(|(_, value)| value(client)).collect());
    }
    report
}

/// Cuts the version at its first hyphen, as in `confluent-kafka-python 2.16.1-rdkafka-2.16.0`.
fn without_build(software: &str) -> String {
    let Some((name, version)) = software.split_once(' ') else { return software.to_owned() };
    format!("{name} {}", version.split('-').next().unwrap_or(version))
}

/// The most frequent first.
fn errors(client: &Client) -> Value {
    let mut errors = Vec::from_iter(&client.errors);
    errors.sort_by_key(|(_, count)| Reverse(**count));
    few(errors.into_iter().map(|(name, count)| format!("{name}={count}")), false)
}

fn bytes(count: f64) -> Value {
    json!((count > 0.0).then_some(count.ceil() as u64))
}

fn time(ms: i64) -> Value {
    json!(moment::shown_in_seconds(ms, &TimeZone::UTC))
}

/// The first item, and as many more as fit a narrow column.
fn few(items: impl Iterator<Item = String>, mut has_more: bool) -> Value {
    const WIDTH: usize = 30;
    let mut shown = vec![];
    let mut width = 0;
    for item in items {
        width += item.len() + 1;
        if width > WIDTH && !shown.is_empty() {
            has_more = true;
            break;
        }
        shown.push(item);
    }
    if has_more && !shown.is_empty() {
        shown.push("...".to_owned());
    }
    json!(shown)
}
