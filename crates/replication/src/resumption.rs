//! Gaps in a producer's sequence that the cluster itself may have caused (ADR 12).
//!
//! After a change of leader, or a refusal that clients retry, a batch may arrive ahead of the retry of the one before it. If that is
//! answered with OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka goes to a new producer epoch for all its partitions, under which no broker
//! recognises what it has already. So such a batch is refused with an error that is only retried, a few times.

use std::collections::BTreeMap;

use vltava_types::{Offset, ProducerId};

use crate::{ProducerStates, RETAINED_BATCHES, SequenceError};

/// How the producers of one partition get back into order after its last interruption.
#[derive(Clone, Debug, Default)]
pub struct Resumption {
    /// The log end at that time. A producer with a batch from there on is in order again.
    interrupted_at: Offset,
    /// How many gaps were excused since. Only of producers that the log knew then.
    excused: BTreeMap<ProducerId, usize>,
}

impl Resumption {
    /// A leadership begins, or a batch is refused that its producer will send again.
    pub fn on_interrupted(&mut self, log_end_offset: Offset) {
        self.interrupted_at = log_end_offset;
        self.excused.clear();
    }

    /// What to tell of a batch that `producers` has refused. No more gaps are excused than a producer has batches in flight: one
    /// that stays is told as what it is.
    pub fn on_refused(&mut self, id: ProducerId, error: SequenceError, producers: &ProducerStates) -> SequenceError {
        let SequenceError::OutOfOrderSequence { expected, found } = error else { return error };
        // One that lies behind may be in the log, and is not to be called unwritten.
        if found < expected || producers.last_offset(id).is_none_or(|last| self.interrupted_at <= last) {
            return error;
        }
        let excused = self.excused.entry(id).or_default();
        if *excused == RETAINED_BATCHES {
            return error;
        }
        *excused += 1;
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
    fn refusal(resumption: &mut Resumption, sent: ProducerBatch) -> ErrorCode {
        let mut producers = ProducerStates::default();
        producers.apply(&batch(1, 5));
        let error = producers.check(&sent).expect_err("it does not follow");
        resumption.on_refused(sent.producer_id, error, &producers).code()
    }

    #[test]
    fn each_interruption_excuses_as_many_gaps_as_batches_are_in_flight() {
        let mut resumption = Resumption::default();
        for _ in 0..2 {
            resumption.on_interrupted(Offset(11));
            for _ in 0..RETAINED_BATCHES {
                assert_eq!(refusal(&mut resumption, batch(1, 7)), ErrorCode::NotEnoughReplicas);
            }
            assert_eq!(refusal(&mut resumption, batch(1, 7)), ErrorCode::OutOfOrderSequenceNumber);
        }
    }

    #[test]
    fn a_producer_that_has_written_since_or_lies_behind_has_no_excuse() {
        let mut resumption = Resumption::default();
        resumption.on_interrupted(Offset(10));
        assert_eq!(refusal(&mut resumption, batch(1, 7)), ErrorCode::OutOfOrderSequenceNumber);
        resumption.on_interrupted(Offset(11));
        assert_eq!(refusal(&mut resumption, batch(1, 4)), ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(refusal(&mut resumption, batch(0, 7)), ErrorCode::InvalidProducerEpoch);
    }
}
