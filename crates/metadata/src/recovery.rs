//! The first image of a quorum that is recovered from one surviving metadata log (ADR 21).
//!
//! The lost voters may have committed entries that the surviving log lacks. The recovered image therefore skips every
//! epoch and producer id that such entries could have assigned, and trusts no ISR.

use std::collections::BTreeSet;

use vltava_types::{BrokerEpoch, BrokerId, LeaderEpoch, MetadataOffset, PartitionEpoch, ProducerId, TopicPartition};

use crate::features::CONTROLLER_VERSION;
use crate::remote::{Claim, RemoteRecord};
use crate::{ClusterImage, ElectionState, MetadataRecord, PartitionChange, PartitionRecord};

/// The broker config with which a recovery pauses retention and compaction, whose settings may be out of date.
pub const CLEANUP_PAUSED_UNTIL: &str = "vltava.log.cleanup.paused.until.ms";

/// A recovery adds this to the term, and to each leader epoch and partition epoch.
const EPOCH_MARGIN: i64 = 1_000_000;

/// A recovery adds this to the next producer id, and continues the metadata offsets at a multiple of it.
const ID_MARGIN: i64 = 1 << 40;

/// Leader epochs grow by a random part of this too, so that two recoveries from the same log use different ones.
const EPOCH_SPREAD: u64 = 100_000;

/// The same for producer ids.
const ID_SPREAD: u64 = 1 << 38;

/// What a recovery knows besides the surviving image.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Recovery {
    /// The nodes that should vote. If it is empty, the image's voters are kept.
    pub voters: BTreeSet<BrokerId>,
    /// Brokers that will not return, and that elections must not wait for.
    pub lost_brokers: BTreeSet<BrokerId>,
    /// The last leader epoch in each of this node's partition logs.
    pub local_epochs: Vec<(TopicPartition, LeaderEpoch)>,
    /// Whether the surviving image is known to have every committed change. Only the replicas that it lets lead are then
    /// candidates.
    pub is_complete: bool,
    /// A random number.
    pub nonce: u64,
}

/// An epoch or id would overflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an epoch or producer id is too large to be raised; check the directories with `vltava log verify`")]
#[non_exhaustive]
pub struct Exhausted;

/// How many recoveries precede this offset.
#[must_use]
pub const fn count(offset: MetadataOffset) -> i64 {
    offset.0 / ID_MARGIN
}

/// How many recoveries separate two terms, or two leader epochs of a partition. It rounds, because the old quorum may have
/// held further elections.
#[must_use]
pub fn count_between(earlier: i64, later: i64) -> i64 {
    (later.saturating_sub(earlier).saturating_add(EPOCH_MARGIN / 2) / EPOCH_MARGIN).max(0)
}

impl Recovery {
    /// The image that follows `surviving`, with its offset and term.
    pub fn image(&self, surviving: &ClusterImage) -> Result<ClusterImage, Exhausted> {
        let margins = 1 + self.unrecorded_recoveries(surviving);
        let recorded = count(surviving.offset).max(surviving.last_broker_epoch.0 / ID_MARGIN);
        let offset = raise_id(recorded * ID_MARGIN, margins)?;
        let term = raise_epoch(surviving.term, margins)?.into();
        let mut image = ClusterImage { offset: MetadataOffset(offset), term, ..ClusterImage::default() };
        for mut record in surviving.to_records() {
            match &mut record {
                // The directory ids stay, so that the controller recognizes a broker that returns with empty disks.
                MetadataRecord::RegisterBroker(broker) => {
                    broker.fenced = true;
                    broker.in_controlled_shutdown = false;
                }
                MetadataRecord::Partition(partition) => self.require_election(partition, margins)?,
                // The sweeper would take later uploads for failed ones. With a claim that loses to the stored ones, the
                // cluster stops as a second writer until the operator forks it (ADR 19). The newest claim may not
                // have been stored, but its predecessor was.
                MetadataRecord::Remote(RemoteRecord::Claim { claim, .. }) => {
                    *claim = Claim { sequence: claim.sequence.saturating_sub(1), nonce: self.nonce };
                }
                _ => {}
            }
            image.replay(&record);
        }
        image.replay(&MetadataRecord::BrokerEpochs { last: BrokerEpoch(offset) });
        let next = ProducerId(raise_id(surviving.next_producer_id.0.saturating_add(self.part_of(ID_SPREAD)), margins)?);
        image.replay(&MetadataRecord::ProducerIds { broker_id: BrokerId::NONE, broker_epoch: BrokerEpoch::NONE, next });
        if !self.voters.is_empty() && CONTROLLER_VERSION.level(surviving) >= 1 {
            image.replay(&MetadataRecord::Voters { voters: self.voters.iter().copied().collect() });
        }
        if ElectionState::is_recorded(surviving) {
            image.replay_all(&unverified_elections(&image));
        }
        Ok(image)
    }

