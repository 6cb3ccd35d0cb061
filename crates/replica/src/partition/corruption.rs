//! Handles a corrupt log: resets it if another replica has its records, and keeps it if it is the last copy.
//!
//! A reset destroys records, so it follows these steps:
//! 1. The replica stops serving, and heartbeats report it offline.
//! 2. The controller removes it from the ISR and the ELR. Until then it could be elected, and an empty leader would
//!    make the other replicas truncate their good copies.
//! 3. The replica manager waits for an image that is at least as new as the report and no longer counts on the replica.
//! 4. The replica durably marks the log as possibly incomplete, sets its files aside, and then empties it.
//! 5. It stays offline until the leader accepts its new subscription, because the leader may still count its former
//!    offsets.
//!
//! The log's checkpoints do not change before step 4, so a restart can still tell that records are missing.
//!
//! If no other replica has the records, the log is the *last copy*. It is kept, its readable batches are served, and
//! reads of the others fail with CORRUPT_MESSAGE.

use std::fmt::Display;
use std::sync::atomic::Ordering;

use vltava_host::task::block_in_place;
use vltava_storage::{SetAsideReason, StorageError};
use vltava_types::{BrokerId, MetadataOffset, Offset};

use super::status::{Event, Integrity};
use super::{Partition, Role};

/// How long a coordinator waits for another copy of records that it cannot read. Elections wait just as long for an
/// absent replica.
const MAX_COPY_WAIT_MS: i64 = 60_000;

/// What a replica does with its corrupt log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CorruptionResponse {
    /// Another replica has every committed record. This one stops serving, leaves the ISR, and fetches the log again.
    GiveUp,
    /// This is the last copy. The replica serves the readable batches and returns an error for the others.
    Refuse,
}

/// Decides how replica `me` handles corruption. `counted_on` are the brokers that the controller knows to have every
/// committed record: the ISR and the ELR.
#[must_use]
pub fn corruption_response(me: BrokerId, counted_on: impl IntoIterator<Item = BrokerId>) -> CorruptionResponse {
    if counted_on.into_iter().any(|replica| replica != me) {
        CorruptionResponse::GiveUp
    } else {
        CorruptionResponse::Refuse
    }
}

impl Partition {
    /// Whether the log is corrupt, or was reset and the leader has not responded yet.
    pub(super) fn needs_repair(&self) -> bool {
        self.status().needs_repair()
    }

    /// Whether to stop waiting for another copy of the corrupt records: there is no other replica, or none has returned
    /// for [`MAX_COPY_WAIT_MS`].
    pub(crate) fn is_corruption_final(&self) -> bool {
        let waited_since = |since_ms| self.context.now_ms().saturating_sub(since_ms) >= MAX_COPY_WAIT_MS;
        let has_waited = matches!(self.status().integrity, Integrity::LastCopy { since_ms } if waited_since(since_ms));
        has_waited || matches!(&self.state.lock().role, Role::Leader(leader) if !leader.has_followers())
    }

    /// Handles corruption that a read found. Unless this is the last copy, the replica goes offline, and the controller
    /// neither elects it nor counts it as in sync until it has fetched the log again.
    pub(crate) fn on_corrupt(&self, error: &StorageError) -> CorruptionResponse {
        let response = self.choose_response();
        self.record_corruption(response, error);
        response
    }

    /// Handles the leader's report that this log lacks records which no fetch would restore
    /// (`vltava_replication::Incomplete`).
    pub(crate) fn on_found_incomplete(&self) {
        self.record_corruption(self.choose_response(), &"the leader found that this replica has lost records");
    }

    /// Handles a failed write. The caller holds the partition lock, so this cannot call [`Partition::choose_response`].
    /// It takes a corrupt replica offline, and [`Partition::serve_as_last_copy`] reverts that if there is no other
    /// copy.
    pub(super) fn on_write_failed(&self, error: &StorageError) {
        self.disk.read().on_error(error);
        if matches!(error, StorageError::Corrupt { .. }) {
            self.record_corruption(CorruptionResponse::GiveUp, error);
        }
    }

    pub(super) fn record_corruption(&self, response: CorruptionResponse, error: &dyn Display) {
        let (event, message) = match response {
            CorruptionResponse::GiveUp => (Event::Corrupted, "the log is corrupt and no longer served"),
            CorruptionResponse::Refuse => (
                Event::LastCopyCorrupted { now_ms: self.context.now_ms() },
                "the log is corrupt and there is no other copy: serving its readable records",
            ),
        };
        if self.transition(event) {
            tracing::error!(name: "until-repaired", partition = %self.name, %error, "{message}");
            self.context.offline_changed.notify_one();
        }
        self.schedule_tick();
    }

    /// A leader decides by its ISR. A follower always goes offline, and [`Partition::serve_as_last_copy`] reverts that
    /// if there is no other copy.
    fn choose_response(&self) -> CorruptionResponse {
        match &self.state.lock().role {
            Role::Leader(leader) => corruption_response(self.context.node_id, leader.isr().iter().copied()),
            Role::Follower(_) => CorruptionResponse::GiveUp,
        }
    }

