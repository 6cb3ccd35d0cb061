//! Reads the captured tables as they were at one position of the WAL.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use postgres_protocol::escape::escape_literal;
use tokio::time::{Instant, timeout_at};
use vltava_connect_api::{Position, SourceBatch};
use vltava_host::clock;

use super::catalog::{self, Listed};
use super::connection::{Connection, DATA_ROW, READY};
use super::order::Order;
use super::pgoutput::data_row;
use super::publication::{Published, published_as_relatives};
use super::select::{definition, relation, select};
use super::session::{Budget, POLL_TIMEOUT, Session, to_offsets};
use crate::cdc::machine::cursor::Cursor;
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::start::SnapshotMode;
use crate::cdc::records::definition::{Column, Definition, TableName};
use crate::cdc::records::events::Provenance;
use crate::cdc::records::options::{Operation, Options};
use crate::cdc::records::row::Cell;
use crate::cdc::records::table::{Table, key_columns};

pub(crate) struct Snapshot {
    /// The position whose state the connection's transaction sees.
    lsn: Lsn,
    connection: Connection,
    transaction: u64,
    /// The tables that have not been started, in the order of their OIDs.
    tables: VecDeque<Listed>,
    published: BTreeMap<u32, Published>,
    /// Of the cursor's table, if the snapshot has that.
    pub(crate) first: Option<(TableName, Option<Order>)>,
    /// Whether it has no row of a table, as far as it was asked.
    is_empty: BTreeMap<u32, bool>,
    scan: Option<Arc<Scan>>,
    /// Held back until the next row shows whether it is the last.
    held: Option<Row>,
    /// The last row that became a record.
    previous: Option<Row>,
    /// Whether no earlier run has written a row.
    is_new: bool,
}

/// The reading of one table.
struct Scan {
    oid: u32,
    table: Table,
    order: Option<Order>,
    /// For a table's own query, the place of each column in its result. Such a scan has no order to resume by, so no
    /// offset covers a part of it.
    places: Option<Vec<Option<usize>>>,
    /// The keys that it reads although they precede the cursor. They come first, and no offset covers a part of them.
    moved: BTreeSet<Vec<String>>,
}

#[derive(Clone)]
struct Row {
    scan: Arc<Scan>,
    data: Bytes,
}

impl Snapshot {
    /// `connection` is in a transaction that sees the state at `lsn`.
    pub(crate) async fn new(
        mut connection: Connection,
        lsn: Lsn,
        options: &Options,
        published: BTreeMap<u32, Published>,
        cursor: &Cursor,
    ) -> anyhow::Result<Self> {
        let mut tables = catalog::tables(&mut connection).await?;
        if options.policy.snapshot_mode != SnapshotMode::InitialOnly {
            // Their rows are read under the names that their changes have.
            let relatives = published_as_relatives(&tables, &published, |it| options.snapshots(it.oid, &it.name));
            tables.retain(|it| !relatives.contains(&it.oid) || options.queries.contains_key(&it.name.to_string()));
        }
        tables.retain(|table| table.oid >= cursor.table && options.snapshots(table.oid, &table.name));
        let mut first = None;
        if let Some(table) = tables.first().filter(|table| table.oid == cursor.table) {
            let definition = definition(&mut connection, table, published.get(&table.oid), options).await?;
            first = Some((table.name.clone(), Order::new(&definition, true)));
        }
        let transaction = connection.value("SELECT txid_snapshot_xmax(txid_current_snapshot())", 0).await?.parse()?;
        Ok(Self {
            lsn,
            connection,
            transaction,
            tables: tables.into(),
            published,
            first,
            is_empty: BTreeMap::new(),
            scan: None,
            held: None,
            previous: None,
            is_new: cursor.table == 0,
        })
    }

    /// The tables of which it will read all remaining rows. A table's own query may leave out some.
    pub(crate) fn unread(&self, options: &Options) -> BTreeSet<u32> {
        let is_whole = |table: &&Listed| !options.queries.contains_key(&table.name.to_string());
        self.tables.iter().filter(is_whole).map(|table| table.oid).collect()
    }

    /// Call it before the first poll.
    pub(crate) async fn is_empty(&mut self, oid: u32) -> anyhow::Result<bool> {
        if let Some(is_empty) = self.is_empty.get(&oid) {
            return Ok(*is_empty);
        }
        let Ok(index) = self.tables.binary_search_by_key(&oid, |table| table.oid) else { return Ok(true) };
        let table = &self.tables[index];
        let from = relation(&table.name, table.is_partitioned);
        lock(&mut self.connection, table, &from).await?;
        let is_empty = self.connection.row(&format!("SELECT FROM {from} LIMIT 1")).await?.is_none();
        Ok(*self.is_empty.entry(oid).or_insert(is_empty))
    }

