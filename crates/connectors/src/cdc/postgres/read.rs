//! Reads rows of a table as they are now, while the stream waits: a backfill's chunk, or the rows with certain keys.
//!
//! The table may have been altered since the stream's position, so the records have its current columns.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use vltava_connect_api::marker::Cut;
use vltava_connect_api::{Position, SourceBatch};

use super::catalog::{self, Listed};
use super::connection::{DATA_ROW, LOCK_NOT_AVAILABLE, READY, ServerError, YIELD_LOCKS};
use super::order::Order;
use super::pgoutput::data_row;
use super::publication::Published;
use super::select::{definition, relation, select};
use super::server::{self, MAY_BE_SYNCHRONOUS};
use super::session::{Budget, Session};
use super::topics;
use crate::cdc::machine::backfill::{Backfill, Cause};
use crate::cdc::machine::cursor::{Bound, Key};
use crate::cdc::machine::{Chunk, ReadEnd};
use crate::cdc::records::definition::TableName;
use crate::cdc::records::table::Table;

/// How long a chunk waits for the streamed transactions to become visible, before the stream goes on.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(1);

const WAITS_FOR_CONNECTOR: &str =
    "a transaction waits for this connector; leave the connector out of synchronous_standby_names";
const HAS_ANOTHER_KEY: &str = "the table has another key by now";

/// A running query.
pub(crate) struct Read {
    oid: u32,
    table: Table,
    purpose: Purpose,
}

enum Purpose {
    Keys,
    /// A table without an order is one chunk.
    Chunk {
        order: Option<Order>,
        rows: usize,
        last: Option<Bound>,
    },
}

/// A table's name and its key's columns at the time of a change.
pub(crate) struct Keyed {
    pub(crate) name: TableName,
    pub(crate) columns: Vec<String>,
}

