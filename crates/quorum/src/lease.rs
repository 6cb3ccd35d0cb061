//! Confirms the leadership for responses that no entry proves.

use std::time::Duration;

use openraft::LinearizerOption;
use tokio::sync::oneshot;
use vltava_metadata::controller::ControllerResponse;
use vltava_types::MetadataOffset;

use crate::state_machine::Raft;
use crate::types::term_of;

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
