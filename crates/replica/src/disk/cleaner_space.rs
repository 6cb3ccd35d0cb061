//! The free space that compaction may use.
//!
//! A cleaned segment must be complete before its sources can be deleted. It may take the space beyond the reserve, and a
//! quarter of the reserve, so that compaction can free a full disk. No other writer may use that quarter, so what the
//! cleaner takes from it causes no rejected append.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Disk, FreeSpace};

/// The space that the unfinished segment of one pass takes. Drop it after that segment's files are removed.
pub(crate) struct CleanerSpace {
    disk: Arc<Disk>,
    bytes: i64,
}

impl CleanerSpace {
    pub fn new(disk: Arc<Disk>) -> Self {
        Self { disk, bytes: 0 }
    }

    pub const fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    /// Records the size of the unfinished segment. It falls when the segment is swapped in or removed.
    pub fn set_used(&mut self, bytes: u64) {
        let bytes = i64::try_from(bytes).expect("a segment is smaller than 2 GiB");
        let growth = bytes - std::mem::replace(&mut self.bytes, bytes);
        self.disk.room.cleaning_bytes.fetch_add(growth, Ordering::AcqRel);
        if growth < 0 {
            self.disk.refresh_free_space();
        } else {
            self.disk.room.free_bytes.fetch_sub(growth, Ordering::AcqRel);
        }
    }
}

impl Drop for CleanerSpace {
    fn drop(&mut self) {
        self.set_used(0);
    }
}

impl FreeSpace {
    /// How many more bytes compaction may write.
    pub(crate) fn for_cleaner(&self) -> u64 {
        let cleaning_bytes = self.cleaning_bytes.load(Ordering::Acquire);
        for_cleaner(self.free_bytes.load(Ordering::Acquire), self.reserve_bytes, cleaning_bytes)
    }

    /// The part of the reserve that the unfinished cleaned segments take.
    pub(super) fn lent_bytes(&self) -> i64 {
        self.cleaning_bytes.load(Ordering::Acquire).min(self.reserve_bytes / 4)
    }
}

/// The last quarter of the reserve always stays free.
fn for_cleaner(free_bytes: i64, reserve_bytes: i64, cleaning_bytes: i64) -> u64 {
    let free_bytes = free_bytes.saturating_add(cleaning_bytes);
    let quarter = reserve_bytes / 4;
    let beyond_reserve = free_bytes.saturating_sub(reserve_bytes).max(0);
    let of_reserve = free_bytes.saturating_sub(quarter).clamp(0, quarter);
    u64::try_from(beyond_reserve + of_reserve - cleaning_bytes).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::super::{FreeSpace, Writer};
    use super::for_cleaner;

    #[test]
    fn the_cleaner_may_use_a_quarter_of_the_reserve_even_after_followers_have_used_their_half() {
        let available = [1_000, 101, 100, 50, 30, 25, -1].map(|free_bytes| for_cleaner(free_bytes, 100, 0));
        assert_eq!(available, [925, 26, 25, 25, 5, 0, 0]);
        assert_eq!(for_cleaner(80, 100, 20), 5, "its own output does not renew the quarter");
        assert_eq!([for_cleaner(70, 0, 0), for_cleaner(i64::MAX, 0, 0)], [70, i64::MAX.unsigned_abs()]);
    }

    #[test]
    fn what_the_cleaner_takes_from_the_reserve_rejects_no_append() {
        let space = FreeSpace::new(100);
        space.cleaning_bytes.store(25, Ordering::Release);
        space.set_measured(Some(110 - 25));
        assert!(space.admits(Writer::Client, 10) && !space.admits(Writer::Client, 11));
        space.exhaust();
        assert!(!space.admits(Writer::Follower, 0));
    }
}
