//! Uploads the records of one partition that its backup lacks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_host::{random, task};
use vltava_metadata::remote::StoreId;
use vltava_protocol::batch::batches;
use vltava_replica::partition::{Cut, Partition, Tier};
use vltava_storage::LogReader;
use vltava_types::{Offset, TimestampMs};

use super::error::CopyError;
use super::plan::{self, Log};
use super::point::{Entry, OpenTransaction, Segment};
use crate::manifest::Manifest;
use crate::uploader::{self, Uploader};

/// A larger backlog is uploaded before the cut, whose snapshots keep deleted segments on the disk.
const MAX_BACKLOG_BYTES: u64 = 64 << 20;
pub const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub struct Copier<'a> {
    pub uploader: &'a Uploader<'a>,
    pub store_id: StoreId,
    /// The time of the previous point, or 0.
    pub after: TimestampMs,
}

impl Copier<'_> {
    /// Uploads a large backlog. The entry keeps the progress, also after an error.
    pub async fn catch_up(self, partition: &Arc<Partition>, entry: &mut Entry) -> Result<(), CopyError> {
        let cut = cut(partition).await?;
        // The point of a new leader can end above its high watermark.
        let end = Offset(entry.end_offset).min(cut.reader.log_end_offset()).max(cut.high_watermark);
        let saved = plan::size(plan::kept(entry, &log(partition, &cut, entry, end).await));
        if cut.local_bytes <= saved + MAX_BACKLOG_BYTES || (saved > 0 && cut.high_watermark < end) {
            return Ok(());
        }
        self.extend(partition, &cut, cut.high_watermark, entry).await
    }

    /// Makes the entry describe the cut, except for records that are known to be uncommitted at the deadline.
    pub async fn save(
        self,
        partition: &Arc<Partition>,
        taken: &Cut,
        deadline: Instant,
        entry: &mut Entry,
    ) -> Result<(), CopyError> {
        let mut end = taken.reader.log_end_offset();
        let mut open_transactions = taken.open_transactions.as_slice();
        let mut high_watermark = taken.high_watermark;
        while high_watermark < end {
            sleep(POLL_INTERVAL).await;
            let now = cut(partition).await?;
            high_watermark = now.high_watermark;
            let is_late = high_watermark < end && deadline < Instant::now();
            if now.leader_epoch != taken.leader_epoch {
                return Err(CopyError::NewLeader);
            }
            // A new leader's high watermark can lag its predecessor's, and does not advance below `min.insync.replicas`.
            // Records of earlier epochs above it may have been acknowledged, so the whole cut is saved.
            if is_late && epoch_before(taken, high_watermark.0 + 1) < taken.leader_epoch.0 {
                break;
            }
            if is_late && now.last_stable_offset < high_watermark {
                return Err(CopyError::Unreplicated);
            }
            // No consumer has seen the rest, no producer with acks=all was answered, and no transaction spans this end.
            if is_late {
                (end, open_transactions) = (high_watermark, &[]);
            }
        }
        let tiered_end = taken.tier.as_ref().map_or(Offset(0), Tier::end_offset);
        if end < tiered_end {
            return Err(CopyError::NewLeader);
        }
        self.extend(partition, taken, end, entry).await?;
        (entry.start_offset, entry.tiered_end) = (taken.log_start_offset.0, tiered_end.0);
        entry.open_transactions = Vec::from_iter(open_transactions.iter().filter_map(|open| {
            let first_offset = open.current_txn_first_offset?.0;
            Some(OpenTransaction {
                producer_id: open.producer_id.0,
                producer_epoch: open.producer_epoch.0,
                first_offset,
            })
        }));
        Ok(())
    }

    async fn extend(
        self,
        partition: &Arc<Partition>,
        cut: &Cut,
        end: Offset,
        entry: &mut Entry,
    ) -> Result<(), CopyError> {
        let log = log(partition, cut, entry, end).await;
        entry.segments = plan::kept(entry, &log).to_vec();
        let mut next = Offset(entry.segments.last().map_or(log.first_offset, |last| last.end));
        loop {
            (entry.end_offset, entry.last_epoch, entry.taken_at) = (next.0, epoch_before(cut, next.0), log.now);
            if end <= next {
                return Ok(());
            }
            let source = Arc::clone(partition);
            let reader = cut.reader.clone();
            let nonce = random::u64();
            let read = move |max_bytes| {
                uploader::read(&source, &reader, next..end, max_bytes)
                    .inspect_err(|error| _ = source.on_read_error(error))
            };
            let segment = |manifest: &Manifest| Segment {
                base: manifest.base_offset,
                end: manifest.end_offset().0,
                bytes: manifest.size_bytes(),
                max_timestamp: manifest.blocks.iter().map(|block| block.max_timestamp).max().unwrap_or(-1),
                after: self.after.0,
                nonce,
            };
            let stored = self.uploader.copy(read, |manifest| entry.keys(self.store_id, &segment(manifest))).await?;
            next = stored.as_ref().map_or(end, Manifest::end_offset);
            entry.segments.extend(stored.as_ref().map(segment));
        }
    }
}

async fn cut(partition: &Arc<Partition>) -> Result<Cut, CopyError> {
    let partition = Arc::clone(partition);
    task::blocking(move || partition.cut()).await.map_err(CopyError::NotServing)
}

async fn log(partition: &Arc<Partition>, cut: &Cut, previous: &Entry, end: Offset) -> Log {
    let tiered_end = cut.tier.as_ref().map_or(Offset(0), Tier::end_offset);
    let log = Log {
        first_offset: cut.reader.log_start_offset().max(tiered_end).0,
        end_offset: end.0,
        epoch_at_previous_end: epoch_before(cut, previous.end_offset),
        bytes: cut.local_bytes,
        cleaned_up_to: cut.cleaned_up_to.0,
        delete_retention_ms: cut.delete_retention_ms,
        now: partition.clock().read().now.0,
        is_dense: false,
    };
    if previous.segments.is_empty() || !plan::may_be_cleaned(previous, &log) {
        return log;
    }
    let partition = Arc::clone(partition);
    let reader = cut.reader.clone();
    let offsets = Offset(previous.end_offset)..end;
    Log { is_dense: task::blocking(move || is_dense(&partition, &reader, offsets)).await, ..log }
}

/// Whether every offset has its record. False if that cannot be read, which the upload then reports.
fn is_dense(partition: &Partition, reader: &LogReader, mut offsets: Range<Offset>) -> bool {
    while !offsets.is_empty() {
        let read = uploader::read(partition, reader, offsets.clone(), 1);
        let Some(block) = read.ok().and_then(|mut upload| upload.blocks.pop()) else { return false };
        for batch in batches(&block) {
            match batch {
                Ok(it) if it.header.base_offset == offsets.start && it.header.has_all_records() => {
                    offsets.start = it.header.next_offset();
                }
                _ => return false,
            }
        }
    }
    true
}

fn epoch_before(cut: &Cut, offset: i64) -> i32 {
    cut.reader.epochs().epoch_of(Offset(offset - 1)).map_or(-1, |epoch| epoch.0)
}
