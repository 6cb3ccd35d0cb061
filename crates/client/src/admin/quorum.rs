//! Whether the metadata quorum works. Without it, brokers answer from metadata that no longer changes.

use std::time::Duration;

use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::describe_quorum_request::{PartitionData as WantedPartition, TopicData};
use vltava_protocol::messages::describe_quorum_response::PartitionData;
use vltava_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use vltava_types::ErrorCode;

use super::Admin;
use crate::ClientError;

/// The first version with the times of the last fetches.
const DESCRIBE_QUORUM_VERSION: i16 = 1;

/// A voter counts as down if it has not contacted the leader for this long.
const MAX_SILENCE_MS: i64 = 3_000;

/// The result of [`Admin::check_quorum`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuorumState {
    Available,
    /// No broker that answered knows a leader with a majority. A short election looks the same.
    Lost,
    /// No broker answered in time.
    Unanswered,
    /// The user may not describe the cluster, or the brokers do not support the request.
    Unknown,
}

impl Admin {
    /// Asks for at most `wait` whether the metadata quorum has a leader. Later requests that any broker may answer go
    /// to the broker that gave the result, which is one that knows the leader if there is such a broker.
    pub async fn check_quorum(&mut self, wait: Duration) -> QuorumState {
        let deadline = self.deadline.min(Instant::now() + wait);
        let is_current = |response: &DescribeQuorumResponse| state(response) != QuorumState::Lost;
        match self.client.select(DESCRIBE_QUORUM_VERSION, &request(), deadline, is_current).await {
            Ok(response) => state(&response),
            Err(ClientError::TimedOut) => QuorumState::Unanswered,
            Err(_) => QuorumState::Unknown,
        }
    }
}

/// The voters that have not contacted the leader recently, or ever. Only the leader's clock is used.
#[must_use]
pub fn silent_voters(quorum: &PartitionData) -> Vec<i32> {
    let now = quorum.current_voters.iter().map(|voter| voter.last_fetch_timestamp).max().unwrap_or(-1);
    let followers = quorum.current_voters.iter().filter(|voter| voter.replica_id != quorum.leader_id);
    let silent = followers.filter(|voter| voter.last_fetch_timestamp < now.saturating_sub(MAX_SILENCE_MS));
    silent.map(|voter| voter.replica_id).collect()
}

pub(super) fn request() -> DescribeQuorumRequest {
    let partitions = vec![make!(WantedPartition { partition_index: 0 })];
    let topic = make!(TopicData { topic_name: "__cluster_metadata".into(), partitions });
    make!(DescribeQuorumRequest { topics: vec![topic] })
}

fn state(response: &DescribeQuorumResponse) -> QuorumState {
    let Some(quorum) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
        return QuorumState::Unknown;
    };
    match ErrorCode::from_code(quorum.error_code) {
        Some(ErrorCode::None) if has_lost_majority(quorum) => QuorumState::Lost,
        Some(ErrorCode::None) => QuorumState::Available,
        Some(ErrorCode::LeaderNotAvailable) => QuorumState::Lost,
        _ => QuorumState::Unknown,
    }
}

/// A leader may outlive its majority. A newly elected leader has had no contact with any voter yet, which does not
/// count as a lost majority.
fn has_lost_majority(quorum: &PartitionData) -> bool {
    let voters = &quorum.current_voters;
    let silent = silent_voters(quorum);
    let has_fallen_silent =
        voters.iter().any(|voter| voter.last_fetch_timestamp >= 0 && silent.contains(&voter.replica_id));
    has_fallen_silent && silent.len() * 2 >= voters.len()
}

#[cfg(test)]
mod tests {
    use vltava_protocol::messages::describe_quorum_response::{ReplicaState, TopicData};

    use super::{DescribeQuorumResponse, ErrorCode, PartitionData, QuorumState, make, state};

    /// The first voter leads.
    fn check(error: ErrorCode, last_fetches: &[i64]) -> QuorumState {
        let voter = |(replica_id, time): (i32, &i64)| make!(ReplicaState { replica_id, last_fetch_timestamp: *time });
        let current_voters = (1..).zip(last_fetches).map(voter).collect();
        let quorum = make!(PartitionData { error_code: error.code(), leader_id: 1, current_voters });
        state(&make!(DescribeQuorumResponse { topics: vec![make!(TopicData { partitions: vec![quorum] })] }))
    }

    #[test]
    fn a_leader_needs_a_majority() {
        assert_eq!(check(ErrorCode::None, &[9_000]), QuorumState::Available);
        assert_eq!(check(ErrorCode::None, &[9_000, 8_900, 1_000]), QuorumState::Available);
        assert_eq!(check(ErrorCode::None, &[9_000, -1, -1]), QuorumState::Available);
        assert_eq!(check(ErrorCode::None, &[9_000, -1, 1_000]), QuorumState::Lost);
        assert_eq!(check(ErrorCode::None, &[9_000, 8_900, 1_000, 1_000]), QuorumState::Lost);
    }

    #[test]
    fn only_leader_not_available_means_a_lost_quorum() {
        assert_eq!(check(ErrorCode::LeaderNotAvailable, &[]), QuorumState::Lost);
        assert_eq!(check(ErrorCode::ClusterAuthorizationFailed, &[]), QuorumState::Unknown);
    }
}
