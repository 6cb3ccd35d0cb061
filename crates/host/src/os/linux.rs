//! The Linux system calls.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd as _, RawFd};

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::ReadWriteFlags;
use rustix::process::Signal;

use crate::net::buffers::Limit;

pub fn drop_from_cache(file: &File, position: u64, bytes: NonZeroU64) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, position, Some(bytes), Advice::DontNeed)?)
}

pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?)
}

/// Tells a bind mount from its file system's other mounts. `None` before Linux 5.8.
pub fn mount_id(path: &std::path::Path) -> Option<u64> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    (status.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(status.stx_mnt_id)
}

/// Whether the path is on tmpfs, ramfs or a container's writable layer.
pub fn is_transient(path: &std::path::Path) -> bool {
    const MAGIC_NUMBERS: [i128; 3] = [0x0102_1994, 0x8584_58f6, 0x794c_7630];
    rustix::fs::statfs(path).is_ok_and(|status| MAGIC_NUMBERS.contains(&status.f_type.into()))
}

/// Linux has no call that writes a file's metadata without also flushing the drive.
pub fn write_to_drive(file: &File) -> io::Result<()> {
    file.sync_all()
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

/// Whether no other descriptor of any process refers to the file. Only then does the kernel grant a write lease.
///
/// False with pages above 4 KiB. A socket may still be sending from the cache, whose units can then exceed 2 MiB, and a
/// truncation within one would clear its end.
pub fn is_only_descriptor(file: &File) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: The call takes no pointers.
    #[allow(unsafe_code, reason = "the standard library does not report the page size")]
    if unsafe { libc::sysconf(libc::_SC_PAGESIZE) } != 4096 {
        return false;
    }
    // SAFETY: These commands take an integer, and the descriptor is open.
    #[allow(unsafe_code, reason = "neither the standard library nor rustix wraps leases")]
    let set = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    // A broken lease would send SIGIO, which ends the process. SIGURG is ignored.
    set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_WRLCK) && set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// The bytes in the machine's page cache that are not on disk yet.
pub fn dirty_bytes() -> Option<u64> {
    let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kibibytes = |name: &str| {
        memory.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok())
    };
    Some((kibibytes("Dirty:")? + kibibytes("Writeback:")?) << 10)
}

/// The memory of a socket's receive queue and of its send queue.
pub fn socket_memory(socket: RawFd) -> (usize, usize) {
    let mut info = [0_u32; 6];
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: The kernel writes at most `length` bytes, which is the size of `info`.
    #[allow(unsafe_code, reason = "neither socket2 nor rustix wraps SO_MEMINFO")]
    let _ = unsafe {
        libc::getsockopt(socket, libc::SOL_SOCKET, libc::SO_MEMINFO, info.as_mut_ptr().cast(), &raw mut length)
    };
    let [rmem_alloc, .., wmem_queued] = info;
    (rmem_alloc as usize, wmem_queued as usize)
}

pub fn limit_socket(socket: RawFd, limit: Limit) {
    let int = |bytes: usize| libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    let set = |level, name, value: &[libc::c_int]| {
        // SAFETY: The kernel reads only the bytes of `value`.
        #[allow(unsafe_code, reason = "the wrappers need a borrow of the socket")]
        let _ = unsafe {
            libc::setsockopt(socket, level, name, value.as_ptr().cast(), size_of_val(value) as libc::socklen_t)
        };
    };
    match limit {
        Limit::Unsent(bytes) => set(libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, &[int(bytes)]),
        // The kernel doubles the value.
        Limit::Received(bytes) => set(libc::SOL_SOCKET, libc::SO_RCVBUF, &[int(bytes / 2)]),
        Limit::DiscardOnClose => set(libc::SOL_SOCKET, libc::SO_LINGER, &[1, 0]),
    }
}

/// The names of this process's threads that are running or wait for a CPU.
pub fn runnable_threads() -> Vec<String> {
    let runnable = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        fields.starts_with('R').then(|| name.to_owned())
    };
    std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(runnable).collect()
}

/// How far the coarse monotonic clock is ahead of the precise one, rounded. The kernel's never is.
pub fn scheduler_lead_seconds() -> u64 {
    let [coarse, precise] = [libc::CLOCK_MONOTONIC_COARSE, libc::CLOCK_MONOTONIC].map(|clock| {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: `time` is valid for the call. A failure leaves it zero.
        #[allow(unsafe_code, reason = "rustix bypasses libc, so a preloaded library could not answer")]
        let _ = unsafe { libc::clock_gettime(clock, &raw mut time) };
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    });
    (coarse - precise).round() as u64
}
