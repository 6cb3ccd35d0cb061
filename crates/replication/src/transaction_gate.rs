//! Decides which transactional batches and markers a partition's leader accepts (KIP-890).
//!
//! A batch that arrives after its transaction's marker would open a hanging transaction, which blocks the last stable
//! offset forever. The first batch of a transaction therefore needs the coordinator's confirmation, and a marker
//! invalidates that confirmation.
//!
//! This state is not replicated. A leader without a confirmation asks the coordinator again.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use vltava_types::{
    EndTxnMarker, ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, Sequence, mutation,
};

use crate::{ProducerStates, SequenceError};

/// The most producers tracked per partition. Beyond this, the one with the lowest id is evicted.
const MAX_PRODUCERS: usize = 16_384;

/// How long a producer without an open transaction is tracked after its last request.
const IDLE_MS: i64 = 10 * 60 * 1000;

/// The verification state of each transactional producer in one partition.
#[derive(Debug, Default)]
pub struct TransactionGate {
    entries: BTreeMap<ProducerId, Entry>,
    next_generation: u64,
}

/// A verification in progress: pass it to [`TransactionGate::confirm`] if the coordinator agrees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    producer: ProducerIdAndEpoch,
    leader_epoch: LeaderEpoch,
    generation: u64,
}

/// Why a leader rejects a batch or a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    #[error("the transaction has to be verified with its coordinator again")]
    Unverified,
    #[error("the producer has an open transaction, and the batch is not transactional")]
    NotTransactional,
    #[error("coordinator epoch {found} is older than {current}")]
    CoordinatorFenced { current: i32, found: i32 },
    #[error("the marker belongs to an earlier transaction")]
    StaleMarker,
}

impl TransactionError {
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Sequence(error) => error.code(),
            // Clients retry this, and the retry gets the coordinator's verdict.
            Self::Unverified => ErrorCode::NotEnoughReplicas,
            Self::NotTransactional => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::StaleMarker => ErrorCode::InvalidProducerEpoch,
        }
    }
}

#[derive(Debug, Default)]
struct Entry {
    /// Guards of another generation are invalid.
    generation: u64,
    verified: Option<(LeaderEpoch, ProducerEpoch)>,
    /// The lowest sequence seen from a producer that the log does not know.
    first_sequence: Option<(ProducerEpoch, Sequence)>,
    /// The leader epoch, coordinator epoch and serial of the newest marker. A marker from an earlier leader epoch may
    /// have been truncated.
    last_marker: Option<(LeaderEpoch, i32, u64)>,
    /// The first offset of the open transaction, and when this broker first saw it.
    opened: Option<(Offset, i64)>,
    last_used_ms: i64,
}

impl TransactionGate {
    /// Records the sequence at which a producer that the log does not know must start: the lowest one that it has sent,
    /// or 0 with transactions V2. Call this before the verification, which may fail for one batch and succeed for the
    /// next.
    pub fn note_sequence(
        &mut self,
        producer: ProducerIdAndEpoch,
        sequence: Sequence,
        is_v2: bool,
        producers: &ProducerStates,
        now_ms: i64,
    ) {
        if producers.get(producer.id).is_some() || sequence < Sequence(0) {
            return;
        }
        let entry = self.entry(producer.id, now_ms);
        let first = match entry.first_sequence {
            _ if is_v2 => Sequence(0),
            Some((epoch, first)) if epoch == producer.epoch => first.min(sequence),
            Some((epoch, _)) if producer.epoch < epoch => return,
            _ => sequence,
        };
        entry.first_sequence = Some((producer.epoch, first));
    }

    /// Keeps a producer that the log does not know from skipping its first batch.
    pub fn check_first_sequence(
        &self,
        producer: ProducerIdAndEpoch,
        found: Sequence,
        producers: &ProducerStates,
    ) -> Result<(), TransactionError> {
        match self.entries.get(&producer.id).and_then(|entry| entry.first_sequence) {
            Some((epoch, expected))
                if epoch == producer.epoch && expected < found && producers.get(producer.id).is_none() =>
            {
                Err(SequenceError::OutOfOrderSequence { expected, found }.into())
            }
            _ => Ok(()),
        }
    }

