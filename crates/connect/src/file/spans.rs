//! Which records the sink has written to which part of its file, and which of them to write again after a truncation.

use serde::{Deserialize, Serialize};

use super::offset::Position;
use crate::redelivery::FirstOffsets;

const MAX_SPANS: usize = 48;

/// A copy that is older than this much writing is a backup, and the file was emptied on purpose.
const MAX_ROTATION_MICROS: i64 = 3_600_000_000;

/// The most that is repeated without a copy, since the file may have been emptied to free its space.
const MAX_GUESSED_BYTES: u64 = 64 << 20;

/// Consecutive parts of the file, from its start. A span is shorter the closer it is to the end, so the lines that are
/// repeated stay in proportion to those that were deleted.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Spans(Vec<Span>);

#[derive(Serialize, Deserialize)]
struct Span {
    /// With the time of the span's last write.
    end: Position,
    /// Empty for what the file had before the sink knew it.
    records: FirstOffsets,
}

pub(super) struct Truncation {
    /// The end of the last span that a copy has, if there is such a copy.
    pub(super) copied: Option<u64>,
    /// The file's modification time afterwards.
    pub(super) time_micros: i64,
}

pub(super) struct Recovery {
    pub(super) records: FirstOffsets,
    /// Whether the copy and these records together have every line.
    pub(super) is_complete: bool,
}

impl Spans {
    pub(super) fn ends(&self) -> impl Iterator<Item = Position> {
        self.0.iter().map(|span| span.end)
    }

    pub(super) fn end(&self) -> Position {
        self.0.last().map(|span| span.end).unwrap_or_default()
    }

    /// The first span stays as it is, so that it identifies even a short copy.
    pub(super) fn push(&mut self, end: Position, records: FirstOffsets) {
        self.0.push(Span { end, records });
        if self.0.len() > MAX_SPANS {
            let relative_length = |index: &usize| {
                let (from, to) = (self.0[index - 1].end.position, self.0[index + 1].end.position);
                (u128::from(to.abs_diff(from)) << 32) / u128::from(end.position.abs_diff(from).max(1))
            };
            let index = (1..self.0.len() - 1).min_by_key(relative_length).expect("there are more than two spans");
            let removed = self.0.remove(index);
            self.0[index].records.merge(removed.records);
        }
    }

    /// Without a copy, that is the lines of the last `guess_micros`: one may have been made that the sink cannot find.
    pub(super) fn recover(self, truncation: &Truncation, guess_micros: i64) -> Recovery {
        let end = self.end();
        let (since_micros, min_start) = match truncation.copied {
            // Later rotations of the empty file change its time, so the last write counts.
            Some(_) => (end.modified.unwrap_or_default().saturating_sub(MAX_ROTATION_MICROS.max(guess_micros)), 0),
            None if guess_micros == 0 => (i64::MAX, 0),
            None => {
                (truncation.time_micros.saturating_sub(guess_micros), end.position.saturating_sub(MAX_GUESSED_BYTES))
            }
        };
        let (mut recovery, mut start) = (Recovery { records: FirstOffsets::default(), is_complete: true }, 0);
        for Span { end, records } in self.0 {
            if truncation.copied < Some(end.position) {
                if end.modified > Some(since_micros) && start >= min_start && !records.is_empty() {
                    recovery.records.merge(records);
                } else {
                    recovery.is_complete = false;
                }
            }
            start = end.position;
        }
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
            spans.push(end, FirstOffsets::from_iter([("t", 0, Offset(offset))]));
        }
        assert!(spans.0.len() <= MAX_SPANS);
        let copied =
            copied.and_then(|count| spans.ends().map(|end| end.position).filter(|end| *end <= count * bytes).last());
        let truncation = Truncation { copied, time_micros: (count.cast_signed() + idle_seconds) * SECOND };
        let recovery = spans.recover(&truncation, 60 * SECOND);
        (recovery.records.iter().next().map(|(_, offset)| offset.0), recovery.is_complete)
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
