//! The log directories as DescribeLogDirs reports them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_types::DirectoryId;

use super::log_dirs::LogDirs;
use super::moves::{FutureReplica, LogMover};
use crate::disk::Disk;
use crate::partition::Partition;

/// A log directory as DescribeLogDirs reports it.
pub struct LogDirStatus {
    pub path: PathBuf,
    pub directory_id: DirectoryId,
    pub online: bool,
    /// The size of the file system, if it reports one.
    pub total_bytes: Option<u64>,
    /// The free space of the file system, if it reports it.
    pub usable_bytes: Option<u64>,
    pub partitions: Vec<Arc<Partition>>,
    /// Replicas that are being moved here from another directory.
    pub futures: Vec<FutureReplica>,
}

/// Describes every configured directory. Those that were offline at start-up come last.
pub(crate) fn describe(log_dirs: &LogDirs, partitions: &[Arc<Partition>], mover: &LogMover) -> Vec<LogDirStatus> {
    let status = |disk: &Arc<Disk>| {
        let space = vltava_host::fs::space(disk.log_dir.path()).ok();
        LogDirStatus {
            path: disk.log_dir.path().to_owned(),
            directory_id: disk.log_dir.directory_id(),
            online: !disk.has_failed.load(Ordering::Acquire),
            total_bytes: space.map(|space| space.total_bytes),
            usable_bytes: space.map(|space| space.available_bytes),
            partitions: partitions.iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk)).cloned().collect(),
            futures: mover.future_replicas_on(disk),
        }
    };
    let unloaded = log_dirs.configured().iter().filter(|path| log_dirs.disk_at(path).is_none());
    let offline_at_start = unloaded.map(|path| LogDirStatus {
        path: path.clone(),
        directory_id: DirectoryId::ZERO,
        online: false,
        total_bytes: None,
        usable_bytes: None,
        partitions: vec![],
        futures: vec![],
    });
    log_dirs.disks().iter().map(status).chain(offline_at_start).collect()
}
