//! The sparse indexes of a segment, in Kafka's file formats.
//!
//! An offset index entry (8 bytes) says that the batch at `position` ends with the offset `base_offset +
//! relative_offset`. A time index entry (12 bytes) says that no record up to `base_offset + relative_offset` is newer
//! than `timestamp`. Numbers are big-endian, and both columns of both files only increase.
//!
//! One writer appends. Readers search concurrently without a lock, because an entry is counted only after it is
//! written. Indexes are only hints: a reader checks the batch header that an entry points to.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::{FileReader, LazyFile};

/// A search reads the remaining entries together once they fit in this many bytes.
const PAGE_BYTES: usize = 4 << 10;

/// When appended bytes go to their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteMode {
    Now,
    /// They stay in the file's tail at first.
    Buffered,
}

/// One entry of the offset index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    /// The last offset of the batch at `position`.
    pub offset: i64,
    pub position: u32,
}

/// One entry of the time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    /// The largest timestamp of the segment up to `offset`.
    pub timestamp: i64,
    /// The last offset of the first batch that has this timestamp as its largest.
    pub offset: i64,
}

/// `<base offset>.index`.
#[derive(Debug)]
pub(crate) struct OffsetIndex {
    file: IndexFile<8>,
    base_offset: i64,
}

/// `<base offset>.timeindex`.
#[derive(Debug)]
pub(crate) struct TimeIndex {
    file: IndexFile<12>,
    base_offset: i64,
    /// The entry that was appended last, and the number of entries then. Saves a read for each append.
    appended: Mutex<Option<(u64, TimeEntry)>>,
}

impl OffsetIndex {
    /// Opens the file, or creates an empty one. A partial entry at the end is ignored.
    pub fn open(path: PathBuf, base_offset: i64) -> Result<Self, StorageError> {
        Ok(Self { file: IndexFile::open(path)?, base_offset })
    }

    /// Opens an existing file read-only.
    pub fn for_reading(path: PathBuf, base_offset: i64) -> Result<Self, StorageError> {
        Ok(Self { file: IndexFile::for_reading(path)?, base_offset })
    }

    /// An empty index whose file is created when it is first needed.
    pub fn deferred(path: PathBuf, base_offset: i64) -> Self {
        Self { file: IndexFile::deferred(path), base_offset }
    }

    #[cfg(test)]
    pub fn append(&self, entry: OffsetEntry) -> Result<(), StorageError> {
        self.append_in(WriteMode::Now, entry)
    }

    pub fn append_in(&self, mode: WriteMode, entry: OffsetEntry) -> Result<(), StorageError> {
        let mut bytes = [0; 8];
        bytes[..4].copy_from_slice(&relative(entry.offset, self.base_offset).to_be_bytes());
        bytes[4..].copy_from_slice(&entry.position.to_be_bytes());
        self.file.append(mode, bytes)
    }

    pub fn entry(&self, index: u64) -> Result<OffsetEntry, StorageError> {
        Ok(self.decode(self.file.read(index)?))
    }

    /// The last entry whose offset is at most `offset`. Kafka pads the index of an open segment with zeros.
    pub fn floor(&self, offset: i64) -> Result<Option<OffsetEntry>, StorageError> {
        self.last_where(|entry| entry.offset <= offset && entry.position > 0)
    }

    /// The first entry whose position is greater than `position`.
    pub fn first_after(&self, position: u64) -> Result<Option<OffsetEntry>, StorageError> {
        let before = self.file.last_where(|bytes| u64::from(self.decode(bytes).position) <= position)?;
        let next = before.map_or(0, |(index, _)| index + 1);
        if next < self.len() { self.entry(next).map(Some) } else { Ok(None) }
    }

    /// The last entry for which `predicate` holds, where it holds for a prefix of the entries.
    pub fn last_where(&self, predicate: impl Fn(&OffsetEntry) -> bool) -> Result<Option<OffsetEntry>, StorageError> {
        let last = self.file.last_where(|bytes| predicate(&self.decode(bytes)))?;
        Ok(last.map(|(_, bytes)| self.decode(bytes)))
    }

    /// Removes every entry from this offset on.
    pub fn truncate_to_offset(&self, offset: i64) -> Result<(), StorageError> {
        let last = self.file.last_where(|bytes| self.decode(bytes).offset < offset)?;
        self.file.truncate(last.map_or(0, |(index, _)| index + 1))
    }

    /// Whether the entries increase strictly and stay within a segment of this size. Position 0 is invalid, because the
    /// first batch has no entry. A file contains such zeros if its length reached the disk but its data did not.
    pub fn is_sane(&self, segment_size: u64) -> Result<bool, StorageError> {
        self.is_sane_from(i64::MIN, segment_size)
    }

