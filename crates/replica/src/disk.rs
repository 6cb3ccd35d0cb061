//! A log directory in service: its flusher, its failure state and its free space.
//!
//! A full disk is not a failed disk. A failed disk stays offline until the broker restarts. A full one rejects appends,
//! continues with reads, deletions and metadata, and accepts appends again when it has space.

mod cleaner_space;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use vltava_host::events::emit;
use vltava_protocol::batch::Origin;
use vltava_storage::{Flusher, LogDir, StorageError};
use vltava_types::TopicPartition;

use crate::cold_reads::ColdReads;
use crate::events::LogDirEvent;
pub(crate) use cleaner_space::CleanerSpace;

/// A disk is [short of space](FreeSpace::is_short) if it is this full, and has less than this many bytes beyond its
/// reserve.
const SHORT_PERCENT: u64 = 90;
const SHORT_BYTES: usize = 2 << 30;

/// A log directory in service, with the state that all of its logs share.
pub struct Disk {
    pub log_dir: Arc<LogDir>,
    pub flusher: Flusher,
    /// The flush timeout: the disk counts as hung if no flush completes for this long, and its leaders step down. It
    /// equals `replica.lag.time.max.ms`, because a disk that is merely slow can take seconds for a large segment, and
    /// so can the other replicas' disks.
    pub patience: Duration,
    pub cold_reads: ColdReads,
    /// The free space.
    pub room: FreeSpace,
    /// An I/O error occurred, and the disk is no longer used. A retried flush could succeed without having written the
    /// data.
    pub has_failed: AtomicBool,
    /// Notified at the first failure.
    pub failure: Arc<Notify>,
    /// Held while log start offsets are checkpointed, so that partitions are notified in the order of the writes.
    pub log_start_checkpoint: Mutex<()>,
}

impl Disk {
    /// Handles a storage error. An I/O error fails the disk. A lack of space stops appends until the next
    /// [`Disk::refresh_free_space`].
    pub fn on_error(&self, error: &StorageError) {
        if error.is_full() {
            self.room.exhaust();
        }
        match error {
            StorageError::Full { .. } => self.log_if_changed(true),
            StorageError::TooManyFiles { .. } => {
                tracing::warn!(
                    log_dir = %self.log_dir.path().display(), %error,
                    "too many open files: rejecting appends temporarily"
                );
            }
            _ => {}
        }
        if error.is_io() && !self.has_failed.swap(true, Ordering::AcqRel) {
            tracing::error!(
                name: "has-own-check",
                log_dir = %self.log_dir.path().display(), %error, "log directory failed"
            );
            emit(LogDirEvent::Failed(error).at(&self.log_dir));
            self.log_dir.journal().save_if_volume_failed(error);
            self.log_dir.mark_failed();
            self.failure.notify_one();
        }
    }

    /// Whether flushes have stopped completing. A hung disk may never return an error.
    pub fn hangs(&self) -> bool {
        self.flusher.stalled_for() > self.patience
    }

    /// Measures the free space.
    pub fn refresh_free_space(&self) {
        // If the file system does not report its space, assume that it is not full.
        let space = vltava_host::fs::usable_space(self.log_dir.path()).ok();
        self.room.total_bytes.store(space.map_or(0, |space| space.total_bytes), Ordering::Release);
        self.room.set_measured(space.map(|space| space.available_bytes));
        self.log_if_changed(self.room.refuses_clients());
    }

    fn log_if_changed(&self, is_full: bool) {
        if self.room.is_full.swap(is_full, Ordering::AcqRel) == is_full {
            return;
        }
        emit(if is_full { LogDirEvent::Full } else { LogDirEvent::HasSpace }.at(&self.log_dir));
        let log_dir = self.log_dir.path().display();
        let reserve_bytes = self.room.reserve_bytes;
        if is_full {
            tracing::warn!(
                %log_dir, reserve_bytes, "the log directory is full: rejecting appends until space is freed"
            );
        } else {
            tracing::info!(%log_dir, reserve_bytes, "the log directory has free space again: accepting appends");
        }
    }
}

