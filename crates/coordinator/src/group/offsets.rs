//! Committed offsets: OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::make;
use vltava_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use vltava_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use vltava_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use vltava_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use vltava_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, WireId,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, mutation};

use super::classic::GroupState;
use super::rebalance::answer;
use super::{CommittedOffsets, Decision, GroupCompletion, GroupCoordinator, GroupResponse};
use crate::core::{LogRecord, Now, Token};
use crate::records::{GroupRecord, MAX_STRING_LENGTH, OffsetCommitValue};

/// Selects the broker's retention. From OffsetCommit version 5 on, clients cannot choose another.
const DEFAULT_RETENTION_TIME: i64 = -1;

/// Which API commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitKind {
    Plain { version: i16 },
    Transactional,
}

/// How OffsetFetch treats a partition with an offset in an open transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingPolicy {
    /// Return the last committed offset.
    Ignore,
    /// Return UNSTABLE_OFFSET_COMMIT, which the consumer retries (KIP-447).
    Report,
}

impl GroupCoordinator {
    pub(super) fn offset_commit(
        &mut self,
        token: Token,
        kind: CommitKind,
        request: &OffsetCommitRequest,
        now: Now,
    ) -> Decision {
        match self.validate_commit(kind, request) {
            Ok(()) => self.store_offsets(token, kind, request, now),
            Err(error) => refuse_commit(token, request, error),
        }
    }

    pub(super) fn txn_offset_commit(
        &mut self,
        token: Token,
        version: i16,
        request: &OffsetCommitRequest,
        now: Now,
    ) -> Decision {
        let error = match self.validate_commit(CommitKind::Transactional, request) {
            Ok(()) => return self.store_offsets(token, CommitKind::Transactional, request, now),
            // Producers know these two errors from version 6 on (KIP-1319).
            Err(ErrorCode::StaleMemberEpoch | ErrorCode::GroupIdNotFound)
                if version < 6 && !self.shares.contains(&request.group_id) =>
            {
                ErrorCode::IllegalGeneration
            }
            Err(error) => error,
        };
        refuse_commit(token, request, error)
    }

    fn store_offsets(&mut self, token: Token, kind: CommitKind, request: &OffsetCommitRequest, now: Now) -> Decision {
        let group_id = request.group_id.as_str();
        // A commit also counts as a heartbeat.
        let state = self.live.get(group_id).map(|group| group.state);
        if kind != CommitKind::Transactional
            && matches!(state, Some(GroupState::Stable | GroupState::PreparingRebalance))
        {
            self.extend_session(group_id, &request.member_id, now);
        }
        let expire_timestamp = (request.retention_time_ms != DEFAULT_RETENTION_TIME)
            .then(|| TimestampMs(now.wall_clock.value().saturating_add(request.retention_time_ms)));
        let mut records = Vec::new();
        let response = commit_response(request, |committed| {
            let metadata = committed.metadata;
            if metadata.len() > self.config.offset_metadata_max_bytes.min(MAX_STRING_LENGTH) {
                return ErrorCode::OffsetMetadataTooLarge;
            }
            let value = OffsetCommitValue {
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: metadata.to_owned(),
                commit_timestamp: now.wall_clock,
                expire_timestamp,
                topic_id: committed.topic_id,
            };
            records.push(offset_record(group_id, committed.topic, committed.partition, Some(value)));
            ErrorCode::None
        });
        let completion = Some(GroupCompletion::Answer(token, GroupResponse::OffsetCommit(response)));
        Decision { records, completion, key: Some(group_id.to_owned()), ..Decision::nothing() }
    }

