//! Bounds the log entries that a node retains, all of which are in memory.
//!
//! Raft's snapshot policy is not enough for two reasons. It counts entries, and one entry may hold a few bytes or the
//! creation of ten thousand partitions. And a leader postpones each purge while a follower still reads those entries,
//! which a slow or hung follower does forever. Above the limits, such a follower gets a snapshot instead.
//!
//! A quiet cluster would take years to reach either bound, so the log is also trimmed to a much smaller size every hour.

use std::time::Duration;

use tokio::time::sleep;
use vltava_host::schedule::Job;

use super::log_store::LogStore;
use super::state_machine::Raft;
use crate::raft::metrics;

const MAX_BYTES: usize = 64 * 1024 * 1024;

/// The limit on entries, in snapshot intervals. The snapshot policy alone keeps little more than one.
const MAX_SNAPSHOT_INTERVALS: usize = 3;

/// A purge keeps the limits divided by this, so that slightly lagging followers need no snapshot.
const KEPT_DIVISOR: usize = 4;

/// The interval between checks. A snapshot and a purge each take some milliseconds.
const INTERVAL: Duration = Duration::from_millis(500);

/// One trimming takes a snapshot, and the next purges what it covers, so that a follower rarely needs the snapshot.
const TRIM_INTERVAL: Duration = Duration::from_hours(1);

/// A node may be restarted more often than that.
const FIRST_TRIM_DELAY: Duration = Duration::from_mins(10);

/// Above this size, the log is trimmed.
const TRIMMED: LogSize = LogSize { entries: usize::MAX, bytes: 2 * 1024 * 1024 };

/// The size of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogSize {
    pub entries: usize,
    pub bytes: usize,
}

impl LogSize {
    /// Above this size, applied entries are purged.
    pub fn limit(snapshot_every: u64) -> Self {
        let interval = usize::try_from(snapshot_every).unwrap_or(usize::MAX);
        Self { entries: interval.saturating_mul(MAX_SNAPSHOT_INTERVALS), bytes: MAX_BYTES }
    }

    pub const fn exceeds(self, limit: Self) -> bool {
        self.entries > limit.entries || self.bytes > limit.bytes
    }

    /// What a purge keeps under this limit.
    pub const fn kept(self) -> Self {
        Self { entries: self.entries / KEPT_DIVISOR, bytes: self.bytes / KEPT_DIVISOR }
    }
}

/// What has to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    /// Purge the entries up to and including this index.
    purge: Option<u64>,
    takes_snapshot: bool,
}

/// `oversized` is the last index to purge. `applied` and `snapshot` are the last indexes in the state machine and in its
/// snapshot. Under steady writes, no snapshot is ever as recent as `oversized`, so the purge does not wait for one.
fn decide(oversized: u64, applied: Option<u64>, snapshot: Option<u64>) -> Step {
    Step { purge: snapshot.min(Some(oversized)), takes_snapshot: snapshot < applied.min(Some(oversized)) }
}

/// Runs until Raft stops.
pub(crate) async fn run(raft: Raft, log_store: LogStore, limit: LogSize) {
    loop {
        sleep(INTERVAL).await;
        let Some(()) = shrink(&raft, &log_store, limit).await else { return };
    }
}

/// Runs until Raft stops.
pub(crate) async fn trim(raft: Raft, log_store: LogStore, job: Job) {
    let mut job = job.with_period(TRIM_INTERVAL);
    let mut pause = FIRST_TRIM_DELAY;
    loop {
        job.wait(std::mem::replace(&mut pause, TRIM_INTERVAL)).await;
        let Some(()) = shrink(&raft, &log_store, TRIMMED).await else { return };
        job.succeed();
    }
}

/// Takes one [`Step`] if the log exceeds the limit. `None` if Raft has stopped.
async fn shrink(raft: &Raft, log_store: &LogStore, limit: LogSize) -> Option<()> {
    let Some(oversized) = log_store.oversized(limit) else { return Some(()) };
    let metrics = metrics::current(raft);
    let [applied, snapshot] = [metrics.last_applied, metrics.snapshot].map(|log_id| log_id.map(|id| id.index));
    let Step { purge, takes_snapshot } = decide(oversized, applied, snapshot);
    if let Some(last) = purge {
        raft.trigger().purge_log(last).await.ok()?;
        log_store.evict(last);
    }
    if takes_snapshot {
        raft.trigger().snapshot().await.ok()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use tokio::time::timeout;
    use vltava_metadata::{MetadataRecord, codec};

    use super::*;
    use crate::raft::types::RecordSet;
    use crate::testing::start_raft;

    /// A quorum of one whose snapshot policy never triggers in a test.
    async fn start(directory: &std::path::Path) -> (Raft, LogStore) {
        let config = openraft::Config {
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(1_000_000),
            ..openraft::Config::default()
        };
        let (identity, raft, log_store, _images) = start_raft(directory, config).await;
        raft.initialize(BTreeMap::from([(1, identity.member())])).await.expect("a quorum of one");
        let leads = raft.wait(Some(Duration::from_secs(20))).current_leader(1, "alone").await;
        leads.expect("the node is the leader");
        (raft, log_store)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn large_entries_are_purged_before_the_snapshot_policy_triggers() {
        const LIMIT: LogSize = LogSize { entries: 1000, bytes: 50_000 };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (raft, log_store) = start(directory.path()).await;
        let records = Bytes::from(codec::encode_records(&vec![MetadataRecord::NoOp; 5_000]));
        assert!(records.len() > 5_000);
        let term = crate::raft::metrics::role_state(&raft).term;
        for _ in 0..20 {
            raft.client_write(RecordSet { term, records: records.clone() }).await.expect("written");
        }
        assert!(log_store.oversized(LIMIT).is_some());
        let bounding = tokio::spawn(run(raft.clone(), log_store.clone(), LIMIT));
        let bounded = async {
            while log_store.oversized(LIMIT).is_some() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(20), bounded).await.expect("entries are purged");
        bounding.abort();
        raft.shutdown().await.expect("raft shuts down");
    }

    #[test]
    fn entries_are_purged_as_far_as_a_snapshot_covers_them() {
        let step = |purge, takes_snapshot| Step { purge, takes_snapshot };
        assert_eq!(decide(7, Some(9), None), step(None, true));
        assert_eq!(decide(7, Some(9), Some(5)), step(Some(5), true));
        assert_eq!(decide(7, Some(9), Some(8)), step(Some(7), false));
        // No entry has been applied since the last snapshot.
        assert_eq!(decide(7, Some(5), Some(5)), step(Some(5), false));
        assert_eq!(decide(7, None, None), step(None, false));
    }
}
