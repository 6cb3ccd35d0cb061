//! The journal of a log directory: small appends of all its logs become durable with one write and one `fdatasync`
//! (ADR 8).
//!
//! A replica acknowledges a small append once it is in the journal. The append reaches its segment later, from the
//! segment's tail in memory (see [`write_behind`]). The journal is read only after a crash. An entry is a copy of bytes
//! of a segment, with their position. The journal has two files. The active one takes commits until it is full, and the
//! spare one takes those that run beside them. A commit holds all bytes of its logs that are not durable yet, so it
//! depends on no other commit in flight, and entries may overlap.
//!
//! The files are in the log directory, or on another [`volume`]. Their [`size`] follows the load.
//!
//! # Operations
//!
//! - **Commit** writes the pending appends of many logs to one journal file, and syncs that file. The appends are then
//!   durable.
//! - **Checkpoint** seals a file, syncs the segments that its entries refer to, and recycles it. A new salt in the
//!   header invalidates all its entries. The other file takes commits meanwhile.
//! - **Release** syncs one log's journaled segments, then writes and syncs a cancel entry for that log.
//! - **Replay**, at start-up, writes the live entries back to their segments, syncs those, and removes the journal. An
//!   entry is live if it has its file's salt and no later cancel entry in that file names its log.
//!
//! # Why it is correct
//!
//! 1. **Every durable byte of a segment is synced in the segment or is in a live entry.** A log journals only bytes
//!    that directly follow durable ones, in a file whose name is durable. Segments are synced before their entries are
//!    cancelled or invalidated.
//! 2. **Every live entry equals the bytes of its segment.** Before a segment is truncated, replaced or renamed,
//!    [`Journal::release`] cancels the entries of its log. A commit that was prepared before a release is rejected as
//!    [`Commit::Stale`]. Only a deletion on a full disk leaves entries behind, and replay finds no file for them.
//!
//! By the first invariant, replay restores every acknowledged byte. By the second, it overwrites nothing newer, so it
//! is idempotent and the order of the two files does not matter. A crash during a checkpoint, a release or a replay
//! leaves at worst entries whose bytes are already in the segments.
//!
//! A crash during a commit can leave torn entries, which were never acknowledged. Replay skips them. It cannot tell
//! them from acknowledged entries that the disk corrupted, so every log of the directory is then marked as possibly
//! incomplete. So it is if a file is missing or outdated (see [`live_files`]), or if an intact entry does not fit into its
//! segment (see [`target`]). Such entries are set aside. A journal on another volume could be rolled back alone, so each
//! commit to it also records its end in the log directory.

mod checkpoint;
mod contents;
mod fallbacks;
mod file;
mod format;
mod live_files;
mod merge;
mod mount;
mod reader;
mod replay;
mod size;
mod target;
mod unreplayed;
mod volume;
mod write_behind;
mod writer;

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_host::{fs, task};
use vltava_types::{DirectoryId, Offset, TopicId};

use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::tail::Chunk;
use crate::segment::Segment;
use crate::{Pacer, StorageError};

pub(crate) use contents::JournalContents;
use fallbacks::Fallbacks;
use file::JournalFile;
pub(crate) use live_files::was_left_open;
pub(crate) use merge::read_appends;
pub use mount::LastJournalDir;
use volume::Volume;
use write_behind::WriteBehind;

const FILE_NAMES: [&str; 2] = ["vltava-journal-0", "vltava-journal-1"];

/// The most bytes of one log that may wait for a commit. A log with more syncs its segment, however idle the disk is.
pub(crate) const MAX_LOG_BYTES: usize = if cfg!(vltava_sim) { 2 << 10 } else { 256 << 10 };

/// The most bytes of all logs of a directory that wait for a commit in memory.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// The spare file takes commits until it is this full. The rest is for the time of the other file's checkpoint.
const MAX_SPARE_PERCENT: u8 = 50;

/// The journal of one log directory. It has no files until it is enabled and a commit has needed them.
#[derive(Debug)]
pub struct Journal {
    log_dir: PathBuf,
    /// Set when the journal is placed: the id of the log directory.
    owner: OnceLock<DirectoryId>,
    /// Set if the files are outside the log directory.
    volume: OnceLock<Volume>,
    /// Set when the journal is enabled: the free space that it must not use.
    reserve_bytes: OnceLock<u64>,
    allows_large_files: AtomicBool,
    files: [JournalFile; 2],
    /// The file that took the last [`Journal::commit`].
    active: AtomicUsize,
    /// Counts calls of [`Journal::release`]. An append that was prepared before a release may be stale.
    releases: AtomicU64,
    buffered_bytes: AtomicUsize,
    fallback_count: AtomicU64,
    fallbacks: Mutex<Fallbacks>,
    pub(crate) write_behind: Arc<WriteBehind>,
    pub(crate) pacer: Pacer,
    needs_maintenance: Notify,
    is_closed: AtomicBool,
    has_failed_volume: AtomicBool,
    /// Held while files are created, recycled or removed, and while their ends are recorded.
    maintenance: Mutex<()>,
    /// The logs that [`Journal::replay_into`] has restored in other directories.
    replayed_elsewhere: Mutex<BTreeSet<String>>,
}

