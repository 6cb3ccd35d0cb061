//! Decides how large a journal file may be (ADR 8). Owns no file or clock.
//!
//! Recycling a file takes a sync for each log in it. The file therefore grows with the number of those logs, which keeps
//! the syncs per journaled byte constant. It grows only as commits fill it.

use std::time::Duration;

/// A file's first size.
pub(super) const MIN_BYTES: u64 = if cfg!(vltava_sim) { 2 << 10 } else { 1 << 20 };

/// The limit for few logs, and below `storage.version` 2. A file never shrinks below it.
pub(super) const BASE_BYTES: u64 = if cfg!(vltava_sim) { 8 << 10 } else { 64 << 20 };

const MAX_BYTES: u64 = if cfg!(vltava_sim) { 32 << 10 } else { 1 << 30 };

pub(super) const BYTES_PER_LOG: u64 = if cfg!(vltava_sim) { 8 << 10 } else { 512 << 10 };

const MIN_STEP_BYTES: u64 = if cfg!(vltava_sim) { 1 << 10 } else { 128 << 10 };

/// A file grows only if the usable space at its last recycling was this many times its new size.
const FREE_SPACE_FACTOR: u64 = 32;

/// The same, where no segment needs that space.
const OWN_VOLUME_FREE_SPACE_FACTOR: u64 = 4;

/// A file shrinks once it has not [needed](is_needed) its size for this long.
const SHRINK_AFTER: Duration = Duration::from_secs(if cfg!(vltava_sim) { 0 } else { 300 });

/// What the operator can do if larger files would not help.
pub(super) const OVERLOAD_REMEDY: &str = "use a faster disk, or spread the partitions over more disks or brokers";

/// The space that is available to a journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub usable_bytes: u64,
    pub is_own_volume: bool,
    pub allows_large_files: bool,
}

impl Space {
    /// The largest size of one file. Zero if there is no space for one.
    pub fn max_file_bytes(self) -> u64 {
        let factor = if self.is_own_volume { OWN_VOLUME_FREE_SPACE_FACTOR } else { FREE_SPACE_FACTOR };
        let max_bytes = if self.allows_large_files { MAX_BYTES } else { BASE_BYTES };
        max_bytes.min(self.usable_bytes / factor / MIN_BYTES * MIN_BYTES)
    }

    /// Whether a file should shrink to [`BASE_BYTES`]. Its own growth has reduced the space, so it may keep twice its share.
    pub fn is_oversized(self, size: u64, unneeded_for: Option<Duration>) -> bool {
        BASE_BYTES < size && (2 * self.max_file_bytes() < size || Some(SHRINK_AFTER) <= unneeded_for)
    }

    /// What the operator can do if files with entries of this many logs are often full.
    pub fn remedy(self, logs: usize) -> &'static str {
        let would_grow = |other: Self| limit(logs, self.max_file_bytes()) < limit(logs, other.max_file_bytes());
        if would_grow(Self { usable_bytes: u64::MAX, ..self }) {
            "free space on its disk, so that it can grow"
        } else if would_grow(Self { allows_large_files: true, ..self }) {
            "run `vltava features upgrade`, so that it can grow"
        } else {
            OVERLOAD_REMEDY
        }
    }
}

/// The size at which a file with entries of this many logs is full.
pub(super) fn limit(logs: usize, max_file_bytes: u64) -> u64 {
    (logs as u64 * BYTES_PER_LOG).max(BASE_BYTES).min(max_file_bytes)
}

/// Whether a large file uses enough of its size to keep it.
pub(super) fn is_needed(size: u64, used_bytes: u64) -> bool {
    BASE_BYTES.max(size / 4) < used_bytes
}

/// The size to which a file grows for a commit. Each step takes several writes, for which that commit waits.
pub(super) const fn grown(needed_bytes: u64) -> u64 {
    needed_bytes.next_multiple_of(if needed_bytes <= BASE_BYTES { MIN_STEP_BYTES } else { MIN_BYTES })
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use super::*;

    const fn space(gib: u64) -> Space {
        Space { usable_bytes: gib << 30, is_own_volume: false, allows_large_files: true }
    }

    #[test]
    fn the_limit_follows_the_logs_up_to_the_caps() {
        let mib = |logs, space: Space| limit(logs, space.max_file_bytes()) >> 20;
        assert_eq!([0, 128, 500, 2_000, 50_000].map(|logs| mib(logs, space(100))), [64, 64, 250, 1_000, 1_024]);
        assert_eq!([0, 1, 8].map(|gib| mib(5_000, space(gib))), [0, 32, 256]);
        assert_eq!(mib(5_000, Space { is_own_volume: true, ..space(2) }), 512);
        assert_eq!(mib(5_000, Space { allows_large_files: false, ..space(100) }), 64);
    }

    #[test]
    fn the_remedy_names_what_limits_the_journal() {
        assert!(space(0).remedy(0).starts_with("free space"));
        assert!(space(8).remedy(2_000).starts_with("free space"));
        assert!(space(8).remedy(100).starts_with("use a faster disk"));
        assert!(space(100).remedy(5_000).starts_with("use a faster disk"));
        let unfinalized = Space { allows_large_files: false, ..space(100) };
        assert_eq!([100, 2_000].map(|logs| unfinalized.remedy(logs).contains("features upgrade")), [false, true]);
    }

    #[test]
    fn only_a_large_file_shrinks_when_the_disk_fills_or_the_load_ends() {
        assert_eq!([30, 16, 15].map(|gib| space(gib).is_oversized(MAX_BYTES, None)), [false, false, true]);
        let after = |seconds| space(100).is_oversized(MAX_BYTES, Some(Duration::from_secs(seconds)));
        assert_eq!([299, 300].map(after), [false, true]);
        assert!(!space(0).is_oversized(BASE_BYTES, Some(Duration::MAX)));
    }
}
