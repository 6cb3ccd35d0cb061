//! Applies a member's acknowledgements for one partition: all of them, or none.

use std::ops::Range;

use vltava_protocol::share::AcknowledgeType;
use vltava_types::{ErrorCode, Offset, mutation};

use super::partition::{archive, release};
use super::runs::{State, length};
use super::{Cause, MAX_LOCKS, ShareConfig, SharePartition};

/// Ranges of offsets that ascend and do not overlap, each with its type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements(Vec<(Range<Offset>, AcknowledgeType)>);

/// Why acknowledgements were refused. Clients show the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcknowledgeError {
    #[error("Acknowledgement batches must ascend, and each must have one valid type or one for each offset.")]
    Malformed,
    #[error("The acknowledgements go past the acquired records.")]
    PastAcquired,
    #[error("The member does not hold the record at offset {0}. Its lock may have expired.")]
    NotHeld(Offset),
    #[error("Renewing acquisition locks is not enabled for the group.")]
    RenewalDisabled,
}

impl AcknowledgeError {
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Malformed | Self::PastAcquired => ErrorCode::InvalidRequest,
            Self::NotHeld(_) | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
        }
    }
}

impl Acknowledgements {
    /// Reads a request's batches: first offset, last offset and types. `is_renewal` is its `IsRenewAck`.
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = (i64, i64, &'a [i8])>,
        is_renewal: bool,
    ) -> Result<Self, AcknowledgeError> {
        let mut ranges: Vec<(Range<Offset>, _)> = Vec::new();
        for (first, last, types) in batches {
            let previous_end = ranges.last().map_or(0, |(range, _)| range.end.value());
            if first < previous_end || last < first || last == i64::MAX {
                return Err(AcknowledgeError::Malformed);
            }
            let offsets_per_type = match types.len() as i64 {
                1 => last - first + 1,
                count if count == last - first + 1 => 1,
                _ => return Err(AcknowledgeError::Malformed),
            };
            let mut start = Offset(first);
            for equal in types.chunk_by(PartialEq::eq) {
                let kind =
                    AcknowledgeType::from_code(equal[0]).filter(|kind| is_renewal || *kind != AcknowledgeType::Renew);
                let end = start.plus(equal.len() as i64 * offsets_per_type);
                ranges.push((start..end, kind.ok_or(AcknowledgeError::Malformed)?));
                start = end;
                // Even with a gap after each record, no member has more to acknowledge.
                if ranges.len() as i64 > 2 * MAX_LOCKS {
                    return Err(AcknowledgeError::PastAcquired);
                }
            }
        }
        Ok(Self(ranges))
    }
}

impl SharePartition {
    /// The response must wait until the resulting [version](Self::version) is stored.
    ///
    /// As in Kafka, offsets below the start offset are skipped: they are finished whatever the member says.
    pub fn acknowledge(
        &mut self,
        member_id: &str,
        Acknowledgements(ranges): &Acknowledgements,
        config: &ShareConfig,
        now_ms: u64,
    ) -> Result<(), AcknowledgeError> {
        ranges.iter().try_for_each(|(range, kind)| self.check_held(member_id, range, *kind, config))?;
        self.apply_backoff(config, now_ms);
        for (range, kind) in ranges {
            self.runs.edit(range.clone(), |mut run| {
                self.version += u64::from(*kind != AcknowledgeType::Renew);
                match kind {
                    AcknowledgeType::Gap | AcknowledgeType::Accept => None,
                    AcknowledgeType::Release => release(run, config, now_ms, &mut self.totals),
                    AcknowledgeType::Reject => archive(run, Cause::Rejected, config, &mut self.totals),
                    AcknowledgeType::Renew => {
                        if let State::Acquired { until_ms, .. } = &mut run.state {
                            *until_ms = config.lock_deadline_ms(now_ms);
                        }
                        Some(run)
                    }
                }
            });
        }
        Ok(())
    }

    fn check_held(
        &self,
        member_id: &str,
        range: &Range<Offset>,
        kind: AcknowledgeType,
        config: &ShareConfig,
    ) -> Result<(), AcknowledgeError> {
        let range = range.start.max(self.start_offset())..range.end;
        if range.is_empty() {
            return Ok(());
        }
        if self.end_offset < range.end {
            return Err(if self.runs.total() == 0 {
                AcknowledgeError::NotHeld(range.start)
            } else {
                AcknowledgeError::PastAcquired
            });
        }
        let mut held = 0;
        for run in self.runs.within(range.clone()) {
            let is_unchecked = mutation::is_off("share-lock-owner") && matches!(run.state, State::Acquired { .. });
            if !run.is_held_by(member_id) && !is_unchecked {
                return Err(AcknowledgeError::NotHeld(run.offsets.start));
            }
            held += length(&run.offsets);
        }
        match kind {
            // Markers and compacted offsets were finished without a delivery.
            AcknowledgeType::Gap => Ok(()),
            _ if held < length(&range) => Err(AcknowledgeError::NotHeld(range.start)),
            AcknowledgeType::Renew if !config.allows_renewal => Err(AcknowledgeError::RenewalDisabled),
            _ => Ok(()),
        }
    }
}
