//! Settings of glibc's allocator.

/// Limits the allocator to one arena per core, unless the operator has set a limit. Call it before any thread starts.
///
/// The default is eight per core. Work moves between threads that wait for disks, and each arena keeps the most memory that
/// its threads ever used, so a busy broker would grow to more than twice its working set.
pub fn limit_arenas() {
    let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("arena_max"));
    if is_tuned || std::env::var_os("MALLOC_ARENA_MAX").is_some() {
        return;
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let arenas = libc::c_int::try_from(cores.max(2)).unwrap_or(libc::c_int::MAX);
    // SAFETY: `mallopt` takes no pointers and accepts any positive limit. If it refuses, the default stays.
    #[allow(unsafe_code, reason = "neither the standard library nor rustix wraps mallopt")]
    let _ = unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas) };
}
