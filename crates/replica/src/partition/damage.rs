//! What a replica does when something in its log cannot be read any more (trap 26).

use std::fmt::Display;
use std::sync::atomic::Ordering;

use vltava_host::task::block_in_place;
use vltava_storage::StorageError;
use vltava_types::{BrokerId, LeaderEpoch, MetadataOffset, Offset};

use super::status::{Event, Integrity};
use super::{Partition, Role, State};

/// How long a coordinator waits for another copy of what it cannot read: as long as elections wait for a replica that is away.
const LONGEST_WAIT_MS: i64 = 60_000;

/// What is to be done with a damaged replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Somebody else holds everything: this replica serves nothing, the controller has it leave, and it fetches all of
    /// it again.
    GiveUp,
    /// Nobody else is known to hold it: what can be read is served, and what cannot is refused.
    Refuse,
}

/// `counted_on` are the brokers that the controller knows to hold everything committed (ISR and ELR).
#[must_use]
pub fn on_damage(me: BrokerId, counted_on: impl IntoIterator<Item = BrokerId>) -> Damage {
    if counted_on.into_iter().any(|replica| replica != me) { Damage::GiveUp } else { Damage::Refuse }
}

impl Partition {
    /// Whether something has to be done about what cannot be read, as soon as other replicas allow.
    pub(super) fn is_damaged(&self) -> bool {
        self.status().needs_repair()
    }

    /// Whether nobody is waited for any more who may hold what is damaged here: there is no other replica, or for a while none has
    /// come back with it.
    pub(crate) fn is_damage_final(&self) -> bool {
        let waited_since = |since_ms| self.surroundings.now_ms().saturating_sub(since_ms) >= LONGEST_WAIT_MS;
        let has_waited = matches!(self.status().integrity, Integrity::LastCopy { since_ms } if waited_since(since_ms));
        has_waited || matches!(&self.state.lock().role, Role::Leader(leader) if !leader.has_followers())
    }

    /// Gives up a log in which something cannot be read any more. The controller hears of it, and has nobody elect or count
    /// this replica until it has fetched everything again. The last copy is kept.
    pub(crate) fn on_corrupt(&self, error: &StorageError) -> Damage {
        let damage = self.damage();
        self.note_damage(damage, error);
        damage
    }

    /// The leader has found that this log lacks what no fetch would bring (`vltava_replication::Incomplete`).
    pub(crate) fn on_found_incomplete(&self) {
        self.note_damage(self.damage(), &"the leader finds that it has lost records");
    }

    /// A change of the log has failed, under the partition's lock, which [`Partition::damage`] takes. It is left to
    /// [`Partition::refuse_damage`] to keep the last copy.
    pub(super) fn on_change_failed(&self, error: &StorageError) {
        self.disk.read().on_error(error);
        if matches!(error, StorageError::Corrupt { .. }) {
            self.note_damage(Damage::GiveUp, error);
        }
    }

    fn note_damage(&self, damage: Damage, error: &dyn Display) {
        let (event, what) = match damage {
            Damage::GiveUp => (Event::Corrupted, "the log is corrupt and no longer served"),
            Damage::Refuse => (
                Event::LastCopyCorrupted { now_ms: self.surroundings.now_ms() },
                "the log is corrupt, and there is no other copy: the rest is served",
            ),
        };
        if self.transition(event) {
            tracing::error!(partition = %self.name, %error, "{what}");
            self.surroundings.offline_changed.notify_one();
        }
        self.stir();
    }

    /// Images that are older than this run of the broker give no roles, so that the log holds nothing newer than `current`.
    pub(super) fn settle_last_epoch(&self, state: &mut State, current: LeaderEpoch) {
        if let Some(log) = &mut state.log
            && let Err(error) = log.settle_last_epoch(current)
        {
            self.on_change_failed(&error);
        }
    }

