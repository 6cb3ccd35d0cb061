//! Lets the small appends of one request share a commit.
//!
//! Otherwise the first append would start a commit, and the request would wait for that one and then for another.

use std::sync::Arc;

use smallvec::SmallVec;
use vltava_storage::Flushable;

use super::Partition;
use crate::disk::Disk;

/// With more, the disk should work while the rest of the request is appended.
const MAX_BYTES: usize = 256 << 10;

/// Partitions whose appends need a flush. They are marked dirty together, at the latest when the group is dropped.
#[derive(Default)]
pub struct FlushGroup {
    /// A move flushes a log, so it needs no mark on its new disk.
    partitions: SmallVec<[(Arc<Disk>, Arc<Partition>); 1]>,
    bytes: usize,
}

impl FlushGroup {
    /// Marks the partitions dirty, with one call for each disk, and empties the group. Call it before a wait.
    pub fn request_flushes(&mut self) {
        while let Some(disk) = self.partitions.first().map(|(disk, _)| Arc::clone(disk)) {
            let on_disk = self.partitions.iter().filter(|(other, _)| Arc::ptr_eq(&disk, other));
            disk.flusher.mark_all_dirty(on_disk.map(|(_, partition)| Arc::clone(partition) as Arc<dyn Flushable>));
            self.partitions.retain(|(other, _)| !Arc::ptr_eq(&disk, other));
        }
        self.bytes = 0;
    }

    /// Call it before the next append, whose partition may be locked over a disk that hangs.
    pub fn before_append(&mut self, partition: &Partition) {
        if partition.state.is_locked() {
            self.request_flushes();
        }
    }

    pub(super) fn add(&mut self, partition: &Arc<Partition>, bytes: usize) {
        self.partitions.push((partition.disk(), Arc::clone(partition)));
        self.bytes += bytes;
        if MAX_BYTES <= self.bytes {
            self.request_flushes();
        }
    }
}

impl Drop for FlushGroup {
    fn drop(&mut self) {
        self.request_flushes();
    }
}
