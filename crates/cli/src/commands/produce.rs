//! `vltava produce`: writes values from the command line, or lines of standard input.

mod replay;
mod schemas;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use vltava_admin::topics;
use vltava_client::{ApiError, ProducerConfig, ProducerRecord, RecordMetadata, Security, TransactionConfig};
use vltava_protocol::batch::RecordHeader;
use vltava_types::ErrorCode;

use super::report::Report;
use super::stall::{CLOSE_LIMIT, Transfer};
use super::{Common, Outcome, expiry};
use crate::console::Console;
use crate::failures::together;
use crate::input::{self, InputFile};
use crate::text_file::UTF8_BOM;
use crate::watchdog::Watchdog;
use crate::writer::Writer;
use target::Target;

#[derive(Debug, Args)]
pub struct Produce {
    /// The topic to write to. It is created if the cluster allows automatic creation.
    topic: String,
    /// The values to write; each line of standard input if none is given.
    values: Vec<String>,
    /// Read whole records from standard input, with their keys, headers, timestamps and partitions.
    #[arg(short, long, value_enum, value_name = "FORMAT", conflicts_with_all = ["values", "key", "key_separator"])]
    input: Option<Input>,
    /// Choose partitions by key, instead of keeping those of --input.
    #[arg(long, requires = "input", conflicts_with = "partition")]
    repartition: bool,
    /// Also write the records of --input that the topic's retention will delete at once.
    #[arg(long, requires = "input")]
    allow_destructive: bool,
    /// The key of every record.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// The separator between key and value in each value or line.
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<String>,
    /// A header of every record. May be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// The partition; chosen by the key if not given.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Write all records in one transaction, which commits at the end of the input.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Set one setting of the producer by Kafka's name, such as acks=1. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    schemas: schemas::SchemaOptions,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Input {
    /// The lines of `vltava consume --output json`, or of the console's export.
    Json,
}

/// The records that were written to one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

