//! The Linux system calls.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::ReadWriteFlags;
use rustix::process::Signal;

pub fn drop_from_cache(file: &File, position: u64, bytes: NonZeroU64) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, position, Some(bytes), Advice::DontNeed)?)
}

pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?)
}

pub fn sync_file_system(path: &Path) -> io::Result<bool> {
    rustix::fs::syncfs(File::open(path)?)?;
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