    /// [`OffsetIndex::is_sane`] for the entries from shortly before `offset` on.
    pub fn is_sane_from(&self, offset: i64, segment_size: u64) -> Result<bool, StorageError> {
        let first = self.file.shortly_before_last(|bytes| self.decode(bytes).offset <= offset)?;
        let mut previous = None;
        self.file.all(first, |bytes| {
            let entry = self.decode(bytes);
            let sane = entry.offset >= self.base_offset
                && (1..segment_size).contains(&u64::from(entry.position))
                && previous.is_none_or(|previous: OffsetEntry| {
                    previous.offset < entry.offset && previous.position < entry.position
                });
            previous = Some(entry);
            sane
        })
    }

    /// The number of entries.
    pub fn len(&self) -> u64 {
        self.file.len()
    }

    /// Keeps the first `entries` entries only.
    pub fn truncate(&self, entries: u64) -> Result<(), StorageError> {
        self.file.truncate(entries)
    }

    pub const fn file(&self) -> &Arc<LazyFile> {
        &self.file.file
    }

    fn decode(&self, bytes: [u8; 8]) -> OffsetEntry {
        let [a, b, c, d, e, f, g, h] = bytes;
        OffsetEntry {
            offset: self.base_offset + i64::from(i32::from_be_bytes([a, b, c, d])),
            position: u32::from_be_bytes([e, f, g, h]),
        }
    }
}

impl TimeIndex {
    /// As [`OffsetIndex::open`].
    pub fn open(path: PathBuf, base_offset: i64) -> Result<Self, StorageError> {
        Ok(Self { file: IndexFile::open(path)?, base_offset, appended: Mutex::default() })
    }

    /// As [`OffsetIndex::for_reading`].
    pub fn for_reading(path: PathBuf, base_offset: i64) -> Result<Self, StorageError> {
        Ok(Self { file: IndexFile::for_reading(path)?, base_offset, appended: Mutex::default() })
    }

    /// As [`OffsetIndex::deferred`].
    pub fn deferred(path: PathBuf, base_offset: i64) -> Self {
        Self { file: IndexFile::deferred(path), base_offset, appended: Mutex::default() }
    }

    pub fn append(&self, entry: TimeEntry) -> Result<(), StorageError> {
        self.append_in(WriteMode::Now, entry)
    }

    /// Appends an entry, unless it is no newer than the last one.
    pub fn append_in(&self, mode: WriteMode, entry: TimeEntry) -> Result<(), StorageError> {
        let last = self.prepare_append()?;
        if last.is_some_and(|last| entry.timestamp <= last.timestamp || entry.offset <= last.offset) {
            return Ok(());
        }
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&entry.timestamp.to_be_bytes());
        bytes[8..].copy_from_slice(&relative(entry.offset, self.base_offset).to_be_bytes());
        self.file.append(mode, bytes)?;
        *self.appended.lock() = Some((self.len(), entry));
        Ok(())
    }

    pub fn entry(&self, index: u64) -> Result<TimeEntry, StorageError> {
        Ok(self.decode(self.file.read(index)?))
    }

    pub fn last(&self) -> Result<Option<TimeEntry>, StorageError> {
        match self.file.len().checked_sub(1) {
            Some(last) => self.entry(last).map(Some),
            None => Ok(None),
        }
    }

    /// The last entry, which is read at most once. Afterwards buffered appends need no I/O and cannot fail.
    pub fn prepare_append(&self) -> Result<Option<TimeEntry>, StorageError> {
        let mut appended = self.appended.lock();
        // The cached entry is valid unless a truncation has changed the number of entries.
        if appended.is_none_or(|(entries, _)| entries != self.len()) {
            *appended = self.last()?.map(|last| (self.len(), last));
        }
        Ok(appended.map(|(_, last)| last))
    }

    /// The last entry whose timestamp is below `timestamp`: every record up to it is older.
    pub fn last_before(&self, timestamp: i64) -> Result<Option<TimeEntry>, StorageError> {
        let floor = self.file.last_where(|bytes| self.decode(bytes).timestamp < timestamp)?;
        Ok(floor.map(|(_, bytes)| self.decode(bytes)))
    }

    /// Removes every entry from this offset on.
    pub fn truncate_to_offset(&self, offset: i64) -> Result<(), StorageError> {
        let last = self.file.last_where(|bytes| self.decode(bytes).offset < offset)?;
        self.file.truncate(last.map_or(0, |(index, _)| index + 1))
    }

    /// Whether entries increase strictly, and none is all zeros, as in [`OffsetIndex::is_sane`].
    pub fn is_sane(&self) -> Result<bool, StorageError> {
        self.is_sane_from(i64::MIN)
    }

    /// [`TimeIndex::is_sane`] for the entries from shortly before `offset` on.
    pub fn is_sane_from(&self, offset: i64) -> Result<bool, StorageError> {
        let first = self.file.shortly_before_last(|bytes| self.decode(bytes).offset <= offset)?;
        let mut previous = None;
        self.file.all(first, |bytes| {
            let entry = self.decode(bytes);
            let sane = entry.offset >= self.base_offset
                && bytes != [0; 12]
                && previous.is_none_or(|previous: TimeEntry| {
                    previous.offset < entry.offset && previous.timestamp < entry.timestamp
                });
            previous = Some(entry);
            sane
        })
    }

    /// The number of entries.
    pub fn len(&self) -> u64 {
        self.file.len()
    }

    /// Keeps the first `entries` entries only.
    pub fn truncate(&self, entries: u64) -> Result<(), StorageError> {
        self.file.truncate(entries)
    }

    pub const fn file(&self) -> &Arc<LazyFile> {
        &self.file.file
    }

    fn decode(&self, bytes: [u8; 12]) -> TimeEntry {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
        TimeEntry {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            offset: self.base_offset + i64::from(i32::from_be_bytes([i, j, k, l])),
        }
    }
}

