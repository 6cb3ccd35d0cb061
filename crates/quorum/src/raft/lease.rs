//! Confirms the leadership for responses that no entry proves.

use std::time::Duration;

use openraft::LinearizerOption;
use tokio::sync::oneshot;
use vltava_metadata::controller::ControllerResponse;
use vltava_types::MetadataOffset;

use super::types::term_of;
use crate::store::state_machine::Raft;

/// How long a response waits for a majority: more than two round trips of 300 ms. The caller then repeats its request.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// How long a leader may still respond after a majority last acknowledged it. This is shorter than the lease that
/// followers grant, so that it stops before another leader can be elected, even with clock drift.
pub(crate) fn duration(election_timeout: Duration) -> Duration {
    election_timeout / 2
}

/// The commit index, if no other leader can have been elected before this call. Asks the followers if necessary.
pub(crate) async fn confirm(raft: &Raft, term: u64, election_timeout: Duration) -> Option<MetadataOffset> {
    let wait = MAX_WAIT.max(election_timeout);
    let option = LinearizerOption::new(Some(duration(election_timeout)), true).with_wait_timeout(wait);
    let read = raft.get_read_linearizer(option).await.ok()?;
    let committed = *read.read_log_id().log_id();
    (term_of(&committed) == term).then_some(MetadataOffset(committed.index.cast_signed()))
}

/// Sends each response once the leadership is confirmed, or else `None`.
pub(crate) async fn respond(
    raft: Raft,
    term: u64,
    election_timeout: Duration,
    answers: Vec<(oneshot::Sender<Option<ControllerResponse>>, ControllerResponse)>,
) {
    let committed = confirm(&raft, term, election_timeout).await;
    for (reply, mut response) in answers {
        if let (ControllerResponse::Heartbeat(Ok(heartbeat)), Some(committed)) = (&mut response, committed) {
            // Other brokers may already act on an entry that this node has yet to apply.
            heartbeat.decided = heartbeat.decided.max(committed);
        }
        // An error means that the caller is no longer waiting.
        let _ = reply.send(committed.map(|_| response));
    }
}

/// What the lease needs from a follower.
#[cfg(test)]
mod tests {
    use openraft::raft::{AppendEntriesRequest, VoteRequest};
    use tokio::time::timeout;

    use super::*;
    use crate::raft::types::{Entry, Payload, Vote, log_id};
    use crate::testing::{hang_disk, start_raft, with_one_disk_thread};

    async fn is_acknowledged(raft: &Raft, previous: Option<u64>, index: Option<u64>, wait_ms: u64) -> bool {
        let entry = index.map(|index| Entry { log_id: log_id(1, index), payload: Payload::Blank });
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 2),
            prev_log_id: previous.map(|index| log_id(1, index)),
            entries: entry.into_iter().collect(),
            leader_commit: None,
        };
        matches!(timeout(Duration::from_millis(wait_ms), raft.append_entries(request)).await, Ok(Ok(Ok(_))))
    }

    #[test]
    fn a_busy_disk_delays_only_the_acknowledgement_of_unflushed_entries() {
        with_one_disk_thread(async |directory| {
            let (_identity, raft, ..) = start_raft(directory, openraft::Config::default()).await;
            assert!(is_acknowledged(&raft, None, Some(0), 20_000).await);
            let hung = hang_disk();
            assert!(!is_acknowledged(&raft, Some(0), Some(1), 100).await);
            assert!(!is_acknowledged(&raft, Some(1), None, 100).await);
            assert!(is_acknowledged(&raft, Some(0), None, 20_000).await);
            drop(hung);
            assert!(is_acknowledged(&raft, Some(1), None, 20_000).await);
            raft.shutdown().await.expect("raft shuts down");
        });
    }

    #[test]
    fn a_restarted_follower_grants_no_vote_during_the_lease() {
        with_one_disk_thread(async |directory| {
            let config = openraft::Config { election_timeout_max: 600_000, ..openraft::Config::default() };
            let (_identity, raft, ..) = start_raft(directory, config.clone()).await;
            assert!(is_acknowledged(&raft, None, Some(0), 20_000).await);
            raft.shutdown().await.expect("raft shuts down");
            let (_identity, raft, ..) = start_raft(directory, config).await;
            let response = raft.vote(VoteRequest::new(Vote::new(2, 3), Some(log_id(1, 0)))).await;
            assert!(!response.expect("raft runs").vote_granted);
            raft.shutdown().await.expect("raft shuts down");
        });
    }
}
