//! `vltava consume`: shows records.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout, timeout_at};
use vltava_client::{ConsumeError, Consumer, ConsumerRecord, Start, TopicPartition};
use vltava_types::Offset;

use super::report::Format;
use super::stall::{CLOSE_LIMIT, Transfer};
use super::{Common, Outcome};
use crate::console::Console;
use crate::performance::date_time;

#[derive(Debug, Args)]
pub struct Consume {
    /// The topic to read.
    topic: String,
    /// Where to begin: beginning, end, or an offset.
    #[arg(long, default_value = "beginning", value_parser = start)]
    from: Start,
    /// Only this partition.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Go on with what comes, until Ctrl-C, instead of stopping at the present end.
    #[arg(short, long)]
    follow: bool,
    /// Stop after so many records.
    #[arg(short = 'n', long)]
    max: Option<u64>,
    /// Read as a member of this group, which keeps its place. Goes on until Ctrl-C.
    #[arg(short, long, conflicts_with_all = ["partition", "follow"])]
    group: Option<String>,
    /// Skip aborted transactions, and do not read past an open one.
    #[arg(long)]
    read_committed: bool,
    /// Set one setting of the consumer by Kafka's name. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    common: Common,
}

fn start(text: &str) -> Result<Start, String> {
    match text {
        "beginning" | "earliest" => Ok(Start::Earliest),
        "end" | "latest" => Ok(Start::Latest),
        number => match number.parse() {
            Ok(offset) if offset >= 0 => Ok(Start::Offset(Offset(offset))),
            _ => Err("expected beginning, end or an offset".to_owned()),
        },
    }
}

pub async fn run(arguments: Consume, console: &mut Console<'_>) -> Outcome {
    let mut settings = arguments.common.client_settings(&arguments.settings)?;
    if let Some(group) = &arguments.group {
        settings.set("group.id", group.clone());
        settings.set_default("auto.offset.reset", if arguments.from == Start::Latest { "latest" } else { "earliest" });
    }
    settings.set_default("allow.auto.create.topics", "false");
    if arguments.read_committed {
        settings.set("isolation.level", "read_committed");
    }
    let mut consumer = Consumer::from_settings(&mut settings)?;
    if let Some(name) = settings.names().next() {
        bail!("{name} is not a setting of the consumer");
    }
    let Consume { common, topic, partition, .. } = &arguments;
    let transfer = Transfer { common, settings: &arguments.settings, topic, partition: *partition, is_write: false };
    let deadline = Instant::now() + common.limit();
    transfer.check_cluster(console).await?;
    let count = look_up(&transfer, deadline, consumer.partition_count(topic)).await?;
    let count = count.with_context(|| format!("topic {} does not exist", arguments.topic))?;
    let ends = match arguments.group {
        Some(_) => {
            consumer.subscribe([arguments.topic.clone()])?;
            None
        }
        None => {
            let partitions: Vec<i32> = match arguments.partition {
                Some(partition) if (0..count).contains(&partition) => vec![partition],
                Some(partition) => {
                    bail!("topic {} has partitions 0 to {}, not {partition}", arguments.topic, count - 1)
                }
                None => (0..count).collect(),
            };
            let assigned = partitions.iter().map(|index| TopicPartition::new(arguments.topic.as_str(), *index));
            let assigned: Vec<_> = assigned.collect();
            let ends = match arguments.follow {
                true => None,
                false => Some(look_up(&transfer, deadline, consumer.offsets(topic, -1)).await?),
            };
            consumer.assign(assigned.iter().map(|partition| (partition.clone(), arguments.from)));
            ends.map(|ends| ends.into_iter().filter(|(partition, _)| assigned.contains(partition)).collect())
        }
    };
    let timer = ProgressTimer { transfer: &transfer, deadline, has_started: false, has_warned: false };
    let outcome = show(&arguments, &mut consumer, ends, timer, console).await;
    let closed = timeout(if outcome.is_ok() { common.limit() } else { CLOSE_LIMIT }, consumer.close()).await;
    outcome?;
    Ok(closed.ok().with_context(|| format!("cannot commit the offsets within {} s", common.limit().as_secs()))??)
}

