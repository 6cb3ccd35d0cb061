//! Share groups (KIP-932): their members, and the stored states of their share partitions.
//!
//! Several members may read one partition, so nothing is revoked: a member moves to its target assignment at its next
//! heartbeat. The states are in the same log as the members, so one decision both checks that a group is empty and resets
//! or deletes its offsets (ADR 17).

mod assignor;
mod converging;
mod describe;
mod heartbeat;
mod offsets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::make;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use vltava_types::share::StateWrite;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use super::consumer::GroupError;
use super::explain::Heartbeat;
use super::{Caller, Decision, GroupCoordinator};
use crate::core::{LogRecord, Now};
use crate::records::share_group::{Assignment, GroupMetadata, MemberMetadata, ShareGroupRecord, StoredPartition};
use crate::share::{Page, PagedState, Pages, Summary};
use assignor::Target;

/// The id is in the key of every share partition, so each acknowledgement writes it.
const MAX_GROUP_ID_BYTES: usize = 1024;

/// A request about share groups.
#[derive(Debug)]
#[non_exhaustive]
pub enum ShareEvent {
    Heartbeat {
        caller: Caller,
        request: ShareGroupHeartbeatRequest,
    },
    Describe {
        group_ids: Vec<String>,
    },
    /// Each partition appears once.
    WriteStates {
        group_id: String,
        writes: Vec<StateWrite>,
    },
    Offsets {
        group_id: String,
    },
    /// The first `limit` share partitions of all groups, and further ones that have pending dead letters.
    AllOffsets {
        limit: usize,
    },
    /// The partitions exist. A negative offset makes `share.auto.offset.reset` apply again.
    AlterOffsets {
        group_id: String,
        offsets: BTreeMap<TopicPartition, Offset>,
    },
    DeleteOffsets {
        group_id: String,
        topics: BTreeSet<TopicId>,
    },
}

/// The response to a [`ShareEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShareResponse {
    Heartbeat(ShareGroupHeartbeatResponse),
    Described(Vec<DescribedGroup>),
    /// For each write: the stored state if it was a load, and otherwise nothing.
    Written(Vec<Result<Vec<u8>, ErrorCode>>),
    Offsets {
        offsets: Vec<ShareOffset>,
        omitted: usize,
    },
    /// The topics whose offsets were altered or deleted, or an error with its message.
    Changed(Result<BTreeSet<TopicId>, (ErrorCode, String)>),
}

/// A group's stored progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    pub group_id: String,
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub owner: u64,
    /// `None` until the first fetch.
    pub summary: Option<Summary>,
    /// The records in their back-off. A leader knows them only while it has the share partition loaded.
    pub delayed: i64,
}

/// The share groups of one partition of `__consumer_offsets`. Only replay changes them, except for `targets`.
#[derive(Default)]
pub(super) struct ShareGroups {
    groups: BTreeMap<String, ShareGroup>,
    partition_count: usize,
    with_dead_letters: BTreeSet<(String, TopicPartition)>,
    /// Computed again after a failover, from the members' current assignments.
    targets: BTreeMap<String, Target>,
}

#[derive(Default)]
struct ShareGroup {
    metadata: GroupMetadata,
    members: BTreeMap<String, Member>,
    partitions: BTreeMap<TopicPartition, StoredPartition>,
    /// None is empty. They may outlast their partition if the log has refused a part of a deletion.
    pages: BTreeMap<TopicPartition, Pages>,
}

#[derive(Default)]
struct Member {
    metadata: MemberMetadata,
    assignment: Assignment,
}

type Records = Vec<ShareGroupRecord>;

