//! A log's side of the journal: keeps the latest appends in memory, and decides when committing them makes the log
//! durable.

use std::sync::Arc;

use vltava_types::Offset;

use super::Log;
use crate::file::tail::Chunk;
use crate::journal::{Journal, JournalAppend, MAX_LOG_BYTES};
use crate::segment::Segment;
use crate::segment::index::WriteMode;
use crate::{PartitionName, RecentRecords, StorageError};

/// The appends of a log that wait for a commit.
#[derive(Debug, Default)]
pub(crate) struct JournalTail {
    /// The journal of the log's directory, and the log's name in it.
    journal: Option<(Arc<Journal>, Arc<str>)>,
    is_enabled: bool,
    /// Consecutive appends to the active segment, up to the log end. They share their bytes with the segment's tail.
    chunks: Vec<Chunk>,
    /// Their size, with which the journal has been charged.
    bytes: usize,
    /// The log survives a crash byte for byte up to this offset. The recovery point may be higher, because it skips
    /// deleted records.
    durable_end: Option<Offset>,
    /// Counts the calls of [`JournalTail::reset`].
    resets: u64,
}

impl JournalTail {
    /// Whether a flush follows each append.
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether appends are buffered while there is memory for them.
    pub fn is_buffering(&self) -> bool {
        self.enabled_journal().is_some_and(|journal| journal.write_behind.budget.has_reserve())
    }

    /// How to make an append of this size. A commit or a sync follows a buffered one before it is acknowledged.
    pub fn write_mode(&self, bytes: usize) -> WriteMode {
        let is_admitted = self.enabled_journal().is_some_and(|journal| journal.write_behind.budget.admits(bytes));
        if is_admitted { WriteMode::Buffered } else { WriteMode::Now }
    }

    /// Whether an append of this size may wait for a commit.
    pub fn takes(&self, bytes: usize) -> bool {
        self.enabled_journal().is_some() && self.bytes + bytes <= MAX_LOG_BYTES
    }

    /// Adds an append to the segment's tail, and keeps it for the next commit. If a limit of the journal is reached,
    /// the next flush syncs the segment instead.
    pub fn on_appended(&mut self, segment: &Arc<Segment>, chunk: Chunk, mode: WriteMode, is_cached: bool) {
        let Some((journal, _)) = &self.journal else { return };
        journal.pacer.on_appended(chunk.bytes.len());
        let write_behind = &journal.write_behind;
        match mode {
            WriteMode::Buffered => segment.file().tail().push_unwritten(chunk.clone(), is_cached, &write_behind.budget),
            WriteMode::Now if is_cached => segment.file().tail().push_written(chunk.clone(), &write_behind.budget),
            WriteMode::Now => {}
        }
        write_behind.on_pushed(segment);
        if self.takes(chunk.bytes.len()) && journal.try_charge(chunk.bytes.len()) {
            self.bytes += chunk.bytes.len();
            self.chunks.push(chunk);
        } else {
            self.clear();
        }
    }

    /// Takes note of an append that is in the segment's file only. The next flush syncs the segment.
    pub fn on_written(&mut self, bytes: usize) {
        self.journal.iter().for_each(|(journal, _)| journal.pacer.on_appended(bytes));
        self.clear();
    }

    /// A flush has made the log durable up to `end_offset`. `resets` is the reset count when it began: a later reset
    /// invalidates it.
    pub fn on_flushed(&mut self, end_offset: Offset, resets: u64) {
        if resets == self.resets {
            self.durable_end = self.durable_end.max(Some(end_offset));
            self.drop_first(self.chunks.partition_point(|chunk| chunk.offsets.end <= end_offset));
        }
    }

    /// A segment changed in a way that the journal cannot express. The next flush must sync the files.
    pub fn reset(&mut self) {
        self.clear();
        self.durable_end = None;
        self.resets += 1;
    }

    pub const fn resets(&self) -> u64 {
        self.resets
    }

    /// Whether some bytes of the log may be durable only in the journal.
    pub fn has_live_entries(&self) -> bool {
        self.journal.as_ref().is_some_and(|(journal, name)| journal.holds(name))
    }

