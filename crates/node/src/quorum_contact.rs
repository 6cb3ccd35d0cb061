//! Tracks whether this node is in contact with a working metadata quorum.
//!
//! The local Raft state does not show this. A follower remembers a dead leader until another is elected, and a leader
//! without a majority continues to send heartbeats. So each node asks the leader when a majority last responded to it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info};
use vltava_host::task::critical;
use vltava_quorum::{Handle, QuorumStatus};

/// The quorum counts as lost after this long without a confirmation, or after [`ELECTION_TIMEOUTS`] if that is longer.
/// An ordinary election ends sooner.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
const ELECTION_TIMEOUTS: u32 = 6;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How long a caller of [`QuorumContact::leader_status`] waits once the quorum is known to be lost.
const LOST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct QuorumContact {
    quorum: Handle,
    timeout: Duration,
    started_at: Instant,
    /// When a majority was last known to follow a leader.
    confirmed_at: watch::Receiver<Option<Instant>>,
}

impl QuorumContact {
    /// Also returns the task that keeps it current, which ends when the last clone is dropped.
    pub fn new(quorum: Handle, election_timeout: Duration) -> (Self, impl Future<Output = ()>) {
        let timeout = MIN_TIMEOUT.max(election_timeout * ELECTION_TIMEOUTS);
        let (confirmations, confirmed_at) = watch::channel(None);
        let task = critical("quorum contact", check_regularly(quorum.clone(), timeout, confirmations));
        (Self { quorum, timeout, started_at: Instant::now(), confirmed_at }, task)
    }

    /// The time since the last confirmation, or since the start if there was none.
    pub fn silence(&self) -> Duration {
        self.confirmed_at.borrow().unwrap_or(self.started_at).elapsed()
    }

    pub fn is_lost(&self) -> bool {
        self.silence() >= self.timeout
    }

    /// Completes once [`QuorumContact::silence`] has reached `limit`.
    pub async fn silent_for(&self, limit: Duration) {
        while let Some(remaining) = limit.checked_sub(self.silence()).filter(|remaining| !remaining.is_zero()) {
            sleep(remaining).await;
        }
    }

    pub fn was_ever_confirmed(&self) -> bool {
        self.confirmed_at.borrow().is_some()
    }

    /// Fetches the quorum's status from a leader that has a majority. Waits for an election, but not for a lost quorum.
    pub async fn leader_status(&self, deadline: Instant) -> Option<QuorumStatus> {
        let max_wait = self.timeout.saturating_sub(self.silence()).max(LOST_ATTEMPT_TIMEOUT);
        let (status, _) = ask(&self.quorum, self.timeout, deadline.min(Instant::now() + max_wait)).await?;
        Some(status)
    }
}

async fn check_regularly(quorum: Handle, timeout: Duration, confirmations: watch::Sender<Option<Instant>>) {
    let mut is_reported = false;
    while !confirmations.is_closed() {
        let last = *confirmations.borrow();
        let remaining = last.map_or(timeout, |last| timeout.saturating_sub(last.elapsed()));
        let deadline = Instant::now() + if remaining.is_zero() { timeout } else { remaining };
        if let Some((_, confirmed_at)) = ask(&quorum, timeout, deadline).await {
            confirmations.send_replace(last.max(Some(confirmed_at)));
            if std::mem::take(&mut is_reported) {
                info!("the metadata quorum is back");
            }
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        sleep(RETRY_INTERVAL).await;
        if !is_reported && last.is_some_and(|last| last.elapsed() >= timeout) {
            is_reported = true;
            let voters: Vec<String> = quorum.status().voters.iter().map(|voter| voter.node_id.to_string()).collect();
            error!(
                name: "has-own-check",
                voters = voters.join(","),
                "the metadata quorum is lost: a majority of its voters is down or unreachable, and this node's metadata is stale"
            );
        }
    }
}

/// The status of a leader that a majority has answered within `timeout`, and when that was.
async fn ask(quorum: &Handle, timeout: Duration, deadline: Instant) -> Option<(QuorumStatus, Instant)> {
    loop {
        let status = quorum.leader_status(deadline).await.ok()?;
        if let Some(silence) = majority_silence(&status).filter(|silence| *silence < timeout) {
            return Some((status, Instant::now().checked_sub(silence)?));
        }
        if Instant::now() + RETRY_INTERVAL >= deadline {
            return None;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// How long ago a majority of the voters last responded to the leader. `None` if no majority has in this term.
///
/// All times come from the leader's clock. The latest one, the leader's own, is the time of the status.
fn majority_silence(status: &QuorumStatus) -> Option<Duration> {
    let now = status.voters.iter().chain(&status.observers).filter_map(|member| member.last_fetch).max()?;
    let ages = status.voters.iter().filter_map(|voter| Some(now.value().abs_diff(voter.last_fetch?.value())));
    let mut ages_ms: Vec<u64> = ages.collect();
    ages_ms.sort_unstable();
    ages_ms.get(status.voters.len() / 2).copied().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use vltava_quorum::ReplicaStatus;
    use vltava_types::{BrokerId, DirectoryId, MetadataOffset, TimestampMs};

    use super::*;

    /// The members' last answers in milliseconds; -1 is never.
    fn check(voters: &[i64], observers: &[i64], expected_ms: Option<u64>) {
        let member = |time: &i64| ReplicaStatus {
            node_id: BrokerId(1),
            directory_id: DirectoryId::ZERO,
            log_end_offset: None,
            last_fetch: (*time >= 0).then_some(TimestampMs(*time)),
            last_caught_up: None,
        };
        let status = QuorumStatus {
            leader: Some(BrokerId(1)),
            term: 1,
            high_watermark: MetadataOffset(0),
            voters: voters.iter().map(member).collect(),
            observers: observers.iter().map(member).collect(),
        };
        assert_eq!(majority_silence(&status), expected_ms.map(Duration::from_millis));
    }

    #[test]
    fn the_slowest_voter_of_the_quickest_majority_counts() {
        check(&[100], &[], Some(0));
        check(&[100, 40], &[], Some(60));
        check(&[100, -1, 90], &[], Some(10));
        check(&[100, 99, 10, 20, 30], &[], Some(70));
        check(&[100, -1, -1], &[], None);
        check(&[], &[], None);
    }

    #[test]
    fn observers_do_not_count_towards_a_majority_even_as_leader() {
        check(&[100, 10, 20], &[99, 99], Some(80));
        check(&[30, 20], &[100], Some(80));
    }
}
