//! Passes a leader's appends to Raft, and answers its heartbeats without waiting for the disk.
//!
//! OpenRaft answers even an empty append only after all earlier entries are flushed, so slow syncs would cost the leader
//! its lease. A response claims that the log is durable up to the request's previous entry, and that this node follows
//! the leader. The first is known if the same leader has had that response before. Raft's state shows the second.

use std::time::Duration;

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::state_machine::Raft;
use crate::types::{LogId, TypeConfig, Vote};

/// How long a heartbeat waits for Raft's own response.
const FLUSH_WAIT: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Appends {
    /// A leader, and the last entry that this process has acknowledged to it.
    acknowledged: Mutex<Option<(Vote, Option<LogId>)>>,
}

impl Appends {
    pub async fn append(
        &self,
        raft: &Raft,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
        let vote = request.vote;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let covers = move |(leader, durable): (Vote, Option<LogId>)| leader == vote && last <= durable;
        let is_durable = self.acknowledged.lock().is_some_and(covers);
        // Raft handles its messages in order, so it has renewed the leader's lease when it runs this query.
        let is_following = async {
            sleep(FLUSH_WAIT).await;
            raft.with_raft_state(move |state| *state.vote_ref() == vote).await
        };
        let response = tokio::select! {
            biased;
            response = raft.append_entries(request) => response?,
            Ok(true) = is_following, if is_durable => AppendEntriesResponse::Success,
        };
        let mut acknowledged = self.acknowledged.lock();
        if matches!(response, AppendEntriesResponse::Success) && !acknowledged.is_some_and(covers) {
            *acknowledged = Some((vote, last));
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::timeout;
    use vltava_host::task;

    use super::*;
    use crate::testing::start_raft;
    use crate::types::{Entry, Payload, log_id};

    #[test]
    fn a_busy_disk_delays_only_the_acknowledgement_of_unflushed_entries() {
        // The runtime has one blocking thread for disk I/O, which the test occupies below.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let (_identity, raft, _log_store, _images) =
                start_raft(directory.path(), openraft::Config::default()).await;
            let appends = Appends::default();
            let is_acknowledged = async |previous: Option<u64>, index: Option<u64>, wait_ms: u64| {
                let entry = index.map(|index| Entry { log_id: log_id(1, index), payload: Payload::Blank });
                let request = AppendEntriesRequest {
                    vote: Vote::new_committed(1, 2),
                    prev_log_id: previous.map(|index| log_id(1, index)),
                    entries: entry.into_iter().collect(),
                    leader_commit: None,
                };
                let response = timeout(Duration::from_millis(wait_ms), appends.append(&raft, request)).await;
                matches!(response, Ok(Ok(AppendEntriesResponse::Success)))
            };
            assert!(is_acknowledged(None, Some(0), 20_000).await);

            let (free, freed) = std::sync::mpsc::channel::<()>();
            let mut disk = Box::pin(task::blocking(move || freed.recv()));
            assert!((&mut disk).now_or_never().is_none(), "the disk is busy");
            assert!(!is_acknowledged(Some(0), Some(1), 100).await);
            assert!(!is_acknowledged(Some(1), None, 100).await);
            assert!(is_acknowledged(Some(0), None, 20_000).await);
            drop(free);
            assert!(is_acknowledged(Some(1), None, 20_000).await);
            raft.shutdown().await.expect("raft shuts down");
        });
    }
}
