//! The assignment as planned so far, with each broker's load.

use std::cell::Cell;

use super::{Cluster, Disk, Goals, Mobility, Move, Outcome, Replica, Role, Shortage};
use crate::balancer::Reason;
use crate::random::Random;

/// The search for moves that are not urgent ends after this many candidates or moves. The next plan continues it.
const MAX_WORK: u64 = 20_000_000;
const MAX_MOVES: usize = 5000;

/// Repairs, drains and the spread over racks outrank the limit on disks, and may fill one up to here.
pub(super) const CEILING_PERCENT: u64 = 90;

/// Moves that even out leave a disk this far below the limit, so that a little growth does not send them back.
pub(super) const HEADROOM_PERCENT: u64 = 5;

/// Brokers count as even if they differ by at most this share of their mean.
const TOLERANCE_PERCENT: u128 = 8;

/// A partition below this fraction of `min_imbalance_bytes` counts as empty.
const NEGLIGIBLE_DIVISOR: u64 = 256;

/// Larger figures are not plausible, and their sums could overflow.
const MAX_BYTES: u64 = 1 << 44;

pub(super) struct Layout<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) goals: &'a Goals,
    /// The active brokers.
    pub(super) active: Vec<usize>,
    /// Those of them that are joining, unless all brokers are evened out.
    pub(super) joining: Vec<usize>,
    /// The limit on disks. See [`disk_limit`].
    pub(super) max_disk_percent: u64,
    /// By partition.
    pub(super) replicas: Vec<Vec<Replica>>,
    /// By broker.
    pub(super) loads: Vec<Load>,
    pub(super) unplaced: Vec<(usize, Reason, Shortage)>,
    /// How far the bytes of two brokers may be apart.
    pub(super) byte_tolerance: u64,
    /// By broker. Brokers without a rack share one.
    racks: Vec<usize>,
    /// The replicas of each topic on each broker.
    topic_counts: Vec<u32>,
    mobilities: Vec<Mobility>,
    /// The partitions that were changed, each with its first reason.
    changed: Vec<(usize, Reason)>,
    /// By partition.
    first_reasons: Vec<Option<Reason>>,
    work: Cell<u64>,
    /// Zero in the first attempt, which makes no random choice.
    seed: u64,
    steps: u64,
}

#[derive(Clone, Default)]
pub(super) struct Load {
    pub(super) bytes: u64,
    pub(super) partitions: Vec<usize>,
    /// By disk: the bytes that the plan adds and removes.
    incoming: Vec<u64>,
    outgoing: Vec<u64>,
}

/// What a step chooses.
#[derive(Clone, Copy)]
pub(super) enum Choice {
    Source,
    Target,
    Partition,
}

/// How far two brokers' loads may be apart, given all loads.
pub(super) fn tolerance(loads: impl ExactSizeIterator<Item = u64>, least: u64) -> u64 {
    let count = loads.len().max(1) as u64;
    ((u128::from(loads.sum::<u64>() / count) * TOLERANCE_PERCENT / 100) as u64).max(least)
}

/// The configured limit, or a higher one if other files leave no active disk any room below that. The brokers then
/// probably share a disk, and no move could relieve it.
fn disk_limit(cluster: &Cluster, configured: u64) -> u64 {
    let used = |disk: &Disk| disk.total_bytes.saturating_sub(disk.available_bytes).saturating_sub(disk.freeing_bytes);
    let mut other_bytes = Vec::from_iter(cluster.brokers.iter().map(|it| Vec::from_iter(it.disks.iter().map(used))));
    for partition in &cluster.partitions {
        for (broker, disk) in partition.replicas.iter().filter_map(|it| Some((it.broker, it.disk?))) {
            other_bytes[broker][disk] = other_bytes[broker][disk].saturating_sub(partition.bytes);
        }
    }
    let active = cluster.brokers.iter().zip(other_bytes).filter(|(broker, _)| broker.role.is_active());
    let mut disks = active.flat_map(|(broker, other_bytes)| broker.disks.iter().zip(other_bytes));
    let percent = u128::from(configured.saturating_sub(HEADROOM_PERCENT));
    let is_filled = disks.all(|(disk, other)| u128::from(other) * 100 > u128::from(disk.total_bytes) * percent);
    if is_filled { configured.max(CEILING_PERCENT + HEADROOM_PERCENT) } else { configured }
}

