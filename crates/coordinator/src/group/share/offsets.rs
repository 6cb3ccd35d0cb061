//! The stored states of share partitions: leaders load and write them, and administrators read, reset and delete them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::share::StateWrite;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition, mutation};

use super::{Records, ShareGroup, ShareGroups, ShareOffset, ShareResponse, decide};
use crate::core::Now;
use crate::group::consumer::GroupError;
use crate::group::timers::Timer;
use crate::group::{Decision, GroupCoordinator};
use crate::records::share_group::{ShareGroupRecord, StoredPartition};
use crate::share::Snapshot;

impl ShareGroups {
    /// A load fences all earlier owners. A write that is repeated or overtaken succeeds and changes nothing.
    pub(super) fn write_state(
        &self,
        group_id: &str,
        write: &StateWrite,
        records: &mut Records,
    ) -> Result<Vec<u8>, ErrorCode> {
        let StateWrite { partition, leader_epoch, owner, sequence, .. } = *write;
        let is_load = sequence == 0;
        let stored = self.groups.get(group_id).and_then(|group| group.partitions.get(&partition));
        let stored =
            stored.ok_or(if is_load { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::FencedStateEpoch })?;
        if !mutation::is_off("share-fencing") {
            if leader_epoch < stored.leader_epoch {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            if !is_load && owner != stored.owner {
                return Err(ErrorCode::FencedStateEpoch);
            }
        }
        let snapshot = match &stored.snapshot {
            Some(snapshot) if is_load => snapshot.clone(),
            _ => Snapshot::decode(&write.state).map_err(|_| ErrorCode::InvalidRequest)?,
        };
        let response = if is_load { snapshot.encode() } else { Vec::new() };
        let snapshot = Some(snapshot);
        if owner != stored.owner || (sequence > stored.sequence && snapshot != stored.snapshot) {
            let stored = StoredPartition { leader_epoch, owner, sequence, snapshot };
            records.push(ShareGroupRecord::Partition(partition, Some(stored)));
        }
        Ok(response)
    }

    pub(super) fn offsets(&self, group_id: &str, now: Now) -> impl Iterator<Item = ShareOffset> {
        let partitions = self.groups.get(group_id).into_iter().flat_map(|group| &group.partitions);
        partitions.map(move |(id, stored)| offset(group_id, *id, stored, now))
    }

    pub(super) fn all_offsets(&self, limit: usize, now: Now) -> ShareResponse {
        /// Leaders learn of pending dead letters from this list, so the limit does not apply to this many of them.
        const MAX_WITH_DEAD_LETTERS: usize = 1_000;
        let mut offsets: Vec<_> =
            self.groups.keys().flat_map(|group_id| self.offsets(group_id, now)).take(limit).collect();
        let last = offsets.last().map(|last| (last.group_id.clone(), last.partition));
        let pending = self.with_dead_letters.iter().skip_while(|key| Some(*key) <= last.as_ref());
        let pending = pending.map(|(group_id, id)| offset(group_id, *id, &self.groups[group_id].partitions[id], now));
        offsets.extend(pending.take(MAX_WITH_DEAD_LETTERS));
        ShareResponse::Offsets { omitted: self.partition_count - offsets.len(), offsets }
    }
}

impl GroupCoordinator {
    /// Offsets create a missing group. The new states have no owner, which fences the leaders' cached ones.
    pub(super) fn alter_share_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
        records: &mut Records,
    ) -> Result<BTreeSet<TopicId>, GroupError> {
        let new_group = ShareGroup::default();
        let group = self.share_group_or_new(group_id)?.unwrap_or(&new_group);
        group.check_reset(|id| offsets.contains_key(id))?;
        if !offsets.is_empty() {
            records.push(ShareGroupRecord::Group(Some(group.metadata)));
        }
        for (id, offset) in offsets {
            let stored = StoredPartition {
                leader_epoch: group.partitions.get(id).map(|stored| stored.leader_epoch).unwrap_or_default(),
                snapshot: (*offset >= Offset(0)).then(|| Snapshot::starting_at(*offset, LeaderEpoch::NONE)),
                ..StoredPartition::default()
            };
            records.push(ShareGroupRecord::Partition(*id, Some(stored)));
        }
        Ok(offsets.keys().map(|id| id.topic_id).collect())
    }

    pub(super) fn delete_share_offsets(
        &self,
        group_id: &str,
        mut topics: BTreeSet<TopicId>,
        records: &mut Records,
    ) -> Result<BTreeSet<TopicId>, GroupError> {
        let group = self.share_group(group_id)?;
        group.check_reset(|id| topics.contains(&id.topic_id))?;
        topics.retain(|topic_id| group.partitions_of(*topic_id).next().is_some());
        let partitions = topics.iter().flat_map(|topic_id| group.partitions_of(*topic_id));
        records.extend(partitions.map(|id| ShareGroupRecord::Partition(id, None)));
        Ok(topics)
    }

    pub(in crate::group) fn schedule_share_cleanup(&mut self, now: Now) {
        if !self.shares.groups.is_empty() {
            self.timers.schedule(Timer::DeletedShareTopics { group_id: String::new() }, now.monotonic_ms);
        }
    }

    /// Examines one group, the first from `from` on. What the log refuses is deleted with the next topic, or after a load.
    pub(in crate::group) fn delete_orphaned_share_partitions(&mut self, from: String, now: Now) -> Decision {
        let mut groups = self.shares.groups.range(from..);
        let Some((group_id, group)) = groups.next() else { return Decision::nothing() };
        if let Some((next, _)) = groups.next() {
            self.timers.schedule(Timer::DeletedShareTopics { group_id: next.clone() }, now.monotonic_ms);
        }
        let topics = &(self.consumers.cluster)().topics;
        let orphans = group.partitions.keys().filter(|id| topics.name(id.topic_id).is_none());
        decide(group_id.clone(), &orphans.map(|id| ShareGroupRecord::Partition(*id, None)).collect::<Records>())
    }
}

impl ShareGroup {
    /// Fails unless the states of the affected partitions may be replaced or deleted. Their pending dead letters would be lost.
    pub(super) fn check_reset(&self, is_affected: impl Fn(&TopicPartition) -> bool) -> Result<(), GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::new(ErrorCode::NonEmptyGroup, "The group is not empty."));
        }
        let snapshots = self.partitions.iter().filter(|(id, _)| is_affected(id)).flat_map(|(_, it)| &it.snapshot);
        let pending: i64 = snapshots.map(|snapshot| snapshot.summary().pending_dead_letters).sum();
        if pending > 0 {
            let message = format!(
                "The group has {pending} dead letter(s) that are not written yet. Repair its dead-letter topic, or unset \
                 errors.deadletterqueue.topic.name to discard them."
            );
            return Err(GroupError::new(ErrorCode::NonEmptyGroup, message));
        }
        Ok(())
    }
}

fn offset(group_id: &str, partition: TopicPartition, stored: &StoredPartition, now: Now) -> ShareOffset {
    let summary = stored.snapshot.as_ref().map(Snapshot::summary);
    ShareOffset {
        group_id: group_id.to_owned(),
        partition,
        leader_epoch: stored.leader_epoch,
        owner: stored.owner,
        summary,
        delayed: stored.snapshot.as_ref().map_or(0, |snapshot| snapshot.delayed_at(now.wall_clock)),
    }
}
