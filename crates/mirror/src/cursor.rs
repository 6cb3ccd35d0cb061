//! Decides whether what the source returns continues a partition's log. Owns no file, socket or clock.
//!
//! While fetches succeed, the source detects its own truncation from the epoch of the last copied batch (KIP-595). That
//! epoch is not stored here. A new leader, and any leader after an error, therefore fetches the last batch again and
//! compares it before it appends.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_protocol::batch::BatchHeader;
use vltava_types::{LeaderEpoch, Offset, TimestampMs, mutation};

use crate::batches::{self, Batch};

/// What a leader knows of a partition on the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub step: Step,
    /// The source's log start offset and high watermark.
    pub source: Option<Range<Offset>>,
    /// Everything that the source had committed at this time has been copied.
    pub caught_up_at: Option<Instant>,
    pub last_timestamp: Option<TimestampMs>,
    /// The end and the source's leader epoch of the last copied batch.
    last_epoch: Option<(Offset, LeaderEpoch)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    /// Ask for the source's offsets.
    #[default]
    Locate,
    /// Fetch the last batch again.
    Compare,
    Copy,
}

/// The log here.
pub struct Local {
    pub leader_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
    /// Needed in [`Step::Compare`] only.
    pub last_batch: Option<BatchHeader>,
    pub first_open_transaction: Option<Offset>,
    /// `delete.retention.ms` if the topic is compacted.
    pub delete_retention: Option<Duration>,
}

/// One partition of a successful fetch.
pub struct Fetched {
    pub requested_at: Instant,
    pub received_at: Instant,
    pub offsets: Range<Offset>,
    pub last_stable_offset: Offset,
    pub diverging_offset: Option<Offset>,
    pub records: Bytes,
}

/// What to do with a fetch.
#[derive(Debug)]
pub struct Accepted {
    /// May be empty.
    pub append: Bytes,
    /// The partition must be recorded as unverified before the append.
    pub needs_verification: bool,
    /// The cursor once the append has succeeded.
    pub cursor: Cursor,
}

/// Why the source's log does not continue the one here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    #[error("the source was truncated to offset {to}, and the copy ends at {copied}")]
    Truncated { to: Offset, copied: Offset },
    #[error("the source has another record at offset {0}: it was truncated or recreated")]
    Rewritten(Offset),
    #[error("the source's retention deleted offsets {} to {} before they were copied", .0.start, .0.end.plus(-1))]
    Overtaken(Range<Offset>),
    #[error("the source's compaction removed the end of the transaction at offset {0} before it was copied")]
    MissedMarker(Offset),
    #[error("the source's batch at offset {0} is corrupt: {1}")]
    Corrupt(Offset, String),
    #[error("the topic was deleted on the source")]
    Deleted,
    #[error("the topic was deleted and recreated on the source")]
    Recreated,
}

impl Cursor {
    /// Anything may have happened to the source since the last fetch.
    pub const fn interrupt(&mut self) {
        self.step = Step::Locate;
    }

    /// Compares the source's offsets with those of the log here.
    pub fn locate(&mut self, local: Range<Offset>, source: Range<Offset>) -> Result<(), Divergence> {
        self.source = Some(source.clone());
        if source.end < local.end && !mutation::is_off("mirror-divergence") {
            return Err(Divergence::Truncated { to: source.end, copied: local.end });
        }
        if (Offset(0) < local.end || self.caught_up_at.is_some()) && local.end < source.start {
            return Err(Divergence::Overtaken(local.end..source.start));
        }
        let has_overlap = local.start.max(source.start) < local.end && !mutation::is_off("mirror-divergence");
        self.step = if has_overlap { Step::Compare } else { Step::Copy };
        Ok(())
    }

    pub fn fetch_offset(&self, log_end_offset: Offset) -> Offset {
        match &self.source {
            _ if self.step == Step::Compare => log_end_offset.plus(-1),
            Some(source) if log_end_offset == Offset(0) => source.start,
            _ => log_end_offset,
        }
    }

