//! Debezium's records: changes, tombstones, logical messages, transaction boundaries and heartbeats.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use indexmap::IndexMap;
use vltava_connect_api::marker::{self, Marker};
use vltava_connect_api::{Data, Record, SourceBatch, Value, change_event, text_fields};
use vltava_connect_converters::Converter;
use vltava_host::{clock, random};
use vltava_protocol::batch::RecordHeader;

use super::absent_row::absent_row;
use super::definition::TableName;
use super::envelope::{
    block_schema, boundary_schemas, collection_schema, heartbeat_schemas, message_schemas, source_schema, string, text,
};
use super::options::{Operation, Options};
use super::row::Cell;
use super::table::{Table, Template, Uniqueness};
use crate::cdc::machine::position::Lsn;
use crate::cdc::values::schemas::fill;
use crate::hex::uuid;
use crate::postgres::sender::{self, CONNECTOR};

/// The release of Debezium whose format the records have.
const FORMAT_VERSION: &str = "3.7.1.Final";

/// The parts of the `source` block that describe the current message or snapshot row.
#[derive(Default)]
pub(crate) struct Provenance {
    pub(crate) time_us: i64,
    pub(crate) transaction: Option<u64>,
    pub(crate) lsn: Lsn,
    pub(crate) last_commit: Option<Lsn>,
    /// The row's place in the snapshot.
    pub(crate) snapshot: Option<&'static str>,
    /// The replication origin, and the commit's position there.
    pub(crate) origin: Option<(String, Lsn)>,
}

/// Adds records to batches.
pub(crate) struct Events {
    pub(crate) provenance: Provenance,
    options: Arc<Options>,
    source: Template,
    header_converter: Converter,
    context_headers: Vec<RecordHeader>,
    /// The current transaction's events for each table, if transactions are reported.
    pub(crate) counts: Option<IndexMap<String, i64>>,
    block: Template,
    /// Those that have had a record in this run.
    topics: HashSet<Arc<str>>,
    /// The keys and values of the other records.
    message: [Template; 2],
    boundary: [Template; 2],
    heartbeat: [Template; 2],
}

impl Events {
    pub(crate) fn new(options: Arc<Options>, mut header_converter: Converter) -> anyhow::Result<Self> {
        let context = [
            (change_event::SERVER_NAME, options.naming.prefix.clone()),
            ("__debezium.context.taskId", "0".to_owned()),
            (sender::CONNECTOR_NAME, CONNECTOR.to_owned()),
            ("__debezium.context.runId", uuid(random::bytes(), 4)),
        ];
        let context = context
            .into_iter()
            .filter(|_| options.has_context_headers)
            .map(|(key, text)| header(&mut header_converter, key, Data::new(&Arc::new(string()), Value::String(text))));
        let context_headers = context.chain(options.modes.format.header().map(Ok)).collect::<anyhow::Result<_>>()?;
        Ok(Self {
            provenance: Provenance::default(),
            source: Template::new(source_schema()),
            header_converter,
            context_headers,
            counts: None,
            topics: HashSet::new(),
            block: Template::new(block_schema()),
            message: message_schemas(options.modes.binary.schema()).map(Template::new),
            boundary: boundary_schemas().map(Template::new),
            heartbeat: heartbeat_schemas().map(Template::new),
            options,
        })
    }