/// A file of entries of `WIDTH` bytes.
#[derive(Debug)]
struct IndexFile<const WIDTH: usize> {
    file: Arc<LazyFile>,
    entries: AtomicU64,
}

impl<const WIDTH: usize> IndexFile<WIDTH> {
    fn open(path: PathBuf) -> Result<Self, StorageError> {
        let (file, length) = LazyFile::create_or_open(path)?;
        Ok(Self { file: Arc::new(file), entries: AtomicU64::new(length / WIDTH as u64) })
    }

    fn deferred(path: PathBuf) -> Self {
        Self { file: Arc::new(LazyFile::deferred(path)), entries: AtomicU64::new(0) }
    }

    fn for_reading(path: PathBuf) -> Result<Self, StorageError> {
        let file = LazyFile::for_reading(path)?;
        let length = file.handle()?.metadata().at(file.path())?.len();
        Ok(Self { file: Arc::new(file), entries: AtomicU64::new(length / WIDTH as u64) })
    }

    fn len(&self) -> u64 {
        self.entries.load(Ordering::Acquire)
    }

    /// Keeps only the first `entries` entries, and drops any partial entry.
    fn truncate(&self, entries: u64) -> Result<(), StorageError> {
        self.entries.store(entries, Ordering::Release);
        self.file.truncate(entries * WIDTH as u64)
    }

    fn append(&self, mode: WriteMode, bytes: [u8; WIDTH]) -> Result<(), StorageError> {
        let entries = self.len();
        let position = entries * WIDTH as u64;
        match mode {
            WriteMode::Now => self.file.write_all_at(&bytes, position)?,
            WriteMode::Buffered => self.file.tail().push_entry(position, &bytes),
        }
        self.entries.store(entries + 1, Ordering::Release);
        Ok(())
    }

    fn read(&self, index: u64) -> Result<[u8; WIDTH], StorageError> {
        Self::read_from(&mut self.file.reader(), index)
    }

    fn read_from(file: &mut FileReader<'_>, index: u64) -> Result<[u8; WIDTH], StorageError> {
        let mut bytes = [0; WIDTH];
        file.read_exact_at(&mut bytes, index * WIDTH as u64)?;
        Ok(bytes)
    }

    /// The last entry for which `predicate` holds, where it holds for a prefix of the entries.
    fn last_where(&self, predicate: impl Fn([u8; WIDTH]) -> bool) -> Result<Option<(u64, [u8; WIDTH])>, StorageError> {
        let mut file = self.file.reader();
        let mut found = None;
        let mut low = 0;
        let mut high = self.len();
        // Most lookups are near the end of the log, so try the last entry first.
        let mut probe = high.saturating_sub(1);
        let mut page = [0; PAGE_BYTES];
        let mut page_start = None;
        while low < high {
            let bytes = match page_start {
                Some(start) => page.as_chunks().0[(probe - start) as usize],
                None => Self::read_from(&mut file, probe)?,
            };
            if predicate(bytes) {
                found = Some((probe, bytes));
                low = probe + 1;
            } else {
                high = probe;
            }
            probe = low + (high - low) / 2;
            let length = (high - low) as usize * WIDTH;
            if page_start.is_none() && (1..=PAGE_BYTES).contains(&length) {
                file.read_exact_at(&mut page[..length], low * WIDTH as u64)?;
                page_start = Some(low);
            }
        }
        Ok(found)
    }

    /// The number of an entry about a page before that of [`IndexFile::last_where`].
    fn shortly_before_last(&self, predicate: impl Fn([u8; WIDTH]) -> bool) -> Result<u64, StorageError> {
        const MARGIN_ENTRIES: u64 = if cfg!(vltava_sim) { 8 } else { 512 };
        Ok(self.last_where(predicate)?.map_or(0, |(index, _)| index.saturating_sub(MARGIN_ENTRIES)))
    }

