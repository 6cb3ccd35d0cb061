//! Merges the replicas' pages into one log, as often as the [`Table`] needs it.

use std::collections::VecDeque;

use vltava_types::{BrokerId, Offset};

use super::table::{Presence, Table};
use super::{Entry, Lacks, MAX_PAGE_ENTRIES, Page, Replicas};

/// Holds up to two pages of each replica.
#[derive(Debug)]
pub struct KeyComparison<'a> {
    replicas: &'a Replicas,
    /// One for each replica.
    cursors: Vec<Cursor>,
    table: Table<'a>,
}

#[derive(Debug)]
struct Cursor {
    unmerged: VecDeque<Entry>,
    /// Where the next page starts.
    next: Offset,
    end: Offset,
}

impl<'a> KeyComparison<'a> {
    #[must_use]
    pub fn new(replicas: &'a Replicas) -> Self {
        Self { replicas, cursors: cursors(replicas), table: Table::new(replicas) }
    }

    /// The pages to [`Self::receive`] next, each as a replica and a start. There are none once the comparison is complete.
    pub fn advance(&mut self, lacks: &mut Lacks) -> Vec<(BrokerId, Offset)> {
        loop {
            self.merge(lacks);
            let is_wanted = |cursor: &Cursor| cursor.next < cursor.end && cursor.unmerged.len() < MAX_PAGE_ENTRIES;
            let wanted = self.replicas.0.iter().zip(&self.cursors).filter(|(_, cursor)| is_wanted(cursor));
            let wanted = Vec::from_iter(wanted.map(|((id, _), cursor)| (*id, cursor.next)));
            if !wanted.is_empty() || !self.table.end_pass(lacks) {
                return wanted;
            }
            self.cursors = cursors(self.replicas);
        }
    }

    pub fn receive(&mut self, replica: BrokerId, page: Page) {
        let mut cursors = self.replicas.0.iter().zip(&mut self.cursors);
        let Some((_, cursor)) = cursors.find(|((id, _), _)| *id == replica) else { return };
        cursor.next = page.end;
        if !page.is_full() {
            cursor.end = cursor.end.min(page.end);
        }
        cursor.unmerged.extend(page.entries.into_iter().filter(|entry| entry.offset < cursor.end));
    }

    /// Takes the entries at the offsets that every replica's pages have reached.
    fn merge(&mut self, lacks: &mut Lacks) {
        let limit = self.cursors.iter().filter(|cursor| cursor.next < cursor.end).map(|cursor| cursor.next).min();
        while let Some(&entry) = self.cursors.iter().filter_map(|cursor| cursor.unmerged.front()).min()
            && limit.is_none_or(|limit| entry.offset < limit)
        {
            let mut presence = Presence::default();
            for (index, (cursor, (_, summary))) in self.cursors.iter_mut().zip(&self.replicas.0).enumerate() {
                if cursor.unmerged.pop_front_if(|first| *first == entry).is_some() {
                    presence.having |= 1 << index;
                } else if entry.offset < cursor.end && summary.covers(entry.offset) {
                    presence.lacking |= 1 << index;
                }
            }
            self.table.add(entry, presence, lacks);
        }
    }
}

fn cursors(replicas: &Replicas) -> Vec<Cursor> {
    let offsets = replicas.summaries().map(|summary| &summary.offsets);
    offsets.map(|offsets| Cursor { unmerged: VecDeque::new(), next: offsets.start, end: offsets.end }).collect()
}
