//! Turns the image and the brokers' reports into the planner's input, and its result into a [`Plan`].

mod obstacles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use vltava_types::{BrokerId, DirectoryId, Offset, PartitionEpoch, TopicId, TopicPartition};

use super::planner::{self, Cluster, Disk, Goals, Mobility, Replica, Role, UNNAMED_RACK};
use super::{
    Condition, DirectoryLoad, LeaderRacks, LoadReport, MoveStatus, Obstacle, Preview, Reason, Rebalance, Settings,
};
use crate::elections::{ElectionState, LogPosition};
use crate::image::{ClusterImage, PartitionImage};
use obstacles::{Blocker, Obstacles};

/// A preview lists at most this many moves.
const MAX_PREVIEWED_MOVES: usize = 50_000;

/// A follower may find no room for its next batch with less than this available.
const STALL_BYTES: u64 = 2 << 20;

/// All that a plan is made from. It is cheap to take, and [`Survey::plan`] needs no controller.
#[derive(Debug)]
pub struct Survey {
    pub(crate) image: ClusterImage,
    pub(crate) basis: Basis,
    pub(crate) leader_racks: LeaderRacks,
    pub(crate) reports: BTreeMap<BrokerId, Arc<LoadReport>>,
    pub(crate) offline: BTreeMap<(BrokerId, TopicPartition), FailedLog>,
    /// The new copies that will not complete, of moves that cannot be cancelled.
    pub(crate) failed_copies: BTreeSet<(BrokerId, TopicPartition)>,
}

/// What to do about a replica whose log is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedLog {
    /// It may return, or is being rebuilt.
    Wait,
    /// In another log directory of its broker if possible.
    Rebuild,
    /// On another broker, because its own has not rebuilt it.
    Replace,
}

/// A plan is discarded when any of this changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Basis {
    pub settings: Settings,
    /// Of every broker that is registered or has a replica.
    pub conditions: BTreeMap<BrokerId, Condition>,
    pub cordoned: BTreeSet<DirectoryId>,
    pub purpose: Purpose,
}

/// What a plan does besides draining brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Purpose {
    /// Its moves are only advice.
    pub is_advice: bool,
    pub repairs: bool,
    pub relieves_disks: bool,
    /// Also returns displaced partitions, applies the leader racks, and looks for an imbalance.
    pub spreads_racks: bool,
    /// The brokers to fill.
    pub joining: BTreeSet<BrokerId>,
    /// Only for a rebalance, or for the preview of advice.
    pub evens_replicas: bool,
    pub evens_leaders: bool,
    pub rebalance: Option<Rebalance>,
    /// Why it does less than its mode asks for.
    pub restraint: Option<Obstacle>,
}

#[derive(Debug)]
pub struct Plan {
    pub(crate) basis: Basis,
    /// The most important first.
    pub(crate) moves: VecDeque<PlannedMove>,
    pub(crate) obstacles: Vec<Obstacle>,
    /// It has left out the partitions that were moving, so a later plan may find more to do.
    pub(crate) is_provisional: bool,
    /// If there is nothing else to do.
    pub(crate) imbalance: Imbalance,
    is_partial: bool,
}

/// The moves that would even out the cluster.
#[derive(Debug, Default)]
pub(crate) struct Imbalance {
    pub moves: u64,
    /// The brokers that would give up replicas or leaders, each with the reason.
    pub sources: BTreeSet<(BrokerId, Reason)>,
}

#[derive(Debug)]
pub(crate) struct PlannedMove {
    pub partition: TopicPartition,
    /// The move is void once the partition has another.
    pub partition_epoch: PartitionEpoch,
    pub to: Vec<BrokerId>,
    pub directories: Vec<(BrokerId, DirectoryId)>,
    pub reason: Reason,
    pub bytes: u64,
}

/// Where a replica has stopped for lack of space. It must move to catch up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stall {
    BesideAnotherDisk,
    OnItsOnlyDisk,
}

/// What the reports say about one partition.
#[derive(Clone, Default)]
struct Measured {
    bytes_per_second: u64,
    /// Each copy with its size.
    copies: Vec<(Replica, u64)>,
}

impl Survey {
    /// Takes up to a second on a large cluster.
    #[must_use]
    pub fn plan(&self) -> Plan {
        self.make_plan(!self.basis.purpose.is_advice)
    }