/// The source of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Client,
    Coordinator,
    Follower,
}

impl From<Origin> for Writer {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Client => Self::Client,
            Origin::Coordinator => Self::Coordinator,
        }
    }
}

/// The free space of a file system: the last measurement, minus the bytes appended since.
pub struct FreeSpace {
    free_bytes: AtomicI64,
    /// Zero if it is not known.
    total_bytes: AtomicU64,
    /// `vltava.disk.reserve.bytes`.
    reserve_bytes: i64,
    /// The total size of the unfinished cleaned segments: see [`CleanerSpace`].
    cleaning_bytes: AtomicI64,
    /// The state that was logged last.
    is_full: AtomicBool,
    /// The largest client append that was rejected and still does not fit. The free space can exceed the reserve by up
    /// to this much while the disk is effectively full.
    rejected_bytes: AtomicUsize,
    /// As of the last measurement.
    refuses_clients: AtomicBool,
    /// The followers that had no space for their leader's records.
    stalled: Mutex<BTreeSet<TopicPartition>>,
}

impl FreeSpace {
    /// The space is unlimited until the first measurement.
    #[must_use]
    pub fn new(reserve_bytes: u64) -> Self {
        Self {
            free_bytes: AtomicI64::new(i64::MAX),
            total_bytes: AtomicU64::new(0),
            reserve_bytes: i64::try_from(reserve_bytes).unwrap_or(i64::MAX),
            cleaning_bytes: AtomicI64::new(0),
            is_full: AtomicBool::new(false),
            rejected_bytes: AtomicUsize::new(0),
            refuses_clients: AtomicBool::new(false),
            stalled: Mutex::default(),
        }
    }

    /// Whether `bytes` may be appended.
    #[must_use]
    pub fn admits(&self, writer: Writer, bytes: usize) -> bool {
        let free_bytes = self.free_bytes.load(Ordering::Acquire);
        // What the cleaner takes from the reserve does not count against the other writers.
        let lent_bytes = if free_bytes < 0 { 0 } else { self.lent_bytes() };
        admits(free_bytes.saturating_add(lent_bytes), self.reserve_bytes, writer, bytes)
    }

    /// Like [`FreeSpace::admits`], and records the size of a rejected client append.
    pub(crate) fn admits_on_leader(&self, writer: Writer, bytes: usize) -> bool {
        let is_admitted = self.admits(writer, bytes);
        if !is_admitted && writer == Writer::Client {
            self.rejected_bytes.fetch_max(bytes, Ordering::AcqRel);
        }
        is_admitted
    }

    /// Whether the disk is too full for client appends, so that other brokers should lead its partitions.
    pub(crate) fn refuses_clients(&self) -> bool {
        self.refuses_clients.load(Ordering::Acquire)
    }

    /// Whether at least `percent` of the file system is used or reserved.
    pub(crate) fn is_fuller_than(&self, percent: u64) -> bool {
        let free_bytes = self.free_bytes.load(Ordering::Acquire).saturating_sub(self.reserve_bytes).max(0);
        free_bytes.unsigned_abs() < self.total_bytes.load(Ordering::Acquire) / 100 * 100_u64.saturating_sub(percent)
    }

    /// Whether the disk is full or about to be. Retention then runs at once, and deleted files are removed without delay.
    pub(crate) fn is_short(&self) -> bool {
        !self.admits(Writer::Client, SHORT_BYTES) && (self.is_fuller_than(SHORT_PERCENT) || self.refuses_clients())
    }

    /// Records that a follower has stopped fetching until there is space.
    pub(crate) fn on_stalled(&self, partition: TopicPartition) {
        self.stalled.lock().insert(partition);
    }

    pub(crate) fn is_stalled(&self, partition: TopicPartition) -> bool {
        self.stalled.lock().contains(&partition)
    }

