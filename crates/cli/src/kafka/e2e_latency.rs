//! kafka-e2e-latency: the time from sending a record to receiving it, one record at a time.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_admin::{lookup, topics};
use vltava_client::admin::LATEST;
use vltava_client::{
    Admin, Consumer, ConsumerRecord, Offset, Producer, ProducerConfig, ProducerRecord, RecordHeader, Security, Start,
    TopicPartition,
};
use vltava_types::ErrorCode;

use super::client_settings::read;
use super::connection::reach;
use super::options::{OptionSpec, Options, value};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "bootstrap-server", "REQUIRED: The brokers, as HOST1:PORT1,HOST2:PORT2."),
    value("topic", "topic-name", "REQUIRED: The topic, to which nobody else may write. It is created if needed."),
    value("num-records", "count", "REQUIRED: The number of records to send."),
    value("producer-acks", "producer-acks", "REQUIRED: 1 or all."),
    value("record-size", "bytes", "REQUIRED: The size of each value."),
    value("command-config", "config-file", "A properties file with settings of the clients."),
    value("record-key-size", "bytes", "The size of each key. By default, keys are empty."),
    value("record-header-key-size", "bytes", "The size of each header's name."),
    value("record-header-size", "bytes", "The size of each header's value, or -1 for null."),
    value("num-headers", "count", "The number of headers in each record."),
];

/// These options come first, in the order of the older positional arguments. The next one may follow them.
const REQUIRED: [&str; 5] = ["bootstrap-server", "topic", "num-records", "producer-acks", "record-size"];

const POLL_TIMEOUT: Duration = Duration::from_secs(60);
const RECORDS_PER_PROGRESS_LINE: i32 = 1000;

#[derive(Default)]
struct Latencies {
    total: Duration,
    count: u64,
    /// Counts by whole milliseconds.
    histogram: BTreeMap<u128, u64>,
}

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool measures the time from a producer to a consumer.";
    let Some(options) = Options::read(OPTIONS, &with_names(arguments, console)?, purpose, console)? else {
        return Ok(0);
    };
    options.require(&REQUIRED)?;
    let acks = options.value("producer-acks")?.unwrap_or_default();
    if !["1", "all"].contains(&acks) {
        return Err(options.usage("Invalid value for --producer-acks. Please use '1' or 'all'."));
    }
    let count = at_least(&options, "num-records", 1)?;
    let record = record(&options)?;
    let bootstrap = options.value("bootstrap-server")?.unwrap_or_default();
    let settings = |own: &[(&str, &str)]| {
        let mut settings = read(&options, &["command-config"], &[])?;
        settings.set("bootstrap.servers", bootstrap);
        own.iter().for_each(|(name, value)| settings.set(name, *value));
        Ok::<_, Failure>(settings)
    };
    let mut of_producer = settings(&[("linger.ms", "0"), ("acks", acks)])?;
    let mut of_consumer = settings(&[("fetch.max.wait.ms", "0"), ("enable.auto.commit", "false")])?;
    of_consumer.set_default("auto.offset.reset", "latest");
    of_consumer.set_default("isolation.level", "read_uncommitted");
    let security = Security::from_settings(&mut of_producer).map_err(failed)?;
    let config = ProducerConfig::from_settings(&mut of_producer).map_err(failed)?;
    let mut consumer = Consumer::from_settings(&mut of_consumer).map_err(failed)?;

    let mut admin = reach(&Target::new(bootstrap, options.value("command-config")?)?, console).await?;
    create_if_missing(&mut admin, &record.topic, console).await?;
    let producer = Producer::with_security(config, security).discard_on_drop();
    let partitions = 0..producer.partition_count(&record.topic).await.map_err(failed)?;
    let wanted = partitions.map(|index| ((record.topic.clone(), index), LATEST)).collect();
    let ends = lookup::all(admin.list_offsets(&wanted).await.map_err(failed)?).map_err(failed)?;
    consumer.assign(
        ends.iter().map(|((topic, index), end)| (TopicPartition::new(topic, *index), Start::Offset(Offset(*end)))),
    );

    let mut latencies = Latencies::default();
    for number in 0..count {
        let started = Instant::now();
        producer.send(record.clone()).await.map_err(failed)?.await.map_err(failed)?;
        let received = consumer.poll(POLL_TIMEOUT).await.map_err(failed)?;
        let elapsed = started.elapsed();
        check(&record, &received)?;
        if number % RECORDS_PER_PROGRESS_LINE == 0 {
            console.line(format_args!("{number}\t{:?}", elapsed.as_nanos() as f64 / 1e6))?;
        }
        latencies.add(elapsed);
    }
    console.line(latencies.summary())?;
    Ok(0)
}