impl<'a> Layout<'a> {
    pub(super) fn new(cluster: &'a Cluster, goals: &'a Goals, seed: u64) -> Self {
        let brokers = &cluster.brokers;
        let partitions = &cluster.partitions;
        let first_in_rack = |rack| brokers.iter().position(|other| other.rack == rack).unwrap_or_default();
        let empty = |disks| Load { incoming: vec![0; disks], outgoing: vec![0; disks], ..Load::default() };
        let topics = partitions.iter().map(|partition| partition.topic + 1).max().unwrap_or(0);
        let mut layout = Self {
            cluster,
            goals,
            active: (0..brokers.len()).filter(|broker| brokers[*broker].role.is_active()).collect(),
            joining: (0..brokers.len())
                .filter(|it| brokers[*it].role == Role::Joining && !goals.evens_replicas)
                .collect(),
            max_disk_percent: disk_limit(cluster, goals.max_disk_percent),
            replicas: partitions.iter().map(|partition| partition.replicas.clone()).collect(),
            loads: brokers.iter().map(|broker| empty(broker.disks.len())).collect(),
            unplaced: vec![],
            byte_tolerance: 0,
            racks: brokers.iter().map(|broker| first_in_rack(broker.rack.clone())).collect(),
            topic_counts: vec![0; topics * brokers.len()],
            mobilities: partitions.iter().map(|partition| partition.mobility).collect(),
            changed: vec![],
            first_reasons: vec![None; partitions.len()],
            work: Cell::new(0),
            seed,
            steps: 0,
        };
        for (index, partition) in partitions.iter().enumerate() {
            partition.replicas.iter().for_each(|replica| layout.add(index, replica.broker));
        }
        layout.update_byte_tolerance();
        layout
    }

    pub(super) fn update_byte_tolerance(&mut self) {
        let bytes = self.active.iter().map(|broker| self.loads[*broker].bytes);
        self.byte_tolerance = tolerance(bytes, self.goals.min_imbalance_bytes.clamp(1, MAX_BYTES));
    }

    pub(super) fn is_free(&self, partition: usize) -> bool {
        self.mobilities[partition] == Mobility::Free
    }

    pub(super) fn is_active(&self, broker: usize) -> bool {
        self.cluster.brokers[broker].role.is_active()
    }

    pub(super) const fn evens_replicas(&self) -> bool {
        self.goals.evens_replicas || !self.joining.is_empty()
    }

    /// Whether the replica on `broker` stands in for an assigned one, and may move.
    pub(super) fn is_stand_in(&self, partition: usize, broker: usize) -> bool {
        let assigned = &self.cluster.partitions[partition].assigned;
        !assigned.is_empty() && !assigned.contains(&broker) && self.mobilities[partition] != Mobility::Fixed
    }

    /// The partitions of each topic that has several.
    pub(super) fn by_topic(&self) -> Vec<Vec<usize>> {
        let topic = |partition: &usize| self.cluster.partitions[*partition].topic;
        let mut partitions = Vec::from_iter(0..self.replicas.len());
        partitions.sort_by_key(topic);
        let topics = partitions.chunk_by(|one, other| topic(one) == topic(other));
        topics.filter(|partitions| partitions.len() > 1).map(<[usize]>::to_vec).collect()
    }

    /// Records that a partition cannot move for an urgent reason, and so moves for no other.
    pub(super) fn fix(&mut self, partition: usize) {
        self.mobilities[partition] = Mobility::Fixed;
    }

    fn bytes(&self, partition: usize) -> u64 {
        self.cluster.partitions[partition].bytes.min(MAX_BYTES)
    }

    /// A partition's bytes, unless they are negligible.
    pub(super) fn weight(&self, partition: usize) -> u64 {
        let bytes = self.bytes(partition);
        if bytes < self.goals.min_imbalance_bytes / NEGLIGIBLE_DIVISOR { 0 } else { bytes }
    }

    /// The bytes that it adds to the plan to move a partition off `broker`. A planned copy is redirected for free.
    pub(super) fn cost(&self, partition: usize, broker: usize) -> u64 {
        if self.was_on(partition, broker) { self.bytes(partition) } else { 0 }
    }

    pub(super) fn topic_count(&self, topic: usize, broker: usize) -> u32 {
        self.topic_counts[topic * self.loads.len() + broker]
    }

    /// How many more replicas of the partition's topic `from` has than `to`.
    pub(super) fn topic_surplus(&self, partition: usize, from: usize, to: usize) -> i64 {
        let count = |broker| i64::from(self.topic_count(self.cluster.partitions[partition].topic, broker));
        count(from) - count(to)
    }

