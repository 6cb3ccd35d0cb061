//! Fallbacks that use POSIX calls only.

use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, RawFd};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use rustix::process::{Signal, getpid, getppid, kill_process};

use crate::net::buffers::Limit;

const MAX_COPY_BYTES: usize = 256 << 10;

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub const fn mount_id(_path: &std::path::Path) -> Option<u64> {
    None
}

pub const fn is_transient(_path: &std::path::Path) -> bool {
    false
}

/// No portable call evicts pages, so later reads may still come from the page cache.
pub fn drop_from_cache(_file: &File, _position: u64, _bytes: NonZeroU64) -> io::Result<()> {
    Ok(())
}

/// Writes zeros, because `ftruncate` would leave a sparse file that reserves nothing.
pub fn allocate(mut file: &File, bytes: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(bytes), &mut file)?;
    file.sync_data()
}

/// A plain `fsync`. On macOS it leaves the data in the drive's cache, whereas [`File::sync_all`] is `F_FULLFSYNC`.
pub fn write_to_drive(file: &File) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
}

/// An ordinary read, which blocks if the data is not cached.
pub fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> rustix::io::Result<usize> {
    rustix::io::pread(file, buffer, position)
}

/// Copies through a buffer. The next call reads again what the socket did not accept.
pub fn send_file(socket: impl AsFd, file: &File, position: u64, length: usize) -> io::Result<usize> {
    let mut buffer = vec![0; length.min(MAX_COPY_BYTES)];
    match file.read_at(&mut buffer, position)? {
        0 => Ok(0),
        count => Ok(rustix::io::write(socket, &buffer[..count])?),
    }
}

/// Polls the parent's id, which changes when the process is orphaned.
pub fn terminate_with_parent() -> io::Result<()> {
    let parent = getppid();
    std::thread::Builder::new().name("parent-watch".to_owned()).spawn(move || {
        while getppid() == parent {
            std::thread::sleep(PARENT_POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::TERM).expect("a process may signal itself");
    })?;
    Ok(())
}

/// No portable call starts writeback without waiting for it.
pub fn start_writeback(_file: &File, _position: u64, _bytes: u64) {}

/// No portable call tells.
pub fn is_only_descriptor(_file: &File) -> bool {
    false
}

/// No portable call reports them.
pub fn dirty_bytes() -> Option<u64> {
    None
}

/// No portable call reports it.
pub fn socket_memory(_socket: RawFd) -> (usize, usize) {
    (0, 0)
}

/// Buffers that cannot be measured are left to the system.
pub fn limit_socket(_socket: RawFd, _limit: Limit) {}

/// No portable call reports a thread's state.
pub fn runnable_threads() -> Vec<String> {
    Vec::new()
}

/// The scheduler runs on the monotonic clock itself.
pub const fn scheduler_lead_seconds() -> u64 {
    0
}
