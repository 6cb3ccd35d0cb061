//! Decides what to do with a batch after each Produce attempt.

use vltava_types::{ErrorCode, Offset, TimestampMs};

use crate::error::is_retriable;

/// The outcome of one attempt to write a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Written(Written),
    Refused(ErrorCode),
    /// No response arrived. The batch may have been written.
    NoResponse,
}

impl Outcome {
    /// Whether a failed attempt may still have written the batch, or may write it later.
    #[must_use]
    pub const fn may_be_written(self) -> bool {
        match self {
            Self::Written(_) => false,
            Self::NoResponse => true,
            Self::Refused(code) => matches!(
                code,
                // A leader returns this if it is replaced after the append, while it waits for its followers.
                ErrorCode::NotLeaderOrFollower
                    | ErrorCode::NotEnoughReplicasAfterAppend
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::KafkaStorageError
                    | ErrorCode::UnknownServerError
            ),
        }
    }
}

/// The offset and timestamp of an acknowledged batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// `None` if the broker returned no offset: with acks=0, or for a duplicate whose offset it no longer has.
    pub base_offset: Option<Offset>,
    /// [`TimestampMs::NONE`] unless the topic uses `LogAppendTime`.
    pub log_append_time: TimestampMs,
}

/// The state of a batch that the decision depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchFacts {
    pub is_idempotent: bool,
    /// All earlier batches have an outcome.
    pub is_first: bool,
    pub has_one_record: bool,
    pub has_retries_left: bool,
    /// An attempt may have been written, or still be on its way to a broker.
    pub may_be_written: bool,
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Done(Written),
    /// Retry with the same sequence number, so that the broker can detect a duplicate.
    Retry,
    /// Bump the epoch, reassign the partition's sequence numbers from 0, and retry. The broker lacks the batch's
    /// predecessor, so it cannot have any of the successors.
    BumpEpoch,
    /// Split the batch in two and retry.
    Split,
    Fail,
    /// Fail with an unknown outcome. The batch may have been written, so a new sequence number could duplicate it.
    Unknown,
}

#[must_use]
pub fn next_step(outcome: Outcome, batch: BatchFacts) -> Step {
    let retry = if batch.has_retries_left { Step::Retry } else { Step::Fail };
    let code = match outcome {
        Outcome::Written(written) => return Step::Done(written),
        Outcome::NoResponse => return retry,
        Outcome::Refused(code) => code,
    };
    match code {
        ErrorCode::DuplicateSequenceNumber if batch.is_idempotent => {
            Step::Done(Written { base_offset: None, log_append_time: TimestampMs::NONE })
        }
        // An earlier batch is still pending, and its retry can close the gap.
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
            if batch.is_idempotent && !batch.is_first =>
        {
            retry
        }
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId if batch.is_idempotent => {
            match batch.has_retries_left {
                _ if batch.may_be_written => Step::Unknown,
                true => Step::BumpEpoch,
                false => Step::Fail,
            }
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if !batch.has_one_record => Step::Split,
        code if is_retriable(code) => retry,
        _ => Step::Fail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FACTS: BatchFacts = BatchFacts {
        is_idempotent: true,
        is_first: true,
        has_one_record: false,
        has_retries_left: true,
        may_be_written: false,
    };

    #[test]
    fn each_error_has_its_next_step() {
        let later = BatchFacts { is_first: false, ..FACTS };
        let single = BatchFacts { has_one_record: true, ..FACTS };
        let last = BatchFacts { has_retries_left: false, ..FACTS };
        let plain = BatchFacts { is_idempotent: false, ..FACTS };
        let unanswered = BatchFacts { may_be_written: true, ..FACTS };
        let duplicate = Step::Done(Written { base_offset: None, log_append_time: TimestampMs::NONE });
        let cases = [
            (ErrorCode::NotLeaderOrFollower, FACTS, Step::Retry),
            (ErrorCode::NotLeaderOrFollower, last, Step::Fail),
            (ErrorCode::NotEnoughReplicasAfterAppend, FACTS, Step::Retry),
            (ErrorCode::DuplicateSequenceNumber, FACTS, duplicate),
            (ErrorCode::OutOfOrderSequenceNumber, later, Step::Retry),
            (ErrorCode::OutOfOrderSequenceNumber, FACTS, Step::BumpEpoch),
            (ErrorCode::OutOfOrderSequenceNumber, unanswered, Step::Unknown),
            (ErrorCode::OutOfOrderSequenceNumber, plain, Step::Fail),
            (ErrorCode::UnknownProducerId, FACTS, Step::BumpEpoch),
            (ErrorCode::InvalidProducerEpoch, FACTS, Step::Fail),
            (ErrorCode::MessageTooLarge, FACTS, Step::Split),
            (ErrorCode::MessageTooLarge, single, Step::Fail),
            (ErrorCode::TopicAuthorizationFailed, FACTS, Step::Fail),
            (ErrorCode::InvalidRecord, FACTS, Step::Fail),
        ];
        for (code, facts, step) in cases {
            assert_eq!(next_step(Outcome::Refused(code), facts), step, "{code} {facts:?}");
        }
        assert_eq!(next_step(Outcome::NoResponse, FACTS), Step::Retry);
        assert_eq!(next_step(Outcome::NoResponse, last), Step::Fail);
    }
}
