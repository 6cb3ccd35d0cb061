//! The rows that an interrupted snapshot has yet to read, and what that means for their changes.
//!
//! An update lacks its unchanged TOAST values, and no query can tell what they were at that time. So only the snapshot
//! may introduce such a row, also if the update moves it to a key that the snapshot has passed.
//!
//! A row that is inserted and deleted before the snapshot reads it would leave no record, but in an outbox it is an event.
//! So inserts are streamed if their table is an outbox or is empty in the snapshot, and from then on its deletes too.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;

use super::catalog::Definition;
use super::connection::Connection;
use super::offset::Cursor;
use super::order::Order;
use super::pgoutput::{Cell, Change};
use super::snapshot::Snapshot;
use super::source::Session;
use super::table::Table;

/// The offset holds the keys to which unread rows have moved.
const MAX_MOVED_KEYS: usize = 1000;
const MAX_MOVED_BYTES: usize = 64 * 1024;

const READ_AGAIN: &str = "the snapshot cannot continue without repeating rows; to allow that, stop the connector and \
    set vltava_snapshot_exact to false in its offset (PATCH /connectors/NAME/offsets)";

pub(super) struct Unread {
    tables: BTreeSet<u32>,
    /// The order of the cursor's table, if only a part of that is unread.
    split: Option<(u32, Order)>,
    omits: Omits,
    /// Whether the snapshot has rows of a table, as far as it was asked.
    has_rows: BTreeMap<u32, bool>,
}

/// Which changes of unread rows the stream leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Omits {
    /// The topics hold none of these rows, except in the tables that the cursor names.
    All,
    /// The topics may hold some, so only new rows that lack values are left out.
    Incomplete,
    /// The topics hold them from an earlier snapshot.
    Nothing,
}

impl Unread {
    /// `first` is the cursor's table, if the snapshot can read a part of it.
    pub(super) fn new(
        tables: BTreeSet<u32>,
        first: Option<&Definition>,
        cursor: &Cursor,
        omits: Omits,
    ) -> anyhow::Result<Self> {
        let mut unread = Self { tables, split: None, omits, has_rows: BTreeMap::new() };
        if let Some((definition, last)) = first.zip(cursor.last.as_ref()) {
            match Order::new(definition, true).filter(|order| order.checksum() == last.order) {
                Some(order) if unread.tables.contains(&cursor.table) => unread.split = Some((cursor.table, order)),
                _ => unread.allow_repeats(&format!("the key, columns or query of {} changed", definition.name))?,
            }
        }
        Ok(unread)
    }

    pub(super) fn omits_truncate(&self, cursor: &Cursor, oid: u32) -> bool {
        self.omits_deletes(cursor, oid) && self.tables.contains(&oid) && self.order(oid).is_none()
    }

