//! Answers the worker's questions about the sink's tables, and removes the rows that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use vltava_connect_api::change_event::Envelope;
use vltava_connect_api::table_sink::{Removals, Row, StoredOffset, TableSink, fingerprint};
use vltava_connect_api::{Record, SinkError};

use super::destination::Scalar;
use super::statement::Action;
use super::{Options, PostgresSink, Purpose, Session, offsets, untyped};

impl TableSink for PostgresSink {
    fn removals(&self) -> Option<Removals> {
        self.options.planner.is_keyed().then_some(self.options.planner.removals)
    }

    fn expects_changes(&self) -> bool {
        self.options.planner.flavor.is_debezium
    }

    fn open_offsets(&mut self) -> BoxFuture<'_, anyhow::Result<Result<Vec<StoredOffset>, String>>> {
        async move {
            let (session, options) = self.started()?;
            let offsets = offsets::open(&session.connection, &options.connector).await?;
            session.stores_offsets = offsets.is_ok();
            Ok(offsets)
        }
        .boxed()
    }

    fn set_offsets(&mut self, offsets: Vec<StoredOffset>) {
        self.offsets = offsets;
    }

    fn classify_tables<'a>(
        &'a mut self,
        records: &'a [Record],
        is_new: bool,
        copies: &'a mut BTreeMap<String, bool>,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (session, options) = self.started()?;
            for record in records {
                let Some(table) = session.table_of(options, record).await? else { continue };
                if session.copies.contains_key(&table) {
                    continue;
                }
                let name = format!("{} {table}", options.address);
                let is_copy = match copies.get(&name) {
                    Some(is_copy) => *is_copy,
                    None => is_new && session.count(&table, 1).await? == 0,
                };
                copies.insert(name, is_copy);
                session.copies.insert(table, is_copy);
            }
            Ok(())
        }
        .boxed()
    }

    fn table<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<Option<Arc<str>>>> {
        async move {
            let (session, options) = self.started()?;
            session.table_of(options, record).await
        }
        .boxed()
    }

    fn identify<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<Option<Row>>> {
        async move {
            let (session, options) = self.started()?;
            let table = session.table_of(options, record).await?;
            Ok(table.and_then(|table| session.identify(options, &table, record)))
        }
        .boxed()
    }

    fn erase<'a>(&'a mut self, records: &'a [Record]) -> BoxFuture<'a, Result<(), SinkError>> {
        self.write_all(records, Purpose::Erase).boxed()
    }

    fn count<'a>(&'a mut self, record: &'a Record, limit: u64) -> BoxFuture<'a, anyhow::Result<Option<u64>>> {
        async move {
            let (session, options) = self.started()?;
            let Some(table) = session.table_of(options, record).await? else { return Ok(None) };
            if session.stores_envelope(options, &table, record) {
                return Ok(None);
            }
            session.count(&table, limit).await.map(Some)
        }
        .boxed()
    }

    fn clear<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            let (session, options) = self.started()?;
            let table = session.table_of(options, record).await?.context("the record names no table")?;
            let connection = &session.connection;
            connection.begin("").await?;
            let deleted = connection.client.execute_typed(&format!("DELETE FROM {table}"), &[]).await;
            deleted.with_context(|| format!("cannot empty table {table}"))?;
            if let Some(claim) = &session.claim {
                claim.check(connection).await?;
            }
            Ok(connection.client.batch_execute("COMMIT").await?)
        }
        .boxed()
    }
}

impl PostgresSink {
    fn started(&mut self) -> anyhow::Result<(&mut Session, &Options)> {
        Ok((self.session.as_mut().context("the sink has not started")?, &self.options))
    }
}

impl Session {
    /// `None` for a record that a put would skip or reject for lack of one.
    async fn table_of(&mut self, options: &Options, record: &Record) -> anyhow::Result<Option<Arc<str>>> {
        let Ok(Some(route)) = options.planner.route(record) else { return Ok(None) };
        self.table(options, &route).await.map(Some)
    }

    async fn count(&self, table: &str, limit: u64) -> anyhow::Result<u64> {
        if self.describe(table).await?.is_none() {
            return Ok(0);
        }
        let select = format!("SELECT count(*) FROM (SELECT FROM {table} LIMIT {limit}) found");
        let row = self.connection.alone(self.connection.client.query_typed_one(&select, &[])).await;
        Ok(row.with_context(|| format!("cannot read table {table}"))?.try_get::<_, i64>(0)?.unsigned_abs())
    }

    fn stores_envelope(&self, options: &Options, table: &str, record: &Record) -> bool {
        let has_column = |name: &str| self.tables.get(table).is_some_and(|it| it.columns.contains_key(name));
        Envelope::of(&record.value).is_some_and(|envelope| !options.planner.unwraps(envelope, has_column))
    }

    fn identify(&mut self, options: &Options, table: &str, record: &Record) -> Option<Row> {
        let types = self.field_types.read(record);
        let destination = self.tables.get(table)?;
        let columns = &destination.columns;
        let mut plan = options.planner.plan(record, table, |name| columns.contains_key(name)).ok()?;
        if plan.keys().is_empty() || self.stores_envelope(options, table, record) {
            return None;
        }
        let is_delete = plan.action == Action::Delete;
        let is_complete = plan.cells.iter().all(|cell| !cell.is_unchanged);
        plan.erase();
        untyped::restore(&mut plan, &types, Some(destination), &options.rules).ok()?;
        let parameters = options.parameters(plan.keys(), columns).ok()?;
        let mut key = BTreeMap::new();
        for (cell, parameter) in plan.keys().iter().zip(&parameters) {
            let mut text = parameter.text()?;
            // The source's scale can change, and the table takes 1.0 for 1.
            if matches!(columns[&cell.column].scalar, Scalar::Numeric { .. }) && text.contains('.') {
                text = text.trim_end_matches('0').trim_end_matches('.');
            }
            key.insert(&cell.column, text);
        }
        Some(Row {
            id: fingerprint(&(table, &key)),
            key_form: fingerprint(&(table, Vec::from_iter(key.keys()))),
            is_delete,
            is_complete,
        })
    }
}
