//! One segment: a `.log` file and its two indexes.

pub(crate) mod checked;
pub(crate) mod index;
pub(crate) mod scan;
pub(crate) mod transaction_index;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};
use vltava_host::fs::{self, File};
use vltava_protocol::batch::{BatchHeader, HEADER_SIZE, LOG_OVERHEAD};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use crate::error::{AtPath, none_if_corrupt};
use crate::file::lazy_file::LazyFile;
use crate::file::names::{CLEANED_SUFFIX, LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, file_path};
use crate::{AbortedTransaction, StorageError};
use checked::Checked;
use index::{OffsetEntry, OffsetIndex, TimeEntry, TimeIndex, WriteMode};
use scan::{Scan, ScannedBatch};

/// An index is written when this much of it is unwritten.
const INDEX_STEP_BYTES: u64 = if cfg!(vltava_sim) { 32 } else { 2 << 10 };

/// A segment, for tools, metrics and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: Offset,
    pub size_bytes: u64,
    pub largest_timestamp: TimestampMs,
}

/// Shared by the log, which is the only writer, and its readers. Each reader keeps its own limit for the active
/// segment, because `size` grows after the reader is created.
#[derive(Debug)]
pub(crate) struct Segment {
    pub base_offset: Offset,
    file: Arc<LazyFile>,
    size: AtomicU64,
    /// The largest timestamp, with the last offset of the first batch that has it.
    largest_timestamp: Mutex<Option<TimeEntry>>,
    /// `largest_timestamp` may come from a time index that has lost its last entries.
    is_timestamp_unverified: AtomicBool,
    checked: Mutex<Checked>,
    pub offset_index: OffsetIndex,
    pub time_index: TimeIndex,
    /// The transactions whose abort markers are in this segment, in order: see [`transaction_index`].
    pub aborted: RwLock<Vec<AbortedTransaction>>,
    /// Whether the segment is in each of the two queues of its directory's write-behind job.
    pub is_listed: AtomicBool,
    pub is_due: AtomicBool,
    /// Shifts that job's steps, so that logs which grow at the same rate do not reach the disk in one burst.
    pub write_phase: u32,
}

/// The result of [`Segment::walk_tail`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    /// The offset after the last batch.
    pub end_offset: Offset,
    pub bytes_since_index_entry: u64,
    /// Whether the last offset index entry points to the right batch, and no entry is missing after it.
    pub index_fits: bool,
}

impl Segment {
    /// Creates the files, or opens what is there. The index entries of an existing segment are not checked, and its
    /// largest timestamp is only known after [`Segment::walk_tail`] or [`Segment::load_largest_timestamp`].
    pub fn open(directory: &Path, base_offset: Offset) -> Result<Self, StorageError> {
        Self::open_files(base_offset, |suffix| file_path(directory, base_offset, suffix))
    }

    /// For lookups by offset. It creates and changes no file.
    pub fn for_reading(directory: &Path, base_offset: Offset) -> Result<Self, StorageError> {
        let path_of = |suffix| file_path(directory, base_offset, suffix);
        let base = base_offset.value();
        let file = LazyFile::for_reading(path_of(LOG_SUFFIX))?;
        let size = file.handle()?.metadata().at(file.path())?.len();
        let offset_index = match path_of(OFFSET_INDEX_SUFFIX) {
            path if fs::metadata(&path).is_ok() => OffsetIndex::for_reading(path, base)?,
            path => OffsetIndex::deferred(path, base),
        };
        Ok(Self::new(base_offset, file, size, offset_index, TimeIndex::deferred(path_of(TIME_INDEX_SUFFIX), base)))
    }

    /// Creates the empty `.cleaned` files of a segment for compaction. Overwrites the leftovers of an earlier attempt.
    pub fn create_cleaned(directory: &Path, base_offset: Offset) -> Result<Self, StorageError> {
        let segment = Self::open_files(base_offset, |suffix| {
            file_path(directory, base_offset, &format!("{suffix}.{CLEANED_SUFFIX}"))
        })?;
        segment.truncate(0, base_offset)?;
        Ok(segment)
    }

