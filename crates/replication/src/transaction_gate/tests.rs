use vltava_types::TimestampMs;

use super::TransactionError::{CoordinatorFenced, NotTransactional, StaleMarker, Unverified};
use super::*;
use crate::{ProducerBatch, TransactionMarker};

/// A leader with one producer.
#[derive(Default)]
struct Leader {
    gate: TransactionGate,
    producers: ProducerStates,
    epoch: LeaderEpoch,
    end: Offset,
}

const fn producer(epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch::new(1, epoch)
}

const fn marker(epoch: i16, bumps_epoch: bool, serial: u64) -> EndTxnMarker {
    EndTxnMarker { producer: producer(epoch), is_commit: true, bumps_epoch, coordinator_epoch: 5, serial: Some(serial) }
}

impl Leader {
    fn begin(&mut self, epoch: i16) -> VerificationGuard {
        let begun = self.gate.begin_verification(producer(epoch), self.epoch, &self.producers, 0);
        begun.expect("a valid epoch").expect("a new transaction")
    }

    fn open(&mut self, epoch: i16) {
        let guard = self.begin(epoch);
        self.gate.confirm(guard);
        assert_eq!(self.append(epoch), Ok(()));
    }

    fn append(&mut self, epoch: i16) -> Result<(), TransactionError> {
        self.gate.check_batch(producer(epoch), true, self.epoch, &self.producers)?;
        self.end = self.end.plus(1);
        self.producers.apply(&ProducerBatch {
            producer_id: ProducerId(1),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(0),
            last_sequence: Sequence(0),
            base_offset: self.end,
            last_offset: self.end,
            timestamp: TimestampMs(0),
            is_transactional: true,
        });
        Ok(())
    }

    fn mark(&mut self, marker: EndTxnMarker) -> Result<(), TransactionError> {
        self.gate.check_marker(&marker, self.epoch, &self.producers)?;
        self.end = self.end.plus(1);
        self.producers.apply_marker(&TransactionMarker {
            producer_id: marker.producer.id,
            producer_epoch: marker.producer.epoch,
            coordinator_epoch: marker.coordinator_epoch,
            offset: self.end,
            timestamp: TimestampMs(0),
        });
        self.gate.on_marker(&marker, self.epoch, 0);
        Ok(())
    }
}

#[test]
fn a_marker_invalidates_pending_and_confirmed_verifications() {
    let mut leader = Leader::default();
    let guard = leader.begin(0);
    assert_eq!(leader.append(0), Err(Unverified));
    assert_eq!(leader.mark(marker(0, false, 0)), Ok(()));
    leader.gate.confirm(guard);
    assert_eq!(leader.append(0), Err(Unverified));
    leader.open(0);
    assert_eq!(leader.mark(marker(0, false, 1)), Ok(()));
    assert_eq!(leader.append(0), Err(Unverified));
}

#[test]
fn a_v2_marker_fences_late_batches_and_keeps_the_next_verification() {
    let mut leader = Leader::default();
    leader.open(0);
    let guard = leader.begin(1);
    assert_eq!(leader.mark(marker(1, true, 0)), Ok(()));
    assert_eq!(leader.append(0).map_err(TransactionError::code), Err(ErrorCode::InvalidProducerEpoch));
    leader.gate.confirm(guard);
    assert_eq!(leader.append(1), Ok(()));
}

#[test]
fn a_verification_ends_with_its_leader_epoch() {
    let mut leader = Leader::default();
    let guard = leader.begin(0);
    leader.gate.confirm(guard);
    leader.epoch = LeaderEpoch(2);
    assert_eq!(leader.append(0), Err(Unverified));
}

#[test]
fn a_repeated_marker_succeeds_unless_it_would_end_the_next_transaction() {
    for repeated in [marker(0, false, 3), EndTxnMarker { serial: None, ..marker(1, true, 3) }] {
        let mut leader = Leader::default();
        leader.open(0);
        assert_eq!([leader.mark(repeated), leader.mark(repeated)], [Ok(()); 2]);
        leader.open(repeated.producer.epoch.value());
        assert_eq!(leader.mark(repeated), Err(StaleMarker));
    }
}

#[test]
fn a_marker_that_was_truncated_is_accepted_again() {
    let mut leader = Leader::default();
    leader.open(0);
    let before = leader.producers.clone();
    assert_eq!(leader.mark(marker(0, false, 3)), Ok(()));
    (leader.producers, leader.epoch) = (before, LeaderEpoch(2));
    assert_eq!(leader.mark(marker(0, false, 3)), Ok(()));
}

#[test]
fn markers_of_an_older_coordinator_are_rejected() {
    let mut leader = Leader::default();
    assert_eq!(leader.mark(marker(0, false, 0)), Ok(()));
    let stale = EndTxnMarker { coordinator_epoch: 4, ..marker(0, false, 9) };
    assert_eq!(leader.mark(stale), Err(CoordinatorFenced { current: 5, found: 4 }));
}

#[test]
fn an_open_transaction_accepts_only_transactional_batches() {
    let mut leader = Leader::default();
    leader.open(0);
    assert_eq!(leader.gate.check_batch(producer(0), false, leader.epoch, &leader.producers), Err(NotTransactional));
}

#[test]
fn an_unknown_producer_cannot_skip_its_first_batch() {
    let accepted = |is_v2, sequences: [i32; 3]| {
        let Leader { mut gate, producers, .. } = Leader::default();
        sequences.map(Sequence).map(|sequence| {
            gate.note_sequence(producer(0), sequence, is_v2, &producers, 0);
            gate.check_first_sequence(producer(0), sequence, &producers).is_ok()
        })
    };
    assert_eq!(accepted(false, [7, 8, 7]), [true, false, true]);
    assert_eq!(accepted(true, [7, 0, 1]), [false, true, false]);
}

#[test]
fn idle_producers_expire_and_open_transactions_keep_their_age() {
    let mut leader = Leader::default();
    for id in 2..20_000 {
        leader.gate.observe_open(ProducerId(id), Offset(0), 0);
    }
    leader.open(0);
    assert_eq!(leader.gate.entries.len(), MAX_PRODUCERS);
    assert_eq!(leader.gate.observe_open(ProducerId(1), Offset(1), 5), 5);
    leader.gate.expire(&leader.producers, 2 * IDLE_MS);
    assert_eq!(leader.gate.entries.len(), 1);
    assert_eq!(leader.gate.observe_open(ProducerId(1), Offset(1), 9), 5);
    assert_eq!(leader.gate.observe_open(ProducerId(1), Offset(3), 9), 9);
}
