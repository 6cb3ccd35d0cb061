//! The topic that a replay writes to. A record that it would reject is found before it is sent, so that no later record
//! overtakes it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::time::sleep;
use vltava_admin::topics;
use vltava_client::{ProducerConfig, ProducerRecord, TimestampMs};
use vltava_host::clock;
use vltava_protocol::batch::{BatchBuilder, HEADER_SIZE};
use vltava_protocol::compression::Compression;
use vltava_types::ErrorCode;

use super::{Produce, topic_configs};
use crate::commands::Outcome;
use crate::commands::expiry::Expiry;
use crate::watchdog::Watchdog;
use crate::writer::Writer;

/// How soon the producer learns of the partitions that are added to a new topic.
const METADATA_AGE: Duration = Duration::from_millis(100);

/// A request of this size is within the default of `socket.request.max.bytes`.
const MAX_BUFFER_BYTES: usize = 99 << 20;

pub struct Target<'a> {
    arguments: &'a Produce,
    watchdog: &'a Watchdog,
    producer_config: ProducerConfig,
    /// The replay creates the topic, and has not placed a record by its key. So more partitions move no key.
    may_grow: bool,
    /// The replay creates the topic.
    is_new: bool,
    /// A record with a key has named its partition.
    has_placed_keys: bool,
    /// Zero until the first record, which creates a missing topic.
    partitions: i32,
    limits: Limits,
}

/// What the topic's configs demand. Only the broker judges those that cannot be read.
#[derive(Default)]
struct Limits {
    max_message_bytes: Option<usize>,
    is_compacted: bool,
    timestamp_before_max_ms: Option<i64>,
    timestamp_after_max_ms: Option<i64>,
    expiry: Expiry,
}

impl<'a> Target<'a> {
    /// Also lifts the producer's limits that the user has not set, so that only the topic's apply.
    pub async fn look_up(
        arguments: &'a Produce,
        watchdog: &'a Watchdog,
        config: &mut ProducerConfig,
    ) -> anyhow::Result<Self> {
        let Produce { common, settings, topic, .. } = arguments;
        let found = common.target(settings)?.client().topics(Some(std::slice::from_ref(topic))).await;
        let found = found.with_context(|| format!("cannot write to {topic}"))?;
        let is_new = found.iter().any(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code());
        let limits = Limits::read(arguments).await.unwrap_or_default();
        let given = common.settings(settings)?;
        if !given.contains_key("buffer.memory") {
            let largest = limits.max_message_bytes.unwrap_or(0).min(MAX_BUFFER_BYTES);
            config.buffer_memory = config.buffer_memory.max(largest);
        }
        if !given.contains_key("max.request.size") {
            config.max_request_size = config.buffer_memory;
        }
        if is_new {
            config.metadata_max_age = METADATA_AGE;
        }
        Ok(Self {
            arguments,
            watchdog,
            producer_config: config.clone(),
            may_grow: is_new,
            is_new,
            has_placed_keys: false,
            partitions: 0,
            limits,
        })
    }

    pub const fn may_grow(&self) -> bool {
        self.may_grow
    }

    /// The records do not show whether their source has further, empty partitions.
    pub fn note(&self) -> Option<String> {
        let topic = &self.arguments.topic;
        let count = self.partitions;
        (self.is_new && self.has_placed_keys).then(|| {
            format!(
                "created {topic} with {count} partition(s). Keys keep their partition in later writes only if the \
                 source has {count} too; if it has more, use `vltava topics grow` first"
            )
        })
    }

    /// Fails if the topic's retention would delete the record, unless that is allowed. Creates no topic.
    pub fn check_expiry(&self, record: &ProducerRecord) -> Outcome {
        match record.timestamp {
            Some(timestamp) if !self.arguments.allow_destructive => self.limits.expiry.check(timestamp, clock::now()),
            _ => Ok(()),
        }
    }

    /// Fails if the topic's retention would delete a part of a file, unless that is allowed. `bytes` go to `partition`, or
    /// else are spread over all partitions.
    pub fn check_size(&self, partition: Option<i32>, bytes: u64) -> Outcome {
        if self.arguments.allow_destructive || self.producer_config.compression_type != Compression::None {
            return Ok(());
        }
        let partitions = if partition.is_some() { 1 } else { self.partitions.max(1) };
        self.limits.expiry.check_size(bytes / u64::from(partitions.unsigned_abs()))
    }