    pub fn last_fetched_epoch(&self, log_end_offset: Offset) -> LeaderEpoch {
        let known = self.last_epoch.filter(|(end, _)| *end == log_end_offset && !mutation::is_off("mirror-divergence"));
        known.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch)
    }

    /// Decides on the response to a fetch at [`Cursor::fetch_offset`].
    pub fn accept(&self, local: &Local, fetched: Fetched) -> Result<Accepted, Divergence> {
        let (end, source) = (local.log_end_offset, fetched.offsets);
        if let Some(to) = fetched.diverging_offset {
            return Err(Divergence::Truncated { to, copied: end });
        }
        let mut all = batches::split(fetched.records).map_err(|cause| Divergence::Corrupt(end, cause))?;
        if all.is_empty() && end == Offset(0) && source.is_empty() && end < source.start {
            // The source has deleted all its records. The next one must get its offset here too.
            all.push(batches::placeholder(source.start.plus(-1), 0));
        }
        let (old, new) = all.split_at(all.partition_point(|batch| batch.header.base_offset < end));
        if old.last().is_some_and(|batch| end < batch.header.next_offset()) {
            return Err(Divergence::Rewritten(end.plus(-1)));
        }
        let mut cursor = Self { source: Some(source.clone()), ..self.clone() };
        let mut needs_verification = self.may_miss_deletions(local, new, fetched.received_at);
        if let Some(Batch { header, .. }) = all.last() {
            if self.step == Step::Compare && !is_last_batch(local, old.last())? {
                needs_verification |= self.last_fetched_epoch(end) == LeaderEpoch::NONE;
            }
            cursor.step = Step::Copy;
            cursor.last_epoch = Some((header.next_offset(), header.partition_leader_epoch));
            cursor.last_timestamp = Some(header.max_timestamp).filter(|time| time.0 >= 0).or(self.last_timestamp);
        }
        if let Some(first) = local.first_open_transaction
            && source.end == end
            && first.max(source.start) < fetched.last_stable_offset
        {
            return Err(Divergence::MissedMarker(first));
        }
        if cursor.step == Step::Copy && source.end <= new.last().map_or(end, |last| last.header.next_offset()) {
            cursor.caught_up_at = Some(fetched.requested_at);
        }
        Ok(Accepted { append: batches::translate(new, local.leader_epoch), needs_verification, cursor })
    }

    /// Whether a gap may have held a tombstone or an abort marker for a record that is already here. It was written after
    /// the copy last caught up, and the source kept it for `delete.retention.ms`.
    fn may_miss_deletions(&self, local: &Local, new: &[Batch], now: Instant) -> bool {
        let Some(last) = new.last() else { return false };
        // A topic that is not compacted now was compacted when it got the gap, with unknown settings.
        let retention = local.delete_retention.unwrap_or_default();
        let records: i64 = new.iter().map(|batch| i64::from(batch.header.record_count)).sum();
        Offset(0) < local.log_end_offset
            && local.log_end_offset.plus(records) < last.header.next_offset()
            && self.caught_up_at.is_none_or(|at| now - at >= retention / 2)
            && !mutation::is_off("mirror-tombstones")
    }
}

/// Whether the source still has the last batch here. False if compaction on either side leaves that open.
fn is_last_batch(local: &Local, source: Option<&Batch>) -> Result<bool, Divergence> {
    let Some((ours, theirs)) = local.last_batch.zip(source) else { return Ok(false) };
    let theirs = BatchHeader::parse(&batches::translate(std::slice::from_ref(theirs), ours.partition_leader_epoch));
    match theirs == Ok(ours) {
        false if local.delete_retention.is_none() => Err(Divergence::Rewritten(ours.last_offset())),
        is_same => Ok(is_same && ours.record_count > 0),
    }
}