/// Turns the positional arguments of releases before Kafka 4.2 into options.
fn with_names(arguments: &[String], console: &mut Console<'_>) -> Result<Vec<String>, Failure> {
    if arguments.first().is_none_or(|first| first.starts_with('-')) {
        return Ok(arguments.to_vec());
    }
    if !(REQUIRED.len()..=REQUIRED.len() + 1).contains(&arguments.len()) {
        let given = arguments.len();
        let usage = REQUIRED.join(" ");
        return Err(failed(format!(
            "Expected 5 or 6 positional arguments, but got {given}. Usage: {usage} [command-config]"
        )));
    }
    console.line(
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named \
         arguments instead: --bootstrap-server, --topic, --num-records, --producer-acks, --record-size, --command-config",
    )?;
    let given = OPTIONS.iter().zip(arguments).filter(|(_, word)| !word.trim().is_empty());
    Ok(given.map(|(option, word)| format!("--{}={word}", option.name)).collect())
}

/// 0 if the option is not given.
fn at_least(options: &Options, name: &str, least: i32) -> Result<i32, Failure> {
    match options.number(name)?.unwrap_or(0) {
        number if number < least => Err(options.usage(&format!("Value for --{name} must be at least {least}."))),
        number => Ok(number),
    }
}

fn record(options: &Options) -> Result<ProducerRecord, Failure> {
    let filler = |name: &str, least: i32| {
        Ok::<_, Failure>(
            usize::try_from(at_least(options, name, least)?).ok().map(|size| Bytes::from(vec![b'S'; size])),
        )
    };
    let header = RecordHeader {
        key: filler("record-header-key-size", 0)?.unwrap_or_default(),
        value: filler("record-header-size", -1)?,
    };
    Ok(ProducerRecord {
        topic: options.value("topic")?.unwrap_or_default().to_owned(),
        key: filler("record-key-size", 0)?,
        value: filler("record-size", 0)?,
        headers: (0..at_least(options, "num-headers", 0)?).map(|_| header.clone()).collect(),
        ..ProducerRecord::default()
    })
}

async fn create_if_missing(admin: &mut Admin, topic: &str, console: &mut Console<'_>) -> Result<(), Failure> {
    let found = admin.topics(Some(&[topic.to_owned()])).await.map_err(failed)?;
    if found.iter().all(|found| ErrorCode::from_code(found.error_code) != Some(ErrorCode::UnknownTopicOrPartition)) {
        return Ok(());
    }
    console.line(format_args!(
        "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1"
    ))?;
    let configs: [(&str, &str); 0] = [];
    let created = topics::create(admin, topic, Some(1), Some(1), &configs).await;
    created.map_err(|error| failed(format!("Creation of topic {topic} failed: {error}")))
}

fn check(sent: &ProducerRecord, received: &[ConsumerRecord]) -> Result<(), Failure> {
    let advice = "Use a topic to which nobody else writes.";
    match received {
        [] => {
            Err(failed(format!("poll() timed out before finding a result (timeout:[{}ms])", POLL_TIMEOUT.as_millis())))
        }
        [read] if read.key == sent.key && read.value == sent.value && read.headers == sent.headers => Ok(()),
        [_] => Err(failed(format!("The message read did not match the message sent. {advice}"))),
        _ => Err(failed(format!(
            "Only one result was expected during this test. We found [{}]. {advice}",
            received.len()
        ))),
    }
}

fn failed(error: impl Display) -> Failure {
    Failure::Message(error.to_string())
}

impl Latencies {
    fn add(&mut self, latency: Duration) {
        self.total += latency;
        self.count += 1;
        *self.histogram.entry(latency.as_millis()).or_default() += 1;
    }

    fn summary(&self) -> String {
        let average = self.total.as_secs_f64() * 1e3 / self.count as f64;
        let [p50, p99, p999] = [500, 990, 999].map(|per_mille| {
            let rank = self.count * per_mille / 1000;
            let mut seen = 0;
            let reached = self.histogram.iter().find(|(_, count)| {
                seen += **count;
                seen > rank
            });
            reached.map_or(0, |(ms, _)| *ms)
        });
        format!("Avg latency: {average:.4} ms\nPercentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}")
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Latencies};

    #[test]
    fn percentiles_index_the_sorted_whole_milliseconds() {
        let mut latencies = Latencies::default();
        (0..1000).rev().for_each(|ms| latencies.add(Duration::from_micros(ms * 1000 + 750)));
        assert_eq!(latencies.summary(), "Avg latency: 500.2500 ms\nPercentiles: 50th = 500, 99th = 990, 99.9th = 999");
    }
}