    /// A follower leaves it to [`Partition::refuse_damage`] to keep the last copy.
    fn damage(&self) -> Damage {
        match &self.state.lock().role {
            Role::Leader(leader) => on_damage(self.surroundings.node_id, leader.isr().iter().copied()),
            Role::Follower(_) => Damage::GiveUp,
        }
    }

    /// Whether the log is damaged and still served, for lack of another copy.
    pub(crate) fn is_last_copy(&self) -> bool {
        matches!(self.status().integrity, Integrity::LastCopy { .. })
    }

    /// There is another copy now of what cannot be read here.
    pub(crate) fn reconsider_damage(&self) {
        if self.is_last_copy() && self.damage() == Damage::GiveUp && self.transition(Event::Corrupted) {
            tracing::error!(partition = %self.name, "the log is corrupt, and there is another copy: no longer served");
        }
    }

    /// No other copy is within reach: what can be read of this one is served.
    pub(crate) fn refuse_damage(&self) {
        if self.transition(Event::NoOtherCopy { now_ms: self.surroundings.now_ms() }) {
            tracing::error!(partition = %self.name, "there is no other copy than this one, which is damaged");
            // A flush that was due meanwhile was passed over, and nobody else may ever ask for it.
            self.mark_dirty();
        }
    }

    /// The replica was created empty in the place of one that is gone: until the leader has answered, it may believe in
    /// what was here.
    pub(crate) fn mark_begun_anew(&self) {
        self.transition(Event::Emptied);
        self.stir();
    }

    /// Begins a corrupt log anew, if this replica follows somebody who has it all. The caller has made sure that the
    /// controller no longer counts on this replica. Returns whether there is anything to fetch now.
    pub(crate) fn begin_anew_if_corrupt(&self) -> bool {
        if !self.status().is_corrupt() {
            return false;
        }
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let (Some(log), Role::Follower(follower)) = (&mut state.log, &mut state.role) else { return false };
        if follower.leader().is_none() {
            return false;
        }
        if self.doubt().is_err() {
            return false;
        }
        // Not at the start of the log that was here, which may be where the disk has lost the first records. The leader tells
        // where its own log starts.
        if let Err(error) = block_in_place(|| log.begin_anew()) {
            self.disk.read().on_error(&error);
            return false;
        }
        follower.on_restarted(Offset(0));
        // What the leader sends in this subscription continues the log that was: it has to begin anew as well.
        if let Some(upstream) = state.upstream.take() {
            upstream.mark();
        }
        tracing::warn!(partition = %self.name, "begins anew after corruption");
        self.transition(Event::Emptied);
        true
    }

    /// The controller was told that this replica does not work, and has not let it into the ISR since. What it has decided
    /// until then is in the metadata up to `decided`.
    pub(crate) fn on_damage_known(&self, decided: MetadataOffset) {
        self.transition(Event::CorruptionReported(decided));
    }

    /// Whether this image shows if the controller counts on the damaged replica. An older one may not show that it has joined
    /// the ISR, which is the leader's doing.
    pub(crate) fn is_damage_known_at(&self, offset: MetadataOffset) -> bool {
        matches!(self.status().integrity, Integrity::Corrupt { reported_at: Some(reported) } if reported <= offset)
    }

    /// The log is about to lose what it holds: until it is in sync again, it is not to be taken for whole.
    pub(super) fn doubt(&self) -> Result<(), StorageError> {
        let disk = self.disk.read();
        block_in_place(|| disk.log_dir.doubt(&self.name)).inspect_err(|error| disk.on_error(error))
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

    use super::{Damage, on_damage};

    #[test]
    fn only_the_last_copy_is_kept() {
        let check = |counted_on: &[i32], expected| {
            assert_eq!(on_damage(BrokerId(1), counted_on.iter().map(|id| BrokerId(*id))), expected, "{counted_on:?}");
        };
        check(&[1, 2], Damage::GiveUp);
        check(&[2], Damage::GiveUp);
        check(&[1], Damage::Refuse);
        check(&[], Damage::Refuse);
    }
}
