//! File access: the API of `std::fs`, plus the operations that durability needs. In the simulator's build, functions
//! that sync are `#[track_caller]`, so that the disk can identify each sync site.

mod access;
mod sync_batch;

#[cfg(not(vltava_sim))]
pub use seam::{read, remove_file, rename, write};
#[cfg(not(vltava_sim))]
pub use std::fs::{
    DirEntry, File, Metadata, OpenOptions, create_dir, create_dir_all, hard_link, metadata, read_dir, read_link,
    read_to_string, remove_dir, remove_dir_all,
};
#[cfg(not(vltava_sim))]
pub use std::os::unix::fs::symlink;
// The simulated files implement the real trait.
pub use std::os::unix::fs::FileExt;

#[cfg(vltava_sim)]
pub use crate::disk::{
    DirEntry, File, Metadata, OpenOptions, create_dir, create_dir_all, hard_link, metadata, read, read_dir, read_link,
    read_to_string, remove_dir, remove_dir_all, remove_file, rename, symlink, write,
};

pub use access::is_open_to_others;
pub use sync_batch::{SyncBatch, start_sync, sync_concurrently};

use std::io;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// An open directory. Open it before changing its entries, so that the sync cannot fail for lack of file descriptors.
#[derive(Debug)]
pub struct Directory {
    #[cfg(not(vltava_sim))]
    file: File,
    #[cfg(vltava_sim)]
    path: PathBuf,
}

impl Directory {
    pub fn open(path: &Path) -> io::Result<Self> {
        #[cfg(not(vltava_sim))]
        let opened = Self { file: OpenOptions::new().read(true).open(path)? };
        #[cfg(vltava_sim)]
        let opened = Self { path: path.to_owned() };
        Ok(opened)
    }

    /// Makes its entries durable: a created, renamed or removed file survives power loss only after this.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn sync(&self) -> io::Result<()> {
        #[cfg(not(vltava_sim))]
        return self.file.sync_all();
        #[cfg(vltava_sim)]
        return crate::disk::sync_dir(&self.path);
    }
}

/// Opens a directory and calls [`Directory::sync`].
#[cfg_attr(vltava_sim, track_caller)]
pub fn sync_dir(path: &Path) -> io::Result<()> {
    Directory::open(path)?.sync()
}

/// Removes a file if it exists. Durable after [`sync_dir`].
pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Whether nobody would notice a truncation of the file to a multiple of 2 MiB: it has no name left and no other
/// descriptor. False if unknown.
#[must_use]
pub fn is_unreachable(file: &File) -> bool {
    #[cfg(not(vltava_sim))]
    {
        use std::os::unix::fs::MetadataExt as _;
        file.metadata().is_ok_and(|metadata| metadata.nlink() == 0) && crate::os::is_only_descriptor(file)
    }
    #[cfg(vltava_sim)]
    {
        let _ = file;
        false
    }
}

/// Whether the file has a second name. Always false in the simulator.
#[must_use]
pub fn has_hard_link(metadata: &Metadata) -> bool {
    #[cfg(not(vltava_sim))]
    {
        std::os::unix::fs::MetadataExt::nlink(metadata) > 1
    }
    #[cfg(vltava_sim)]
    {
        let _ = metadata;
        false
    }
}

/// The file's length, or less if it is sparse.
#[must_use]
pub fn allocated_bytes(metadata: &Metadata) -> u64 {
    #[cfg(not(vltava_sim))]
    {
        metadata.len().min(std::os::unix::fs::MetadataExt::blocks(metadata) * 512)
    }
    #[cfg(vltava_sim)]
    {
        metadata.len()
    }
}

/// The device and the inode, which all names of a file share. Always `None` in the simulator.
#[must_use]
pub fn file_id(metadata: &Metadata) -> Option<(u64, u64)> {
    #[cfg(not(vltava_sim))]
    {
        use std::os::unix::fs::MetadataExt as _;
        Some((metadata.dev(), metadata.ino()))
    }
    #[cfg(vltava_sim)]
    {
        let _ = metadata;
        None
    }
}

/// Creates a directory and its missing parents, all durable on return. Existing directories are not synced.
#[cfg_attr(vltava_sim, track_caller)]
pub fn create_dir_all_durably(path: &Path) -> io::Result<()> {
    if metadata(path).is_ok_and(|metadata| metadata.is_dir()) {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        create_dir_all_durably(parent)?;
    }
    create_dir_all(path)?;
    sync_dir(parent.unwrap_or(Path::new(".")))
}

/// As [`create_dir_all_durably`], for a directory of records: a new one is closed to users outside its group. An
/// existing one keeps its mode, because its owner may have opened it to a backup or to another container.
#[cfg_attr(vltava_sim, track_caller)]
pub fn create_private_dir_durably(path: &Path) -> io::Result<()> {
    #[cfg(not(vltava_sim))]
    if metadata(path).is_err() {
        use std::os::unix::fs::DirBuilderExt as _;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        create_dir_all_durably(parent)?;
        std::fs::DirBuilder::new().recursive(true).mode(0o770).create(path)?;
        return sync_dir(parent);
    }
    create_dir_all_durably(path)
}

