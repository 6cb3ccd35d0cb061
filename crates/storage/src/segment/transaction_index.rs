//! `<base offset>.txnindex`: the aborted transactions whose markers are in a segment, in Kafka's format.
//!
//! ```text
//! entry: version: i16 = 0, producer_id: i64, first_offset: i64, last_offset: i64, last_stable_offset: i64
//! ```
//!
//! Segments hold their entries in memory, and an abort writes no index. The files are made durable before each producer
//! snapshot. Recovery reads them for the markers below its snapshot, and replays the rest.
//!
//! Kafka's format has no checksum, and a lost entry would expose aborted records. So one more file lists every index
//! with its CRC. If the two disagree, after corruption or a crash between the writes, the index is rebuilt from the
//! log. A log without aborted transactions has none of these files.
//!
//! Invariant: neither an entry nor an earlier producer snapshot outlives a marker that compaction removes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use vltava_host::fs;
use vltava_types::{Offset, ProducerId};

use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::names::file_path;
use crate::file::remove_if_present;
use crate::file::staged::{StagedFile, Stager};
use crate::segment::Segment;

pub(crate) const TRANSACTION_INDEX_SUFFIX: &str = "txnindex";
pub(crate) const CHECKSUMS_FILE: &str = "vltava-txnindex-checksums";

const VERSION: i16 = 0;
const ENTRY_SIZE: usize = 34;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedTransaction {
    /// The offset of its first batch.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
    pub producer_id: ProducerId,
    /// Every transaction with records below this offset had ended by the marker.
    pub last_stable_offset: Offset,
}

/// Entries by the base offset of their segment, in the order of their markers.
pub(crate) type Entries = BTreeMap<Offset, Vec<AbortedTransaction>>;

/// The on-disk state of one log's transaction indexes.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransactionIndexFiles {
    checksums: BTreeMap<Offset, u32>,
    /// The checksums file does not list `checksums`, or may not after a crash.
    is_inconsistent: bool,
    /// Counts the calls of [`TransactionIndexFiles::write`], which invalidate [`StagedIndexes`].
    version: u64,
}

/// The indexes that differ from those on disk, and the checksums file that goes with them.
#[derive(Debug)]
pub(crate) struct StagedIndexes {
    changed: BTreeMap<Offset, StagedFile>,
    checksums: BTreeMap<Offset, u32>,
    listing: StagedFile,
}

impl StagedIndexes {
    /// The files to sync before [`TransactionIndexFiles::install`].
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.changed.values().chain([&self.listing]).map(StagedFile::path)
    }
}