    /// The replicas of a partition in the rack of `broker`, apart from the one on `except`.
    pub(super) fn rack_use(&self, partition: usize, broker: usize, except: usize) -> usize {
        let is_near = |other: &&Replica| other.broker != except && self.racks[other.broker] == self.racks[broker];
        self.replicas[partition].iter().filter(is_near).count()
    }

    /// Whether the broker has no replica of the partition, and had none before the plan.
    pub(super) fn lacks(&self, partition: usize, broker: usize) -> bool {
        self.work.set(self.work.get() + 1);
        self.replicas[partition].iter().all(|replica| replica.broker != broker) && !self.was_on(partition, broker)
    }

    /// Whether a replica can move between two brokers without crowding a rack.
    pub(super) fn may_move(&self, partition: usize, from: usize, to: usize) -> bool {
        self.lacks(partition, to) && self.may_move_to_rack(partition, from, to)
    }

    /// The part of [`Layout::may_move`] that is the same for all brokers in the rack of `to`.
    pub(super) fn may_move_to_rack(&self, partition: usize, from: usize, to: usize) -> bool {
        self.is_free(partition)
            && !self.is_deferred(partition)
            && self.rack_use(partition, to, from) <= self.rack_use(partition, from, from)
    }

    /// Whether a partition still has a replica in its best leader rack after one has moved between two brokers.
    pub(super) fn keeps_leader_rack(&self, partition: usize, from: usize, to: usize) -> bool {
        let rank = |broker| self.cluster.leader_rank(partition, broker);
        let staying = self.replicas[partition].iter().map(|replica| replica.broker).filter(|broker| *broker != from);
        std::iter::once(to).chain(staying).any(|broker| rank(broker) <= rank(from))
    }

    /// Whether a further step of this partition must wait for the next plan. See [`Goals::is_interruptible`].
    pub(super) fn is_deferred(&self, partition: usize) -> bool {
        self.goals.is_interruptible && self.first_reasons[partition] >= Some(Reason::Bytes)
    }

    /// The brokers in the rack of `broker`, with itself.
    pub(super) fn rack_of(&self, broker: usize) -> impl Iterator<Item = usize> {
        (0..self.racks.len()).filter(move |other| self.racks[*other] == self.racks[broker])
    }

    /// A new copy on the emptiest disk of `broker`, if that stays within `percent`.
    pub(super) fn place(&self, partition: usize, broker: usize, percent: u64) -> Option<Replica> {
        let disks = &self.cluster.brokers[broker].disks;
        let weight = self.weight(partition);
        let with_room =
            disks.iter().zip(&self.loads[broker].incoming).enumerate().filter_map(|(index, (disk, added))| {
                let added_bytes = added + self.bytes(partition);
                let available = disk.available_bytes.min(disk.total_bytes).checked_sub(added_bytes)?;
                let free_share = available as f64 / disk.total_bytes.max(1) as f64;
                let is_small = percent == CEILING_PERCENT
                    && percent > self.goals.max_disk_percent
                    && available >= Disk::AMPLE_BYTES.max(added_bytes.saturating_mul(100));
                let fits =
                    available > 0 && (weight == 0 || is_small || free_share * 100.0 >= (100 - percent.min(100)) as f64);
                (fits && !disk.is_cordoned).then_some((index, free_share))
            });
        let (disk, _) = with_room.rev().max_by(|(_, one), (_, other)| one.total_cmp(other))?;
        Some(Replica::new(broker, Some(disk)))
    }

