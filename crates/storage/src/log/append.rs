//! Appending, as the leader and as a follower.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use vltava_host::task::block_in_place;
use vltava_protocol::batch::{BatchHeader, batches};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use super::checksums::checksum_of;
use super::{Log, roll_back};
use crate::StorageError;
use crate::file::tail::Chunk;
use crate::segment::Segment;
use crate::segment::index::WriteMode;

/// Positions are 32-bit signed in Kafka's index files.
const MAX_SEGMENT_BYTES: u32 = i32::MAX as u32;

/// What an append did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: Offset,
    /// Inclusive.
    pub last_offset: Offset,
    /// The largest timestamp of the appended batches.
    pub max_timestamp: TimestampMs,
    /// Whether a new segment was begun.
    pub rolled: bool,
}

/// The role in which this replica appends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Leader,
    Follower,
}

/// The batches of an append, with their positions in it.
type Headers = SmallVec<[(BatchHeader, usize); 4]>;

/// The bytes of an append.
#[derive(Clone, Copy)]
struct Input<'a> {
    bytes: &'a [u8],
    /// The same bytes, if the log may keep them instead of a copy.
    shared: Option<&'a Bytes>,
    origin: Origin,
}

impl Log {
    /// Appends batches that the caller has validated and completed: base offsets (contiguous from the log end offset),
    /// leader epoch, timestamps and CRC. They are readable at once, and durable after the next flush.
    ///
    /// Appends all batches or none, with one exception. After [`StorageError::Full`], those that fit into the active
    /// segment may have been appended: check the log end offset.
    pub fn append_as_leader(&mut self, batches: &[u8]) -> Result<Appended, StorageError> {
        self.append(Input { bytes: batches, shared: None, origin: Origin::Leader })
    }

    /// Like [`Log::append_as_leader`], but keeps `batches` without a copy, and caches them for [`Log::read_recent`].
    /// They should have an allocation of their own.
    pub fn append_shared_as_leader(&mut self, batches: &Bytes) -> Result<Appended, StorageError> {
        self.append(Input { bytes: batches, shared: Some(batches), origin: Origin::Leader })
    }

    /// Appends a leader's batches unchanged. The caller has verified their CRCs. There may be gaps before and between
    /// them, where compaction has removed batches from the leader's log.
    pub fn append_as_follower(&mut self, batches: &[u8]) -> Result<Appended, StorageError> {
        self.append(Input { bytes: batches, shared: None, origin: Origin::Follower })
    }

    /// Like [`Log::append_as_follower`], but keeps a large append without a copy. A small one is copied, because it
    /// would keep its whole network buffer in memory.
    pub fn append_shared_as_follower(&mut self, batches: &Bytes) -> Result<Appended, StorageError> {
        const MIN_SHARED_BYTES: usize = 128 << 10;
        let shared = (batches.len() >= MIN_SHARED_BYTES).then_some(batches);
        self.append(Input { bytes: batches, shared, origin: Origin::Follower })
    }

    fn append(&mut self, input: Input<'_>) -> Result<Appended, StorageError> {
        let headers = self.check_append(input.bytes, input.origin)?;
        let first = &headers[0].0;
        let last = &headers[headers.len() - 1].0;
        let appended = Appended {
            base_offset: first.base_offset,
            last_offset: last.last_offset(),
            max_timestamp: headers.iter().map(|(header, _)| header.max_timestamp).max().expect("there is a batch"),
            rolled: false,
        };
        // One write for each segment that is touched, which is nearly always one.
        let mut rolled = false;
        let mut run_start = 0;
        let mut run_bytes = 0;
        for (i, (header, _)) in headers.iter().enumerate() {
            if self.must_roll(header, run_bytes, run_start < i) {
                self.append_run(input, &headers[run_start..i])?;
                block_in_place(|| self.roll(self.base_offset_for(header)))?;
                rolled = true;
                run_start = i;
                run_bytes = 0;
            }
            run_bytes += header.size() as u64;
        }
        self.append_run(input, &headers[run_start..])?;
        Ok(Appended { rolled, ..appended })
    }

    /// Validates the batches, and returns their headers and positions.
    fn check_append(&self, bytes: &[u8], origin: Origin) -> Result<Headers, StorageError> {
        let refuse = |reason: String| Err(StorageError::InvalidAppend { log_end_offset: self.log_end_offset, reason });
        let mut headers = Headers::new();
        let mut next_offset = self.log_end_offset;
        let mut epoch = self.epochs.epoch_of(next_offset.plus(-1)).unwrap_or(LeaderEpoch::NONE);
        for batch in batches(bytes) {
            let (header, position) = match batch {
                Ok(batch) => (batch.header, batch.position),
                Err(error) => return refuse(error.to_string()),
            };
            let continues = match origin {
                Origin::Leader => header.base_offset == next_offset,
                Origin::Follower => header.base_offset >= next_offset,
            };
            if !continues || header.last_offset_delta < 0 {
                return refuse(format!("a batch begins at {} where {next_offset} was expected", header.base_offset));
            }
            if header.size() > MAX_SEGMENT_BYTES as usize {
                return refuse(format!("a batch of {} bytes exceeds the largest segment size", header.size()));
            }
            if header.partition_leader_epoch > LeaderEpoch::NONE {
                if header.partition_leader_epoch < epoch {
                    return refuse(format!(
                        "leader epoch {} follows {epoch} in the log",
                        header.partition_leader_epoch
                    ));
                }
                epoch = header.partition_leader_epoch;
            }
            next_offset = header.next_offset();
            headers.push((header, position));
        }
        if headers.is_empty() { refuse("there is no batch".to_owned()) } else { Ok(headers) }
    }

