//! The steps of a sink that writes tables: continues at its stored offsets, and stops if its copy may have missed records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use serde::Deserialize as _;
use serde_json::json;
use vltava_client::consumer::{OffsetAndMetadata, OffsetReset};
use vltava_client::{ConsumerRecord, Start, TopicPartition, admin};
use vltava_connect_api::change_event::{self, Envelope};
use vltava_connect_api::marker::{self, Marker};
use vltava_connect_api::table_sink::{StoredOffset, TableSink};
use vltava_connect_api::{InvalidRecord, Record, text_fields};
use vltava_host::{clock, random};
use vltava_types::Offset;

use super::{SinkTask, partition_of};
use crate::worker::clients::Compaction;
use crate::worker::copy_state::{Doubt, Partition, Topic, metadata};
use crate::worker::scan::{Ranges, Scan};

/// [`Topic::current_ms`] advances in steps of this size, so that it is seldom stored.
const CURRENT_STEP_MS: i64 = 600_000;

impl SinkTask<'_> {
    pub(super) fn table_sink(&mut self) -> &mut dyn TableSink {
        self.sink.as_table_sink().expect("the sink writes tables")
    }

    pub(super) async fn load_copy_state(&mut self) -> anyhow::Result<()> {
        let Some(sink) = self.sink.as_table_sink() else { return Ok(()) };
        self.copy.removals = sink.removals();
        let stored = self.context.worker.store.sink_state(&self.copy_state_key()).await?;
        self.copy.stored =
            Option::deserialize(&stored).context("the sink's stored state is malformed")?.unwrap_or_default();
        self.copy.durable = self.copy.stored.clone();
        Ok(())
    }

    pub(super) async fn store_copy_state(&mut self) -> anyhow::Result<()> {
        if self.copy.durable != self.copy.stored {
            self.context.worker.store.set_sink_state(&self.copy_state_key(), json!(self.copy.durable)).await?;
            self.copy.stored = self.copy.durable.clone();
        }
        Ok(())
    }

    /// For partitions that were just assigned, or whose topic is new.
    pub(super) async fn resume_partitions(&mut self, partitions: &[TopicPartition]) -> anyhow::Result<()> {
        if self.sink.as_table_sink().is_none() || partitions.is_empty() {
            return Ok(());
        }
        let committed = self.consumer.committed(partitions).await?;
        let is_new = *self.copy.durable.is_new.get_or_insert(committed.is_empty());
        let stored = match self.table_sink().open_offsets().await? {
            Ok(stored) => stored,
            // A repeated record changes nothing.
            Err(_) if self.copy.removals.is_some() => Vec::new(),
            Err(refusal) if is_new => bail!("a crash would make the sink insert records twice, because {refusal}"),
            Err(refusal) => {
                self.context
                    .status
                    .on_warning(format!("a crash makes the sink insert records twice, because {refusal}"));
                Vec::new()
            }
        };
        let stored: BTreeMap<_, _> = stored.iter().map(|it| ((&*it.topic_id, it.partition), it)).collect();
        let ids = self.consumer.topic_ids().await?;
        for partition in partitions {
            let id = ids.get(&partition.topic).map(ToString::to_string).unwrap_or_default();
            let stored = stored.get(&(id.as_str(), partition.partition)).copied();
            let (mut state, ahead) = Partition::resume(id.as_str().into(), committed.get(partition), stored);
            if let Some(offset) = ahead {
                self.consumer.seek(partition.clone(), Start::Offset(offset));
            }
            if self.copy.removals.is_some() {
                let topic = self.copy.durable.topics.entry(partition.topic.clone()).or_default();
                if topic.id != id && !id.is_empty() {
                    let was_recreated = !topic.id.is_empty();
                    *topic = Topic { id, was_recreated, lacks_history: was_recreated, ..Topic::default() };
                }
                topic.current_ms.entry(partition.partition).or_insert(clock::now().0);
                if topic.was_recreated && state.next.is_none() {
                    state.doubt = Some(Doubt::Recreated);
                }
            }
            self.copy.partitions.insert(partition.clone(), state);
        }
        self.store_copy_state().await?;
        self.check_expired_partitions(partitions).await
    }

    /// Finds the partitions that have lost all of their records before the sink's first. An idle table sends none that
    /// would tell.
    async fn check_expired_partitions(&mut self, partitions: &[TopicPartition]) -> anyhow::Result<()> {
        if self.copy.removals.is_none() || self.context.clients.consumer.auto_offset_reset != OffsetReset::Earliest {
            return Ok(());
        }
        let is_unread = |partition: &&TopicPartition| self.copy.partitions[*partition].next.is_none();
        let unread: BTreeSet<_> = partitions.iter().filter(is_unread).collect();
        for topic in BTreeSet::from_iter(unread.iter().map(|partition| &partition.topic)) {
            // A topic that was just created may have no leader yet.
            let starts = self.consumer.offsets(topic, admin::EARLIEST).await.unwrap_or_default();
            if starts.values().all(|start| start.0 == 0) {
                continue;
            }
            let ends = self.consumer.offsets(topic, admin::LATEST).await?;
            let unread = Vec::from_iter(starts.keys().filter(|partition| unread.contains(partition)));
            if !unread
                .iter()
                .any(|partition| starts[*partition].0 > 0 && starts.get(*partition) == ends.get(*partition))
            {
                continue;
            }
            if starts == ends && unread.len() == starts.len() && self.table_sink().expects_changes() {
                let message = format!(
                    "the copy may be incomplete, because {}: topic {topic} has none left; to repair it, run vltava \
                     connect snapshot CAPTURE TABLE, and restart this task when that is complete; to accept the loss, \
                     set the topic's end offsets (PATCH /connectors/NAME/offsets)",
                    Doubt::Deleted
                );
                return Err(InvalidRecord(message).into());
            }
            // The first record of any of them shows whether the rows are captured.
            for partition in unread {
                self.copy.partitions.entry(partition.clone()).and_modify(|state| state.doubt = Some(Doubt::Deleted));
            }
        }
        Ok(())
    }

    /// Precedes the delivery of polled records.
    pub(super) async fn admit(&mut self, records: &[ConsumerRecord]) -> anyhow::Result<()> {
        if self.sink.as_table_sink().is_none() {
            return Ok(());
        }
        for run in records.chunk_by(|one, next| one.partition == next.partition && one.topic == next.topic) {
            let partition = partition_of(&run[0]);
            if !self.copy.partitions.contains_key(&partition) {
                self.resume_partitions(std::slice::from_ref(&partition)).await?;
            }
            if self.copy.removals.is_some() {
                self.check_continuity(&partition, run).await?;
            }
            self.begin_epoch(&partition, run[0].offset).await?;
        }
        Ok(())
    }

    /// The group must have the epoch before the destination does. `position` is that of the next record.
    pub(super) async fn begin_epoch(&mut self, partition: &TopicPartition, position: Offset) -> anyhow::Result<()> {
        let Some(state) = self.copy.partitions.get_mut(partition).filter(|state| state.epoch.is_none()) else {
            return Ok(());
        };
        let epoch = (random::u64() >> 1).cast_signed();
        let commit = OffsetAndMetadata { offset: position, metadata: metadata(epoch, position) };
        self.consumer.commit_offsets(vec![(partition.clone(), commit)]).await.context("cannot commit offsets")?;
        state.epoch = Some(epoch);
        Ok(())
    }

    /// Tells the sink what it must know for the next put. `consumed` are the origins of `records`.
    pub(super) async fn prepare_put(&mut self, consumed: &[&ConsumerRecord], records: &[Record]) -> anyhow::Result<()> {
        if self.sink.as_table_sink().is_none() {
            return Ok(());
        }
        // The stored offsets may pass a rejected record.
        if let Some(dead_letters) = &self.dead_letters {
            dead_letters.flush().await?;
        }
        self.classify_tables(records).await?;
        let mut offsets = Vec::with_capacity(records.len());
        for run in consumed.chunk_by(|one, next| one.partition == next.partition && one.topic == next.topic) {
            let state = self.copy.partitions.get(&partition_of(run[0])).context("the partition is not assigned")?;
            offsets.extend(run.iter().map(|record| StoredOffset {
                topic_id: Arc::clone(&state.topic_id),
                partition: record.partition,
                epoch: state.epoch.unwrap_or_default(),
                offset: record.offset.0 + 1,
            }));
        }
        self.table_sink().set_offsets(offsets);
        Ok(())
    }

    /// A table is found empty only once, so that is stored before the first write.
    pub(super) async fn classify_tables(&mut self, records: &[Record]) -> anyhow::Result<()> {
        let Some((sink, removals)) = self.sink.as_table_sink().zip(self.copy.removals) else { return Ok(()) };
        if removals.deletes.is_some() && removals.truncates.is_some() {
            return Ok(());
        }
        let durable = &mut self.copy.durable;
        let count = self.copy.stored.copies.len();
        sink.classify_tables(records, durable.is_new == Some(true), &mut durable.copies).await?;
        if durable.copies.len() != count {
            self.store_copy_state().await?;
        }
        Ok(())
    }

    /// All polled records are done, so the partitions that have none ahead are current.
    pub(super) async fn note_current_partitions(&mut self) {
        let now_ms = clock::now().0;
        let is_due = |topic: &Topic| topic.current_ms.values().any(|it| *it + CURRENT_STEP_MS < now_ms);
        let mut topics = Vec::from_iter(self.consumer.assignment().map(|partition| partition.topic.clone()));
        topics.dedup();
        topics.retain(|name| self.copy.durable.topics.get(name).is_some_and(is_due));
        for name in topics {
            for (partition, end) in self.consumer.offsets(&name, admin::LATEST).await.unwrap_or_default() {
                if self.consumer.position(&partition).is_some_and(|position| end <= position) {
                    self.advance_current(&partition, now_ms);
                }
            }
        }
        for state in self.copy.partitions.values_mut().filter(|it| it.next >= Some(Offset(it.repairs_end))) {
            state.repairs = Default::default();
        }
    }

    /// Whether a later record deletes the row of this one, or has all its values.
    pub(super) async fn is_repaired_later(
        &mut self,
        consumed: &ConsumerRecord,
        record: &Record,
    ) -> anyhow::Result<bool> {
        let Some(row) = self.table_sink().identify(record).await? else { return Ok(false) };
        let partition = partition_of(consumed);
        let is_repaired = |state: &Partition| state.repairs.get(&row.id).is_some_and(|at| consumed.offset.0 < *at);
        let state = self.copy.partitions.get(&partition).context("the partition is not assigned")?;
        if is_repaired(state) {
            return Ok(true);
        }
        let start = state.repairs_end.max(consumed.offset.0);
        let end = self.consumer.offsets(&partition.topic, admin::LATEST).await?.get(&partition).map_or(0, |end| end.0);
        let mut scan = Scan::new(&self.context.clients, &partition.topic, [(partition.partition, start..end)].into());
        let mut repairs = Vec::new();
        while let Some(records) = scan.next().await? {
            for later in &records {
                if let Some(row) = self.row_of(later).await?.filter(|row| row.is_complete) {
                    repairs.push((row.id, later.offset.0));
                }
            }
        }
        let state = self.copy.partitions.get_mut(&partition).context("the partition is not assigned")?;
        state.repairs.extend(repairs);
        state.repairs_end = end;
        Ok(is_repaired(state))
    }

    /// Fails if `run` has captured rows, and the sink may have missed a change before it that no reread makes up for.
    async fn check_continuity(&mut self, partition: &TopicPartition, run: &[ConsumerRecord]) -> anyhow::Result<()> {
        let first = &run[0];
        let last = &run[run.len() - 1];
        if let Some(doubt) = self.find_doubt(partition, run).await?
            && let Ok(record) = self.convert(first).await
            && is_captured(&record)
            && (doubt == Doubt::Deleted || !self.begins_anew(first).await?)
            && !self.has_later_reread(partition, first, doubt).await?
        {
            let message = format!(
                "the copy may be incomplete, because {doubt}: {partition} goes on at offset {}; to repair it, run \
                 vltava connect snapshot CAPTURE TABLE for each table of the topic, and restart this task when that is \
                 complete; {}",
                first.offset.0,
                match doubt {
                    Doubt::Compacted => "or else empty the table, and reset this connector's offsets",
                    Doubt::Deleted | Doubt::Recreated =>
                        "if it stops here again, or to accept the loss, set that offset (PATCH /connectors/NAME/offsets)",
                }
            );
            self.copy.partitions.entry(partition.clone()).and_modify(|state| state.doubt = Some(doubt));
            return Err(InvalidRecord(message).into());
        }
        let state = self.copy.partitions.get_mut(partition).expect("it was resumed");
        state.next = Some(Offset(last.offset.0 + 1));
        let time_ms = if state.doubt.take().is_some() { i64::MAX } else { last.timestamp.0 };
        self.advance_current(partition, time_ms.min(clock::now().0));
        Ok(())
    }

    async fn find_doubt(
        &mut self,
        partition: &TopicPartition,
        run: &[ConsumerRecord],
    ) -> anyhow::Result<Option<Doubt>> {
        let Partition { next, mut doubt, .. } = self.copy.partitions[partition];
        if next.is_none()
            && run[0].offset.0 > 0
            && self.context.clients.consumer.auto_offset_reset == OffsetReset::Earliest
        {
            let starts = self.consumer.offsets(&partition.topic, admin::EARLIEST).await?;
            if starts.get(partition).is_some_and(|start| start.0 > 0) {
                doubt = Some(Doubt::Deleted);
            }
        }
        let span = run[run.len() - 1].offset.0 + 1 - next.map_or(0, |next| next.0);
        let current_ms =
            self.copy.durable.topics.get(&partition.topic).and_then(|it| it.current_ms.get(&partition.partition));
        let lag_ms = current_ms.map_or(0, |current_ms| clock::now().0 - current_ms);
        if doubt.is_none() && span > run.len() as i64 && lag_ms > 2 * CURRENT_STEP_MS {
            if !self.compactions.contains_key(&partition.topic) {
                let described = Compaction::of(self.context.clients.consumers_admin(), &partition.topic).await;
                self.compactions.insert(partition.topic.clone(), described.unwrap_or(Some(Compaction::OF_CAPTURE)));
            }
            if self.compactions[&partition.topic].is_some_and(|compaction| compaction.keeps_changes_ms < lag_ms) {
                doubt = Some(Doubt::Compacted);
            }
        }
        self.copy.partitions.entry(partition.clone()).and_modify(|state| state.doubt = doubt);
        Ok(doubt)
    }

    /// Whether the topic has all of a reread that follows the missed records. It does not show which of several tables
    /// have had such records.
    async fn has_later_reread(
        &mut self,
        partition: &TopicPartition,
        first: &ConsumerRecord,
        doubt: Doubt,
    ) -> anyhow::Result<bool> {
        // Compaction has removed the records that tell which rows are stale.
        if doubt == Doubt::Compacted {
            self.forget_history(&partition.topic);
        }
        let markers = TopicPartition::new(&partition.topic, marker::PARTITION);
        let starts = self.consumer.offsets(&partition.topic, admin::EARLIEST).await?;
        let ends = self.consumer.offsets(&partition.topic, admin::LATEST).await?;
        let Some((start, end)) = starts.get(&markers).zip(ends.get(&markers)) else { return Ok(false) };
        let is_doubted =
            |it: &TopicPartition| self.copy.partitions.get(it).is_some_and(|state| state.doubt == Some(doubt));
        let missed_ends: Vec<_> = match doubt {
            Doubt::Deleted | Doubt::Recreated => starts.iter().filter(|(it, _)| is_doubted(it)).collect(),
            Doubt::Compacted => vec![(partition, &first.offset)],
        };
        let ranges: Ranges = [(marker::PARTITION, start.0..end.0)].into();
        let mut scan = Scan::new(&self.context.clients, &partition.topic, ranges);
        while let Some(records) = scan.next().await? {
            let markers = records.iter().filter_map(|record| Marker::of(&record.headers));
            for start in markers.filter(|marker| !marker.is_shared).filter_map(|marker| marker.start) {
                if missed_ends
                    .iter()
                    .all(|(partition, end)| end.0 <= marker::offset_in(&start.offsets, partition.partition))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// An empty table has no stale row, whichever partition is read next.
    async fn begins_anew(&mut self, first: &ConsumerRecord) -> anyhow::Result<bool> {
        if self.count_rows(first, 1).await?.is_some_and(|count| count > 0) {
            return Ok(false);
        }
        if let Some(topic) = self.copy.durable.topics.get_mut(&*first.topic) {
            let current_ms = topic.current_ms.keys().map(|partition| (*partition, clock::now().0)).collect();
            *topic = Topic { id: topic.id.clone(), current_ms, ..Topic::default() };
        }
        for (_, state) in self.copy.partitions.iter_mut().filter(|(partition, _)| partition.topic == *first.topic) {
            state.doubt.take_if(|doubt| *doubt != Doubt::Deleted);
        }
        Ok(true)
    }

    fn forget_history(&mut self, topic: &str) {
        if let Some(topic) = self.copy.durable.topics.get_mut(topic) {
            topic.lacks_history = true;
            topic.markers.clear();
        }
    }

    fn advance_current(&mut self, partition: &TopicPartition, time_ms: i64) {
        let topic = self.copy.durable.topics.get_mut(&partition.topic);
        if let Some(current_ms) = topic.and_then(|topic| topic.current_ms.get_mut(&partition.partition))
            && *current_ms + CURRENT_STEP_MS < time_ms
        {
            *current_ms = time_ms;
        }
    }

    /// No connector has this name, since it has a control character.
    fn copy_state_key(&self) -> String {
        format!("{}\ttables", self.context.name)
    }
}

fn is_captured(record: &Record) -> bool {
    text_fields::is_captured(&record.headers)
        || Envelope::of(&record.value).is_some()
        || record.value.schema.as_deref().is_some_and(change_event::is_row)
        || change_event::has_header(record, change_event::SERVER_NAME)
}