    /// Returns whether the snapshot is complete.
    pub(crate) async fn poll(&mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<bool> {
        let time_us = clock::now().0 * 1000;
        let transaction = Some(self.transaction);
        session.events.provenance = Provenance { time_us, transaction, lsn: self.lsn, ..Provenance::default() };
        let mut budget = Budget::after(session.machine.offset());
        let deadline = Instant::now() + POLL_TIMEOUT;
        let mut predecessors = Vec::new();
        let mut is_complete = false;
        while !is_complete && !budget.is_spent(batch) {
            if self.scan.is_none() && !self.tables.is_empty() {
                self.start_table(session, batch).await?;
            }
            let Ok(next) = timeout_at(deadline, self.next_row()).await else { break };
            let next = next?;
            is_complete = next.is_none() && self.tables.is_empty();
            if next.is_none() && !is_complete {
                continue;
            }
            let predecessor = self.resumable_row();
            if let Some(row) = std::mem::replace(&mut self.held, next) {
                budget.spend(row.data.len(), row.scan.table.definition.columns.len());
                self.write(row, predecessor.as_ref(), session, batch)?;
                predecessors.resize(batch.records.len(), predecessor);
            }
        }
        let base = session.machine.offset().clone();
        let prefix = session.options.naming.prefix.clone();
        let topics: Vec<_> = batch.records.iter().map(|record| Arc::clone(&record.topic)).collect();
        batch.set_positions(move |index| {
            let resume = predecessors[index].as_ref().and_then(|row| Some(to_offsets(&row.offset(&base)?, &prefix)));
            Position::new(format!("a row of the snapshot for topic {}", topics[index]), resume)
        });
        if budget.messages > 0 {
            let cursor = self.resumable_row().and_then(|row| row.offset(session.machine.offset())?.cursor);
            session.machine.on_snapshot_rows(cursor, time_us);
        }
        if is_complete {
            session.machine.on_snapshot_complete();
        }
        Ok(is_complete)
    }

    /// `None` at the end of a table.
    async fn next_row(&mut self) -> anyhow::Result<Option<Row>> {
        while let Some(scan) = &self.scan {
            let message = self.connection.reader.next().await;
            match message.with_context(|| format!("cannot read table {}", scan.table.definition.name))? {
                (DATA_ROW, data) => return Ok(Some(Row { scan: Arc::clone(scan), data })),
                (READY, _) => self.scan = None,
                _ => {}
            }
        }
        Ok(None)
    }

    /// The previous row, unless a restart after it would skip the held one or repeat others.
    fn resumable_row(&self) -> Option<Row> {
        let previous = self.previous.as_ref().filter(|row| !row.has_moved())?;
        let is_tied = |held: &Row| {
            let has_ties = previous.scan.order.as_ref().is_some_and(Order::has_ties);
            previous.scan.oid == held.scan.oid
                && (previous.scan.places.is_some() || (has_ties && previous.cursor(true) == held.cursor(true)))
        };
        (!self.held.as_ref().is_some_and(is_tied)).then(|| previous.clone())
    }

    fn write(
        &mut self,
        row: Row,
        predecessor: Option<&Row>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let is_in_table = |other: &Row| other.scan.oid == row.scan.oid;
        let starts_table = match &self.previous {
            Some(previous) => !is_in_table(previous),
            None => session.machine.offset().cursor.as_ref().is_some_and(|cursor| cursor.table != row.scan.oid),
        };
        session.events.provenance.snapshot = Some(match &self.held {
            None => "last",
            _ if self.is_new && self.previous.is_none() => "first",
            Some(next) if !is_in_table(next) => "last_in_data_collection",
            _ if starts_table => "first_in_data_collection",
            _ => "true",
        });
        let table = &row.scan.table;
        let mut cells = data_row(&row.data)?;
        if let Some(places) = &row.scan.places {
            cells =
                places.iter().filter_map(|place| place.map_or(Some(Cell::Null), |at| cells.get(at).copied())).collect();
        }
        ensure!(cells.len() == table.definition.columns.len(), "a row of {} lacks columns", table.definition.name);
        if let Err(error) = session.events.create(table, Operation::Read, &cells, batch) {
            let resume = predecessor.and_then(|row| Some(session.to_offsets(&row.offset(session.machine.offset())?)));
            let position = Position::new(format!("a row of the snapshot of {}", table.definition.name), resume);
            session.reject(position, &error, batch);
        }
        self.previous = Some(row);
        Ok(())
    }

    async fn start_table(&mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let listed = self.tables.pop_front().expect("a table is left");
        let options = &session.options;
        let published = self.published.get(&listed.oid);
        let name = &listed.name;
        // The stream may have shown it under an excluded name since the list was made.
        if !options.captures(listed.oid, name) {
            return Ok(());
        }
        tracing::info!("the snapshot reads table {name}");
        let mut definition = definition(&mut self.connection, &listed, published, options).await?;
        let relation = relation(name, listed.is_partitioned);
        lock(&mut self.connection, &listed, &relation).await?;
        let mut moved = BTreeSet::new();
        let (query, order, places) = if let Some(query) = options.queries.get(&name.to_string()) {
            let returned = self.connection.column_names(query).await;
            let returned = returned.with_context(|| format!("the snapshot query of {name} is invalid"))?;
            (query.clone(), None, Some(place_columns(&mut definition, &returned, options, batch)?))
        } else {
            let order = Order::new(&definition, options.policy.is_exactly_once);
            let cursor = session.machine.offset().cursor.as_ref().filter(|cursor| cursor.table == listed.oid);
            let last = cursor.and_then(|cursor| cursor.last.as_ref()).zip(order.as_ref());
            let last = last.filter(|(last, order)| last.order == order.checksum());
            let after = last.map_or_else(|| "true".to_owned(), |(last, order)| order.after(last));
            moved.extend(last.iter().flat_map(|(last, _)| last.moved.iter().cloned()));
            (select(&definition, &relation, published, &after, order.as_ref()), order, None)
        };
        let table = Table::new(definition, options, batch)?;
        self.connection.start(&query).await?;
        self.scan = Some(Arc::new(Scan { oid: listed.oid, table, order, places, moved }));
        Ok(())
    }
}

impl Row {
    fn cursor(&self, is_exact: bool) -> Cursor {
        let Scan { oid, table, order, places, .. } = &*self.scan;
        let last = order.as_ref().and_then(|order| order.bound(&table.definition, &data_row(&self.data).ok()?));
        // Of a table's own query, only the last row gives an offset.
        Cursor { table: oid + u32::from(places.is_some()), last, is_exact, streamed: BTreeSet::new() }
    }

