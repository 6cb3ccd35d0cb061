//! Reads partitions from their ends towards their starts, and merges them by timestamp.
//!
//! A log can be fetched only forwards, so the scan reads windows of offsets, each below the one before. Offsets say
//! little about the number of records: markers, aborted transactions and compaction leave gaps of any length. A window
//! therefore doubles while it is cheap, and one that turns out too expensive is given up for its upper part.
//!
//! A partition's records are sent in descending order of offset, whatever their timestamps. One offset per partition
//! thus says where to continue, and no record is skipped or repeated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde_json::Value;
use vltava_client::ConsumerRecord;

use super::scan::{Decodings, Progress, Range, Ranges, Scan};
use super::selection::{Selection, parts};

/// The windows that are read at once. Each may hold a page of records.
pub const MAX_WINDOWS: usize = 32;

/// The offsets in the first windows of all partitions together.
const FIRST_OFFSETS: usize = 20_000;

/// A record costs its bytes and this.
const RECORD_COST: usize = 64;
const MAX_WINDOW_COST: usize = if cfg!(test) { 20 * RECORD_COST } else { 4 * 1024 * 1024 };

pub struct Backward {
    selection: Selection,
    partitions: BTreeMap<i32, Partition>,
    windows: BTreeMap<i32, Window>,
    /// The matches that wait for partitions which may have newer ones, by merge time, partition and offset. With
    /// those released, they are at most a page.
    held: BTreeMap<(i64, i32, i64), Held>,
    released: Vec<Value>,
    matched: usize,
}

struct Partition {
    range: Range,
    /// Every match from here to the end is held or released.
    read: Boundary,
    /// The offsets in its next window.
    width: i64,
    /// The least timestamp of its matches so far. A match is merged at this time, which keeps the offsets in order.
    merge_time: i64,
    /// The timestamp of the lowest record read, as an estimate of the newest one that is unread.
    unread_time: i64,
    /// A match did not fit on the page, so no lower one will.
    has_overflowed: bool,
}

/// An offset, and the number of records from it to the end of the partition's range.
#[derive(Clone, Copy)]
struct Boundary {
    offset: i64,
    scanned: u64,
}

#[derive(Default)]
struct Window {
    start: i64,
    position: i64,
    end: i64,
    scanned: u64,
    cost: usize,
    first_timestamp: Option<i64>,
    /// The last matches: as many as still fit in the page, plus one.
    matches: VecDeque<Match>,
}

struct Match {
    offset: i64,
    timestamp: i64,
    /// The window's records up to and including this one.
    scanned: u64,
    record: Value,
}

struct Held {
    /// Where to continue if the record is not sent.
    above: Boundary,
    record: Value,
}

impl Backward {
    #[must_use]
    pub fn new(selection: Selection, mut ranges: Ranges) -> Self {
        ranges.retain(|_, range| !range.is_empty());
        let width = selection.limit.min(FIRST_OFFSETS.div_ceil(ranges.len().max(1))) as i64;
        let partition = |range: Range| Partition {
            range,
            read: Boundary { offset: range.end, scanned: 0 },
            width,
            merge_time: i64::MAX,
            unread_time: i64::MAX,
            has_overflowed: false,
        };
        Self {
            selection,
            partitions: ranges.into_iter().map(|(index, range)| (index, partition(range))).collect(),
            windows: BTreeMap::new(),
            held: BTreeMap::new(),
            released: Vec::new(),
            matched: 0,
        }
    }

    fn remaining_records(&self) -> usize {
        self.selection.limit - self.matched
    }

    /// The partitions that may have more for this page, each with the newest time expected of it.
    fn unfinished(&self) -> impl Iterator<Item = (i32, i64)> {
        let open = self.partitions.iter().filter(|(_, p)| !p.has_overflowed && p.range.start < p.read.offset);
        open.map(|(index, partition)| (*index, partition.unread_time.min(partition.merge_time)))
    }

    fn complete(&mut self, index: i32, window: Window) {
        let partition = self.partitions.get_mut(&index).expect("a window belongs to a partition");
        // Another partition's window may have pushed a higher match off the page meanwhile.
        if partition.has_overflowed {
            return;
        }
        let scanned = partition.read.scanned + window.scanned;
        partition.read = Boundary { offset: window.start, scanned };
        partition.unread_time = window.first_timestamp.unwrap_or(partition.unread_time);
        if window.cost < MAX_WINDOW_COST / 2 {
            partition.width = partition.width.saturating_mul(2);
        }
        for found in window.matches.into_iter().rev() {
            partition.merge_time = partition.merge_time.min(found.timestamp);
            let above = Boundary { offset: found.offset + 1, scanned: scanned - found.scanned };
            self.held.insert((partition.merge_time, index, found.offset), Held { above, record: found.record });
        }
        while self.held.len() > self.remaining_records()
            && let Some(((_, index, _), dropped)) = self.held.pop_first()
        {
            let partition = self.partitions.get_mut(&index).expect("a match belongs to a partition");
            (partition.read, partition.has_overflowed) = (dropped.above, true);
        }
    }