/// The outcome of [`Journal::commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// The appends are on disk.
    Durable,
    /// The journal has no space for them now. Run the flushes instead.
    NoSpace,
    /// A log changed after the flushes began. Begin them again.
    Stale,
}

/// Consecutive bytes of one segment that are not durable yet.
#[derive(Debug)]
pub(crate) struct JournalAppend {
    /// The name of the log's directory.
    pub log: Arc<str>,
    pub topic_id: TopicId,
    pub segment: Arc<Segment>,
    /// Never empty.
    pub chunks: SmallVec<[Chunk; 2]>,
    /// The journal's release count when this append was prepared.
    pub releases_seen: u64,
}

impl JournalAppend {
    /// Where the bytes are in the segment.
    pub fn positions(&self) -> Range<u64> {
        self.chunks[0].position..self.chunks[self.chunks.len() - 1].end()
    }
}

impl Journal {
    pub(crate) fn new(log_dir: &Path) -> Self {
        Self {
            log_dir: log_dir.to_owned(),
            owner: OnceLock::new(),
            volume: OnceLock::new(),
            reserve_bytes: OnceLock::new(),
            allows_large_files: AtomicBool::new(false),
            files: FILE_NAMES.map(|name| JournalFile::new(log_dir.join(name))),
            active: AtomicUsize::new(0),
            releases: AtomicU64::new(0),
            buffered_bytes: AtomicUsize::new(0),
            fallback_count: AtomicU64::new(0),
            fallbacks: Mutex::default(),
            write_behind: Arc::new(WriteBehind::new(log_dir)),
            pacer: Pacer::default(),
            needs_maintenance: Notify::new(),
            is_closed: AtomicBool::new(false),
            has_failed_volume: AtomicBool::new(false),
            maintenance: Mutex::default(),
            replayed_elsewhere: Mutex::default(),
        }
    }

    /// See [`crate::LogDir::place_journal`].
    pub(crate) fn place(&self, journal_dir: Option<&Path>, owner: DirectoryId) -> Result<(), StorageError> {
        self.owner.get_or_init(|| owner);
        if let Some(root) = journal_dir {
            self.volume.set(Volume::open(root, &self.log_dir, owner)?).expect("it is placed once");
        }
        Ok(())
    }

    /// `vltava.journal.dir`, if it is set.
    #[must_use]
    pub fn journal_dir(&self) -> Option<&Path> {
        self.volume.get().map(|volume| volume.root.as_path())
    }

    /// Enables the journal. Call it only after [`crate::LogDir::require_features`] has made older Vltava versions,
    /// which would not replay it, refuse the directory. The journal never grows into the last `reserve_bytes` of the
    /// file system.
    pub fn enable(&self, reserve_bytes: u64) {
        self.reserve_bytes.get_or_init(|| reserve_bytes);
    }

    /// Whether the files may grow beyond 64 MiB from their next recycling on. Allow it only after
    /// [`crate::LogDir::require_features`] has excluded the versions that read a journal into memory.
    pub fn allow_large_files(&self, are_allowed: bool) {
        self.allows_large_files.store(are_allowed, Ordering::Release);
    }