    /// Removes from a change the rows that are left to the snapshot.
    pub(super) async fn filter(
        &mut self,
        snapshot: &mut Snapshot,
        session: &mut Session,
        table: &Table,
        change: &mut Change<'_>,
    ) -> anyhow::Result<()> {
        let Change { table: oid, old, new, is_update } = change;
        let (oid, definition, is_exact) = (*oid, &table.definition, self.omits == Omits::All);
        let is_incomplete = new.as_deref().is_some_and(|new| table.is_incomplete(new));
        let Some(cursor) = session.offset.cursor.as_mut().filter(|_| is_exact || is_incomplete) else { return Ok(()) };
        if !self.tables.contains(&oid) {
            return Ok(());
        }
        let mut is_unread = [false; 2];
        for (is_unread, row) in is_unread.iter_mut().zip([&*old, &*new]) {
            if let Some(row) = row {
                *is_unread = self.has_row(&mut session.sql, cursor, oid, definition, row).await?;
            }
        }
        let [is_old_unread, is_new_unread] = is_unread;
        let stays_unread = is_incomplete && is_old_unread;
        if let Some(old) = old.as_deref().filter(|_| is_old_unread) {
            self.follow_row(cursor, oid, definition, [Some(old), new.as_deref()], stays_unread && !is_new_unread)?;
        }
        let mut omits_new = (is_new_unread || stays_unread) && self.omits != Omits::Nothing;
        if is_exact && omits_new {
            if !is_incomplete && (!*is_update || cursor.streamed.contains(&oid)) {
                omits_new = !session.options.is_outbox(definition) && self.has_rows(snapshot, oid).await?;
            }
            // Without its key, a row that leaves the part that was read cannot be deleted from the topic.
            let stays_in_topic = !is_old_unread && old.as_deref().is_some_and(|old| table.lacks_key(old));
            if !omits_new || stays_in_topic {
                cursor.streamed.insert(oid);
            }
        }
        let moves = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| table.changes_key(old, new));
        // The router drops an update, and the snapshot will not read this row any more.
        let is_event =
            is_exact && is_old_unread && new.is_some() && !is_new_unread && session.options.is_outbox(definition);
        old.take_if(|_| if is_event || self.omits_deletes(cursor, oid) { is_old_unread } else { omits_new && !moves });
        new.take_if(|_| omits_new);
        Ok(())
    }

    fn omits_deletes(&self, cursor: &Cursor, oid: u32) -> bool {
        self.omits == Omits::All && !cursor.streamed.contains(&oid)
    }

    async fn has_rows(&mut self, snapshot: &mut Snapshot, oid: u32) -> anyhow::Result<bool> {
        Ok(match self.has_rows.entry(oid) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => *unknown.insert(snapshot.has_rows(oid).await?),
        })
    }

    fn order(&self, oid: u32) -> Option<&Order> {
        self.split.as_ref().filter(|(split, _)| *split == oid).map(|(_, order)| order)
    }

    async fn has_row(
        &self,
        connection: &mut Connection,
        cursor: &mut Cursor,
        oid: u32,
        definition: &Definition,
        row: &[Cell<'_>],
    ) -> anyhow::Result<bool> {
        let Some((order, last)) = self.order(oid).zip(cursor.last.as_ref()) else { return Ok(true) };
        let Some(key) = order.key(definition, row) else {
            self.rewind(cursor, &format!("the key or columns of {} changed", definition.name))?;
            return Ok(true);
        };
        Ok(last.moved.contains(&key) || order.follows(connection, &key, &last.key).await?)
    }

    /// Updates the moved keys for a change of an unread row. If `has_moved`, its new key becomes one of them.
    fn follow_row(
        &self,
        cursor: &mut Cursor,
        oid: u32,
        definition: &Definition,
        rows: [Option<&[Cell<'_>]>; 2],
        has_moved: bool,
    ) -> anyhow::Result<()> {
        let Some((order, last)) = self.order(oid).zip(cursor.last.as_mut()) else { return Ok(()) };
        let [from, to] = rows.map(|row| order.key(definition, row?));
        if let Some(from) = from.filter(|from| to.as_ref() != Some(from)) {
            last.moved.remove(&from);
        }
        last.moved.extend(to.filter(|_| has_moved));
        let bytes: usize = last.moved.iter().flatten().map(String::len).sum();
        if last.moved.len() > MAX_MOVED_KEYS || bytes > MAX_MOVED_BYTES {
            self.rewind(cursor, &format!("too many rows of {} with TOAST values got new keys", definition.name))?;
        }
        Ok(())
    }

    /// Has the snapshot read the cursor's table from its start.
    fn rewind(&self, cursor: &mut Cursor, cause: &str) -> anyhow::Result<()> {
        self.allow_repeats(cause)?;
        cursor.last = None;
        Ok(())
    }

    fn allow_repeats(&self, cause: &str) -> anyhow::Result<()> {
        if self.omits == Omits::All {
            bail!("{cause} while its snapshot was interrupted, so {READ_AGAIN}");
        }
        tracing::info!("{cause} while its snapshot was interrupted, so the table is read again");
        Ok(())
    }
}