    const fn part_of(&self, spread: u64) -> i64 {
        (self.nonce % spread).cast_signed()
    }

    /// The surviving log may be a copy from before an earlier recovery, whose epochs the partition logs have used.
    fn unrecorded_recoveries(&self, surviving: &ClusterImage) -> i64 {
        let counts = self.local_epochs.iter().filter_map(|(id, local)| {
            let recorded = surviving.partition(id.topic_id, id.partition)?.leader_epoch;
            Some(count_between(recorded.0.into(), local.0.into()))
        });
        counts.max().unwrap_or(0)
    }

    /// Moves all replicas to the last known ELR, so that the controller compares their log ends.
    fn require_election(&self, partition: &mut PartitionRecord, margins: i64) -> Result<(), Exhausted> {
        let mut candidates = partition.replicas.clone();
        let mut narrow = |is_kept: &dyn Fn(&BrokerId) -> bool| {
            if candidates.iter().any(is_kept) {
                candidates.retain(is_kept);
            }
        };
        narrow(&|replica| !self.lost_brokers.contains(replica));
        if self.is_complete {
            let lists = [&partition.isr, &partition.eligible_leader_replicas, &partition.last_known_eligible_replicas];
            narrow(&|replica| lists.iter().any(|list| list.contains(replica)));
        }
        partition.last_known_eligible_replicas = candidates;
        partition.last_known_leader = partition.leader.take().or(partition.last_known_leader);
        partition.isr.clear();
        partition.eligible_leader_replicas.clear();
        partition.leader_recovering = false;
        let leader_epoch = i64::from(partition.leader_epoch.0) + self.part_of(EPOCH_SPREAD);
        partition.leader_epoch = LeaderEpoch(raise_epoch(leader_epoch, margins)?);
        partition.partition_epoch = PartitionEpoch(raise_epoch(partition.partition_epoch.0.into(), margins)?);
        Ok(())
    }
}

/// Whether a broker took part in a recovery that `image` does not know of. The broker's last epoch was `last`, and the
/// image has `registered` for it.
pub(crate) fn lacks_recovery(image: &ClusterImage, registered: BrokerEpoch, last: BrokerEpoch) -> bool {
    let [registered, last, current] = [registered, last, image.last_broker_epoch].map(|epoch| epoch.0 / ID_MARGIN);
    registered < current && current <= last && raise_epoch(0, last + 1).is_ok()
}

/// Skips the leader epochs of the recoveries that `image` lacks, up to broker epoch `last`.
pub(crate) fn skip_unrecorded_recoveries(image: &ClusterImage, last: BrokerEpoch) -> Vec<MetadataRecord> {
    let [last, current] = [last, image.last_broker_epoch].map(|epoch| epoch.0 / ID_MARGIN);
    let mut records = vec![MetadataRecord::BrokerEpochs { last: BrokerEpoch((last + 1) * ID_MARGIN) }];
    for (id, partition) in image.partitions() {
        let Ok(epoch) = raise_epoch(partition.leader_epoch.0.into(), last + 1 - current) else { continue };
        let mut state = ElectionState { unverified_epoch: LeaderEpoch(epoch), ..ElectionState::of(image, id) };
        state.begin_fork(partition.replicas.iter().copied(), None, false);
        let TopicPartition { topic_id, partition } = id;
        let change = PartitionChange { topic_id, partition, bump_leader_epoch: true, ..PartitionChange::default() };
        records
            .extend([MetadataRecord::ElectionState { partition: id, state }, MetadataRecord::PartitionChange(change)]);
    }
    records
}

/// No survivor is known to have every committed record, so a replica must not discard an earlier one unnoticed (ADR 20).
/// An overruled replica may have caught up since.
fn unverified_elections(image: &ClusterImage) -> Vec<MetadataRecord> {
    let records = image.partitions().map(|(partition, current)| {
        let known = ElectionState::of(image, partition);
        let mut state = ElectionState { unverified_epoch: current.leader_epoch, overruled: vec![], ..known };
        (state.outage.later_logs, state.outage.is_loss_accepted) = (vec![], false);
        state.begin_fork(current.replicas.iter().copied(), None, false);
        MetadataRecord::ElectionState { partition, state }
    });
    records.collect()
}