    /// The size of both files.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.files.iter().map(JournalFile::size).sum()
    }

    /// How often a log had to sync its segment because the journal's files or its buffer had no space.
    #[must_use]
    pub fn fallbacks(&self) -> u64 {
        self.fallback_count.load(Ordering::Relaxed)
    }

    /// Writes each append to its segment at once, which needs no write reserve. Call it before [`Journal::enable`].
    pub fn disable_buffering(&self) {
        self.write_behind.budget.is_disabled.store(true, Ordering::Relaxed);
    }

    /// See [`Journal::commit`].
    pub(crate) fn commit_appends(&self, appends: &[impl AsRef<JournalAppend>]) -> Result<Commit, StorageError> {
        let active = self.active.load(Ordering::Relaxed);
        for index in [active, 1 - active] {
            let commit = self.commit_to(index, appends)?;
            self.on_commit(commit, appends);
            if commit != Commit::NoSpace {
                self.active.store(index, Ordering::Relaxed);
                self.count_fallbacks(0);
                return Ok(commit);
            }
        }
        self.count_fallbacks(appends.len());
        Ok(Commit::NoSpace)
    }

    /// Call it for each main commit, with the number of logs that found no space.
    fn count_fallbacks(&self, logs: usize) {
        self.fallback_count.fetch_add(logs as u64, Ordering::Relaxed);
        let is_buffer_full = MAX_BUFFERED_BYTES < self.buffered_bytes.load(Ordering::Relaxed) + MAX_LOG_BYTES;
        let is_lasting = self.fallbacks.lock().on_commit(logs > 0 || is_buffer_full, Instant::now());
        if is_lasting {
            tracing::error!(
                name: "every-5-minutes",
                log_dir = %self.log_dir.display(),
                "the journal is full most of the time, so writes are slower; {}",
                if is_buffer_full && logs == 0 { size::OVERLOAD_REMEDY } else { self.space().remedy(self.log_count()) }
            );
        }
    }

    /// The logs with entries in the fuller file.
    fn log_count(&self) -> usize {
        self.files[0].log_count().max(self.files[1].log_count())
    }

    /// See [`Journal::commit_beside`].
    pub(crate) fn commit_to_spare(&self, appends: &[impl AsRef<JournalAppend>]) -> Result<Commit, StorageError> {
        if !self.has_spare_file() {
            return Ok(Commit::Stale);
        }
        let commit = self.commit_to(1 - self.active.load(Ordering::Relaxed), appends)?;
        self.on_commit(commit, appends);
        Ok(if commit == Commit::NoSpace { Commit::Stale } else { commit })
    }

    fn commit_to(&self, index: usize, appends: &[impl AsRef<JournalAppend>]) -> Result<Commit, StorageError> {
        let was_large = self.files[index].is_large();
        let commit = self.files[index].commit(appends, &self.releases)?;
        if !was_large && self.files[index].is_large() {
            self.needs_maintenance.notify_one();
        }
        let Some(volume) = self.volume.get().filter(|_| commit == Commit::Durable) else { return Ok(commit) };
        // Not beside the commit: a recorded end that is ahead of the journal must prove that the journal is outdated.
        match self.record_ends(volume) {
            Err(error) if error.is_full() => Ok(Commit::NoSpace),
            recorded => recorded,
        }
    }

    pub(crate) fn has_spare_file(&self) -> bool {
        let active = self.active.load(Ordering::Relaxed);
        self.files[active].takes_commits() && self.files[1 - active].has_room_below(MAX_SPARE_PERCENT)
    }

    fn on_commit(&self, commit: Commit, appends: &[impl AsRef<JournalAppend>]) {
        match commit {
            Commit::NoSpace => self.needs_maintenance.notify_one(),
            Commit::Stale => {}
            Commit::Durable => {
                let logs = self.log_count();
                for append in appends.iter().map(AsRef::as_ref) {
                    self.write_behind.on_committed(&append.segment, append.positions(), logs);
                }
            }
        }
    }

    /// Runs one pass of the job that writes buffered appends to their segments, for a caller without a
    /// [`crate::Flusher`]. An error means that the log directory has failed.
    pub fn write_segments(&self) -> Result<(), StorageError> {
        self.write_behind.write(&self.write_behind.pass())
    }

    /// Ends a commit to another volume: records how far the journal reaches.
    fn record_ends(&self, volume: &Volume) -> Result<Commit, StorageError> {
        // Also keeps an earlier end from overwriting a later one.
        let _maintenance = self.maintenance.lock();
        if self.is_closed.load(Ordering::Acquire) {
            return Ok(Commit::NoSpace);
        }
        if fs::metadata(&volume.directory).is_err() {
            tracing::error!(
                name: "every-5-minutes",
                path = %volume.directory.display(),
                "the journal's directory is gone, so a crash could lose records; stop the node cleanly and restore it"
            );
        }
        live_files::record_ends(&self.log_dir, self.files.each_ref().map(JournalFile::end))?;
        Ok(Commit::Durable)
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.reserve_bytes.get().is_some()
    }

    /// Counts bytes that wait for a commit, unless too many already do.
    pub(crate) fn try_charge(&self, bytes: usize) -> bool {
        let add = |buffered: usize| Some(buffered + bytes).filter(|sum| *sum <= MAX_BUFFERED_BYTES);
        let charged = self.buffered_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        charged.inspect_err(|_| _ = self.fallback_count.fetch_add(1, Ordering::Relaxed)).is_ok()
    }

    pub(crate) fn refund(&self, bytes: usize) {
        self.buffered_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn releases(&self) -> u64 {
        self.releases.load(Ordering::SeqCst)
    }

    /// Whether the journal has live entries of the log.
    pub(crate) fn holds(&self, log: &str) -> bool {
        self.files.iter().any(|file| file.holds(log))
    }

    /// Cancels the log's entries if any refers to a segment with a base offset up to `last_base_offset`. On return
    /// those segments are synced, and no replay will write to them. The caller must not let a flush of the log begin
    /// until it has changed them.
    pub(crate) fn release(&self, log: &str, last_base_offset: Offset) -> Result<(), StorageError> {
        self.releases.fetch_add(1, Ordering::SeqCst);
        self.files.iter().try_for_each(|file| file.release(log, last_base_offset))
    }

    /// Like [`Journal::release`] before the deletion of the log's oldest segment, and works on a full disk. The tail of a
    /// later segment cannot be written then, so the entries stay. Replay skips those of a segment that is gone.
    pub(crate) fn release_oldest(&self, log: &str, base_offset: Offset) -> Result<(), StorageError> {
        match self.release(log, base_offset) {
            Err(StorageError::Full { .. }) => {
                self.files.iter().try_for_each(|file| file.forget_segment(log, base_offset))
            }
            released => released,
        }
    }

    /// Closes the segments of a log that was durably renamed for deletion although [`Journal::release`] lacked space.
    /// Replay skips its entries, and the release before the name is used again cancels them.
    pub(crate) fn forget_deleted(&self, log: &str) {
        self.releases.fetch_add(1, Ordering::SeqCst);
        self.files.iter().for_each(|file| file.forget_log(log));
    }

    /// Syncs all journaled segments and removes the journal. If a crash undoes the removal, the replay changes nothing.
    pub(crate) fn close(&self, on_progress: &dyn Fn()) -> Result<(), StorageError> {
        self.abandon();
        let _maintenance = self.maintenance.lock();
        let segments: Vec<_> = self.files.iter().flat_map(JournalFile::seal).collect();
        self.write_behind.budget.release_reserve()?;
        segments.iter().try_for_each(|segment| segment.write_tail())?;
        sync_together(&self.log_dir, &segments, on_progress)?;
        live_files::clear(&self.log_dir)?;
        self.volume.get().into_iter().for_each(Volume::close);
        self.files.iter().try_for_each(JournalFile::remove)
    }

    /// Call it before `error` fails the log directory. If only the journal's volume has failed, the records that it holds are
    /// still in memory, and this syncs them in their segments.
    pub fn save_if_volume_failed(&self, error: &StorageError) {
        let (StorageError::Io { path, .. }, Some(volume)) = (error, self.volume.get()) else { return };
        if !path.starts_with(&volume.directory) {
            return;
        }
        self.has_failed_volume.store(true, Ordering::Release);
        match task::block_in_place(|| self.close(&|| {})) {
            Ok(()) => tracing::warn!("the journal's volume has failed; its records are now in their segments"),
            Err(error) => tracing::warn!(%error, "the journal's volume has failed, and its records cannot be saved"),
        }
    }

    /// `vltava.journal.dir`, if an error there has failed the log directory.
    #[must_use]
    pub fn failed_journal_dir(&self) -> Option<&Path> {
        self.journal_dir().filter(|_| self.has_failed_volume.load(Ordering::Acquire))
    }

    /// Stops the journal from creating files and writing segments, because the directory is about to be unlocked.
    /// Waits for a file that is being created.
    pub(crate) fn abandon(&self) {
        let _maintenance = self.maintenance.lock();
        self.is_closed.store(true, Ordering::Release);
        self.write_behind.stop();
    }
}

/// Syncs written segments of a log directory.
fn sync_together(
    log_dir: &Path,
    segments: &[impl Borrow<LazyFile>],
    on_progress: &dyn Fn(),
) -> Result<(), StorageError> {
    let segments: Vec<&LazyFile> = segments.iter().map(Borrow::borrow).collect();
    if segments.is_empty() {
        return Ok(());
    }
    segments.iter().for_each(|segment| segment.start_sync());
    let directory = fs::Directory::open(log_dir).at(log_dir)?;
    let batch = fs::SyncBatch::new(&directory).at(log_dir)?;
    fs::sync_concurrently(
        segments.iter(),
        |segment| batch.add(&*segment.descriptor()?).at(segment.path()),
        on_progress,
    )?;
    batch.finish().at(log_dir)?;
    // The batch does not report an error that another sync has consumed.
    segments.into_iter().try_for_each(LazyFile::check_no_sync_failed)
}
