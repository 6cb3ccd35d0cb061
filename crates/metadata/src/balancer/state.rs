//! The balancer's replicated state, and the records that change it. They need `balancer.version` 1, or 2 where noted.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, DirectoryId, TopicPartition};

use crate::map::ImageMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalancerImage {
    /// The cluster is older than its balancer, so the default mode is `advise`.
    pub is_upgraded: bool,
    pub is_paused: bool,
    /// Outlasts a restart of the broker, and ends with its registration.
    pub brokers: BTreeMap<BrokerId, BrokerState>,
    pub rebalance: Option<Rebalance>,
    /// The moves in progress that the balancer has started. All other reassignments are left alone.
    pub moves: ImageMap<TopicPartition, OwnMove>,
    /// The partitions whose replicas an operator has chosen.
    pub pinned: ImageMap<TopicPartition, ()>,
    /// The operator's choice for each pinned partition that a repair or a drain has moved. Needs level 2.
    pub displaced: ImageMap<TopicPartition, Vec<BrokerId>>,
    /// Needs level 2.
    pub vacancies: BTreeMap<BrokerId, Vacancy>,
    /// The voters that the balancer has chosen since an operator last changed the voters. See
    /// [`crate::MetadataRecord::Voters`].
    pub moved_votes: BTreeSet<BrokerId>,
}

/// Why a broker has less than its share of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vacancy {
    /// It is new, or the balancer has taken its replicas. The balancer fills it once.
    Joining,
    /// An operator's reassignment has taken its last replica. It gets none until an operator asks for that.
    Emptied,
}

/// What an operator has declared of a broker. In either state it is the last choice for new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// Its replicas move to other brokers, `max_moves` partitions at a time.
    Draining { max_moves: u16 },
    /// It leads only if no other replica can, and keeps its replicas however long it is down.
    Maintenance,
}

/// A rebalance that an operator has requested. It runs in every mode, and moves pinned partitions too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// These brokers neither gain nor lose replicas.
    pub excluded: Vec<BrokerId>,
    pub bytes_per_second: u64,
    pub max_moves: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnMove {
    pub reason: Reason,
    /// Where each new copy goes. If its broker has a replica already, that moves between log directories.
    pub directories: Vec<(BrokerId, DirectoryId)>,
    /// It has redirected another's reassignment, which a cancellation would undo.
    pub is_adopted: bool,
}

/// The goal that a move serves, in order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A replica's broker is dead, or its log has failed.
    Repair,
    Drain,
    /// Restores an operator's assignment after a repair or a drain.
    Return,
    Racks,
    FullDisk,
    Bytes,
    /// Evens out the replicas of one topic, or of all.
    Replicas,
    Leaders,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerRecord {
    Upgraded,
    Paused(bool),
    Broker {
        broker_id: BrokerId,
        state: Option<BrokerState>,
    },
    Rebalance(Option<Rebalance>),
    Move {
        partition: TopicPartition,
        own: Option<OwnMove>,
    },
    /// Also ends a displacement.
    Pinned {
        partition: TopicPartition,
        is_pinned: bool,
    },
    Displaced {
        partition: TopicPartition,
        assigned: Vec<BrokerId>,
    },
    Vacancy {
        broker_id: BrokerId,
        vacancy: Option<Vacancy>,
    },
}

impl Reason {
    /// Whether the move takes a replica off a broker that is gone or going.
    #[must_use]
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Repair | Self::Drain)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Drain => "drain",
            Self::Return => "return",
            Self::Racks => "racks",
            Self::FullDisk => "full-disk",
            Self::Bytes => "bytes",
            Self::Replicas => "replicas",
            Self::Leaders => "leaders",
        }
    }
}

impl BalancerImage {
    /// The log directory that the balancer has chosen for a broker's copy of a partition, while that moves.
    #[must_use]
    pub fn target_directory(&self, partition: TopicPartition, broker_id: BrokerId) -> Option<DirectoryId> {
        let directories = &self.moves.get(&partition)?.directories;
        directories.iter().find(|(id, _)| *id == broker_id).map(|(_, directory)| *directory)
    }

