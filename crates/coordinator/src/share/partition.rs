//! The state of a share partition, and the changes that time and the log cause.

use vltava_types::{Offset, mutation};

use super::runs::{Kind, Run, State, length};
use super::snapshot::Totals;
use super::unfinished::Unfinished;
use super::update::{ALL_OFFSETS, Writes};
use super::{Cause, DeadLetter, ShareConfig, Snapshot};
use crate::Now;

/// One share group's progress in one partition. Owns no log, socket or clock.
///
/// Invariant: an offset below `end_offset` is in one run or is finished. No offset from `end_offset` on was delivered.
#[derive(Clone, Debug)]
pub struct SharePartition {
    pub(super) runs: Unfinished,
    pub(super) end_offset: Offset,
    pub(super) totals: Totals,
    pub(super) version: u64,
    pub(super) writes: Writes,
    /// The first and the longest back-off of the config that the delayed records obey.
    backoffs_ms: (i32, i32),
}

impl SharePartition {
    /// Restores the state for a new leader.
    ///
    /// `valid_end` is where its log stops being the one that the snapshot describes. After an unclean election the offsets
    /// from there on belong to new records, which must be delivered.
    #[must_use]
    pub fn restore(snapshot: Snapshot, valid_end: Offset, config: &ShareConfig, now: Now) -> Self {
        let Snapshot { mut runs, end_offset, totals, .. } = snapshot;
        for run in &mut runs {
            if let State::Delayed { until_ms } = &mut run.state {
                *until_ms = now.monotonic_ms + until_ms.saturating_sub(wall_clock_ms(now));
            }
        }
        let mut restored = Self {
            runs: Unfinished::new(runs),
            end_offset: end_offset.min(valid_end),
            totals,
            version: u64::from(valid_end < end_offset),
            writes: Writes::default(),
            backoffs_ms: (config.backoff_ms, config.max_backoff_ms),
        };
        restored.runs.edit(valid_end..ALL_OFFSETS.end, |_| None);
        // The back-off may have been lowered, and the previous leader's clock may have been ahead.
        restored.shorten_delays(config, now.monotonic_ms);
        restored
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
        self.runs.iter().next().map_or(self.end_offset, |run| run.offsets.start)
    }

    /// The number of records that members hold.
    #[must_use]
    pub const fn in_flight(&self) -> i64 {
        self.runs.count(Kind::Acquired)
    }

    /// The number of records within their redelivery back-off.
    #[must_use]
    pub const fn delayed(&self) -> i64 {
        self.runs.count(Kind::Delayed)
    }

    /// When [`Self::expire`] next has work.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.runs.by_deadline().next()?.deadline_ms()
    }

    /// Whether [`Self::expire`] has work before its deadline, because the back-off has changed.
    #[must_use]
    pub fn has_other_backoff(&self, config: &ShareConfig) -> bool {
        self.backoffs_ms != (config.backoff_ms, config.max_backoff_ms)
    }

    /// Ends the locks and back-offs that are due.
    pub fn expire(&mut self, config: &ShareConfig, now_ms: u64) {
        self.apply_backoff(config, now_ms);
        let due = self.runs.by_deadline().take_while(|run| run.deadline_ms() <= Some(now_ms)).cloned().collect();
        self.runs.edit_parts(due, |run| {
            if run.kind() == Kind::Delayed {
                return Some(Run { state: State::Available, ..run });
            }
            self.version += 1;
            release(run, config, now_ms, &mut self.totals)
        });
    }

    /// Must precede each release, so that no record waits under a config that this partition has not seen.
    pub(super) fn apply_backoff(&mut self, config: &ShareConfig, now_ms: u64) {
        if self.has_other_backoff(config) {
            self.backoffs_ms = (config.backoff_ms, config.max_backoff_ms);
            self.shorten_delays(config, now_ms);
        }
    }

    /// Lets no record wait longer than if it had failed now.
    fn shorten_delays(&mut self, config: &ShareConfig, now_ms: u64) {
        self.runs.edit_kind(Kind::Delayed, |run| {
            let until_ms = now_ms + config.backoff_after(run.delivery_count);
            if run.deadline_ms() <= Some(until_ms) {
                return Some(run);
            }
            self.version += 1;
            Some(Run { state: State::Delayed { until_ms }, ..run })
        });
    }

    /// Releases the records of a member whose session has ended. The delivery counts, or a record that crashes its
    /// consumers would never reach the limit.
    pub fn release_member(&mut self, member_id: &str, config: &ShareConfig, now_ms: u64) {
        self.apply_backoff(config, now_ms);
        self.runs.edit_kind(Kind::Acquired, |run| {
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
        let lost = self.runs.of_kind(Kind::Available).map(|run| run.within(&(Offset(0)..log_start_offset)));
        let lost = lost.take_while(|part| !part.offsets.is_empty()).collect();
        self.runs.edit_parts(lost, |run| {
            deleted += length(&run.offsets);
            None
        });
        self.totals.deleted += deleted;
        self.version += u64::from(deleted > 0);
        deleted
    }

    /// The records that wait for their dead letters, in order. Write those only after the current version is stored.
    pub fn pending_dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let archiving = self.runs.of_kind(Kind::Archiving).filter_map(|run| match run.state {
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
        for adjacent in offsets.chunk_by(|offset, next| offset.plus(1) == *next) {
            self.runs.edit(adjacent[0]..adjacent[0].plus(adjacent.len() as i64), |run| {
                assert_eq!(run.kind(), Kind::Archiving, "only its dead letter finishes an archiving record");
                self.totals.dead_lettered += length(&run.offsets);
                None
            });
        }
        self.version += 1;
    }

    /// Finishes the pending dead letters of a group whose dead-letter topic was unset.
    pub fn discard_dead_letters(&mut self) {
        self.totals.discarded += self.runs.count(Kind::Archiving);
        self.runs.edit_kind(Kind::Archiving, |_| None);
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

pub(super) fn wall_clock_ms(now: Now) -> u64 {
    now.wall_clock.value().try_into().unwrap_or(0)
}
