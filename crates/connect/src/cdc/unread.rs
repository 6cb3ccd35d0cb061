//! The rows that an interrupted snapshot has yet to read, and what that means for their changes.
//!
//! An update lacks its unchanged TOAST values, and no query can tell what they were at that time. So only the snapshot
//! may introduce such a row, also if the update moves it to a key that the snapshot has passed.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};

use super::catalog::Definition;
use super::connection::Connection;
use super::offset::Cursor;
use super::order::Order;
use super::pgoutput::{Cell, Change};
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
}

/// Which changes of unread rows the stream leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Omits {
    /// The topics hold none of these rows.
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
        let mut unread = Self { tables, split: None, omits };
        if let Some((definition, last)) = first.zip(cursor.last.as_ref()) {
            match Order::new(definition, true).filter(|order| order.checksum() == last.order) {
                Some(order) if unread.tables.contains(&cursor.table) => unread.split = Some((cursor.table, order)),
                _ => unread.allow_repeats(&format!("the key, columns or query of {} changed", definition.name))?,
            }
        }
        Ok(unread)
    }

    pub(super) fn omits_truncate(&self, oid: u32) -> bool {
        self.omits == Omits::All && self.tables.contains(&oid) && self.order(oid).is_none()
    }

    /// Removes from a change the rows that are left to the snapshot.
    pub(super) async fn filter(
        &self,
        connection: &mut Connection,
        cursor: &mut Cursor,
        table: &Table,
        change: &mut Change<'_>,
    ) -> anyhow::Result<()> {
        let Change { table: oid, old, new, .. } = change;
        let is_incomplete = new.as_ref().is_some_and(|new| table.positions().any(|at| new[at] == Cell::Unchanged));
        if !self.tables.contains(oid) || (self.omits != Omits::All && !is_incomplete) {
            return Ok(());
        }
        let mut is_unread = [false; 2];
        for (is_unread, row) in is_unread.iter_mut().zip([&*old, &*new]) {
            if let Some(row) = row {
                *is_unread = self.has_row(connection, cursor, *oid, &table.definition, row).await?;
            }
        }
        let [is_old_unread, mut is_new_unread] = is_unread;
        if let Some(new) = new.as_ref().filter(|_| is_incomplete && is_old_unread && !is_new_unread) {
            self.add_row(cursor, *oid, &table.definition, new)?;
            is_new_unread = true;
        }
        let moves = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| table.changes_key(old, new));
        let (omits_old, omits_new) = match self.omits {
            Omits::All => (is_old_unread, is_new_unread),
            Omits::Incomplete => (is_new_unread && !moves, is_new_unread),
            Omits::Nothing => (false, false),
        };
        old.take_if(|_| omits_old);
        new.take_if(|_| omits_new);
        Ok(())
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

    fn add_row(&self, cursor: &mut Cursor, oid: u32, definition: &Definition, row: &[Cell<'_>]) -> anyhow::Result<()> {
        let Some((order, last)) = self.order(oid).zip(cursor.last.as_mut()) else { return Ok(()) };
        last.moved.insert(order.key(definition, row).context("a moved row lacks its key")?);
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