/// Replaces a file's contents atomically: writes a temporary file, fsyncs it, renames it and fsyncs the directory. A
/// crash at any point leaves either the old or the new contents, and the new contents are durable on return.
///
/// The old contents are still in place if the error is [`io::ErrorKind::StorageFull`], [`io::ErrorKind::QuotaExceeded`]
/// or too many open files ([`is_too_many_open_files`]).
#[cfg_attr(vltava_sim, track_caller)]
pub fn write_atomically(path: &Path, contents: &[u8]) -> io::Result<()> {
    let directory = path.parent().ok_or_else(|| io::Error::other("a file to replace must have a directory"))?;
    let directory = Directory::open(directory)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    if let Err(error) = write_durably(temporary, contents).and_then(|()| rename(temporary, path)) {
        // A leftover temporary file would waste disk space, and the next attempt does not need it.
        let _ = remove_file(temporary);
        return Err(error);
    }
    // The new contents are already in place, so hide any error kind that would promise the old contents.
    directory.sync().map_err(io::Error::other)
}

#[cfg_attr(vltava_sim, track_caller)]
fn write_durably(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
    file.write_all(contents)?;
    file.sync_all()
}

/// Drops a range of a file from the page cache. Dirty pages are kept.
pub fn drop_from_cache(file: &File, position: u64, bytes: u64) -> io::Result<()> {
    #[cfg(not(vltava_sim))]
    if let Some(bytes) = std::num::NonZeroU64::new(bytes) {
        crate::os::drop_from_cache(file, position, bytes)?;
    }
    #[cfg(vltava_sim)]
    crate::disk::drop_from_cache(file, position, bytes)?;
    Ok(())
}

/// Creates or replaces a file of the given size and reserves disk space for all of it. Its contents are unspecified.
pub fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    #[cfg(not(vltava_sim))]
    {
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
        crate::os::allocate(&file, bytes)
    }
    #[cfg(vltava_sim)]
    {
        crate::disk::allocate(path, bytes)
    }
}

/// The bytes of all file systems that wait in the page cache to be written. `None` if the platform does not report them.
#[must_use]
pub fn dirty_bytes() -> Option<u64> {
    #[cfg(not(vltava_sim))]
    return crate::os::dirty_bytes();
    #[cfg(vltava_sim)]
    return None;
}

/// Asks the system to start writing a range of a file to the disk. Only a hint: the next sync reports any error.
pub fn start_writeback(file: &File, position: u64, bytes: u64) {
    #[cfg(not(vltava_sim))]
    crate::os::start_writeback(file, position, bytes);
    #[cfg(vltava_sim)]
    let _ = (file, position, bytes);
}

/// Like [`FileExt::write_all_at`], for consecutive slices that are not empty.
pub fn write_all_vectored_at(file: &File, mut slices: &mut [io::IoSlice<'_>], mut position: u64) -> io::Result<()> {
    while !slices.is_empty() {
        #[cfg(not(vltava_sim))]
        let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, slices, position))?;
        #[cfg(vltava_sim)]
        let written = file.write_at(&slices[0], position)?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        io::IoSlice::advance_slices(&mut slices, written);
        position += written as u64;
    }
    Ok(())
}

/// The mount point that holds `path`, or would hold it if it were created. `None` in the simulator.
#[must_use]
pub fn mount_point(path: &Path) -> Option<PathBuf> {
    #[cfg(not(vltava_sim))]
    {
        use std::os::unix::fs::MetadataExt as _;
        let mount = |path: &Path| metadata(path).ok().map(|metadata| (metadata.dev(), crate::os::mount_id(path)));
        let path = std::path::absolute(path).ok()?.ancestors().find_map(|ancestor| ancestor.canonicalize().ok())?;
        let own = mount(&path)?;
        path.ancestors().take_while(|ancestor| mount(ancestor) == Some(own)).last().map(Path::to_owned)
    }
    #[cfg(vltava_sim)]
    {
        let _ = path;
        None
    }
}

/// Whether a file at `path` would be in memory, or be removed with its container.
#[must_use]
pub fn is_transient(path: &Path) -> bool {
    #[cfg(not(vltava_sim))]
    {
        mount_point(path).is_some_and(|mount_point| crate::os::is_transient(&mount_point))
    }
    #[cfg(vltava_sim)]
    {
        let _ = path;
        false
    }
}

/// A text that tells a directory from its copies on this machine.
pub fn identity(directory: &Path) -> io::Result<String> {
    #[cfg(not(vltava_sim))]
    {
        use std::os::unix::fs::MetadataExt as _;
        Ok(format!("{} {}", metadata(directory)?.ino(), directory.canonicalize()?.display()))
    }
    #[cfg(vltava_sim)]
    {
        Ok(directory.display().to_string())
    }
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    /// What this process may still write.
    pub available_bytes: u64,
}