    fn make_plan(&self, is_interruptible: bool) -> Plan {
        let Basis { settings, purpose, .. } = &self.basis;
        let ids = Vec::from_iter(self.basis.conditions.keys().copied());
        let partitions = Vec::from_iter(self.image.partitions());
        let mut obstacles = Obstacles::new(self, &ids);
        let cluster = self.cluster(&ids, &mut obstacles);
        let goals = Goals {
            relieves_disks: purpose.relieves_disks,
            spreads_racks: purpose.spreads_racks,
            evens_replicas: purpose.evens_replicas,
            evens_leaders: purpose.evens_leaders,
            is_thorough: !purpose.evens_replicas || purpose.rebalance.is_some(),
            is_interruptible,
            max_disk_percent: settings.max_disk_percent,
            min_imbalance_bytes: settings.min_imbalance_bytes,
        };
        let mut outcome = planner::plan(&cluster, &goals);
        let is_provisional = !self.image.balancer.moves.is_empty();
        outcome.uneven.take_if(|_| is_provisional);
        for &(index, reason, shortage) in &outcome.unplaced {
            let blocker = Blocker::Shortage(shortage, cluster.partitions[index].replicas.len());
            obstacles.add(partitions[index].0, reason, blocker);
        }
        let moves = outcome.moves.iter().map(|planned| {
            let (partition, image) = partitions[planned.partition];
            let new = planned.replicas.iter().filter(|it| !cluster.partitions[planned.partition].replicas.contains(it));
            let directory = |new: &Replica| {
                let id = ids[new.broker];
                Some((id, self.reports.get(&id)?.directories.get(new.disk?)?.directory_id))
            };
            PlannedMove {
                partition,
                partition_epoch: image.partition_epoch,
                to: planned.replicas.iter().map(|replica| ids[replica.broker]).collect(),
                directories: new.filter_map(directory).collect(),
                reason: planned.reason,
                bytes: planned.bytes,
            }
        });
        let moves = moves.collect();
        let obstacles = obstacles.finish(&outcome);
        let is_idle = purpose.spreads_racks && !purpose.evens_replicas && outcome.moves.is_empty() && !is_provisional;
        let imbalance = if is_idle { imbalance(&cluster, &goals, &ids) } else { Imbalance::default() };
        Plan { basis: self.basis.clone(), moves, obstacles, is_provisional, imbalance, is_partial: outcome.is_partial }
    }

    /// For an operator to read: the moves that [`Survey::plan`] may spread over several plans.
    #[must_use]
    pub fn preview(&self) -> Preview {
        let Plan { moves, mut obstacles, is_partial, .. } = self.make_plan(false);
        obstacles.extend(obstacles::last_copies_given_up(self));
        let shown = moves.iter().take(MAX_PREVIEWED_MOVES).map(|planned| {
            let TopicPartition { topic_id, partition } = planned.partition;
            let topic = &self.image.topics[&topic_id];
            MoveStatus {
                topic: topic.name.clone(),
                partition,
                from: topic.partition(partition).into_iter().flat_map(|image| image.target_replicas()).collect(),
                to: planned.to.clone(),
                reason: planned.reason,
                bytes: planned.bytes,
                copied_bytes: 0,
                remaining_ms: None,
                obstacle: None,
            }
        });
        Preview { moves: shown.collect(), obstacles, is_partial: is_partial || moves.len() > MAX_PREVIEWED_MOVES }
    }

