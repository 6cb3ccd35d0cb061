//! Consumes a sink's topics, and commits the offsets of the records that the sink has flushed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::consumer::{ConsumeError, OffsetAndMetadata, OffsetReset, PositionReset, ResetCause};
use vltava_client::{Consumer, ConsumerEvent, ConsumerRecord, Start, TopicPartition};
use vltava_connect_api::{Record, SinkError, SourceBatch};
use vltava_connect_converters::RegistryFailure;
use vltava_types::{Offset, TopicId};

use super::context::Context;
use super::dead_letters::{self, DeadLetters, Stage};
use super::pipeline::Stages;
use super::rewinds::Rewinds;
use super::sink_options::{SinkOptions, Subscription};
use super::source_task::IDLE_COMMIT_INTERVAL;
use crate::plugins::AnySink;

/// The timestamp for which ListOffsets returns a log's start.
const EARLIEST: i64 = -2;

const LOOKUP_BACKOFF: Duration = Duration::from_secs(1);

struct SinkTask<'a> {
    context: &'a Context<'a>,
    sink: Box<dyn AnySink>,
    stages: Stages,
    consumer: Consumer,
    dead_letters: Option<DeadLetters>,
    committed: BTreeMap<TopicPartition, Offset>,
    /// The topic to which each position belongs.
    topic_ids: BTreeMap<TopicPartition, TopicId>,
    rewinds: Rewinds,
}

/// The task cannot continue, and the polled records from `index` on are not done.
struct Stopped {
    index: usize,
    error: anyhow::Error,
}

pub(super) async fn run(
    context: &Context<'_>,
    mut sink: Box<dyn AnySink>,
    stages: Stages,
    options: SinkOptions,
) -> anyhow::Result<()> {
    let mut rewinds = Rewinds::default();
    let start = async {
        context.confirm().await?;
        if let Some(sink) = sink.as_recoverable() {
            rewinds = Rewinds::resume(context.worker.store.sink_state(context.name).await?, sink)?;
        }
        sink.start().await?;
        match options.dead_letters {
            Some(options) => DeadLetters::open(options, &context.clients).await.map(Some),
            None => Ok(None),
        }
    };
    let dead_letters = tokio::select! {
        started = start => started?,
        () = context.stopped() => return Ok(()),
    };
    let mut consumer = context.clients.group_consumer();
    match options.subscription {
        Subscription::Topics(topics) => consumer.subscribe(topics)?,
        Subscription::Pattern(pattern) => consumer.subscribe_matching(move |topic| pattern.is_match(topic))?,
    }
    let (committed, topic_ids) = Default::default();
    let mut task = SinkTask { context, sink, stages, consumer, dead_letters, committed, topic_ids, rewinds };
    let outcome = task.copy().await;
    let closed = task.consumer.close().await;
    outcome.and(closed.map_err(Into::into))
}

