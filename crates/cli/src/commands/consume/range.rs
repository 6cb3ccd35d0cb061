//! The part of a partition that is shown.

use vltava_client::Start;
use vltava_types::{Offset, TimestampMs};

/// Consecutive records of one partition. Timestamps may be out of order, so a time only selects the first record at or
/// after it, as in ListOffsets.
#[derive(Clone, Copy, Debug)]
pub struct Range {
    pub start: Start,
    /// Until a record has reached it. The time may be in the future, or be that of a transaction marker at `start`.
    pub start_time: Option<TimestampMs>,
    pub end: Option<Offset>,
    pub end_time: Option<TimestampMs>,
    /// An open transaction ends it before the end that the user has asked for.
    pub is_cut_short: bool,
}

/// Where a record lies, relative to a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Before,
    Within,
    After,
}

impl Range {
    /// Takes the records in the order of their offsets.
    pub fn on_record(&mut self, offset: Offset, timestamp: TimestampMs) -> Verdict {
        if !self.is_finished_at(offset) && self.end_time.is_some_and(|end_time| end_time <= timestamp) {
            self.end = Some(offset);
        }
        if self.is_finished_at(offset) {
            return Verdict::After;
        }
        self.start_time.take_if(|start_time| *start_time <= timestamp);
        if self.start_time.is_some() { Verdict::Before } else { Verdict::Within }
    }

    pub fn is_finished_at(&self, position: Offset) -> bool {
        self.end.is_some_and(|end| end <= position)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{After, Before, Within};
    use super::{Offset, Range, Start, TimestampMs};

    #[test]
    fn times_select_consecutive_records() {
        let start_time = Some(TimestampMs(20));
        let end_time = Some(TimestampMs(40));
        let mut range =
            Range { start: Start::Earliest, start_time, end: Some(Offset(9)), end_time, is_cut_short: false };
        let verdicts = (0..).zip([10, 20, 5, 39, 40, 30, 50]);
        let verdicts: Vec<_> =
            verdicts.map(|(offset, time)| range.on_record(Offset(offset), TimestampMs(time))).collect();
        assert_eq!(verdicts, [Before, Within, Within, Within, After, After, After]);
        assert_eq!(range.end, Some(Offset(4)));
    }
}