    /// Subtracts appended bytes from the free space.
    pub fn on_appended(&self, bytes: usize) {
        self.free_bytes.fetch_sub(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::AcqRel);
    }

    fn set_measured(&self, available_bytes: Option<u64>) {
        let free_bytes = available_bytes.map_or(i64::MAX, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        self.free_bytes.store(free_bytes, Ordering::Release);
        let has_free_space = self.admits(Writer::Client, self.rejected_bytes.load(Ordering::Acquire));
        self.refuses_clients.store(!has_free_space, Ordering::Release);
        if has_free_space {
            self.rejected_bytes.store(0, Ordering::Release);
        }
        if self.admits(Writer::Follower, 0) {
            self.stalled.lock().clear();
        }
    }

    /// Records that a write failed for lack of space, whatever the last measurement was.
    fn exhaust(&self) {
        self.free_bytes.store(-1, Ordering::Release);
    }
}

/// Clients may not use the reserve. Coordinators and followers may use half of it, for two reasons. Consumers can
/// commit offsets while producers are blocked. And if the replicas' disks fill at the same rate, the leader stops
/// first, so its records are replicated and no follower leaves the ISR. The other half is for compaction, indexes,
/// checkpoints, and the metadata log if it shares the disk.
const fn admits(free_bytes: i64, reserve_bytes: i64, writer: Writer, bytes: usize) -> bool {
    let kept = match writer {
        Writer::Client => reserve_bytes,
        Writer::Coordinator | Writer::Follower => reserve_bytes / 2,
    };
    let left = free_bytes.saturating_sub(kept);
    left >= 0 && bytes as u64 <= left.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::{FreeSpace, Writer, admits};

    #[test]
    fn clients_may_not_use_the_reserve_and_other_writers_may_use_half() {
        for (free, client, other) in [(300, true, true), (200, true, true), (199, false, true), (99, false, false)] {
            assert_eq!(admits(free, 100, Writer::Client, 100), client, "{free}");
            assert_eq!(admits(free, 100, Writer::Coordinator, 100), other, "{free}");
            assert_eq!(admits(free, 100, Writer::Follower, 100), other, "{free}");
        }
        assert!(admits(i64::MAX, i64::MAX, Writer::Client, 0));
        assert!(!admits(i64::MIN, i64::MAX, Writer::Client, 0));
    }

    #[test]
    fn a_directory_is_full_until_a_rejected_batch_fits() {
        let space = FreeSpace::new(100);
        let rejects_at = |available_bytes| {
            space.set_measured(Some(available_bytes));
            space.refuses_clients()
        };
        assert_eq!([99, 130].map(rejects_at), [true, false]);
        assert!(!space.admits_on_leader(Writer::Client, 50));
        assert_eq!([130, 149, 150, 130].map(rejects_at), [true, true, false, false]);
    }

    #[test]
    fn appends_reduce_the_measured_free_space() {
        let space = FreeSpace::new(100);
        assert!(space.admits(Writer::Client, 1 << 40), "the space is not measured yet");
        space.set_measured(Some(1_000));
        assert!(space.admits(Writer::Client, 900));
        assert!(!space.admits(Writer::Client, 901));
        space.on_appended(850);
        assert!(!space.admits(Writer::Client, 100));
        assert!(space.admits(Writer::Follower, 100));
        space.set_measured(Some(1_000));
        assert!(space.admits(Writer::Client, 900));
        space.set_measured(None);
        assert!(space.admits(Writer::Client, 1 << 40), "unknown free space counts as unlimited");
    }

    #[test]
    fn an_exhausted_disk_rejects_appends_until_the_next_measurement_even_without_a_reserve() {
        let space = FreeSpace::new(0);
        space.set_measured(Some(1));
        space.exhaust();
        for writer in [Writer::Client, Writer::Coordinator, Writer::Follower] {
            assert!(!space.admits(writer, 0));
        }
        space.set_measured(Some(1));
        assert!(space.admits(Writer::Client, 1));
        assert!(!space.admits(Writer::Client, 2));
    }
}