impl SinkTask<'_> {
    async fn copy(&mut self) -> anyhow::Result<()> {
        let mut committed_at = Instant::now();
        loop {
            // A rewind must not make `auto.offset.reset` skip records or fail the task.
            let rewinding = self.rewinds.partitions();
            self.consumer.set_resets_to_earliest(rewinding.clone());
            let event = tokio::select! {
                biased;
                () = self.context.stopped() => return self.commit(&[]).await,
                event = self.consumer.poll_event(IDLE_COMMIT_INTERVAL) => event?,
            };
            for reset in self.consumer.take_position_resets() {
                self.context.on_gap(describe(&reset));
                if reset.to < reset.from || !rewinding.contains(&reset.partition) {
                    self.forget(&BTreeSet::from([reset.partition.clone()]));
                }
                // A new topic that is shorter can also look truncated, and the consumer then goes only to its end.
                if reset.to < reset.from && (reset.cause == ResetCause::OutOfRange || reset.to == Offset(0)) {
                    self.topic_ids.remove(&reset.partition);
                }
            }
            let is_due = match event {
                ConsumerEvent::Records(mut records) if !records.is_empty() => {
                    let rewound = self.rewind_lost_records(&records).await;
                    if !rewound.is_empty() {
                        records.retain(|record| !rewound.contains_key(&partition_of(record)));
                    }
                    if let Err(Stopped { index, error }) = self.deliver(&records).await {
                        // A restart then begins with the first record that is not done.
                        if let Err(error) = self.commit(&records[index..]).await {
                            self.context.on_error(format!("cannot commit offsets: {error:#}"));
                        }
                        return Err(error);
                    }
                    // A backlog must not starve the connections and other tasks on this thread.
                    tokio::task::yield_now().await;
                    committed_at.elapsed() >= self.context.worker.config.flush_interval
                }
                ConsumerEvent::Records(_) | ConsumerEvent::Revoked(_) => true,
                ConsumerEvent::Assigned(partitions) => {
                    for partition in &partitions {
                        self.topic_ids.remove(partition);
                    }
                    self.rewinds.on_assigned();
                    let context = self.context;
                    tokio::select! {
                        compared = self.compare_assignment_with_retries(&partitions) => compared?,
                        // Without a commit, whose rewind could undo a skip.
                        () = context.stopped() => return Ok(()),
                    }
                    false
                }
                ConsumerEvent::Lost(_) => false,
            };
            if is_due {
                self.commit(&[]).await?;
                committed_at = Instant::now();
            }
        }
    }

    /// Puts each run of valid records before it handles the invalid record that ends the run.
    async fn deliver(&mut self, polled: &[ConsumerRecord]) -> Result<(), Stopped> {
        let (mut records, mut indexes) = (Vec::with_capacity(polled.len()), Vec::with_capacity(polled.len()));
        let mut bytes = 0;
        for (index, consumed) in polled.iter().enumerate() {
            // Decoded records take several times their size.
            if bytes >= SourceBatch::MAX_BYTES {
                self.put(polled, &records, &indexes).await?;
                records.clear();
                indexes.clear();
                bytes = 0;
            }
            bytes += [&consumed.key, &consumed.value].into_iter().flatten().map(bytes::Bytes::len).sum::<usize>();
            if index == 0 || !Arc::ptr_eq(&polled[index - 1].topic, &consumed.topic) {
                self.context.status.on_topic(&consumed.topic);
            }
            match self.decode(consumed).await {
                Ok(Some(record)) => {
                    records.push(record);
                    indexes.push(index);
                }
                Ok(None) => {}
                Err((stage, cause)) => {
                    self.put(polled, &records, &indexes).await?;
                    records.clear();
                    indexes.clear();
                    if cause.is::<RegistryFailure>() {
                        return Err(Stopped { index, error: cause.context(dead_letters::place(consumed)) });
                    }
                    self.reject(consumed, stage, cause).await.map_err(|error| Stopped { index, error })?;
                }
            }
        }
        self.put(polled, &records, &indexes).await
    }

    async fn decode(&mut self, consumed: &ConsumerRecord) -> Result<Option<Record>, (Stage, anyhow::Error)> {
        let Stages { key_converter, value_converter, transforms, .. } = &mut self.stages;
        let key = key_converter.decode_part(&consumed.topic, consumed.key.as_ref(), &consumed.headers).await;
        let key = key.map_err(|error| (Stage::KeyConverter, error))?;
        let value = value_converter.decode_part(&consumed.topic, consumed.value.as_ref(), &consumed.headers).await;
        let value = value.map_err(|error| (Stage::ValueConverter, error))?;
        let mut record = Record::new(Arc::clone(&consumed.topic), value)
            .with_key(key)
            .with_headers(consumed.headers.clone())
            .with_partition(consumed.partition);
        record.offset = Some(consumed.offset);
        record.timestamp = Some(consumed.timestamp).filter(|timestamp| timestamp.0 >= 0);
        let is_kept = transforms.apply(&mut record).map_err(|error| (Stage::Transformation, error))?;
        Ok(is_kept.then_some(record))
    }

    /// `indexes` holds the place of each record in `polled`.
    async fn put(&mut self, polled: &[ConsumerRecord], records: &[Record], indexes: &[usize]) -> Result<(), Stopped> {
        let mut next = 0;
        while next < records.len() {
            if let Some(sink) = self.sink.as_recoverable() {
                let consumed = indexes[next..].iter().map(|index| &polled[*index]);
                sink.set_origins(consumed.map(|record| (&*record.topic, record.partition, record.offset)).collect());
            }
            match self.sink.put(&records[next..]).await {
                Ok(()) => {
                    self.context.status.on_progress(records.len() - next);
                    break;
                }
                Err(SinkError::Failed(error)) => return Err(Stopped { index: indexes[next], error }),
                Err(SinkError::Rejected { index: written, cause }) => {
                    if written > 0 {
                        self.context.status.on_progress(written);
                    }
                    let index = indexes[next + written];
                    self.reject(&polled[index], Stage::TaskPut, cause)
                        .await
                        .map_err(|error| Stopped { index, error })?;
                    next += written + 1;
                }
            }
        }
        Ok(())
    }

    async fn reject(&mut self, record: &ConsumerRecord, stage: Stage, cause: anyhow::Error) -> anyhow::Result<()> {
        let cause = format!("{cause:#}");
        if let Some(dead_letters) = &mut self.dead_letters {
            dead_letters.send(self.context, record, stage, &cause).await?;
        }
        let place = dead_letters::place(record);
        Ok(self.context.skip(self.stages.tolerates_errors, format!("{place}: {cause}"))?)
    }

    /// Commits everything polled except `undone`.
    async fn commit(&mut self, undone: &[ConsumerRecord]) -> anyhow::Result<()> {
        let mut offsets = self.positions(undone);
        if offsets == self.committed && self.sink.as_recoverable().is_none() {
            self.sink.take_gaps().into_iter().for_each(|gap| self.context.on_gap(gap));
            return Ok(());
        }
        let flushed = self.sink.flush().await;
        self.sink.take_gaps().into_iter().for_each(|gap| self.context.on_gap(gap));
        flushed?;
        offsets.extend(self.rewind_lost_records(undone).await);
        let assigned: BTreeSet<_> = self.consumer.assignment().collect();
        self.rewinds.on_unassigned(|partition| assigned.contains(partition));
        let gaps = self.rewinds.expire(Instant::now(), self.consumer.generation_id().is_some());
        gaps.into_iter().for_each(|gap| self.context.on_gap(gap));
        if offsets != self.committed {
            match self.rewind_new_topics().await {
                Ok(rewound) => offsets.retain(|partition, _| !rewound.contains(&partition.topic)),
                // The offsets may be those of a deleted topic.
                Err(error) => {
                    self.context.on_error(format!("cannot commit offsets: {error}"));
                    self.store_state().await;
                    return Ok(());
                }
            }
            self.rewinds.before_commit(&offsets);
            self.store_state().await;
            if let Some(dead_letters) = &self.dead_letters {
                dead_letters.flush().await?;
            }
            let mark = self.rewinds.mark();
            let marked =
                Vec::from_iter(offsets.iter().map(|(it, offset)| {
                    (it.clone(), OffsetAndMetadata { offset: *offset, metadata: mark.to_owned() })
                }));
            if let Err(error) = self.consumer.commit_offsets(marked).await {
                // The next commit includes these offsets, or the next owner delivers the records again.
                self.context.on_error(format!("cannot commit offsets: {error}"));
                // The commit may still have been applied.
                self.committed.clear();
                return Ok(());
            }
            self.committed = offsets;
        }
        self.rewinds.on_committed(&self.committed);
        self.store_state().await;
        Ok(())
    }

    /// The offsets after everything polled except `undone`.
    fn positions(&self, undone: &[ConsumerRecord]) -> BTreeMap<TopicPartition, Offset> {
        let mut offsets = self.consumer.positions();
        offsets.extend(undone.iter().rev().map(|record| (partition_of(record), record.offset)));
        offsets
    }

    async fn store_state(&mut self) {
        let Some(sink) = self.sink.as_recoverable() else { return self.rewinds.prune(|_| false) };
        let assigned: BTreeSet<_> = self.consumer.assignment().collect();
        self.rewinds.prune(|partition| assigned.contains(partition) || sink.knows(partition));
        let state = sink.state();
        self.rewinds.store(self.context, state).await;
    }

    async fn compare_assignment_with_retries(&mut self, assigned: &[TopicPartition]) -> Result<(), ConsumeError> {
        loop {
            match self.compare_assignment(assigned).await {
                Err(ConsumeError::Client(cause) | ConsumeError::Group { cause, .. }) if cause.is_retriable() => {
                    self.context.on_error(format!("cannot look up the assigned partitions; retrying: {cause}"));
                    sleep(LOOKUP_BACKOFF).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Finds the topics that were created again, and the partitions that were moved. A rewind must not undo a skip,
    /// whether an operator or another member has made it.
    async fn compare_assignment(&mut self, assigned: &[TopicPartition]) -> Result<(), ConsumeError> {
        self.rewind_new_topics().await?;
        let (known, mut unknown): (Vec<_>, Vec<_>) =
            assigned.iter().cloned().partition(|partition| self.rewinds.position(partition).is_some());
        unknown.retain(|_| self.rewinds.is_unchecked);
        if known.is_empty() && unknown.is_empty() {
            return Ok(());
        }
        let committed = self.consumer.committed(&[&known[..], &unknown].concat()).await?;
        self.rewinds.is_unchecked = false;
        for partition in unknown {
            if let Some(own) = committed.get(&partition).filter(|it| it.metadata == self.rewinds.mark()) {
                self.context.on_gap(format!(
                    "the sink's state is older than its first commit of {partition}, so its file may lack the records \
                     below offset {}",
                    own.offset
                ));
            }
        }
        for (partition, offset) in known.iter().filter_map(|partition| committed.get_key_value(partition)) {
            self.rewinds.on_group_offset(partition, offset);
        }
        let is_moved = |partition: &TopicPartition| match committed.get(partition) {
            Some(committed) => self.rewinds.is_moved(partition, committed),
            None => self.context.clients.consumer.auto_offset_reset != OffsetReset::Earliest,
        };
        let moved = known.into_iter().filter(is_moved).collect();
        self.forget(&moved);
        Ok(())
    }

    /// What the sink has written of these partitions can no longer be read again.
    fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) {
        let Some(sink) = self.sink.as_recoverable().filter(|_| !partitions.is_empty()) else { return };
        self.rewinds.add(sink.take_lost());
        sink.forget(partitions);
        self.rewinds.forget(partitions).into_iter().for_each(|gap| self.context.on_gap(gap));
    }

    /// Goes back to the records that the sink has lost, and returns the new positions.
    async fn rewind_lost_records(&mut self, undone: &[ConsumerRecord]) -> BTreeMap<TopicPartition, Offset> {
        if let Some(sink) = self.sink.as_recoverable() {
            self.rewinds.add(sink.take_lost());
        }
        if !self.rewinds.is_pending() {
            return BTreeMap::new();
        }
        let positions = self.positions(undone);
        let due = positions.keys().filter(|partition| self.rewinds.is_pending_in(partition));
        let topics: BTreeSet<_> = due.map(|partition| partition.topic.clone()).collect();
        let mut log_starts = BTreeMap::new();
        for topic in topics {
            // Without an answer, the consumer finds the log's start itself, and reports the gap as a reset.
            log_starts.extend(self.consumer.offsets(&topic, EARLIEST).await.unwrap_or_default());
        }
        let (seeks, gaps) = self.rewinds.begin(&positions, &log_starts);
        gaps.into_iter().for_each(|gap| self.context.on_gap(gap));
        for (partition, offset) in &seeks {
            self.consumer.seek(partition.clone(), Start::Offset(*offset));
        }
        seeks
    }

    /// Goes back to the start of the topics that were deleted and created again, and returns their names.
    async fn rewind_new_topics(&mut self) -> Result<BTreeSet<String>, ConsumeError> {
        let current = self.consumer.topic_ids().await?;
        let mut recreated = self.rewinds.on_topic_ids(&current);
        let known = std::mem::take(&mut self.topic_ids);
        let mut rewound = BTreeSet::new();
        for partition in self.consumer.assignment().cloned().collect::<Vec<_>>() {
            let (old, new) = (known.get(&partition), current.get(&partition.topic));
            if old.zip(new).is_some_and(|(old, new)| old != new) {
                self.consumer.seek(partition.clone(), Start::Earliest);
                self.committed.remove(&partition);
                rewound.insert(partition.topic.clone());
                recreated.insert(partition.clone());
            }
            self.topic_ids.extend(new.or(old).map(|id| (partition, *id)));
        }
        self.forget(&recreated);
        for topic in &rewound {
            self.context
                .on_gap(format!("topic {topic} was deleted and created again, so the sink reads it from its start"));
        }
        Ok(rewound)
    }
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(&*record.topic, record.partition)
}

fn describe(PositionReset { partition, from, to, .. }: &PositionReset) -> String {
    let (place, from, to) = (format!("topic {}, partition {}", partition.topic, partition.partition), from.0, to.0);
    if from < to {
        format!(
            "offsets {from} to {} of {place} were skipped, because offset {from} was deleted before it was read",
            to - 1
        )
    } else {
        format!("{place} was truncated or created again, so the sink goes back from offset {from} to {to}")
    }
}