    fn release_from(&mut self, time: i64) {
        let newest = self.held.split_off(&(time, i32::MIN, i64::MIN));
        self.matched += newest.len();
        self.released.extend(newest.into_values().rev().map(|held| held.record));
    }

    /// Where a continued read begins in each partition.
    fn boundaries(&self) -> BTreeMap<i32, Boundary> {
        let mut boundaries: BTreeMap<_, _> = self.partitions.iter().map(|(index, p)| (*index, p.read)).collect();
        for ((_, index, _), held) in &self.held {
            boundaries.insert(*index, held.above);
        }
        boundaries
    }
}

impl Scan for Backward {
    fn next_assignment(&mut self) -> Option<Vec<(i32, i64)>> {
        if !self.windows.is_empty() {
            return None;
        }
        // Once there is a page of matches, only partitions that may have newer ones are read.
        let oldest =
            self.held.keys().next().filter(|_| self.held.len() == self.remaining_records()).map(|(time, ..)| *time);
        let mut wanted: Vec<_> = self.unfinished().filter(|(_, time)| oldest < Some(*time)).collect();
        if wanted.len() > MAX_WINDOWS {
            wanted.select_nth_unstable_by_key(MAX_WINDOWS, |(_, time)| Reverse(*time));
        }
        for (index, _) in wanted.into_iter().take(MAX_WINDOWS) {
            let Partition { range, read, width, .. } = &self.partitions[&index];
            let start = range.start.max(read.offset - width);
            self.windows.insert(index, Window { start, position: start, end: read.offset, ..Window::default() });
        }
        Some(self.windows.iter().map(|(index, window)| (*index, window.start)).collect())
    }

    fn take(&mut self, records: &[ConsumerRecord], decodings: &Decodings) {
        let remaining_records = self.remaining_records();
        for record in records {
            let offset = record.offset.value();
            let timestamp = record.timestamp.value();
            let Some(window) = self.windows.get_mut(&record.partition) else { continue };
            if (window.position..window.end).contains(&offset) {
                window.scanned += 1;
                window.cost += RECORD_COST + parts(record).map(Bytes::len).sum::<usize>();
                window.first_timestamp.get_or_insert(timestamp);
                if self.selection.matches(record, decodings) {
                    let record = (self.selection.render)(record, decodings);
                    window.matches.push_back(Match { offset, timestamp, scanned: window.scanned, record });
                    window.matches.drain(..window.matches.len().saturating_sub(remaining_records + 1));
                }
            }
            self.advance(record.partition, offset.saturating_add(1));
        }
    }

    fn advance(&mut self, index: i32, position: i64) -> bool {
        let Some(window) = self.windows.get_mut(&index) else { return true };
        window.position = window.position.max(position);
        let left = window.end - window.position;
        let is_too_wide = window.cost > MAX_WINDOW_COST && left > window.scanned as i64;
        if left > 0 && !is_too_wide {
            return false;
        }
        let window = self.windows.remove(&index).expect("it was just found");
        if is_too_wide {
            self.partitions.get_mut(&index).expect("a window belongs to a partition").width = left / 2;
        } else {
            self.complete(index, window);
        }
        if self.windows.is_empty() {
            self.release_from(self.unfinished().map(|(_, time)| time).max().unwrap_or(i64::MIN));
        }
        true
    }

    fn awaited(&self) -> Option<(i32, i64)> {
        self.windows.first_key_value().map(|(index, window)| (*index, window.position))
    }

    fn is_done(&self) -> bool {
        self.remaining_records() == 0 || (self.held.is_empty() && self.unfinished().next().is_none())
    }

    /// If the time did not suffice to read every partition, it would not in the next response either. The records are
    /// then released without strict ordering.
    fn on_timeout(&mut self) {
        if self.boundaries().iter().all(|(index, boundary)| boundary.offset == self.partitions[index].range.end) {
            self.release_from(i64::MIN);
        }
    }

