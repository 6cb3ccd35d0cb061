//! Disk waits on a thread that may be a worker of the runtime.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that may block on a disk, for a caller that cannot await. If the calling thread is a worker of the runtime, another
/// thread takes over its other tasks first. The calling task still waits.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}
