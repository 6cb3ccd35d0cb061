//! The state machine of one transactional id (KIP-98, KIP-360, KIP-890).
//!
//! ```text
//! Empty -> Ongoing -> PrepareCommit -> CompleteCommit -> Ongoing or Empty
//!                  -> PrepareAbort  -> CompleteAbort  -> Ongoing or Empty
//! ```

use vltava_types::{ErrorCode, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TimestampMs, mutation};

use super::record::{Partitions, TransactionMetadata, TransactionState};
use super::{TransactionRequest, TransactionResponse};

/// The highest epoch that a producer gets. The one above is reserved for the markers that fence it.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// Bounds the encoded partitions of a transaction, so that the record that ends it always fits into a batch.
const MAX_PARTITIONS_BYTES: usize = 400 * 1024;

/// What an accepted request does.
pub(super) struct Transition {
    /// The new state, if it changes.
    pub next: Option<TransactionMetadata>,
    /// `None` holds the request, to be decided again once the outstanding markers are written.
    pub response: Option<TransactionResponse>,
}

impl Transition {
    const HOLD: Self = Self { next: None, response: None };

    const fn respond(response: TransactionResponse) -> Self {
        Self { next: None, response: Some(response) }
    }
}

/// Decides a request on the current state. An error changes nothing.
pub(super) fn decide(
    current: Option<&TransactionMetadata>,
    request: &TransactionRequest,
    now: TimestampMs,
) -> Result<Transition, ErrorCode> {
    let known = current.ok_or(ErrorCode::InvalidProducerIdMapping);
    match *request {
        TransactionRequest::Describe => {
            let metadata = current.ok_or(ErrorCode::TransactionalIdNotFound)?;
            Ok(Transition::respond(TransactionResponse::Described(metadata.clone())))
        }
        TransactionRequest::End { producer, is_commit, is_v2 } => known?.end(producer, is_commit, is_v2, now),
        // Before any epoch is compared: the producer may already use the identity that completion gives it.
        _ if current.is_some_and(|current| current.state.is_prepared()) => Ok(Transition::HOLD),
        TransactionRequest::Init { timeout_ms, expected, unused_id } => {
            initialize(current, timeout_ms, expected, unused_id, now)
        }
        TransactionRequest::Add { producer, ref partitions, is_v2 } => known?.add(producer, partitions, is_v2, now),
        TransactionRequest::Verify { producer, ref partitions } => {
            known?.check(producer)?;
            Ok(Transition::respond(TransactionResponse::Missing(known?.missing(partitions))))
        }
    }
}

fn initialize(
    current: Option<&TransactionMetadata>,
    timeout_ms: i32,
    expected: Option<ProducerIdAndEpoch>,
    unused_id: Option<ProducerId>,
    now: TimestampMs,
) -> Result<Transition, ErrorCode> {
    let (producer, previous_producer_id) = match current {
        Some(current) if expected.is_some_and(|expected| current.is_retry_of(expected)) => {
            (current.producer, current.previous_producer_id)
        }
        Some(current) if expected.is_some_and(|expected| expected != current.producer) => {
            return Err(ErrorCode::ProducerFenced);
        }
        Some(current) if current.state == TransactionState::Ongoing && !mutation::is_off("txn-init-aborts") => {
            return Ok(Transition { next: Some(current.fenced(now)), response: None });
        }
        Some(current) if current.producer.epoch < LAST_EPOCH => (bumped(current.producer), None),
        _ => {
            let Some(id) = unused_id else { return Ok(Transition::respond(TransactionResponse::NeedsProducerId)) };
            (ProducerIdAndEpoch { id, epoch: ProducerEpoch(0) }, current.map(|current| current.producer.id))
        }
    };
    let next = TransactionMetadata {
        producer,
        previous_producer_id,
        timeout_ms,
        state: TransactionState::Empty,
        partitions: Partitions::new(),
        last_update: now,
        start: TimestampMs::NONE,
        is_v2: false,
        is_reinitialized: expected.is_some(),
    };
    Ok(Transition { next: Some(next), response: Some(TransactionResponse::Producer(producer)) })
}

impl TransactionMetadata {
    /// The state after a coordinator-initiated abort. It bumps the epoch under either protocol, so that the producer
    /// cannot continue unaware.
    pub(super) fn fenced(&self, now: TimestampMs) -> Self {
        self.prepared(false, true, now)
    }

    /// The state after all markers are written. `new_id` replaces a producer id whose epoch has overflowed.
    pub(super) fn completed(&self, new_id: Option<ProducerId>, now: TimestampMs) -> Self {
        let is_commit = self.state == TransactionState::PrepareCommit;
        Self {
            producer: new_id.map_or(self.producer, |id| ProducerIdAndEpoch { id, epoch: ProducerEpoch(0) }),
            previous_producer_id: new_id.map(|_| self.producer.id),
            state: if is_commit { TransactionState::CompleteCommit } else { TransactionState::CompleteAbort },
            partitions: Partitions::new(),
            last_update: now,
            ..*self
        }
    }