    /// The throttle of a requested rebalance, unless an urgent move would suffer from it.
    #[must_use]
    pub fn requested_throttle(&self) -> Option<u64> {
        let rebalance = self.rebalance.as_ref()?;
        self.moves.values().all(|own| !own.reason.is_urgent()).then_some(rebalance.bytes_per_second)
    }

    /// Whether the balancer has started a partition's move without an operator's request.
    #[must_use]
    pub fn is_moving_unasked(&self, partition: TopicPartition) -> bool {
        let is_asked = |own: &OwnMove| match own.reason {
            Reason::Repair => own.is_adopted,
            Reason::Drain => true,
            _ => self.rebalance.is_some(),
        };
        self.moves.get(&partition).is_some_and(|own| !is_asked(own))
    }

    /// The log directory in which a repair wants a new copy on this broker.
    #[must_use]
    pub fn repair_directory(&self, partition: TopicPartition, broker_id: BrokerId) -> Option<DirectoryId> {
        self.moves.get(&partition).filter(|own| own.reason == Reason::Repair)?;
        self.target_directory(partition, broker_id)
    }

    /// Whether a broker is the last choice for new partitions.
    pub(crate) fn is_withdrawn(&self, broker_id: BrokerId) -> bool {
        self.brokers.contains_key(&broker_id) || self.vacancies.get(&broker_id) == Some(&Vacancy::Emptied)
    }

    #[must_use]
    pub fn is_in_maintenance(&self, broker_id: BrokerId) -> bool {
        self.brokers.get(&broker_id) == Some(&BrokerState::Maintenance)
    }

    pub(crate) fn replay(&mut self, record: &BalancerRecord) {
        match record {
            BalancerRecord::Upgraded => self.is_upgraded = true,
            BalancerRecord::Paused(is_paused) => self.is_paused = *is_paused,
            BalancerRecord::Broker { broker_id, state: Some(state) } => _ = self.brokers.insert(*broker_id, *state),
            BalancerRecord::Broker { broker_id, state: None } => _ = self.brokers.remove(broker_id),
            BalancerRecord::Rebalance(rebalance) => self.rebalance.clone_from(rebalance),
            BalancerRecord::Move { partition, own: Some(own) } => _ = self.moves.insert(*partition, own.clone()),
            BalancerRecord::Move { partition, own: None } => _ = self.moves.remove(partition),
            BalancerRecord::Pinned { partition, is_pinned } => {
                self.displaced.remove(partition);
                if *is_pinned {
                    self.pinned.insert(*partition, ());
                } else {
                    self.pinned.remove(partition);
                }
            }
            BalancerRecord::Displaced { partition, assigned } => {
                _ = self.displaced.insert(*partition, assigned.clone())
            }
            BalancerRecord::Vacancy { broker_id, vacancy: Some(it) } => _ = self.vacancies.insert(*broker_id, *it),
            BalancerRecord::Vacancy { broker_id, vacancy: None } => _ = self.vacancies.remove(broker_id),
        }
    }

    pub(crate) fn remove_partition(&mut self, partition: TopicPartition) {
        self.moves.remove(&partition);
        self.pinned.remove(&partition);
        self.displaced.remove(&partition);
    }

    pub(crate) fn to_records(&self) -> Vec<BalancerRecord> {
        let mut records = Vec::from_iter(self.is_upgraded.then_some(BalancerRecord::Upgraded));
        records.extend(self.is_paused.then_some(BalancerRecord::Paused(true)));
        for (&broker_id, state) in &self.brokers {
            records.push(BalancerRecord::Broker { broker_id, state: Some(*state) });
        }
        records.extend(self.rebalance.is_some().then(|| BalancerRecord::Rebalance(self.rebalance.clone())));
        for (&partition, own) in self.moves.iter() {
            records.push(BalancerRecord::Move { partition, own: Some(own.clone()) });
        }
        records.extend(self.pinned.keys().map(|&partition| BalancerRecord::Pinned { partition, is_pinned: true }));
        for (&partition, assigned) in self.displaced.iter() {
            records.push(BalancerRecord::Displaced { partition, assigned: assigned.clone() });
        }
        for (&broker_id, vacancy) in &self.vacancies {
            records.push(BalancerRecord::Vacancy { broker_id, vacancy: Some(*vacancy) });
        }
        records
    }
}
