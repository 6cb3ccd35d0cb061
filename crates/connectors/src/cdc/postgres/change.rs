//! Turns one insert, update or delete into records, and tells the machine what it needs to know of the rows.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::{anyhow, ensure};
use vltava_connect_api::SourceBatch;

use super::descriptions::{Described, note_labels};
use super::order::{INTEGER_OIDS, UUID_OID};
use super::pgoutput::Change;
use super::read::Keyed;
use super::session::Session;
use super::snapshot::Snapshot;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::rereads::RowKey;
use crate::cdc::machine::unread::{ChangeFacts, MustRepeat, Place};
use crate::cdc::records::definition::Column;
use crate::cdc::records::options::Operation;
use crate::cdc::records::row::Cell;
use crate::cdc::records::table::{Table, Uniqueness};

/// What the changes of the open transaction have in common.
#[derive(Default)]
pub(crate) struct Changes {
    /// By OID, the tables whose keys may have to be read again, as they were at the time of the change.
    pub(crate) keyed: HashMap<u32, Keyed>,
}

/// The circumstances of a change.
pub(crate) struct Context<'a> {
    pub(crate) lsn: Lsn,
    /// An earlier run has written it, so it changes no state.
    pub(crate) is_replay: bool,
    /// The one with which the stream catches up.
    pub(crate) snapshot: Option<&'a mut Snapshot>,
}

impl Changes {
    /// The inner error is that of a change that cannot become a record.
    pub(crate) async fn write(
        &mut self,
        mut change: Change<'_>,
        described: &mut Described,
        Context { lsn, is_replay, snapshot }: Context<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let Some(table) = &mut described.table else { return Ok(Ok(())) };
        let is_whole = |row: &Vec<Cell<'_>>| row.len() == table.definition.columns.len();
        ensure!(
            change.old.iter().chain(&change.new).all(is_whole),
            "a row of {} has other columns",
            table.definition.name
        );
        complete_rows(&mut change, table, described.has_partial_old_rows);
        for row in [&change.old, &change.new].into_iter().flatten() {
            if !table.admits(row) {
                let mut definition = table.definition.clone();
                definition.admit(&mut session.sql, row).await?;
                note_labels(change.table, &definition, Some(&table.definition), &mut session.machine);
                *table = Table::new(definition, &session.options, batch)?;
            }
        }
        let table = &*table;
        let has_old_row = change.old.is_some();
        let has_new_row = change.new.is_some();
        if let Some(snapshot) = snapshot {
            omit_unread(&mut change, table, snapshot, is_replay, session).await?;
        }
        let Change { table: oid, old, new, is_update } = change;
        let old = old.as_deref();
        let new = new.as_deref();
        let moves = old.zip(new).is_some_and(|(old, new)| table.changes_key(old, new));
        // An update that lost its old row above has moved a row into the part that was read.
        let creates = moves || !is_update || (has_old_row && old.is_none());
        let precedes_index = described.constrained_at.is_some_and(|end| lsn < end);
        let is_incomplete = || new.is_some_and(|new| table.is_incomplete(new));
        if !is_replay && (precedes_index || table.uniqueness == Uniqueness::Deferrable) {
            if precedes_index || (has_new_row && new.is_none()) {
                session.machine.rereads().distrust_all_keys();
            }
            if creates || new.is_none() {
                let [old, new] = [old, new].map(|row| self.key(oid, table, row?));
                session.machine.rereads().on_shared_key(oid, old, new, is_incomplete());
            }
        }
        if !is_replay
            && has_old_row
            && is_incomplete()
            && session.machine.is_backfilling(oid)
            && let Some(RowKey { key, .. }) = new.and_then(|new| self.key(oid, table, new))
        {
            session.machine.rereads().add(oid, key);
        }
        let events = &mut session.events;
        let written = match (old, new) {
            (Some(old), Some(new)) if moves => events.change_key(table, old, new, batch),
            (_, Some(new)) if creates => events.create(table, Operation::Create, new, batch),
            (old, Some(new)) => events.update(table, old, new, batch),
            (Some(old), None) => events.delete(table, old, batch),
            (None, None) => Ok(()),
        };
        Ok(written.map_err(|error| error.context(format!("table {}", table.definition.name))))
    }

