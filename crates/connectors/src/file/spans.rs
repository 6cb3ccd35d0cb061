//! Which records the sink has written to which part of its file, and which of them to write again after a truncation.

use std::collections::BTreeSet;
use std::mem;

use serde::{Deserialize, Serialize};
use vltava_client::TopicPartition;
use vltava_connect_api::redelivery::{Origins, PartitionOffsets};

use super::offset::Position;

const MAX_SPANS: usize = 48;

/// A copy that is older than this much writing is a backup, and the file was emptied on purpose.
const MAX_ROTATION_MICROS: i64 = 3_600_000_000;

/// The most that is repeated without a copy, since the file may have been emptied to free its space.
const MAX_GUESSED_BYTES: u64 = 64 << 20;

/// Consecutive parts of the file, from its start. A span is shorter the closer it is to the end, so the lines that are
/// repeated stay in proportion to those that were deleted.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Spans {
    parts: Vec<Span>,
    /// After the last record of any span.
    written: PartitionOffsets,
    /// After the records that a truncation without a copy has deleted before. The next one does not repeat them again.
    emptied: PartitionOffsets,
}

#[derive(Serialize, Deserialize)]
struct Span {
    /// With the time of the span's last write.
    end: Position,
    /// The first of each partition.
    records: PartitionOffsets,
    /// Whether it also has lines that cannot be read again, as those that the file had before the sink knew it.
    has_others: bool,
}

pub(super) struct Truncation {
    /// The end of the last span that a copy has, if there is such a copy.
    pub(super) copied: Option<u64>,
    /// The end of the last span that the file itself still has, as after a restore.
    pub(super) held: Option<u64>,
    /// The file's modification time afterwards.
    pub(super) time_micros: i64,
}

pub(super) struct Recovery {
    pub(super) records: PartitionOffsets,
    /// Whether the copy and these records together have every line.
    pub(super) is_complete: bool,
}

impl Spans {
    pub(super) fn ends(&self) -> impl Iterator<Item = Position> {
        self.parts.iter().map(|span| span.end)
    }

    pub(super) fn end(&self) -> Position {
        self.parts.last().map(|span| span.end).unwrap_or_default()
    }

    /// The first span stays as it is, so that it identifies even a short copy.
    pub(super) fn push(&mut self, end: Position, origins: Origins) {
        self.written.raise_all(origins.ends.iter());
        self.parts.push(Span { end, has_others: origins.first.is_empty(), records: origins.first });
        if self.parts.len() > MAX_SPANS {
            let relative_length = |index: &usize| {
                let from = self.parts[index - 1].end.position;
                let to = self.parts[index + 1].end.position;
                (u128::from(to.abs_diff(from)) << 32) / u128::from(end.position.abs_diff(from).max(1))
            };
            let index = (1..self.parts.len() - 1).min_by_key(relative_length).expect("there are more than two spans");
            let removed = self.parts.remove(index);
            self.parts[index].records.merge(removed.records);
            self.parts[index].has_others |= removed.has_others;
        }
    }

