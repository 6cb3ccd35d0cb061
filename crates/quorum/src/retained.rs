//! Bounds the memory used by log entries.
//!
//! All unpurged entries are in memory. Raft's snapshot policy bounds only their number, and one entry may hold a few
//! bytes or the creation of ten thousand partitions. This module bounds their total size.

use std::time::Duration;

use tokio::time::sleep;

use crate::log_store::LogStore;
use crate::metrics;
use crate::state_machine::Raft;

/// Above this total size, applied entries are purged.
pub(crate) const MAX_RETAINED_BYTES: usize = 64 * 1024 * 1024;

/// A purge keeps the limit divided by this, so that slightly lagging followers need no snapshot.
const KEPT_DIVISOR: usize = 4;

/// The interval between checks. A snapshot and a purge each take some milliseconds.
const INTERVAL: Duration = Duration::from_millis(500);

/// What has to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    None,
    Snapshot,
    /// Purge the entries up to and including this index.
    Purge(u64),
}

/// `oversized` is the last index to purge, if the limit is exceeded. `applied` and `snapshot` are the last indexes in
/// the state machine and in its snapshot.
fn decide(oversized: Option<u64>, applied: Option<u64>, snapshot: Option<u64>) -> Step {
    let Some(oversized) = oversized else { return Step::None };
    if snapshot >= Some(oversized) {
        return Step::Purge(oversized);
    }
    if applied > snapshot { Step::Snapshot } else { Step::None }
}

/// Runs until Raft stops.
pub(crate) async fn run(raft: Raft, log_store: LogStore, max_bytes: usize) {
    loop {
        sleep(INTERVAL).await;
        let metrics = metrics::current(&raft);
        let [applied, snapshot] = [metrics.last_applied, metrics.snapshot].map(|log_id| log_id.map(|id| id.index));
        let done = match decide(log_store.oversized(max_bytes, max_bytes / KEPT_DIVISOR), applied, snapshot) {
            Step::None => Ok(()),
            Step::Snapshot => raft.trigger().snapshot().await,
            Step::Purge(upto) => raft.trigger().purge_log(upto).await,
        };
        if done.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use tokio::time::timeout;
    use vltava_metadata::{MetadataRecord, codec};

    use super::*;
    use crate::testing::start_raft;
    use crate::types::RecordSet;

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
        const MAX: usize = 50_000;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (raft, log_store) = start(directory.path()).await;
        let records = Bytes::from(codec::encode_records(&vec![MetadataRecord::NoOp; 5_000]));
        assert!(records.len() > 5_000);
        let term = crate::metrics::role_state(&raft).term;
        for _ in 0..20 {
            raft.client_write(RecordSet { term, records: records.clone() }).await.expect("written");
        }
        assert!(log_store.oversized(MAX, 0).is_some());
        let bounding = tokio::spawn(run(raft.clone(), log_store.clone(), MAX));
        let bounded = async {
            while log_store.oversized(MAX, 0).is_some() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(20), bounded).await.expect("entries are purged");
        bounding.abort();
        raft.shutdown().await.expect("raft shuts down");
    }

    #[test]
    fn entries_are_purged_only_after_a_snapshot_covers_them() {
        assert_eq!(decide(None, Some(9), Some(5)), Step::None);
        assert_eq!(decide(Some(7), Some(9), None), Step::Snapshot);
        assert_eq!(decide(Some(7), Some(9), Some(5)), Step::Snapshot);
        assert_eq!(decide(Some(7), Some(9), Some(7)), Step::Purge(7));
        // No entry has been applied since the last snapshot.
        assert_eq!(decide(Some(7), Some(5), Some(5)), Step::None);
        assert_eq!(decide(Some(7), None, None), Step::None);
    }
}