    fn report(&mut self) -> (Vec<Value>, Progress) {
        let boundaries = self.boundaries();
        let below = |(index, boundary): (&i32, &Boundary)| {
            (*index, Range { start: self.partitions[index].range.start, end: boundary.offset })
        };
        let progress = Progress {
            scanned: boundaries.values().map(|boundary| boundary.scanned).sum(),
            matched: self.matched,
            is_full: self.remaining_records() == 0,
            unread: boundaries.iter().map(below).collect(),
            filter_warnings: self.selection.filter_warnings(),
        };
        (std::mem::take(&mut self.released), progress)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::selection::tests::{record, selection};
    use super::*;

    /// What a reader got from all responses.
    #[derive(Default)]
    struct Outcome {
        records: Vec<(i32, i64)>,
        scanned: u64,
        fetched: usize,
    }

    /// Reads until the logs are exhausted or there are `wanted` records. A response times out after `polls` polls.
    fn read(logs: &[Vec<ConsumerRecord>], limit: usize, polls: usize, wanted: usize) -> Outcome {
        // A marker follows the last record.
        let end = |log: &[ConsumerRecord]| log.last().map_or(0, |record| record.offset.value()) + 2;
        let mut unread: Ranges =
            (0..).zip(logs).map(|(index, log)| (index, Range { start: 0, end: end(log) })).collect();
        let mut outcome = Outcome::default();
        while !unread.is_empty() && outcome.records.len() < wanted {
            let mut scan = Backward::new(selection("needle", limit), unread.clone());
            let mut positions = Vec::new();
            for _ in 0..polls {
                if scan.is_done() {
                    break;
                }
                positions = scan.next_assignment().unwrap_or(positions);
                assert!(!positions.is_empty(), "an unfinished scan reads something");
                positions.retain_mut(|(index, position)| {
                    let log = &logs[*index as usize];
                    let rest = &log[log.partition_point(|record| record.offset.value() < *position)..];
                    let (records, rest) = rest.split_at(rest.len().min(7));
                    *position = rest.first().map_or(end(log), |record| record.offset.value());
                    outcome.fetched += records.len();
                    scan.take(records, &Decodings::default());
                    !scan.advance(*index, *position)
                });
            }
            if !scan.is_done() {
                scan.on_timeout();
            }
            let (records, progress) = scan.report();
            assert!(records.len() <= limit);
            assert_eq!(progress.is_full, records.len() == limit);
            assert_ne!(progress.unread, unread, "every response makes progress");
            let place =
                |record: &Value| (record["partition"].as_i64().unwrap() as i32, record["offset"].as_i64().unwrap());
            outcome.records.extend(records.iter().map(place));
            outcome.scanned += progress.scanned;
            unread = progress.unread.into_iter().filter(|(_, range)| !range.is_empty()).collect();
        }
        outcome
    }

    /// Each record is a partition, the gap before its offset, and whether it matches.
    fn logs(records: &[(usize, i64, bool)], timestamp: impl Fn(usize) -> i64) -> Vec<Vec<ConsumerRecord>> {
        let mut logs =
            vec![Vec::<ConsumerRecord>::new(); records.iter().map(|(index, ..)| index + 1).max().unwrap_or(1)];
        for (number, (index, gap, is_match)) in records.iter().enumerate() {
            let offset = logs[*index].last().map_or(0, |record| record.offset.value() + 1) + gap;
            logs[*index].push(record(*index as i32, offset, timestamp(number), if *is_match { "needle" } else { "" }));
        }
        logs
    }

    fn any_records(max_gap: i64) -> impl Strategy<Value = Vec<(usize, i64, bool)>> {
        let gap = move || prop_oneof![20 => Just(0), 4 => 0..5_i64, 1 => 0..max_gap];
        (prop_oneof![1..4_usize, 30..50_usize], 0.0..1.0).prop_flat_map(move |(partitions, share)| {
            vec((0..partitions, gap(), proptest::bool::weighted(share)), 0..200)
        })
    }

    fn matches(logs: &[Vec<ConsumerRecord>]) -> Vec<&ConsumerRecord> {
        logs.iter().flatten().filter(|record| record.value.as_deref() == Some(b"needle")).collect()
    }

    fn places(records: Vec<&ConsumerRecord>) -> Vec<(i32, i64)> {
        records.into_iter().map(|record| (record.partition, record.offset.value())).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn pages_are_the_matches_from_newest_to_oldest(records in any_records(1 << 40), limit in 1..30_usize) {
            let logs = logs(&records, |number| number as i64);
            let mut expected = matches(&logs);
            expected.sort_by_key(|record| Reverse(record.timestamp));
            prop_assert_eq!(read(&logs, limit, usize::MAX, usize::MAX).records, places(expected));
        }

        #[test]
        fn no_timestamps_or_timeouts_skip_or_repeat_a_record(
            records in any_records(200),
            times in vec(prop_oneof![9 => -1..20_i64, 1 => Just(i64::MAX), 1 => Just(i64::MIN)], 200),
            limit in 1..30_usize,
            polls in 6..40_usize,
        ) {
            let logs = logs(&records, |number| times[number]);
            let mut outcome = read(&logs, limit, polls, usize::MAX);
            outcome.records.reverse();
            outcome.records.sort_by_key(|(partition, _)| *partition);
            prop_assert_eq!(outcome.records, places(matches(&logs)));
            prop_assert_eq!(outcome.scanned, records.len() as u64);
        }
    }

    #[test]
    fn a_long_gap_does_not_make_the_scan_read_all_that_precedes_it() {
        let mut records = vec![(0, 0, true); 50_000];
        records.push((0, 1_000_000_000, true));
        let outcome = read(&logs(&records, |number| number as i64), 3, usize::MAX, 3);
        assert_eq!(outcome.records, [(0, 1_000_050_000), (0, 49_999), (0, 49_998)]);
        assert!(outcome.fetched < 2_000, "{} records were fetched", outcome.fetched);
    }
}