    pub(super) fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) {
        let is_kept = |partition: &TopicPartition| !partitions.contains(partition);
        for span in &mut self.parts {
            span.has_others |= partitions.iter().any(|partition| span.records.get(partition).is_some());
            span.records.retain(is_kept);
        }
        self.written.retain(is_kept);
        self.emptied.retain(is_kept);
    }

    pub(super) fn knows(&self, partition: &TopicPartition) -> bool {
        self.written.get(partition).or_else(|| self.emptied.get(partition)).is_some()
    }

    /// The spans up to `length`, for another file that begins with them.
    pub(super) fn up_to(mut self, length: u64) -> Self {
        self.parts.retain(|span| span.end.position <= length);
        self
    }

    /// Without a copy, that is the lines of the last `guess_micros`: one may have been made that the sink cannot find.
    /// Only the spans that the file holds remain.
    pub(super) fn recover(&mut self, truncation: &Truncation, guess_micros: i64) -> Recovery {
        let end = self.end();
        let (since_micros, min_start) = match truncation.copied {
            // Later rotations of the empty file change its time, so the last write counts.
            Some(_) => (end.modified.unwrap_or_default().saturating_sub(MAX_ROTATION_MICROS.max(guess_micros)), 0),
            None if guess_micros == 0 => (i64::MAX, 0),
            None => {
                (truncation.time_micros.saturating_sub(guess_micros), end.position.saturating_sub(MAX_GUESSED_BYTES))
            }
        };
        let lost = self.parts.split_off(self.parts.partition_point(|span| Some(span.end.position) <= truncation.held));
        let mut recovery = Recovery { records: PartitionOffsets::default(), is_complete: true };
        let mut start = self.end().position;
        for Span { end, records, has_others } in lost {
            if truncation.copied < Some(end.position) {
                if end.modified > Some(since_micros) && start >= min_start {
                    recovery.records.merge(records);
                    recovery.is_complete &= !has_others;
                } else {
                    recovery.is_complete = false;
                }
            }
            start = end.position;
        }
        let written = if self.parts.is_empty() { mem::take(&mut self.written) } else { PartitionOffsets::default() };
        if truncation.copied.is_some() {
            self.emptied = PartitionOffsets::default();
            return recovery;
        }
        for (partition, first) in mem::take(&mut recovery.records).iter() {
            let new = first.max(self.emptied.get(&partition).unwrap_or(first));
            recovery.is_complete &= new == first;
            if Some(new) < written.get(&partition) {
                recovery.records.add(&partition.topic, partition.partition, new);
            }
        }
        self.emptied.raise_all(written.iter());
        recovery
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::Offset;

    use super::*;

    const SECOND: i64 = 1_000_000;

    /// Writes `count` records of `bytes`, one a second. Returns the first to repeat, and whether that restores all.
    fn check(count: u64, bytes: u64, copied: Option<u64>, idle_seconds: i64) -> (Option<i64>, bool) {
        let mut spans = Spans::default();
        for offset in 0..count.cast_signed() {
            let position = (offset.cast_unsigned() + 1) * bytes;
            let end = Position { position, modified: Some(offset * SECOND), ..Position::default() };
            spans.push(end, Origins::from_iter([("t", 0, Offset(offset))]));
        }
        assert!(spans.parts.len() <= MAX_SPANS);
        let copied =
            copied.and_then(|count| spans.ends().map(|end| end.position).filter(|end| *end <= count * bytes).last());
        let truncation = Truncation { copied, held: None, time_micros: (count.cast_signed() + idle_seconds) * SECOND };
        let recovery = spans.recover(&truncation, 60 * SECOND);
        (recovery.records.iter().next().map(|(_, offset)| offset.0), recovery.is_complete)
    }

    /// Writes the records in one span.
    fn write(spans: &mut Spans, offsets: std::ops::Range<i64>) {
        let end = Position { position: spans.end().position + 1, modified: Some(0), ..Position::default() };
        spans.push(end, offsets.map(|offset| ("t", 0, Offset(offset))).collect());
    }

    fn empty(spans: &mut Spans) -> (Option<i64>, bool) {
        let recovery = spans.recover(&Truncation { copied: None, held: None, time_micros: 0 }, SECOND);
        (recovery.records.iter().next().map(|(_, offset)| offset.0), recovery.is_complete)
    }

    #[test]
    fn without_a_copy_a_record_is_repeated_once() {
        let mut spans = Spans::default();
        let recoveries = [0..2, 0..3, 2..3, 3..4].map(|offsets| {
            write(&mut spans, offsets);
            empty(&mut spans)
        });
        assert_eq!(recoveries, [(Some(0), true), (Some(2), false), (None, false), (Some(3), true)]);
    }

    #[test]
    fn forgotten_records_are_a_gap_also_in_a_merged_span() {
        let mut spans = Spans::default();
        (0..3).for_each(|offset| write(&mut spans, offset..offset + 1));
        spans.forget(&BTreeSet::from([TopicPartition::new("t", 0)]));
        (10..1000).for_each(|offset| write(&mut spans, offset..offset + 1));
        let recovery = spans.recover(&Truncation { copied: Some(1), held: None, time_micros: 0 }, SECOND);
        assert_eq!(
            (recovery.records.get(&TopicPartition::new("t", 0)), recovery.is_complete),
            (Some(Offset(10)), false)
        );
    }

    #[test]
    fn all_that_a_copy_lacks_is_repeated_and_at_most_as_much_again() {
        assert_eq!(check(20_000, 10, Some(20_000), 0), (None, true));
        for missing in [1, 2, 7, 60, 500, 3000] {
            let (first, is_complete) = check(20_000, 10, Some(20_000 - missing), 1_000_000);
            let repeated = 20_000 - first.unwrap().cast_unsigned();
            assert!(is_complete && (missing..=2 * missing).contains(&repeated), "{missing}: {repeated}");
        }
    }

    #[test]
    fn a_file_that_is_emptied_on_purpose_gets_only_its_last_lines_again() {
        assert!(matches!(check(20_000, 10, None, 0), (Some(19_880..=19_941), false)));
        assert_eq!(check(20_000, 10, None, 60), (None, false));
        assert_eq!(check(10, 30 << 20, None, 0), (Some(8), false));
        assert_eq!(check(10, 10, None, 0), (Some(0), true));
        assert!(matches!(check(20_000, 10, Some(5), 0), (Some(12_800..=16_400), false)), "the copy is an old backup");
    }
}
