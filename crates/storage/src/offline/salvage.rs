//! Reads every intact batch of a directory's segments and journal files. Uses no index and changes nothing.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_host::fs::{self, FileExt};
use vltava_protocol::batch::{BatchHeader, HEADER_SIZE, MAX_DECOMPRESSED_BYTES, batches};
use vltava_types::Offset;

use crate::error::AtPath;
use crate::file::names::{LOG_SUFFIX, STRAY_SUFFIX, name_of, numbered_file, strip_unique_suffix};
use crate::{StorageError, journal};

const READ_AHEAD: usize = 1 << 20;

/// The batches that match their CRC, in the order of the files. Holds one batch or the journal in memory.
#[derive(Debug)]
pub struct Salvage {
    log: String,
    files: VecDeque<PathBuf>,
    segment: Option<SegmentFile>,
    journaled: VecDeque<SalvagedBatch>,
    damaged_files: Vec<PathBuf>,
    /// Where the last batch of a segment ended.
    end_offset: Option<Offset>,
}

/// An intact batch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SalvagedBatch {
    /// `<topic>-<partition>`.
    pub log: String,
    pub header: BatchHeader,
    pub bytes: Bytes,
    /// Whether batches of its log may be missing just before it. Those that compaction has removed do not count.
    pub follows_loss: bool,
}

#[derive(Debug)]
struct SegmentFile {
    path: PathBuf,
    file: fs::File,
    position: u64,
    end: u64,
    /// The bytes from `position` on.
    buffer: Bytes,
    is_damaged: bool,
    /// Where the last batch ended, or else the segment's base offset.
    end_offset: Option<Offset>,
    /// Whether bytes were skipped just before the last batch.
    has_skipped: bool,
}

impl Salvage {
    /// Fails if the directory has neither a segment nor a journal file.
    pub fn of(directory: &Path) -> Result<Self, StorageError> {
        let files = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = files.at(directory)?;
        files.retain(|file| is_journal(file) || file.extension().is_some_and(|extension| extension == LOG_SUFFIX));
        files.sort();
        if files.is_empty() {
            let reason = "found no segment or journal file there".to_owned();
            return Err(StorageError::Foreign { path: directory.to_owned(), reason });
        }
        let name = name_of(directory);
        let log = strip_unique_suffix(name, STRAY_SUFFIX).unwrap_or(name).to_owned();
        Ok(Self {
            log,
            files: files.into(),
            segment: None,
            journaled: VecDeque::new(),
            damaged_files: Vec::new(),
            end_offset: None,
        })
    }

    /// The header of the last intact batch of a directory's segments. Reads the segment that holds it.
    pub fn last_header(directory: &Path) -> Result<Option<BatchHeader>, StorageError> {
        let files = match Self::of(directory) {
            Err(StorageError::Foreign { .. }) => return Ok(None),
            salvage => salvage?.files,
        };
        for path in files.into_iter().rev().filter(|path| !is_journal(path)) {
            let mut segment = SegmentFile::open(path)?;
            let mut last = None;
            while let Some((header, _)) = segment.next_batch()? {
                last = Some(header);
            }
            if last.is_some() {
                return Ok(last);
            }
        }
        Ok(None)
    }

    /// The files read so far of which a part was skipped.
    #[must_use]
    pub fn damaged_files(&self) -> &[PathBuf] {
        &self.damaged_files
    }

    fn next_batch(&mut self) -> Result<Option<SalvagedBatch>, StorageError> {
        loop {
            if let Some(batch) = self.journaled.pop_front() {
                return Ok(Some(batch));
            }
            if let Some(mut segment) = self.segment.take() {
                let is_connected = segment.end_offset <= self.end_offset;
                if let Some((header, bytes)) = segment.next_batch()? {
                    let follows_loss = segment.has_skipped || !is_connected;
                    (self.end_offset, self.segment) = (segment.end_offset, Some(segment));
                    return Ok(Some(SalvagedBatch { log: self.log.clone(), header, bytes, follows_loss }));
                }
                self.damaged_files.extend(segment.is_damaged.then_some(segment.path));
            }
            match self.files.pop_front() {
                None => return Ok(None),
                Some(path) if is_journal(&path) => self.read_journal(path)?,
                Some(path) => self.segment = Some(SegmentFile::open(path)?),
            }
        }
    }

