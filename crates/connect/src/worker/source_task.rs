//! Polls a source, produces its records and commits its offsets.
//!
//! When one record stops the task, the records before it are delivered and committed, and none after it is sent. So a
//! restart begins at that record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use tokio::time::{Instant, timeout};
use vltava_client::{ProduceError, ProducerRecord};
use vltava_connect_api::change_event::{Envelope, Operation};
use vltava_connect_api::marker::{self, Marker};
use vltava_connect_api::{
    InvalidRecord, Offsets, Position, Positions, Record, Rejection, SourceBatch, Value, text_fields,
};
use vltava_connect_converters::RegistryFailure;
use vltava_host::{clock, random};
use vltava_types::ErrorCode;

use super::accepted::{self, Accepted};
use super::checked_producer::LateRefusal;
use super::clients::Compaction;
use super::context::Context;
use super::destinations::{self, SourceTopics};
use super::pipeline::Stages;
use super::refusals::{Refusals, Replay};
use super::source_options::SourceOptions;
use super::source_output::Output;
use super::topic_creation::Contents;
use super::topic_format;
use crate::plugins::AnySource;

/// An idle task commits after this time, however long the commit interval is.
pub(super) const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// For the offsets that a source returns at its stop. They cover no record, and must not delay a shutdown.
const STOP_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The most that a batch adds to the key, value and headers of its only record.
const RECORD_OVERHEAD_BYTES: usize = 128;

const MAX_TOPIC_BYTES: usize = 249;

/// With more topics, all are looked up again.
const MAX_CREATED_TOPICS: usize = 10_000;

struct SourceTask<'a> {
    context: &'a Context<'a>,
    stages: Stages,
    options: SourceOptions,
    output: Output<'a>,
    accepted: Accepted,
    refusals: &'a mut Refusals,
    /// All that are committed.
    stored: Offsets,
    uncommitted: Offsets,
    uncommitted_records: usize,
    /// Committed, and not yet reported to the source.
    committed: Offsets,
    /// Whether `uncommitted` covers every record sent. Only then may a transaction commit.
    is_covered: bool,
    created_topics: BTreeSet<Arc<str>>,
    /// See [`SourceBatch::keyed_topics`].
    keyed_topics: BTreeSet<Arc<str>>,
    /// By topic, as far as [`SourceTask::needs_key`] has looked it up.
    is_compacted: BTreeMap<String, bool>,
}

/// A record after the transforms and converters.
struct Encoded {
    record: ProducerRecord,
    /// Known only for a topic's first record in this run.
    contents: Contents,
    /// Whether a transform has changed its topic in a way that the source cannot foresee.
    is_diverted: bool,
    is_truncation_event: bool,
}

/// A batch on its way to the producer.
struct Delivery {
    positions: Positions,
    offsets: Offsets,
    count: usize,
    /// Converted and not yet sent, each with its index in the batch.
    pending: Vec<(usize, ProducerRecord)>,
    pending_bytes: usize,
    /// No record from this index on was sent.
    sent_end: usize,
}

pub(super) async fn run(
    context: &Context<'_>,
    mut source: Box<dyn AnySource>,
    stages: Stages,
    options: SourceOptions,
    refusals: &mut Refusals,
) -> anyhow::Result<()> {
    let (output, offsets) = tokio::select! {
        opened = Output::for_task(context, &options) => opened?,
        () = context.stopped() => return Ok(()),
    };
    let key_check = context.clients.key_check(stages.key_converter.writes_schemas(), stages.transforms.routes());
    let key_bytes_check = context.clients.key_check(true, stages.transforms.routes());
    source.attach(&context.worker.config.values, output.is_transactional(), key_check, key_bytes_check);
    source.attach_format_check(topic_format::check(&context.clients, stages.transforms.routes()));
    source.attach_destinations(Arc::new(SourceTopics {
        clients: context.clients.clone(),
        routes: stages.transforms.routes(),
    }));
    source.resume(&offsets)?;
    let mut task = SourceTask {
        context,
        stages,
        options,
        output,
        accepted: Accepted::new(&context.clients.producer),
        refusals,
        stored: offsets,
        uncommitted: Offsets::default(),
        uncommitted_records: 0,
        committed: Offsets::default(),
        is_covered: true,
        created_topics: BTreeSet::new(),
        keyed_topics: BTreeSet::new(),
        is_compacted: BTreeMap::new(),
    };
    let copied = task.copy(&mut *source).await;
    let outcome = copied.and(task.commit().await);
    task.on_stop(&mut *source).await;
    if let Some(late) = outcome.as_ref().err().and_then(anyhow::Error::downcast_ref::<LateRefusal>) {
        task.refusals.suspect(task.uncommitted_records, late.min_bytes);
    }
    outcome.and(task.output.close().await)
}