/// The answer to one request before the first record.
async fn look_up<T>(
    transfer: &Transfer<'_>,
    deadline: Instant,
    request: impl Future<Output = Result<T, ConsumeError>>,
) -> anyhow::Result<T> {
    match timeout_at(deadline, request).await {
        Ok(Err(ConsumeError::Client(error))) if error.is_retriable() => {
            let cause = transfer.cause().await.filter(|cause| !cause.is_empty());
            bail!("cannot read {}: {}", transfer.topic, cause.unwrap_or_else(|| error.to_string()))
        }
        Ok(outcome) => Ok(outcome?),
        Err(_) => Err(transfer.timed_out(transfer.common.limit()).await),
    }
}

/// Decides what happens when the consumer has made no progress for `--timeout`.
struct ProgressTimer<'a> {
    transfer: &'a Transfer<'a>,
    deadline: Instant,
    has_started: bool,
    /// Of the present outage.
    has_warned: bool,
}

impl ProgressTimer<'_> {
    fn on_progress(&mut self) {
        (self.has_started, self.has_warned) = (true, false);
        self.deadline = Instant::now() + self.transfer.common.limit();
    }

    /// A command that runs until Ctrl-C outlasts an outage once it has started. It also waits while nothing is wrong with
    /// the cluster, because a group's rebalance may take longer than the timeout.
    async fn on_no_progress(&mut self, is_endless: bool, console: &mut Console<'_>) -> Outcome {
        let limit = self.transfer.common.limit();
        if Instant::now() < self.deadline || self.has_warned {
            return Ok(());
        }
        if !is_endless {
            return Err(self.transfer.timed_out(limit).await);
        }
        if let Some(cause) = self.transfer.cause().await {
            let error = self.transfer.error(limit, &cause);
            anyhow::ensure!(self.has_started, error);
            console.complain(format_args!("warning: {error}; still trying"))?;
            self.has_warned = true;
        }
        self.deadline = Instant::now() + limit;
        Ok(())
    }
}

/// Whether the last fetch of every partition succeeded. A member of a group may have no partition.
fn is_fetching(consumer: &Consumer) -> bool {
    let has_work = consumer.assignment().next().is_some() || consumer.generation_id().is_some();
    has_work && consumer.assignment().all(|partition| consumer.current_lag(partition).is_some())
}