    /// See [`Journal::release`].
    pub fn release(&self, last_base_offset: Offset) -> Result<(), StorageError> {
        self.journal.as_ref().map_or(Ok(()), |(journal, name)| journal.release(name, last_base_offset))
    }

    /// See [`Journal::release_oldest`].
    pub fn release_oldest(&self, base_offset: Offset) -> Result<(), StorageError> {
        self.journal.as_ref().map_or(Ok(()), |(journal, name)| journal.release_oldest(name, base_offset))
    }

    pub fn clear(&mut self) {
        self.drop_first(self.chunks.len());
    }

    fn drop_first(&mut self, count: usize) {
        /// More would let a burst leave every log with a long, empty list.
        const MAX_IDLE_CAPACITY: usize = 16;
        let bytes = self.chunks.drain(..count).map(|chunk| chunk.bytes.len()).sum();
        if let Some((journal, _)) = self.journal.as_ref().filter(|_| bytes > 0) {
            self.bytes -= bytes;
            journal.refund(bytes);
        }
        if self.chunks.is_empty() {
            self.chunks.shrink_to(MAX_IDLE_CAPACITY);
        }
    }

    fn enabled_journal(&self) -> Option<&Journal> {
        self.journal.as_ref().map(|(journal, _)| &**journal).filter(|journal| self.is_enabled && journal.is_enabled())
    }
}

impl Drop for JournalTail {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Log {
    /// Reads from memory the append that begins at `offset`, whatever its size, and those after it within `max_bytes`.
    /// All end at or below `end_offset`. `None` if the active segment's tail has no such append.
    #[must_use]
    pub fn read_recent(&self, offset: Offset, end_offset: Offset, max_bytes: usize) -> Option<RecentRecords> {
        self.active_segment().file().tail().read(offset, end_offset, max_bytes)
    }

    /// Lets the cache drop appends that no in-sync follower needs any more.
    pub fn trim_recent(&self, high_watermark: Offset) {
        self.active_segment().file().tail().on_high_watermark(high_watermark);
    }

    /// Writes the appends that are only in memory to the page cache, so that they survive the end of the process.
    pub fn write_buffered(&self) -> Result<(), StorageError> {
        self.active_segment().file().write_tail()
    }

    /// Whether appends are kept in memory for the directory's [`Journal`], and written to their segment later. Enable
    /// it only if a flush follows each append. Earlier appends stay in memory until [`Log::write_buffered`] or a flush.
    pub fn set_journaled(&mut self, is_journaled: bool) {
        self.journal_tail.is_enabled = is_journaled;
        if !is_journaled {
            self.journal_tail.clear();
        }
    }

    /// For a log that was just created or opened.
    pub(crate) fn attach_journal(&mut self, journal: &Arc<Journal>, partition: &PartitionName) {
        let is_flushed = self.recovery_point == self.log_end_offset && self.unflushed.is_empty();
        self.journal_tail.journal = Some((Arc::clone(journal), partition.to_string().into()));
        self.journal_tail.durable_end = is_flushed.then_some(self.log_end_offset);
    }

    /// Cancels the log's journal entries, and makes the next flush sync its files. Call it before segments are
    /// truncated or overwritten.
    pub(crate) fn release_journal_entries(&mut self) -> Result<(), StorageError> {
        self.journal_tail.reset();
        self.journal_tail.release(Offset(i64::MAX))
    }

    /// The bytes whose commit makes the whole log durable. `None` if the log must sync its own files.
    pub(super) fn journal_append(&self) -> Option<JournalAppend> {
        let tail = &self.journal_tail;
        let (journal, name) = tail.journal.as_ref()?;
        let follows_durable_bytes = tail.durable_end == Some(tail.chunks.first()?.offsets.start);
        let has_unflushed_files = !self.unflushed.is_empty() || self.directory_flushed < self.directory_version;
        (follows_durable_bytes && !has_unflushed_files).then(|| JournalAppend {
            log: Arc::clone(name),
            topic_id: self.topic_id,
            segment: Arc::clone(self.active_segment()),
            chunks: tail.chunks.iter().cloned().collect(),
            releases_seen: journal.releases(),
        })
    }
}