    pub(super) fn has_epoch_overflowed(&self) -> bool {
        self.producer.epoch > LAST_EPOCH
    }

    fn add(
        &self,
        producer: ProducerIdAndEpoch,
        partitions: &Partitions,
        is_v2: bool,
        now: TimestampMs,
    ) -> Result<Transition, ErrorCode> {
        self.check(producer)?;
        let is_ongoing = self.state == TransactionState::Ongoing;
        let missing = self.missing(partitions);
        if is_ongoing && missing.is_empty() {
            return Ok(Transition::respond(TransactionResponse::Done));
        }
        let mut next = Self {
            state: TransactionState::Ongoing,
            start: if is_ongoing { self.start } else { now },
            last_update: now,
            is_v2,
            is_reinitialized: false,
            ..self.clone()
        };
        for (topic, indexes) in missing {
            next.partitions.entry(topic).or_default().extend(indexes);
        }
        let bytes: usize = next.partitions.iter().map(|(topic, indexes)| topic.len() + 8 + 4 * indexes.len()).sum();
        if bytes > MAX_PARTITIONS_BYTES {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(Transition { next: Some(next), response: Some(TransactionResponse::Done) })
    }

    fn end(
        &self,
        producer: ProducerIdAndEpoch,
        is_commit: bool,
        is_v2: bool,
        now: TimestampMs,
    ) -> Result<Transition, ErrorCode> {
        let is_retry = if is_v2 { self.is_retry_of(producer) } else { producer == self.producer };
        if is_retry && let Some(outcome) = self.state.is_commit() {
            let repeated = Transition { next: None, response: self.end_response() };
            return if outcome == is_commit { Ok(repeated) } else { Err(ErrorCode::InvalidTxnState) };
        }
        if self.state.is_prepared() {
            return Ok(Transition::HOLD);
        }
        self.check(producer)?;
        // A V2 producer cannot know whether a failed Produce began a transaction, so it may always abort.
        if self.state != TransactionState::Ongoing && (is_commit || !is_v2) {
            return Err(ErrorCode::InvalidTxnState);
        }
        let next = self.prepared(is_commit, is_v2, now);
        Ok(Transition { response: next.end_response(), next: Some(next) })
    }

    /// After an overflow the response waits for completion, which assigns the new producer id.
    fn end_response(&self) -> Option<TransactionResponse> {
        (!self.has_epoch_overflowed()).then_some(TransactionResponse::Producer(self.producer))
    }

    fn prepared(&self, is_commit: bool, is_v2: bool, now: TimestampMs) -> Self {
        Self {
            producer: if is_v2 { bumped(self.producer) } else { self.producer },
            state: if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort },
            start: if self.state == TransactionState::Ongoing { self.start } else { now },
            last_update: now,
            is_v2,
            is_reinitialized: false,
            ..self.clone()
        }
    }

    fn check(&self, producer: ProducerIdAndEpoch) -> Result<(), ErrorCode> {
        if producer == self.producer {
            Ok(())
        } else if producer.id == self.producer.id || Some(producer.id) == self.previous_producer_id {
            Err(ErrorCode::ProducerFenced)
        } else {
            Err(ErrorCode::InvalidProducerIdMapping)
        }
    }

    /// Whether `producer` is one epoch behind only because it has not learned of the last bump.
    fn is_retry_of(&self, producer: ProducerIdAndEpoch) -> bool {
        let previous = match self.producer.epoch.value() {
            ..=0 => self.previous_producer_id.map(|id| ProducerIdAndEpoch { id, epoch: LAST_EPOCH }),
            epoch => Some(ProducerIdAndEpoch { epoch: ProducerEpoch(epoch - 1), ..self.producer }),
        };
        let was_bumped_by_end = self.is_v2 && self.state.is_commit().is_some();
        previous == Some(producer) && (was_bumped_by_end || self.is_reinitialized)
    }

    /// Those of `partitions` that are not in the transaction.
    fn missing(&self, partitions: &Partitions) -> Partitions {
        let missing = partitions.iter().filter_map(|(topic, indexes)| {
            let missing = self.partitions.get(topic).map_or_else(|| indexes.clone(), |added| indexes - added);
            (!missing.is_empty()).then(|| (topic.clone(), missing))
        });
        missing.collect()
    }
}

const fn bumped(producer: ProducerIdAndEpoch) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: producer.id, epoch: ProducerEpoch(producer.epoch.value().saturating_add(1)) }
}
