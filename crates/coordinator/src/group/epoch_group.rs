//! What consumer groups and streams groups have in common: member epochs decide who may commit and fetch offsets.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use vltava_protocol::messages::OffsetCommitRequest;
use vltava_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_types::{ErrorCode, TimestampMs};

use super::offsets::CommitKind;
use super::{Assignee, GroupCoordinator, Topics};

/// The members that differ, ordered by id, each as it is in `before` and in `after`.
pub(super) fn member_changes<'a, M: PartialEq>(
    after: &'a OrdMap<String, M>,
    before: &'a OrdMap<String, M>,
) -> impl Iterator<Item = (&'a String, Option<&'a M>, Option<&'a M>)> {
    before.diff(after).map(|change| match change {
        DiffItem::Add(member_id, new) => (member_id, None, Some(new)),
        DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(member_id, old) => (member_id, Some(old), None),
    })
}

/// A member as the offset APIs see it.
pub(super) struct Committer {
    pub epoch: i32,
    pub is_classic: bool,
}

pub(super) trait EpochGroup {
    /// Both the group type and the protocol type.
    fn type_name(&self) -> &'static str;

    /// As Kafka's tools print it.
    fn state_name(&self) -> &'static str;

    /// `None` while the group has members.
    fn empty_since(&self) -> Option<TimestampMs>;

    fn is_subscribed_to(&self, topic: &str) -> bool;

    fn assignees(&self, topics: &Topics) -> Vec<Assignee>;

    fn committer(&self, member_id: &str) -> Option<Committer>;

    /// Whether an existing member has held all these partitions since `epoch`.
    fn has_held(&self, member_id: &str, topic: &OffsetCommitRequestTopic, epoch: i32) -> bool;

    fn is_empty(&self) -> bool {
        self.empty_since().is_some()
    }

    fn validate_commit(&self, kind: CommitKind, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
        if epoch < 0 && (self.is_empty() || (kind == CommitKind::Transactional && is_anonymous)) {
            return Ok(());
        }
        let member = &self.committer(&request.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if matches!(kind, CommitKind::Plain { version: ..9 }) && !member.is_classic {
            return Err(ErrorCode::UnsupportedVersion);
        }
        // Commits race heartbeats, so an older epoch is valid for partitions held since then (KIP-1251).
        let has_held = |topic| self.has_held(&request.member_id, topic, epoch);
        if epoch == member.epoch || (epoch < member.epoch && request.topics.iter().all(has_held)) {
            return Ok(());
        }
        Err(stale_epoch(member))
    }

    fn validate_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        let member_id = request.member_id.as_deref().unwrap_or_default();
        if member_id.is_empty() && request.member_epoch < 0 {
            return Ok(());
        }
        let member = &self.committer(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if request.member_epoch == member.epoch { Ok(()) } else { Err(stale_epoch(member)) }
    }

    /// When retention of an offset begins; `None` while a member subscribes to its topic. Kafka counts from the commit
    /// alone, so a group that restarts can lose the offsets of its idle partitions.
    fn retention_start(&self, topic: &str, committed: TimestampMs) -> Option<TimestampMs> {
        match self.empty_since() {
            Some(emptied) => Some(committed.max(emptied)),
            None => (!self.is_subscribed_to(topic)).then_some(committed),
        }
    }
}

impl GroupCoordinator {
    pub(super) fn epoch_group(&self, group_id: &str) -> Option<&dyn EpochGroup> {
        match self.consumer_group(group_id) {
            Some(group) => Some(group),
            None => Some(self.streams_group(group_id)?),
        }
    }
}

fn stale_epoch(member: &Committer) -> ErrorCode {
    if member.is_classic { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
