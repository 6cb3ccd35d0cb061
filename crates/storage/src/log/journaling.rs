//! A log's side of the journal: keeps copies of the latest appends, and decides when committing them makes the log
//! durable.

use std::ops::Range;
use std::sync::Arc;

use vltava_types::Offset;

use super::Log;
use crate::journal::{Chunk, Journal, JournalAppend, MAX_LOG_BYTES};
use crate::{PartitionName, StorageError};

/// The appends of a log that wait for a commit.
#[derive(Debug, Default)]
pub(crate) struct JournalTail {
    /// The journal of the log's directory, and the log's name in it.
    journal: Option<(Arc<Journal>, Arc<str>)>,
    is_enabled: bool,
    /// Consecutive writes to the active segment, up to the log end.
    chunks: Vec<Arc<Chunk>>,
    bytes: usize,
    /// The log survives a crash byte for byte up to this offset. The recovery point may be higher, because it skips
    /// deleted records.
    durable_end: Option<Offset>,
    /// Counts the calls of [`JournalTail::reset`].
    resets: u64,
}

impl JournalTail {
    /// Keeps a copy of a write at the end of the active segment. If a limit is reached, drops all copies, so that the
    /// next flush syncs the segment.
    pub fn on_written(&mut self, position: u64, offsets: Range<Offset>, bytes: &[u8]) {
        let fits = self.is_enabled && self.bytes + bytes.len() <= MAX_LOG_BYTES;
        let journal = self.journal.as_ref().filter(|_| fits);
        match journal.and_then(|(journal, _)| journal.buffer(position, offsets, bytes)) {
            Some(chunk) => {
                self.bytes += bytes.len();
                self.chunks.push(Arc::new(chunk));
            }
            None => self.clear(),
        }
    }

    /// A flush has made the log durable up to `end_offset`. `resets` is the reset count when it began: a later reset
    /// invalidates it.
    pub fn on_flushed(&mut self, end_offset: Offset, resets: u64) {
        if resets == self.resets {
            self.durable_end = self.durable_end.max(Some(end_offset));
            self.chunks.retain(|chunk| chunk.offsets.end > end_offset);
            self.bytes = self.chunks.iter().map(|chunk| chunk.bytes.len()).sum();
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

    pub fn clear(&mut self) {
        self.chunks.clear();
        self.bytes = 0;
    }
}

impl Log {
    /// Whether small appends are kept in memory for the directory's [`Journal`]. Enable it only if a flush follows each
    /// append.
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
            segment_base_offset: self.active_segment().base_offset,
            segment: Arc::clone(self.active_segment().file()),
            chunks: tail.chunks.clone(),
            releases_seen: journal.releases(),
        })
    }
}
