//! Reads one journal file from front to back, through a small buffer.
//!
//! A later entry may cancel an earlier one. A first pass therefore makes a [`Summary`], and a second one reads the live
//! entries, one window of the file at a time.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use vltava_host::fs::{self, FileExt};
use vltava_types::TopicId;

use super::format::{self, ALIGNMENT, Body, End, Entry, FIRST_ENTRY_POSITION, FRAME_BYTES, Location};
use super::size::BASE_BYTES;
use crate::StorageError;
use crate::error::AtPath;

pub(super) const WINDOW_BYTES: u64 = if cfg!(any(vltava_sim, test)) { 2 << 10 } else { 16 << 20 };

const BUFFER_BYTES: usize = if cfg!(any(vltava_sim, test)) { 1 << 10 } else { 1 << 20 };

/// What a file holds. The default stands for a missing file.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub path: PathBuf,
    pub size: u64,
    /// The logs with live entries, by the name of their directory.
    pub logs: BTreeMap<String, LogSummary>,
    /// Part of the file was unreadable. A torn commit cannot be distinguished from corruption.
    pub is_corrupt: bool,
    /// The file has data, but its salt is unknown.
    pub is_unreadable: bool,
    /// The file is from before its last recycling.
    pub is_outdated: bool,
    /// How far its entries reach.
    pub end: End,
    /// Entries from this position on are [unrecorded](Entry::is_unrecorded).
    pub recorded_end: Option<u64>,
}

#[derive(Debug)]
pub(super) struct LogSummary {
    pub topic_id: TopicId,
    /// The position of its first live entry.
    live_from: u64,
    /// Windows, each with the lowest location of the entries in it and after it. Both ascend.
    lowest: Vec<(u64, Location)>,
}

impl Summary {
    /// Continues past an unreadable part. `recorded_salt` is the salt that the file should have.
    pub fn read(path: &Path, recorded_salt: Option<u64>) -> Result<Self, StorageError> {
        match Self::scan(path, recorded_salt) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::of_missing(path, recorded_salt)),
            scanned => scanned.at(path),
        }
    }

    pub fn of_missing(path: &Path, recorded_salt: Option<u64>) -> Self {
        Self { path: path.to_owned(), is_corrupt: recorded_salt.is_some(), ..Self::default() }
    }

    /// Like [`Summary::read`], without a recorded salt. If the header is destroyed, the first entry still has it.
    pub fn salvage(path: &Path) -> Result<Self, StorageError> {
        let mut reader = Reader::open(path).at(path)?;
        let mut word = reader.bytes(FIRST_ENTRY_POSITION as u64, ALIGNMENT).at(path)?;
        Self::read(path, format::take(&mut word).map(u64::from_be_bytes).filter(|salt| *salt != 0))
    }

    fn scan(path: &Path, recorded_salt: Option<u64>) -> io::Result<Self> {
        let mut reader = Reader::open(path)?;
        let mut summary = Self { path: path.to_owned(), size: reader.size, ..Self::default() };
        let start = reader.bytes(0, FIRST_ENTRY_POSITION + ALIGNMENT)?.to_vec();
        let Some(salt) = format::salt_in_header(&start).or(recorded_salt) else {
            // A crash while the file is created leaves only zeros.
            let has_data = |bytes: &[u8]| bytes.iter().any(|byte| *byte != 0);
            summary.is_unreadable = reader.find(u64::MAX, has_data)?.is_some();
            summary.is_corrupt = summary.is_unreadable || has_data(&start);
            return Ok(summary);
        };
        reader.read_entries(salt, u64::MAX, |position, log, body| summary.add(position, log, body))?;
        // The CRC does not cover the salt, so a last entry with a damaged one would pass for an old entry.
        let next_word = reader.bytes(reader.position, ALIGNMENT)?;
        let equal_bytes = next_word.iter().zip(salt.to_be_bytes()).filter(|(found, byte)| *found == byte).count();
        summary.is_outdated = recorded_salt.is_some_and(|recorded| !format::is_current(salt, recorded));
        summary.is_corrupt = summary.is_outdated
            || !start.starts_with(&format::header(salt))
            || reader.has_skipped
            || equal_bytes > ALIGNMENT / 2;
        summary.end = End { salt, position: reader.position };
        Ok(summary)
    }

    fn add(&mut self, position: u64, log: &str, body: Body) {
        let Body::Append(entry) = body else { return drop(self.logs.remove(log)) };
        let new = LogSummary { topic_id: entry.topic_id, live_from: position, lowest: Vec::new() };
        let lowest = &mut self.logs.entry(log.to_owned()).or_insert(new).lowest;
        lowest.truncate(lowest.partition_point(|(_, location)| *location < entry.location()));
        if lowest.last().is_none_or(|(window, _)| *window < position / WINDOW_BYTES) {
            lowest.push((position / WINDOW_BYTES, entry.location()));
        }
    }
}

