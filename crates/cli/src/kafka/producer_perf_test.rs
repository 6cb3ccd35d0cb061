//! kafka-producer-perf-test: sends records at full or limited speed, and reports throughput and latency.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_client::{
    ProduceError, ProducerConfig, ProducerRecord, Security, SettingError, Settings, TransactionConfig, TransactionError,
};
use vltava_host::random;

use super::client_settings::{pairs, warn_of_unused};
use super::line_reader::separator_pattern;
use crate::console::Console;
use crate::error::Failure;
use crate::performance::{ProducerFigures, throttle_ms};
use crate::watchdog::Watchdog;
use crate::writer::{WriteError, Writer};
use crate::{bootstrap, settings_file, text_file};

/// A payload file is held in memory.
const MAX_PAYLOAD_FILE_BYTES: u64 = 2 << 30;

const DEFAULT_TRANSACTION_MS: u64 = 3_000;

const USAGE: &str = "usage: kafka-producer-perf-test
       [-h] [--bootstrap-server BOOTSTRAP-SERVER] --topic TOPIC
       --num-records NUM-RECORDS [--payload-delimiter PAYLOAD-DELIMITER]
       --throughput THROUGHPUT
       [--producer-props PROP-NAME=PROP-VALUE [PROP-NAME=PROP-VALUE ...]]
       [--command-property PROP-NAME=PROP-VALUE [PROP-NAME=PROP-VALUE ...]]
       [--producer.config CONFIG-FILE] [--command-config CONFIG-FILE]
       [--transactional-id TRANSACTIONAL-ID]
       [--transaction-duration-ms TRANSACTION-DURATION]
       [--warmup-records WARMUP-RECORDS] [--reporting-interval INTERVAL-MS]
       (--record-size RECORD-SIZE | --payload-file PAYLOAD-FILE |
       --payload-monotonic)";

/// What the command line says.
#[derive(Debug)]
struct Arguments {
    topic: String,
    records: u64,
    warmup_records: u64,
    /// Negative for as fast as possible.
    throughput: f64,
    interval_ms: u64,
    /// How long each transaction stays open, if transactions are used.
    transaction_ms: Option<u64>,
    payload: Payload,
    settings: Settings,
}

/// What records carry.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Payload {
    /// The same capital letters in each record.
    Random(Bytes),
    /// One of these, at random.
    OneOf(PathBuf, Vec<Bytes>),
    /// The record's number as text.
    Monotonic,
}

/// An acknowledgement: the record's bytes and how long it took, or why there is none.
type Report = (u64, u64, Result<(), ProduceError>);

/// The loop yields after this many records, because the producer's sender task shares its thread.
const RECORDS_PER_YIELD: u64 = 64;

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    run_watched(arguments, &Watchdog::default(), console).await
}

/// Like [`run`], and registers every wait for the cluster with `watchdog`.
pub async fn run_watched(arguments: &[String], watchdog: &Watchdog, console: &mut Console<'_>) -> Result<u8, Failure> {
    if arguments.iter().any(|word| word == "-h" || word == "--help") {
        console.line(USAGE)?;
        return Ok(0);
    }
    let mut arguments = parse(arguments)?;
    let invalid = |error: SettingError| Failure::Message(error.to_string());
    let security = Security::from_settings(&mut arguments.settings).map_err(invalid)?;
    let config = ProducerConfig::from_settings(&mut arguments.settings).map_err(invalid)?;
    let transaction = TransactionConfig::from_settings(&mut arguments.settings).map_err(invalid)?;
    warn_of_unused(&arguments.settings, console)?;
    if let Payload::OneOf(file, payloads) = &arguments.payload {
        console.line(format_args!("Reading payloads from: {}", std::path::absolute(file)?.display()))?;
        console.line(format_args!("Number of messages read: {}", payloads.len()))?;
    }
    bootstrap::fail_if_refused(&config.bootstrap_servers, config.max_block, console).await?;
    let mut producer = watchdog.pending(Writer::start(config, transaction, security)).await.map_err(failed)?;
    let outcome = measure(&arguments, &mut producer, watchdog, console).await;
    watchdog.pending(producer.close()).await;
    outcome.map(|()| 0)
}

