//! Who may commit and fetch a consumer group's offsets, and when those expire.

use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::{OffsetCommitRequest, WireId};
use vltava_types::{ErrorCode, TimestampMs, TopicId};

use super::member::Member;
use super::state::ConsumerGroup;
use crate::group::offsets::CommitKind;
use crate::records::consumer_group::of_topic;

impl ConsumerGroup {
    pub fn validate_commit(&self, kind: CommitKind, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
        if epoch < 0 && (self.is_empty() || (kind == CommitKind::Transactional && is_anonymous)) {
            return Ok(());
        }
        let member = self.members.get(request.member_id.as_str()).ok_or(ErrorCode::UnknownMemberId)?;
        if matches!(kind, CommitKind::Plain { version: ..9 }) && !member.is_classic() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        // Commits race heartbeats, so an older epoch is valid for partitions held since then (KIP-1251).
        let current = &member.current;
        let is_held_since = |partition| {
            current
                .assigned
                .get(&partition)
                .or_else(|| current.revoking.get(&partition))
                .is_some_and(|since| *since <= epoch)
        };
        let mut partitions = request.topics.iter().flat_map(|topic| {
            of_topic(
                TopicId::from_wire(topic.topic_id),
                topic.partitions.iter().map(|partition| partition.partition_index),
            )
        });
        if epoch == current.epoch || (epoch < current.epoch && partitions.all(is_held_since)) {
            return Ok(());
        }
        Err(stale_epoch(member))
    }

    pub fn validate_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        let member_id = request.member_id.as_deref().unwrap_or_default();
        if member_id.is_empty() && request.member_epoch < 0 {
            return Ok(());
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if request.member_epoch == member.current.epoch { Ok(()) } else { Err(stale_epoch(member)) }
    }

    /// When retention of an offset begins; `None` while a member subscribes to its topic. Kafka counts from the commit
    /// alone, so a group that restarts can lose the offsets of its idle partitions.
    pub fn retention_start(&self, topic: &str, committed: TimestampMs) -> Option<TimestampMs> {
        if self.is_empty() {
            return Some(committed.max(self.target.timestamp));
        }
        (!self.is_subscribed_to(topic)).then_some(committed)
    }
}

fn stale_epoch(member: &Member) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