/// The space of the file system that holds `path`.
pub fn space(path: &Path) -> io::Result<Space> {
    #[cfg(not(vltava_sim))]
    {
        let status = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
        Ok(Space { total_bytes: bytes(status.f_blocks), available_bytes: bytes(status.f_bavail) })
    }
    #[cfg(vltava_sim)]
    {
        let (total_bytes, available_bytes) = crate::disk::space(path)?;
        Ok(Space { total_bytes, available_bytes })
    }
}

/// Like [`space`], but the total leaves out the free blocks that this process may not use, as `df` does in its percentage.
pub fn usable_space(path: &Path) -> io::Result<Space> {
    #[cfg(not(vltava_sim))]
    {
        let status = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
        let usable_blocks = status.f_blocks.saturating_sub(status.f_bfree).saturating_add(status.f_bavail);
        Ok(Space { total_bytes: bytes(usable_blocks), available_bytes: bytes(status.f_bavail) })
    }
    #[cfg(vltava_sim)]
    space(path)
}

/// Whether a range of a file can probably be read without blocking. Only a sample of its bytes is checked against the
/// page cache. Always true for simulated files.
#[must_use]
pub fn is_in_memory(file: &File, position: u64, length: usize) -> bool {
    /// Linux's default read-ahead.
    #[cfg(not(vltava_sim))]
    const STRIDE: usize = 128 << 10;
    #[cfg(not(vltava_sim))]
    {
        // If the file system does not support the check, assume that the data is cached.
        let is_cached = |offset: usize| {
            crate::os::read_cached(file, &mut [0], position + offset as u64) != Err(rustix::io::Errno::AGAIN)
        };
        (0..length).step_by(STRIDE).all(is_cached) && (length == 0 || is_cached(length - 1))
    }
    #[cfg(vltava_sim)]
    {
        let _ = (file, position, length);
        true
    }
}

#[cfg(not(vltava_sim))]
thread_local! {
    /// Whether this thread may wait for a disk: see [`without_waiting`].
    static MAY_WAIT: std::cell::Cell<bool> = const { std::cell::Cell::new(true) };
}

/// Runs `work`, which must not block this thread on the disk. Within it, [`read_exact_at`] fails with
/// [`io::ErrorKind::WouldBlock`] unless all bytes are cached, as those of simulated files always are. Code that opens a
/// file must check [`may_wait`] first.
pub fn without_waiting<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(not(vltava_sim))]
    let _guard = {
        MAY_WAIT.set(false);
        NonBlockingGuard
    };
    work()
}

/// Whether this thread may block on a disk. False within [`without_waiting`].
#[must_use]
pub fn may_wait() -> bool {
    #[cfg(not(vltava_sim))]
    {
        MAY_WAIT.get()
    }
    #[cfg(vltava_sim)]
    {
        true
    }
}

/// Allows blocking again when dropped. This also covers a panic, after which the thread runs other tasks.
#[cfg(not(vltava_sim))]
struct NonBlockingGuard;

#[cfg(not(vltava_sim))]
impl Drop for NonBlockingGuard {
    fn drop(&mut self) {
        MAY_WAIT.set(true);
    }
}

/// Like [`FileExt::read_exact_at`], but does not block within [`without_waiting`].
pub fn read_exact_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<()> {
    #[cfg(not(vltava_sim))]
    if !MAY_WAIT.get() {
        match crate::os::read_cached(file, buffer, position) {
            Ok(count) if count == buffer.len() => return Ok(()),
            Ok(_) | Err(rustix::io::Errno::AGAIN) => return Err(io::ErrorKind::WouldBlock.into()),
            // If the file system does not support non-blocking reads, fall back to a normal read.
            Err(_) => {}
        }
    }
    file.read_exact_at(buffer, position)
}

/// How many files this process may have open. The simulated machine sets no limit.
#[must_use]
pub fn max_open_files() -> usize {
    #[cfg(not(vltava_sim))]
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(vltava_sim)]
    let limit: Option<u64> = None;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Whether the process or the machine ran out of file descriptors. This is temporary and does not indicate a disk
/// failure.
#[must_use]
pub fn is_too_many_open_files(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Raises the limit on open files as far as the system allows, and returns the new limit.
#[cfg(not(vltava_sim))]
pub fn raise_max_open_files() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    // macOS reports no hard limit, but may refuse a soft limit above its OPEN_MAX.
    const OPEN_MAX: u64 = 10_240;
    if raise(limit.maximum).is_err() && limit.current.is_some_and(|current| current < OPEN_MAX) {
        // If this fails too, the limit is unchanged.
        let _ = raise(Some(OPEN_MAX));
    }
    max_open_files()
}

/// Wrappers for the functions that `clippy.toml` forbids elsewhere. Re-exports would not do, because clippy resolves
/// them.
#[cfg(not(vltava_sim))]
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
mod seam {
    use std::io;
    use std::path::Path;

    /// The whole contents of a file.
    pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    /// Creates or replaces a file. Not durable, and not atomic: see [`super::write_atomically`].
    pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
        std::fs::write(path, contents)
    }

    /// Renames a file or directory, replacing a file of the new name. Durable after [`super::sync_dir`].
    pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    /// Removes a file. Durable after [`super::sync_dir`].
    pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
        std::fs::remove_file(path)
    }
}