    /// Fails if the topic would reject the record, or delete it at once.
    pub async fn admit(&mut self, record: &ProducerRecord, producer: &Writer) -> Outcome {
        self.check_expiry(record)?;
        self.provide_partition(record.partition.unwrap_or(0), producer).await?;
        if record.partition.is_none() && record.key.is_some() {
            self.may_grow = false;
        }
        self.has_placed_keys |= record.partition.is_some() && record.key.is_some();
        self.limits.check_size(record, &self.producer_config)?;
        self.limits.check_timestamp(record.timestamp, clock::now())?;
        ensure!(
            record.key.is_some() || !self.limits.is_compacted,
            "the record has no key, and the topic's cleanup.policy includes compact"
        );
        Ok(())
    }

    /// Fails unless the topic has the partition, or is new and can be given it.
    pub async fn provide_partition(&mut self, partition: i32, producer: &Writer) -> Outcome {
        if partition < self.partitions {
            return Ok(());
        }
        let Produce { common, settings, topic, .. } = self.arguments;
        let _pending = self.watchdog.begin();
        let count =
            async || producer.partition_count(topic).await.map_err(|error| anyhow!("cannot write to {topic}: {error}"));
        let is_first = self.partitions == 0;
        self.partitions = count().await?;
        if is_first
            && self.may_grow
            && let Some(limits) = Limits::read(self.arguments).await
        {
            self.limits = limits;
        }
        if partition < self.partitions {
            return Ok(());
        }
        let problem = format!(
            "{topic} has no partition {partition}; add partitions with `vltava topics grow`, or choose them by key with \
             --repartition"
        );
        ensure!(self.may_grow, problem);
        let grown = topics::grow(&mut common.target(settings)?.client(), topic, partition.saturating_add(1)).await;
        grown.map_err(|error| anyhow!("{problem}\ncannot add partitions to the new topic: {error}"))?;
        while self.partitions <= partition {
            sleep(METADATA_AGE / 4).await;
            self.partitions = count().await?;
        }
        Ok(())
    }
}

impl Limits {
    async fn read(arguments: &Produce) -> Option<Self> {
        Some(Self::of(&topic_configs(arguments).await?))
    }

    fn of(configs: &BTreeMap<String, String>) -> Self {
        let keeps_timestamps = configs.get("message.timestamp.type").is_some_and(|kind| kind == "CreateTime");
        let bound = |name: &str| configs.get(name).filter(|_| keeps_timestamps)?.parse::<i64>().ok();
        Self {
            max_message_bytes: configs.get("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
            is_compacted: configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            timestamp_before_max_ms: bound("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: bound("message.timestamp.after.max.ms"),
            expiry: Expiry::of(configs),
        }
    }

    /// The producer splits a batch that is too large, so a record only has to fit into a batch of its own.
    fn check_size(&self, record: &ProducerRecord, config: &ProducerConfig) -> Outcome {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let headers = Vec::from_iter(record.headers.iter().map(|header| (&header.key[..], header.value.as_deref())));
        let bound = BatchBuilder::record_size_bound(key, value, &headers);
        if let Some(limit) = self.max_message_bytes.filter(|limit| *limit < HEADER_SIZE + bound) {
            let mut batch =
                BatchBuilder::new().compression(config.compression_type).compression_level(config.compression_level);
            batch.append(TimestampMs(0), key, value, &headers);
            let size = batch.build().len();
            ensure!(
                size <= limit,
                "the record takes {size} bytes, and the topic's max.message.bytes is {limit}; raise that, or compress \
                 with --set compression.type=zstd"
            );
        }
        for (name, limit) in [("buffer.memory", config.buffer_memory), ("max.request.size", config.max_request_size)] {
            ensure!(bound <= limit, "the record takes {bound} bytes, and {name} is {limit}; raise that with --set");
        }
        Ok(())
    }

    fn check_timestamp(&self, timestamp: Option<TimestampMs>, now: TimestampMs) -> Outcome {
        const ADVICE: &str = "raise that, or remove the timestamps";
        let Some(timestamp) = timestamp.filter(|timestamp| *timestamp != TimestampMs::NONE) else { return Ok(()) };
        let age_ms = now.value() - timestamp.value();
        ensure!(
            self.timestamp_before_max_ms.is_none_or(|limit| age_ms <= limit),
            "the timestamp is older than the topic's message.timestamp.before.max.ms allows; {ADVICE}"
        );
        ensure!(
            self.timestamp_after_max_ms.is_none_or(|limit| -age_ms <= limit),
            "the timestamp is further ahead than the topic's message.timestamp.after.max.ms allows; {ADVICE}"
        );
        Ok(())
    }
}