impl TransactionIndexFiles {
    /// Reads the indexes with these base offsets. Returns their entries too, unless they cannot be trusted.
    pub fn read(
        directory: &Path,
        base_offsets: &BTreeSet<Offset>,
    ) -> Result<(Self, Option<Vec<AbortedTransaction>>), StorageError> {
        let mut files = Self::default();
        let mut entries = Vec::new();
        for base_offset in base_offsets {
            let path = file_path(directory, *base_offset, TRANSACTION_INDEX_SUFFIX);
            let bytes = fs::read(&path).at(&path)?;
            files.checksums.insert(*base_offset, crc32c::crc32c(&bytes));
            entries.extend(bytes.as_chunks().0.iter().map(decode));
        }
        let path = directory.join(CHECKSUMS_FILE);
        let listed = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => vec![],
            read => read.at(&path)?,
        };
        files.is_inconsistent = listed != listing(&files.checksums).as_bytes();
        let entries = (!files.is_inconsistent).then_some(entries);
        Ok((files, entries))
    }

    /// Lists the indexes of an imported log with their checksums, so that recovery trusts them. It does not sync.
    pub fn adopt(directory: &Path, base_offsets: &BTreeSet<Offset>) -> Result<(), StorageError> {
        let files = Self::read(directory, base_offsets)?.0;
        let path = directory.join(CHECKSUMS_FILE);
        if files.is_inconsistent { fs::write(&path, listing(&files.checksums)).at_or_full(&path) } else { Ok(()) }
    }

    /// Makes the files hold exactly these entries, and touches only those that differ. Durable on return.
    pub fn write(&mut self, directory: &Path, entries: &Entries) -> Result<(), StorageError> {
        self.version += 1;
        let Some(staged) = self.stage(directory, entries, Stager::Owner)? else { return Ok(()) };
        let opened = fs::Directory::open(directory).at(directory)?;
        staged.paths().try_for_each(|path| LazyFile::new(path.to_owned()).sync_data())?;
        self.install(directory, staged)?;
        opened.sync().at(directory)?;
        self.on_directory_synced();
        Ok(())
    }

    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The first step of [`TransactionIndexFiles::write`]. `None` if the files hold these entries durably.
    pub fn stage(
        &self,
        directory: &Path,
        entries: &Entries,
        stager: Stager,
    ) -> Result<Option<StagedIndexes>, StorageError> {
        let mut changed = BTreeMap::new();
        let mut checksums = BTreeMap::new();
        for (base_offset, entries) in entries.iter().filter(|(_, entries)| !entries.is_empty()) {
            let bytes = encode(entries);
            let checksum = crc32c::crc32c(&bytes);
            checksums.insert(*base_offset, checksum);
            if self.checksums.get(base_offset) != Some(&checksum) {
                let path = file_path(directory, *base_offset, TRANSACTION_INDEX_SUFFIX);
                changed.insert(*base_offset, StagedFile::write(path, &bytes, stager)?);
            }
        }
        if checksums == self.checksums && !self.is_inconsistent {
            return Ok(None);
        }
        let listing = StagedFile::write(directory.join(CHECKSUMS_FILE), listing(&checksums).as_bytes(), stager)?;
        Ok(Some(StagedIndexes { changed, checksums, listing }))
    }

    /// Puts synced files in place, and removes obsolete ones. The directory must be synced before the next snapshot.
    pub fn install(&mut self, directory: &Path, staged: StagedIndexes) -> Result<(), StorageError> {
        self.is_inconsistent = true;
        for (base_offset, file) in staged.changed {
            file.install()?;
            self.checksums.insert(base_offset, staged.checksums[&base_offset]);
        }
        let is_obsolete = |base_offset: &Offset| !staged.checksums.contains_key(base_offset);
        for base_offset in self.checksums.keys().copied().filter(is_obsolete).collect::<Vec<_>>() {
            remove_if_present(&file_path(directory, base_offset, TRANSACTION_INDEX_SUFFIX))?;
            self.checksums.remove(&base_offset);
        }
        staged.listing.install()
    }

    /// Records that a successful [`TransactionIndexFiles::install`] is durable.
    pub const fn on_directory_synced(&mut self) {
        self.is_inconsistent = false;
    }
}

fn listing(checksums: &BTreeMap<Offset, u32>) -> String {
    checksums.iter().map(|(base_offset, checksum)| format!("{base_offset} {checksum:08x}\n")).collect()
}

pub(crate) fn entries_of(segments: &[Arc<Segment>]) -> Entries {
    segments.iter().map(|segment| (segment.base_offset, segment.aborted.read().clone())).collect()
}

/// The aborted transactions that overlap `offsets`, in the order of their markers.
pub(crate) fn overlapping(segments: &[Arc<Segment>], offsets: Range<Offset>) -> Vec<AbortedTransaction> {
    let first = segments.partition_point(|segment| segment.base_offset <= offsets.start).saturating_sub(1);
    let mut found = Vec::new();
    for segment in &segments[first..] {
        let entries = segment.aborted.read();
        for entry in &entries[entries.partition_point(|entry| entry.last_offset < offsets.start)..] {
            if entry.first_offset < offsets.end {
                found.push(*entry);
            }
            if offsets.end <= entry.last_stable_offset {
                return found;
            }
        }
    }
    found
}

fn encode(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * ENTRY_SIZE);
    for entry in entries {
        bytes.put_i16(VERSION);
        bytes.put_i64(entry.producer_id.value());
        bytes.put_i64(entry.first_offset.value());
        bytes.put_i64(entry.last_offset.value());
        bytes.put_i64(entry.last_stable_offset.value());
    }
    bytes
}

fn decode(entry: &[u8; ENTRY_SIZE]) -> AbortedTransaction {
    let mut fields = &entry[size_of_val(&VERSION)..];
    AbortedTransaction {
        producer_id: ProducerId(fields.get_i64()),
        first_offset: Offset(fields.get_i64()),
        last_offset: Offset(fields.get_i64()),
        last_stable_offset: Offset(fields.get_i64()),
    }
}