impl Read {
    /// `None` if the machine has the outcome already.
    pub(crate) async fn chunk(
        backfill: &Backfill,
        streamed: &[u32],
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Self>> {
        let outcome = match Self::start_chunk(backfill, streamed, session, batch).await {
            Ok(Some(read)) => return Ok(Some(read)),
            Ok(None) => Chunk::Busy,
            Err(error) => failed_chunk(error)?,
        };
        session.machine.on_chunk(outcome);
        session.sql.execute("ROLLBACK").await.map(|()| None)
    }

    /// `None` if the keys cannot be read, which is a gap.
    pub(crate) async fn keys(
        oid: u32,
        keyed: &Keyed,
        keys: &BTreeSet<Key>,
        transaction: u32,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Self>> {
        let is_visible = server::wait_until_visible(&mut session.sql, transaction).await?;
        let cause = match catalog::table(&mut session.sql, oid).await? {
            _ if !is_visible => WAITS_FOR_CONNECTOR,
            None => "the table was dropped",
            Some(listed) => match Self::start_keys(&listed, keyed, keys, session, batch).await {
                Ok(Ok(read)) => return Ok(Some(read)),
                Ok(Err(cause)) => cause,
                Err(error) => failed_keys(error, &listed.name)?,
            },
        };
        batch.report_gap(format!("targets may lack rows that shared or changed a key of {}: {cause}", keyed.name));
        session.machine.on_reread(None);
        session.sql.execute("ROLLBACK").await.map(|()| None)
    }

    /// Returns itself unless the query has ended, and the machine has the outcome.
    pub(crate) async fn poll(mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<Option<Self>> {
        let mut budget = Budget::default();
        let name = self.table.definition.name.to_string();
        let position = Position::new(format!("a row that was read from {name}"), None);
        batch.set_positions({
            let position = position.clone();
            move |_| position.clone()
        });
        while !budget.is_spent(batch) {
            match session.sql.reader.next().await {
                Ok((DATA_ROW, row)) => {
                    budget.spend(row.len(), self.table.definition.columns.len());
                    let cells = data_row(&row)?;
                    if let Purpose::Chunk { order: Some(order), rows, last } = &mut self.purpose {
                        *rows += 1;
                        if let Some(key) = order.key(&self.table.definition, &cells) {
                            last.get_or_insert_with(|| order.bound_at(Key::new())).key = key;
                        }
                    }
                    if let Err(error) = session.events.reread(&self.table, &cells, batch) {
                        session.reject(position.clone(), &error, batch);
                    }
                }
                Ok((READY, _)) => return self.finish(session).await.map(|()| None),
                Ok(_) => {}
                Err(error) if matches!(self.purpose, Purpose::Chunk { .. }) => {
                    let outcome = failed_chunk(error)?;
                    while session.sql.reader.next().await?.0 != READY {}
                    session.machine.on_chunk(outcome);
                    return session.sql.execute("ROLLBACK").await.map(|()| None);
                }
                Err(error) => return Err(error).with_context(|| format!("cannot read table {name}")),
            }
        }
        Ok(Some(self))
    }

    /// `None` while the table is not as the last survey showed it, or a streamed transaction is not visible.
    async fn start_chunk(
        Backfill { table: oid, filter, partition, last, .. }: &Backfill,
        streamed: &[u32],
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Self>> {
        if !server::are_visible(&mut session.sql, streamed, VISIBILITY_TIMEOUT).await? {
            return Ok(None);
        }
        let Some((table, from, published)) = lock_known(*oid, session, batch).await? else { return Ok(None) };
        let definition = &table.definition;
        let order = Order::of(definition, &definition.row_identity).or_else(|| Order::of(definition, &definition.key));
        let after = order.as_ref().zip(last.as_ref()).filter(|(order, last)| order.checksum() == last.order);
        let after = after.map_or_else(|| "true".to_owned(), |(order, last)| order.after(last));
        let mut filter = filter.clone();
        if let Some(oid) = partition {
            // Through the root, since the user may lack the right to read the partition itself.
            let bounds = format!("SELECT coalesce(pg_get_partition_constraintdef({oid}), 'true')");
            filter = Some(session.sql.value(&bounds, 0).await?);
        }
        let condition = format!("({after}) AND ({}\n)", filter.as_deref().unwrap_or("true"));
        let query = select(definition, &from, Some(&published), &condition, order.as_ref());
        let limit = if order.is_some() { format!(" LIMIT {}", session.options.chunk_size) } else { String::new() };
        session.sql.start(&format!("{query}{limit}; ROLLBACK")).await?;
        Ok(Some(Self { oid: *oid, table, purpose: Purpose::Chunk { order, rows: 0, last: None } }))
    }

    /// The inner error is the cause of a gap.
    async fn start_keys(
        listed: &Listed,
        keyed: &Keyed,
        keys: &BTreeSet<Key>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Result<Self, &'static str>> {
        let timeout =
            format!("SELECT set_config('lock_timeout', CASE WHEN {MAY_BE_SYNCHRONOUS} THEN '10s' ELSE '0' END, true)");
        let Some((table, from, published)) = lock(listed, &keyed.name, &timeout, session, batch).await? else {
            return Ok(Err("the table has left the publication"));
        };
        let definition = &table.definition;
        let renamed: Vec<_> = table.key_names().cloned().collect();
        let order = Order::of(definition, &keyed.columns).or_else(|| Order::of(definition, &renamed));
        let Some(order) = order.filter(|_| renamed.len() == keyed.columns.len()) else {
            return Ok(Err(HAS_ANOTHER_KEY));
        };
        let query = select(definition, &from, Some(&published), &order.among(keys), Some(&order));
        // Fails here if the keys do not fit the columns any more.
        session.sql.execute(&format!("SELECT count(*) FROM ({query}) result")).await?;
        session.sql.start(&format!("{query}; ROLLBACK")).await?;
        Ok(Ok(Self { oid: listed.oid, table, purpose: Purpose::Keys }))
    }

    async fn finish(self, session: &mut Session) -> anyhow::Result<()> {
        let is_last = !matches!(self.purpose, Purpose::Chunk { rows, .. } if rows >= session.options.chunk_size);
        let flushed = server::flushed_end(&mut session.sql).await?;
        let needs_visible_end = is_last && session.machine.is_backfilling(self.oid);
        let visible = if needs_visible_end { server::visible_end(&mut session.sql).await? } else { flushed };
        let end = ReadEnd { flushed, visible };
        match self.purpose {
            Purpose::Keys => session.machine.on_reread(Some(end)),
            Purpose::Chunk { last: None, .. } if !is_last => {
                session.machine.on_chunk(Chunk::Unreadable("no key of a whole chunk is valid UTF-8".to_owned()));
            }
            Purpose::Chunk { last, .. } => session.machine.on_chunk(Chunk::Read { last, is_last, end }),
        }
        Ok(())
    }
}

/// Writes the marker that ends a reread, which began at `start`.
pub(crate) async fn end_reread(
    oid: u32,
    start: Cut,
    cause: Cause,
    session: &mut Session,
    batch: &mut SourceBatch,
) -> anyhow::Result<()> {
    match lock_known(oid, session, batch).await {
        Ok(Some((table, ..))) => {
            let position = Position::new(format!("the end of the reread of {}", table.definition.name), None);
            batch.set_positions(move |_| position.clone());
            let mut marker = topics::marker(oid, &table.definition.name, Some(start), session);
            marker.is_routine = cause == Cause::Maintenance;
            let has_marker = session.events.end_reread(&table, &marker, batch);
            session.machine.on_erasure(has_marker);
        }
        Ok(None) => session.machine.on_chunk(Chunk::Busy),
        Err(error) => session.machine.on_chunk(failed_chunk(error)?),
    }
    session.sql.execute("ROLLBACK").await
}

/// As [`lock`], but also `None` while the table lacks the name that the last survey showed.
async fn lock_known(
    oid: u32,
    session: &mut Session,
    batch: &mut SourceBatch,
) -> anyhow::Result<Option<(Table, String, Published)>> {
    let known = session.machine.offset().tables().and_then(|tables| tables.by_id.get(&oid));
    let listed = catalog::table(&mut session.sql, oid).await?;
    let Some(listed) = listed.filter(|it| known.is_some_and(|known| known.name == it.name.to_string())) else {
        return Ok(None);
    };
    lock(&listed, &listed.name, YIELD_LOCKS, session, batch).await
}

/// Begins a transaction in which the table stays as it is. The settings and the topic go by `name`. Returns the table,
/// its [`relation`] and what is published of it, or `None` if nothing is.
async fn lock(
    listed: &Listed,
    name: &TableName,
    set_timeout: &str,
    session: &mut Session,
    batch: &mut SourceBatch,
) -> anyhow::Result<Option<(Table, String, Published)>> {
    let Session { options, database, sql, .. } = session;
    let from = relation(&listed.name, listed.is_partitioned);
    // Each query must see what has committed before it, whatever the role's default is.
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY";
    sql.execute(&format!("{begin}; {set_timeout}; SELECT FROM {from} LIMIT 0")).await?;
    let published = database.publication.published(sql, Some(listed.oid)).await?.remove(&listed.oid);
    // Another table may have taken the name before the lock was granted.
    let has_name = catalog::table(sql, listed.oid).await?.is_some_and(|now| now.name == listed.name);
    let Some(published) = published.filter(|_| has_name) else { return Ok(None) };
    let definition =
        definition(sql, &Listed { name: name.clone(), ..listed.clone() }, Some(&published), options).await?;
    if !options.captures(listed.oid, name) {
        return Ok(None);
    }
    Ok(Some((Table::new(definition, options, batch)?, from, published)))
}

/// Only a broken connection fails the task, because the stream may be fine.
fn failed_chunk(error: anyhow::Error) -> anyhow::Result<Chunk> {
    const TRANSIENT: [&str; 4] = [LOCK_NOT_AVAILABLE, "40", "53", "57014"];
    match ServerError::code(&error) {
        code if TRANSIENT.iter().any(|class| code.starts_with(class)) => Ok(Chunk::Busy),
        code if code.is_empty() || code.starts_with("57") || code.starts_with("08") => Err(error),
        _ => Ok(Chunk::Unreadable(format!("{error:#}"))),
    }
}

/// The cause of a gap, if a restart would fail in the same way and no privilege helps.
fn failed_keys(error: anyhow::Error, name: &TableName) -> anyhow::Result<&'static str> {
    let failure = format!("cannot read rows that shared or changed a key of {name}");
    match ServerError::code(&error) {
        LOCK_NOT_AVAILABLE => Ok(WAITS_FOR_CONNECTOR),
        code if code.starts_with("22") || code.starts_with("23") => Ok(HAS_ANOTHER_KEY),
        "42501" => Err(error.context(format!("{failure}, which needs: GRANT SELECT ON {} TO ...", name.quoted()))),
        _ => Err(error.context(failure)),
    }
}
