//! Deprecated names that keep released programs compiling. Each is re-exported at its old path.

pub mod ring;

use std::future::Future;
use std::io;

#[deprecated(since = "0.1.2", note = "renamed to `critical`")]
pub fn vital<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    crate::task::critical(name, task)
}

#[deprecated(since = "0.1.2", note = "renamed to `is_too_many_open_files`")]
#[must_use]
pub fn are_too_many_open(error: &io::Error) -> bool {
    crate::fs::is_too_many_open_files(error)
}

#[deprecated(since = "0.1.6", note = "use `SyncBatch`, which works on every platform")]
pub const HAS_FILE_SYSTEM_SYNC: bool = cfg!(any(vltava_sim, all(target_os = "linux", not(feature = "portable"))));

#[deprecated(since = "0.1.6", note = "on FUSE it succeeds without reaching the disk; use `SyncBatch`")]
#[expect(deprecated, reason = "both go together")]
#[cfg_attr(vltava_sim, track_caller)]
pub fn sync_file_system(path: &std::path::Path) -> io::Result<bool> {
    crate::fs::Directory::open(path)?.sync_file_system()
}

#[deprecated(since = "0.1.6", note = "use `SyncBatch`, which always reports errors")]
#[must_use]
pub fn does_file_system_sync_report_errors() -> bool {
    // Linux 5.8 introduced both.
    #[cfg(not(vltava_sim))]
    return crate::os::mount_id(std::path::Path::new("/")).is_some();
    #[cfg(vltava_sim)]
    return true;
}

#[deprecated(since = "0.1.6", note = "use `SyncBatch`, which writes no other files")]
#[must_use]
pub fn is_file_system_sync_cheap() -> bool {
    cfg!(vltava_sim) || crate::fs::dirty_bytes().is_some_and(|bytes| bytes <= 128 << 20)
}