pub async fn run(mut arguments: Produce, console: &mut Console<'_>) -> Outcome {
    arguments.values.splice(..0, arguments.schemas.take_misplaced_value()?);
    let headers = arguments.headers.iter().map(|pair| header(pair)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut settings = arguments.common.client_settings(&arguments.settings)?;
    if let Some(id) = &arguments.transactional_id {
        settings.set("transactional.id", id);
    }
    let Produce { common, topic, partition, .. } = &arguments;
    let topics = std::slice::from_ref(topic);
    let transfer = Transfer { common, settings: &arguments.settings, topics, partition: *partition, is_write: true };
    for (name, value) in transfer.producer_timeouts(&settings) {
        settings.set(name, value);
    }
    let security = Security::from_settings(&mut settings)?;
    let mut config = ProducerConfig::from_settings(&mut settings)?;
    let transaction = TransactionConfig::from_settings(&mut settings)?;
    // It may come from a profile that consumers use too.
    settings.take("client.rack");
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the producer");
    }
    let mut waited = transfer.check_cluster(console).await?;
    let encoder = arguments.schemas.encoder(topic, common, &arguments.settings).await?;
    let watchdog = Watchdog::default();
    let mut target = match arguments.input {
        Some(Input::Json) => Some(Target::look_up(&arguments, &watchdog, &mut config).await?),
        None => None,
    };
    let is_transactional = transaction.is_some();
    let starting = Writer::start(config, transaction, security);
    let mut producer = match transfer.watch(&watchdog, waited, watchdog.pending(starting)).await {
        Ok(producer) => producer?,
        Err(stalled) => return Err(transfer.timed_out(stalled).await),
    };
    if is_transactional {
        waited = Duration::ZERO;
    }
    let (outcomes, mut results) = mpsc::unbounded_channel();
    let mut written: BTreeMap<i32, Written> = BTreeMap::new();
    let mut values = arguments.values.iter();
    let unit = if arguments.values.is_empty() { "line" } else { "value" };
    let has_new_timestamps = Arc::new(AtomicBool::new(false));
    let send_all = async {
        if let Some(target) = &mut target
            && let Some(file) = InputFile::open().context("cannot read standard input")?
        {
            let parse = |line: &[u8]| {
                let record = replayed(&arguments, &headers, line, encoder.schemas())?;
                record.map(|record| encoder.encode(record)).transpose()
            };
            let checked = check_file(&file, parse, target, &producer).await;
            checked.map_err(|error| anyhow::anyhow!("{error:#}\nnothing was written"))?;
        }
        let mut lines = arguments.values.is_empty().then(|| input::lines(None));
        for number in 1_u64.. {
            let value = match &mut lines {
                None => values.next().map(|value| value.clone().into_bytes()),
                Some(lines) => lines.recv().await.transpose().context("cannot read standard input")?,
            };
            let Some(mut value) = value else { break };
            if number == 1 && lines.is_some() && value.starts_with(UTF8_BOM) {
                value.drain(..UTF8_BOM.len());
            }
            if lines.is_some() && (encoder.skips(&value) || is_blank_pair(&arguments, &value)) {
                continue;
            }
            let place = move || format!("{unit} {number}");
            if number == 1 && lines.is_some() && arguments.input.is_none() && replay::is_exported(&value) {
                console
                    .complain("warning: each line becomes a value; to write exported records back, add --input json")?;
            }
            let record = match arguments.input {
                None => record(&arguments, &headers, value).map(Some),
                Some(Input::Json) => replayed(&arguments, &headers, &value, encoder.schemas()),
            };
            let Some(record) = record.with_context(place)? else { continue };
            let record = encoder.encode(record).with_context(place)?;
            if let Some(target) = &mut target {
                let resume = if number > 1 && !is_transactional { "\nthe earlier lines are written" } else { "" };
                let admitted = target.admit(&record, &producer).await;
                admitted.map_err(|error| anyhow::anyhow!("{}: {error:#}{resume}", place()))?;
            }
            let outcomes = outcomes.clone();
            let pending = watchdog.begin();
            let timestamp = record.timestamp;
            let has_new_timestamps = Arc::clone(&has_new_timestamps);
            let taken = producer.produce(record, move |outcome| {
                drop(pending);
                if outcome.as_ref().is_ok_and(|stored| timestamp.is_some_and(|sent| sent != stored.timestamp)) {
                    has_new_timestamps.store(true, Ordering::Relaxed);
                }
                // Bounded by the producer's buffer.
                let _ = outcomes.send(outcome.with_context(place));
            });
            taken
                .await
                .map_err(|error| anyhow::anyhow!("{}: cannot write to {}: {error}", place(), arguments.topic))?;
            while let Ok(outcome) = results.try_recv() {
                count(&mut written, outcome)?;
            }
        }
        anyhow::Ok(watchdog.pending(producer.commit()).await?)
    };
    let sent = match transfer.watch(&watchdog, waited, send_all).await {
        Ok(sent) => sent,
        Err(stalled) => {
            if is_transactional {
                let _ = timeout(CLOSE_LIMIT, producer.close()).await;
            }
            return Err(transfer.timed_out(stalled).await);
        }
    };
    // The lines before a bad one are delivered, so that the user can resume from the line that the error names.
    let closed = transfer.watch(&watchdog, Duration::ZERO, watchdog.pending(producer.close())).await;
    let explanation = explain(producer.take_refusal(), &arguments).await.unwrap_or_default();
    if let (true, Err(error)) = (is_transactional, &sent) {
        bail!("the transaction failed: {error:#}{explanation}");
    }
    if let Err(stalled) = closed {
        return together([Err(transfer.timed_out(stalled).await), sent]);
    }
    let acknowledged =
        std::iter::from_fn(|| results.try_recv().ok()).try_for_each(|outcome| count(&mut written, outcome));
    if let (Err(_), Err(error)) = (&sent, &acknowledged) {
        console.complain(format_args!("vltava: {error:#}"))?;
    }
    sent.and(acknowledged).map_err(|error| anyhow::anyhow!("{error:#}{explanation}"))?;
    if let Some(note) = target.as_ref().and_then(Target::note) {
        console.complain(format_args!("note: {note}"))?;
    }
    if has_new_timestamps.load(Ordering::Relaxed) {
        console
            .complain("warning: the broker replaced the timestamps, because message.timestamp.type is LogAppendTime")?;
    }
    let mut report = Report::new(&["topic", "partition", "records", "first_offset", "last_offset"]);
    for (partition, written) in written {
        let Written { records, first_offset, last_offset } = written;
        report.push(vec![
            json!(arguments.topic),
            json!(partition),
            json!(records),
            json!(first_offset),
            json!(last_offset),
        ]);
    }
    arguments.common.show(&report, console)
}