    /// Whether the log is corrupt and still served, because there is no other copy.
    #[must_use]
    pub fn is_last_copy(&self) -> bool {
        matches!(self.status().integrity, Integrity::LastCopy { .. })
    }

    /// Takes a corrupt last copy offline if another replica has joined the ISR since.
    pub(crate) fn stop_serving_if_other_copy(&self) {
        if self.is_last_copy()
            && self.choose_response() == CorruptionResponse::GiveUp
            && self.transition(Event::Corrupted)
        {
            tracing::error!(
                name: "until-repaired",
                partition = %self.name, "the log is corrupt and another copy now exists: no longer serving it"
            );
        }
    }

    /// Serves the readable batches of a corrupt log, because no other copy is available.
    pub(crate) fn serve_as_last_copy(&self) {
        if self.transition(Event::NoOtherCopy { now_ms: self.context.now_ms() }) {
            tracing::error!(
                name: "until-repaired",
                partition = %self.name, "this corrupt log is the only copy: serving its readable records"
            );
            // Flushes were skipped while the log was unusable, and no append may follow to trigger one.
            self.mark_dirty();
        }
    }

    /// Records that this replica was created empty to replace a lost log. It stays offline until the leader responds,
    /// because the leader may still count the lost records.
    pub(crate) fn on_missing_log_replaced(&self) {
        self.transition(Event::Emptied);
        self.schedule_tick();
    }

    /// Brings an emptied replica online, because no leader is left that could count its former records.
    pub(crate) fn on_leaderless(&self) {
        if self.transition(Event::LeaderResponded) {
            self.context.offline_changed.notify_one();
        }
    }

    /// Resets a corrupt log, if the partition has a leader to fetch from. The caller has checked that the controller no
    /// longer counts on this replica. Returns whether the log was reset.
    pub(crate) fn reset_if_corrupt(&self) -> bool {
        if !self.status().is_corrupt() {
            return false;
        }
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let (Some(log), Role::Follower(follower)) = (&mut state.log, &mut state.role) else { return false };
        if follower.leader().is_none() {
            return false;
        }
        let records = log.log_start_offset()..log.log_end_offset();
        if self
            .mark_possibly_incomplete()
            .and_then(|()| self.set_aside(log, records, SetAsideReason::CorruptLog))
            .is_err()
        {
            return false;
        }
        // Reset to offset 0 and let the leader report its log start offset. The local one may be too high, if the disk
        // lost the first records.
        if let Err(error) = block_in_place(|| log.reset()) {
            self.disk.read().on_error(&error);
            return false;
        }
        follower.on_reset(Offset(0));
        // End the subscription, whose batches continue the old log.
        if let Some(upstream) = state.upstream.take() {
            upstream.mark();
        }
        tracing::warn!(partition = %self.name, "reset the corrupt log to fetch it again");
        self.transition(Event::Emptied);
        true
    }

    /// Records that the controller knows that this replica is offline, and so does not admit it to the ISR. All of the
    /// controller's earlier decisions are in the metadata up to `decided`.
    pub(crate) fn on_corruption_reported(&self, decided: MetadataOffset) {
        self.transition(Event::CorruptionReported(decided));
    }

    /// Whether the image at `offset` is recent enough to show if the controller counts on this corrupt replica. An
    /// older image may lack an ISR expansion that the leader made before the report.
    pub(crate) fn is_corruption_reported_at(&self, offset: MetadataOffset) -> bool {
        matches!(self.status().integrity, Integrity::Corrupt { reported_at: Some(reported) } if reported <= offset)
    }

    /// Durably marks the log as possibly incomplete, before a reset. The mark stays until the replica is in sync again.
    pub(super) fn mark_possibly_incomplete(&self) -> Result<(), StorageError> {
        let disk = self.disk.read();
        block_in_place(|| disk.log_dir.mark_reset(&self.name)).inspect_err(|error| disk.on_error(error))
    }

    pub(super) fn is_unusable(&self) -> bool {
        self.has_disk_failed() || self.status().is_corrupt()
    }

    pub(super) fn has_disk_failed(&self) -> bool {
        self.disk.read().has_failed.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::BrokerId;

    use super::{CorruptionResponse, corruption_response};

    #[test]
    fn only_the_last_copy_is_kept() {
        let check = |counted_on: &[i32], expected| {
            assert_eq!(
                corruption_response(BrokerId(1), counted_on.iter().map(|id| BrokerId(*id))),
                expected,
                "{counted_on:?}"
            );
        };
        check(&[1, 2], CorruptionResponse::GiveUp);
        check(&[2], CorruptionResponse::GiveUp);
        check(&[1], CorruptionResponse::Refuse);
        check(&[], CorruptionResponse::Refuse);
    }
}
