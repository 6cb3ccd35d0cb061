//! Consumes a sink's topics, and commits the offsets of the records that the sink has flushed.

mod markers;
mod tables;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::consumer::{ConsumeError, OffsetAndMetadata, OffsetReset, PositionReset, ResetCause};
use vltava_client::{Consumer, ConsumerEvent, ConsumerRecord, Start, TopicPartition};
use vltava_connect_api::change_event::{Envelope, Operation};
use vltava_connect_api::format::Inexact;
use vltava_connect_api::marker::Marker;
use vltava_connect_api::table_sink::MissingValue;
use vltava_connect_api::{Record, SinkError, SourceBatch};
use vltava_connect_converters::RegistryFailure;
use vltava_types::{Offset, TopicId};

use super::clients::Compaction;
use super::context::Context;
use super::copy_state::{self, CopyState, Doubt};
use super::dead_letters::{self, DeadLetters, Stage};
use super::pipeline::Stages;
use super::rewinds::Rewinds;
use super::sink_options::{SinkOptions, Subscription};
use super::source_task::IDLE_COMMIT_INTERVAL;
use crate::plugins::AnySink;

/// The timestamp for which ListOffsets returns a log's start.
const EARLIEST: i64 = -2;

const LOOKUP_BACKOFF: Duration = Duration::from_secs(1);

/// How soon a sink that does not create its topics finds them.
const NEW_TOPIC_INTERVAL: Duration = Duration::from_secs(2);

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
    copy: CopyState,
    /// By topic, as far as it was needed.
    compactions: BTreeMap<String, Option<Compaction>>,
}

/// The task cannot continue, and the polled records from `index` on are not done.
struct Stopped {
    index: usize,
    error: anyhow::Error,
}

enum Processed {
    Completely,
    /// The task was asked to stop within a marker, so it must not commit.
    Interrupted,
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
    let mut clients = context.clients.clone();
    // Change capture must be the one to create a table's topic, or it would not be compacted.
    let is_keyed = sink.as_table_sink().is_some_and(|sink| sink.removals().is_some());
    if is_keyed && matches!(options.subscription, Subscription::Topics(_)) {
        clients.consumer.allow_auto_create_topics = false;
        clients.consumer.metadata_max_age = clients.consumer.metadata_max_age.min(NEW_TOPIC_INTERVAL);
    }
    let mut consumer = clients.group_consumer();
    match options.subscription {
        Subscription::Topics(topics) => consumer.subscribe(topics)?,
        Subscription::Pattern(pattern) => consumer.subscribe_matching(move |topic| pattern.is_match(topic))?,
    }
    let (committed, topic_ids, copy, compactions) = Default::default();
    let mut task =
        SinkTask { context, sink, stages, consumer, dead_letters, committed, topic_ids, rewinds, copy, compactions };
    let outcome = task.copy().await;
    let closed = task.consumer.close().await;
    outcome.and(closed.map_err(Into::into))
}

