//! The stored state of a share partition, and its encoding.
//!
//! After the 32-bit leader epoch, all numbers are unsigned varints: the end offset, the three totals and the number of
//! runs. Each run has its distance from the previous one, its length, its delivery count and its state. A delayed run adds
//! the time at which it is due.

use bytes::BufMut as _;
use vltava_protocol::make;
use vltava_protocol::share::ShareDetails;
use vltava_types::share::LeaderReport;
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use super::Cause;
use super::runs::{Run, Runs, State, length};
use crate::records::RecordError;
use crate::records::codec::{Reader, put_varint};

const AVAILABLE: i64 = 0;
const DELAYED: i64 = 1;
const REJECTED: i64 = 2;
const AT_DELIVERY_LIMIT: i64 = 3;

/// The whole state, without locks. Its times are on the wall clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The offsets refer to the log of this epoch's leader. None if the coordinator chose them.
    pub leader_epoch: LeaderEpoch,
    pub(super) runs: Runs,
    pub(super) end_offset: Offset,
    pub(super) totals: Totals,
}

/// The records that were finished without being accepted. See [`ShareDetails`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub dead_lettered: i64,
    pub discarded: i64,
    pub deleted: i64,
}

/// A snapshot without its runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub start_offset: Offset,
    pub pending_dead_letters: i64,
    unfinished: i64,
    end_offset: Offset,
    totals: Totals,
}

impl Snapshot {
    /// The state of a group that starts at `offset`, which is not negative.
    #[must_use]
    pub fn starting_at(offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        Self { leader_epoch, runs: Runs::default(), end_offset: offset, totals: Totals::default() }
    }

    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary {
            start_offset: self.runs.first().map_or(self.end_offset, |run| run.offsets.start),
            pending_dead_letters: self.runs.count(|state| matches!(state, State::Archiving(_))),
            unfinished: self.runs.count(|_| true),
            end_offset: self.end_offset,
            totals: self.totals,
        }
    }

    /// The number of records whose back-off lasts beyond `time`.
    pub(crate) fn delayed_at(&self, time: TimestampMs) -> i64 {
        self.runs.count(|state| matches!(state, State::Delayed { until_ms } if until_ms.cast_signed() > time.value()))
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32 + 6 * self.runs.len());
        bytes.put_i32(self.leader_epoch.value());
        let mut put =
            |numbers: &[i64]| numbers.iter().for_each(|number| put_varint(&mut bytes, number.cast_unsigned()));
        let Totals { dead_lettered, discarded, deleted } = self.totals;
        put(&[self.end_offset.value(), dead_lettered, discarded, deleted, self.runs.len() as i64]);
        let mut previous_end = Offset(0);
        for run in self.runs.iter() {
            put(&[length(&(previous_end..run.offsets.start)), length(&run.offsets), run.delivery_count.into()]);
            match run.state {
                State::Available | State::Acquired { .. } => put(&[AVAILABLE]),
                State::Delayed { until_ms } => put(&[DELAYED, until_ms.cast_signed()]),
                State::Archiving(Cause::Rejected) => put(&[REJECTED]),
                State::Archiving(Cause::DeliveryLimit) => put(&[AT_DELIVERY_LIMIT]),
            }
            previous_end = run.offsets.end;
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let (leader_epoch, end_offset) = (LeaderEpoch(reader.i32()?), Offset(reader.varlong()?));
        let totals =
            Totals { dead_lettered: reader.varlong()?, discarded: reader.varlong()?, deleted: reader.varlong()? };
        let mut position = Offset(0);
        let mut advance = |count| {
            if count > length(&(position..end_offset)) {
                return Err(RecordError::InvalidLength);
            }
            position = position.plus(count);
            Ok(position)
        };
        let mut runs = Runs::default();
        for _ in 0..reader.varlong()? {
            let offsets = advance(reader.varlong()?)?..advance(reader.varlong()?)?;
            let delivery_count = reader.varlong()?.try_into().map_err(|_| RecordError::InvalidLength)?;
            let state = match reader.varlong()? {
                DELAYED => State::Delayed { until_ms: reader.varlong()?.cast_unsigned() },
                REJECTED => State::Archiving(Cause::Rejected),
                AT_DELIVERY_LIMIT => State::Archiving(Cause::DeliveryLimit),
                // Another delivery is also the safe reading of a state that is not known.
                _ => State::Available,
            };
            runs.push(Run { offsets, delivery_count, state });
        }
        Ok(Self { leader_epoch, runs, end_offset, totals })
    }
}

impl Summary {
    /// Combines the stored state with the leader's view, which may be newer.
    #[must_use]
    pub fn details(&self, report: LeaderReport) -> ShareDetails {
        let undelivered = length(&(self.end_offset.max(report.log_start_offset)..report.end_offset));
        let deliverable = undelivered + self.unfinished - self.pending_dead_letters;
        let in_flight = report.in_flight.min(deliverable);
        let delayed = report.delayed.min(deliverable - in_flight);
        let available = deliverable - in_flight - delayed;
        // Released records that the log has lost stay in the state until the next fetch.
        let waiting = available.min(undelivered + length(&(report.log_start_offset..self.end_offset)));
        make!(ShareDetails {
            waiting,
            in_flight,
            delayed,
            pending_dead_letters: self.pending_dead_letters,
            dead_lettered: self.totals.dead_lettered,
            discarded: self.totals.discarded,
            deleted: self.totals.deleted + length(&(self.end_offset..report.log_start_offset)) + available - waiting,
            oldest_timestamp: report.timestamp.filter(|_| undelivered + self.unfinished > 0),
            problem: report.problem,
        })
    }
}
