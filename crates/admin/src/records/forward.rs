//! Reads partitions in the order of their offsets, until a page is full or, as a tail, without an end.

use std::collections::BTreeMap;

use serde_json::Value;
use vltava_client::ConsumerRecord;

use super::scan::{Decodings, Progress, Ranges, Scan};
use super::selection::Selection;

pub struct Forward {
    selection: Selection,
    unread: Ranges,
    is_assigned: bool,
    /// Beyond the limit, a tail replaces older records with newer ones. Otherwise the limit ends the read.
    is_tail: bool,
    /// By timestamp, partition and offset.
    found: BTreeMap<(i64, i32, i64), Value>,
    scanned: u64,
    matched: usize,
}

impl Forward {
    #[must_use]
    pub fn new(selection: Selection, mut unread: Ranges, is_tail: bool) -> Self {
        unread.retain(|_, range| !range.is_empty());
        Self { selection, unread, is_assigned: false, is_tail, found: BTreeMap::new(), scanned: 0, matched: 0 }
    }

    fn is_full(&self) -> bool {
        !self.is_tail && self.matched >= self.selection.limit
    }
}

impl Scan for Forward {
    fn next_assignment(&mut self) -> Option<Vec<(i32, i64)>> {
        let was_assigned = std::mem::replace(&mut self.is_assigned, true);
        (!was_assigned).then(|| self.unread.iter().map(|(partition, range)| (*partition, range.start)).collect())
    }

    fn take(&mut self, records: &[ConsumerRecord], decodings: &Decodings) {
        let mut matches = Vec::new();
        for record in records {
            if self.is_full() {
                break;
            }
            let offset = record.offset.value();
            let is_wanted = self.unread.get(&record.partition).is_some_and(|r| (r.start..r.end).contains(&offset));
            self.advance(record.partition, offset.saturating_add(1));
            self.scanned += u64::from(is_wanted);
            if is_wanted && self.selection.matches(record, decodings) {
                self.matched += 1;
                matches.push(record);
            }
        }
        // Newest first, so that few records are encoded only to be replaced.
        let limit = self.selection.limit;
        for record in matches.into_iter().rev() {
            let key = (record.timestamp.value(), record.partition, record.offset.value());
            if self.found.len() < limit || self.found.first_key_value().is_some_and(|(oldest, _)| *oldest < key) {
                self.found.insert(key, (self.selection.render)(record, decodings));
            }
            if self.found.len() > limit {
                self.found.pop_first();
            }
        }
    }

    fn advance(&mut self, partition: i32, position: i64) -> bool {
        // The consumer is past the records that did not fit on the page.
        if self.is_full() {
            return true;
        }
        let Some(range) = self.unread.get_mut(&partition) else { return true };
        range.start = range.start.max(position);
        let is_finished = range.is_empty();
        if is_finished {
            self.unread.remove(&partition);
        }
        is_finished
    }

    fn awaited(&self) -> Option<(i32, i64)> {
        self.unread.first_key_value().filter(|_| !self.is_tail).map(|(partition, range)| (*partition, range.start))
    }

    fn is_done(&self) -> bool {
        self.is_full() || self.unread.is_empty()
    }

    fn report(&mut self) -> (Vec<Value>, Progress) {
        let records = std::mem::take(&mut self.found).into_values().collect();
        let unread = self.unread.clone();
        let filter_warnings = self.selection.filter_warnings();
        (
            records,
            Progress { scanned: self.scanned, matched: self.matched, is_full: self.is_full(), unread, filter_warnings },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::scan::Range;
    use super::super::selection::tests::{record, selection};
    use super::*;

    /// Scans offsets 0 to 5 of a partition that ended at 5 when the read began. Odd offsets hold "Ódd.".
    fn scan(is_tail: bool, query: &str, limit: usize) -> (Vec<i64>, Option<i64>) {
        let mut scan = Forward::new(selection(query, limit), [(0, Range { start: 0, end: 5 })].into(), is_tail);
        let log = (0..6).map(|offset| record(0, offset, offset, if offset % 2 == 1 { "Ódd." } else { "even" }));
        for records in log.collect::<Vec<_>>().chunks(4) {
            scan.take(records, &Decodings::default());
            scan.advance(0, records[records.len() - 1].offset.value() + 1);
        }
        let offsets = scan.found.keys().map(|(_, _, offset)| *offset).collect();
        (offsets, scan.report().1.open_ranges().next().map(|(_, range)| range.start))
    }

    #[test]
    fn a_full_page_continues_after_its_last_record() {
        assert_eq!(scan(false, "", 3), (vec![0, 1, 2], Some(3)));
        assert_eq!(scan(false, "ódd", 1), (vec![1], Some(2)));
    }

    #[test]
    fn a_search_is_literal_and_stops_at_the_end_that_it_began_with() {
        assert_eq!(scan(false, ".", 50), (vec![1, 3], None));
    }

    #[test]
    fn in_a_tail_newer_records_replace_older_ones() {
        assert_eq!(scan(true, "", 2), (vec![3, 4], None));
    }
}
