//! Tolerates gaps in a producer's sequence that the cluster itself may have caused (ADR 12).
//!
//! After a leader change or a retriable error, a batch can arrive before the retry of the previous batch. On
//! OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its producer epoch for all partitions, and brokers can then no longer
//! detect its duplicates. The leader therefore rejects such a batch with a retriable error, a limited number of times.

use std::collections::BTreeMap;

use vltava_types::{Offset, ProducerId};

use crate::{ProducerStates, RETAINED_BATCHES, SequenceError};

/// Counts the sequence gaps that one partition has tolerated since its last interruption: a leader change or a
/// retriable error.
#[derive(Clone, Debug, Default)]
pub struct SequenceGapTracker {
    /// The log end offset at the interruption. A producer with a batch at or after it is back in order.
    interrupted_at: Offset,
    /// The gaps tolerated since then, for producers that the log already knew.
    tolerated: BTreeMap<ProducerId, usize>,
}

impl SequenceGapTracker {
    /// Records the start of a leader epoch, or the rejection of a batch that its producer will retry.
    pub fn on_interrupted(&mut self, log_end_offset: Offset) {
        self.interrupted_at = log_end_offset;
        self.tolerated.clear();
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
    use vltava_types::{ErrorCode, ProducerEpoch, Sequence, TimestampMs};

    use super::*;
    use crate::ProducerBatch;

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
        let error = producers.check(&sent).expect_err("the sequence is out of order");
        tracker.on_refused(sent.producer_id, error, &producers).code()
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
