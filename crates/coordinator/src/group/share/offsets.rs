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
use crate::share::{PagedState, Snapshot, Update};

impl ShareGroups {
    /// A load fences all earlier owners. A write that is repeated or overtaken succeeds and changes nothing. One whose base
    /// the log has lost fails with OUT_OF_ORDER_SEQUENCE_NUMBER.
    pub(super) fn write_state(
        &self,
        group_id: &str,
        write: &StateWrite,
        records: &mut Records,
    ) -> Result<Vec<u8>, ErrorCode> {
        let StateWrite { partition, leader_epoch, owner, sequence, .. } = *write;
        let is_load = sequence == 0;
        let found = self.groups.get(group_id).and_then(|group| Some((group, group.partitions.get(&partition)?)));
        let (group, stored) =
            found.ok_or(if is_load { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::FencedStateEpoch })?;
        if !mutation::is_off("share-fencing") {
            if leader_epoch < stored.leader_epoch {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            if !is_load && owner != stored.owner {
                return Err(ErrorCode::FencedStateEpoch);
            }
        }
        let head = |snapshot, paged_end| {
            let stored = StoredPartition { leader_epoch, owner, sequence, snapshot: Some(snapshot), paged_end };
            ShareGroupRecord::Partition(partition, Some(stored))
        };
        let update = || Update::decode(&write.state).map_err(|_| ErrorCode::InvalidRequest);
        if is_load {
            let initial;
            let state = match group.state(partition) {
                Some(state) => state,
                None => {
                    initial = update()?.snapshot;
                    PagedState { head: &initial, paged_end: Offset(0), pages: group.pages_of(partition) }
                }
            };
            records.extend((owner != stored.owner).then(|| head(state.head.clone(), state.paged_end)));
            return Ok(state.snapshot().encode());
        }

        let update = update()?;
        let state = group.state(partition).ok_or(ErrorCode::FencedStateEpoch)?;
        if owner == stored.owner && sequence <= stored.sequence {
            return Ok(Vec::new());
        }
        if stored.sequence < update.base {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        let rewrite = state.rewrite(&update);
        if update.may_become_base() || !rewrite.pages.is_empty() || rewrite.head != *state.head {
            records.extend(rewrite.pages.into_iter().map(|(slot, page)| ShareGroupRecord::Page(partition, slot, page)));
            records.push(head(rewrite.head, rewrite.paged_end));
            records.extend(rewrite.obsolete.into_iter().map(|slot| ShareGroupRecord::Page(partition, slot, None)));
        }
        Ok(Vec::new())
    }

    pub(super) fn offsets(&self, group_id: &str, now: Now) -> impl Iterator<Item = ShareOffset> {
        let group = self.groups.get(group_id).into_iter();
        group.flat_map(move |group| group.partitions.keys().map(move |id| offset(group_id, group, *id, now)))
    }

    pub(super) fn all_offsets(&self, limit: usize, now: Now) -> ShareResponse {
        /// Leaders learn of pending dead letters from this list, so the limit does not apply to this many of them.
        const MAX_WITH_DEAD_LETTERS: usize = 1_000;
        let mut offsets: Vec<_> =
            self.groups.keys().flat_map(|group_id| self.offsets(group_id, now)).take(limit).collect();
        let last = offsets.last().map(|last| (last.group_id.clone(), last.partition));
        let pending = self.with_dead_letters.iter().skip_while(|key| Some(*key) <= last.as_ref());
        let pending = pending.map(|(group_id, id)| offset(group_id, &self.groups[group_id], *id, now));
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
        records.extend(group.page_deletion(|id| offsets.contains_key(id)));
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
        records.extend(group.deletion(|id| topics.contains(&id.topic_id)));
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
        decide(group_id.clone(), &group.deletion(|id| topics.name(id.topic_id).is_none()).collect::<Records>())
    }
}

impl ShareGroup {
    /// Fails unless the states of the affected partitions may be replaced or deleted. Their pending dead letters would be lost.
    pub(super) fn check_reset(&self, is_affected: impl Fn(&TopicPartition) -> bool) -> Result<(), GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::new(ErrorCode::NonEmptyGroup, "The group is not empty."));
        }
        let states = self.partitions.keys().filter(|id| is_affected(id)).filter_map(|id| self.state(*id));
        let pending: i64 = states.map(|state| state.summary().pending_dead_letters).sum();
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

fn offset(group_id: &str, group: &ShareGroup, partition: TopicPartition, now: Now) -> ShareOffset {
    let stored = &group.partitions[&partition];
    let state = group.state(partition);
    ShareOffset {
        group_id: group_id.to_owned(),
        partition,
        leader_epoch: stored.leader_epoch,
        owner: stored.owner,
        summary: state.map(|state| state.summary()),
        delayed: state.map_or(0, |state| state.delayed_at(now.wall_clock.value())),
    }
}