impl GroupCoordinator {
    /// The response must wait until the group's records are durable, including those of earlier decisions.
    pub(super) fn handle_share_event(&mut self, event: ShareEvent, now: Now) -> (Decision, ShareResponse) {
        let mut records = Records::new();
        let changed =
            |result: Result<_, GroupError>| ShareResponse::Changed(result.map_err(|error| (error.code, error.message)));
        let (response, group_id) = match event {
            ShareEvent::Describe { group_ids } => {
                let groups = group_ids.iter().map(|group_id| self.describe_share_group(group_id));
                return (Decision::nothing(), ShareResponse::Described(groups.collect()));
            }
            ShareEvent::AllOffsets { limit } => return (Decision::nothing(), self.shares.all_offsets(limit, now)),
            ShareEvent::Heartbeat { caller, request } => {
                let outcome = self.share_group_heartbeat(&caller, &request, now, &mut records);
                let heartbeat = Heartbeat {
                    group_id: &request.group_id,
                    caller: &caller,
                    member_id: &request.member_id,
                    instance_id: None,
                    epoch: request.member_epoch,
                    rebalance_timeout_ms: 0,
                    topics: request.subscribed_topic_names.as_deref(),
                    pattern: None,
                };
                self.observe_heartbeat(&heartbeat, outcome.as_ref().map(|_| !records.is_empty()), now);
                let response = outcome.unwrap_or_else(|error| {
                    let error_code = error.code.code();
                    let error_message = Some(error.message.into());
                    make!(ShareGroupHeartbeatResponse { error_code, error_message })
                });
                (ShareResponse::Heartbeat(response), request.group_id.into_string())
            }
            ShareEvent::WriteStates { group_id, writes } => {
                let results = writes.iter().map(|write| self.shares.write_state(&group_id, write, &mut records));
                (ShareResponse::Written(results.collect()), group_id)
            }
            ShareEvent::Offsets { group_id } => (
                ShareResponse::Offsets { offsets: self.shares.offsets(&group_id, now).collect(), omitted: 0 },
                group_id,
            ),
            ShareEvent::AlterOffsets { group_id, offsets } => {
                (changed(self.alter_share_offsets(&group_id, &offsets, &mut records)), group_id)
            }
            ShareEvent::DeleteOffsets { group_id, topics } => {
                (changed(self.delete_share_offsets(&group_id, topics, &mut records)), group_id)
            }
        };
        (decide(group_id, &records), response)
    }

    fn share_group(&self, group_id: &str) -> Result<&ShareGroup, GroupError> {
        self.shares.groups.get(group_id).ok_or_else(|| self.group_not_found(group_id, "share"))
    }

    /// `None` if a share group of this id may be created.
    fn share_group_or_new(&self, group_id: &str) -> Result<Option<&ShareGroup>, GroupError> {
        if group_id.is_empty() || group_id.len() > MAX_GROUP_ID_BYTES {
            let message = format!("The id of a share group must have 1 to {MAX_GROUP_ID_BYTES} bytes.");
            return Err(GroupError::new(ErrorCode::InvalidGroupId, message));
        }
        self.exists(group_id).then(|| self.share_group(group_id)).transpose()
    }
}

fn decide(group_id: String, records: &[ShareGroupRecord]) -> Decision {
    let records = records.iter().map(|record| record.encode(&group_id)).collect();
    Decision { records, key: Some(group_id), ..Decision::nothing() }
}

impl ShareGroups {
    pub fn contains(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
    }

    /// Deletes an existing group. Its own tombstone comes last, because the log may refuse a part of the records.
    pub fn delete(&self, group_id: &str, records: &mut Vec<LogRecord>) -> ErrorCode {
        let group = &self.groups[group_id];
        if let Err(error) = group.check_reset(|_| true) {
            return error.code;
        }
        let partitions = group.deletion(|_| true);
        records.extend(partitions.chain([ShareGroupRecord::Group(None)]).map(|record| record.encode(group_id)));
        ErrorCode::None
    }