    /// The cluster as it will be after the moves in progress, so that no report needs to be newer than they are.
    fn cluster(&self, ids: &[BrokerId], obstacles: &mut Obstacles<'_>) -> Cluster {
        let mut cluster = Cluster { brokers: ids.iter().map(|id| self.broker(*id)).collect(), ..Cluster::default() };
        let mut measured = self.measure(ids, &mut cluster).into_iter();
        for (topic, topic_image) in self.image.topics.values().enumerate() {
            let leader_racks = self.leader_racks.of_topic(topic_image.topic_id);
            if !leader_racks.is_empty() {
                cluster.leader_racks.insert(topic, leader_racks.to_vec());
            }
            for ((index, image), Measured { bytes_per_second, copies }) in
                topic_image.indexed_partitions().zip(&mut measured)
            {
                let id = TopicPartition { topic_id: topic_image.topic_id, partition: index };
                let bytes = copies.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
                let mut replicas = Vec::from_iter(image.target_replicas().map(|it| self.replica(id, it, ids, &copies)));
                let is_at = |one: &Replica, other: &Replica| (one.broker, one.disk) == (other.broker, other.disk);
                let mut is_lagging = false;
                for replica in &mut replicas {
                    let broker_id = ids[replica.broker];
                    let is_in_sync = image.isr.contains(&broker_id);
                    let stall = self.stall(image, broker_id, replica);
                    replica.is_lost |= stall == Some(Stall::OnItsOnlyDisk)
                        && self.basis.purpose.relieves_disks
                        && !self.image.balancer.is_in_maintenance(broker_id);
                    is_lagging |= !is_in_sync && stall.is_none();
                    let held = copies.iter().find(|(copy, _)| is_at(copy, replica)).map(|(_, bytes)| *bytes);
                    // Replicas that are in sync differ by compaction and retention, and have nothing to copy.
                    if let Some(disk) = replica.disk.filter(|_| !is_in_sync || held.is_none()) {
                        let disk = &mut cluster.brokers[replica.broker].disks[disk];
                        disk.available_bytes = disk.available_bytes.saturating_sub(bytes - held.unwrap_or(0));
                    }
                }
                for (copy, bytes) in copies.iter().filter(|(copy, _)| !replicas.iter().any(|it| is_at(it, copy))) {
                    let disk = &mut cluster.brokers[copy.broker].disks[copy.disk.expect("it was reported on a disk")];
                    disk.freeing_bytes = disk.freeing_bytes.saturating_add(*bytes);
                }
                let why_leaving = |replica: &Replica| cluster.why_leaving(replica);
                let need = replicas.iter().filter_map(why_leaving).min();
                let (leaving, staying) = replicas.iter().partition::<Vec<&Replica>, _>(|it| why_leaving(it).is_some());
                let [leaving, staying] = [leaving, staying].map(|all| all.into_iter().map(|it| ids[it.broker]));
                let blocker = self.blocker(id, image, leaving.clone(), staying, need);
                let is_pinned = self.image.balancer.pinned.contains_key(&id) && self.basis.purpose.rebalance.is_none();
                let is_moving = image.is_reassigning() || self.image.balancer.moves.contains_key(&id);
                let mobility = match blocker {
                    Some(blocker) => {
                        let rebalanced = self.basis.purpose.rebalance.as_ref().map(|_| Reason::Replicas);
                        if let Some(reason) = need.or(rebalanced) {
                            obstacles.add(id, reason, blocker);
                            obstacles.advise_drain(id, image, blocker, leaving);
                        }
                        Mobility::Fixed
                    }
                    None if is_pinned || is_moving => Mobility::RepairOnly,
                    None if need.is_none() && is_lagging => Mobility::RepairOnly,
                    None => Mobility::Free,
                };
                let assigned =
                    self.image.balancer.displaced.get(&id).filter(|_| is_pinned && !is_moving && !is_lagging);
                let assigned = assigned.into_iter().flatten().filter_map(|id| ids.binary_search(id).ok()).collect();
                cluster.partitions.push(planner::Partition {
                    topic,
                    replicas,
                    bytes,
                    bytes_per_second,
                    mobility,
                    assigned,
                });
                if self.basis.purpose.spreads_racks
                    && let Some(blocker) = leader_rack_blocker(&cluster, cluster.partitions.len() - 1, is_pinned)
                {
                    obstacles.add(id, Reason::Leaders, blocker);
                }
            }
        }
        cluster
    }

    fn broker(&self, id: BrokerId) -> planner::Broker {
        let purpose = &self.basis.purpose;
        let is_excluded = purpose.rebalance.as_ref().is_some_and(|rebalance| rebalance.excluded.contains(&id));
        let role = match self.basis.conditions[&id] {
            Condition::Active if purpose.joining.contains(&id) && !is_excluded => Role::Joining,
            Condition::Active if !is_excluded => Role::Active,
            Condition::Emptied if purpose.rebalance.is_some() && !is_excluded => Role::Active,
            Condition::Cordoned if !is_excluded => Role::Cordoned,
            Condition::Draining => Role::Leaving(Reason::Drain),
            Condition::Dead if purpose.repairs => Role::Leaving(Reason::Repair),
            _ => Role::Held,
        };
        // Only a preview takes a broker without a report for an active one.
        let disks = self.reports.get(&id).map_or(vec![Disk::UNLIMITED], |report| {
            let disks = report.directories.iter().map(|directory| Disk {
                total_bytes: directory.total_bytes,
                available_bytes: directory.available_bytes,
                freeing_bytes: directory.freeing_bytes,
                is_cordoned: self.basis.cordoned.contains(&directory.directory_id),
            });
            disks.collect()
        });
        planner::Broker { rack: self.image.broker(id).and_then(|broker| broker.rack.clone()), role, disks }
    }

