//! Copies of Raft's metrics.
//!
//! They are published behind a read-write lock. A thread that takes it twice deadlocks if Raft writes in between, and stops
//! the node. Only this module takes the lock, and no guard leaves it.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use vltava_types::BrokerId;

use super::role_state::RoleState;
use super::types::{RaftMetrics, StoredMembership, broker_id};
use crate::store::state_machine::Raft;

/// All metrics, including each member's progress.
pub(crate) fn current(raft: &Raft) -> RaftMetrics {
    raft.metrics().borrow_watched().clone()
}

/// The role, term, vote and leader.
pub(crate) fn role_state(raft: &Raft) -> RoleState {
    RoleState::of(&raft.metrics().borrow_watched())
}

/// The latest membership in the log, committed or not.
pub(crate) fn membership(raft: &Raft) -> Arc<StoredMembership> {
    Arc::clone(&raft.metrics().borrow_watched().membership_config)
}

/// The age of the last message of this leader that a majority has acknowledged. `None` if there is none.
pub(crate) fn majority_silence(raft: &Raft) -> Option<Duration> {
    let receiver = raft.metrics();
    let metrics = receiver.borrow_watched();
    if metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.as_ref().map(|acknowledged| acknowledged.elapsed())
}

/// Publishes the role state and the leader until Raft stops.
pub(crate) async fn publish_role_state(
    raft: Raft,
    roles: watch::Sender<RoleState>,
    leader: watch::Sender<Option<BrokerId>>,
) {
    let mut changes = raft.metrics();
    loop {
        let current = role_state(&raft);
        let current_leader = current.leader.map(broker_id);
        leader.send_if_modified(|known| std::mem::replace(known, current_leader) != current_leader);
        roles.send_if_modified(|known| {
            let is_new = *known != current;
            *known = current;
            is_new
        });
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_host::fs;

    #[test]
    fn no_other_module_takes_the_lock() {
        let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
        while let Some(path) = paths.pop() {
            if let Ok(entries) = fs::read_dir(&path) {
                paths.extend(entries.map(|entry| entry.expect("a source file").path()));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let takes_lock = fs::read_to_string(&path).expect("a source file").contains("borrow_watched");
                assert_eq!(takes_lock, path.ends_with("metrics.rs"), "{}", path.display());
            }
        }
    }
}