    /// Compaction can leave a group's records in any order, so any of them creates the group.
    pub fn replay(&mut self, group_id: String, record: ShareGroupRecord) {
        match record {
            ShareGroupRecord::Group(Some(metadata)) => self.groups.entry(group_id).or_default().metadata = metadata,
            ShareGroupRecord::Member(id, Some(metadata)) => self.member_mut(group_id, id).metadata = metadata,
            ShareGroupRecord::Assignment(id, Some(assignment)) => self.member_mut(group_id, id).assignment = assignment,
            ShareGroupRecord::Member(id, None) | ShareGroupRecord::Assignment(id, None) => {
                if self.targets.get(&group_id).is_some_and(|target| target.members.contains_key(&id)) {
                    self.targets.remove(&group_id);
                }
                self.groups.get_mut(&group_id).and_then(|group| group.members.remove(&id));
            }
            ShareGroupRecord::Partition(id, stored) => {
                self.put_partition(&group_id, id, stored);
                self.index_dead_letters(group_id, id);
            }
            ShareGroupRecord::Page(id, slot, page) => {
                self.put_page(&group_id, id, slot, page);
                self.index_dead_letters(group_id, id);
            }
            ShareGroupRecord::Group(None) => {
                self.targets.remove(&group_id);
                for id in self.groups.remove(&group_id).into_iter().flat_map(|group| group.partitions.into_keys()) {
                    self.partition_count -= 1;
                    self.with_dead_letters.remove(&(group_id.clone(), id));
                }
            }
        }
    }

    fn member_mut(&mut self, group_id: String, member_id: String) -> &mut Member {
        self.groups.entry(group_id).or_default().members.entry(member_id).or_default()
    }

    fn put_partition(&mut self, group_id: &str, id: TopicPartition, stored: Option<StoredPartition>) {
        self.partition_count += usize::from(stored.is_some());
        let replaced = match stored {
            Some(stored) => self.groups.entry(group_id.to_owned()).or_default().partitions.insert(id, stored),
            None => self.groups.get_mut(group_id).and_then(|group| group.partitions.remove(&id)),
        };
        self.partition_count -= usize::from(replaced.is_some());
    }

    fn put_page(&mut self, group_id: &str, id: TopicPartition, slot: i64, page: Option<Page>) {
        if page.is_none() && !self.contains(group_id) {
            return;
        }
        let group = self.groups.entry(group_id.to_owned()).or_default();
        let pages = group.pages.entry(id).or_default();
        pages.replay(slot, page);
        if pages.is_empty() {
            group.pages.remove(&id);
        }
    }

    fn index_dead_letters(&mut self, group_id: String, id: TopicPartition) {
        if self.groups.get(&group_id).and_then(|group| group.state(id)).is_some_and(|state| state.has_dead_letters()) {
            self.with_dead_letters.insert((group_id, id));
        } else {
            self.with_dead_letters.remove(&(group_id, id));
        }
    }
}

impl ShareGroup {
    /// `None` until the first fetch.
    fn state(&self, id: TopicPartition) -> Option<PagedState<'_>> {
        let stored = self.partitions.get(&id)?;
        Some(PagedState { head: stored.snapshot.as_ref()?, paged_end: stored.paged_end, pages: self.pages_of(id) })
    }

    fn pages_of(&self, id: TopicPartition) -> &Pages {
        self.pages.get(&id).unwrap_or(Pages::NONE)
    }

    /// The tombstones of some partitions. Pages come last, because a head without its pages would skip their records.
    fn deletion(&self, is_deleted: impl Fn(&TopicPartition) -> bool + Copy) -> impl Iterator<Item = ShareGroupRecord> {
        let heads = self.partitions.keys().copied().filter(is_deleted).map(|id| ShareGroupRecord::Partition(id, None));
        heads.chain(self.page_deletion(is_deleted))
    }

    fn page_deletion(&self, is_deleted: impl Fn(&TopicPartition) -> bool) -> impl Iterator<Item = ShareGroupRecord> {
        let pages = self.pages.iter().filter(move |(id, _)| is_deleted(id));
        pages.flat_map(|(id, pages)| pages.slots().map(move |slot| ShareGroupRecord::Page(*id, slot, None)))
    }

    fn partitions_of(&self, topic_id: TopicId) -> impl Iterator<Item = TopicPartition> {
        let id = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        self.partitions.range(id(0)..=id(i32::MAX)).map(|(id, _)| *id)
    }

    fn next_epoch(&self) -> GroupMetadata {
        GroupMetadata { epoch: self.metadata.epoch.checked_add(1).unwrap_or(1), ..self.metadata }
    }
}