    fn open_files(base_offset: Offset, path_of: impl Fn(&str) -> PathBuf) -> Result<Self, StorageError> {
        let (file, size) = LazyFile::create_or_open(path_of(LOG_SUFFIX))?;
        let base = base_offset.value();
        let offset_index = OffsetIndex::open(path_of(OFFSET_INDEX_SUFFIX), base)?;
        let time_index = TimeIndex::open(path_of(TIME_INDEX_SUFFIX), base)?;
        Ok(Self::new(base_offset, file, size, offset_index, time_index))
    }

    /// Creates the first segment in a new directory. Its indexes get their files when they are first written.
    pub fn create_without_indexes(directory: &Path, base_offset: Offset) -> Result<Self, StorageError> {
        let path_of = |suffix| file_path(directory, base_offset, suffix);
        let (file, size) = LazyFile::create_or_open(path_of(LOG_SUFFIX))?;
        let offset_index = OffsetIndex::deferred(path_of(OFFSET_INDEX_SUFFIX), base_offset.value());
        let time_index = TimeIndex::deferred(path_of(TIME_INDEX_SUFFIX), base_offset.value());
        Ok(Self::new(base_offset, file, size, offset_index, time_index))
    }

    fn new(base_offset: Offset, file: LazyFile, size: u64, offset_index: OffsetIndex, time_index: TimeIndex) -> Self {
        Self {
            base_offset,
            write_phase: crc32c::crc32c(file.path().as_os_str().as_encoded_bytes()),
            file: Arc::new(file),
            size: AtomicU64::new(size),
            largest_timestamp: Mutex::new(None),
            is_timestamp_unverified: AtomicBool::new(false),
            checked: Mutex::default(),
            aborted: RwLock::default(),
            offset_index,
            time_index,
            is_listed: AtomicBool::new(false),
            is_due: AtomicBool::new(false),
        }
    }

    pub fn path(&self) -> &Path {
        self.file.path()
    }

    pub const fn file(&self) -> &Arc<LazyFile> {
        &self.file
    }

    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub fn holds_one_empty_batch(&self) -> bool {
        self.size() == HEADER_SIZE as u64
    }

    pub fn largest_timestamp(&self) -> Option<TimeEntry> {
        *self.largest_timestamp.lock()
    }

