//! kafka-share-consumer-perf-test: reads and accepts records at full speed, and reports the throughput.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_client::{Acknowledgement, Security, ShareConsumer, ShareConsumerConfig};
use vltava_host::{clock, task};

use super::client_settings::{read, warn_of_unused};
use super::consumer_perf_test::Limits;
use super::options::{OptionSpec, Options, flag, maybe_value, value};
use crate::bootstrap;
use crate::console::Console;
use crate::error::Failure;
use crate::performance::date_time;

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("topic", "topic", "REQUIRED: The topic to consume from."),
    value("group", "gid", "The share group. (default: perf-share-consumer)"),
    value("num-records", "count", "REQUIRED: How many records to consume."),
    value("messages", "count", "(DEPRECATED) As --num-records."),
    value("threads", "count", "The number of share consumers. (default: 1)"),
    value("fetch-size", "size", "fetch.max.bytes. (default: 1048576)"),
    value("socket-buffer-size", "size", "Accepted; the operating system sizes socket buffers."),
    value("command-property", "prop1=val1", "name=value, a setting of the consumers."),
    value("command-config", "config file", "A properties file with settings of the consumers."),
    value("consumer.config", "config file", "(DEPRECATED) As --command-config."),
    maybe_value("timeout", "milliseconds", "The longest time between two records. (default: 10000)"),
    value("reporting-interval", "interval_ms", "Milliseconds between reports. (default: 5000)"),
    value("date-format", "date format", "Only yyyy-MM-dd HH:mm:ss:SSS, the default."),
    flag("show-detailed-stats", "A line for each consumer and reporting interval."),
    flag("show-consumer-stats", "A line for each consumer at the end."),
    flag("hide-header", "Leave out the line with the names of the columns."),
    flag("print-metrics", "Print each consumer's totals and rates of bytes and records."),
];

const HEADER: &str =
    "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";

const METRIC_GROUP: &str = "consumer-share-fetch-manager-metrics";

/// The highest `group.share.max.size`.
const MAX_CONSUMERS: usize = 1000;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// What was consumed up to a time.
#[derive(Clone, Copy)]
struct Sample {
    time_ms: i64,
    records: u64,
    bytes: u64,
}

/// What the consumers share.
struct Run {
    limits: Limits,
    start: Sample,
    records: AtomicU64,
    progress: mpsc::Sender<String>,
}

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool measures the throughput of share consumers.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    options.require(&["topic", "bootstrap-server"])?;
    for (old, new) in [("messages", "num-records"), ("consumer.config", "command-config")] {
        options.conflict(old, &[new])?;
        if options.has(old) {
            console.line(format_args!("Warning: --{old} is deprecated. Use --{new} instead."))?;
        }
    }
    let limits = Limits::parse(&options)?;
    let (client_ids, consumers): (Vec<_>, Vec<_>) = consumers(&options, console)?.into_iter().unzip();
    let wait = if options.has("timeout") { limits.timeout } else { bootstrap::DEFAULT_TIMEOUT };
    bootstrap::fail_if_refused(options.value("bootstrap-server")?.unwrap_or_default(), wait, console).await?;
    if !options.has("hide-header") {
        console.line(HEADER)?;
    }

    let (progress, mut lines) = mpsc::channel(consumers.len());
    let start = Sample { time_ms: clock::now().0, records: 0, bytes: 0 };
    let run = Arc::new(Run { limits, start, records: AtomicU64::new(0), progress });
    let tasks =
        join_all((1..).zip(consumers).map(move |(number, it)| task::spawn(Arc::clone(&run).consume(number, it))));
    while let Some(line) = lines.recv().await {
        if options.has("show-detailed-stats") {
            console.line(line)?;
        }
    }
    let mut total = start;
    let mut metrics = Vec::new();
    for ((number, client_id), outcome) in (1..).zip(client_ids).zip(tasks.await) {
        let (sample, warning) = outcome.map_err(failed)??;
        warning.map(|warning| console.complain(warning)).transpose()?;
        metrics.extend(options.has("print-metrics").then(|| sample.metrics_since(start, &client_id)));
        if options.has("show-consumer-stats") {
            let row = sample.row_since(start);
            console.line(format_args!(
                "Share consumer {number} having client id {client_id} consumption metrics- {row}"
            ))?;
        }
        total = total.plus(sample);
    }
    if total.records < limits.wanted {
        console.line(limits.timeout_warning())?;
    }
    console.line(total.row_since(start))?;
    metrics.iter().try_for_each(|table| console.line(table))?;
    Ok(0)
}