/// Fails if a line of the file is wrong, or if the topic would reject its record.
async fn check_file(
    file: &InputFile,
    parse: impl Fn(&[u8]) -> anyhow::Result<Option<ProducerRecord>>,
    target: &mut Target<'_>,
    producer: &Writer,
) -> Outcome {
    // A wrong file creates no topic, and a right one gets all its partitions at once.
    if target.may_grow() {
        let mut highest = None;
        for (line, number) in file.lines().zip(1_u64..) {
            let record = parse(&line?).with_context(|| format!("line {number}"))?;
            let Some(record) = record else { continue };
            target.check_expiry(&record).with_context(|| format!("line {number}"))?;
            highest = highest.max(record.partition);
        }
        file.rewind()?;
        if let Some(partition) = highest {
            target.provide_partition(partition, producer).await?;
        }
    }
    let mut sizes: BTreeMap<Option<i32>, u64> = BTreeMap::new();
    for (line, number) in file.lines().zip(1_u64..) {
        let place = || format!("line {number}");
        if let Some(record) = parse(&line?).with_context(place)? {
            target.admit(&record, producer).await.with_context(place)?;
            *sizes.entry(record.partition).or_default() += expiry::bytes_of(record.key.as_ref(), record.value.as_ref());
        }
    }
    for (partition, bytes) in sizes {
        target.check_size(partition, bytes)?;
    }
    Ok(file.rewind()?)
}

/// With `--key-separator`, a blank line holds no record, unless the separator itself is blank and in it.
fn is_blank_pair(arguments: &Produce, line: &[u8]) -> bool {
    let Some(separator) = &arguments.key_separator else { return false };
    line.trim_ascii().is_empty() && !String::from_utf8_lossy(line).contains(separator.as_str())
}

/// A further line with the broker's message, because a record's error has only the code.
async fn explain(refusal: Option<ApiError>, arguments: &Produce) -> Option<String> {
    let ApiError { code, message } = refusal?;
    let message = message.filter(|message| !message.is_empty())?.replace(char::is_control, " ");
    let is_validated = code == ErrorCode::InvalidRecord && validates_schemas(arguments).await == Some(true);
    let advice = if is_validated { " The topic needs --schema or --key-schema with its subject." } else { "" };
    Some(format!("\nthe broker's reason: {message}{advice}"))
}

async fn validates_schemas(arguments: &Produce) -> Option<bool> {
    let configs = topic_configs(arguments).await?;
    Some(configs.iter().any(|(name, value)| name.ends_with(".schema.validation") && value.eq_ignore_ascii_case("true")))
}

async fn topic_configs(Produce { common, settings, topic, .. }: &Produce) -> Option<BTreeMap<String, String>> {
    topics::configs(&mut common.target(settings).ok()?.client(), topic).await
}

fn count(written: &mut BTreeMap<i32, Written>, outcome: anyhow::Result<RecordMetadata>) -> Outcome {
    let metadata = outcome.context("a record was not acknowledged")?;
    let of_partition = written.entry(metadata.partition).or_default();
    of_partition.records += 1;
    let offset = metadata.offset.map(|offset| offset.0);
    of_partition.first_offset = of_partition.first_offset.into_iter().chain(offset).min();
    of_partition.last_offset = of_partition.last_offset.max(offset);
    Ok(())
}

fn header(pair: &str) -> anyhow::Result<RecordHeader> {
    let (name, value) = pair.split_once('=').with_context(|| format!("header {pair:?} is not written NAME=VALUE"))?;
    Ok(RecordHeader { key: name.to_owned().into(), value: Some(value.to_owned().into()) })
}

/// `None` for a blank line.
fn replayed(
    arguments: &Produce,
    headers: &[RecordHeader],
    line: &[u8],
    schemas: replay::Schemas,
) -> anyhow::Result<Option<ProducerRecord>> {
    let Some(mut record) = replay::parse(line, schemas)? else { return Ok(None) };
    record.headers.extend_from_slice(headers);
    let partition = arguments.partition.or(record.partition).filter(|_| !arguments.repartition);
    Ok(Some(ProducerRecord { topic: arguments.topic.clone(), partition, ..record }))
}

fn record(arguments: &Produce, headers: &[RecordHeader], value: Vec<u8>) -> anyhow::Result<ProducerRecord> {
    let (key, value) = match &arguments.key_separator {
        None => (arguments.key.clone().map(String::into_bytes), value),
        Some(separator) => {
            let at = value.windows(separator.len().max(1)).position(|window| window == separator.as_bytes());
            let at = at.with_context(|| format!("no {separator:?} in {:?}", String::from_utf8_lossy(&value)))?;
            (Some(value[..at].to_vec()), value[at + separator.len()..].to_vec())
        }
    };
    Ok(ProducerRecord {
        topic: arguments.topic.clone(),
        partition: arguments.partition,
        key: key.map(Into::into),
        value: Some(value.into()),
        headers: headers.to_vec(),
        ..ProducerRecord::default()
    })
}