    pub fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base_offset: self.base_offset,
            size_bytes: self.size(),
            largest_timestamp: self
                .largest_timestamp()
                .map_or(TimestampMs::NONE, |largest| TimestampMs(largest.timestamp)),
        }
    }

    /// Creates an empty segment. Overwrites files that an interrupted truncation may have left. After an error, none of
    /// its files exist.
    pub fn create(directory: &Path, base_offset: Offset) -> Result<Self, StorageError> {
        Self::open(directory, base_offset)
            .and_then(|segment| segment.truncate(0, base_offset).map(|()| segment))
            .inspect_err(|_| Self::remove_files_of(directory, base_offset))
    }

    /// Removes the files of a segment whose creation failed. A file that cannot be removed is overwritten later.
    pub fn remove_files_of(directory: &Path, base_offset: Offset) {
        for suffix in [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX] {
            let _ = fs::remove_file(file_path(directory, base_offset, suffix));
        }
    }

    /// The ranges of the file whose CRC this process has verified.
    pub fn checked(&self) -> MutexGuard<'_, Checked> {
        self.checked.lock()
    }

    /// Writes whole, validated batches at the end of the file. They become part of the segment with
    /// [`Segment::set_size`]. If the disk is full, a part may have been written.
    pub fn write(&self, bytes: &[u8]) -> Result<(), StorageError> {
        self.checked().on_append(self.size());
        self.file.write_all_at(bytes, self.size())
    }

    pub fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// Updates the largest timestamp and the indexes for the batch at `position`. As in Kafka, a batch gets an entry if
    /// it begins more than `interval` bytes after the last indexed one.
    pub fn index_batch(
        &self,
        mode: WriteMode,
        position: u64,
        header: &BatchHeader,
        bytes_since_index_entry: &mut u64,
        interval: u32,
    ) -> Result<(), StorageError> {
        match self.account_for_batch(position, header, bytes_since_index_entry, interval) {
            Some(entry) => {
                self.offset_index.append_in(mode, entry)?;
                self.largest_timestamp().map_or(Ok(()), |largest| self.time_index.append_in(mode, largest))
            }
            None => Ok(()),
        }
    }

    /// Like [`Segment::index_batch`], but returns the offset index entry that is due instead of writing it.
    /// [`Segment::complete_time_index`] writes the matching time index entry.
    pub fn account_for_batch(
        &self,
        position: u64,
        header: &BatchHeader,
        bytes_since_index_entry: &mut u64,
        interval: u32,
    ) -> Option<OffsetEntry> {
        self.update_largest_timestamp(header);
        if header.record_count == 0 {
            self.checked().on_empty_batch(position);
        }
        let entry = (*bytes_since_index_entry > u64::from(interval)).then(|| OffsetEntry {
            offset: header.last_offset().value(),
            position: u32::try_from(position).expect("a segment is rolled before positions overflow"),
        });
        if entry.is_some() {
            *bytes_since_index_entry = 0;
        }
        *bytes_since_index_entry += header.size() as u64;
        entry
    }

    /// Whether either index has reached `segment.index.bytes`.
    pub fn index_is_full(&self, segment_index_bytes: u32) -> bool {
        let bytes = u64::from(segment_index_bytes);
        // The time index reserves one entry for sealing.
        self.offset_index.len() >= bytes / 8 || self.time_index.len() + 1 >= bytes / 12
    }

    /// Ends appends: writes the largest timestamp to the time index, and closes the index files.
    pub fn seal(&self) -> Result<(), StorageError> {
        self.complete_time_index()?;
        self.offset_index.file().close();
        self.time_index.file().close();
        Ok(())
    }

    pub fn complete_time_index(&self) -> Result<(), StorageError> {
        self.largest_timestamp().map_or(Ok(()), |largest| self.time_index.append(largest))
    }

    pub const fn files(&self) -> [&Arc<LazyFile>; 3] {
        [&self.file, self.offset_index.file(), self.time_index.file()]
    }

    /// Opens all three files, and writes their tails. While the caller holds them, no operation on the segment needs
    /// another file descriptor.
    pub fn handles(&self) -> Result<[Arc<File>; 3], StorageError> {
        let [log, offset_index, time_index] = self.files();
        Ok([log.handle()?, offset_index.handle()?, time_index.handle()?])
    }

    pub fn indexes(&self) -> [Arc<LazyFile>; 2] {
        [Arc::clone(self.offset_index.file()), Arc::clone(self.time_index.file())]
    }

    /// The indexes that have enough unwritten entries for a write.
    pub fn due_indexes(&self) -> impl Iterator<Item = &Arc<LazyFile>> {
        let indexes = [self.offset_index.file(), self.time_index.file()];
        indexes.into_iter().filter(|index| index.unwritten_bytes() >= INDEX_STEP_BYTES)
    }

    /// Keeps all files open, so that no operation on the segment needs another file descriptor.
    pub fn keep_open(&self) -> Result<(), StorageError> {
        self.files().into_iter().try_for_each(|file| file.keep_open())
    }

    /// Prepares segments for [`LazyFile::unlink_all`]. It opens the files that may still be written or flushed, and within
    /// the limit on open files those that only readers may want. After an error, it closes the files that it has opened.
    pub fn prepare_unlink(segments: &[Arc<Self>]) -> Result<(), StorageError> {
        let mut needed = vec![];
        let mut wanted = vec![];
        for segment in segments {
            for file in segment.files().into_iter().filter(|file| !file.is_open()) {
                let may_be_flushed = Arc::ptr_eq(file, &segment.file) && Arc::strong_count(file) > 1;
                if may_be_flushed || file.is_incomplete() { &mut needed } else { &mut wanted }.push(file);
            }
        }
        let opened = needed.iter().try_for_each(|file| file.keep_open());
        let opened = opened.and_then(|()| wanted.iter().try_for_each(|file| file.keep_open_within_limit()));
        opened.inspect_err(|_| needed.iter().chain(&wanted).for_each(|file| file.close()))
    }

    /// Releases the file descriptors. Current users keep theirs. Call it only when everything is on disk: the kernel
    /// reports a write-back error reliably only to open descriptors.
    pub fn close(&self) {
        self.files().into_iter().for_each(|file| file.close());
    }

    /// Like [`Segment::close`], for the files that were not used since the last call.
    pub fn close_if_unused(&self) {
        self.files().into_iter().for_each(|file| file.close_if_unused());
    }

    pub fn scan(&self, position: u64, end: u64, read_ahead: usize) -> Scan<'_> {
        Scan::new(&self.file, position, end, read_ahead).in_order_from(self.base_offset)
    }

    /// Scans to the end, from an indexed batch that is not after the one with `offset`.
    pub fn scan_near(&self, offset: Offset, read_ahead: usize) -> Result<Scan<'_>, StorageError> {
        Ok(self.scan(self.indexed_start(offset, self.size())?, self.size(), read_ahead))
    }

    /// Whether this batch ends at or below the base offset of the next batch before the position `end`. This is the
    /// only check for a base offset that is too high: the CRC does not cover it, and compaction leaves legitimate gaps.
    pub fn is_in_order(&self, batch: &ScannedBatch, end: u64) -> Result<bool, StorageError> {
        let next = self.header_after(batch, end)?;
        Ok(next.is_none_or(|next| batch.header.next_offset() <= next.base_offset))
    }

    /// The header of the next batch before the position `end`. `None` if there is none, or if it is malformed and so
    /// says nothing about this batch.
    pub fn header_after(&self, batch: &ScannedBatch, end: u64) -> Result<Option<BatchHeader>, StorageError> {
        match Scan::new(&self.file, batch.end(), end, HEADER_SIZE).next() {
            Ok(next) => Ok(next.map(|next| next.header)),
            Err(StorageError::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Overwrites the leader epoch of the batch at `position`. The field follows the base offset and the length.
    /// Durable after the file's next flush.
    pub fn write_leader_epoch(&self, position: u64, epoch: LeaderEpoch) -> Result<(), StorageError> {
        self.file.write_tail()?;
        self.file.tail().clear_cache();
        self.file.write_all_at(&epoch.0.to_be_bytes(), position + LOG_OVERHEAD as u64)
    }

    pub fn order_error(&self, batch: &ScannedBatch) -> StorageError {
        StorageError::corrupt(self.path(), batch.position, "the batch's offsets are out of order")
    }

    /// The first batch before the position `end` whose last offset is at least `offset`. Skips corruption on the way if
    /// the index points to a later batch that begins at or below `offset`.
    pub fn find(&self, offset: Offset, end: u64) -> Result<Option<ScannedBatch>, StorageError> {
        let mut scan = self.scan(self.indexed_start(offset, end)?, end, Scan::SHORT);
        loop {
            match scan.next() {
                Ok(Some(batch)) if batch.header.last_offset() < offset => {}
                Err(corruption @ StorageError::Corrupt { .. }) => {
                    let next = self.first_indexed_after(scan.position(), end)?;
                    let next = next.filter(|next| next.header.base_offset <= offset).ok_or(corruption)?;
                    scan = self.scan(next.position, end, Scan::SHORT);
                }
                found => return found,
            }
        }
    }

    /// The base offset of the first batch after `offset` that is in order. Uses the index to skip corrupt headers.
    pub fn next_batch_after(&self, offset: Offset, end: u64) -> Result<Option<Offset>, StorageError> {
        let mut scan = Scan::new(&self.file, self.indexed_start(offset, end)?, end, Scan::SHORT);
        loop {
            match scan.next() {
                Ok(Some(batch)) if offset < batch.header.base_offset && self.is_in_order(&batch, end)? => {
                    return Ok(Some(batch.header.base_offset));
                }
                Ok(Some(_)) => {}
                Ok(None) => return Ok(None),
                Err(StorageError::Corrupt { .. }) => {
                    let Some(next) = self.first_indexed_after(scan.position(), end)? else { return Ok(None) };
                    scan = Scan::new(&self.file, next.position, end, Scan::SHORT);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Verifies the CRCs of the batches that a search for `offset` skipped, up to the position `end`. A corrupt header
    /// may have hidden a batch.
    pub fn verify_skipped(&self, offset: Offset, end: u64) -> Result<(), StorageError> {
        // Start before the batch that the index lists for `offset`. Only its predecessor reveals a base offset that is too low.
        let mut scan = self.scan(self.indexed_start(offset.plus(-1), end)?, end, Scan::LONG);
        while let Some(batch) = scan.next()? {
            if !scan.crc_is_valid(&batch)? {
                return Err(self.crc_error(&batch));
            }
        }
        Ok(())
    }

    pub fn crc_error(&self, batch: &ScannedBatch) -> StorageError {
        StorageError::corrupt(self.path(), batch.position, "the batch does not match its CRC")
    }

    pub fn epoch_error(&self, batch: &ScannedBatch) -> StorageError {
        let epoch = batch.header.partition_leader_epoch;
        let reason = format!("the batch was not written under leader epoch {epoch}");
        StorageError::corrupt(self.path(), batch.position, reason)
    }

    /// The position from which to search for `offset`: that of the nearest indexed batch, or 0.
    fn indexed_start(&self, offset: Offset, end: u64) -> Result<u64, StorageError> {
        let entry = none_if_corrupt(self.offset_index.floor(offset.value()))?;
        let batch = entry.map_or(Ok(None), |entry| self.indexed(entry, end))?;
        Ok(batch.map_or(0, |batch| batch.position))
    }

    /// The first indexed batch after `position`. After a corrupt header, only the index can locate the next batch.
    fn first_indexed_after(&self, mut position: u64, end: u64) -> Result<Option<ScannedBatch>, StorageError> {
        while let Some(entry) = none_if_corrupt(self.offset_index.first_after(position))? {
            if let Some(batch) = self.indexed(entry, end)? {
                return Ok(Some(batch));
            }
            position = u64::from(entry.position);
        }
        Ok(None)
    }

    /// The batch that an offset index entry points to, if it matches the entry. The index may be ahead of the reader,
    /// or corrupt. A corrupt index only makes the search slower. Up to release 3.9.0, Kafka indexed an append of several
    /// batches with the position of the first and the offset of the last.
    fn indexed(&self, entry: OffsetEntry, end: u64) -> Result<Option<ScannedBatch>, StorageError> {
        let position = u64::from(entry.position);
        if end <= position {
            return Ok(None);
        }
        let batch = none_if_corrupt(self.scan(position, end, HEADER_SIZE).next())?;
        Ok(batch.filter(|batch| batch.header.last_offset().value() <= entry.offset))
    }

    /// The position from which to search for records at or after `timestamp`: that of the last batch which the time
    /// index lists as older. The entry is checked against that batch, so a corrupt entry makes the search slower but
    /// hides no record.
    pub fn position_since(&self, timestamp: i64, end: u64) -> Result<u64, StorageError> {
        let older = match self.time_index.last_before(timestamp) {
            Ok(Some(older)) => older,
            Ok(None) | Err(StorageError::Corrupt { .. }) => return Ok(0),
            Err(error) => return Err(error),
        };
        let named = self.find(Offset(older.offset), end)?;
        let last_older = named.filter(|batch| batch.header.max_timestamp.value() == older.timestamp);
        Ok(last_older.map_or(0, |batch| batch.position))
    }

    /// The end offset of the last batch that lies entirely below `offset`, or the base offset if there is none.
    pub fn end_below(&self, offset: Offset) -> Result<Offset, StorageError> {
        let mut end_offset = self.base_offset;
        let mut scan = self.scan_near(offset.plus(-1), Scan::SHORT)?;
        while let Some(batch) = scan.next()? {
            if batch.header.last_offset() >= offset {
                break;
            }
            end_offset = batch.header.next_offset();
        }
        Ok(end_offset)
    }

    /// Takes the largest timestamp of a sealed segment from its time index.
    pub fn load_largest_timestamp(&self) -> Result<(), StorageError> {
        *self.largest_timestamp.lock() = self.time_index.last()?;
        Ok(())
    }

    pub fn distrust_largest_timestamp(&self) {
        self.is_timestamp_unverified.store(true, Ordering::Relaxed);
    }

    /// Checks a distrusted largest timestamp against the batches after it, of which there are usually few.
    pub fn verify_largest_timestamp(&self) -> Result<(), StorageError> {
        let is_unverified = self.is_timestamp_unverified.load(Ordering::Relaxed);
        let Some(largest) = self.largest_timestamp().filter(|_| is_unverified) else { return Ok(()) };
        let mut scan = self.scan_near(Offset(largest.offset), Scan::SHORT)?;
        while let Some(batch) = none_if_corrupt(scan.next())? {
            if largest.timestamp < batch.header.max_timestamp.value() && scan.crc_is_valid(&batch)? {
                self.update_largest_timestamp(&batch.header);
            }
        }
        self.is_timestamp_unverified.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Walks from the last index entry to the end and sets the largest timestamp. Checks no CRC.
    pub fn walk_tail(&self, interval: u32) -> Result<Tail, StorageError> {
        let last = match self.offset_index.len().checked_sub(1) {
            Some(last) => Some(self.offset_index.entry(last)?),
            None => None,
        };
        let start = last.map_or(0, |entry| u64::from(entry.position));
        let mut tail = Tail { end_offset: self.base_offset, bytes_since_index_entry: 0, index_fits: true };
        self.load_largest_timestamp()?;
        if last.is_some() && start >= self.size() {
            return Ok(Tail { index_fits: false, ..tail });
        }
        let mut scan = self.scan(start, self.size(), Scan::SHORT);
        let mut is_first = true;
        while let Some(batch) = scan.next()? {
            if is_first && last.is_some_and(|entry| entry.offset != batch.header.last_offset().value()) {
                tail.index_fits = false;
            }
            is_first = false;
            tail.index_fits &= tail.bytes_since_index_entry <= u64::from(interval);
            self.update_largest_timestamp(&batch.header);
            tail.end_offset = batch.header.next_offset();
            tail.bytes_since_index_entry += batch.size();
        }
        Ok(tail)
    }

    /// Whether the time index ends with the largest timestamp, as it does in a sealed or cleanly closed segment, and
    /// that entry points to a batch with that timestamp. Call it after [`Segment::walk_tail`].
    pub fn time_index_fits(&self) -> Result<bool, StorageError> {
        let last = self.time_index.last()?;
        if last != self.largest_timestamp() {
            return Ok(false);
        }
        let Some(TimeEntry { timestamp, offset }) = last else { return self.has_no_timestamps() };
        let batch = self.find(Offset(offset), self.size())?;
        Ok(batch.is_some_and(|batch| {
            batch.header.last_offset().value() == offset && batch.header.max_timestamp.value() == timestamp
        }))
    }

    /// Whether an empty time index is correct: producers may send no timestamps, and compaction may leave only empty
    /// batches. The whole segment is scanned, because its tail alone may not reveal a lost index.
    fn has_no_timestamps(&self) -> Result<bool, StorageError> {
        let mut scan = self.scan(0, self.size(), Scan::SHORT);
        while let Some(ScannedBatch { header, .. }) = scan.next()? {
            if header.record_count > 0 && header.max_timestamp >= TimestampMs(0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The largest timestamp of the first batch, from which `segment.ms` counts.
    pub fn first_timestamp(&self) -> Result<Option<i64>, StorageError> {
        let first = self.scan(0, self.size(), HEADER_SIZE).next()?;
        Ok(first.map(|batch| batch.header.max_timestamp.value()))
    }

    /// Truncates the file at `position`, and the indexes and aborted transactions at the corresponding `offset`.
    pub fn truncate(&self, position: u64, offset: Offset) -> Result<(), StorageError> {
        self.offset_index.truncate_to_offset(offset.value())?;
        self.time_index.truncate_to_offset(offset.value())?;
        self.aborted.write().retain(|aborted| aborted.last_offset < offset);
        self.truncate_file(position)?;
        self.load_largest_timestamp()
    }

    /// Truncates the log file, but not the indexes.
    pub fn truncate_file(&self, position: u64) -> Result<(), StorageError> {
        self.file.truncate(position)?;
        self.set_size(position);
        Ok(())
    }

    /// Removes the index entries from `offset` on, and reloads the largest timestamp from those that remain.
    pub fn truncate_indexes(&self, offset: Offset) -> Result<(), StorageError> {
        self.offset_index.truncate_to_offset(offset.value())?;
        self.time_index.truncate_to_offset(offset.value())?;
        self.load_largest_timestamp()
    }

    /// The files of this segment.
    pub fn paths(&self) -> [&Path; 3] {
        self.files().map(|file| file.path())
    }

    fn update_largest_timestamp(&self, header: &BatchHeader) {
        // The timestamp of a batch that compaction has emptied belongs to no record.
        if header.record_count == 0 {
            return;
        }
        let mut largest = self.largest_timestamp.lock();
        if header.max_timestamp.value() > largest.map_or(-1, |largest| largest.timestamp) {
            *largest =
                Some(TimeEntry { timestamp: header.max_timestamp.value(), offset: header.last_offset().value() });
        }
    }
}