    /// One entry for each partition of the image, in its order. The replicas of deleted topics count as being freed.
    fn measure(&self, ids: &[BrokerId], cluster: &mut Cluster) -> Vec<Measured> {
        let mut count = 0;
        let mut ranges: BTreeMap<TopicId, _> = BTreeMap::new();
        for topic in self.image.topics.values() {
            ranges.insert(topic.topic_id, count..count + topic.partitions.len());
            count += topic.partitions.len();
        }
        let mut measured = vec![Measured::default(); count];
        for (broker, report) in ids.iter().enumerate().filter_map(|(index, id)| Some((index, self.reports.get(id)?))) {
            for (disk, directory) in report.directories.iter().enumerate() {
                for replica in &directory.replicas {
                    let TopicPartition { topic_id, partition } = replica.partition;
                    let index = ranges.get(&topic_id).zip(usize::try_from(partition.value()).ok());
                    let Some(index) = index.and_then(|(range, partition)| range.clone().nth(partition)) else {
                        let freeing = &mut cluster.brokers[broker].disks[disk].freeing_bytes;
                        *freeing = freeing.saturating_add(replica.size_bytes);
                        continue;
                    };
                    let Measured { bytes_per_second, copies } = &mut measured[index];
                    // The sum stays the same when the leader changes.
                    *bytes_per_second = bytes_per_second.saturating_add(replica.bytes_per_second);
                    copies.push((Replica::new(broker, Some(disk)), replica.size_bytes));
                }
            }
        }
        measured
    }

    fn replica(&self, partition: TopicPartition, id: BrokerId, ids: &[BrokerId], copies: &[(Replica, u64)]) -> Replica {
        let broker = ids.binary_search(&id).expect("every broker with a replica has a condition");
        let directories = self.reports.get(&id).map_or(&[][..], |report| &report.directories);
        let target = self.image.balancer.target_directory(partition, id);
        let disk = target
            .and_then(|target| directories.iter().position(|directory| directory.directory_id == target))
            .or_else(|| copies.iter().find(|(copy, _)| copy.broker == broker)?.0.disk)
            .or((directories.len() == 1 && !self.offline.contains_key(&(id, partition))).then_some(0));
        let failed =
            self.offline.get(&(id, partition)).filter(|it| self.basis.purpose.repairs && **it != FailedLog::Wait);
        let is_lost = failed.is_some() || self.failed_copies.contains(&(id, partition));
        Replica { broker, disk, is_lost, is_rebuildable: failed == Some(&FailedLog::Rebuild) && disk.is_none() }
    }

    /// Whether a running broker's replica has left the ISR on a full disk. A broker may have stopped to get a larger one.
    fn stall(&self, partition: &PartitionImage, id: BrokerId, replica: &Replica) -> Option<Stall> {
        let is_behind = self.image.is_active(id) && !partition.isr.contains(&id);
        let directories = &self.reports.get(&id).filter(|_| is_behind)?.directories;
        let has_room = |it: &DirectoryLoad| {
            it.used_percent() < self.basis.settings.max_disk_percent && !self.basis.cordoned.contains(&it.directory_id)
        };
        let stall = if directories.iter().any(has_room) { Stall::BesideAnotherDisk } else { Stall::OnItsOnlyDisk };
        (directories[replica.disk?].available_bytes < STALL_BYTES).then_some(stall)
    }

    /// Why a partition cannot move at all. `need` is the reason for which some of its replicas are leaving.
    fn blocker(
        &self,
        id: TopicPartition,
        partition: &PartitionImage,
        mut leaving: impl Iterator<Item = BrokerId>,
        mut staying: impl Iterator<Item = BrokerId>,
        need: Option<Reason>,
    ) -> Option<Blocker> {
        let is_measured =
            |it: &BrokerId| self.reports.contains_key(it) || self.basis.conditions[it] == Condition::Active;
        let is_foreign = partition.is_reassigning() && !self.image.balancer.moves.contains_key(&id);
        if partition.leader.is_none() {
            Some(Blocker::NoLeader)
        } else if is_foreign && need != Some(Reason::Repair) {
            Some(Blocker::Reassigning)
        } else if let Some(down) = staying.find(|it| self.is_down(*it, id)) {
            Some(Blocker::Down(down))
        } else if leaving.any(|replica| self.must_keep(replica, id, partition)) {
            Some(Blocker::LastCopy)
        } else {
            (!partition.isr.iter().any(is_measured)).then_some(Blocker::Unreported)
        }
    }

