//! Files that are opened on demand and closed when idle.
//!
//! A segment has three files, and most segments are idle. Keeping all files of ten thousand partitions open would
//! exceed the descriptor limit of most systems. A file stays open from its first use until
//! [`LazyFile::close_if_unused`] finds it unused since the previous call. At most half of the process's descriptors are
//! held this way, which leaves the rest for connections. Beyond that limit, a file is opened for each use.
//!
//! A file's last bytes may be only in its [`Tail`]. A [`FileReader`] sees them, and [`LazyFile::handle`] and every sync
//! write them first.
//!
//! Invariant: the tail is also written before any direct write, and is truncated with the file.

mod buffered;
mod shared;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use vltava_host::fs::{self, File};
use vltava_host::task::block_in_place;

use super::tail::Tail;
use crate::StorageError;
use crate::error::AtPath;

pub(crate) use buffered::FileReader;

/// The number of files held open by all logs. It is global because the descriptor limit applies to the process.
static HELD: AtomicUsize = AtomicUsize::new(0);

static MAX_HELD: LazyLock<usize> = LazyLock::new(|| fs::max_open_files() / 2);

/// A thread that holds a file's lock for longer than this is opening the file, and may be waiting for the disk.
const MAX_LOCK_WAIT: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct LazyFile {
    path: PathBuf,
    descriptor: Mutex<Descriptor>,
    was_used: AtomicBool,
    /// Held over each sync. The system reports a write-back error to one sync only, and later ones succeed without the
    /// data.
    has_failed_a_sync: Mutex<bool>,
    /// Never locked over I/O.
    tail: Mutex<Tail>,
    /// Held while the tail is written, or the file is truncated.
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
struct Descriptor {
    held: Option<Arc<File>>,
    /// The last descriptor handed out, while it is in use. A caller that holds it needs no new descriptor for later
    /// operations.
    used: Weak<File>,
    existence: Existence,
    /// See [`shared`]. It is as of the last open.
    is_shared: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Existence {
    #[default]
    Exists,
    /// It is created when it is first opened.
    Deferred,
    /// It was deferred and has been created, but its directory is not synced yet.
    Created,
    /// It has left its log without being open, or was never created. Its path may belong to another file now.
    Cancelled,
}

impl LazyFile {
    /// An existing file, which is not opened yet.
    pub fn new(path: PathBuf) -> Self {
        Self {
            path,
            descriptor: Mutex::default(),
            was_used: AtomicBool::new(true),
            has_failed_a_sync: Mutex::default(),
            tail: Mutex::default(),
            writing: Mutex::default(),
        }
    }

    /// An empty file that is created when it is first needed.
    pub fn deferred(path: PathBuf) -> Self {
        let lazy = Self::new(path);
        lazy.descriptor.lock().existence = Existence::Deferred;
        lazy
    }

    /// Call it before the log's directory is renamed. A deferred file is then never created, and its bytes
    /// stay in its tail.
    pub fn cancel_creation(&self) {
        let _writing = self.writing.lock();
        let existence = &mut self.descriptor.lock().existence;
        *existence = match *existence {
            Existence::Deferred | Existence::Cancelled => Existence::Cancelled,
            Existence::Created | Existence::Exists => Existence::Exists,
        };
    }

    /// Creates the file if it is missing. Returns its length too.
    pub fn create_or_open(path: PathBuf) -> Result<(Self, u64), StorageError> {
        let (file, is_shared) = shared::open(&path, true).at_or_full(&path)?;
        let length = file.metadata().at(&path)?.len();
        let lazy = Self::new(path);
        let mut descriptor = lazy.descriptor.lock();
        descriptor.is_shared = is_shared;
        hold(&mut descriptor, &Arc::new(file), false);
        drop(descriptor);
        Ok((lazy, length))
    }

    /// Opens an existing file, and holds it open.
    pub fn open_and_keep(path: PathBuf) -> Result<Self, StorageError> {
        let lazy = Self::new(path);
        lazy.keep_open()?;
        Ok(lazy)
    }

    /// Opens an existing file read-only, and holds it open.
    pub fn for_reading(path: PathBuf) -> Result<Self, StorageError> {
        let file = fs::OpenOptions::new().read(true).open(&path).at(&path)?;
        let lazy = Self::new(path);
        hold(&mut lazy.descriptor.lock(), &Arc::new(file), true);
        Ok(lazy)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The open file, with all its bytes: see [`LazyFile::write_tail`] and [`LazyFile::descriptor`].
    pub fn handle(&self) -> Result<Arc<File>, StorageError> {
        self.write_tail()?;
        self.descriptor()
    }

    /// The open file, which may lack its tail. It stays open while the caller holds it, even if it is renamed or
    /// removed. A caller that must not block ([`fs::may_wait`]) gets `WouldBlock` unless the file is already open.
    pub fn descriptor(&self) -> Result<Arc<File>, StorageError> {
        self.was_used.store(true, Ordering::Relaxed);
        self.open_and_hold(false)
    }

    /// Blocks until the contents are on disk. After one failure, all later syncs fail too.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn sync_data(&self) -> Result<(), StorageError> {
        // The descriptor that wrote the tail is sure to get its write-back errors.
        let _open = self.exists().then(|| self.descriptor()).transpose()?;
        self.write_tail()?;
        if !self.exists() {
            return Ok(());
        }
        self.sync_name()?;
        let file = self.descriptor()?;
        let mut has_failed = self.has_failed_a_sync.lock();
        let synced = if *has_failed { Err(earlier_sync_failed()) } else { file.sync_data() };
        *has_failed = synced.is_err();
        synced.at(&self.path)
    }

    /// Starts to write the contents to the disk. Files that are started together share the file system's commit of their
    /// metadata. Only a hint: [`LazyFile::sync_data`] reports any error.
    pub fn start_sync(&self) {
        if self.write_tail().is_ok()
            && self.exists()
            && let Ok(file) = self.descriptor()
        {
            // A length of zero stands for the whole file.
            fs::start_writeback(&file, 0, 0);
        }
    }

    /// Makes all later syncs fail, after a failed write through another descriptor.
    pub fn fail_syncs(&self) {
        *self.has_failed_a_sync.lock() = true;
    }

    pub fn check_no_sync_failed(&self) -> Result<(), StorageError> {
        if *self.has_failed_a_sync.lock() { Err(earlier_sync_failed()).at(&self.path) } else { Ok(()) }
    }

    /// Holds the file open regardless of the limit, so that its users can continue after it is renamed or removed.
    pub fn keep_open(&self) -> Result<(), StorageError> {
        if self.existence() == Existence::Cancelled { Ok(()) } else { self.open_and_hold(true).map(drop) }
    }

    /// Whether the file is deferred or has an unwritten tail, so that it cannot leave its log without being opened.
    pub fn is_incomplete(&self) -> bool {
        self.existence() == Existence::Deferred || self.unwritten_bytes() > 0
    }

    /// [`LazyFile::keep_open`], unless the limit is reached.
    pub fn keep_open_within_limit(&self) -> Result<(), StorageError> {
        if HELD.load(Ordering::Relaxed) < *MAX_HELD { self.keep_open() } else { Ok(()) }
    }

    /// Runs `unlink`, which renames or removes the files or their directory. If it succeeds, the files that are not held
    /// are never opened again: their reads fail with [`StorageError::Truncated`].
    pub fn unlink_all<'a, E>(
        files: impl IntoIterator<Item = &'a Arc<Self>>,
        unlink: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut closed = Vec::from_iter(files.into_iter().map(|file| file.descriptor.lock()));
        closed.retain(|descriptor| descriptor.held.is_none());
        unlink()?;
        closed.iter_mut().for_each(|descriptor| descriptor.existence = Existence::Cancelled);
        Ok(())
    }

    /// Whether the descriptor is held.
    pub fn is_open(&self) -> bool {
        self.descriptor.lock().held.is_some()
    }

    /// Releases the descriptor.
    pub fn close(&self) {
        if self.descriptor.lock().held.take().is_some() {
            HELD.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Releases the descriptor if the file was not used since the last call.
    pub fn close_if_unused(&self) {
        if !self.was_used.swap(false, Ordering::Relaxed) {
            self.close();
        }
    }

    fn existence(&self) -> Existence {
        self.descriptor.lock().existence
    }

    fn open(&self, descriptor: &mut Descriptor) -> Result<File, StorageError> {
        let (file, is_shared) = match descriptor.existence {
            Existence::Exists | Existence::Created => shared::open(&self.path, false).at(&self.path)?,
            Existence::Cancelled => return Err(StorageError::Truncated),
            Existence::Deferred => {
                let created = shared::open(&self.path, true).at_or_full(&self.path)?;
                descriptor.existence = Existence::Created;
                created
            }
        };
        descriptor.is_shared = is_shared;
        Ok(file)
    }

    fn exists(&self) -> bool {
        matches!(self.existence(), Existence::Exists | Existence::Created)
    }

    /// Makes the name of a file that was deferred durable.
    fn sync_name(&self) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        if self.existence() == Existence::Created {
            let directory = self.path.parent().expect("the file is in a log's directory");
            fs::sync_dir(directory).at(directory)?;
            self.descriptor.lock().existence = Existence::Exists;
        }
        Ok(())
    }

    fn open_and_hold(&self, ignore_limit: bool) -> Result<Arc<File>, StorageError> {
        // The lock is held until the file is open. Code that renames or removes the file does so in `unlink_all`, so the
        // path is valid unless the file is held or cancelled.
        let locked =
            if fs::may_wait() { Some(self.descriptor.lock()) } else { self.descriptor.try_lock_for(MAX_LOCK_WAIT) };
        let mut descriptor = locked.ok_or_else(would_wait).at(&self.path)?;
        if let Some(file) = &descriptor.held {
            return Ok(Arc::clone(file));
        }
        let file = match descriptor.used.upgrade() {
            Some(file) => file,
            None if fs::may_wait() => Arc::new(block_in_place(|| self.open(&mut descriptor))?),
            None => return Err(would_wait()).at(&self.path),
        };
        hold(&mut descriptor, &file, ignore_limit);
        Ok(file)
    }
}

impl Drop for LazyFile {
    fn drop(&mut self) {
        self.close();
    }
}

fn hold(descriptor: &mut Descriptor, file: &Arc<File>, ignore_limit: bool) {
    descriptor.used = Arc::downgrade(file);
    if !ignore_limit && HELD.load(Ordering::Relaxed) >= *MAX_HELD {
        return;
    }
    if descriptor.held.replace(Arc::clone(file)).is_none() {
        HELD.fetch_add(1, Ordering::Relaxed);
    }
}

fn earlier_sync_failed() -> io::Error {
    io::Error::other("an earlier sync of the file failed")
}

fn would_wait() -> io::Error {
    io::ErrorKind::WouldBlock.into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_host::fs::{self, FileExt as _};

    use super::LazyFile;

    #[test]
    fn an_unused_file_is_closed_and_opens_again() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("f");
        let (file, length) = LazyFile::create_or_open(path.clone()).expect("created");
        assert_eq!(length, 0);
        file.handle().expect("open").write_all_at(b"ab", 0).expect("written");
        file.close_if_unused();
        assert!(file.descriptor.lock().held.is_some(), "it was used");
        file.close_if_unused();
        assert!(file.descriptor.lock().held.is_none(), "it was not used since");
        let mut bytes = [0; 2];
        file.handle().expect("opened again").read_exact_at(&mut bytes, 0).expect("read");
        assert_eq!(&bytes, b"ab");
        assert!(file.descriptor.lock().held.is_some());
    }

    /// An operation that has begun can finish or roll back even when file descriptors have run out.
    #[test]
    fn file_in_use_needs_no_second_descriptor() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (file, _) = LazyFile::create_or_open(directory.path().join("f")).expect("created");
        let used = file.handle().expect("open");
        file.close();
        assert!(Arc::ptr_eq(&used, &file.handle().expect("it is open")));
    }

    #[test]
    fn non_blocking_caller_neither_opens_a_file_nor_waits_for_an_open() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (file, _) = LazyFile::create_or_open(directory.path().join("f")).expect("created");
        let is_given = || fs::without_waiting(|| file.handle()).is_ok();
        assert!(is_given());
        let opening = file.descriptor.lock();
        assert!(!is_given(), "another thread may be opening the file");
        drop(opening);
        file.close();
        assert!(!is_given());
        file.handle().expect("there");
        assert!(is_given());
    }

    #[test]
    fn only_a_file_that_is_kept_open_survives_its_removal() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [kept, closed] = ["kept", "closed"].map(|name| {
            let (file, _) = LazyFile::create_or_open(directory.path().join(name)).expect("created");
            file.close();
            file
        });
        kept.keep_open().expect("there");
        for file in [&kept, &closed] {
            vltava_host::fs::remove_file(file.path()).expect("there");
        }
        assert!(kept.handle().is_ok());
        assert!(closed.handle().is_err());
    }

    /// A segment is deleted while readers begin with it.
    #[test]
    fn concurrent_users_get_a_kept_file_during_its_removal() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        // A long path makes opening the file slow, which widens the race.
        std::os::unix::fs::symlink("./".repeat(1000), directory.path().join("here")).expect("created");
        let detour = directory.path().join("here/".repeat(30));
        for _ in 0..50 {
            let (file, _) = LazyFile::create_or_open(detour.join("f")).expect("created");
            file.close();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    file.keep_open().expect("there");
                    vltava_host::fs::remove_file(directory.path().join("f")).expect("there");
                });
                for _ in 0..8 {
                    scope.spawn(|| file.handle().expect("it is kept open"));
                }
            });
        }
    }
}