    /// The brokers and disks that can be relieved.
    pub(super) fn disks(&self) -> impl Iterator<Item = (usize, usize)> + use<'a> {
        let brokers = self.cluster.brokers.iter().enumerate();
        let brokers = brokers.filter(|(_, broker)| broker.role.is_active() || broker.role == Role::Cordoned);
        brokers.flat_map(|(index, broker)| (0..broker.disks.len()).map(move |disk| (index, disk)))
    }

    /// By how many bytes a disk exceeds the limit once the plan is complete.
    pub(super) fn overflow(&self, broker: usize, index: usize) -> u64 {
        let disk = &self.cluster.brokers[broker].disks[index];
        let load = &self.loads[broker];
        let used = disk.total_bytes.saturating_sub(disk.available_bytes).saturating_add(load.incoming[index]);
        let limit = u128::from(disk.total_bytes) * u128::from(self.max_disk_percent.min(100)) / 100;
        used.saturating_sub(disk.freeing_bytes).saturating_sub(load.outgoing[index]).saturating_sub(limit as u64)
    }

    /// Replaces the partition's replica on `from`. The new one takes its place in the order of preference.
    pub(super) fn replace(&mut self, partition: usize, from: usize, new: Replica, reason: Reason) {
        let bytes = self.bytes(partition);
        let weight = self.weight(partition);
        let replica = self.replicas[partition].iter_mut().find(|replica| replica.broker == from);
        let old = std::mem::replace(replica.expect("the broker has a replica"), new);
        let load = &mut self.loads[from];
        match old.disk {
            Some(disk) if self.cluster.partitions[partition].replicas.contains(&old) => load.outgoing[disk] += bytes,
            Some(disk) => load.incoming[disk] -= bytes,
            None => {}
        }
        load.bytes -= weight;
        let position = load.partitions.iter().rposition(|hosted| *hosted == partition);
        load.partitions.swap_remove(position.expect("the broker has a replica"));
        self.topic_counts[self.cluster.partitions[partition].topic * self.loads.len() + from] -= 1;
        self.add(partition, new.broker);
        self.loads[new.broker].incoming[new.disk.expect("a new copy has a disk")] += bytes;
        self.on_changed(partition, reason);
    }

    pub(super) fn prefer(&mut self, partition: usize, leader: usize) {
        self.replicas[partition].sort_by_key(|replica| replica.broker != leader);
        self.on_changed(partition, Reason::Leaders);
    }

    /// Replicas in racks of the same rank keep their order.
    pub(super) fn order_by_racks(&mut self, partition: usize) {
        let cluster = self.cluster;
        let rank = |replica: &Replica| cluster.leader_rank(partition, replica.broker);
        if !self.replicas[partition].is_sorted_by_key(rank) {
            self.replicas[partition].sort_by_key(rank);
            self.on_changed(partition, Reason::Leaders);
        }
    }

    /// A key that ranks the candidates of a choice before their merits do. It is the same for all of them, except in some
    /// choices of a repeated search: from a quarter to all, depending on the attempt.
    pub(super) fn noise(&self, choice: Choice, candidate: usize) -> u64 {
        if self.seed == 0 {
            return 0;
        }
        let step = Random::new(self.seed << 32 | self.steps << 2 | choice as u64).next();
        if step % 4 <= self.seed % 4 { Random::new(step ^ candidate as u64).next() } else { 0 }
    }

    pub(super) const fn steps(&self) -> u64 {
        self.steps
    }

    pub(super) fn work(&self) -> u64 {
        self.work.get()
    }

    pub(super) fn add_work(&self, work: usize) {
        self.work.set(self.work.get() + work as u64);
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.work() >= MAX_WORK || self.changed.len() >= MAX_MOVES
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.changed.iter().map(|(partition, _)| self.copied_bytes_of(*partition)).sum()
    }

    pub(super) fn into_outcome(self) -> Outcome {
        let changed = self.changed.iter().filter(|(it, _)| self.replicas[*it] != self.cluster.partitions[*it].replicas);
        let moves = changed.map(|&(partition, reason)| {
            let replicas = self.replicas[partition].clone();
            let bytes = self.copied_bytes_of(partition);
            Move { partition, replicas, reason, bytes }
        });
        let is_full = |&(broker, disk): &(usize, usize)| self.goals.relieves_disks && self.overflow(broker, disk) > 0;
        Outcome {
            moves: moves.collect(),
            full_disks: self.disks().filter(is_full).collect(),
            uneven: None,
            is_partial: self.is_exhausted() && (self.evens_replicas() || self.goals.relieves_disks),
            unplaced: self.unplaced,
        }
    }

    fn copied_bytes_of(&self, partition: usize) -> u64 {
        let before = &self.cluster.partitions[partition].replicas;
        self.replicas[partition].iter().filter(|it| !before.contains(it)).count() as u64 * self.bytes(partition)
    }

    fn was_on(&self, partition: usize, broker: usize) -> bool {
        self.cluster.partitions[partition].replicas.iter().any(|replica| replica.broker == broker)
    }

    fn add(&mut self, partition: usize, broker: usize) {
        self.loads[broker].bytes += self.weight(partition);
        self.loads[broker].partitions.push(partition);
        self.topic_counts[self.cluster.partitions[partition].topic * self.loads.len() + broker] += 1;
    }

    fn on_changed(&mut self, partition: usize, reason: Reason) {
        self.steps += 1;
        if self.first_reasons[partition].is_none() {
            self.first_reasons[partition] = Some(reason);
            self.changed.push((partition, reason));
        }
    }
}
