//! Applies a truncation, or the end of a reread, to a sink that keeps one row for each key.
//!
//! The topic tells which rows the source's table has written, so the sink needs no bookkeeping in its destination and
//! deletes no other row. A crash repeats the marker, because no offset passes it until its rows are gone.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use anyhow::Context as _;
use vltava_client::{ConsumerRecord, Start, TopicPartition, admin};
use vltava_connect_api::change_event::{Envelope, Operation, SERVER_NAME};
use vltava_connect_api::marker::Marker;
use vltava_connect_api::table_sink::{Row, TRUNCATE_SETTING, fingerprint};
use vltava_connect_api::{Data, InvalidRecord, Record, SinkError, Value};
use vltava_connect_converters::RegistryFailure;
use vltava_types::Offset;

use super::{SinkTask, partition_of};
use crate::worker::copy_state::AppliedMarker;
use crate::worker::dead_letters;
use crate::worker::scan::{Ranges, Scan};
use crate::worker::stale_rows::{Place, StaleRows};

/// The connector and the table that have written a record, as far as it tells.
struct Writer {
    connector: Option<bytes::Bytes>,
    table: Option<[Value; 3]>,
}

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
        positions: &mut BTreeMap<TopicPartition, Offset>,
    ) -> anyhow::Result<()> {
        let topic = &*consumed.topic;
        let log_starts = self.consumer.offsets(topic, admin::EARLIEST).await?;
        let truncates = self.copy.removals.is_some_and(|removals| removals.truncates == Some(true));
        let marker = match marker {
            Some(marker) => marker,
            // Debezium's truncation. Whether its topic has had all rows is not known.
            None if log_starts.len() == 1 => Marker {
                start: None,
                ends: vec![consumed.offset.0],
                is_traceable: !truncates,
                is_shared: false,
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
        let applied = known.markers.get(&marker.table).filter(|applied| applied.offset < consumed.offset.0);
        let mut is_traceable = marker.is_traceable && (applied.is_some() || !known.lacks_history);
        let (mut before, mut after, mut retained) = (Ranges::new(), Ranges::new(), Ranges::new());
        for (partition, log_start) in &log_starts {
            let index = partition.partition;
            let first = applied.map_or(0, |applied| offset_in(&applied.cut, index));
            is_traceable &= log_start.0 <= first;
            before.insert(index, first..offset_in(cut, index));
            let end = positions.get(partition).map_or(0, |position| position.0);
            after.insert(index, offset_in(cut, index).max(log_start.0)..end);
            retained.insert(index, if marker.is_shared { log_start.0..end } else { after[&index].clone() });
        }
        let writer = Writer::of(&self.convert(consumed).await.map_err(|(_, error)| error)?);
        if is_traceable {
            self.erase_stale_rows(topic, &writer, before, after).await?;
        } else {
            self.replace_all_rows(consumed, retained, after, truncates && marker.start.is_none()).await?;
        }
        // The checksum of one of Debezium's tables is not known.
        if marker.table != 0 {
            let applied = AppliedMarker { offset: consumed.offset.0, cut: cut.clone() };
            self.copy.durable.topics.entry(topic.to_owned()).or_default().markers.insert(marker.table, applied);
        }
        Ok(())
    }

    /// Applies the records that the other partitions had when the marker was sent.
    async fn catch_up(
        &mut self,
        consumed: &ConsumerRecord,
        marker: &Marker,
        log_starts: &BTreeMap<TopicPartition, Offset>,
        positions: &mut BTreeMap<TopicPartition, Offset>,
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
        topic: &str,
        writer: &Writer,
        before: Ranges,
        after: Ranges,
    ) -> anyhow::Result<()> {
        let mut rows = StaleRows::default();
        let mut scan = Scan::new(&self.context.clients, topic, before.clone());
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                let Some(record) = self.convert_change(consumed).await? else { continue };
                let (key, is_own) = (fingerprint(&consumed.key), writer.may_have_written(&record));
                if is_delete(&record) {
                    if is_own && consumed.key.is_some() {
                        rows.on_delete(key, consumed.partition);
                    }
                    continue;
                }
                match self.identify(record).await? {
                    Some(row) if is_own => rows.on_write(row, key, place(consumed)),
                    Some(row) => rows.on_write_by_other_table(row),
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
        let stale = rows.places();
        let mut scan = Scan::new(&self.context.clients, topic, if stale.is_empty() { Ranges::new() } else { before });
        while let Some(mut records) = scan.next().await? {
            records.retain(|record| stale.contains(&place(record)));
            self.erase(&records).await?;
        }
        Ok(())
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

    /// Without the earlier records, the table is right only if it has no more rows than the topic accounts for.
    /// Others may have written the surplus, so only a truncation that the user has enabled `may_clear` the table.
    async fn replace_all_rows(
        &mut self,
        consumed: &ConsumerRecord,
        retained: Ranges,
        after: Ranges,
        may_clear: bool,
    ) -> anyhow::Result<()> {
        let cause = "the topic does not show all rows that the source's table wrote";
        let Some(record) = self.routed(consumed).await? else { return Err(cannot_tell(consumed, cause, false)) };
        let expected = self.count_present_rows(consumed, &record, retained, &after).await?;
        let mut count = self.count_rows(consumed, expected + 1).await?;
        // As after a crash that has followed the emptying below.
        if count.is_some_and(|count| count < expected) {
            self.deliver_again(&consumed.topic, after.clone()).await?;
            count = self.count_rows(consumed, expected + 1).await?;
        }
        if count.is_none_or(|count| count <= expected) {
            return Ok(());
        }
        if self.is_shared(consumed, &record).await? {
            return Err(cannot_tell(consumed, &format!("{cause}, and others fill the same target"), false));
        }
        if !may_clear {
            return Err(cannot_tell(consumed, cause, true));
        }
        self.table_sink().clear(&record).await?;
        self.deliver_again(&consumed.topic, after).await
    }

    /// The rows of the table of `routed` that have a record after the cut, or one of another table of the source.
    async fn count_present_rows(
        &mut self,
        marker: &ConsumerRecord,
        routed: &Record,
        retained: Ranges,
        after: &Ranges,
    ) -> anyhow::Result<u64> {
        let table = self.table_sink().table(routed).await?;
        let writer = Writer::of(routed);
        let mut present = HashSet::new();
        let mut scan = Scan::new(&self.context.clients, &marker.topic, retained);
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                let Some(mut record) = self.convert_change(consumed).await? else { continue };
                if !after[&consumed.partition].contains(&consumed.offset.0) && writer.may_have_written(&record) {
                    continue;
                }
                let is_kept = self.stages.transforms.apply(&mut record).unwrap_or(false);
                if !is_kept || self.table_sink().table(&record).await? != table {
                    continue;
                }
                match self.table_sink().identify(&record).await? {
                    Some(row) if row.is_delete => _ = present.remove(&row.id),
                    Some(row) => _ = present.insert(row.id),
                    None => {}
                }
            }
        }
        Ok(present.len() as u64)
    }

    /// Whether another topic of the sink, or another table in the marker's topic, fills the table of `routed`.
    async fn is_shared(&mut self, marker: &ConsumerRecord, routed: &Record) -> anyhow::Result<bool> {
        let table = self.table_sink().table(routed).await?;
        let writer = Writer::of(routed);
        let topics: BTreeSet<_> = self.consumer.assignment().map(|partition| partition.topic.clone()).collect();
        for topic in topics {
            let Some(destination) = self.stages.transforms.routes().destination(&topic) else { return Ok(true) };
            let destination = Arc::<str>::from(destination);
            let is_other_topic = topic != *marker.topic;
            // Otherwise each record names its table.
            if let Some(named) =
                self.table_sink().table(&Record::new(Arc::clone(&destination), Data::default())).await?
                && is_other_topic
            {
                if table == Some(named) {
                    return Ok(true);
                }
                continue;
            }
            let starts = self.consumer.offsets(&topic, admin::EARLIEST).await?;
            let ends = self.consumer.offsets(&topic, admin::LATEST).await?;
            let ranges = starts.iter().zip(ends.values()).map(|((it, start), end)| (it.partition, start.0..end.0));
            let mut scan = Scan::new(&self.context.clients, &topic, ranges.collect());
            while let Some(records) = scan.next().await? {
                for consumed in &records {
                    let Some(mut record) = self.convert_change(consumed).await? else { continue };
                    record.topic = Arc::clone(&destination);
                    if !writer.may_have_written(&record) && self.table_sink().table(&record).await? == table {
                        return Ok(true);
                    }
                }
                // Its first records show which table it has.
                if is_other_topic {
                    break;
                }
            }
        }
        Ok(false)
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
    async fn convert_change(&mut self, consumed: &ConsumerRecord) -> anyhow::Result<Option<Record>> {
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

impl Writer {
    fn of(record: &Record) -> Self {
        let header = record.headers.iter().find(|header| header.key == SERVER_NAME.as_bytes());
        let names =
            |it: Envelope<'_>| ["name", "schema", "table"].map(|name| it.source(name).cloned().unwrap_or_default());
        Self {
            connector: header.and_then(|header| header.value.clone()),
            table: Envelope::of(&record.value).map(names),
        }
    }

    fn may_have_written(&self, record: &Record) -> bool {
        let other = Self::of(record);
        match self.table.as_ref().zip(other.table.as_ref()) {
            Some((own, other)) => own == other,
            None => self.connector.as_ref().zip(other.connector.as_ref()).is_none_or(|(own, other)| own == other),
        }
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

/// A partition that was added later has no record before the offsets.
fn offset_in(offsets: &[i64], partition: i32) -> i64 {
    offsets.get(partition as usize).copied().unwrap_or(0)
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
        "{}: a table of the source has lost rows, and the sink cannot tell which, because {cause}; {repair} set \
         {TRUNCATE_SETTING}=false to go on without removing any",
        dead_letters::place(consumed)
    )))
}