    fn is_down(&self, replica: BrokerId, id: TopicPartition) -> bool {
        !self.image.is_active(replica) || self.offline.contains_key(&(replica, id))
    }

    /// The preview of a drain has that drain in its conditions only, and not in its image.
    fn is_draining(&self, broker: BrokerId) -> bool {
        self.basis.conditions[&broker] == Condition::Draining
    }

    fn must_keep(&self, replica: BrokerId, id: TopicPartition, partition: &PartitionImage) -> bool {
        must_keep(&self.image, id, replica, self.report_of_leader(partition), self.is_draining(replica))
    }

    fn gives_up_last_copy(&self, id: TopicPartition, partition: &PartitionImage) -> bool {
        let mut drained = partition.replicas.iter().filter(|replica| self.is_draining(**replica));
        drained.any(|replica| may_hold_last_copy(&self.image, id, *replica, self.report_of_leader(partition)))
    }

    fn report_of_leader(&self, partition: &PartitionImage) -> Option<&LoadReport> {
        partition.leader.and_then(|leader| self.reports.get(&leader)).map(|report| &**report)
    }
}

/// Why no plan will give a partition a preferred leader in its leader racks, or in the best of them.
fn leader_rack_blocker(cluster: &Cluster, index: usize, is_pinned: bool) -> Option<Blocker> {
    let partition = &cluster.partitions[index];
    if !cluster.leader_racks.contains_key(&partition.topic) {
        return None;
    }
    let mut ranks = partition.replicas.iter().map(|replica| cluster.leader_rank(index, replica.broker));
    let best = ranks.clone().min()?;
    if best == UNNAMED_RACK {
        return Some(Blocker::OutsideLeaderRacks);
    }
    (is_pinned && ranks.next() != Some(best)).then_some(Blocker::Pinned)
}

fn imbalance(cluster: &Cluster, goals: &Goals, ids: &[BrokerId]) -> Imbalance {
    let goals = Goals { evens_replicas: true, is_thorough: false, is_interruptible: false, ..*goals };
    let moves = planner::plan(cluster, &goals).moves;
    let mut sources = BTreeSet::new();
    for planned in &moves {
        let before = &cluster.partitions[planned.partition].replicas;
        let source = before.iter().find(|replica| !planned.replicas.contains(replica)).or(before.first());
        sources.extend(source.map(|replica| (ids[replica.broker], planned.reason)));
    }
    Imbalance { moves: moves.len() as u64, sources }
}

/// Whether a replica may hold a last copy that no drain has given up.
pub(crate) fn must_keep(
    image: &ClusterImage,
    id: TopicPartition,
    replica: BrokerId,
    of_leader: Option<&LoadReport>,
    is_draining: bool,
) -> bool {
    !is_draining && may_hold_last_copy(image, id, replica, of_leader)
}

/// Whether a replica may have acknowledged records that the leader lacks, and could still bring them back. `of_leader`
/// is the leader's report.
///
/// A replica that is removed all the same sets those records aside if its broker returns.
fn may_hold_last_copy(
    image: &ClusterImage,
    id: TopicPartition,
    replica: BrokerId,
    of_leader: Option<&LoadReport>,
) -> bool {
    let Some(partition) = image.partition(id.topic_id, id.partition) else { return false };
    if partition.isr.contains(&replica) || partition.adding_replicas.contains(&replica) {
        return false;
    }
    let state = ElectionState::of(image, id);
    // Once the leader has committed other records there, the replica's are set aside whether it stays or not.
    let committed = of_leader.and_then(|report| report.find(id)).map(|(_, leader)| leader.high_watermark);
    let is_undecided = |(_, end): LogPosition| state.unreported_fork.is_some() || committed <= Some(end);
    let is_superseded = state.overruled.contains(&replica) || state.redundant.contains(&replica);
    partition.leader_recovering
        || partition.last_known_eligible_replicas.contains(&replica)
        || state.missing_below > Offset(0)
        || (state.fork_point(replica).is_some_and(is_undecided) && !is_superseded)
}
