//! Transfers the leadership of a leader that cannot commit.
//!
//! Raft accepts entries only while a majority has acknowledged a message that is younger than the election timeout. A
//! leader behind slower links, or with only a minority, still sends the heartbeats that keep its followers from voting.

use std::time::Duration;

use openraft::ServerState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::metrics;
use super::role_state::RoleState;
use crate::membership::successor_within;
use crate::store::state_machine::Raft;

const CHECKS_PER_TIMEOUT: u32 = 5;

/// Checks are counted instead of time, so that a pause of this process counts once.
const MAX_FAILED_CHECKS: u32 = 4 * CHECKS_PER_TIMEOUT;

/// Runs until Raft stops.
pub(crate) async fn run(raft: Raft, mut role_state: watch::Receiver<RoleState>, election_timeout: Duration) {
    loop {
        let has_followers = metrics::membership(&raft).voter_ids().count() > 1;
        if has_followers && let Some(successor) = wait_until_stuck(&raft, election_timeout).await {
            warn!(
                successor,
                "no majority of the voters responds within controller.quorum.election.timeout.ms; handing over the \
                 quorum's leadership"
            );
            // An error means that Raft has stopped, which ends the loop.
            let _ = raft.trigger().transfer_leader(successor).await;
        }
        if role_state.changed().await.is_err() {
            return;
        }
    }
}

/// Returns a voter that has responded since this leader lost its lease. `None` once this node does not lead.
async fn wait_until_stuck(raft: &Raft, election_timeout: Duration) -> Option<u64> {
    let mut writable_at = Instant::now();
    let mut failed_checks = 0;
    while metrics::role_state(raft).state == ServerState::Leader {
        // The followers of a new leader may still be writing their votes.
        if metrics::majority_silence(raft).is_none_or(|silence| silence < election_timeout) {
            (writable_at, failed_checks) = (Instant::now(), 0);
        } else if let Some(successor) = successor_within(&metrics::current(raft), writable_at.elapsed()) {
            failed_checks += 1;
            if failed_checks == MAX_FAILED_CHECKS {
                return Some(successor);
            }
        }
        sleep(election_timeout / CHECKS_PER_TIMEOUT).await;
    }
    None
}