fn failed(error: TransactionError) -> Failure {
    Failure::Message(error.to_string())
}

async fn measure(
    arguments: &Arguments,
    producer: &mut Writer,
    watchdog: &Watchdog,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let Arguments { topic, records, warmup_records, throughput, interval_ms, payload, .. } = arguments;
    // Fetch the metadata before the measurement starts.
    watchdog.pending(producer.partition_count(topic)).await.map_err(|error| Failure::Message(error.to_string()))?;
    let started = Instant::now();
    let now_ms = move || u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut figures = ProducerFigures::new("", *records, *interval_ms, 0);
    let mut steady = None;
    let (reports, mut arrived) = mpsc::unbounded_channel::<Report>();
    let mut random = 0_u64;
    let mut sent = 0_u64;
    let mut counted = 0_u64;
    let mut count = |report: Report, console: &mut Console<'_>| -> Result<(), Failure> {
        let (bytes, latency_ms, outcome) = report;
        counted += 1;
        match outcome {
            Err(error) => console.complain(format_args!("ERROR Error when sending message: {error}"))?,
            Ok(()) => {
                let line = figures.record(bytes, latency_ms, now_ms());
                // During warm-up the periodic reports cover all records, and afterwards only the steady state.
                let line = match &mut steady {
                    Some(steady) => ProducerFigures::record(steady, bytes, latency_ms, now_ms()),
                    None => line,
                };
                if let Some(line) = line {
                    console.line(line)?;
                }
            }
        }
        if *warmup_records > 0 && counted == *warmup_records {
            let left = records - warmup_records;
            steady = Some(ProducerFigures::new(" steady state", left, *interval_ms, now_ms()));
        }
        Ok(())
    };
    let mut committed_ms = 0;
    while sent < *records {
        while let Ok(report) = arrived.try_recv() {
            count(report, console)?;
        }
        let value = match payload {
            Payload::Random(bytes) => bytes.clone(),
            Payload::OneOf(_, lines) => {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                lines[(random >> 33) as usize % lines.len()].clone()
            }
            Payload::Monotonic => Bytes::from(sent.to_string()),
        };
        let bytes = value.len() as u64;
        let begun = Instant::now();
        let reports = reports.clone();
        let record = ProducerRecord { topic: topic.clone(), value: Some(value), ..ProducerRecord::default() };
        let pending = watchdog.begin();
        let sending = producer.produce(record, move |outcome| {
            drop(pending);
            let latency_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            // Bounded by the producer's buffer: the loop that fills it also counts.
            let _ = reports.send((bytes, latency_ms, outcome.map(|_| ())));
        });
        match sending.await {
            Ok(()) => {}
            Err(WriteError::Record(error)) => count((bytes, 0, Err(error)), console)?,
            Err(WriteError::Transaction(error)) => return Err(failed(error)),
        }
        if arguments.transaction_ms.is_some_and(|duration_ms| now_ms() - committed_ms >= duration_ms) {
            watchdog.pending(producer.commit()).await.map_err(failed)?;
            committed_ms = now_ms();
        }
        sent += 1;
        if sent.is_multiple_of(RECORDS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        match throttle_ms(sent, *throughput, now_ms()) {
            0 => {}
            wait => tokio::time::sleep(Duration::from_millis(wait)).await,
        }
    }
    let flushed = watchdog.pending(producer.commit());
    tokio::pin!(flushed);
    loop {
        tokio::select! {
            biased;
            Some(report) = arrived.recv() => count(report, console)?,
            outcome = &mut flushed => break outcome.map_err(failed)?,
        }
    }
    while let Ok(report) = arrived.try_recv() {
        count(report, console)?;
    }
    console.line(figures.summary(now_ms()))?;
    if let Some(steady) = steady {
        console.line(steady.summary(now_ms()))?;
    }
    Ok(())
}

