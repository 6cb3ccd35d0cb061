//! `vltava clients`: shows who uses the cluster or a topic, the noisiest first.

use std::collections::BTreeSet;

use anyhow::ensure;
use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use vltava_admin::clients::{Client, Clients, list};

use super::report::{Format, Report};
use super::{Common, Outcome};
use crate::console::Console;

type Column = (&'static str, fn(&Client) -> Value);

const IDENTITY: &[Column] = &[
    ("client_id", |it| json!(it.client_id)),
    ("user", |it| json!(it.user)),
    ("address", |it| json!(it.address)),
    ("software", |it| json!(it.software)),
    ("connections", |it| json!(it.connections)),
];

const RATES: &[Column] = &[
    ("requests/s", |it| rounded(it.per_second.requests)),
    ("records/s", |it| rounded(it.per_second.records_in)),
    ("in/s", |it| bytes(it.per_second.bytes_in)),
    ("out/s", |it| bytes(it.per_second.bytes_out)),
    ("connects/s", |it| rounded(it.per_second.new_connections)),
];

const TOTALS: &[Column] = &[
    ("connects", |it| json!(it.total.new_connections)),
    ("producer_ids", |it| json!(it.total.new_producer_ids)),
    ("throttled", |it| {
        json!((it.total.throttled_ms > 0).then(|| format!("{} s", it.total.throttled_ms.div_ceil(1000))))
    }),
    ("total_in", |it| bytes(it.total.bytes_in as f64)),
    ("total_out", |it| bytes(it.total.bytes_out as f64)),
    ("peak/s", |it| bytes(it.peak_bytes_per_second)),
    ("peak_at", |it| time(it.peak_at_ms)),
    ("last_seen", |it| time(it.last_seen_ms)),
    ("writes", |it| topics(&it.writes, it.has_more_topics)),
    ("reads", |it| topics(&it.reads, it.has_more_topics)),
    ("errors", |it| Value::from_iter(it.errors.iter().map(|(name, count)| format!("{name}={count}")))),
];

/// For scripts: exact, and without units.
const DETAILS: &[Column] = &[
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
    common: Common,
}

pub async fn run(Arguments { topic, common }: Arguments, console: &mut Console<'_>) -> Outcome {
    let Clients { clients, notes, gaps } = list(&mut common.admin(console).await?, topic).await?;
    let columns = match common.output {
        Format::Table => [IDENTITY, RATES, TOTALS].concat(),
        Format::Json | Format::Yaml => [IDENTITY, DETAILS].concat(),
    };
    let mut report = Report::new(&Vec::from_iter(columns.iter().map(|(name, _)| *name)));
    for client in &clients {
        report.push(columns.iter().map(|(_, value)| value(client)).collect());
    }
    common.show(&report, console)?;
    for note in notes {
        console.complain(format_args!("note: {note}"))?;
    }
    ensure!(gaps.is_empty(), gaps.join("\n"));
    Ok(())
}

fn rounded(rate: f64) -> Value {
    json!((rate * 10.0).round() / 10.0)
}

fn bytes(count: f64) -> Value {
    json!((count > 0.0).then(|| HumanBytes(count.ceil() as u64).to_string()))
}

fn time(ms: i64) -> Value {
    json!(jiff::Timestamp::from_second(ms / 1000).ok().map(|time| time.to_string()))
}

fn topics(names: &BTreeSet<String>, has_more: bool) -> Value {
    const MAX_SHOWN: usize = 3;
    let more = (names.len() > MAX_SHOWN || (has_more && !names.is_empty())).then_some("...");
    Value::from_iter(names.iter().map(String::as_str).take(MAX_SHOWN).chain(more))
}
