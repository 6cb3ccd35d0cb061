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
use vltava_replication::ActiveProducer;
use vltava_types::{LeaderEpoch, Offset, TimestampMs, mutation};

use crate::batches::{self, Batch};
use crate::lookahead::{Lookahead, without_transaction};

/// What a leader knows of a partition on the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub step: Step,
    /// The source's log start offset and high watermark.
    pub source: Option<Range<Offset>>,
    /// Everything that the source had committed at this time has been copied.
    pub caught_up_at: Option<Instant>,
    pub last_timestamp: Option<TimestampMs>,
    /// The source was seen before its first record, so the copy must start at offset 0.
    pub began_empty: bool,
    /// `None` until the source has said where its remote log ends.
    pub lookahead: Option<Lookahead>,
    /// The end and the source's leader epoch of the last copied batch.
    last_epoch: Option<(Offset, LeaderEpoch)>,
    /// The records below this offset are not needed. See [`Cursor::skip`].
    skip_to: Offset,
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
    /// Oldest first.
    pub open_transactions: Vec<ActiveProducer>,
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
    #[error("the source was truncated to offset {to} or below, and the copy ends at {copied}")]
    Truncated { to: Offset, copied: Offset },
    #[error("the source has another record at offset {0}: it was truncated or recreated")]
    Rewritten(Offset),
    #[error("the source's retention deleted offsets {} to {} before they were copied; raise --throttle or that \
             retention, and resume after `vltava mirror update --skip-deleted`", .0.start, .0.end.plus(-1))]
    Overtaken(Range<Offset>),
    #[error("the source's compaction removed the end of the transaction at offset {0} before it was copied")]
    MissedMarker(Offset),
    #[error("an election on the source lost the marker of the transaction at offset {0} before it was copied")]
    LostMarker(Offset),
    #[error("the source's batch at offset {0} is corrupt: {1}")]
    Corrupt(Offset, String),
    #[error("the topic was deleted on the source")]
    Deleted,
    #[error("the topic was deleted and recreated on the source")]
    Recreated,
}

impl Divergence {
    /// Whether the copy is only incomplete: no offset in it has another meaning on the source.
    pub const fn leaves_a_prefix(&self) -> bool {
        match self {
            Self::Overtaken(_) | Self::MissedMarker(_) | Self::LostMarker(_) | Self::Corrupt(..) => true,
            Self::Truncated { .. } | Self::Rewritten(_) | Self::Deleted | Self::Recreated => false,
        }
    }
}

impl Cursor {
    /// Anything may have happened to the source since the last fetch.
    pub const fn interrupt(&mut self) {
        self.step = Step::Locate;
    }

    /// Compares the source's offsets with those of the log here.
    pub fn locate(&mut self, local: Range<Offset>, source: Range<Offset>) -> Result<(), Divergence> {
        (self.source, self.skip_to) = (Some(source.clone()), Offset(0));
        if source.end < local.end && !mutation::is_off("mirror-divergence") {
            return Err(Divergence::Truncated { to: source.end, copied: local.end });
        }
        if (Offset(0) < local.end || self.began_empty) && local.end < source.start {
            return Err(Divergence::Overtaken(local.end..source.start));
        }
        let has_overlap = local.start.max(source.start) < local.end && !mutation::is_off("mirror-divergence");
        self.step = if has_overlap { Step::Compare } else { Step::Copy };
        Ok(())
    }

    /// Continues after [`Divergence::Overtaken`], as a mirror that is created now would begin.
    pub const fn skip(&mut self, purged: &Range<Offset>) {
        (self.step, self.skip_to, self.last_epoch) = (Step::Copy, purged.end, None);
    }

    /// Where the next fetch only looks for transaction markers.
    pub fn search_offset(&self) -> Option<Offset> {
        self.lookahead.as_ref().filter(|_| self.step != Step::Locate)?.search_offset()
    }

    pub fn fetch_offset(&self, log_end_offset: Offset) -> Offset {
        if let Some(offset) = self.search_offset() {
            return offset;
        }
        match &self.source {
            _ if self.step == Step::Compare => log_end_offset.plus(-1),
            Some(source) if log_end_offset == Offset(0) => source.start,
            _ => log_end_offset.max(self.skip_to),
        }
    }

    pub fn last_fetched_epoch(&self, log_end_offset: Offset) -> LeaderEpoch {
        let known = self.last_epoch.filter(|(end, _)| *end == log_end_offset && !mutation::is_off("mirror-divergence"));
        known.filter(|_| self.search_offset().is_none()).map_or(LeaderEpoch::NONE, |(_, epoch)| epoch)
    }

