//! Journaled segments are synced a little at a time. Otherwise a checkpoint would send a whole journal's worth of
//! segment data to the disk at once, and commits would queue behind it. Durability never depends on these syncs.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::JournalAppend;
use crate::StorageError;
use crate::lazy_file::LazyFile;

/// A segment is synced whenever journaled appends cross a multiple of this size.
const STEP_BYTES: u64 = if cfg!(vltava_sim) { 2 << 10 } else { 512 << 10 };

/// Further segments are left to the next checkpoint.
const MAX_QUEUED_SEGMENTS: usize = 256;

/// The segments that are due, each at most once.
#[derive(Debug, Default)]
pub(super) struct WriteBehind(Mutex<VecDeque<Arc<LazyFile>>>);

impl WriteBehind {
    /// Returns whether a segment became due.
    pub fn on_committed(&self, appends: &[&JournalAppend]) -> bool {
        let mut has_new = false;
        for append in appends.iter().filter(|append| completes_a_step(append)) {
            has_new |= self.push(&append.segment);
        }
        has_new
    }

    pub fn pop(&self) -> Option<Arc<LazyFile>> {
        self.0.lock().pop_front()
    }

    fn push(&self, segment: &Arc<LazyFile>) -> bool {
        let mut due = self.0.lock();
        let is_added = due.len() < MAX_QUEUED_SEGMENTS && !due.iter().any(|queued| Arc::ptr_eq(queued, segment));
        due.extend(is_added.then(|| Arc::clone(segment)));
        is_added
    }
}

/// Syncs a segment, and fails only if the disk does. A segment that cannot be opened was deleted, or is left to the
/// checkpoint.
pub(super) fn write_back(segment: &LazyFile) -> Result<(), StorageError> {
    segment.sync_data().or_else(|error| segment.check_no_sync_failed().map_err(|_| error))
}

fn completes_a_step(append: &JournalAppend) -> bool {
    let step = |position: u64| position / STEP_BYTES;
    append.chunks.iter().any(|chunk| step(chunk.position) < step(chunk.position + chunk.bytes.len() as u64))
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use std::sync::Arc;

    use vltava_types::{Offset, TopicId};

    use super::{JournalAppend, LazyFile, STEP_BYTES, WriteBehind, write_back};
    use crate::Journal;

    #[test]
    fn a_segment_is_due_once_when_an_append_completes_a_step() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let segment = Arc::new(LazyFile::create_or_open(directory.path().join("segment")).expect("created").0);
        let journal = Journal::new(directory.path());
        journal.enable(0);
        let write_behind = WriteBehind::default();
        let commit_100_bytes_at = |position| {
            let chunk = journal.buffer(position, Offset(0)..Offset(1), &[0; 100]).expect("there is memory");
            write_behind.on_committed(&[&JournalAppend {
                log: "orders-0".into(),
                topic_id: TopicId::from_random([1; 16]),
                segment_base_offset: Offset(0),
                segment: Arc::clone(&segment),
                chunks: vec![Arc::new(chunk)],
                releases_seen: 0,
            }])
        };
        let positions = [0, STEP_BYTES - 101, STEP_BYTES - 100, STEP_BYTES, 2 * STEP_BYTES - 1];
        assert_eq!(positions.map(commit_100_bytes_at), [false, false, true, false, false]);
        assert!(write_behind.pop().is_some());
        assert!(write_behind.pop().is_none());
        assert!(commit_100_bytes_at(3 * STEP_BYTES - 1));
    }

    #[test]
    fn a_deleted_segment_does_not_fail_the_directory() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (segment, _) = LazyFile::create_or_open(directory.path().join("segment")).expect("created");
        segment.close();
        vltava_host::fs::remove_file(segment.path()).expect("removed");
        assert!(segment.sync_data().is_err());
        assert!(write_back(&segment).is_ok());
    }

    /// `fdatasync` fails on `/dev/null`.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_failed_sync_fails_the_directory() {
        let (segment, _) = LazyFile::create_or_open("/dev/null".into()).expect("opened");
        assert!(write_back(&segment).is_err_and(|error| error.is_io()));
    }
}
