//! Settings of glibc's allocator.

use libc::c_int;

/// Smaller buffers, which include a frame with a few batches of the default maximum size, come from an arena.
const MMAP_THRESHOLD_BYTES: c_int = 4 << 20;

/// The free memory that an arena keeps at its end. By default it is twice the largest buffer, so a busy broker returns its
/// record buffers to the kernel many times a second and faults them in again.
const TRIM_THRESHOLD_BYTES: c_int = 16 << 20;

/// A small container on a large machine cannot afford the free memory of an arena for each core.
const MEMORY_PER_ARENA_BYTES: u64 = 256 << 20;

/// Limits the number of arenas, their largest buffer and the free memory that they keep. A limit that the operator has set
/// stays. Call it before any thread starts.
///
/// The default is eight arenas per core. Work moves between threads that wait for disks, and each arena keeps the most
/// memory that its threads ever used, so a busy broker would grow to more than twice its working set.
pub fn configure() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let affordable = vltava_host::memory::limit_bytes() / MEMORY_PER_ARENA_BYTES;
    let arenas = c_int::try_from(affordable.min(cores as u64).max(2)).unwrap_or(c_int::MAX);
    let tunables = std::env::var("GLIBC_TUNABLES").unwrap_or_default();
    for (parameter, value, tunable, variable) in [
        (libc::M_ARENA_MAX, arenas, "arena_max", "MALLOC_ARENA_MAX"),
        (libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES, "mmap_threshold", "MALLOC_MMAP_THRESHOLD_"),
        (libc::M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES, "trim_threshold", "MALLOC_TRIM_THRESHOLD_"),
    ] {
        if !tunables.contains(tunable) && std::env::var_os(variable).is_none() {
            // SAFETY: `mallopt` takes no pointers and checks the value. If it refuses, the default stays.
            #[allow(unsafe_code, reason = "neither the standard library nor rustix wraps mallopt")]
            let _ = unsafe { libc::mallopt(parameter, value) };
        }
    }
}