impl SinkTask<'_> {
    async fn copy(&mut self) -> anyhow::Result<()> {
        self.load_copy_state().await?;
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
                if let Some(state) = self.copy.partitions.get_mut(&reset.partition) {
                    state.epoch = None;
                    if self.copy.removals.is_some() && reset.cause == ResetCause::OutOfRange {
                        state.doubt = Some(if reset.from < reset.to { Doubt::Deleted } else { Doubt::Recreated });
                    }
                }
                if reset.to < reset.from || !rewinding.contains(&reset.partition) {
                    self.forget(&BTreeSet::from([reset.partition.clone()]));
                }
                // A new topic that is shorter can also look truncated, and the consumer then goes only to its end.
                if reset.to < reset.from && (reset.cause == ResetCause::OutOfRange || reset.to == Offset(0)) {
                    self.topic_ids.remove(&reset.partition);
                    self.copy.partitions.remove(&reset.partition);
                }
            }
            let is_due = match event {
                ConsumerEvent::Records(mut records) if !records.is_empty() => {
                    let rewound = self.rewind_lost_records(&records).await;
                    if !rewound.is_empty() {
                        records.retain(|record| !rewound.contains_key(&partition_of(record)));
                    }
                    let outcome = self.process(&records).await;
                    if let Ok(Processed::Interrupted) = outcome {
                        return Ok(());
                    }
                    if let Err(Stopped { index, error }) = outcome {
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
                    self.resume_partitions(&partitions).await?;
                    false
                }
                ConsumerEvent::Lost(_) => false,
            };
            if is_due {
                self.note_current_partitions().await;
                self.commit(&[]).await?;
                committed_at = Instant::now();
            }
        }
    }

    /// After a marker, the consumer polls the remaining records again.
    async fn process(&mut self, polled: &[ConsumerRecord]) -> Result<Processed, Stopped> {
        self.admit(polled).await.map_err(|error| Stopped { index: 0, error })?;
        let Some(index) = self.deliver(polled).await? else { return Ok(Processed::Completely) };
        let context = self.context;
        tokio::select! {
            biased;
            applied = self.on_marker(&polled[index..]) => applied.map_err(|error| Stopped { index, error })?,
            () = context.stopped() => return Ok(Processed::Interrupted),
        }
        Ok(Processed::Completely)
    }

    /// Puts each run of valid records before it handles the invalid record that ends the run. Ends at a marker that the
    /// sink must apply, and returns its index.
    async fn deliver(&mut self, polled: &[ConsumerRecord]) -> Result<Option<usize>, Stopped> {
        let mut records = Vec::with_capacity(polled.len());
        let mut indexes = Vec::with_capacity(polled.len());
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
            let decoded = match self.convert(consumed).await {
                Ok(record) if self.copy.removals.is_some() && is_marker(&record) => {
                    return self.put(polled, &records, &indexes).await.map(|()| Some(index));
                }
                Ok(record) => self.transform(record),
                Err(error) => Err(error),
            };
            match decoded {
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
        self.put(polled, &records, &indexes).await.map(|()| None)
    }

    async fn convert(&mut self, consumed: &ConsumerRecord) -> Result<Record, (Stage, anyhow::Error)> {
        let Stages { key_converter, value_converter, .. } = &mut self.stages;
        let is_padded = Marker::of(&consumed.headers).is_some();
        let key = consumed.key.as_ref().map(|key| if is_padded { Marker::unpad(key) } else { key.clone() });
        let key = key_converter.decode_part(&consumed.topic, key.as_ref(), &consumed.headers).await;
        let key = key.map_err(|error| (Stage::KeyConverter, error))?;
        let value = value_converter.decode_part(&consumed.topic, consumed.value.as_ref(), &consumed.headers).await;
        let value = value.map_err(|error| (Stage::ValueConverter, error))?;
        let mut record = Record::new(Arc::clone(&consumed.topic), value)
            .with_key(key)
            .with_headers(consumed.headers.clone())
            .with_partition(consumed.partition);
        record.offset = Some(consumed.offset);
        record.timestamp = Some(consumed.timestamp).filter(|timestamp| timestamp.0 >= 0);
        Ok(record)
    }

    fn transform(&mut self, mut record: Record) -> Result<Option<Record>, (Stage, anyhow::Error)> {
        // Such a marker only has the form of a delete.
        if Marker::of(&record.headers).is_some() && !is_truncation_event(&record) {
            return Ok(None);
        }
        let is_kept = self.stages.transforms.apply(&mut record).map_err(|error| (Stage::Transformation, error))?;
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
            if self.sink.as_table_sink().is_some() {
                let consumed = Vec::from_iter(indexes[next..].iter().map(|index| &polled[*index]));
                let prepared = self.prepare_put(&consumed, &records[next..]).await;
                prepared.map_err(|error| Stopped { index: indexes[next], error })?;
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
                    let handled = self.on_rejection(&polled[index], &records[next + written], cause).await;
                    handled.map_err(|error| Stopped { index, error })?;
                    next += written + 1;
                }
            }
        }
        Ok(())
    }

    async fn on_rejection(
        &mut self,
        consumed: &ConsumerRecord,
        record: &Record,
        cause: anyhow::Error,
    ) -> anyhow::Result<()> {
        if cause.is::<MissingValue>() {
            if self.is_repaired_later(consumed, record).await? {
                return Ok(());
            }
            // The task restarts, because a reread may be on its way.
            if !self.stages.tolerates_errors {
                return Err(cause.context(dead_letters::place(consumed)));
            }
        }
        self.reject(consumed, Stage::TaskPut, cause).await
    }

    async fn reject(&mut self, record: &ConsumerRecord, stage: Stage, cause: anyhow::Error) -> anyhow::Result<()> {
        // Every record of the topic would be skipped until the user has chosen.
        let awaits_choice = cause.is::<Inexact>();
        let is_tolerated = self.stages.tolerates_errors && !awaits_choice;
        let cause = format!("{cause:#}");
        if !awaits_choice && let Some(dead_letters) = &mut self.dead_letters {
            dead_letters.send(self.context, record, stage, &cause).await?;
        }
        let place = dead_letters::place(record);
        Ok(self.context.skip(is_tolerated, format!("{place}: {cause}"))?)
    }

    /// Commits everything polled except `undone`.
    async fn commit(&mut self, undone: &[ConsumerRecord]) -> anyhow::Result<()> {
        if let Err(error) = self.store_copy_state().await {
            self.context.on_error(format!("cannot store the sink's state: {error:#}"));
        }
        let mut offsets = self.positions(undone);
        let starts_at_earliest = self.context.clients.consumer.auto_offset_reset == OffsetReset::Earliest;
        offsets.retain(|partition, _| self.copy.may_commit(partition, starts_at_earliest));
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
            let marked = Vec::from_iter(offsets.iter().map(|(partition, &offset)| {
                let epoch = self.copy.partitions.get(partition).and_then(|state| state.epoch);
                let metadata = epoch.map_or_else(|| mark.to_owned(), |epoch| copy_state::metadata(epoch, offset));
                (partition.clone(), OffsetAndMetadata { offset, metadata })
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
            let old = known.get(&partition);
            let new = current.get(&partition.topic);
            if old.zip(new).is_some_and(|(old, new)| old != new) {
                self.consumer.seek(partition.clone(), Start::Earliest);
                self.committed.remove(&partition);
                self.copy.partitions.remove(&partition);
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

fn is_marker(record: &Record) -> bool {
    Marker::of(&record.headers).is_some() || is_truncation_event(record)
}

fn is_truncation_event(record: &Record) -> bool {
    Envelope::of(&record.value).is_some_and(|envelope| envelope.operation == Operation::Truncate)
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(&*record.topic, record.partition)
}

fn describe(PositionReset { partition, from, to, .. }: &PositionReset) -> String {
    let place = format!("topic {}, partition {}", partition.topic, partition.partition);
    let from = from.0;
    let to = to.0;
    if from < to {
        format!(
            "offsets {from} to {} of {place} were skipped, because offset {from} was deleted before it was read",
            to - 1
        )
    } else {
        format!("{place} was truncated or created again, so the sink goes back from offset {from} to {to}")
    }
}
