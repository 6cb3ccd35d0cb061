//! The rows that an interrupted snapshot has yet to read, and what that means for their changes.
//!
//! An update lacks its unchanged TOAST values, and no query can tell what they were at that time. So only the snapshot
//! may introduce such a row, also if the update moves it to a key that the snapshot has passed.
//!
//! A row that is inserted and deleted before the snapshot reads it would leave no record, but in an outbox it is an event.
//! So inserts are streamed if their table is an outbox or is empty in the snapshot, and from then on its deletes too.

use std::collections::BTreeSet;

use super::cursor::{Cursor, Key};

/// The offset holds the keys to which unread rows have moved.
const MAX_MOVED_KEYS: usize = 1000;
const MAX_MOVED_BYTES: usize = 64 * 1024;

pub(crate) struct Unread {
    tables: BTreeSet<u32>,
    /// Whether only a part of the cursor's table is unread.
    is_split: bool,
    omits: Omits,
}

/// Which changes of unread rows the stream leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Omits {
    /// The topics hold none of these rows, except in the tables that the cursor names.
    All,
    /// The topics may hold some, so only new rows that lack values are left out.
    Incomplete,
    /// The topics hold them from an earlier snapshot.
    Nothing,
}

/// What the decision about a change depends on.
pub(crate) struct ChangeFacts {
    pub(crate) table: u32,
    pub(crate) old: Option<Place>,
    pub(crate) new: Option<Place>,
    pub(crate) is_update: bool,
    /// Whether the new row lacks large values.
    pub(crate) is_incomplete: bool,
    pub(crate) changes_key: bool,
    pub(crate) old_lacks_key: bool,
    pub(crate) is_outbox: bool,
    /// Whether the snapshot has no row of the table. Needed only if [`Unread::asks_if_empty`].
    pub(crate) is_empty: bool,
}

/// Where a row is in the order of the cursor's table. Needed only if [`Unread::splits`] that table.
#[derive(Default)]
pub(crate) struct Place {
    /// `None` if the row lacks a column of the order.
    pub(crate) key: Option<Key>,
    pub(crate) follows_cursor: bool,
}

/// Which rows of a change are left to the snapshot.
#[derive(Clone, Copy, Default)]
pub(crate) struct Omitted {
    pub(crate) old: bool,
    pub(crate) new: bool,
}

/// Why an exact snapshot would have to read rows of the cursor's table again.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum MustRepeat {
    #[error("its key, columns or query changed")]
    OtherOrder,
    #[error("too many of its rows with TOAST values got new keys")]
    TooManyMoves,
}

impl Unread {
    /// `order` is the checksum of the order in which the snapshot can read the cursor's table, if it still has that.
    pub(crate) fn new(
        tables: BTreeSet<u32>,
        order: Option<Option<u32>>,
        cursor: &Cursor,
        omits: Omits,
    ) -> Result<Self, MustRepeat> {
        let mut unread = Self { tables, is_split: false, omits };
        if let Some((order, last)) = order.zip(cursor.last.as_ref()) {
            unread.is_split = order == Some(last.order) && unread.tables.contains(&cursor.table);
            if !unread.is_split {
                unread.allow_repeats(MustRepeat::OtherOrder)?;
            }
        }
        Ok(unread)
    }

    /// Whether [`Unread::decide`] may leave out a part of such a change.
    pub(crate) fn concerns(&self, table: u32, is_incomplete: bool) -> bool {
        (self.omits == Omits::All || is_incomplete) && self.tables.contains(&table)
    }

    pub(crate) fn splits(&self, cursor: &Cursor, table: u32) -> bool {
        self.is_split && cursor.table == table
    }

    pub(crate) fn asks_if_empty(&self, cursor: &Cursor, change: &ChangeFacts) -> bool {
        self.omits == Omits::All
            && change.new.is_some()
            && !change.is_incomplete
            && (!change.is_update || cursor.streamed.contains(&change.table))
    }

    pub(crate) fn omits_truncate(&self, cursor: &Cursor, table: u32) -> bool {
        self.omits_deletes(cursor, table) && self.tables.contains(&table) && !self.splits(cursor, table)
    }

    pub(crate) fn decide(&self, cursor: &mut Cursor, change: &ChangeFacts) -> Result<Omitted, MustRepeat> {
        let table = change.table;
        let is_exact = self.omits == Omits::All;
        let is_old_unread = self.has_row(cursor, table, change.old.as_ref())?;
        let is_new_unread = self.has_row(cursor, table, change.new.as_ref())?;
        let stays_unread = change.is_incomplete && is_old_unread;
        if is_old_unread && self.splits(cursor, table) {
            self.follow_row(cursor, change, stays_unread && !is_new_unread)?;
        }
        let mut omits_new = (is_new_unread || stays_unread) && self.omits != Omits::Nothing;
        if is_exact && omits_new {
            if self.asks_if_empty(cursor, change) {
                omits_new = !change.is_outbox && !change.is_empty;
            }
            // Without its key, a row that leaves the part that was read cannot be deleted from the topic.
            if !omits_new || (!is_old_unread && change.old_lacks_key) {
                cursor.streamed.insert(table);
            }
        }
        // The router drops an update, and the snapshot will not read this row any more.
        let is_event = is_exact && is_old_unread && change.new.is_some() && !is_new_unread && change.is_outbox;
        let omits_old = if is_event || self.omits_deletes(cursor, table) {
            is_old_unread
        } else {
            omits_new && !change.changes_key
        };
        Ok(Omitted { old: omits_old, new: omits_new })
    }

    fn omits_deletes(&self, cursor: &Cursor, table: u32) -> bool {
        self.omits == Omits::All && !cursor.streamed.contains(&table)
    }

    fn has_row(&self, cursor: &mut Cursor, table: u32, place: Option<&Place>) -> Result<bool, MustRepeat> {
        let Some(place) = place else { return Ok(false) };
        let Some(last) = cursor.last.as_ref().filter(|_| self.splits(cursor, table)) else { return Ok(true) };
        match &place.key {
            Some(key) => Ok(place.follows_cursor || last.moved.contains(key)),
            None => self.rewind(cursor, MustRepeat::OtherOrder).map(|()| true),
        }
    }

    /// Updates the moved keys for a change of an unread row. If `has_moved`, its new key becomes one of them.
    fn follow_row(&self, cursor: &mut Cursor, change: &ChangeFacts, has_moved: bool) -> Result<(), MustRepeat> {
        let Some(last) = &mut cursor.last else { return Ok(()) };
        let [from, to] = [&change.old, &change.new].map(|place| place.as_ref()?.key.as_ref());
        if let Some(from) = from.filter(|from| to != Some(from)) {
            last.moved.remove(from);
        }
        last.moved.extend(to.filter(|_| has_moved).cloned());
        let bytes: usize = last.moved.iter().flatten().map(String::len).sum();
        if last.moved.len() > MAX_MOVED_KEYS || bytes > MAX_MOVED_BYTES {
            self.rewind(cursor, MustRepeat::TooManyMoves)?;
        }
        Ok(())
    }

    /// Has the snapshot read the cursor's table from its start.
    fn rewind(&self, cursor: &mut Cursor, cause: MustRepeat) -> Result<(), MustRepeat> {
        self.allow_repeats(cause)?;
        cursor.last = None;
        Ok(())
    }

    fn allow_repeats(&self, cause: MustRepeat) -> Result<(), MustRepeat> {
        if self.omits == Omits::All { Err(cause) } else { Ok(()) }
    }
}
