//! Decides what becomes of a log that start-up found and that no replica claims.
//!
//! An image does not list what was deleted, and after a recovery of the quorum it may be older than the logs. So the
//! absence of a replica proves something only if the image continues the metadata under which the broker hosted it.

use vltava_metadata::{ClusterImage, recovery};
use vltava_storage::{HostedTopics, PartitionName, SetAsideReason};
use vltava_types::{LeaderEpoch, MetadataOffset, TopicId, TopicPartition};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// The metadata log has removed the replica.
    Delete,
    SetAside(SetAsideReason),
}

impl Disposal {
    /// Sets the log aside instead of deleting it, if there is a reason.
    pub(crate) fn unless_kept(self, reason: Option<SetAsideReason>) -> Self {
        reason.filter(|_| self == Self::Delete).map_or(self, Self::SetAside)
    }
}

/// Whether the metadata at `later` includes everything up to `earlier`.
pub(crate) fn continues(earlier: MetadataOffset, later: MetadataOffset) -> bool {
    earlier <= later && recovery::count(earlier.max(MetadataOffset(0))) == recovery::count(later)
}

/// `hosted` is the record in the log's directory. Returns `None` for an operator's copy, which is left alone.
pub(crate) fn disposal(
    name: &PartitionName,
    topic_id: TopicId,
    last_epoch: Option<LeaderEpoch>,
    hosted: &HostedTopics,
    may_be_of_other_history: bool,
    image: &ClusterImage,
) -> Option<Disposal> {
    let is_continued = !may_be_of_other_history && continues(hosted.offset, image.offset);
    let Some(topic) = image.topic(topic_id) else {
        // Even a deleted topic's log is kept for a while: a sole voter that returns from a backup looks the same.
        let is_deleted = is_continued && hosted.topics.contains(&topic_id);
        let reason = if is_deleted { SetAsideReason::DeletedTopic } else { SetAsideReason::UnknownTopicId };
        return Some(Disposal::SetAside(reason));
    };
    // The record is written in the background. It says nothing about the metadata that a newer log was created under.
    let id = TopicPartition { topic_id, partition: name.partition };
    let is_recorded = hosted.last_change.is_none() || hosted.partitions.contains(&id);
    match topic.partition(name.partition) {
        // Topics are never renamed and never shrink, so the broker did not create this directory.
        _ if topic.name != name.topic => None,
        None if is_continued => None,
        // The removal of a replica raises the leader epoch.
        Some(state) if is_continued && is_recorded && last_epoch < Some(state.leader_epoch) => Some(Disposal::Delete),
        _ => Some(Disposal::SetAside(SetAsideReason::Unassigned)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_metadata::{PartitionImage, TopicImage};
    use vltava_storage::SetAsideReason::{DeletedTopic, Unassigned, UnknownTopicId};
    use vltava_types::{BrokerId, PartitionEpoch};

    use super::Disposal::{Delete, SetAside};
    use super::*;

    #[test]
    fn only_metadata_that_continues_the_recorded_one_explains_a_log() {
        let [known, deleted, foreign] = [1, 2, 3].map(|byte| TopicId::from_random([byte; 16]));
        let partitions = vec![Arc::new(PartitionImage {
            replicas: vec![BrokerId(2)],
            isr: vec![BrokerId(2)],
            eligible_leader_replicas: vec![],
            last_known_eligible_replicas: vec![],
            last_known_leader: None,
            adding_replicas: vec![],
            removing_replicas: vec![],
            leader: Some(BrokerId(2)),
            leader_recovering: false,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(5),
        })];
        let mut image = ClusterImage::default();
        let topic = TopicImage { topic_id: known, name: "t".to_owned(), partitions };
        Arc::make_mut(&mut image.topics).insert(known, Arc::new(topic));
        let hosted = HostedTopics::new(MetadataOffset(10), [known, deleted]);
        let older = 9;
        let later = 11;
        let recovered = 1 << 50;
        for (name, topic_id, epoch, offset, expected) in [
            ("t-0", known, 4, later, Some(Delete)),
            ("t-0", known, 5, later, Some(SetAside(Unassigned))),
            ("t-0", known, 4, older, Some(SetAside(Unassigned))),
            ("t-0", known, 4, recovered, Some(SetAside(Unassigned))),
            ("t-1", known, 4, recovered, Some(SetAside(Unassigned))),
            ("t-1", known, 4, later, None),
            ("backup-t-0", known, 4, recovered, None),
            ("t-0", deleted, 4, later, Some(SetAside(DeletedTopic))),
            ("t-0", deleted, 4, older, Some(SetAside(UnknownTopicId))),
            ("t-0", deleted, 4, recovered, Some(SetAside(UnknownTopicId))),
            ("t-0", foreign, 4, later, Some(SetAside(UnknownTopicId))),
        ] {
            image.offset = MetadataOffset(offset);
            let partition = name.parse().expect("a name");
            let last_epoch = Some(LeaderEpoch(epoch));
            let found = |is_other| disposal(&partition, topic_id, last_epoch, &hosted, is_other, &image);
            assert_eq!(found(false), expected, "{name} {topic_id} {epoch} {offset}");
            assert!(
                !matches!(found(true), Some(Delete | SetAside(DeletedTopic))),
                "{name} {topic_id} {epoch} {offset}"
            );
        }
    }
}
