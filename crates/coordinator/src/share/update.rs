//! What a leader sends to the coordinator to store its state.
//!
//! The encoding is that of a [`Snapshot`]. From `share.state.version` 1 on, the snapshot has only the runs of some ranges
//! of offsets. Varints follow it: the base, the number of ranges, and for each its distance from the previous one and its
//! length.

use std::ops::Range;

use vltava_types::{LeaderEpoch, Offset, mutation};

use super::partition::wall_clock_ms;
use super::runs::{Run, State, join};
use super::snapshot::{put_range, read_range};
use super::{ShareConfig, SharePartition, Snapshot};
use crate::Now;
use crate::records::RecordError;
use crate::records::codec::{Reader, put_varint};

pub(super) const ALL_OFFSETS: Range<Offset> = Offset(0)..Offset(i64::MAX);

/// The new state of some offsets.
#[derive(Debug)]
pub(crate) struct Update {
    /// Has no runs outside `ranges`.
    pub snapshot: Snapshot,
    /// The sequence of a write that the stored state must include, or 0.
    pub base: u64,
    /// False for a whole snapshot, from a leader that may not know `share.state.version` 1.
    pub allows_pages: bool,
    pub(super) ranges: Vec<Range<Offset>>,
}

/// A leader's writes since it loaded the state.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    sequence: u64,
    /// The sequence of the last confirmed write that had ranges.
    base: u64,
    /// The ranges of the last write, until it is confirmed.
    unconfirmed: Vec<Range<Offset>>,
}

impl SharePartition {
    /// Returns the sequence and the state of the next write, which stores the current [version](Self::version). It repeats
    /// all that is not confirmed, so it does not matter whether a failed write has taken effect.
    pub fn begin_write(&mut self, leader_epoch: LeaderEpoch, config: &ShareConfig, now: Now) -> (u64, Vec<u8>) {
        self.writes.sequence += 1;
        std::mem::take(&mut self.writes.unconfirmed).iter().for_each(|range| self.runs.mark_changed(range));
        let ranges = self.runs.take_changes();
        if !config.stores_changes {
            self.on_base_lost();
            return (self.writes.sequence, self.snapshot(leader_epoch, now).encode());
        }
        let mut bytes = self.snapshot_of(&ranges, leader_epoch, now).encode();
        put_varint(&mut bytes, self.writes.base);
        put_varint(&mut bytes, ranges.len() as u64);
        let mut position = Offset(0);
        ranges.iter().for_each(|range| put_range(&mut bytes, &mut position, range));
        self.writes.unconfirmed = ranges;
        (self.writes.sequence, bytes)
    }

    /// The coordinator has confirmed the last write.
    pub fn on_written(&mut self) {
        if !std::mem::take(&mut self.writes.unconfirmed).is_empty() {
            self.writes.base = self.writes.sequence;
        }
    }

    /// The coordinator lacks a write that it had confirmed, as after an unclean election. The next one replaces everything.
    pub fn on_base_lost(&mut self) {
        self.writes.base = 0;
        self.runs.mark_changed(&ALL_OFFSETS);
    }

    /// What a new leader needs. As in Kafka, a delivery that a failover interrupts does not count.
    #[must_use]
    pub fn snapshot(&self, leader_epoch: LeaderEpoch, now: Now) -> Snapshot {
        self.snapshot_of(&[ALL_OFFSETS], leader_epoch, now)
    }

    fn snapshot_of(&self, ranges: &[Range<Offset>], leader_epoch: LeaderEpoch, now: Now) -> Snapshot {
        let stored =
            ranges.iter().flat_map(|range| self.runs.within(range.clone())).filter_map(|run| match run.state {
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
        Snapshot { leader_epoch, runs: join(stored), end_offset: self.end_offset, totals: self.totals }
    }
}

impl Update {
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let snapshot = Snapshot::read(&mut reader)?;
        if reader.0.is_empty() {
            return Ok(Self { snapshot, base: 0, allows_pages: false, ranges: Vec::from([ALL_OFFSETS]) });
        }
        let base = reader.varlong()?.cast_unsigned();
        let mut position = Offset(0);
        let ranges = (0..reader.varlong()?).map(|_| read_range(&mut reader, &mut position, ALL_OFFSETS.end));
        let update = Self { snapshot, base, allows_pages: true, ranges: ranges.collect::<Result<_, _>>()? };
        match update.outside_ranges(&update.snapshot.runs).is_empty() {
            true => Ok(update),
            false => Err(RecordError::InvalidLength),
        }
    }

    /// Whether a later update may name this one as its base, so that its sequence must be stored.
    pub fn may_become_base(&self) -> bool {
        self.allows_pages && !self.ranges.is_empty()
    }

    /// The runs of the update, and the parts of `old` that it does not replace.
    pub(super) fn apply<'a>(&self, old: impl IntoIterator<Item = &'a Run>) -> Vec<Run> {
        let mut runs = self.outside_ranges(old);
        runs.extend(self.snapshot.runs.iter().cloned());
        runs.sort_by_key(|run| run.offsets.start);
        join(runs.iter().map(|run| run.within(&(Offset(0)..self.snapshot.end_offset))))
    }

    fn outside_ranges<'a>(&self, runs: impl IntoIterator<Item = &'a Run>) -> Vec<Run> {
        let mut parts = Vec::new();
        for run in runs {
            let first = self.ranges.partition_point(|range| range.end <= run.offsets.start);
            let mut start = run.offsets.start;
            for range in self.ranges[first..].iter().take_while(|range| range.start < run.offsets.end) {
                parts.push(run.within(&(start..range.start)));
                start = range.end;
            }
            parts.push(run.within(&(start..run.offsets.end)));
        }
        parts.retain(|part| !part.offsets.is_empty());
        parts
    }
}
