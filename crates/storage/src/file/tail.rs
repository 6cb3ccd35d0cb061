//! The end of a file, in memory. Does no I/O.
//!
//! A segment's tail holds the appends that are not written to the file yet, and before them some that are written and
//! only cached. Followers and consumers at the log end read both kinds without a system call or another CRC check.
//! An index's tail holds its unwritten entries.

mod budget;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use vltava_types::Offset;

use budget::Usage;
pub(crate) use budget::{Budget, RESERVE_FILE};

/// The memory of a chunk besides its bytes.
const CHUNK_OVERHEAD_BYTES: usize = 128;

/// The most bytes of committed records that one log caches.
const MAX_COMMITTED_BYTES: usize = 1 << 20;

/// A chunk of this size is cached only until it is committed, because consumers get it by `sendfile`. It is never
/// copied to join it with others.
const LARGE_CHUNK_BYTES: usize = 64 << 10;

/// The whole batches of one append.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub position: u64,
    /// The log end offset before and after the append.
    pub offsets: Range<Offset>,
    pub bytes: Bytes,
}

#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// In the order of their positions.
    cached: VecDeque<Chunk>,
    /// Invariant: consecutive, and the file has every byte before the first.
    unwritten: VecDeque<Chunk>,
    /// An index's unwritten entries, and their position. A file has these or chunks, never both.
    entries: Vec<u8>,
    entries_position: u64,
    /// Whether chunks are cached once they are written, as on a leader.
    is_caching: bool,
    high_watermark: Offset,
    /// Where the cached chunks ended at the last [`Tail::expire`].
    expires_below: u64,
    usage: Usage,
    /// Has been charged with `usage`.
    budget: Option<Arc<Budget>>,
}

/// Consecutive whole batches from memory, at least one.
#[derive(Debug)]
pub struct RecentRecords {
    pieces: SmallVec<[Bytes; 4]>,
    size: usize,
    next_offset: Offset,
    is_written: bool,
}

impl Chunk {
    pub const fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    pub const fn memory_bytes(&self) -> usize {
        self.bytes.len() + CHUNK_OVERHEAD_BYTES
    }

    const fn is_large(&self) -> bool {
        self.bytes.len() >= LARGE_CHUNK_BYTES
    }
}

impl Tail {
    /// Adds an append that is not in the file.
    pub fn push_unwritten(&mut self, chunk: Chunk, is_caching: bool, budget: &Arc<Budget>) {
        assert!(self.unwritten.back().is_none_or(|last| last.end() == chunk.position), "appends are consecutive");
        self.budget.get_or_insert_with(|| Arc::clone(budget));
        self.is_caching = is_caching;
        self.change(|tail| {
            tail.usage.unwritten_bytes += chunk.memory_bytes();
            tail.unwritten.push_back(chunk);
        });
    }

    /// Caches an append that is in the file.
    pub fn push_written(&mut self, chunk: Chunk, budget: &Arc<Budget>) {
        assert!(self.unwritten.is_empty(), "a file is written in order");
        self.budget.get_or_insert_with(|| Arc::clone(budget));
        self.change(|tail| tail.cache(chunk));
        self.evict();
    }

    /// Adds an index entry that is not in the file.
    pub fn push_entry(&mut self, position: u64, entry: &[u8]) {
        if self.entries.is_empty() {
            self.entries_position = position;
        }
        assert_eq!(self.entries_position + self.entries.len() as u64, position, "entries are consecutive");
        self.entries.extend_from_slice(entry);
    }

    pub fn is_empty(&self) -> bool {
        self.cached.is_empty() && self.unwritten().is_none()
    }

    /// The positions that the file lacks.
    pub fn unwritten(&self) -> Option<Range<u64>> {
        match self.unwritten.front().zip(self.unwritten.back()) {
            Some((first, last)) => Some(first.position..last.end()),
            None if self.entries.is_empty() => None,
            None => Some(self.entries_position..self.entries_position + self.entries.len() as u64),
        }
    }

    /// The bytes of [`Tail::unwritten`], to be written without the tail's lock.
    pub fn unwritten_pieces(&self) -> Vec<Bytes> {
        let entries = (!self.entries.is_empty()).then(|| Bytes::copy_from_slice(&self.entries));
        self.unwritten.iter().map(|chunk| chunk.bytes.clone()).chain(entries).collect()
    }

    /// The file now has the bytes before `end`, where an earlier [`Tail::unwritten`] ended.
    pub fn on_written(&mut self, end: u64) {
        if !self.entries.is_empty() {
            self.entries = self.entries.split_off((end - self.entries_position) as usize);
            self.entries_position = end;
        }
        self.change(|tail| {
            while let Some(chunk) = tail.unwritten.pop_front_if(|chunk| chunk.end() <= end) {
                tail.usage.unwritten_bytes -= chunk.memory_bytes();
                if tail.is_caching {
                    tail.cache(chunk);
                }
            }
        });
        self.evict();
    }

    pub const fn budget(&self) -> Option<&Arc<Budget>> {
        self.budget.as_ref()
    }