/// Leaves room for one more margin, for the elections that follow.
fn raise_epoch(epoch: i64, margins: i64) -> Result<i32, Exhausted> {
    let raised = i32::try_from(epoch.saturating_add(margins * EPOCH_MARGIN)).ok();
    raised.filter(|raised| i64::from(*raised) + EPOCH_MARGIN <= i32::MAX.into()).ok_or(Exhausted)
}

fn raise_id(id: i64, margins: i64) -> Result<i64, Exhausted> {
    id.checked_add(margins * ID_MARGIN).ok_or(Exhausted)
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId};

    use super::*;

    const ID: TopicPartition = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

    fn brokers<T: FromIterator<BrokerId>>(ids: &[i32]) -> T {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn surviving() -> ClusterImage {
        let mut image = ClusterImage { offset: MetadataOffset(90), term: 3, ..ClusterImage::default() };
        image.replay(&MetadataRecord::Topic { topic_id: ID.topic_id, name: "orders".to_owned() });
        image.replay(&MetadataRecord::Partition(PartitionRecord {
            topic_id: ID.topic_id,
            partition: ID.partition,
            replicas: brokers(&[1, 2, 3]),
            isr: brokers(&[2]),
            eligible_leader_replicas: brokers(&[3]),
            last_known_eligible_replicas: vec![],
            last_known_leader: None,
            adding_replicas: vec![],
            removing_replicas: vec![],
            leader: Some(BrokerId(2)),
            leader_recovering: false,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(8),
        }));
        image
    }

    #[test]
    fn all_replicas_are_compared_except_on_lost_brokers() {
        for (lost, compared) in [(&[][..], &[1, 2, 3][..]), (&[2], &[1, 3]), (&[1, 2, 3], &[1, 2, 3])] {
            let image = Recovery { lost_brokers: brokers(lost), ..Recovery::default() }.image(&surviving()).unwrap();
            let partition = image.partition(ID.topic_id, ID.partition).unwrap();
            assert_eq!(partition.last_known_eligible_replicas, brokers::<Vec<_>>(compared));
            assert_eq!((partition.leader, partition.isr.len(), partition.eligible_leader_replicas.len()), (None, 0, 0));
        }
    }

    #[test]
    fn a_complete_image_keeps_its_candidates_unless_all_are_lost() {
        for (lost, compared) in [(&[][..], &[2, 3][..]), (&[2], &[3]), (&[2, 3], &[1])] {
            let recovery = Recovery { lost_brokers: brokers(lost), is_complete: true, ..Recovery::default() };
            let image = recovery.image(&surviving()).unwrap();
            let partition = image.partition(ID.topic_id, ID.partition).unwrap();
            assert_eq!(partition.last_known_eligible_replicas, brokers::<Vec<_>>(compared));
        }
    }

    #[test]
    fn epochs_and_ids_exceed_those_of_an_earlier_recovery_from_the_same_log() {
        let after = |local| {
            let recovery = Recovery { local_epochs: vec![(ID, LeaderEpoch(local))], ..Recovery::default() };
            let image = recovery.image(&surviving())?;
            let state = image.partition(ID.topic_id, ID.partition).unwrap();
            Ok((image.term, state.leader_epoch.0, state.partition_epoch.0, image.offset.0, image.next_producer_id.0))
        };
        assert_eq!(after(9), Ok((1_000_003, 1_000_005, 1_000_008, 1 << 40, 1 << 40)));
        assert_eq!(after(1_000_002), Ok((2_000_003, 2_000_005, 2_000_008, 2 << 40, 2 << 40)));
        assert_eq!(after(i32::MAX), Err(Exhausted));
    }

    #[test]
    fn only_the_records_of_finalized_levels_are_used() {
        let recovery = Recovery { voters: brokers(&[1, 2]), ..Recovery::default() };
        let mut image = surviving();
        assert!(recovery.image(&image).unwrap().voters.is_empty());
        image.replay(&MetadataRecord::FeatureLevel { name: CONTROLLER_VERSION.name.to_owned(), level: 1 });
        assert_eq!(*recovery.image(&image).unwrap().voters, recovery.voters);
        assert!(recovery.image(&image).unwrap().elections.is_empty());
        image.replay(&MetadataRecord::FeatureLevel { name: CONTROLLER_VERSION.name.to_owned(), level: 3 });
        assert_eq!(ElectionState::of(&recovery.image(&image).unwrap(), ID).unverified_epoch, LeaderEpoch(1_000_005));
    }
}
