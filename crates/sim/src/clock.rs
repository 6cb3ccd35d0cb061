//! Makes the operating system's clocks return simulated time on the simulation's thread.
//!
//! Brokers read the time from `vltava_host::clock` and from tokio, which the simulator drives. Some libraries call the
//! operating system instead: h2 to expire closed streams, and tokio outside a runtime. Without this override, a run
//! would depend on the speed of the machine.

use std::cell::Cell;
use std::ffi::c_int;
use std::time::Duration;

/// Far enough from zero that subtracting from an `Instant` cannot underflow.
const MONOTONIC_START: Duration = Duration::from_secs(1_000_000);

thread_local! {
    /// The simulated time since the start, while this thread runs a simulation.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Sets the simulated time since the start for this thread's clocks. `None` restores real time.
pub(crate) fn set(elapsed: Option<Duration>) {
    ELAPSED.set(elapsed);
}

/// Overrides the C library's function for the whole program.
///
/// # Safety
/// `time` must point to a writable `timespec`, as POSIX requires of every caller.
#[allow(unsafe_code, reason = "the standard library has no other seam for its clocks")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let Some(elapsed) = ELAPSED.get() else {
        // SAFETY: the arguments are passed through unchanged, and the caller guarantees that `time` is writable.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    };
    let start = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => crate::cluster::EPOCH,
        _ => MONOTONIC_START,
    };
    let now = start + elapsed;
    // SAFETY: the caller guarantees that `time` is writable.
    unsafe { time.write(libc::timespec { tv_sec: now.as_secs() as i64, tv_nsec: i64::from(now.subsec_nanos()) }) };
    0
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "these clocks are under test")]
mod tests {
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_standard_library_sees_simulated_time_and_then_real_time_again() {
        let real = SystemTime::now();
        set(Some(Duration::ZERO));
        let began = Instant::now();
        let epoch = SystemTime::now();
        set(Some(Duration::from_secs(90)));
        assert_eq!(began.elapsed(), Duration::from_secs(90));
        assert_eq!(epoch.duration_since(UNIX_EPOCH).ok(), Some(crate::cluster::EPOCH));
        set(None);
        assert!(real <= SystemTime::now());
    }
}
