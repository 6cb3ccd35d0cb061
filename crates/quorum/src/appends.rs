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
