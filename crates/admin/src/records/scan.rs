//! What the reads in both directions have in common.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;

use super::decoding::{DecodeError, Decoded};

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

/// The outcomes for the encoded keys and values of some records, by partition, offset and whether it is the key.
#[derive(Default)]
pub struct Decodings(HashMap<(i32, i64, bool), Result<Decoded, DecodeError>>);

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
    /// See [`Filter::warnings`](super::filter::Filter::warnings).
    pub filter_warnings: Vec<String>,
}

impl Decodings {
    #[must_use]
    pub fn of(&self, record: &ConsumerRecord, part: Part) -> Option<&Result<Decoded, DecodeError>> {
        self.0.get(&(record.partition, record.offset.value(), part == Part::Key))
    }

    pub(super) fn insert(&mut self, record: &ConsumerRecord, part: Part, outcome: Result<Decoded, DecodeError>) {
        self.0.insert((record.partition, record.offset.value(), part == Part::Key), outcome);
    }
}

impl Range {
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }
}

impl Progress {
    /// In offsets.
    #[must_use]
    pub fn remaining(&self) -> i64 {
        self.open_ranges().fold(0, |sum: i64, (_, range)| sum.saturating_add(range.end - range.start))
    }

    pub fn open_ranges(&self) -> impl Iterator<Item = (&i32, &Range)> {
        self.unread.iter().filter(|(_, range)| !range.is_empty())
    }
}