    /// A snapshot row or an insert.
    pub(crate) fn create(
        &mut self,
        table: &Table,
        operation: Operation,
        row: &[Cell<'_>],
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        if !self.skips(operation) {
            let key = table.key(row, batch)?;
            let after = table.row(row, batch)?;
            self.push(table, operation, key, [Value::Null, after], None, batch);
        }
        Ok(())
    }

    /// A row as a query has just found it, between changes. It does not count as an event of their transaction.
    pub(crate) fn reread(&mut self, table: &Table, row: &[Cell<'_>], batch: &mut SourceBatch) -> anyhow::Result<()> {
        self.between_changes(|events| events.create(table, Operation::Read, row, batch))
    }

    /// Returns false if the table's key allows no marker.
    pub(crate) fn end_reread(&mut self, table: &Table, marker: &Marker, batch: &mut SourceBatch) -> bool {
        let Some((key, before)) = absent(table) else { return false };
        self.between_changes(|events| events.push_marker(table, key, before, marker, batch));
        true
    }

    /// Its next record has the worker create it again.
    pub(crate) fn forget_topic(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    fn between_changes<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let Provenance { lsn, last_commit, .. } = self.provenance;
        let time_us = clock::now().0 * 1000;
        let snapshot = Some("incremental");
        let read = Provenance { time_us, lsn, last_commit, snapshot, ..Provenance::default() };
        let provenance = std::mem::replace(&mut self.provenance, read);
        let counts = self.counts.take();
        let outcome = write(self);
        (self.provenance, self.counts) = (provenance, counts);
        outcome
    }

    pub(crate) fn update(
        &mut self,
        table: &Table,
        old: Option<&[Cell<'_>]>,
        new: &[Cell<'_>],
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let is_unchanged = |old: &[Cell<'_>]| table.positions().all(|position| old[position] == new[position]);
        if self.skips(Operation::Update) || (self.options.skips_unchanged && old.is_some_and(is_unchanged)) {
            return Ok(());
        }
        let before = old.map(|old| table.row(old, batch)).transpose()?.unwrap_or_default();
        let key = table.key(new, batch)?;
        let after = table.row(new, batch)?;
        self.push(table, Operation::Update, key, [before, after], None, batch);
        Ok(())
    }

    pub(crate) fn delete(&mut self, table: &Table, old: &[Cell<'_>], batch: &mut SourceBatch) -> anyhow::Result<()> {
        if !self.skips(Operation::Delete) {
            let key = table.key(old, batch)?;
            let before = table.row(old, batch)?;
            self.push(table, Operation::Delete, key, [before, Value::Null], None, batch);
        }
        Ok(())
    }

    /// An update of the key: a delete and a create, each with the other's key in a header.
    pub(crate) fn change_key(
        &mut self,
        table: &Table,
        old: &[Cell<'_>],
        new: &[Cell<'_>],
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let old_key = table.key(old, batch)?;
        let before = table.row(old, batch)?;
        let new_key = table.key(new, batch)?;
        let after = table.row(new, batch)?;
        let to = header(&mut self.header_converter, "__debezium.newkey", new_key.clone())?;
        let from = header(&mut self.header_converter, "__debezium.oldkey", old_key.clone())?;
        if !self.skips(Operation::Delete) {
            self.push(table, Operation::Delete, old_key, [before, Value::Null], Some(to), batch);
        }
        if !self.skips(Operation::Create) {
            self.push(table, Operation::Create, new_key, [Value::Null, after], Some(from), batch);
        }
        Ok(())
    }

    pub(crate) fn truncate(&mut self, table: &Table, marker: &Marker, batch: &mut SourceBatch) {
        let name = &table.definition.name;
        if self.skips(Operation::Truncate) {
            return batch.warn(format!("a TRUNCATE of {name} was left out, because skipped.operations lists t"));
        }
        if self.is_outbox(table) {
            return self.push(table, Operation::Truncate, Data::default(), [Value::Null, Value::Null], None, batch);
        }
        match (absent(table), self.options.flattens) {
            // The transform drops a truncation, but not a delete.
            (Some((key, before)), true) => self.push_marker(table, key, before, marker, batch),
            (None, true) => batch.report_gap(format!(
                "ExtractNewRecordState has dropped a TRUNCATE of {name}, so targets keep its rows; move the transform to \
                 the sink, or set skipped.operations=t if that is intended"
            )),
            (absent, false) => {
                let key = absent.map(|(key, _)| key).unwrap_or_default();
                self.push_marker(table, key, Value::Null, marker, batch);
            }
        }
    }

    pub(crate) fn message(&mut self, prefix: &str, content: &[u8], batch: &mut SourceBatch) {
        if !self.options.messages.allows(prefix) {
            return;
        }
        let block = self.count(|| "LOGICAL_DECODING_MESSAGE".to_owned());
        let [key, value] = &self.message;
        let source = self.source(None);
        let schema = value.schema.field("message").expect("a field of the schema");
        let message = fill(schema, [text(prefix), self.options.modes.binary.value(content.to_vec())]);
        let value = value.data([text("m"), Value::Int(clock::now().0), source, block, message]);
        let topic = format!("{}.message", self.options.naming.prefix).into();
        batch.records.push(Record::new(topic, value).with_key(key.data([text(prefix)])));
    }

    pub(crate) fn begin(&mut self, batch: &mut SourceBatch) {
        if self.options.has_transaction_metadata {
            self.counts = Some(IndexMap::new());
            self.push_boundary("BEGIN", [Value::Null, Value::Null], batch);
        }
    }

    pub(crate) fn commit(&mut self, batch: &mut SourceBatch) {
        let Some(counts) = self.counts.take() else { return };
        let total = counts.values().sum();
        let schema = collection_schema();
        let tables = counts.into_iter().map(|(table, count)| fill(&schema, [Value::String(table), Value::Int(count)]));
        self.push_boundary("END", [Value::Int(total), Value::Array(tables.collect())], batch);
    }

    pub(crate) fn heartbeat(&self, batch: &mut SourceBatch) {
        let [key, value] = &self.heartbeat;
        let naming = &self.options.naming;
        let record = Record::new(Arc::clone(&naming.heartbeat_topic), value.data([Value::Int(clock::now().0)]));
        batch.records.push(record.with_key(key.data([text(&naming.prefix)])).with_partition(0));
    }

    fn skips(&self, operation: Operation) -> bool {
        self.options.skipped.contains(&operation)
    }

    fn is_outbox(&self, table: &Table) -> bool {
        self.options.is_outbox(table.definition.columns.iter().map(|column| &column.name))
    }

    /// A delete without a tombstone if there is a row `before`, and otherwise a truncation.
    fn push_marker(&mut self, table: &Table, key: Data, before: Value, marker: &Marker, batch: &mut SourceBatch) {
        let operation = if before == Value::Null { Operation::Truncate } else { Operation::Delete };
        let index = batch.records.len();
        self.push(table, operation, key, [before, Value::Null], None, batch);
        batch.records.truncate(index + 1);
        let record = &mut batch.records[index];
        record.partition = Some(marker::PARTITION);
        marker.write(&mut record.headers);
    }

    fn push(
        &mut self,
        table: &Table,
        operation: Operation,
        key: Data,
        [before, after]: [Value; 2],
        other_key: Option<RecordHeader>,
        batch: &mut SourceBatch,
    ) {
        if !self.topics.contains(&table.topic) {
            self.topics.insert(Arc::clone(&table.topic));
            if table.uniqueness != Uniqueness::Unconstrained && !self.is_outbox(table) && absent(table).is_some() {
                batch.keyed_topics.push(Arc::clone(&table.topic));
            }
        }
        let name = &table.definition.name;
        let block = self.count(|| name.to_string());
        let now_ms = clock::now().0;
        let [ms, us, ns] = [1, 1000, 1_000_000].map(|factor| Value::Int(now_ms * factor));
        let value =
            table.envelope.data([before, after, self.source(Some(name)), block, text(operation.code()), ms, us, ns]);
        let encode = |tokens| header(&mut self.header_converter, text_fields::HEADER, tokens);
        let texts = table.text_fields.clone().map(encode).transpose().expect("it has encoded the context's strings");
        let headers = other_key.into_iter().chain(self.context_headers.iter().cloned()).chain(texts).collect();
        let record = Record::new(Arc::clone(&table.topic), value).with_key(key).with_headers(headers);
        let tombstone = (operation == Operation::Delete && self.options.has_tombstones).then(|| {
            Record::new(Arc::clone(&table.topic), Data::default())
                .with_key(record.key.clone())
                .with_headers(record.headers.clone())
        });
        batch.records.push(record);
        batch.records.extend(tombstone);
    }

    fn push_boundary(&self, status: &str, [total, tables]: [Value; 2], batch: &mut SourceBatch) {
        let [key, value] = &self.boundary;
        let time_ms = Value::Int(self.provenance.time_us / 1000);
        let value = value.data([text(status), self.transaction_id(), total, tables, time_ms]);
        let record = Record::new(Arc::clone(&self.options.naming.transaction_topic), value);
        batch.records.push(record.with_key(key.data([self.transaction_id()])));
    }

    /// Counts an event, and returns its `transaction` block.
    fn count(&mut self, table: impl FnOnce() -> String) -> Value {
        let Some(counts) = &mut self.counts else { return Value::Null };
        let in_table = *counts.entry(table()).and_modify(|count| *count += 1).or_insert(1);
        let total = counts.values().sum();
        self.block.value([self.transaction_id(), Value::Int(total), Value::Int(in_table)])
    }

    fn transaction_id(&self) -> Value {
        Value::String(format!("{}:{}", self.provenance.transaction.unwrap_or(0), self.provenance.lsn.0))
    }

    fn source(&self, table: Option<&TableName>) -> Value {
        let Provenance { time_us, transaction, lsn, last_commit, snapshot, origin } = &self.provenance;
        let number = |number: Option<u64>| number.map_or(Value::Null, |number| Value::Int(number as i64));
        let mut first = itoa::Buffer::new();
        let mut second = itoa::Buffer::new();
        let sequence = match last_commit {
            Some(last_commit) => ["[\"", first.format(last_commit.0), "\",\"", second.format(lsn.0), "\"]"].concat(),
            None => ["[null,\"", second.format(lsn.0), "\"]"].concat(),
        };
        self.source.value([
            text(FORMAT_VERSION),
            text(CONNECTOR),
            text(&self.options.naming.prefix),
            Value::Int(time_us / 1000),
            text(snapshot.unwrap_or("false")),
            text(&self.options.database),
            Value::String(sequence),
            Value::Int(*time_us),
            Value::Int(time_us.saturating_mul(1000)),
            text(table.map_or("", |table| &table.schema)),
            text(table.map_or("", |table| &table.name)),
            number(*transaction),
            number(Some(lsn.0)),
            Value::Null,
            origin.as_ref().map_or(Value::Null, |(name, _)| text(name)),
            number(origin.as_ref().map(|(_, lsn)| lsn.0)),
        ])
    }
}

/// The key and the old row of a delete that concerns no row.
fn absent(table: &Table) -> Option<(Data, Value)> {
    let row = absent_row(table)?;
    let mut discarded = SourceBatch::default();
    Some((table.key(&row, &mut discarded).ok()?, table.row(&row, &mut discarded).ok()?))
}

fn header(converter: &mut Converter, key: &'static str, data: Data) -> anyhow::Result<RecordHeader> {
    Ok(RecordHeader { key: Bytes::from_static(key.as_bytes()), value: converter.encode(data)? })
}