    /// `None` if the table has no key, or the row lacks it.
    fn key(&mut self, oid: u32, table: &Table, row: &[Cell<'_>]) -> Option<RowKey> {
        let definition = &table.definition;
        let mut hasher = DefaultHasher::new();
        let mut key = Vec::new();
        oid.hash(&mut hasher);
        for position in table.key_names().filter_map(|name| definition.position(name)) {
            let text = row[position].text()?;
            if has_one_spelling(&definition.columns[position]) {
                text.hash(&mut hasher);
            }
            key.push(text.to_owned());
        }
        let keyed = || Keyed { name: definition.name.clone(), columns: table.key_names().cloned().collect() };
        self.keyed.entry(oid).or_insert_with(keyed);
        (!key.is_empty()).then(|| RowKey { key, hash: hasher.finish() })
    }
}

/// The error of an exact snapshot that cannot stay exact.
pub(crate) fn must_repeat(cause: MustRepeat, snapshot: Option<&Snapshot>) -> anyhow::Error {
    let table = snapshot.and_then(|snapshot| snapshot.first.as_ref()).map(|(name, _)| format!(" of {name}"));
    anyhow!(
        "the interrupted snapshot{} cannot continue without repeating rows, because {cause}; to allow that, stop the \
         connector and set vltava_snapshot_exact to false in its offset (PATCH /connectors/NAME/offsets)",
        table.unwrap_or_default()
    )
}

/// Marks what the old row lacks, and gives the new row the unchanged values that the old one has.
fn complete_rows(change: &mut Change<'_>, table: &Table, has_partial_old_rows: bool) {
    let Some(old) = &mut change.old else { return };
    // A partition logs only its own identity, and the stream sends that as the root's whole row, with nulls.
    if has_partial_old_rows {
        let is_indexed = |name| table.definition.indexes.iter().any(|index| index.columns.contains(name));
        if old.iter().zip(&table.definition.columns).all(|(cell, it)| *cell == Cell::Null || is_indexed(&it.name)) {
            old.iter_mut().filter(|cell| **cell == Cell::Null).for_each(|cell| *cell = Cell::Absent);
        }
    }
    let pairs = change.new.iter_mut().flatten().zip(old.iter());
    pairs.filter(|(new, old)| **new == Cell::Unchanged && old.bytes().is_some()).for_each(|(new, old)| *new = *old);
}

/// Removes from a change the rows that are left to the snapshot.
async fn omit_unread(
    change: &mut Change<'_>,
    table: &Table,
    snapshot: &mut Snapshot,
    is_replay: bool,
    session: &mut Session,
) -> anyhow::Result<()> {
    let oid = change.table;
    let old = change.old.as_deref();
    let new = change.new.as_deref();
    let is_incomplete = new.is_some_and(|new| table.is_incomplete(new));
    let Some((unread, cursor)) = session.machine.unread().filter(|(unread, _)| unread.concerns(oid, is_incomplete))
    else {
        return Ok(());
    };
    let order = snapshot.first.as_ref().and_then(|(_, order)| order.as_ref()).filter(|_| unread.splits(cursor, oid));
    let mut places = [None, None];
    for (place, row) in places.iter_mut().zip([old, new]) {
        let Some(row) = row else { continue };
        let place = place.insert(Place::default());
        if let Some((order, last)) = order.zip(cursor.last.as_ref()) {
            place.key = order.key(&table.definition, row);
            if let Some(key) = &place.key {
                place.follows_cursor = order.follows(&mut session.sql, key, &last.key).await?;
            }
        }
    }
    let [old_place, new_place] = places;
    let mut facts = ChangeFacts {
        table: oid,
        old: old_place,
        new: new_place,
        is_update: change.is_update,
        is_incomplete,
        changes_key: old.zip(new).is_some_and(|(old, new)| table.changes_key(old, new)),
        old_lacks_key: old.is_some_and(|old| table.lacks_key(old)),
        is_outbox: session.options.is_outbox(table.definition.columns.iter().map(|column| &column.name)),
        is_empty: false,
    };
    facts.is_empty = unread.asks_if_empty(cursor, &facts) && !facts.is_outbox && snapshot.is_empty(oid).await?;
    let omitted = session.machine.omit_unread(&facts, is_replay).map_err(|cause| must_repeat(cause, Some(snapshot)))?;
    change.old.take_if(|_| omitted.old);
    change.new.take_if(|_| omitted.new);
    Ok(())
}

/// Whether equal values always have the same text, unlike `1` and `1.0` in `numeric`.
fn has_one_spelling(column: &Column) -> bool {
    const TEXT_AND_VARCHAR: [u32; 2] = [25, 1043];
    INTEGER_OIDS.contains(&column.type_oid)
        || column.type_oid == UUID_OID
        || (TEXT_AND_VARCHAR.contains(&column.type_oid) && column.cast.ends_with("pg_catalog.\"default\""))
}