    /// Fills the part of `buffer` that the file lacks. Returns the length of the part before it, or `None` if the
    /// buffer extends past the tail.
    pub fn copy_unwritten(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        let end = position + buffer.len() as u64;
        let Some(unwritten) = self.unwritten().filter(|unwritten| unwritten.start < end) else {
            return Some(buffer.len());
        };
        let first = self.unwritten.partition_point(|chunk| chunk.end() <= position);
        let chunks = self.unwritten.range(first..).take_while(|chunk| chunk.position < end);
        let pieces = chunks.map(|chunk| (chunk.position, &chunk.bytes[..]));
        for (start, bytes) in pieces.chain([(self.entries_position, &self.entries[..])]) {
            let from = start.max(position);
            let to = end.min(start + bytes.len() as u64);
            let relative_to = |origin: u64| (from - origin) as usize..(to - origin) as usize;
            if from < to {
                buffer[relative_to(position)].copy_from_slice(&bytes[relative_to(start)]);
            }
        }
        (end <= unwritten.end).then_some(unwritten.start.saturating_sub(position) as usize)
    }

    /// The chunk that begins at `offset`, whatever its size, and those after it within `max_bytes`. All end at or below
    /// `end_offset`.
    pub fn read(&self, offset: Offset, end_offset: Offset, max_bytes: usize) -> Option<RecentRecords> {
        let [cached, unwritten] = [&self.cached, &self.unwritten]
            .map(|chunks| chunks.range(chunks.partition_point(|chunk| chunk.offsets.start < offset)..));
        let mut recent = RecentRecords { pieces: SmallVec::new(), size: 0, next_offset: offset, is_written: true };
        for (chunk, is_written) in cached.map(|chunk| (chunk, true)).chain(unwritten.map(|chunk| (chunk, false))) {
            let size = recent.size + chunk.bytes.len();
            let fits = recent.pieces.is_empty() || (size <= max_bytes && !chunk.is_large());
            if !fits || chunk.offsets.start != recent.next_offset || end_offset < chunk.offsets.end {
                break;
            }
            recent.pieces.push(chunk.bytes.clone());
            (recent.size, recent.next_offset, recent.is_written) = (size, chunk.offsets.end, is_written);
            if chunk.is_large() {
                break;
            }
        }
        (!recent.pieces.is_empty()).then_some(recent)
    }

    /// Drops the unwritten bytes from `position` on, which is the start of a batch or an entry, and the whole cache.
    pub fn truncate(&mut self, position: u64) {
        self.entries.truncate(position.saturating_sub(self.entries_position) as usize);
        self.clear_cache();
        self.change(|tail| {
            while let Some(chunk) = tail.unwritten.pop_back_if(|chunk| position < chunk.end()) {
                assert!(position <= chunk.position, "a segment is written before it is truncated within an append");
                tail.usage.unwritten_bytes -= chunk.memory_bytes();
            }
        });
    }

    pub fn clear_cache(&mut self) {
        self.evict_while(|_, _| true);
    }

    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark;
        self.evict();
    }

    /// Drops the chunks that were already cached at the previous call.
    pub fn expire(&mut self) {
        self.evict_while(|tail, chunk| chunk.end() <= tail.expires_below);
        self.expires_below = self.cached.back().map_or(0, Chunk::end);
        if self.is_empty() {
            // An idle log holds no memory.
            (self.cached, self.unwritten) = Default::default();
        }
    }

    fn cache(&mut self, chunk: Chunk) {
        self.usage.cached_bytes += chunk.memory_bytes();
        self.cached.push_back(chunk);
    }

    fn evict(&mut self) {
        self.evict_while(|tail, chunk| {
            let is_committed = chunk.offsets.end <= tail.high_watermark;
            (is_committed && (chunk.is_large() || tail.usage.cached_bytes > MAX_COMMITTED_BYTES))
                || tail.budget.as_ref().is_some_and(|budget| budget.is_cache_full())
        });
    }

    fn evict_while(&mut self, is_evicted: impl Fn(&Self, &Chunk) -> bool) {
        while let Some(bytes) = self.cached.front().filter(|chunk| is_evicted(self, chunk)).map(Chunk::memory_bytes) {
            self.cached.pop_front();
            self.change(|tail| tail.usage.cached_bytes -= bytes);
        }
    }

    /// Charges the budget with what `change` does to the usage.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        let before = self.usage;
        change(self);
        if let Some(budget) = &self.budget {
            budget.on_changed(before, self.usage);
        }
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.change(|tail| tail.usage = Usage::default());
    }
}

impl RecentRecords {
    /// The size in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Where the next read continues.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Whether the segment's file has all of them, so that they could be sent from there.
    #[must_use]
    pub const fn is_written(&self) -> bool {
        self.is_written
    }

    /// Copies if there are several appends, so call it outside the log's lock.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        if self.pieces.len() == 1 { self.pieces.remove(0) } else { self.pieces.concat().into() }
    }
}

#[cfg(test)]
mod tests;