    fn validate_commit(&self, kind: CommitKind, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let group_id = request.group_id.as_str();
        let generation = request.generation_id_or_member_epoch;
        if group_id.len() > MAX_STRING_LENGTH {
            return Err(ErrorCode::InvalidGroupId);
        }
        if request.topics.iter().any(|topic| topic.name.len() > MAX_STRING_LENGTH) {
            return Err(ErrorCode::InvalidTopicException);
        }
        if self.shares.contains(group_id) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if let Some(group) = self.epoch_group(group_id) {
            return group.validate_commit(kind, request);
        }
        let Some(group) = self.live.get(group_id) else {
            return match (generation, self.exists(group_id)) {
                // A consumer with manual assignment, or an administrator.
                (..0, _) => Ok(()),
                (_, true) => Err(ErrorCode::UnknownMemberId),
                (_, false) if matches!(kind, CommitKind::Plain { version: ..9 }) => Err(ErrorCode::IllegalGeneration),
                (_, false) => Err(ErrorCode::GroupIdNotFound),
            };
        };
        if generation < 0 && group.state == GroupState::Empty {
            return Ok(());
        }
        if generation < 0 && request.member_id.is_empty() && request.group_instance_id.is_none() {
            // A non-member must not overwrite an active group's offsets. But producers before KIP-447 name no member.
            return if kind == CommitKind::Transactional { Ok(()) } else { Err(ErrorCode::UnknownMemberId) };
        }
        group.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if generation != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // The member knows the new generation but not yet its assignment.
        if group.state == GroupState::CompletingRebalance && kind != CommitKind::Transactional {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Waits for the group's earlier commits, so that it never returns an offset that a failover could undo.
    pub(super) fn offset_fetch(
        &mut self,
        token: Token,
        request: OffsetFetchRequestGroup,
        pending: PendingPolicy,
    ) -> Decision {
        if let Some(Err(error)) = self.epoch_group(&request.group_id).map(|group| group.validate_fetch(&request)) {
            let response = make!(OffsetFetchResponseGroup { group_id: request.group_id, error_code: error.code() });
            return answer(token, GroupResponse::OffsetFetch(response));
        }
        let offsets = self.replicated.offsets.get(request.group_id.as_str());
        let mut topics = match request.topics {
            Some(topics) => topics.into_iter().map(|topic| fetched_topic(topic, offsets)).collect(),
            None => all_topics(offsets),
        };
        if pending == PendingPolicy::Report && !mutation::is_off("stable-offset-fetch") {
            self.report_pending(&request.group_id, &mut topics);
        }
        let key = Some(request.group_id.as_str().to_owned());
        let response = make!(OffsetFetchResponseGroup { group_id: request.group_id, topics });
        let completion = Some(GroupCompletion::Answer(token, GroupResponse::OffsetFetch(response)));
        Decision { completion, key, ..Decision::nothing() }
    }

    fn report_pending(&self, group_id: &str, topics: &mut [OffsetFetchResponseTopics]) {
        for topic in topics {
            for partition in &mut topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                if self.pending_offsets.contains(group_id, &topic.name, index) {
                    *partition = fetched_partition(index, None);
                    partition.error_code = ErrorCode::UnstableOffsetCommit.code();
                }
            }
        }
    }

    pub(super) fn offset_delete(&mut self, token: Token, request: &OffsetDeleteRequest) -> Decision {
        let group_id = request.group_id.as_str();
        if let Err(error) = self.validate_offset_delete(group_id) {
            let error_code = error.code();
            return answer(token, GroupResponse::OffsetDelete(make!(OffsetDeleteResponse { error_code })));
        }
        let group = self.live.get(group_id);
        let offsets = self.replicated.offsets.get(group_id);
        let mut records = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let is_subscribed = group.is_some_and(|group| group.is_subscribed_to(&topic.name))
                || self.epoch_group(group_id).is_some_and(|group| group.is_subscribed_to(&topic.name));
            let error = if is_subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let committed = offsets.and_then(|offsets| offsets.get(topic.name.as_str()));
            let partitions = topic.partitions.iter().map(|partition| {
                let index = PartitionIndex(partition.partition_index);
                let is_committed = committed.is_some_and(|committed| committed.contains_key(&index));
                if !is_subscribed && (is_committed || self.pending_offsets.contains(group_id, &topic.name, index)) {
                    records.push(offset_record(group_id, &topic.name, index, None));
                }
                make!(OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.code()
                })
            });
            make!(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() })
        });
        let response = GroupResponse::OffsetDelete(make!(OffsetDeleteResponse { topics: topics.collect() }));
        self.emptied.insert(group_id.to_owned());
        let completion = Some(GroupCompletion::Answer(token, response));
        Decision { records, completion, key: Some(group_id.to_owned()), ..Decision::nothing() }
    }

    pub(super) fn committed_offsets(&self, token: Token, limit: usize) -> Decision {
        let mut committed = CommittedOffsets::default();
        for (group_id, topics) in &self.replicated.offsets {
            let count = topics.values().map(BTreeMap::len).sum::<usize>();
            if committed.offsets.len() + count > limit {
                break;
            }
            committed.offsets.extend(self.offsets_of(group_id));
        }
        committed.untold = self.offset_index.total() - committed.offsets.len();
        answer(token, GroupResponse::CommittedOffsets(committed))
    }

    fn validate_offset_delete(&self, group_id: &str) -> Result<(), ErrorCode> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if !self.exists(group_id) || self.shares.contains(group_id) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        match self.live.get(group_id) {
            // The subscriptions of other protocol types cannot be decoded.
            Some(group) if group.state != GroupState::Empty && !group.uses_consumer_protocol() => {
                Err(ErrorCode::NonEmptyGroup)
            }
            _ => Ok(()),
        }
    }

    /// The tombstones for all of a group's offsets.
    pub(super) fn all_offset_tombstones(&self, group_id: &str) -> Vec<LogRecord> {
        let topics = self.replicated.offsets.get(group_id).into_iter().flatten();
        let committed = topics.flat_map(|(topic, partitions)| partitions.keys().map(move |index| (topic, *index)));
        let partitions: BTreeSet<_> = committed.chain(self.pending_offsets.partitions_of(group_id)).collect();
        partitions.into_iter().map(|(topic, partition)| offset_record(group_id, topic, partition, None)).collect()
    }
}

