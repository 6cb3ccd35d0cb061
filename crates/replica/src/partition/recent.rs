//! An in-memory cache of the batches that leaders appended last. Followers and consumers at the log end read from it
//! without a system call or another CRC check. Other reads go to the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use vltava_types::Offset;

/// The cache's size limit per broker. Each batch also counts [`ENTRY_BYTES`].
const MAX_BYTES: usize = 16 << 20;
const ENTRY_BYTES: usize = 128;

/// An older batch is dropped at the next append or tick.
const MAX_AGE_MS: i64 = 250;

const MAX_BATCHES_PER_PARTITION: usize = 128;

/// A batch of this size is kept only until it is committed, because consumers get it by `sendfile`. It is never copied
/// to join it with others.
const LARGE_BATCH_BYTES: usize = 64 << 10;

/// Owns the recent batches of all partitions of a broker, and drops the oldest first.
#[derive(Default)]
pub(crate) struct BatchCache(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    /// In the order of their appends, with the time of each.
    batches: BTreeMap<u64, (i64, Arc<Bytes>)>,
    bytes: usize,
    next_id: u64,
}

/// One partition's batches in the [`BatchCache`], by offset.
#[derive(Default)]
pub(super) struct RecentBatches(VecDeque<Entry>);

struct Entry {
    id: u64,
    base_offset: Offset,
    next_offset: Offset,
    is_large: bool,
    batch: Weak<Bytes>,
}

/// Consecutive batches, at least one.
pub(super) struct Run {
    batches: Vec<Arc<Bytes>>,
    pub(super) next_offset: Offset,
}

impl BatchCache {
    pub(crate) fn expire(&self, now_ms: i64) {
        self.0.lock().evict(now_ms);
    }
}

impl Cached {
    fn insert(&mut self, batch: Arc<Bytes>, now_ms: i64) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.bytes += batch.len() + ENTRY_BYTES;
        self.batches.insert(id, (now_ms, batch));
        self.evict(now_ms);
        id
    }

    fn evict(&mut self, now_ms: i64) {
        while let Some((&id, &(appended_ms, _))) = self.batches.first_key_value()
            && (self.bytes > MAX_BYTES || now_ms - appended_ms > MAX_AGE_MS)
        {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        if let Some((_, batch)) = self.batches.remove(&id) {
            self.bytes -= batch.len() + ENTRY_BYTES;
        }
    }
}

impl RecentBatches {
    /// Adds the batch that was just appended at `offsets`.
    pub(super) fn push(&mut self, cache: &BatchCache, offsets: std::ops::Range<Offset>, batch: Bytes, now_ms: i64) {
        let is_large = batch.len() >= LARGE_BATCH_BYTES;
        let batch = Arc::new(batch);
        let weak = Arc::downgrade(&batch);
        let mut cached = cache.0.lock();
        let id = cached.insert(batch, now_ms);
        while let Some(first) = self.0.front()
            && (self.0.len() >= MAX_BATCHES_PER_PARTITION || first.batch.strong_count() == 0)
        {
            cached.remove(first.id);
            self.0.pop_front();
        }
        self.0.push_back(Entry { id, base_offset: offsets.start, next_offset: offsets.end, is_large, batch: weak });
    }

    pub(super) fn on_high_watermark(&mut self, cache: &BatchCache, high_watermark: Offset) {
        self.0.retain(|entry| {
            let is_done = entry.is_large && entry.next_offset <= high_watermark;
            if is_done {
                cache.0.lock().remove(entry.id);
            }
            !is_done
        });
    }

    /// The batch that begins at `offset`, whatever its size, and those after it within `max_bytes`. All end at or below
    /// `end_offset`.
    pub(super) fn read(&self, offset: Offset, end_offset: Offset, max_bytes: usize) -> Option<Run> {
        let first = self.0.partition_point(|entry| entry.base_offset < offset);
        let (mut run, mut bytes) = (Run { batches: Vec::new(), next_offset: offset }, 0);
        for entry in self.0.range(first..) {
            if entry.base_offset != run.next_offset || entry.next_offset > end_offset {
                break;
            }
            let Some(batch) = entry.batch.upgrade() else { break };
            bytes += batch.len();
            if !run.batches.is_empty() && (entry.is_large || bytes > max_bytes) {
                break;
            }
            run.batches.push(batch);
            run.next_offset = entry.next_offset;
            if entry.is_large {
                break;
            }
        }
        (!run.batches.is_empty()).then_some(run)
    }
}

