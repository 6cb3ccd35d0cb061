//! The state of a share partition, and the changes that time and the log cause.

use vltava_types::{LeaderEpoch, Offset, mutation};

use super::runs::{Run, Runs, State, length};
use super::snapshot::Totals;
use super::{Cause, DeadLetter, ShareConfig, Snapshot};
use crate::Now;

/// One share group's progress in one partition. Owns no log, socket or clock.
///
/// Invariant: an offset below `end_offset` is in one run or is finished. No offset from `end_offset` on was delivered.
#[derive(Clone, Debug)]
pub struct SharePartition {
    pub(super) runs: Runs,
    pub(super) end_offset: Offset,
    pub(super) totals: Totals,
    pub(super) version: u64,
}

impl SharePartition {
    /// Restores the state for a new leader.
    ///
    /// `valid_end` is where its log stops being the one that the snapshot describes. After an unclean election the offsets
    /// from there on belong to new records, which must be delivered.
    #[must_use]
    pub fn restore(snapshot: Snapshot, valid_end: Offset, config: &ShareConfig, now: Now) -> Self {
        let Snapshot { mut runs, end_offset, totals, .. } = snapshot;
        runs.edit_all(|mut run| {
            run.offsets.end = run.offsets.end.min(valid_end);
            if let State::Delayed { until_ms } = &mut run.state {
                // The previous leader's clock may have been ahead.
                let left_ms = until_ms.saturating_sub(wall_clock_ms(now)).min(config.backoff_after(run.delivery_count));
                *until_ms = now.monotonic_ms + left_ms;
            }
            Some(run)
        });
        Self { runs, end_offset: end_offset.min(valid_end), totals, version: u64::from(valid_end < end_offset) }
    }

    /// What a new leader needs. As in Kafka, a delivery that a failover interrupts does not count.
    #[must_use]
    pub fn snapshot(&self, leader_epoch: LeaderEpoch, now: Now) -> Snapshot {
        let stored = self.runs.iter().cloned().filter_map(|run| match run.state {
            State::Acquired { .. } if mutation::is_off("share-stored-locks") => None,
            State::Acquired { .. } => {
                Some(Run { state: State::Available, delivery_count: run.delivery_count - 1, ..run })
            }
            State::Delayed { until_ms } => {
                let until_ms = wall_clock_ms(now) + until_ms.saturating_sub(now.monotonic_ms);
                Some(Run { state: State::Delayed { until_ms }, ..run })
            }
            State::Available | State::Archiving(_) => Some(run),
        });
        Snapshot { leader_epoch, runs: stored.collect(), end_offset: self.end_offset, totals: self.totals }
    }

    /// Rises with each change that must be stored. The restored snapshot has version 0.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Asks for a write without a change. It fails if an administrator has reset the stored state.
    pub const fn raise_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// All records below this offset are finished.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.runs.first().map_or(self.end_offset, |run| run.offsets.start)
    }

    /// The number of records that members hold.
    #[must_use]
    pub fn in_flight(&self) -> i64 {
        self.runs.count(|state| matches!(state, State::Acquired { .. }))
    }

    /// The number of records within their redelivery back-off.
    #[must_use]
    pub fn delayed(&self) -> i64 {
        self.runs.count(|state| matches!(state, State::Delayed { .. }))
    }

    /// When [`Self::expire`] next has work.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let deadlines = self.runs.iter().filter_map(|run| match run.state {
            State::Acquired { until_ms, .. } | State::Delayed { until_ms } => Some(until_ms),
            State::Available | State::Archiving(_) => None,
        });
        deadlines.min()
    }

    /// Ends the locks and back-offs that are due.
    pub fn expire(&mut self, config: &ShareConfig, now_ms: u64) {
        self.runs.edit_all(|run| match run.state {
            State::Acquired { until_ms, .. } if until_ms <= now_ms => {
                self.version += 1;
                release(run, config, now_ms, &mut self.totals)
            }
            State::Delayed { until_ms } if until_ms <= now_ms => Some(Run { state: State::Available, ..run }),
            _ => Some(run),
        });
    }

    /// Releases the records of a member whose session has ended. The delivery counts, or a record that crashes its
    /// consumers would never reach the limit.
    pub fn release_member(&mut self, member_id: &str, config: &ShareConfig, now_ms: u64) {
        self.runs.edit_all(|run| {
            if !run.is_held_by(member_id) {
                return Some(run);
            }
            self.version += 1;
            release(run, config, now_ms, &mut self.totals)
        });
    }

    /// Finishes the available records below the log start offset. Acquired ones may still be acknowledged, and pending
    /// dead letters are still written. Returns how many offsets were lost.
    pub fn on_log_start(&mut self, log_start_offset: Offset) -> i64 {
        let mut deleted = length(&(self.end_offset..log_start_offset));
        self.end_offset = self.end_offset.max(log_start_offset);
        self.runs.edit(&[(Offset(0)..log_start_offset, ())], |run, ()| {
            if run.state != State::Available {
                return Some(run);
            }
            deleted += length(&run.offsets);
            None
        });
        self.totals.deleted += deleted;
        self.version += u64::from(deleted > 0);
        deleted
    }

    /// The records that wait for their dead letters, in order. Write those only after the current version is stored.
    pub fn pending_dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let archiving = self.runs.iter().filter_map(|run| match run.state {
            State::Archiving(cause) => Some((run, cause)),
            _ => None,
        });
        archiving.flat_map(|(run, cause)| {
            let offsets = (run.offsets.start.value()..run.offsets.end.value()).map(Offset);
            offsets.map(move |offset| DeadLetter { offset, delivery_count: run.delivery_count, cause })
        })
    }

    /// Finishes the records, in ascending order, whose dead letters are durable.
    pub fn on_dead_lettered(&mut self, offsets: &[Offset]) {
        let ranges: Vec<_> = offsets.iter().map(|offset| (*offset..offset.plus(1), ())).collect();
        self.runs.edit(&ranges, |run, ()| {
            assert!(matches!(run.state, State::Archiving(_)), "only its dead letter finishes an archiving record");
            self.totals.dead_lettered += 1;
            None
        });
        self.version += 1;
    }

    /// Finishes the pending dead letters of a group whose dead-letter topic was unset.
    pub fn discard_dead_letters(&mut self) {
        self.totals.discarded += self.runs.count(|state| matches!(state, State::Archiving(_)));
        self.runs.edit_all(|run| (!matches!(run.state, State::Archiving(_))).then_some(run));
        self.version += 1;
    }
}

/// Ends a delivery that did not succeed.
pub(super) fn release(run: Run, config: &ShareConfig, now_ms: u64, totals: &mut Totals) -> Option<Run> {
    if run.delivery_count >= config.delivery_limit && !mutation::is_off("share-delivery-limit") {
        return archive(run, Cause::DeliveryLimit, config, totals);
    }
    let state = match config.backoff_after(run.delivery_count) {
        0 => State::Available,
        backoff_ms => State::Delayed { until_ms: now_ms + backoff_ms },
    };
    Some(Run { state, ..run })
}

/// Ends all deliveries of a run.
pub(super) fn archive(run: Run, cause: Cause, config: &ShareConfig, totals: &mut Totals) -> Option<Run> {
    if config.dead_letter_topic.is_none() {
        totals.discarded += length(&run.offsets);
        return None;
    }
    Some(Run { state: State::Archiving(cause), ..run })
}

fn wall_clock_ms(now: Now) -> u64 {
    now.wall_clock.value().try_into().unwrap_or(0)
}