struct Committed<'a> {
    topic: &'a str,
    topic_id: TopicId,
    partition: PartitionIndex,
    offset: Offset,
    leader_epoch: LeaderEpoch,
    metadata: &'a str,
}

fn refuse_commit(token: Token, request: &OffsetCommitRequest, error: ErrorCode) -> Decision {
    answer(token, GroupResponse::OffsetCommit(commit_response(request, |_| error)))
}

/// The response to a commit, with the error that `decide` finds for each partition.
fn commit_response(
    request: &OffsetCommitRequest,
    mut decide: impl FnMut(Committed<'_>) -> ErrorCode,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let error = decide(Committed {
                topic: &topic.name,
                topic_id: TopicId::from_wire(topic.topic_id),
                partition: PartitionIndex(partition.partition_index),
                offset: Offset(partition.committed_offset),
                leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                metadata: partition.committed_metadata.as_deref().unwrap_or_default(),
            });
            make!(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.code()
            })
        });
        make!(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    make!(OffsetCommitResponse { topics: topics.collect() })
}

type GroupOffsets = BTreeMap<String, BTreeMap<PartitionIndex, OffsetCommitValue>>;

fn fetched_topic(topic: OffsetFetchRequestTopics, offsets: Option<&GroupOffsets>) -> OffsetFetchResponseTopics {
    let committed = offsets.and_then(|offsets| offsets.get(topic.name.as_str()));
    let wanted = TopicId::from_wire(topic.topic_id);
    let partitions = topic.partition_indexes.iter().map(|index| {
        let value = committed.and_then(|committed| committed.get(&PartitionIndex(*index)));
        // An offset of a deleted topic does not apply to a new topic with the same name.
        let is_of_topic =
            |value: &&OffsetCommitValue| value.topic_id.is_zero() || wanted.is_zero() || value.topic_id == wanted;
        fetched_partition(PartitionIndex(*index), value.filter(is_of_topic))
    });
    let partitions = partitions.collect();
    make!(OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions })
}

fn all_topics(offsets: Option<&GroupOffsets>) -> Vec<OffsetFetchResponseTopics> {
    let topics = offsets.into_iter().flatten().map(|(topic, committed)| {
        let topic_id = committed.values().map(|value| value.topic_id).find(|id| !id.is_zero()).unwrap_or_default();
        let partitions = committed.iter().map(|(index, value)| fetched_partition(*index, Some(value)));
        make!(OffsetFetchResponseTopics {
            name: topic.as_str().into(),
            topic_id: topic_id.to_wire(),
            partitions: partitions.collect(),
        })
    });
    topics.collect()
}

fn fetched_partition(partition: PartitionIndex, value: Option<&OffsetCommitValue>) -> OffsetFetchResponsePartitions {
    match value {
        None => make!(OffsetFetchResponsePartitions {
            partition_index: partition.value(),
            committed_offset: -1,
            committed_leader_epoch: LeaderEpoch::NONE.value(),
            metadata: Some("".into()),
        }),
        Some(value) => make!(OffsetFetchResponsePartitions {
            partition_index: partition.value(),
            committed_offset: value.offset.value(),
            committed_leader_epoch: value.leader_epoch.value(),
            metadata: Some(value.metadata.as_str().into()),
        }),
    }
}

pub(super) fn offset_record(
    group_id: &str,
    topic: &str,
    partition: PartitionIndex,
    value: Option<OffsetCommitValue>,
) -> LogRecord {
    GroupRecord::OffsetCommit { group_id: group_id.to_owned(), topic: topic.to_owned(), partition, value }.encode()
}
