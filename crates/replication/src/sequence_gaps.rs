//! Tolerates gaps in a producer's sequence that the cluster itself may have caused (ADR 12).
//!
//! After a leader change or a retriable error, a batch can arrive before the retry of the previous batch. On
//! OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its producer epoch for all partitions, and brokers can then no longer
//! detect its duplicates. The leader therefore rejects such a batch with a retriable error, a limited number of times.
//!
//! A retry can also be of a batch that is in the log. While it is refused, the Java client sends later batches, which
//! displace it from the producer's state. The leader remembers those, or the retry would fail until its delivery timeout.

use std::collections::{BTreeMap, VecDeque};

use vltava_types::{Offset, ProducerEpoch, ProducerId};

use crate::producer_states::RetainedBatch;
use crate::{ProducerBatch, ProducerStates, RETAINED_BATCHES, SequenceCheck, SequenceError};

/// For 200 producers that write to a partition at the same time. A further batch replaces the oldest.
const MAX_DISPLACED_BATCHES: usize = 200 * RETAINED_BATCHES;

/// Counts the sequence gaps that one partition has tolerated since its last interruption: a leader change or a
/// retriable error. It refers to the leader's log, so a replica that has followed needs a new one.
#[derive(Clone, Debug, Default)]
pub struct SequenceGapTracker {
    /// The log end offset at the interruption. A producer with a batch at or after it is back in order.
    interrupted_at: Offset,
    /// The gaps tolerated since then, for producers that the log already knew.
    tolerated: BTreeMap<ProducerId, usize>,
    /// Batches from before an interruption that the producers' states no longer have.
    displaced: VecDeque<((ProducerId, ProducerEpoch), RetainedBatch)>,
}

impl SequenceGapTracker {
    /// Records the start of a leader epoch, or the rejection of a batch that its producer will retry.
    pub fn on_interrupted(&mut self, log_end_offset: Offset) {
        self.interrupted_at = log_end_offset;
        self.tolerated.clear();
    }

    /// [`ProducerStates::check`] for a leader that appends the batch if it is new.
    pub fn check(&mut self, batch: &ProducerBatch, producers: &ProducerStates) -> Result<SequenceCheck, SequenceError> {
        let producer = (batch.producer_id, batch.producer_epoch);
        match producers.check(batch) {
            Ok(SequenceCheck::New) => {
                if let Some(displaced) = producers.displaced_by(batch).filter(|it| it.last_offset < self.interrupted_at)
                {
                    self.displaced.truncate(MAX_DISPLACED_BATCHES - 1);
                    self.displaced.push_front((producer, displaced));
                }
                Ok(SequenceCheck::New)
            }
            Err(error @ SequenceError::OutOfOrderSequence { expected, found }) if found < expected => {
                let mut own = self.displaced.iter().filter(|(owner, _)| *owner == producer);
                own.find_map(|(_, displaced)| displaced.original_of(batch)).map(SequenceCheck::Duplicate).ok_or(error)
            }
            outcome => outcome.map_err(|error| self.on_refused(batch.producer_id, error, producers)),
        }
    }

    /// Chooses the error for a batch that `producers` rejected. It tolerates as many gaps as a producer can have
    /// batches in flight. A gap that persists is reported as out of order.
    pub fn on_refused(&mut self, id: ProducerId, error: SequenceError, producers: &ProducerStates) -> SequenceError {
        let SequenceError::OutOfOrderSequence { expected, found } = error else { return error };
        // A batch with a lower sequence may be in the log, so it must not be reported as not written.
        if found < expected || producers.last_offset(id).is_none_or(|last| self.interrupted_at <= last) {
            return error;
        }
        let tolerated = self.tolerated.entry(id).or_default();
        if *tolerated == RETAINED_BATCHES {
            return error;
        }
        *tolerated += 1;
        SequenceError::AheadOfRetry { expected, found }
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{ErrorCode, Sequence, TimestampMs};

    use super::*;

    fn batch(epoch: i16, sequence: i32) -> ProducerBatch {
        ProducerBatch {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(sequence),
            last_sequence: Sequence(sequence),
            base_offset: Offset(10),
            last_offset: Offset(10),
            timestamp: TimestampMs(0),
            is_transactional: false,
        }
    }

    /// The producer's last batch has epoch 1, sequence 5 and offset 10.
    fn rejection(tracker: &mut SequenceGapTracker, sent: ProducerBatch) -> ErrorCode {
        let mut producers = ProducerStates::default();
        producers.apply(&batch(1, 5));
        tracker.check(&sent, &producers).expect_err("the sequence is out of order").code()
    }

    #[test]
    fn a_batch_from_before_an_interruption_stays_a_duplicate() {
        let mut tracker = SequenceGapTracker::default();
        let mut producers = ProducerStates::default();
        let at = |sequence| {
            let offset = Offset(i64::from(sequence));
            ProducerBatch { base_offset: offset, last_offset: offset, ..batch(1, sequence) }
        };
        for sequence in 0..20 {
            if sequence == 7 {
                tracker.on_interrupted(Offset(7));
            }
            assert_eq!(tracker.check(&at(sequence), &producers), Ok(SequenceCheck::New));
            producers.apply(&at(sequence));
        }
        let is_duplicate = |sequence: &i32| match tracker.check(&at(*sequence), &producers) {
            Ok(SequenceCheck::Duplicate(first)) => first.base_offset == at(*sequence).base_offset,
            _ => false,
        };
        assert_eq!(Vec::from_iter((0..20).filter(is_duplicate)), [2, 3, 4, 5, 6, 15, 16, 17, 18, 19]);
        producers.apply(&batch(2, 9));
        assert!(tracker.check(&batch(2, 3), &producers).is_err(), "another epoch has other batches");
    }

    #[test]
    fn each_interruption_tolerates_as_many_gaps_as_batches_are_in_flight() {
        let mut tracker = SequenceGapTracker::default();
        for _ in 0..2 {
            tracker.on_interrupted(Offset(11));
            for _ in 0..RETAINED_BATCHES {
                assert_eq!(rejection(&mut tracker, batch(1, 7)), ErrorCode::NotEnoughReplicas);
            }
            assert_eq!(rejection(&mut tracker, batch(1, 7)), ErrorCode::OutOfOrderSequenceNumber);
        }
    }

    #[test]
    fn gap_is_not_tolerated_after_a_later_write_or_for_an_older_batch() {
        let mut tracker = SequenceGapTracker::default();
        tracker.on_interrupted(Offset(10));
        assert_eq!(rejection(&mut tracker, batch(1, 7)), ErrorCode::OutOfOrderSequenceNumber);
        tracker.on_interrupted(Offset(11));
        assert_eq!(rejection(&mut tracker, batch(1, 4)), ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(rejection(&mut tracker, batch(0, 7)), ErrorCode::InvalidProducerEpoch);
    }
}
