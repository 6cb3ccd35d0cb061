//! The stored state of a share partition, and its encoding.
//!
//! After the 32-bit leader epoch, all numbers are unsigned varints: the end offset, the three totals and the number of
//! runs. Each run has its distance from the previous one, its length, its delivery count and its state. A delayed run adds
//! the time at which it is due.

use std::ops::Range;

use bytes::BufMut as _;
use vltava_protocol::make;
use vltava_protocol::share::ShareDetails;
use vltava_types::share::LeaderReport;
use vltava_types::{LeaderEpoch, Offset};

use super::runs::{Kind, Run, State, join, length};
use super::{Cause, ShareConfig};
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
    pub(super) runs: Vec<Run>,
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
        Self { leader_epoch, runs: Vec::new(), end_offset: offset, totals: Totals::default() }
    }

    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary::new(self, self.runs.iter())
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32 + 6 * self.runs.len());
        bytes.put_i32(self.leader_epoch.value());
        let Totals { dead_lettered, discarded, deleted } = self.totals;
        put_numbers(&mut bytes, &[self.end_offset.value(), dead_lettered, discarded, deleted]);
        put_runs(&mut bytes, &self.runs);
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        Self::read(&mut Reader(bytes))
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let leader_epoch = LeaderEpoch(reader.i32()?);
        let end_offset = Offset(reader.varlong()?);
        let totals =
            Totals { dead_lettered: reader.varlong()?, discarded: reader.varlong()?, deleted: reader.varlong()? };
        Ok(Self { leader_epoch, runs: read_runs(reader, end_offset)?, end_offset, totals })
    }
}

impl Summary {
    /// `runs` stand in for those of `head`.
    pub(super) fn new<'a>(head: &Snapshot, runs: impl Iterator<Item = &'a Run>) -> Self {
        let Snapshot { end_offset, totals, .. } = *head;
        let mut summary = Self { start_offset: end_offset, pending_dead_letters: 0, unfinished: 0, end_offset, totals };
        for run in runs {
            summary.start_offset = summary.start_offset.min(run.offsets.start);
            summary.unfinished += length(&run.offsets);
            if run.kind() == Kind::Archiving {
                summary.pending_dead_letters += length(&run.offsets);
            }
        }
        summary
    }

    /// Says so if records in their back-off keep new ones from being delivered.
    #[must_use]
    pub fn backoff_problem(&self, report: &LeaderReport, config: &ShareConfig) -> Option<String> {
        let limit = config.max_unfinished();
        let advice = if config.stores_changes { "" } else { " until `vltava features upgrade` is run" };
        // At the limit, a few records are always between two back-offs.
        (self.end_offset < report.end_offset && limit <= self.unfinished && limit <= 2 * report.delayed)
            .then(|| format!("records in their back-off fill its limit of {limit} unfinished records{advice}"))
    }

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

pub(super) fn put_runs(bytes: &mut Vec<u8>, runs: &[Run]) {
    put_varint(bytes, runs.len() as u64);
    let mut position = Offset(0);
    for run in runs {
        put_range(bytes, &mut position, &run.offsets);
        let count = run.delivery_count.into();
        match run.state {
            State::Available | State::Acquired { .. } => put_numbers(bytes, &[count, AVAILABLE]),
            State::Delayed { until_ms } => put_numbers(bytes, &[count, DELAYED, until_ms.cast_signed()]),
            State::Archiving(Cause::Rejected) => put_numbers(bytes, &[count, REJECTED]),
            State::Archiving(Cause::DeliveryLimit) => put_numbers(bytes, &[count, AT_DELIVERY_LIMIT]),
        }
    }
}

/// Fails if a run ends beyond `limit`.
pub(super) fn read_runs(reader: &mut Reader<'_>, limit: Offset) -> Result<Vec<Run>, RecordError> {
    let mut runs = Vec::new();
    let mut position = Offset(0);
    for _ in 0..reader.varlong()? {
        let offsets = read_range(reader, &mut position, limit)?;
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
    Ok(join(runs))
}

/// `position` is the end of the previous range, and moves to the end of this one.
pub(super) fn put_range(bytes: &mut Vec<u8>, position: &mut Offset, range: &Range<Offset>) {
    put_numbers(bytes, &[length(&(*position..range.start)), length(range)]);
    *position = range.end;
}

pub(super) fn read_range(
    reader: &mut Reader<'_>,
    position: &mut Offset,
    limit: Offset,
) -> Result<Range<Offset>, RecordError> {
    let mut advance = || {
        let count = reader.varlong()?;
        if count > length(&(*position..limit)) {
            return Err(RecordError::InvalidLength);
        }
        *position = position.plus(count);
        Ok(*position)
    };
    Ok(advance()?..advance()?)
}

fn put_numbers(bytes: &mut Vec<u8>, numbers: &[i64]) {
    numbers.iter().for_each(|number| put_varint(bytes, number.cast_unsigned()));
}