    /// Decides on the response to a fetch at [`Cursor::fetch_offset`].
    pub fn accept(&self, local: &Local, fetched: Fetched) -> Result<Accepted, Divergence> {
        let end = local.log_end_offset;
        let source = fetched.offsets;
        if let Some(to) = fetched.diverging_offset {
            return Err(Divergence::Truncated { to, copied: end });
        }
        let mut all = batches::split(fetched.records).map_err(|cause| Divergence::Corrupt(end, cause))?;
        let mut cursor = Self { source: Some(source.clone()), ..self.clone() };
        if let Some(lookahead) = cursor.lookahead.as_mut().filter(|_| self.search_offset().is_some()) {
            lookahead.search(&all)?;
            return Ok(Accepted { append: Bytes::new(), needs_verification: false, cursor });
        }
        let is_skipping = end < self.skip_to;
        let next = all.first().map(|first| first.header.base_offset).or(source.is_empty().then_some(source.start));
        let markers = next.filter(|_| is_skipping).map(|next| skipped_markers(local, next, &all)).unwrap_or_default();
        if let Some(lookahead) = &mut cursor.lookahead {
            let copied = all.partition_point(|batch| batch.header.base_offset < end);
            all.truncate(copied + lookahead.admit(&all[copied..])?);
        }
        all.splice(..0, markers);
        if all.is_empty() && (end == Offset(0) || is_skipping) && source.is_empty() && end < source.start {
            // The source has deleted all its records. The next one must get its offset here too.
            all.push(batches::placeholder(source.start.plus(-1), 0));
        }
        let (old, new) = all.split_at(all.partition_point(|batch| batch.header.base_offset < end));
        if old.last().is_some_and(|batch| end < batch.header.next_offset()) {
            return Err(Divergence::Rewritten(end.plus(-1)));
        }
        cursor.began_empty |= source.end == Offset(0);
        let mut needs_verification = !is_skipping && self.may_miss_deletions(local, new, fetched.received_at);
        if let Some(Batch { header, .. }) = all.last() {
            if self.step == Step::Compare && !is_last_batch(local, old.last())? {
                // The epoch proves nothing, because a source that is restored from a backup repeats it.
                needs_verification = true;
            }
            cursor.step = Step::Copy;
            cursor.last_epoch = Some((header.next_offset(), header.partition_leader_epoch));
            cursor.last_timestamp = Some(header.max_timestamp).filter(|time| time.0 >= 0).or(self.last_timestamp);
        }
        if let Some(first) = local.open_transactions.first().and_then(|open| open.current_txn_first_offset)
            && source.end == end
            && first.max(source.start) < fetched.last_stable_offset
        {
            return Err(Divergence::MissedMarker(first));
        }
        if cursor.step == Step::Copy && source.end <= new.last().map_or(end, |last| last.header.next_offset()) {
            cursor.caught_up_at = Some(fetched.requested_at);
        }
        let settled = cursor.lookahead.as_ref().map(|it| Vec::from_iter(new.iter().map(|batch| it.settle(batch))));
        let append = batches::translate(settled.as_deref().unwrap_or(new), local.leader_epoch);
        Ok(Accepted { append, needs_verification, cursor })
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

/// Ends the open transactions in the skipped offsets below `next`, where their markers may have been. The outcome does not
/// matter, because their records are deleted too. A producer with `later` batches will get a later marker.
fn skipped_markers(local: &Local, next: Offset, later: &[Batch]) -> Vec<Batch> {
    let ended = local.open_transactions.iter().filter(|open| {
        later.iter().all(|batch| batch.header.producer_id.0 != batches::source_producer_id(open.producer_id))
    });
    let offsets = (local.log_end_offset.0..next.0).rev().map(Offset);
    let mut markers: Vec<_> = ended.zip(offsets).map(|(open, offset)| batches::abort(open, offset)).collect();
    markers.reverse();
    markers
}

/// Whether the source still has the last batch here. False if compaction on either side leaves that open.
fn is_last_batch(local: &Local, source: Option<&Batch>) -> Result<bool, Divergence> {
    let Some((ours, theirs)) = local.last_batch.zip(source) else { return Ok(false) };
    // The forms that `Lookahead::settle` gives a transaction without a marker.
    let is_settled = theirs.header.is_transactional() && !theirs.header.is_control() && !ours.is_transactional();
    if is_settled && ours.record_count == 0 && ours.base_offset == theirs.header.base_offset {
        return Ok(false);
    }
    let settled = is_settled.then(|| without_transaction(theirs));
    let theirs = settled.as_ref().unwrap_or(theirs);
    let theirs = BatchHeader::parse(&batches::translate(std::slice::from_ref(theirs), ours.partition_leader_epoch));
    // Compaction keeps these fields of a batch that still has records.
    let producer =
        |it: BatchHeader| (it.record_count > 0).then_some((it.producer_id, it.producer_epoch, it.base_sequence));
    let theirs = theirs.expect("a translated batch is valid");
    let has_other_producer = producer(ours).zip(producer(theirs)).is_some_and(|(ours, theirs)| ours != theirs);
    // Neither side has removed a record, so only a delete horizon or another compressor may have changed the batch.
    let has_other_time = ours.has_all_records()
        && theirs.has_all_records()
        && (ours.base_offset, ours.record_count) == (theirs.base_offset, theirs.record_count)
        && ours.max_timestamp != theirs.max_timestamp;
    match theirs == ours {
        false if local.delete_retention.is_none() || has_other_producer || has_other_time => {
            Err(Divergence::Rewritten(ours.last_offset()))
        }
        is_same => Ok(is_same && ours.record_count > 0),
    }
}