    /// Reads all journal files together, because their commits interleave and overlap.
    fn read_journal(&mut self, first: PathBuf) -> Result<(), StorageError> {
        let mut paths = vec![first];
        paths.extend(std::iter::from_fn(|| self.files.pop_front_if(|path| is_journal(path))));
        let mut found = Vec::new();
        for path in paths {
            let (appends, is_damaged) = journal::read_appends(&path)?;
            for (log, bytes) in appends {
                // An entry has a checksum of its own.
                for batch in batches(&bytes).map_while(Result::ok) {
                    found.push(SalvagedBatch {
                        log: log.clone(),
                        header: batch.header,
                        bytes: bytes.slice_ref(batch.bytes),
                        follows_loss: true,
                    });
                }
            }
            self.damaged_files.extend(is_damaged.then_some(path));
        }
        found.sort_by(|one, other| (&one.log, one.header.base_offset).cmp(&(&other.log, other.header.base_offset)));
        found.dedup_by(|one, other| one.log == other.log && one.bytes == other.bytes);
        for next in 1..found.len() {
            let one = &found[next - 1];
            let other = &found[next];
            found[next].follows_loss = one.log != other.log || one.header.next_offset() != other.header.base_offset;
        }
        self.journaled = found.into();
        Ok(())
    }
}

impl Iterator for Salvage {
    type Item = Result<SalvagedBatch, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().transpose()
    }
}

impl SegmentFile {
    fn open(path: PathBuf) -> Result<Self, StorageError> {
        let file = fs::OpenOptions::new().read(true).open(&path).at(&path)?;
        let end = file.metadata().at(&path)?.len();
        let end_offset = numbered_file(&path).map(|(offset, _)| offset);
        Ok(Self {
            path,
            file,
            position: 0,
            end,
            buffer: Bytes::new(),
            is_damaged: false,
            end_offset,
            has_skipped: false,
        })
    }

    /// After corruption, tries each following position.
    fn next_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, StorageError> {
        self.has_skipped = false;
        while self.position < self.end {
            let header = self.intact_header()?;
            let bytes = self.buffer.split_to(header.map_or(1, |header| header.size()));
            self.position += bytes.len() as u64;
            match header {
                Some(header) => {
                    self.end_offset = Some(header.next_offset());
                    return Ok(Some((header, bytes)));
                }
                None => (self.is_damaged, self.has_skipped) = (true, true),
            }
        }
        Ok(None)
    }

    fn intact_header(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        self.fill(HEADER_SIZE)?;
        // Spares random bytes the cost of a long read and its CRC.
        let is_plausible = |header: &BatchHeader| {
            header.size() <= self.remaining().min(MAX_DECOMPRESSED_BYTES) && (0..1 << 7).contains(&header.attributes.0)
        };
        let Some(header) = BatchHeader::parse(&self.buffer).ok().filter(is_plausible) else { return Ok(None) };
        self.fill(header.size())?;
        let batch = batches(&self.buffer).next().and_then(Result::ok);
        Ok(batch.filter(|batch| batch.verify_crc().is_ok()).map(|batch| batch.header))
    }

    fn remaining(&self) -> usize {
        usize::try_from(self.end - self.position).unwrap_or(usize::MAX)
    }

    fn fill(&mut self, bytes: usize) -> Result<(), StorageError> {
        if self.buffer.len() < bytes.min(self.remaining()) {
            let mut buffer = vec![0; bytes.max(READ_AHEAD).min(self.remaining())];
            self.file.read_exact_at(&mut buffer, self.position).at(&self.path)?;
            self.buffer = buffer.into();
        }
        Ok(())
    }
}

fn is_journal(file: &Path) -> bool {
    name_of(file).starts_with("vltava-journal-")
}
