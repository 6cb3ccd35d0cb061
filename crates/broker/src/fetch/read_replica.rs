//! Chooses the preferred read replica of a consumer (KIP-392).
//!
//! The leader returns it in a Fetch response. The consumer then fetches from that replica for some minutes, or until a
//! fetch fails.
//!
//! A follower that can no longer keep its consumers up to date names the leader in the same field. An error would not
//! do: franz-go retries at the follower for as long as the leader epoch stays the same.
//!
//! Unlike in Kafka, so does a follower outside the consumer's rack, if an in-sync replica is in that rack. When
//! librdkafka's follower becomes the leader, librdkafka starts a move to the old leader, and may not cancel it when it
//! learns of the new one (`rd_kafka_toppar_broker_update`). It then fetches from the old leader without a time limit.

use vltava_types::{BrokerId, ErrorCode, Offset};

/// A follower that is in sync and has the record that the consumer wants next.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub id: BrokerId,
    pub log_end_offset: Offset,
    pub rack: Option<&'a str>,
}

/// The most up-to-date follower in the consumer's rack. `None` selects the leader: it is in that rack itself, or no
/// follower is.
pub fn preferred_follower<'a>(
    client_rack: &str,
    leader_rack: Option<&str>,
    followers: impl IntoIterator<Item = Candidate<'a>>,
) -> Option<BrokerId> {
    if client_rack.is_empty() || leader_rack == Some(client_rack) {
        return None;
    }
    let near = followers.into_iter().filter(|follower| follower.rack == Some(client_rack));
    near.max_by_key(|follower| (follower.log_end_offset, follower.id)).map(|follower| follower.id)
}

/// Whether a broker that does not lead the partition sends a consumer back to the leader, after a read with this error.
///
/// NOT_LEADER_OR_FOLLOWER means that it has no replica any more, or no session with the controller. Without a session
/// it would not learn that it has left the ISR. A follower is unsuitable if it is out of sync, or in the wrong rack.
pub const fn returns_to_leader(error: Option<ErrorCode>, is_unsuitable: bool) -> bool {
    match error {
        Some(ErrorCode::NotLeaderOrFollower) => true,
        None | Some(ErrorCode::OffsetNotAvailable | ErrorCode::KafkaStorageError) => is_unsuitable,
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{BrokerId, ErrorCode, Offset};

    use super::{Candidate, preferred_follower, returns_to_leader};

    #[test]
    fn a_follower_keeps_its_consumers_only_while_it_is_known_to_be_in_sync() {
        let returns = |error| [false, true].map(|is_unsuitable| returns_to_leader(error, is_unsuitable));
        assert_eq!(returns(None), [false, true]);
        assert_eq!(returns(Some(ErrorCode::OffsetNotAvailable)), [false, true]);
        assert_eq!(returns(Some(ErrorCode::NotLeaderOrFollower)), [true, true]);
        assert_eq!(returns(Some(ErrorCode::UnknownLeaderEpoch)), [false, false], "it does not know the leader");
        assert_eq!(returns(Some(ErrorCode::TopicAuthorizationFailed)), [false, false]);
    }

    fn check(client_rack: &str, leader_rack: Option<&str>, followers: &[(i32, i64, Option<&str>)]) -> Option<i32> {
        let candidate = |&(id, offset, rack)| Candidate { id: BrokerId(id), log_end_offset: Offset(offset), rack };
        preferred_follower(client_rack, leader_rack, followers.iter().map(candidate)).map(BrokerId::value)
    }

    #[test]
    fn a_follower_in_the_rack_is_preferred_to_a_leader_elsewhere() {
        let followers = [(2, 10, Some("b")), (3, 12, Some("c")), (4, 11, Some("b")), (5, 11, Some("b")), (6, 99, None)];
        assert_eq!(check("b", Some("a"), &followers), Some(5), "the highest log end offset wins, then the larger id");
        assert_eq!(check("c", None, &followers), Some(3));
        assert_eq!(check("a", Some("a"), &followers), None, "the leader is in the rack");
        assert_eq!(check("b", Some("b"), &followers), None, "the leader is in the rack");
        assert_eq!(check("d", Some("a"), &followers), None, "no replica is in the rack");
        assert_eq!(check("", Some("a"), &followers), None, "the consumer has no rack");
    }
}