async fn show(
    arguments: &Consume,
    consumer: &mut Consumer,
    ends: Option<BTreeMap<TopicPartition, Offset>>,
    mut timer: ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> Outcome {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut shown = 0;
    let is_at_end = |consumer: &Consumer| {
        let positions = consumer.positions();
        let is_there =
            |(partition, end): (&TopicPartition, &Offset)| positions.get(partition).is_some_and(|at| end <= at);
        ends.as_ref().is_some_and(|ends| ends.iter().all(is_there))
    };
    while arguments.max.is_none_or(|max| shown < max) && !is_at_end(consumer) {
        let positions = consumer.positions();
        let records = tokio::select! {
            biased;
            _ = interrupt.recv() => return Ok(()),
            records = consumer.poll(Duration::from_millis(200)) => records?,
        };
        // Positions also advance over aborted records. A follower that has nothing to read is not waiting for the cluster.
        let has_moved = positions.iter().any(|(partition, before)| consumer.position(partition) > Some(*before));
        let has_progressed = !records.is_empty() || has_moved || (ends.is_none() && is_fetching(consumer));
        let mut text = String::new();
        for record in records {
            let partition = TopicPartition::new(&*record.topic, record.partition);
            let is_beyond =
                ends.as_ref().is_some_and(|ends| ends.get(&partition).is_some_and(|end| *end <= record.offset));
            if arguments.max.is_some_and(|max| max <= shown) {
                // Not shown, and so not consumed.
                if consumer.positions().get(&partition).is_some_and(|at| record.offset < *at) {
                    consumer.seek(partition, Start::Offset(record.offset));
                }
                continue;
            }
            if !is_beyond {
                shown += 1;
                text.push_str(&line(&record, arguments.common.output, console.colours));
                text.push('\n');
            }
        }
        console.text(text)?;
        console.out.flush()?;
        if has_progressed {
            timer.on_progress();
        } else if !is_at_end(consumer) {
            timer.on_no_progress(ends.is_none(), console).await?;
        }
    }
    Ok(())
}

fn line(record: &ConsumerRecord, format: Format, colours: bool) -> String {
    let headers: Vec<Value> =
        record.headers.iter().map(|header| json!([text(&header.key), header.value.as_ref().map(text)])).collect();
    let fields = [
        ("partition", json!(record.partition)),
        ("offset", json!(record.offset.0)),
        ("timestamp", json!(record.timestamp.0)),
        ("key", json!(record.key.as_ref().map(text))),
        ("value", json!(record.value.as_ref().map(text))),
        ("headers", json!(headers)),
    ];
    match format {
        Format::Json => {
            let fields: Vec<String> = fields.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
            format!("{{{}}}", fields.join(", "))
        }
        Format::Yaml => {
            let fields: Vec<String> = fields.iter().map(|(name, value)| format!("{name}: {value}")).collect();
            format!("- {}", fields.join("\n  "))
        }
        Format::Table => {
            let paint = |style: Style, text: String| if colours { format!("{style}{text}{style:#}") } else { text };
            let place = format!("{}:{}", record.partition, record.offset);
            let mut line = paint(Style::new().dimmed(), format!("{place:<10} {}", date_time(record.timestamp.0)));
            if let Some(key) = &record.key {
                line.push_str(&format!("  {}", paint(Style::new().fg_color(Some(AnsiColor::Cyan.into())), plain(key))));
            }
            let value = record.value.as_ref().map_or_else(|| "(null)".to_owned(), plain);
            line.push_str(&format!("  {value}"));
            for header in &record.headers {
                let value = header.value.as_ref().map_or_else(|| "(null)".to_owned(), plain);
                line.push_str(&paint(Style::new().dimmed(), format!("  {}={value}", plain(&header.key))));
            }
            line
        }
    }
}

/// Text, or bytes in hexadecimal digits where they are no text.
fn text(bytes: &Bytes) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().fold("0x".to_owned(), |hex, byte| hex + &format!("{byte:02x}")),
    }
}

/// The same without what would move the cursor of a terminal.
fn plain(bytes: &Bytes) -> String {
    text(bytes).chars().map(|character| if character.is_control() { '\u{fffd}' } else { character }).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use vltava_protocol::batch::{RecordHeader, TimestampType};
    use vltava_types::{LeaderEpoch, TimestampMs};

    use super::*;

    #[test]
    fn records_are_shown_in_each_format() {
        let record = ConsumerRecord {
            topic: "t".into(),
            partition: 2,
            offset: Offset(7),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(1_700_000_000_123),
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::from_static(b"\xff\x01")),
            value: Some(Bytes::from_static(b"a\x1b[31m")),
            headers: vec![RecordHeader { key: "h".into(), value: None }],
        };
        expect![[r#"2:7        2023-11-14 22:13:20:123  0xff01  a�[31m  h=(null)"#]].assert_eq(&line(
            &record,
            Format::Table,
            false,
        ));
        expect![[r#"{"partition": 2, "offset": 7, "timestamp": 1700000000123, "key": "0xff01", "value": "a\u001b[31m", "headers": [["h",null]]}"#]]
            .assert_eq(&line(&record, Format::Json, false));
    }
}