impl Run {
    pub(super) fn size(&self) -> usize {
        self.batches.iter().map(|batch| batch.len()).sum()
    }

    /// Copies if there are several batches, so it is called outside the partition's lock.
    pub(super) fn into_records(self) -> Bytes {
        if let [batch] = &self.batches[..] {
            return Bytes::clone(batch);
        }
        let mut records = Vec::with_capacity(self.size());
        self.batches.iter().for_each(|batch| records.extend_from_slice(batch));
        records.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batch `n` holds the offsets `10 * n..10 * n + 10`, and its bytes are `n`.
    fn appended(cache: &BatchCache, sizes: &[usize]) -> RecentBatches {
        let mut recent = RecentBatches::default();
        for (n, size) in (0..).zip(sizes) {
            recent.push(cache, Offset(10 * n)..Offset(10 * n + 10), vec![n as u8; *size].into(), 0);
        }
        recent
    }

    fn read(recent: &RecentBatches, offset: i64, end_offset: i64, max_bytes: usize) -> Option<(i64, Bytes)> {
        recent.read(Offset(offset), Offset(end_offset), max_bytes).map(|run| (run.next_offset.0, run.into_records()))
    }

    #[test]
    fn a_read_returns_whole_consecutive_batches_within_its_limits() {
        let cache = BatchCache::default();
        let recent = appended(&cache, &[2, 2, 2]);
        assert_eq!(read(&recent, 0, 30, 100), Some((30, vec![0, 0, 1, 1, 2, 2].into())));
        assert_eq!(read(&recent, 10, 29, 100), Some((20, vec![1, 1].into())));
        assert_eq!(read(&recent, 0, 30, 5), Some((20, vec![0, 0, 1, 1].into())));
        assert_eq!(read(&recent, 20, 30, 0), Some((30, vec![2, 2].into())));
        assert_eq!(read(&recent, 5, 30, 100), None);
        assert_eq!(read(&recent, 0, 9, 100), None);
        assert_eq!(read(&recent, 30, 40, 100), None);
    }

    #[test]
    fn a_committed_large_batch_is_dropped_and_no_read_skips_it() {
        let cache = BatchCache::default();
        let mut recent = appended(&cache, &[1, LARGE_BATCH_BYTES, 1]);
        recent.on_high_watermark(&cache, Offset(10));
        assert_eq!(read(&recent, 10, 30, usize::MAX), Some((20, vec![1; LARGE_BATCH_BYTES].into())));
        recent.on_high_watermark(&cache, Offset(30));
        assert_eq!(read(&recent, 0, 30, usize::MAX), Some((10, vec![0].into())));
        assert_eq!(read(&recent, 10, 30, usize::MAX), None);
        assert_eq!(cache.0.lock().bytes, 2 * (1 + ENTRY_BYTES));
    }

    #[test]
    fn the_oldest_batches_are_evicted_by_size_count_and_age() {
        let cache = BatchCache::default();
        let first = appended(&cache, &[MAX_BYTES / 2]);
        let second = appended(&cache, &[MAX_BYTES / 2]);
        assert!(read(&first, 0, 10, 0).is_none() && read(&second, 0, 10, 0).is_some());
        let many = appended(&cache, &[1; MAX_BATCHES_PER_PARTITION + 1]);
        assert!(read(&many, 0, 10, 0).is_none() && read(&many, 10, 20, 0).is_some());
        cache.expire(MAX_AGE_MS + 1);
        assert!(read(&many, 10, 20, 0).is_none());
        assert_eq!(cache.0.lock().bytes, 0);
    }
}
