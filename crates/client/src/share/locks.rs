//! The records of one partition that a member has locked in one share session. Owns no socket or clock.
//!
//! Invariant: an offset is accepted or rejected only after [`Locks::next_record`] has returned its record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_protocol::batch::RecordError;
use vltava_protocol::messages::share_fetch_response::AcquiredRecords;
use vltava_protocol::share::AcknowledgeType;
use vltava_types::Offset;

use super::Acknowledgement;
use crate::consumer::IsolationLevel;
use crate::consumer::decode::Decoder;
use crate::{ConsumerRecord, TopicPartition};

pub(super) struct Locks {
    pub name: TopicPartition,
    fetched: VecDeque<Fetched>,
    /// The application's unacknowledged records, and when their locks have certainly expired.
    held: BTreeMap<i64, Instant>,
    /// By first offset.
    unsent: BTreeMap<i64, Run>,
}

/// Consecutive offsets with the same acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub first: i64,
    pub last: i64,
    pub kind: AcknowledgeType,
    /// `None` for the consumer's own acknowledgements, whose failures are not reported.
    pub requested: Option<Acknowledgement>,
}

/// The part of a response that the application has not received. Its batches also have other members' records.
struct Fetched {
    acquired: VecDeque<AcquiredRecords>,
    expires_at: Instant,
    decoder: Decoder,
    records: VecDeque<ConsumerRecord>,
    /// The offset after the last decoded batch.
    decoded_end: i64,
}