/// The second pass over a file.
pub(super) struct LiveEntries<'a> {
    summary: &'a Summary,
    reader: Reader,
    next_window: u64,
}

impl<'a> LiveEntries<'a> {
    pub fn open(summary: &'a Summary) -> Result<Self, StorageError> {
        Ok(Self { summary, reader: Reader::open(&summary.path).at(&summary.path)?, next_window: 0 })
    }

    pub const fn is_at_end(&self) -> bool {
        self.summary.end.position <= self.next_window * WINDOW_BYTES
    }

    /// The lowest location among the log's unread entries.
    pub fn lowest_unread(&self, log: &str) -> Option<Location> {
        let lowest = &self.summary.logs.get(log)?.lowest;
        lowest.get(lowest.partition_point(|(window, _)| *window < self.next_window)).map(|(_, location)| *location)
    }

    pub fn read_window(&mut self, mut on_entry: impl FnMut(&str, Entry)) -> Result<(), StorageError> {
        let Summary { path, logs, end, recorded_end, is_corrupt, .. } = self.summary;
        self.next_window += 1;
        let window_end = end.position.min(self.next_window * WINDOW_BYTES);
        let read = self.reader.read_entries(end.salt, window_end, |position, log, body| {
            if let Body::Append(entry) = body
                && logs.get(log).is_some_and(|log| log.live_from <= position)
            {
                on_entry(log, Entry { is_unrecorded: recorded_end.is_some_and(|end| end <= position), ..entry });
            }
        });
        read.at(path)?;
        if !is_corrupt && (self.reader.has_skipped || self.reader.position < window_end) {
            return Err(io::Error::other("the journal has changed between two reads")).at(path);
        }
        Ok(())
    }
}

struct Reader {
    file: fs::File,
    size: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
    /// Where the next entry should be.
    position: u64,
    /// Whether anything before `position` was not a valid entry.
    has_skipped: bool,
}

impl Reader {
    fn open(path: &Path) -> io::Result<Self> {
        let file = fs::OpenOptions::new().read(true).open(path)?;
        let size = file.metadata()?.len();
        let position = FIRST_ENTRY_POSITION as u64;
        Ok(Self { file, size, buffer: Vec::new(), buffer_position: 0, position, has_skipped: false })
    }

    /// Passes on the valid entries that begin before `end`, each with its position and its log.
    fn read_entries(&mut self, salt: u64, end: u64, mut on_entry: impl FnMut(u64, &str, Body)) -> io::Result<()> {
        let salt = salt.to_be_bytes();
        while let Some(position) = self.find(end, |word| word == salt)? {
            let length = format::entry_length(self.bytes(position, FRAME_BYTES)?);
            let length = length.filter(|length| *length as u64 <= BASE_BYTES).unwrap_or(0);
            let entry = format::decode_entry(self.bytes(position, length)?);
            let is_valid = entry.map(|(log, body)| on_entry(position, log, body)).is_some();
            self.has_skipped |= self.position < position || !is_valid;
            self.position = position + if is_valid { length.next_multiple_of(ALIGNMENT) } else { ALIGNMENT } as u64;
        }
        Ok(())
    }

    /// The first matching word from the current position on, and before `end`.
    fn find(&mut self, end: u64, matches: impl Fn(&[u8]) -> bool) -> io::Result<Option<u64>> {
        const STEP_BYTES: usize = BUFFER_BYTES / 64;
        for start in (self.position..end.min(self.size)).step_by(STEP_BYTES) {
            if let Some(index) = self.bytes(start, STEP_BYTES)?.chunks(ALIGNMENT).position(&matches) {
                return Ok(Some(start + (index * ALIGNMENT) as u64).filter(|position| *position < end));
            }
        }
        Ok(None)
    }

    /// Fewer than `length` at the end of the file.
    fn bytes(&mut self, position: u64, length: usize) -> io::Result<&[u8]> {
        let within_file = |length: usize| self.size.saturating_sub(position).min(length as u64) as usize;
        let length = within_file(length);
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || buffer_end < position + length as u64 {
            self.buffer.resize(within_file(length.max(BUFFER_BYTES)), 0);
            self.buffer_position = position;
            self.file.read_exact_at(&mut self.buffer, position)?;
        }
        Ok(&self.buffer[(position - self.buffer_position) as usize..][..length])
    }
}