    fn has_moved(&self) -> bool {
        let moved = &self.scan.moved;
        !moved.is_empty() && self.cursor(true).last.is_some_and(|last| moved.contains(&last.key))
    }

    /// The offset from which the snapshot continues after this row, unless its key is not text.
    fn offset(&self, base: &Offset) -> Option<Offset> {
        let Cursor { is_exact, streamed, .. } = base.cursor.clone().unwrap_or_default();
        let cursor = Cursor { streamed, ..self.cursor(is_exact) };
        (cursor.last.is_some() || self.scan.order.is_none()).then(|| Offset { cursor: Some(cursor), ..base.clone() })
    }
}

/// Finds the table's columns among those that its own query returns. The others become optional, and are null.
fn place_columns(
    definition: &mut Definition,
    returned: &[String],
    options: &Options,
    batch: &mut SourceBatch,
) -> anyhow::Result<Vec<Option<usize>>> {
    let keys = key_columns(definition, options);
    let table = &definition.name;
    let mut places = Vec::new();
    for Column { name, is_required, .. } in &mut definition.columns {
        let place = returned.iter().position(|returned| returned == name);
        if place.is_none() {
            ensure!(!keys.contains(name), "the snapshot query of {table} must return the key column {name}");
            batch.warn(format!("column {table}.{name} is null in the snapshot, whose query does not return it"));
            *is_required = false;
        }
        places.push(place);
    }
    Ok(places)
}

/// `TRUNCATE`, and an `ALTER TABLE` that rewrites a table, make it look empty to older snapshots. The lock keeps them
/// out from now on. `pg_class` shows the snapshot's files, and the functions show the current ones.
async fn lock(connection: &mut Connection, table: &Listed, relation: &str) -> anyhow::Result<()> {
    let Listed { oid, name, .. } = table;
    let locked = connection.execute(&format!("SELECT FROM {relation} LIMIT 0")).await;
    locked
        .with_context(|| format!("cannot read table {name}, which needs: GRANT SELECT ON {} TO ...", name.quoted()))?;
    let is_same = connection.value(&same_files_query(*oid, name), 0).await? == "t";
    ensure!(is_same, "table {name} was truncated, rewritten or replaced during the snapshot; a restart continues it");
    Ok(())
}

/// Whether the snapshot can still read a table.
fn same_files_query(oid: u32, name: &TableName) -> String {
    format!(
        "{} \
        SELECT to_regclass({}) = {oid}::oid AND bool_and(relfilenode = coalesce(pg_relation_filenode(oid), 0)) \
            AND count(*) = greatest(1, (SELECT count(*) FROM pg_partition_tree({oid}::oid))) \
        FROM parts JOIN pg_class USING (oid)",
        catalog::with_parts(oid),
        escape_literal(&name.quoted())
    )
}