impl Run {
    /// Returns the last sample, and a warning if acknowledgements failed.
    async fn consume(
        self: Arc<Self>,
        number: usize,
        mut consumer: ShareConsumer,
    ) -> Result<(Sample, Option<String>), Failure> {
        let mut sample = self.start;
        let mut reported = self.start;
        let mut last_record = Instant::now();
        while self.records.load(Relaxed) < self.limits.wanted && last_record.elapsed() <= self.limits.timeout {
            let records = consumer.poll(POLL_TIMEOUT).await.map_err(failed)?;
            sample.time_ms = clock::now().0;
            if records.is_empty() {
                continue;
            }
            last_record = Instant::now();
            self.records.fetch_add(records.len() as u64, Relaxed);
            for record in &records {
                sample.records += 1;
                sample.bytes += record.key.iter().chain(&record.value).map(|bytes| bytes.len() as u64).sum::<u64>();
                consumer.acknowledge(record, Acknowledgement::Accept);
            }
            if Duration::from_millis(sample.time_ms.abs_diff(reported.time_ms)) >= self.limits.interval {
                let row = sample.row_since(std::mem::replace(&mut reported, sample));
                self.progress.send(format!("{row} for share consumer {number}")).await.map_err(failed)?;
            }
        }
        Ok((sample, consumer.close().await.err().map(|error| format!("WARN {error}"))))
    }
}

impl Sample {
    fn plus(self, other: Self) -> Self {
        let time_ms = self.time_ms.max(other.time_ms);
        Self { time_ms, records: self.records + other.records, bytes: self.bytes + other.bytes }
    }

    /// A table with the names and the layout of the Java tool's.
    fn metrics_since(self, start: Self, client_id: &str) -> String {
        let seconds = (self.time_ms - start.time_ms).max(1) as f64 / 1000.0;
        let name = |unit: &str, kind: &str| format!("{METRIC_GROUP}:{unit}-consumed-{kind}:{{client-id={client_id}}}");
        let width = name("records", "total").chars().count();
        let mut table = format!("\n{:width$}   Value", "Metric Name");
        for (unit, total) in [("bytes", self.bytes as f64), ("records", self.records as f64)] {
            for (kind, value) in [("rate", total / seconds), ("total", total)] {
                table += &format!("\n{:width$} : {value:.3}", name(unit, kind));
            }
        }
        table
    }

    fn row_since(self, before: Self) -> String {
        let start = date_time(before.time_ms);
        let end = date_time(self.time_ms);
        let elapsed_ms = self.time_ms - before.time_ms;
        let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let seconds = elapsed_ms.max(1) as f64 / 1000.0;
        let size = megabytes(self.bytes);
        let size_rate = megabytes(self.bytes - before.bytes) / seconds;
        let records = self.records;
        let record_rate = (self.records - before.records) as f64 / seconds;
        format!("{start}, {end}, {size:.4}, {size_rate:.4}, {record_rate:.4}, {records}, {elapsed_ms}")
    }
}

/// Each with its client id.
fn consumers(options: &Options, console: &mut Console<'_>) -> Result<Vec<(String, ShareConsumer)>, Failure> {
    let count = options.number("threads")?.unwrap_or(1);
    if !(1..=MAX_CONSUMERS).contains(&count) {
        return Err(options.usage(&format!("--threads must be from 1 to {MAX_CONSUMERS}.")));
    }
    let mut settings = read(options, &["consumer.config", "command-config"], &["command-property"])?;
    settings.set("bootstrap.servers", options.value("bootstrap-server")?.unwrap_or_default());
    settings.set("group.id", options.value("group")?.unwrap_or("perf-share-consumer"));
    settings.set("fetch.max.bytes", options.value("fetch-size")?.unwrap_or("1048576"));
    settings.set_default("client.id", "perf-share-consumer-client");
    let security = Security::from_settings(&mut settings).map_err(failed)?;
    let config = ShareConsumerConfig::from_settings(&mut settings).map_err(failed)?;
    warn_of_unused(&settings, console)?;
    let topic = options.value("topic")?;
    let consumers = (1..=count).map(|number| {
        let mut config = config.clone();
        if count > 1 {
            config.connection.client_id += &format!("-{number}");
        }
        let client_id = config.connection.client_id.clone();
        let mut consumer = ShareConsumer::with_security(config, security.clone());
        consumer.subscribe(topic);
        (client_id, consumer)
    });
    Ok(consumers.collect())
}

fn failed(error: impl ToString) -> Failure {
    Failure::Message(error.to_string())
}