impl Locks {
    pub const fn new(name: TopicPartition) -> Self {
        Self { name, fetched: VecDeque::new(), held: BTreeMap::new(), unsent: BTreeMap::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.fetched.is_empty() && self.held.is_empty() && self.unsent.is_empty()
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub fn on_fetched(&mut self, batches: Bytes, mut acquired: Vec<AcquiredRecords>, expires_at: Instant) {
        acquired.sort_by_key(|range| range.first_offset);
        let Some(from) = acquired.first().map(|range| Offset(range.first_offset)) else { return };
        // The leader does not acquire aborted records for a group that reads committed ones.
        let topic = Arc::from(self.name.topic.as_str());
        let isolation = IsolationLevel::ReadUncommitted;
        let decoder = Decoder::new(&topic, self.name.partition, batches, from, isolation, Vec::new());
        self.fetched.push_back(Fetched {
            acquired: acquired.into(),
            expires_at,
            decoder,
            records: VecDeque::new(),
            decoded_end: 0,
        });
    }

    /// Forgets the records that another member may have by now.
    pub fn expire(&mut self, now: Instant) {
        self.fetched.retain(|fetched| now < fetched.expires_at);
        self.held.retain(|_, expires_at| now < *expires_at);
    }

    /// The next acquired record and its delivery count. Acknowledges the offsets without a record that it passes.
    pub fn next_record(&mut self) -> Result<Option<(ConsumerRecord, i16)>, RecordError> {
        while let Some(fetched) = self.fetched.front_mut() {
            let next = fetched.next_record(&mut self.unsent);
            if let Ok(Some((record, _))) = &next {
                self.held.insert(record.offset.0, fetched.expires_at);
                return next;
            }
            // These offsets may have records that could not be read, so they are not gaps.
            fetched.acknowledge_below(i64::MAX, AcknowledgeType::Release, &mut self.unsent);
            self.fetched.pop_front();
            next?;
        }
        Ok(None)
    }

    /// Returns false if the record is not held. Sending it would make the leader refuse the other records too.
    pub fn acknowledge(&mut self, offset: i64, acknowledgement: Acknowledgement, now: Instant) -> bool {
        if self.held.get(&offset).is_none_or(|expires_at| *expires_at <= now) {
            return false;
        }
        if acknowledgement != Acknowledgement::Renew {
            self.held.remove(&offset);
        }
        self.unsent.insert(offset, Run::single(offset, acknowledgement));
        true
    }

    pub fn held_offsets(&self) -> Vec<i64> {
        self.held.keys().copied().collect()
    }

    /// The acknowledgements to send, in order. `renews_fetched` adds renewals of the records that wait for a poll.
    pub fn take_unsent(&mut self, renews_fetched: bool) -> Vec<Run> {
        let mut unsent = std::mem::take(&mut self.unsent);
        for range in self.fetched.iter().filter(|_| renews_fetched).flat_map(|fetched| &fetched.acquired) {
            let first = range.first_offset;
            let last = range.last_offset;
            if unsent.range(first..=last.max(first)).next().is_none() {
                unsent.insert(first, Run { first, last, kind: AcknowledgeType::Renew, requested: None });
            }
        }
        let mut runs: Vec<Run> = Vec::new();
        for run in unsent.into_values() {
            match runs.last_mut() {
                Some(last)
                    if last.last == run.first - 1 && (last.kind, last.requested) == (run.kind, run.requested) =>
                {
                    last.last = run.last
                }
                _ => runs.push(run),
            }
        }
        runs
    }

    pub fn on_renewed(&mut self, run: &Run, expires_at: Instant) {
        let offsets = run.first..=run.last;
        for fetched in &mut self.fetched {
            if fetched.acquired.back().is_some_and(|range| offsets.contains(&range.last_offset)) {
                fetched.expires_at = expires_at;
            }
        }
        self.held.range_mut(offsets).for_each(|(_, held_until)| *held_until = expires_at);
    }
}

impl Run {
    pub const fn single(offset: i64, acknowledgement: Acknowledgement) -> Self {
        let kind = match acknowledgement {
            Acknowledgement::Accept => AcknowledgeType::Accept,
            Acknowledgement::Release => AcknowledgeType::Release,
            Acknowledgement::Reject => AcknowledgeType::Reject,
            Acknowledgement::Renew => AcknowledgeType::Renew,
        };
        Self { first: offset, last: offset, kind, requested: Some(acknowledgement) }
    }
}

impl Fetched {
    fn next_record(&mut self, unsent: &mut BTreeMap<i64, Run>) -> Result<Option<(ConsumerRecord, i16)>, RecordError> {
        while !self.acquired.is_empty() {
            if self.records.is_empty() {
                let decoded = self.decoder.decode()?;
                self.decoded_end = decoded.next_offset.map_or(self.decoded_end, |end| end.0);
                self.records = decoded.records.into();
            }
            let Some(record) = self.records.pop_front() else { break };
            self.acknowledge_below(record.offset.0, AcknowledgeType::Gap, unsent);
            if let Some(range) = self.acquired.front().filter(|range| range.first_offset == record.offset.0) {
                let delivery_count = range.delivery_count;
                self.remove_through(record.offset.0);
                return Ok(Some((record, delivery_count)));
            }
        }
        self.acknowledge_below(self.decoded_end, AcknowledgeType::Gap, unsent);
        Ok(None)
    }

    fn acknowledge_below(&mut self, end: i64, kind: AcknowledgeType, unsent: &mut BTreeMap<i64, Run>) {
        while let Some(range) = self.acquired.front().filter(|range| range.first_offset < end) {
            let first = range.first_offset;
            let last = range.last_offset.min(end - 1);
            unsent.insert(first, Run { first, last, kind, requested: None });
            self.remove_through(last);
        }
    }

    /// Shortens the first range.
    fn remove_through(&mut self, last: i64) {
        match self.acquired.front_mut() {
            Some(range) if last < range.last_offset => range.first_offset = last + 1,
            _ => drop(self.acquired.pop_front()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_protocol::batch::BatchBuilder;
    use vltava_protocol::make;
    use vltava_types::TimestampMs;

    use super::Acknowledgement::{Accept, Reject, Renew};
    use super::*;

    const LOCK: Duration = Duration::from_secs(30);

    /// Three records.
    fn batch(base_offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new();
        for _ in 0..3 {
            builder.append(TimestampMs(1), None, Some(&b"job"[..]), &[]);
        }
        [&base_offset.to_be_bytes()[..], &builder.build()[8..]].concat()
    }

    fn fetch(batches: Vec<u8>, acquired: &[(i64, i64)]) -> (Locks, Instant) {
        let mut locks = Locks::new(TopicPartition::new("jobs", 0));
        let now = Instant::now();
        let range = |&(first_offset, last_offset): &(i64, i64)| make!(AcquiredRecords { first_offset, last_offset });
        locks.on_fetched(batches.into(), acquired.iter().map(range).collect(), now + LOCK);
        (locks, now)
    }

    fn poll(locks: &mut Locks, count: usize) -> Vec<i64> {
        std::iter::from_fn(|| locks.next_record().unwrap()).take(count).map(|(record, _)| record.offset.0).collect()
    }

    fn text(runs: &[Run]) -> String {
        runs.iter().map(|run| format!("{:?} {}-{}", run.kind, run.first, run.last)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_offsets_are_gaps() {
        let (mut locks, now) = fetch([batch(0), batch(1000)].concat(), &[(1002, 1002), (1, 1000)]);
        assert_eq!(poll(&mut locks, 9), [1, 2, 1000, 1002]);
        assert_eq!([1, 2, 1001].map(|offset| locks.acknowledge(offset, Accept, now)), [true, true, false]);
        assert_eq!(text(&locks.take_unsent(false)), "Accept 1-2, Gap 3-999");
    }

    #[test]
    fn a_record_is_acknowledged_once_after_its_poll_and_within_its_lock() {
        let (mut locks, now) = fetch(batch(0), &[(0, 2)]);
        assert_eq!(poll(&mut locks, 2), [0, 1]);
        assert!(locks.acknowledge(0, Reject, now));
        assert!(!locks.acknowledge(0, Accept, now));
        assert!(!locks.acknowledge(2, Accept, now));
        assert!(!locks.acknowledge(1, Accept, now + LOCK));
        locks.expire(now + LOCK);
        assert!(poll(&mut locks, 9).is_empty());
        assert_eq!(text(&locks.take_unsent(false)), "Reject 0-0");
    }

    #[test]
    fn records_of_a_partial_or_corrupt_batch_are_released() {
        let (mut locks, _) = fetch([&batch(0)[..], &batch(3)[..70]].concat(), &[(0, 5)]);
        assert_eq!(poll(&mut locks, 9), [0, 1, 2]);
        assert_eq!(text(&locks.take_unsent(false)), "Release 3-5");

        let mut corrupt = batch(0);
        corrupt[70] ^= 1;
        let (mut locks, _) = fetch(corrupt, &[(0, 2)]);
        assert!(locks.next_record().is_err());
        assert_eq!(text(&locks.take_unsent(false)), "Release 0-2");
    }

    #[test]
    fn a_renewal_also_keeps_the_records_that_wait_for_a_poll() {
        let (mut locks, now) = fetch(batch(0), &[(0, 2)]);
        assert_eq!(poll(&mut locks, 1), [0]);
        assert!(locks.acknowledge(0, Renew, now));
        let runs = locks.take_unsent(true);
        assert_eq!(text(&runs), "Renew 0-0, Renew 1-2");
        runs.iter().for_each(|run| locks.on_renewed(run, now + LOCK * 2));
        locks.expire(now + LOCK);
        assert!(locks.acknowledge(0, Accept, now + LOCK));
        assert_eq!(poll(&mut locks, 9), [1, 2]);
    }
}