    /// Appends batches that fit into the active segment. If the disk is full, none of them is appended.
    fn append_run(&mut self, input: Input<'_>, headers: &[(BatchHeader, usize)]) -> Result<(), StorageError> {
        let (Some((_, start)), Some((last, last_position))) = (headers.first(), headers.last()) else {
            return Ok(());
        };
        let active = Arc::clone(self.active_segment());
        let bytes = input.bytes;
        let segment_position = active.size();
        let run = &bytes[*start..last_position + last.size()];
        let mode = self.journal_tail.write_mode(run.len());
        active.time_index.prepare_append()?;
        match mode {
            WriteMode::Buffered => active.checked().on_append(segment_position),
            // The buffer is full, so the disk is probably slow.
            WriteMode::Now if self.journal_tail.is_buffering() => block_in_place(|| self.write_run(&active, run))?,
            WriteMode::Now => self.write_run(&active, run)?,
        }
        // From here on nothing fails.
        self.index_run(&active, headers);
        self.is_closed_cleanly = false;
        let mut end_offset = self.log_end_offset;
        for (header, position) in headers {
            self.active.first_timestamp.get_or_insert(header.max_timestamp.value());
            self.replay(end_offset, header, &bytes[*position..position + header.size()]);
            end_offset = header.next_offset();
        }
        let is_cached = input.origin == Origin::Leader && input.shared.is_some();
        if mode == WriteMode::Buffered || is_cached || self.journal_tail.takes(run.len()) {
            let bytes = input.shared.map_or_else(|| Bytes::copy_from_slice(run), |shared| shared.slice_ref(run));
            let chunk = Chunk { position: segment_position, offsets: self.log_end_offset..end_offset, bytes };
            self.journal_tail.on_appended(&active, chunk, mode, is_cached);
        } else {
            self.journal_tail.on_written(run.len());
        }
        active.set_size(segment_position + run.len() as u64);
        self.active.bytes_since_snapshot += run.len() as u64;
        self.log_end_offset = end_offset;
        self.last_checksum = checksum_of(last);
        self.epochs_version += u64::from(std::mem::take(&mut self.has_empty_epoch));
        self.checkpointed_last_epoch = None;
        Ok(())
    }

    /// Writes batches to the segment's file, or rolls them back if the disk is full.
    fn write_run(&mut self, active: &Segment, run: &[u8]) -> Result<(), StorageError> {
        // The write-behind job may not know of this segment.
        active.due_indexes().try_for_each(|index| index.write_tail())?;
        // A rollback must not fail for lack of a file descriptor.
        let _open = active.file().handle()?;
        active.write(run).map_err(|error| {
            // Until the segment is synced, a crash can bring back the bytes that are removed here.
            self.journal_tail.reset();
            roll_back(error, || active.truncate_file(active.size()))
        })
    }

    /// Adds the entries to the tails of the indexes.
    fn index_run(&mut self, active: &Segment, headers: &[(BatchHeader, usize)]) {
        let mut position = active.size();
        let bytes_since_entry = &mut self.active.bytes_since_index_entry;
        for (header, _) in headers {
            active
                .index_batch(WriteMode::Buffered, position, header, bytes_since_entry, self.config.index_interval_bytes)
                .expect("buffered index entries need no I/O");
            position += header.size() as u64;
        }
    }

    /// Whether a batch needs a new segment, when `run_bytes` are to be written to the active one before it.
    fn must_roll(&self, header: &BatchHeader, run_bytes: u64, has_run: bool) -> bool {
        let active = self.active_segment();
        let size = active.size() + run_bytes;
        let has_batches = size > 0 || has_run;
        let relative_end = header.last_offset().value().saturating_sub(active.base_offset.value());
        if relative_end > i64::from(i32::MAX) {
            return true;
        }
        let age_ms = self.active.age_ms(header.max_timestamp.value());
        let is_old = age_ms.is_some_and(|age_ms| age_ms > self.config.rolls_after_ms(self.active.jitter));
        let limit = u64::from(self.config.segment_bytes.min(MAX_SEGMENT_BYTES));
        has_batches
            && (size + header.size() as u64 > limit || is_old || active.index_is_full(self.config.segment_index_bytes))
    }

    /// The base offset of a new segment for this batch: the log end offset, unless a gap before the batch would
    /// overflow the relative offsets.
    fn base_offset_for(&self, header: &BatchHeader) -> Offset {
        let distance = header.last_offset().value().saturating_sub(self.log_end_offset.value());
        if distance > i64::from(i32::MAX) { header.base_offset } else { self.log_end_offset }
    }
}
