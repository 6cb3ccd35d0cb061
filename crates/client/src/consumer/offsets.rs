//! Explicit commits, committed offsets, and the membership that a transaction commits offsets under.

use std::collections::BTreeMap;

use tokio::time::Instant;
use vltava_types::ErrorCode;

use super::committed::{CommittedOffset, OffsetAndMetadata};
use super::group::{Group, Membership};
use super::{ConsumeError, Consumer, Start, TopicPartition};
use crate::ClientError;

/// Identifies a consumer in [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMetadata {
    pub group_id: String,
    /// The member epoch under KIP-848.
    pub generation_id: i32,
    pub member_id: String,
    pub group_instance_id: Option<String>,
}

impl GroupMetadata {
    /// For offsets that belong to no member. Only the transactional id fences them.
    #[must_use]
    pub fn new(group_id: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            generation_id: Membership::NONE,
            member_id: String::new(),
            group_instance_id: None,
        }
    }
}

impl Consumer {
    /// Commits these offsets and waits for the result, for up to `request.timeout.ms` of retries.
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, impl Into<OffsetAndMetadata>)>,
    ) -> Result<(), ConsumeError> {
        let group = self.group.clone().ok_or(ConsumeError::NoGroup)?;
        let offsets = self.with_epochs(offsets);
        if offsets.is_empty() {
            return Ok(());
        }
        // This commit supersedes an auto commit that was not sent yet, even if it fails.
        self.committed.clear();
        let timeout = self.config.connection.timeout;
        let deadline = Instant::now() + timeout;
        loop {
            let commit = group.commit(self.committing_member(&group)?, offsets.clone(), timeout);
            match commit.await {
                // A concurrent heartbeat raised the member epoch. The assignment changes only in a poll.
                Err(ConsumeError::Group { cause: ClientError::Refused(ErrorCode::StaleMemberEpoch), .. })
                    if Instant::now() < deadline => {}
                outcome => return outcome,
            }
            tokio::time::sleep(self.config.retry_backoff).await;
        }
    }

    /// The group's offsets of those partitions that have one. With `read_committed`, waits for pending transactions.
    pub async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ConsumeError> {
        let committed = self.group.as_ref().ok_or(ConsumeError::NoGroup)?.committed(partitions).await?;
        Ok(committed.into_iter().map(|(partition, committed)| (partition, committed.value)).collect())
    }

    /// Rewinds every partition to its committed offset, to repeat the work of an aborted transaction.
    pub fn seek_to_committed(&mut self) {
        for partition in self.assignment().cloned().collect::<Vec<_>>() {
            self.seek(partition, Start::Committed);
        }
    }

    /// The current membership. Fails with REBALANCE_IN_PROGRESS while a subscribed consumer is not a member.
    pub fn group_metadata(&self) -> Result<GroupMetadata, ConsumeError> {
        let group = self.group.as_ref().ok_or(ConsumeError::NoGroup)?;
        let mut metadata = GroupMetadata::new(&*group.id);
        if let Some(Membership { member_id, generation }) = self.committing_member(group)? {
            metadata.member_id = member_id;
            metadata.generation_id = generation;
            metadata.group_instance_id.clone_from(&self.config.group_instance_id);
        }
        Ok(metadata)
    }

    pub(super) fn with_epochs(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, impl Into<OffsetAndMetadata>)>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        let offsets = offsets.into_iter().map(|(partition, offset)| {
            let value: OffsetAndMetadata = offset.into();
            let leader_epoch = self.positions.epoch_before(&partition, value.offset);
            (partition, CommittedOffset { value, leader_epoch })
        });
        offsets.collect()
    }

    /// A subscribed consumer never commits without a membership, because the coordinator could not fence that commit.
    fn committing_member(&self, group: &Group) -> Result<Option<Membership>, ConsumeError> {
        let membership = self.generation();
        if membership.is_none() && self.is_subscribed() {
            let cause = ClientError::Refused(ErrorCode::RebalanceInProgress);
            return Err(ConsumeError::Group { group: group.id.to_string(), cause });
        }
        Ok(membership)
    }
}
