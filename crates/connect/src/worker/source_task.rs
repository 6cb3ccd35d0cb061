//! Polls a source, produces its records and commits its offsets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;
use vltava_client::ProducerRecord;

use super::WorkerConfig;
use super::clients::Clients;
use super::pipeline::Stages;
use super::source_output::Output;
use super::supervisor::Context;
use crate::plugins::AnySource;
use crate::{Config, ConfigError, Kind, Offsets, Properties, Record, Setting, SourceBatch};

/// An idle task commits after this time, however long the commit interval is.
pub(super) const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The most that a batch adds to the key, value and headers of its only record.
const RECORD_OVERHEAD_BYTES: usize = 128;

pub(super) struct SourceOptions {
    commit_interval: Duration,
    topic_creation: Option<(i32, i16, Properties)>,
}

struct SourceTask<'a> {
    context: &'a Context<'a>,
    stages: Stages,
    options: SourceOptions,
    output: Output<'a>,
    uncommitted: Offsets,
    /// Whether `uncommitted` covers every record sent. Only then may a transaction commit.
    is_covered: bool,
    created_topics: BTreeSet<Arc<str>>,
}

impl SourceOptions {
    pub(super) const TOPIC_CREATION: &str = "topic.creation.default.";

    pub(super) const SETTINGS: &[Setting] = &[
        Setting::with_default(
            "exactly.once.support",
            Kind::String,
            "requested",
            "With required, the worker must use transactions.",
        ),
        Setting::with_default(
            "transaction.boundary",
            Kind::String,
            "poll",
            "When a transaction commits: poll or interval.",
        ),
        Setting::optional(
            "transaction.boundary.interval.ms",
            Kind::Long,
            "By default, the worker's offset.flush.interval.ms.",
        ),
        Setting::superseded("errors.deadletterqueue.topic.name", "only sinks have a dead-letter topic"),
    ];

    pub(super) fn new(config: &Config, worker: &WorkerConfig, clients: &Clients) -> Result<Self, ConfigError> {
        const INTERVAL: &str = "transaction.boundary.interval.ms";
        let is_transactional = worker.offset_topic.is_some();
        if config.choice("exactly.once.support", &[("requested", false), ("required", true)])? && !is_transactional {
            return Err(
                config.invalid("exactly.once.support", "the worker must set exactly.once.source.support=enabled")
            );
        }
        let is_per_poll = config.choice("transaction.boundary", &[("poll", true), ("interval", false)])?;
        let commit_interval = match config.get(INTERVAL) {
            _ if is_transactional && is_per_poll => Duration::ZERO,
            Some(_) if is_transactional => config.millis(INTERVAL, 0)?,
            _ => worker.flush_interval,
        };
        if is_transactional && commit_interval >= clients.transaction_timeout {
            let problem = format!("{INTERVAL} must be less than the producer's transaction.timeout.ms");
            return Err(config.invalid("transaction.boundary", problem));
        }
        let creation = config.section(Self::TOPIC_CREATION);
        let mut configs = creation.values().clone();
        configs.retain(|name, _| name != "partitions" && name != "replication.factor");
        let topic_creation = match creation.values().is_empty() {
            true => None,
            false => Some((creation.number("partitions", -1)?, creation.number("replication.factor", -1)?, configs)),
        };
        Ok(Self { commit_interval, topic_creation })
    }
}

pub(super) async fn run(
    context: &Context<'_>,
    mut source: Box<dyn AnySource>,
    stages: Stages,
    options: SourceOptions,
) -> anyhow::Result<()> {
    let (output, offsets) = tokio::select! {
        opened = Output::open(context.worker, context.name, &context.clients, context.status) => opened?,
        () = context.stopped() => return Ok(()),
    };
    source.resume(&offsets)?;
    let uncommitted = Offsets::default();
    let mut task =
        SourceTask { context, stages, options, output, uncommitted, is_covered: true, created_topics: BTreeSet::new() };
    let outcome = task.copy(&mut *source).await;
    let committed = task.commit().await;
    let closed = task.output.close().await;
    outcome.and(committed).and(closed)
}

impl SourceTask<'_> {
    async fn copy(&mut self, source: &mut dyn AnySource) -> anyhow::Result<()> {
        let mut committed_at = Instant::now();
        loop {
            let SourceBatch { records, offsets } = tokio::select! {
                biased;
                () = self.context.stopped() => return Ok(()),
                batch = source.poll() => batch?,
            };
            let mut interval = self.options.commit_interval;
            if records.is_empty() {
                interval = interval.min(IDLE_COMMIT_INTERVAL);
                tokio::task::yield_now().await;
            } else {
                // All are converted before any is sent, so that an invalid record causes no duplicates.
                let records = self.convert(records, &offsets).await?;
                self.is_covered = false;
                self.output.send(records).await?;
            }
            self.is_covered |= !offsets.is_empty();
            self.uncommitted.extend(offsets);
            if committed_at.elapsed() >= interval {
                self.commit().await?;
                committed_at = Instant::now();
            }
        }
    }

    async fn convert(&mut self, records: Vec<Record>, offsets: &Offsets) -> anyhow::Result<Vec<ProducerRecord>> {
        let (count, mut last_topic) = (records.len(), None);
        let mut converted = Vec::with_capacity(count);
        for (index, mut record) in records.into_iter().enumerate() {
            match self.encode(&mut record) {
                Ok(Some(encoded)) => converted.push(encoded),
                Ok(None) => continue,
                Err(error) => {
                    let (number, offsets) = (index + 1, serde_json::to_string(offsets)?);
                    let place = format!(
                        "record {number} of {count} for topic {} before source offsets {offsets}",
                        record.topic
                    );
                    self.context.skip(self.stages.tolerates_errors, format!("{place}: {error:#}"))?;
                    continue;
                }
            }
            if last_topic.as_ref() != Some(&record.topic) {
                self.use_topic(&record.topic).await?;
                last_topic = Some(record.topic);
            }
        }
        Ok(converted)
    }

    fn encode(&mut self, record: &mut Record) -> anyhow::Result<Option<ProducerRecord>> {
        if !self.stages.transforms.apply(record)? {
            return Ok(None);
        }
        let key = self.stages.key_converter.encode(std::mem::take(&mut record.key))?;
        let value = self.stages.value_converter.encode(std::mem::take(&mut record.value))?;
        let headers = std::mem::take(&mut record.headers);
        let header_parts = headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
        let size: usize = header_parts.chain([key.as_ref(), value.as_ref()]).flatten().map(bytes::Bytes::len).sum();
        let limit = self.context.clients.producer.max_request_size;
        ensure!(
            size + RECORD_OVERHEAD_BYTES <= limit,
            "its {size} bytes do not fit the producer's max.request.size of {limit}"
        );
        let Record { partition, timestamp, .. } = *record;
        Ok(Some(ProducerRecord { topic: String::from(&*record.topic), partition, timestamp, key, value, headers }))
    }

    async fn use_topic(&mut self, topic: &Arc<str>) -> anyhow::Result<()> {
        self.context.status.on_topic(topic);
        if let Some((partitions, replication_factor, configs)) = &self.options.topic_creation
            && self.created_topics.insert(Arc::clone(topic))
        {
            self.context.clients.ensure_topic(topic, *partitions, *replication_factor, configs).await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> anyhow::Result<()> {
        if self.uncommitted.is_empty() || (self.output.is_transactional() && !self.is_covered) {
            return Ok(());
        }
        self.output.commit(std::mem::take(&mut self.uncommitted)).await
    }
}
