//! What transactional clients wrote and read, and the checks of atomicity, isolation and partition ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::history::PartitionKey;

/// The kind and the description of a violation.
pub type Check = Result<(), (&'static str, String)>;

/// What the producer knows about its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Open,
    /// The commit was requested, with an unknown result.
    Committing,
    Committed,
    Aborted,
}

/// Transactions, records and ownerships are identified by their index.
#[derive(Default)]
pub struct TransactionHistory {
    transactions: Vec<Status>,
    records: Vec<Record>,
    ownerships: Vec<Ownership>,
}

#[derive(Debug)]
struct Record {
    transaction: usize,
    /// The input record of which this is a copy.
    origin: Option<usize>,
    /// Where a `read_committed` consumer saw it.
    read_at: Option<(PartitionKey, i64)>,
}

/// A fenced member believes for a while that it still owns its partitions. So an ownership counts only from the
/// assignment until the start of the last request that the coordinator accepted from that member.
#[derive(Debug)]
struct Ownership {
    partition: i32,
    confirmed: Range<Duration>,
}

impl TransactionHistory {
    pub fn begin(&mut self) -> usize {
        self.transactions.push(Status::Open);
        self.transactions.len() - 1
    }

    pub fn set_status(&mut self, transaction: usize, status: Status) {
        self.transactions[transaction] = status;
    }

    pub fn write(&mut self, transaction: usize, origin: Option<usize>) -> usize {
        self.records.push(Record { transaction, origin, read_at: None });
        self.records.len() - 1
    }

    /// A `read_committed` consumer received a record.
    pub fn read(&mut self, number: usize, key: PartitionKey, offset: i64) -> Check {
        let record = self.records.get_mut(number).ok_or_else(|| ("unknown-record", format!("{key:?} at {offset}")))?;
        let place = (key, offset);
        let is_duplicate = *record.read_at.get_or_insert(place.clone()) != place;
        let kind = match self.transactions[record.transaction] {
            Status::Open => "uncommitted-read",
            Status::Aborted => "aborted-read",
            _ if is_duplicate => "duplicate",
            Status::Committing | Status::Committed => return Ok(()),
        };
        Err((kind, format!("record {number} was read at {place:?}: {record:?}")))
    }

    /// A scan of a partition below `end` must find every record that was ever read there.
    pub fn check_scan(&self, key: &PartitionKey, end: i64, found: &BTreeSet<usize>) -> Check {
        let is_in_range = |record: &Record| record.read_at.as_ref().is_some_and(|at| at.0 == *key && at.1 < end);
        match self.records.iter().enumerate().find(|(number, record)| is_in_range(record) && !found.contains(number)) {
            Some((number, record)) => Err(("lost-commit", format!("record {number} is no longer visible: {record:?}"))),
            None => Ok(()),
        }
    }

    /// To be called once both topics were read to their ends.
    pub fn check_final(&self) -> Check {
        let read = || self.records.iter().filter(|record| record.read_at.is_some());
        let visible: BTreeSet<usize> = read().map(|record| record.transaction).collect();
        let mut copies: BTreeMap<usize, usize> = BTreeMap::new();
        read().filter_map(|record| record.origin).for_each(|origin| *copies.entry(origin).or_default() += 1);
        for (number, record) in self.records.iter().enumerate() {
            let kind = match (&record.read_at, self.transactions[record.transaction], copies.get(&number)) {
                (Some(_), Status::Aborted, _) => "aborted-read",
                (None, _, _) if visible.contains(&record.transaction) => "torn-transaction",
                (None, Status::Committed, _) => "lost-commit",
                (Some(_), _, None) if record.origin.is_none() => "not-processed",
                (_, _, Some(2..)) => "processed-twice",
                _ => continue,
            };
            return Err((kind, format!("record {number}: {record:?}")));
        }
        Ok(())
    }

    pub fn assign(&mut self, partition: i32, now: Duration) -> usize {
        self.ownerships.push(Ownership { partition, confirmed: now..now });
        self.ownerships.len() - 1
    }

    /// The coordinator accepted a request that the owner sent at this time.
    pub fn confirm(&mut self, ownership: usize, sent_at: Duration) -> Check {
        self.ownerships[ownership].confirmed.end = sent_at;
        let this = &self.ownerships[ownership];
        let overlaps = |other: &Ownership| {
            other.partition == this.partition
                && this.confirmed.start.max(other.confirmed.start) < this.confirmed.end.min(other.confirmed.end)
        };
        match self.ownerships.iter().enumerate().find(|(index, other)| *index != ownership && overlaps(other)) {
            Some((_, other)) => Err(("two-owners", format!("{this:?} overlaps {other:?}"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records 0 and 1 are one transaction. Records 2, 3 and 4 are separate copies of 0, 1 and 1.
    fn violation(status: Status, reads: &[usize]) -> Option<&'static str> {
        let mut history = TransactionHistory { transactions: vec![status], ..TransactionHistory::default() };
        history.transactions.extend([Status::Committing; 3]);
        for (transaction, origin) in [(0, None), (0, None), (1, Some(0)), (2, Some(1)), (3, Some(1))] {
            history.write(transaction, origin);
        }
        let read = reads
            .iter()
            .zip(0..)
            .try_for_each(|(number, offset)| history.read(*number, PartitionKey::default(), offset));
        read.and_then(|()| history.check_final()).err().map(|(kind, _)| kind)
    }

    #[test]
    fn planted_violations_are_reported() {
        assert_eq!(violation(Status::Committed, &[0, 1, 2, 3]), None);
        assert_eq!(violation(Status::Committing, &[]), None);
        assert_eq!(violation(Status::Open, &[0]), Some("uncommitted-read"));
        assert_eq!(violation(Status::Aborted, &[0]), Some("aborted-read"));
        assert_eq!(violation(Status::Committed, &[]), Some("lost-commit"));
        assert_eq!(violation(Status::Committing, &[0, 2]), Some("torn-transaction"));
        assert_eq!(violation(Status::Committed, &[0, 0]), Some("duplicate"));
        assert_eq!(violation(Status::Committed, &[0, 1, 2]), Some("not-processed"));
        assert_eq!(violation(Status::Committed, &[0, 1, 2, 3, 4]), Some("processed-twice"));
    }

    #[test]
    fn confirmed_ownerships_must_not_overlap() {
        let mut history = TransactionHistory::default();
        let at = Duration::from_secs;
        let first = history.assign(0, at(0));
        let second = history.assign(0, at(5));
        assert_eq!(history.confirm(second, at(9)), Ok(()));
        assert_eq!(history.confirm(first, at(5)), Ok(()));
        assert!(matches!(history.confirm(first, at(6)), Err(("two-owners", _))));
    }
}
