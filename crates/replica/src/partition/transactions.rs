//! The leader's part in transactions: verification, markers, and open transactions.
//! [`TransactionGate`](vltava_replication::TransactionGate) makes the decisions.

use std::sync::Arc;

use bytes::Bytes;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, ControlKind, Origin, ValidationRules, validate};
use vltava_replication::{TransactionError, VerificationGuard};
use vltava_types::{EndTxnMarker, ErrorCode, LeaderEpoch, ProducerIdAndEpoch, Sequence, TimestampMs};

use super::{Acks, AppendOptions, Appended, Partition, ProduceError, Role, State};

/// The transactions that hold back a partition's last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransactions {
    pub count: usize,
    /// The time since this broker appended the first record of the oldest one. If it began under another leader or
    /// before a restart, the time since this broker first observed it.
    pub oldest_age_ms: i64,
}

impl Partition {
    /// Precedes every transactional append. If it returns a guard, ask the coordinator and call
    /// [`Partition::end_verification`].
    pub fn begin_verification(
        &self,
        producer: ProducerIdAndEpoch,
        base_sequence: Sequence,
        is_v2: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let now_ms = self.context.now_ms();
        let State { log, role, transactions, .. } = &mut *self.state.lock();
        self.check_not_removed()?;
        let producers = log.as_ref().ok_or(ErrorCode::KafkaStorageError)?.producers();
        // A follower records the sequence too, because it may be the leader when the producer's next batch arrives.
        transactions.note_sequence(producer, base_sequence, is_v2, producers, now_ms);
        let leader_epoch = match role {
            Role::Leader(leader) if self.is_serving() => leader.leader_epoch(),
            Role::Leader(_) | Role::Follower(_) => return Err(ErrorCode::NotLeaderOrFollower),
        };
        transactions.begin_verification(producer, leader_epoch, producers, now_ms).map_err(TransactionError::code)
    }

    pub fn end_verification(&self, guard: VerificationGuard, is_confirmed: bool) {
        if is_confirmed {
            self.state.lock().transactions.confirm(guard);
        } else {
            self.on_interrupted();
        }
    }

    /// Appends a marker in this leader epoch only. It is committed once [`Partition::wait_for_acks`] succeeds.
    pub fn append_marker(self: &Arc<Self>, marker: &EndTxnMarker, epoch: LeaderEpoch) -> Result<Appended, ErrorCode> {
        if marker.producer.id.value() < 0 || marker.producer.epoch.value() < 0 {
            return Err(ErrorCode::InvalidRequest);
        }
        let options = AppendOptions { origin: Origin::Coordinator, acks: Acks::All, leader_epoch: Some(epoch) };
        // Not the latest clock: a marker from the future would hold back the retention of its segment.
        let now = self.context.clock.read().now;
        let bytes = marker_batch(marker, now);
        let mut state = self.state.lock();
        self.admit(&state, &options, bytes.len()).map_err(|error| error.code())?;
        let producers = state.log.as_ref().expect("an append was admitted").producers();
        state.transactions.check_marker(marker, epoch, producers).map_err(TransactionError::code)?;
        // No topic config may keep a transaction from ending.
        let rules =
            ValidationRules { max_message_bytes: usize::MAX, ..state.config.validation_rules(options.origin, now) };
        let batch = validate(&bytes, &rules).map_err(|error| error.error_code())?;
        let (appended, must_flush) = self.append(&mut state, batch, epoch).map_err(|error| error.code())?;
        state.transactions.on_marker(marker, epoch, self.context.now_ms());
        drop(state);
        if must_flush {
            self.mark_dirty();
        }
        Ok(appended)
    }

    /// `None` on a follower, and if no transaction is open.
    #[must_use]
    pub fn open_transactions(&self) -> Option<OpenTransactions> {
        let now_ms = self.context.now_ms();
        let State { log, role, transactions, .. } = &mut *self.state.lock();
        let open = log.as_ref().filter(|_| matches!(role, Role::Leader(_)))?.producers().open_transactions();
        let count = open.len();
        let since_ms = open.map(|(first_offset, id)| transactions.observe_open(id, first_offset, now_ms)).min()?;
        Some(OpenTransactions { count, oldest_age_ms: (now_ms - since_ms).max(0) })
    }

    /// Runs under the same lock as the append, so that no marker can come between the check and the append.
    pub(super) fn check_transaction(
        &self,
        state: &mut State,
        header: &BatchHeader,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ProduceError> {
        let log = state.log.as_ref().expect("an append was admitted");
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        state.transactions.check_batch(producer, header.is_transactional(), leader_epoch, log.producers())?;
        if header.is_transactional() {
            state.transactions.check_first_sequence(producer, header.base_sequence, log.producers())?;
            let open_from = log.producers().get(producer.id).and_then(|known| known.current_txn_first_offset);
            let first_offset = open_from.unwrap_or(log.log_end_offset());
            state.transactions.observe_open(producer.id, first_offset, self.context.now_ms());
        }
        Ok(())
    }
}

/// The control batch that ends a transaction, at offset 0.
#[must_use]
pub fn marker_batch(marker: &EndTxnMarker, now: TimestampMs) -> Bytes {
    const VALUE_VERSION: i16 = 0;
    let value = [&VALUE_VERSION.to_be_bytes()[..], &marker.coordinator_epoch.to_be_bytes()].concat();
    let ProducerIdAndEpoch { id, epoch } = marker.producer;
    let mut builder = BatchBuilder::new().producer(id, epoch, Sequence::NONE).transactional().control();
    builder.append_control(now, if marker.is_commit { ControlKind::Commit } else { ControlKind::Abort }, &value);
    builder.build()
}
