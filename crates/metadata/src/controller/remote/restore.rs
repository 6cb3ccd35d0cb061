//! Begins, stops and finishes the restores of partitions.

use vltava_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition,
};

use super::{RemoteLeader, check_leader};
use crate::controller::draft::{Draft, error};
use crate::controller::name_collisions::NameCollisions;
use crate::controller::topics::create_topic_in_epoch;
use crate::controller::{ControllerError, CreateTopic};
use crate::record::{MetadataRecord, PartitionChange};
use crate::remote::{BackupSource, RemoteRecord, Restore, RestoreSource, RestoreState, gaps};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTopic {
    pub topic: CreateTopic,
    pub source: RestoreSource,
    /// Each partition's start and end.
    pub offsets: Vec<(Offset, Offset)>,
    /// Above every epoch in the source, because batches keep theirs.
    pub leader_epoch: LeaderEpoch,
    pub next_producer_id: ProducerId,
    pub skips_damaged: bool,
    pub validate_only: bool,
}

pub(super) fn begin(
    draft: &mut Draft<'_>,
    names: &mut NameCollisions,
    request: &RestoreTopic,
    backup: Option<BackupSource>,
) -> Result<(), ControllerError> {
    let RestoreTopic { source, skips_damaged, next_producer_id: next, .. } = *request;
    let existing = draft.image.topic_id(&request.topic.name);
    let remote = &draft.image.remote;
    let has_source = |id| remote.restores_of(id).any(|(_, restore)| restore.source == source);
    if existing.is_some_and(|id| has_source(id) && remote.backup_sources.get(&id) == backup.as_ref()) {
        return Ok(());
    }
    let mut budget = draft.config.max_partitions_per_request;
    let created = create_topic_in_epoch(draft, &request.topic, names, &mut budget, request.leader_epoch)?;
    let is_tiered = draft.image.remote.topics.contains_key(&created.topic_id);
    if let Some(source) = backup {
        draft.push(MetadataRecord::Remote(RemoteRecord::BackupSource { topic_id: created.topic_id, source }));
    } else if !is_tiered {
        return Err(error(ErrorCode::InvalidConfig, "A restored topic needs remote.storage.enable=true."));
    }
    for (index, &(start_offset, end_offset)) in (0..created.partition_count).zip(&request.offsets) {
        let partition = TopicPartition { topic_id: created.topic_id, partition: PartitionIndex(index) };
        if is_tiered {
            draft.push(MetadataRecord::Remote(RemoteRecord::Trim { partition, start_offset }));
        }
        set(
            draft,
            partition,
            Restore { source, start_offset, end_offset, state: RestoreState::Copying { skips_damaged } },
        );
    }
    if draft.image.next_producer_id < next {
        draft.push(MetadataRecord::ProducerIds { broker_id: BrokerId::NONE, broker_epoch: BrokerEpoch::NONE, next });
    }
    Ok(())
}

pub(super) fn resume(draft: &mut Draft<'_>, topic_id: TopicId, skips_damaged: bool) {
    let remote = draft.image.remote.clone();
    let state = RestoreState::Copying { skips_damaged };
    for (partition, restore) in remote.restores_of(topic_id) {
        if restore.state != state && !matches!(restore.state, RestoreState::Finished { .. }) {
            set(draft, partition, Restore { state: state.clone(), ..*restore });
            // Fences a copy that follows the former choice. Without a leader there is none, and a new epoch would end the
            // wait for the first election after a recovery.
            if draft.image.partition(topic_id, partition.partition).is_some_and(|it| it.leader.is_some()) {
                bump_leader_epoch(draft, partition);
            }
        }
    }
}

pub(super) fn end(draft: &mut Draft<'_>, leader: RemoteLeader, damage: Option<&str>) -> Result<(), ControllerError> {
    check_leader(&draft.image, leader)?;
    let remote = draft.image.remote.clone();
    let partition = leader.partition;
    let Some(restore @ Restore { state: RestoreState::Copying { .. }, .. }) = remote.restores.get(&partition) else {
        return Ok(());
    };
    let log = &remote.logs[&partition];
    let state = match damage {
        Some(reason) => RestoreState::Stopped { reason: reason.to_owned() },
        None => RestoreState::Finished {
            leader_epoch: LeaderEpoch(leader.leader_epoch.0 + 1),
            end_offset: log.end_offset(),
            max_timestamp: log.max_timestamp(),
            missing: gaps(log.start_offset()..restore.end_offset, log.segments().map(|segment| segment.id)),
        },
    };
    set(draft, partition, Restore { state, start_offset: log.start_offset(), ..*restore });
    // In a new epoch, the leader starts its local log at the end of the remote one.
    bump_leader_epoch(draft, partition);
    Ok(())
}

pub(super) fn end_refill(
    draft: &mut Draft<'_>,
    partition: TopicPartition,
    leader_epoch: LeaderEpoch,
    state: &RestoreState,
) -> Result<(), ControllerError> {
    if draft.image.partition(partition.topic_id, partition.partition).is_none_or(|it| it.leader_epoch != leader_epoch) {
        return Err(error(ErrorCode::NotLeaderOrFollower, "The partition has another leader."));
    }
    if let Some(restore @ Restore { state: RestoreState::Copying { .. }, .. }) =
        draft.image.remote.restores.get(&partition).cloned()
    {
        set(draft, partition, Restore { state: state.clone(), ..restore });
        bump_leader_epoch(draft, partition);
    }
    Ok(())
}

fn set(draft: &mut Draft<'_>, partition: TopicPartition, restore: Restore) {
    draft.push(MetadataRecord::Remote(RemoteRecord::Restore { partition, restore }));
}

fn bump_leader_epoch(draft: &mut Draft<'_>, TopicPartition { topic_id, partition }: TopicPartition) {
    let change = PartitionChange { topic_id, partition, bump_leader_epoch: true, ..PartitionChange::default() };
    draft.push(MetadataRecord::PartitionChange(change));
}

#[cfg(test)]
mod tests;