fn parse(words: &[String]) -> Result<Arguments, Failure> {
    let refuse = |problem: String| Failure::Message(format!("{USAGE}\nkafka-producer-perf-test: error: {problem}"));
    let mut given: Vec<(&str, String)> = Vec::new();
    let mut properties: Vec<String> = Vec::new();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        let (name, attached) = match word.split_once('=') {
            Some((name, value)) if name.starts_with("--") => (name, Some(value.to_owned())),
            _ => (word.as_str(), None),
        };
        let name = if name == "--broker-list" { "--bootstrap-server" } else { name };
        match name {
            "--producer-props" | "--command-property" => {
                properties.extend(attached);
                while let Some(pair) = words.next_if(|next| !next.starts_with("--")) {
                    properties.push(pair.clone());
                }
            }
            "--payload-monotonic" => given.push((name, String::new())),
            "--print-metrics" => return Err(refuse("--print-metrics is not supported".to_owned())),
            "--bootstrap-server"
            | "--topic"
            | "--num-records"
            | "--record-size"
            | "--payload-file"
            | "--throughput"
            | "--payload-delimiter"
            | "--producer.config"
            | "--command-config"
            | "--transactional-id"
            | "--transaction-duration-ms"
            | "--warmup-records"
            | "--reporting-interval" => {
                let value = match attached {
                    Some(value) => value,
                    None => words
                        .next()
                        .cloned()
                        .ok_or_else(|| refuse(format!("argument {name}: expected one argument")))?,
                };
                given.push((name, value));
            }
            _ => return Err(refuse(format!("unrecognized arguments: '{word}'"))),
        }
    }
    let value = |name: &str| given.iter().rev().find(|(given, _)| *given == name).map(|(_, value)| value.as_str());
    let required = |name: &str| value(name).ok_or_else(|| refuse(format!("argument {name} is required")));
    let number = |name: &str, text: &str| {
        text.parse::<u64>().map_err(|_| refuse(format!("argument {name}: could not convert '{text}' to a number")))
    };
    let mut settings = Settings::default();
    for file in ["--producer.config", "--command-config"] {
        if let Some(file) = value(file) {
            settings_file::read_settings(file)?.into_iter().for_each(|(name, value)| settings.set(&name, value));
        }
    }
    for (name, value) in pairs(properties.iter().map(String::as_str))? {
        settings.set(&name, value);
    }
    if let Some(servers) = value("--bootstrap-server") {
        settings.set("bootstrap.servers", servers);
    }
    settings.set_default("client.id", "perf-producer-client");
    if settings.get("bootstrap.servers").is_none() {
        return Err(refuse("At least one of --bootstrap-server, --command-property, --producer-props or --command-config must be specified.".to_owned()));
    }
    let transaction_ms =
        value("--transaction-duration-ms").map(|text| number("--transaction-duration-ms", text)).transpose()?;
    match (value("--transactional-id"), transaction_ms) {
        (_, Some(0)) => return Err(refuse("--transaction-duration-ms should be greater than zero.".to_owned())),
        (Some(id), _) => settings.set("transactional.id", id),
        (None, Some(_)) => {
            settings.set_default("transactional.id", format!("performance-producer-{:x}", random::u64()))
        }
        (None, None) => {}
    }
    let records = number("--num-records", required("--num-records")?)?;
    let throughput = required("--throughput")?;
    let throughput = throughput
        .parse()
        .map_err(|_| refuse(format!("argument --throughput: could not convert '{throughput}' to a number")))?;
    let warmup_records = value("--warmup-records").map_or(Ok(0), |text| number("--warmup-records", text))?;
    if warmup_records >= records.max(1) {
        return Err(refuse("The value for --warmup-records must be strictly fewer than the number of records in the test, --num-records.".to_owned()));
    }
    let payload = match (value("--record-size"), value("--payload-file"), value("--payload-monotonic")) {
        (Some(size), None, None) => {
            let size = number("--record-size", size)?;
            if size == 0 || size > 1024 * 1024 * 1024 {
                return Err(refuse("--record-size should be greater than zero.".to_owned()));
            }
            Payload::Random(letters(size as usize))
        }
        (None, Some(file), None) => {
            let text = text_file::read(file, MAX_PAYLOAD_FILE_BYTES)?;
            let lines = split_payloads(&text.into(), value("--payload-delimiter").unwrap_or("\n")).map_err(refuse)?;
            if lines.is_empty() {
                return Err(refuse(format!("File does not exist or empty file provided: {file}")));
            }
            Payload::OneOf(file.into(), lines)
        }
        (None, None, Some(_)) => Payload::Monotonic,
        _ => {
            return Err(refuse(
                "one of the arguments --record-size --payload-file --payload-monotonic is required".to_owned(),
            ));
        }
    };
    Ok(Arguments {
        topic: required("--topic")?.to_owned(),
        records,
        warmup_records,
        throughput,
        interval_ms: value("--reporting-interval").map_or(Ok(5_000), |text| number("--reporting-interval", text))?,
        transaction_ms: settings.get("transactional.id").map(|_| transaction_ms.unwrap_or(DEFAULT_TRANSACTION_MS)),
        payload,
        settings,
    })
}