    /// Whether `predicate` holds for all entries from number `first` on, in order.
    fn all(&self, first: u64, mut predicate: impl FnMut([u8; WIDTH]) -> bool) -> Result<bool, StorageError> {
        const ENTRIES_AT_ONCE: usize = 8192;
        let mut file = self.file.reader();
        let mut buffer = Vec::new();
        let mut next = first;
        while next < self.len() {
            let count = usize::try_from(self.len() - next).map_or(ENTRIES_AT_ONCE, |left| left.min(ENTRIES_AT_ONCE));
            buffer.resize(count * WIDTH, 0);
            file.read_exact_at(&mut buffer, next * WIDTH as u64)?;
            let (entries, _) = buffer.as_chunks::<WIDTH>();
            if !entries.iter().all(|bytes| predicate(*bytes)) {
                return Ok(false);
            }
            next += count as u64;
        }
        Ok(true)
    }
}

fn relative(offset: i64, base_offset: i64) -> i32 {
    i32::try_from(offset - base_offset).expect("a segment is rolled before relative offsets overflow")
}

#[cfg(test)]
mod tests {
    use super::{OffsetEntry, OffsetIndex, TimeEntry, TimeIndex, WriteMode};

    #[test]
    fn offset_index_finds_the_floor_and_uses_kafkas_format() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("00000000000000000100.index");
        let index = OffsetIndex::open(path.clone(), 100).expect("created");
        assert_eq!(index.floor(1000).expect("readable"), None);
        let entry = |offset, position| OffsetEntry { offset, position };
        for i in 1..=9 {
            index.append(entry(100 + 10 * i, 4096 * i as u32)).expect("appended");
        }
        let floor = |offset| index.floor(offset).expect("readable");
        assert_eq!(floor(109), None);
        for i in 1..=9 {
            assert_eq!(floor(100 + 10 * i), Some(entry(100 + 10 * i, 4096 * i as u32)));
            assert_eq!(floor(109 + 10 * i), Some(entry(100 + 10 * i, 4096 * i as u32)));
        }
        assert!(index.is_sane(4096 * 9 + 1).expect("readable"));
        assert!(!index.is_sane(4096 * 9).expect("readable"), "the last position lies outside");
        let zeros = OffsetIndex::open(directory.path().join("00000000000000000200.index"), 200).expect("created");
        zeros.append(entry(200, 0)).expect("appended");
        assert!(!zeros.is_sane(4096).expect("a zero-filled entry is invalid"), "a length without bytes");
        index.truncate_to_offset(130).expect("truncated");
        index.file().close();
        assert_eq!(index.floor(1000).expect("readable"), Some(entry(120, 8192)));
        let bytes = vltava_host::fs::read(path).expect("the file");
        assert_eq!(bytes, [0, 0, 0, 10, 0, 0, 16, 0, 0, 0, 0, 20, 0, 0, 32, 0]);
    }

    #[test]
    fn search_finds_every_entry_across_pages_and_the_unwritten_tail() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let index = OffsetIndex::open(directory.path().join("00000000000000000000.index"), 0).expect("created");
        let entries = (1..2000).map(|position| OffsetEntry { offset: 2 * i64::from(position), position });
        for entry in entries.clone() {
            let mode = if entry.position < 1900 { WriteMode::Now } else { WriteMode::Buffered };
            index.append_in(mode, entry).expect("appended");
        }
        for entry in entries {
            assert_eq!(index.floor(entry.offset + 1).expect("readable"), Some(entry));
        }
    }

    #[test]
    fn time_index_keeps_only_increasing_timestamps() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("00000000000000000100.timeindex");
        let index = TimeIndex::open(path.clone(), 100).expect("created");
        let entry = |timestamp, offset| TimeEntry { timestamp, offset };
        for (timestamp, offset) in [(7, 101), (7, 105), (6, 107), (9, 110)] {
            index.append(entry(timestamp, offset)).expect("appended");
        }
        assert_eq!(index.last_before(7).expect("readable"), None);
        assert_eq!(index.last_before(9).expect("readable"), Some(entry(7, 101)));
        assert_eq!(index.last_before(10).expect("readable"), Some(entry(9, 110)));
        assert!(index.is_sane().expect("readable"));
        let zeros = TimeIndex::open(directory.path().join("00000000000000000200.timeindex"), 200).expect("created");
        zeros.append(entry(0, 200)).expect("appended");
        assert!(!zeros.is_sane().expect("a zero-filled entry is invalid"), "a length without bytes");
        index.truncate_to_offset(110).expect("truncated");
        assert_eq!(vltava_host::fs::read(path).expect("the file"), [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 1]);
    }
}
