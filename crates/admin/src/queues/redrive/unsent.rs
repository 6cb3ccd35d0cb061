//! The offsets of one partition of a dead-letter topic that a redrive has neither sent nor been told to skip.

use std::ops::Range;

use anyhow::{Context as _, ensure};

/// Each position lists its gaps, so this keeps one below 400 kB.
const MAX_GAPS: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsent {
    /// All offsets from here on are unsent.
    pub position: i64,
    /// The unsent ranges below the position, in order.
    gaps: Vec<Range<i64>>,
}

impl Unsent {
    /// `gaps` is the result of [`Self::encode_gaps`]. In an incomplete copy of the topic, some lie beyond `position`.
    pub fn new(position: i64, gaps: &str) -> anyhow::Result<Self> {
        let mut end = 0;
        let parse = |text: &str| {
            let (first, last) = text.split_once("..")?;
            let gap: Range<i64> = first.parse().ok()?..last.parse().ok()?;
            (std::mem::replace(&mut end, gap.end) <= gap.start && !gap.is_empty()).then_some(gap)
        };
        let gaps = gaps.split_terminator(',').map(parse).collect::<Option<Vec<_>>>();
        let gaps = gaps.context("the stored position has a malformed list of unsent offsets")?.into_iter();
        Ok(Self {
            position,
            gaps: gaps.map(|gap| gap.start..gap.end.min(position)).filter(|gap| !gap.is_empty()).collect(),
        })
    }

    /// Such as `0..5,17..18`, with exclusive ends.
    pub fn encode_gaps(&self) -> anyhow::Result<String> {
        ensure!(
            self.gaps.len() <= MAX_GAPS,
            "more than {MAX_GAPS} separate ranges would stay unsent; remove their cause, or add --skip-failed"
        );
        Ok(Vec::from_iter(self.gaps.iter().map(|gap| format!("{}..{}", gap.start, gap.end))).join(","))
    }

    /// The first unsent offset from `offset` on.
    pub fn next(&self, offset: i64) -> i64 {
        let gap = self.gaps.get(self.gaps.partition_point(|gap| gap.end <= offset));
        gap.map_or(self.position, |gap| gap.start).max(offset)
    }

    pub const fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.next(offset) == offset
    }

    /// Notes that these offsets are done.
    pub fn remove(&mut self, done: Range<i64>) {
        if done.is_empty() {
            return;
        }
        if self.position < done.end {
            self.gaps.push(self.position..done.end);
            self.position = done.end;
        }
        let first = self.gaps.partition_point(|gap| gap.end <= done.start);
        let end = self.gaps.partition_point(|gap| gap.start < done.end);
        if first < end {
            let rest = [self.gaps[first].start..done.start, done.end..self.gaps[end - 1].end];
            self.gaps.splice(first..end, rest.into_iter().filter(|gap| !gap.is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Unsent;

    proptest! {
        #[test]
        fn exactly_the_removed_offsets_are_done(done in proptest::collection::vec((0..40_i64, 0..8_i64), 0..12)) {
            let mut unsent = Unsent::new(0, "").unwrap();
            for (start, count) in &done {
                unsent.remove(*start..start + count);
                unsent = Unsent::new(unsent.position, &unsent.encode_gaps().unwrap()).unwrap();
            }
            for offset in 0..50 {
                let is_done = done.iter().any(|(start, count)| (*start..start + count).contains(&offset));
                prop_assert_eq!(unsent.contains(offset), !is_done);
            }
        }
    }

    #[test]
    fn gaps_end_at_the_position_and_malformed_ones_are_refused() {
        assert_eq!(Unsent::new(10, "1..2,8..11,12..13").unwrap().encode_gaps().unwrap(), "1..2,8..10");
        for gaps in ["1", "3..3", "-1..2", "4..6,5..7"] {
            assert!(Unsent::new(10, gaps).is_err(), "{gaps}");
        }
    }
}