impl SourceTask<'_> {
    /// A new connector commits its first offsets at once. Until then, a restart would begin with the input of that later
    /// time.
    async fn copy(&mut self, source: &mut dyn AnySource) -> anyhow::Result<()> {
        let mut committed_at = Instant::now();
        let mut is_new = self.stored.is_empty();
        loop {
            if !self.committed.is_empty() {
                source.on_commit(&std::mem::take(&mut self.committed));
            }
            let batch = tokio::select! {
                biased;
                () = self.context.stopped() => return Ok(()),
                batch = source.poll() => batch?,
            };
            let mut interval = self.options.commit_interval;
            if batch.records.is_empty() {
                interval = interval.min(IDLE_COMMIT_INTERVAL);
                tokio::task::yield_now().await;
            }
            let is_first = !batch.offsets.is_empty() && std::mem::take(&mut is_new);
            let needs_commit = is_first || batch.needs_commit;
            self.deliver(batch).await?;
            if needs_commit || committed_at.elapsed() >= interval {
                self.commit().await?;
                committed_at = Instant::now();
            }
        }
    }

    /// A failure here is no worse than a kill.
    async fn on_stop(&mut self, source: &mut dyn AnySource) {
        if self.is_covered {
            self.uncommitted = source.on_stop(&self.stored);
            drop(timeout(STOP_COMMIT_TIMEOUT, self.commit()).await);
        }
    }

    async fn deliver(&mut self, batch: SourceBatch) -> anyhow::Result<()> {
        let SourceBatch {
            records,
            offsets,
            rejections,
            gaps,
            warnings,
            withdrawn_warnings,
            earlier_gaps,
            withdraws_gaps,
            positions,
            keyed_topics,
            ..
        } = batch;
        // The source names a topic again after it was deleted.
        for topic in &keyed_topics {
            let destination = self.stages.transforms.routes().destination(topic);
            self.created_topics.remove(destination.as_deref().unwrap_or(topic));
        }
        self.keyed_topics.extend(keyed_topics);
        if withdraws_gaps {
            self.context.status.update(|report| (report.gaps, report.last_gap) = (0, None));
        }
        if let Some((count, time_ms, last)) = earlier_gaps {
            self.context.status.on_earlier_gaps(count, time_ms, self.context.scrub(last));
        }
        withdrawn_warnings.into_iter().for_each(|it| self.context.status.withdraw_warning(&self.context.scrub(it)));
        gaps.into_iter().for_each(|gap| self.context.on_gap(gap));
        warnings.into_iter().for_each(|warning| self.context.status.on_warning(self.context.scrub(warning)));
        let count = records.len();
        let now = clock::now();
        let mut last_topic = None;
        let pending = Vec::with_capacity(count);
        let mut delivery = Delivery { positions, offsets, count, pending, pending_bytes: 0, sent_end: 0 };
        let mut rejections = rejections.into_iter().peekable();
        for (index, mut record) in records.into_iter().enumerate() {
            while let Some(rejection) = rejections.next_if(|rejection| rejection.index <= index) {
                self.reject(&mut delivery, rejection).await?;
            }
            let outcome = self.encode(&mut record).await;
            let Encoded { record: mut encoded, contents, is_diverted, is_truncation_event } = match outcome {
                Ok(Some(encoded)) => encoded,
                Ok(None) => continue,
                Err(error) if error.is::<RegistryFailure>() => {
                    self.checkpoint(&mut delivery, index).await?;
                    return Err(error);
                }
                Err(error) => {
                    let rejection = delivery.rejection(index, &record.topic, format!("{error:#}"));
                    self.reject(&mut delivery, rejection).await?;
                    continue;
                }
            };
            if last_topic.as_ref() != Some(&record.topic) {
                self.context.status.on_topic(&record.topic);
                if !self.created_topics.contains(&record.topic) {
                    self.checkpoint(&mut delivery, index).await?;
                    self.create_topic(&record.topic, contents).await?;
                }
                last_topic = Some(record.topic);
            }
            if encoded.key.is_none() && self.needs_key(&encoded).await {
                encoded.key = self.stages.key_converter.null_bytes().map(|null| with_unique_padding(&null));
            }
            if let Some(marker) = Marker::of(&encoded.headers) {
                if is_diverted && marker.start.is_some() {
                    self.context.on_gap(format!(
                        "targets of topic {} may keep rows that the table no longer has, because a predicate or a \
                         record's content chooses that topic",
                        encoded.topic
                    ));
                    continue;
                }
                if !self.stages.key_converter.has_fixed_size() {
                    encoded.key = encoded.key.map(|key| marker.pad(&key));
                }
                self.checkpoint(&mut delivery, index).await?;
                self.send_pending(&mut delivery).await?;
                self.output.flush().await?;
                if !destinations::stamp(&self.context.clients, &mut encoded, marker, is_truncation_event).await? {
                    self.context.on_gap(format!(
                        "topic {} was created again while its table was read, so targets may differ from the table; run \
                         vltava connect snapshot",
                        encoded.topic
                    ));
                    continue;
                }
            }
            if self.refusals.is_suspect(&encoded) || !self.accepted.covers(&encoded, now) {
                // Many such records could outlast the time that the task has to commit and stop.
                if self.checkpoint(&mut delivery, index).await? && self.context.is_stopping() {
                    return Ok(());
                }
                self.send_alone(&mut delivery, index, encoded).await?;
                continue;
            }
            // A converter can make a batch much larger than its source thought.
            if delivery.pending_bytes >= SourceBatch::MAX_BYTES {
                self.checkpoint(&mut delivery, index).await?;
            }
            delivery.pending_bytes += accepted::size(&encoded);
            delivery.pending.push((index, encoded));
        }
        for rejection in rejections {
            self.reject(&mut delivery, rejection).await?;
        }
        self.send_pending(&mut delivery).await?;
        self.cover(delivery.offsets);
        Ok(())
    }

    async fn encode(&mut self, record: &mut Record) -> anyhow::Result<Option<Encoded>> {
        let topic = Arc::clone(&record.topic);
        let row_key = self.keyed_topics.contains(&topic).then(|| record.key.value.clone());
        if !self.stages.transforms.apply(record)? {
            return Ok(None);
        }
        self.keyed_topics.remove(&topic);
        let is_diverted = (row_key.is_some() || Marker::of(&record.headers).is_some())
            && record.topic != topic
            && self.stages.transforms.routes().destination(&topic).is_none();
        let is_keyed = row_key.is_some_and(|key| keeps_key(&key, &record.key.value)) && !is_diverted;
        let envelope = Envelope::of(&record.value);
        let contents = match (is_keyed, envelope) {
            (false, _) => Contents::Other,
            (true, Some(_)) => Contents::KeyedChanges,
            (true, None) => Contents::KeyedRows,
        };
        let is_truncation_event = envelope.is_some_and(|it| it.operation == Operation::Truncate);
        let Stages { key_converter, value_converter, .. } = &mut self.stages;
        let encoded = ProducerRecord {
            topic: String::from(&*record.topic),
            partition: record.partition,
            timestamp: record.timestamp,
            key: key_converter.encode_part(&record.topic, std::mem::take(&mut record.key), &mut record.headers).await?,
            value: value_converter
                .encode_part(&record.topic, std::mem::take(&mut record.value), &mut record.headers)
                .await?,
            headers: std::mem::take(&mut record.headers),
        };
        let size = accepted::size(&encoded);
        let limit = self.context.clients.producer.max_request_size;
        ensure!(
            size + RECORD_OVERHEAD_BYTES <= limit,
            "its {size} bytes do not fit the producer's max.request.size of {limit}"
        );
        Ok(Some(Encoded { record: encoded, contents, is_diverted, is_truncation_event }))
    }

    /// A captured table can lose its key after its topic was created compacted. That must not stop all tables.
    async fn needs_key(&mut self, record: &ProducerRecord) -> bool {
        if !text_fields::is_captured(&record.headers) {
            return false;
        }
        if !self.is_compacted.contains_key(&record.topic) {
            let compaction = Compaction::of(self.context.clients.producers_admin(), &record.topic).await;
            self.is_compacted.insert(record.topic.clone(), matches!(compaction, Ok(Some(_))));
        }
        self.is_compacted[&record.topic]
    }

    /// An invalid name fails the task even with `errors.tolerance=all`, which would otherwise skip all its records.
    async fn create_topic(&mut self, topic: &Arc<str>, contents: Contents) -> anyhow::Result<()> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        ensure!(
            (1..=MAX_TOPIC_BYTES).contains(&topic.len()) && topic.bytes().all(is_legal),
            "{topic:?} is not a topic name, which has 1 to {MAX_TOPIC_BYTES} letters, digits, dots, underscores and hyphens"
        );
        self.options.topic_creation.ensure(topic, contents, &self.context.clients).await?;
        if self.created_topics.len() >= MAX_CREATED_TOPICS {
            self.created_topics.clear();
            self.is_compacted.clear();
        }
        self.created_topics.insert(Arc::clone(topic));
        Ok(())
    }

    /// Sends and covers the records before `index`, if the source can resume there. Returns whether it can.
    async fn checkpoint(&mut self, delivery: &mut Delivery, index: usize) -> anyhow::Result<bool> {
        let Some(offsets) = delivery.resume_at(index) else { return Ok(false) };
        self.send_pending(delivery).await?;
        self.cover(offsets);
        Ok(true)
    }

    async fn send_pending(&mut self, delivery: &mut Delivery) -> anyhow::Result<()> {
        let Some((last, _)) = delivery.pending.last() else { return Ok(()) };
        (delivery.sent_end, delivery.pending_bytes) = (last + 1, 0);
        self.uncommitted_records += delivery.pending.len();
        self.is_covered = false;
        self.output.send(delivery.pending.drain(..).map(|(_, record)| record)).await
    }

    /// Waits for the broker's answer to a record that it might refuse.
    async fn send_alone(
        &mut self,
        delivery: &mut Delivery,
        index: usize,
        record: ProducerRecord,
    ) -> anyhow::Result<()> {
        if let Some(cause) = self.refusals.recall(&record) {
            let rejection = delivery.rejection(index, &record.topic, cause);
            return self.reject(delivery, rejection).await;
        }
        self.send_pending(delivery).await?;
        if self.output.is_in_transaction() {
            // A refusal aborts the transaction, so the earlier records must not be in it.
            self.commit().await?;
        }
        let was_covered = self.is_covered;
        let has_company = self.output.is_in_transaction();
        self.is_covered = false;
        let Err(refusal) = self.output.send_alone(record.clone()).await? else {
            self.accepted.insert(&record);
            self.uncommitted_records += 1;
            delivery.sent_end = index + 1;
            return Ok(());
        };
        let mut cause = format!("topic {} refused its {} bytes: {refusal}", record.topic, accepted::size(&record));
        if record.key.is_none() && refusal == ProduceError::Refused(ErrorCode::InvalidRecord) {
            cause.push_str(
                "; it has no key, so give it one, or give the topic cleanup.policy=delete and retention.ms=-1",
            );
        }
        let rejection = delivery.rejection(index, &record.topic, cause);
        if !has_company {
            self.is_covered = was_covered;
            return self.reject(delivery, rejection).await;
        }
        let Rejection { position, cause, .. } = rejection;
        if self.stages.tolerates_errors && self.refusals.insert(&record, cause.clone()) {
            return Err(Replay.into());
        }
        Err(InvalidRecord(format!("{}: {cause}", position.description)).into())
    }

    /// Skips a record, or fails after it has delivered the records before it.
    async fn reject(&mut self, delivery: &mut Delivery, rejection: Rejection) -> anyhow::Result<()> {
        let Rejection { index, position: Position { description, resume, .. }, cause, is_tolerable } = rejection;
        let is_skipped = is_tolerable && self.stages.tolerates_errors;
        let Err(error) = self.context.skip(is_skipped, format!("{description}: {cause}")) else {
            return Ok(());
        };
        let resume = resume.filter(|offsets| !offsets.is_empty());
        let earlier = (delivery.sent_end..index).rev().filter_map(|index| Some((index, delivery.resume_at(index)?)));
        let last_resumable = resume.map(|offsets| (index, offsets)).into_iter().chain(earlier).next();
        if let Some((end, offsets)) = last_resumable {
            delivery.pending.retain(|(index, _)| *index < end);
            self.send_pending(delivery).await?;
            self.cover(offsets);
            // A failure here must restart the task, which then reaches this record again.
            self.commit().await?;
        }
        Err(error.into())
    }

    /// Notes offsets that cover every record sent, unless there are none.
    fn cover(&mut self, offsets: Offsets) {
        self.is_covered |= !offsets.is_empty();
        self.uncommitted.extend(offsets);
    }

    async fn commit(&mut self) -> anyhow::Result<()> {
        if self.uncommitted.is_empty() || (self.output.is_transactional() && !self.is_covered) {
            return Ok(());
        }
        let offsets = std::mem::take(&mut self.uncommitted);
        // After a failure, the records that they cover may be missing, or be covered by nothing.
        self.output.commit(offsets.clone()).await.inspect_err(|_| self.is_covered = false)?;
        self.stored.apply(offsets.clone());
        self.committed.extend(offsets);
        self.uncommitted_records = 0;
        self.refusals.on_commit();
        Ok(())
    }
}

/// JSON ignores the white space, and compaction then lets no record replace another.
fn with_unique_padding(json: &[u8]) -> Bytes {
    let bits = random::u64();
    marker::pad(&marker::pad(json, bits as u32), (bits >> u32::BITS) as u32)
}

/// Whether the transforms have left all of a row's key in the record's.
fn keeps_key(before: &Value, after: &Value) -> bool {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => before.iter().all(|(name, it)| after.get(name) == Some(it)),
        (Value::Object(before), after) => before.values().eq([after]),
        _ => false,
    }
}

impl Delivery {
    /// The offsets from which the source would read the record at `index` first.
    fn resume_at(&self, index: usize) -> Option<Offsets> {
        self.positions.get(index)?.resume.filter(|offsets| !offsets.is_empty())
    }

    fn rejection(&self, index: usize, topic: &str, cause: String) -> Rejection {
        let position = self.positions.get(index).unwrap_or_else(|| {
            let number = index + 1;
            let count = self.count;
            let offsets = serde_json::json!(self.offsets);
            Position::new(format!("record {number} of {count} for topic {topic} before source offsets {offsets}"), None)
        });
        Rejection { index, position, cause, is_tolerable: true }
    }
}
