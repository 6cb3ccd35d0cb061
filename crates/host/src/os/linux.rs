//! The Linux system calls.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd as _};

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::ReadWriteFlags;
use rustix::process::Signal;

pub fn drop_from_cache(file: &File, position: u64, bytes: NonZeroU64) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, position, Some(bytes), Advice::DontNeed)?)
}

pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?)
}

pub fn sync_file_system(directory: &File) -> io::Result<bool> {
    rustix::fs::syncfs(directory)?;
    Ok(true)
}

/// Reads from the page cache only. Fails with `EAGAIN` if the first byte is not cached.
pub fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> rustix::io::Result<usize> {
    rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT)
}

pub fn send_file(socket: impl AsFd, file: &File, mut position: u64, length: usize) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(&mut position), length)?)
}

pub fn terminate_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?)
}

pub fn start_writeback(file: &File, position: u64, bytes: u64) {
    let (Ok(position), Ok(bytes)) = (position.try_into(), bytes.try_into()) else { return };
    // SAFETY: The call takes no pointers, and the descriptor is open.
    #[allow(unsafe_code, reason = "neither the standard library nor rustix wraps sync_file_range")]
    let _ = unsafe { libc::sync_file_range(file.as_raw_fd(), position, bytes, libc::SYNC_FILE_RANGE_WRITE) };
}

/// The bytes in the machine's page cache that are not on disk yet.
pub fn dirty_bytes() -> Option<u64> {
    let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kibibytes = |name: &str| {
        memory.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok())
    };
    Some((kibibytes("Dirty:")? + kibibytes("Writeback:")?) << 10)
}