/// Splits as Java's `Scanner` does: empty payloads count, except before the first delimiter and after the last.
fn split_payloads(text: &Bytes, delimiter: &str) -> Result<Vec<Bytes>, String> {
    let mut payloads: Vec<Bytes> = separator_pattern(delimiter)?.split(text).map(|part| text.slice_ref(part)).collect();
    payloads.pop_if(|last| last.is_empty());
    if payloads.first().is_some_and(Bytes::is_empty) {
        payloads.remove(0);
    }
    Ok(payloads)
}

/// Capital letters, which compress about as badly as those of Kafka's tool.
fn letters(size: usize) -> Bytes {
    let mut state = 0_u64;
    let letter = std::iter::from_fn(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        Some(b'A' + ((state >> 33) % 26) as u8)
    });
    letter.take(size).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&words).map_err(|failure| failure.to_string().lines().last().unwrap_or_default().to_owned())
    }

    #[test]
    fn properties_follow_their_option_until_the_next() {
        let arguments = parsed(
            "--topic t --num-records 10 --producer-props bootstrap.servers=a:1 acks=1 --throughput -1 --record-size 5",
        )
        .expect("valid");
        assert_eq!(arguments.settings.get("acks"), Some("1"));
        assert_eq!((arguments.records, arguments.throughput), (10, -1.0));
        assert_eq!(arguments.payload, Payload::Random(letters(5)));
    }

    #[test]
    fn missing_and_unknown_arguments_are_reported() {
        let problem = |line: &str| parsed(line).expect_err("refused");
        let base = "--topic t --num-records 10 --throughput -1 --bootstrap-server a:1";
        assert!(
            problem(base)
                .ends_with("one of the arguments --record-size --payload-file --payload-monotonic is required")
        );
        assert!(
            problem("--topic t --throughput 1 --bootstrap-server a:1").ends_with("argument --num-records is required")
        );
        assert!(problem(&format!("{base} --record-size 5 --what")).ends_with("unrecognized arguments: '--what'"));
        assert!(problem(&format!("{base} --record-size 5 --transaction-duration-ms 0")).contains("greater than zero"));
    }

    #[test]
    fn payloads_are_split_as_kafka_splits_them() {
        let split = |text: &'static str, delimiter| split_payloads(&text.into(), delimiter).unwrap();
        assert_eq!(split("a\n\nb\n", r"\n"), ["a", "", "b"]);
        assert_eq!(split("\na\r\nb\n\n", "\n"), ["a\r", "b", ""]);
        assert_eq!(split("a\r\nb\r\n", r"\r\n"), ["a", "b"]);
        assert_eq!(split("a|b", r"\|"), ["a", "b"]);
        assert!(split("\n", "\n").is_empty());
    }
}
