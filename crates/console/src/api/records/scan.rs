//! What the reads in both directions have in common.

use std::collections::BTreeMap;

use serde_json::Value;
use vltava_client::ConsumerRecord;

use super::Long;
use super::decoding::Decodings;

/// Decides what a consumer reads, and collects the matches. Performs no I/O.
pub trait Scan: Send {
    /// The partitions to read from now on, each with its first offset. `None` keeps the current ones.
    fn next_assignment(&mut self) -> Option<Vec<(i32, i64)>>;

    fn take(&mut self, records: &[ConsumerRecord], decodings: &Decodings);

    /// Notes the consumer's position, which also passes markers, aborted records and what compaction removed. Returns
    /// whether the scan needs no more of the partition under this assignment.
    fn advance(&mut self, partition: i32, position: i64) -> bool;

    /// A partition and the offset that the scan waits for. It stays the same only while that partition stalls.
    fn awaited(&self) -> Option<(i32, i64)>;

    fn is_done(&self) -> bool;

    /// Called when the response's time is up.
    fn on_timeout(&mut self) {}

    /// The records to send, and the progress once they are sent.
    fn report(&mut self) -> (Vec<Value>, Progress);
}

/// Offsets of a partition. The end is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub start: i64,
    pub end: i64,
}

pub type Ranges = BTreeMap<i32, Range>;

pub struct Progress {
    /// The records that a continued read will not look at again.
    pub scanned: u64,
    pub matched: usize,
    pub is_full: bool,
    /// What a continued read has to look at.
    pub unread: Ranges,
}

impl Range {
    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }
}

impl Progress {
    /// In offsets.
    pub fn remaining(&self) -> Long {
        Long(self.open_ranges().fold(0, |sum: i64, (_, range)| sum.saturating_add(range.end - range.start)))
    }

    pub fn cursor(&self) -> Option<Vec<(i32, Long, Long)>> {
        let open = self.open_ranges().map(|(partition, range)| (*partition, Long(range.start), Long(range.end)));
        Some(open.collect::<Vec<_>>()).filter(|open| !open.is_empty())
    }

    fn open_ranges(&self) -> impl Iterator<Item = (&i32, &Range)> {
        self.unread.iter().filter(|(_, range)| !range.is_empty())
    }
}
