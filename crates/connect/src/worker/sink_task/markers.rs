//! Applies a truncation, or the end of a reread, to a sink that keeps one row for each key.
//!
//! The topic tells which rows the source's table has written, so the sink needs no bookkeeping in its destination and
//! deletes no other row. A crash repeats the marker, because no offset passes it until its rows are gone.

use std::collections::{BTreeMap, HashSet};

use anyhow::Context as _;
use vltava_client::{ConsumerRecord, Start, TopicPartition, admin};
use vltava_connect_api::change_event::{Envelope, Operation};
use vltava_connect_api::marker::{Marker, offset_in};
use vltava_connect_api::table_sink::{Row, TRUNCATE_SETTING, fingerprint};
use vltava_connect_api::{InvalidRecord, Record, SinkError, Value};
use vltava_connect_converters::RegistryFailure;
use vltava_types::Offset;

use super::writers::{Positions, Writer};
use super::{SinkTask, partition_of};
use crate::worker::copy_state::AppliedMarker;
use crate::worker::dead_letters;
use crate::worker::scan::{Ranges, Scan};
use crate::worker::stale_rows::{Place, StaleRows};

impl SinkTask<'_> {
    /// `undone` begins with the marker. Afterwards the consumer continues with the first record that is not applied.
    pub(super) async fn on_marker(&mut self, undone: &[ConsumerRecord]) -> anyhow::Result<()> {
        let consumed = &undone[0];
        let mut positions = self.positions(undone);
        let marker = Marker::of(&consumed.headers);
        let removals = self.copy.removals.expect("only such a sink gets markers");
        let is_reread = marker.as_ref().is_some_and(|marker| marker.start.is_some());
        let keeps_rows = removals.truncates == Some(false)
            || (removals.deletes == Some(false) && (is_reread || removals.truncates.is_none()));
        if !keeps_rows {
            self.apply_marker(consumed, marker, &mut positions).await?;
        }
        positions.insert(partition_of(consumed), Offset(consumed.offset.0 + 1));
        for (partition, position) in positions {
            self.move_to(partition, position);
        }
        Ok(())
    }

    /// The row that the sink writes or deletes for a record.
    pub(super) async fn row_of(&mut self, consumed: &ConsumerRecord) -> anyhow::Result<Option<Row>> {
        match self.convert_change(consumed).await? {
            Some(record) => self.identify(record).await,
            None => Ok(None),
        }
    }

    /// The rows in the table that a record's topic fills, up to `limit`. `None` if that table is no copy of rows.
    pub(super) async fn count_rows(&mut self, consumed: &ConsumerRecord, limit: u64) -> anyhow::Result<Option<u64>> {
        let Some(record) = self.routed(consumed).await? else { return Ok(Some(limit)) };
        self.table_sink().count(&record, limit).await
    }

    async fn apply_marker(
        &mut self,
        consumed: &ConsumerRecord,
        marker: Option<Marker>,
        positions: &mut Positions,
    ) -> anyhow::Result<()> {
        let topic = &*consumed.topic;
        let log_starts = self.consumer.offsets(topic, admin::EARLIEST).await?;
        let marker = match marker {
            Some(marker) => marker,
            // Debezium's truncation. Whether its topic has had all rows is not known.
            None if log_starts.len() == 1 => Marker {
                start: None,
                ends: vec![consumed.offset.0],
                is_traceable: !self.has_enabled_truncations(),
                is_shared: false,
                is_routine: false,
                table: 0,
            },
            None => return Err(cannot_tell(consumed, "it has no order with the topic's other partitions", false)),
        };
        let assigned: HashSet<_> = self.consumer.assignment().cloned().collect();
        if log_starts.keys().any(|partition| !assigned.contains(partition)) {
            return Err(cannot_tell(consumed, "another member of its group reads a part of the topic", false));
        }
        if offset_in(&marker.ends, consumed.partition) > consumed.offset.0 {
            return Err(cannot_tell(consumed, "it was copied from a topic with other offsets", false));
        }
        self.catch_up(consumed, &marker, &log_starts, positions).await?;

        let cut = marker.start.as_ref().map_or(&marker.ends, |start| &start.offsets);
        let known = self.copy.durable.topics.get(topic).cloned().unwrap_or_default();
        // Debezium's tables all have the checksum 0.
        let applied = known.markers.get(&marker.table).filter(|it| marker.table != 0 && it.offset < consumed.offset.0);
        // A copy has no row from before its topic.
        let copies = &self.copy.durable.copies;
        let is_copy = !copies.is_empty() && copies.values().all(|is_copy| *is_copy);
        let has_all_rows = marker.is_traceable || (is_copy && !marker.is_shared);
        let mut is_traceable = has_all_rows && (applied.is_some() || !known.lacks_history);
        let mut before = Ranges::new();
        let mut after = Ranges::new();
        for (partition, log_start) in &log_starts {
            let index = partition.partition;
            let first = applied.map_or(0, |applied| offset_in(&applied.cut, index));
            is_traceable &= log_start.0 <= first;
            before.insert(index, first..offset_in(cut, index));
            let end = positions.get(partition).map_or(0, |position| position.0);
            after.insert(index, offset_in(cut, index).max(log_start.0)..end);
        }
        if is_traceable {
            self.erase_stale_rows(consumed, &marker, before, after, positions).await?;
        } else {
            self.replace_all_rows(consumed, &marker, after, positions).await?;
        }
        let applied = AppliedMarker { offset: consumed.offset.0, cut: cut.clone() };
        self.copy.durable.topics.entry(topic.to_owned()).or_default().markers.insert(marker.table, applied);
        Ok(())
    }

    /// Applies the records that the other partitions had when the marker was sent.
    async fn catch_up(
        &mut self,
        consumed: &ConsumerRecord,
        marker: &Marker,
        log_starts: &BTreeMap<TopicPartition, Offset>,
        positions: &mut Positions,
    ) -> anyhow::Result<()> {
        for (partition, log_start) in log_starts.iter().filter(|(it, _)| it.partition != consumed.partition) {
            let known = self.copy.partitions.get(partition).and_then(|state| state.next);
            let start = positions.get(partition).copied().or(known).unwrap_or(*log_start);
            let end = start.0.max(offset_in(&marker.ends, partition.partition));
            let ranges = [(partition.partition, start.max(*log_start).0..end)].into();
            let mut scan = Scan::new(&self.context.clients, &consumed.topic, ranges);
            self.copy.partitions.entry(partition.clone()).and_modify(|state| state.next = known.min(Some(start)));
            while let Some(records) = scan.next().await? {
                self.admit(&records).await?;
                self.deliver_changes(&records).await?;
            }
            positions.insert(partition.clone(), Offset(end));
        }
        Ok(())
    }

    async fn erase_stale_rows(
        &mut self,
        consumed: &ConsumerRecord,
        marker: &Marker,
        before: Ranges,
        after: Ranges,
        positions: &Positions,
    ) -> anyhow::Result<()> {
        let topic = &*consumed.topic;
        let writer = Writer::of(&self.convert(consumed).await.map_err(|(_, error)| error)?);
        let mut rows = StaleRows::default();
        let mut scan = Scan::new(&self.context.clients, topic, before.clone());
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                let Some(record) = self.convert_change(consumed).await? else { continue };
                let key = fingerprint(&consumed.key);
                let is_own = writer.may_have_written(&record);
                if is_delete(&record) {
                    if is_own && consumed.key.is_some() && !self.repeats_delete(marker, record).await? {
                        rows.on_delete(key, consumed.partition);
                    }
                    continue;
                }
                match self.identify(record).await? {
                    Some(row) if is_own => rows.on_write(row, key, place(consumed)),
                    Some(row) => rows.on_write_by_other_table(row.id),
                    None => {}
                }
            }
        }
        let mut scan = Scan::new(&self.context.clients, topic, after.clone());
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                if let Some(row) = self.row_of(consumed).await? {
                    rows.on_change_after_cut(row, consumed.partition);
                }
            }
        }
        if rows.is_disordered {
            self.deliver_again(topic, after).await?;
        }
        if rows.places().next().is_some()
            && let Some(routed) = self.routed(consumed).await?
        {
            let mut topics = self.assigned_topics();
            topics.remove(topic);
            let others = self.rows_of_others(consumed, marker, &routed, topics, positions).await?;
            others.into_iter().flatten().for_each(|id| rows.on_write_by_other_table(id));
        }
        let stale: HashSet<_> = rows.places().collect();
        let mut scan = Scan::new(&self.context.clients, topic, if stale.is_empty() { Ranges::new() } else { before });
        while let Some(mut records) = scan.next().await? {
            records.retain(|record| stale.contains(&place(record)));
            self.erase(&records).await?;
        }
        Ok(())
    }

    /// The sink may have skipped a delete under earlier settings. A reread leaves a row that it still keeps on purpose.
    async fn repeats_delete(&mut self, marker: &Marker, delete: Record) -> anyhow::Result<bool> {
        if !self.has_enabled_truncations() {
            return Ok(false);
        }
        Ok(marker.start.is_none() || self.identify(delete).await?.is_some_and(|row| row.is_delete))
    }

    fn has_enabled_truncations(&self) -> bool {
        self.copy.removals.is_some_and(|removals| removals.truncates == Some(true))
    }

    async fn erase(&mut self, consumed: &[ConsumerRecord]) -> anyhow::Result<()> {
        let mut records = Vec::with_capacity(consumed.len());
        for consumed in consumed {
            let mut record = self.convert(consumed).await.map_err(|(_, error)| error)?;
            if self.stages.transforms.apply(&mut record)? {
                records.push(record);
            }
        }
        self.classify_tables(&records).await?;
        self.table_sink().erase(&records).await.map_err(|error| match error {
            SinkError::Rejected { cause, .. } => InvalidRecord(format!("{cause:#}")).into(),
            SinkError::Failed(error) => error,
        })
    }

    /// Without the earlier records, the table is right only if it has no more rows than the topics account for.
    async fn replace_all_rows(
        &mut self,
        consumed: &ConsumerRecord,
        marker: &Marker,
        after: Ranges,
        positions: &Positions,
    ) -> anyhow::Result<()> {
        let cause = "the topic does not show all rows that the source's table wrote";
        let Some(record) = self.routed(consumed).await? else { return Err(cannot_tell(consumed, cause, false)) };
        let table = self.table_sink().table(&record).await?;
        let others = self.rows_of_others(consumed, marker, &record, self.assigned_topics(), positions).await?;
        let is_shared = others.is_some();
        let mut present = others.unwrap_or_default();
        let mut scan = Scan::new(&self.context.clients, &consumed.topic, after.clone());
        while let Some(records) = scan.next().await? {
            self.follow_rows(&records, table.as_deref(), None, &mut present).await?;
        }
        let expected = present.len() as u64;
        let mut count = self.count_rows(consumed, expected + 1).await?;
        // As after a crash that has followed the emptying below.
        if count.is_some_and(|count| count < expected) {
            self.deliver_again(&consumed.topic, after.clone()).await?;
            count = self.count_rows(consumed, expected + 1).await?;
        }
        let is_reread = marker.start.is_some();
        if count.is_none_or(|count| count <= expected) {
            return Ok(());
        }
        if is_shared {
            let cause = format!("{cause}, and others fill the same target");
            if !is_reread {
                return Err(cannot_tell(consumed, &cause, false));
            }
            // The surplus may well be older rows of the others, and no step of the user's could prove that.
            let text = format!("a reread of topic {} has removed no rows, because {cause}", consumed.topic);
            if marker.is_routine {
                self.context.status.on_warning(text);
            } else {
                self.context.on_gap(text);
            }
            return Ok(());
        }
        // Other programs may have written the surplus. Only for a truncation has the user chosen to empty the table.
        if is_reread || !self.has_enabled_truncations() {
            return Err(cannot_tell(consumed, cause, true));
        }
        self.table_sink().clear(&record).await?;
        self.deliver_again(&consumed.topic, after).await
    }

    async fn deliver_again(&mut self, topic: &str, ranges: Ranges) -> anyhow::Result<()> {
        let mut scan = Scan::new(&self.context.clients, topic, ranges);
        while let Some(records) = scan.next().await? {
            self.deliver_changes(&records).await?;
        }
        Ok(())
    }

    /// Leaves out the markers, which were applied in their turn.
    async fn deliver_changes(&mut self, mut records: &[ConsumerRecord]) -> anyhow::Result<()> {
        while let Some(marker) = self.deliver(records).await.map_err(|stopped| stopped.error)? {
            records = &records[marker + 1..];
        }
        Ok(())
    }

    fn move_to(&mut self, partition: TopicPartition, position: Offset) {
        if let Some(state) = self.copy.partitions.get_mut(&partition) {
            state.next = state.next.map(|_| position);
        }
        if self.consumer.position(&partition) != Some(position) {
            self.consumer.seek(partition, Start::Offset(position));
        }
    }

    /// `None` for a marker, and for a record that its delivery has rejected.
    pub(super) async fn convert_change(&mut self, consumed: &ConsumerRecord) -> anyhow::Result<Option<Record>> {
        match self.convert(consumed).await {
            Ok(record) if super::is_marker(&record) => Ok(None),
            Ok(record) => Ok(Some(record)),
            Err((_, cause)) if cause.is::<RegistryFailure>() => Err(cause),
            Err(_) => Ok(None),
        }
    }

    async fn identify(&mut self, mut record: Record) -> anyhow::Result<Option<Row>> {
        match self.stages.transforms.apply(&mut record) {
            Ok(true) => self.table_sink().identify(&record).await,
            Ok(false) | Err(_) => Ok(None),
        }
    }

    /// The record with the topic that the transforms give its rows, unless their content decides that.
    async fn routed(&mut self, consumed: &ConsumerRecord) -> anyhow::Result<Option<Record>> {
        let mut record = self.convert(consumed).await.map_err(|(_, error)| error).context("cannot read a marker")?;
        let Some(topic) = self.stages.transforms.routes().destination(&consumed.topic) else { return Ok(None) };
        record.topic = topic.into();
        Ok(Some(record))
    }
}

/// Before the sink's transforms, which may keep a deleted row on purpose.
fn is_delete(record: &Record) -> bool {
    match (Envelope::of(&record.value), &record.value.value) {
        (Some(envelope), _) => envelope.operation == Operation::Delete,
        (None, Value::Object(row)) => matches!(row.get("__deleted"), Some(Value::String(text)) if text == "true"),
        (None, value) => *value == Value::Null,
    }
}

fn place(record: &ConsumerRecord) -> Place {
    (record.partition, record.offset.0)
}

fn cannot_tell(consumed: &ConsumerRecord, cause: &str, can_refill: bool) -> anyhow::Error {
    let repair = match can_refill {
        true => format!(
            "if only that table fills the target, empty it and restart this task, which refills it \
             ({TRUNCATE_SETTING}=true does that at each truncation); or"
        ),
        false => "remove them yourself, and".to_owned(),
    };
    anyhow::Error::new(InvalidRecord(format!(
        "{}: a table of the source may have lost rows, and the sink cannot tell which, because {cause}; {repair} set \
         offset {} (PATCH /connectors/NAME/offsets) to go on; with {TRUNCATE_SETTING}=false, it never removes such rows",
        dead_letters::place(consumed),
        consumed.offset.0 + 1
    )))
}