    /// Returns a guard if the coordinator has to be asked before the producer appends.
    pub fn begin_verification(
        &mut self,
        producer: ProducerIdAndEpoch,
        leader_epoch: LeaderEpoch,
        producers: &ProducerStates,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, TransactionError> {
        match self.check_batch(producer, true, leader_epoch, producers) {
            Err(TransactionError::Unverified) => {
                let generation = self.entry(producer.id, now_ms).generation;
                Ok(Some(VerificationGuard { producer, leader_epoch, generation }))
            }
            checked => checked.map(|()| None),
        }
    }

    /// Records that the coordinator has this partition in the producer's open transaction.
    pub fn confirm(&mut self, guard: VerificationGuard) {
        if let Some(entry) = self.entries.get_mut(&guard.producer.id)
            && entry.generation == guard.generation
        {
            entry.verified = entry.verified.max(Some((guard.leader_epoch, guard.producer.epoch)));
        }
    }

    /// Checks whether a data batch may be appended. Does not check its sequence.
    pub fn check_batch(
        &self,
        producer: ProducerIdAndEpoch,
        is_transactional: bool,
        leader_epoch: LeaderEpoch,
        producers: &ProducerStates,
    ) -> Result<(), TransactionError> {
        let known = producers.get(producer.id);
        let open = known.filter(|known| known.current_txn_first_offset.is_some());
        if !is_transactional && open.is_none() {
            return Ok(());
        }
        // The epoch comes first: Kafka Streams recovers from a stale epoch, and not from an invalid state.
        known.map_or(Ok(()), |known| check_epoch(known.producer_epoch, producer.epoch))?;
        if !is_transactional {
            return Err(TransactionError::NotTransactional);
        }
        let verified = self.entries.get(&producer.id).and_then(|entry| entry.verified);
        let is_admitted = open.is_some_and(|open| open.producer_epoch == producer.epoch)
            || verified == Some((leader_epoch, producer.epoch))
            || mutation::is_off("txn-verification");
        if is_admitted { Ok(()) } else { Err(TransactionError::Unverified) }
    }

    /// Whether a marker may be appended. A repeated one may, unless it would end a later transaction.
    pub fn check_marker(
        &self,
        marker: &EndTxnMarker,
        leader_epoch: LeaderEpoch,
        producers: &ProducerStates,
    ) -> Result<(), TransactionError> {
        let Some(known) = producers.get(marker.producer.id) else { return Ok(()) };
        check_epoch(known.producer_epoch, marker.producer.epoch)?;
        let current = known.coordinator_epoch;
        let found = marker.coordinator_epoch;
        if found < current {
            return Err(TransactionError::CoordinatorFenced { current, found });
        }
        let last_marker = self.entries.get(&marker.producer.id).and_then(|entry| entry.last_marker);
        let is_repeated = (marker.bumps_epoch && marker.producer.epoch == known.producer_epoch)
            || marker.serial.is_some_and(|serial| Some((leader_epoch, found, serial)) <= last_marker);
        if is_repeated && known.current_txn_first_offset.is_some() {
            Err(TransactionError::StaleMarker)
        } else {
            Ok(())
        }
    }

    /// Records that a marker was appended.
    pub fn on_marker(&mut self, marker: &EndTxnMarker, leader_epoch: LeaderEpoch, now_ms: i64) {
        let generation = self.new_generation();
        let entry = self.entry(marker.producer.id, now_ms);
        entry.last_marker =
            entry.last_marker.max(marker.serial.map(|serial| (leader_epoch, marker.coordinator_epoch, serial)));
        entry.first_sequence = None;
        entry.verified = entry.verified.filter(|(_, epoch)| marker.bumps_epoch && marker.producer.epoch <= *epoch);
        // A bumped epoch fences late batches by itself, and the next transaction's verification may be in progress.
        if !marker.bumps_epoch {
            entry.generation = generation;
        }
    }

    /// Records that a transaction is open from `first_offset` on. Returns the time at which this broker first saw it.
    pub fn observe_open(&mut self, producer_id: ProducerId, first_offset: Offset, now_ms: i64) -> i64 {
        let opened = &mut self.entry(producer_id, now_ms).opened;
        opened.take_if(|(offset, _)| *offset != first_offset);
        opened.get_or_insert((first_offset, now_ms)).1
    }

    /// Removes idle producers.
    pub fn expire(&mut self, producers: &ProducerStates, now_ms: i64) {
        let is_open = |id| producers.get(id).is_some_and(|known| known.current_txn_first_offset.is_some());
        self.entries.retain(|id, entry| now_ms - entry.last_used_ms < IDLE_MS || is_open(*id));
    }

    fn entry(&mut self, producer_id: ProducerId, now_ms: i64) -> &mut Entry {
        if self.entries.len() == MAX_PRODUCERS && !self.entries.contains_key(&producer_id) {
            self.entries.pop_first();
        }
        let generation = self.new_generation();
        let entry = self.entries.entry(producer_id).or_insert_with(|| Entry { generation, ..Entry::default() });
        entry.last_used_ms = now_ms;
        entry
    }

    const fn new_generation(&mut self) -> u64 {
        self.next_generation += 1;
        self.next_generation
    }
}

fn check_epoch(current: ProducerEpoch, found: ProducerEpoch) -> Result<(), SequenceError> {
    if found < current { Err(SequenceError::InvalidProducerEpoch { current, found }) } else { Ok(()) }
}
