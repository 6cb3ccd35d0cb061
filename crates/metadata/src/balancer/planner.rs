//! Plans the moves that heal and balance a cluster. It knows brokers, disks, topics and partitions only by index.
//!
//! The goals are pursued in the order of [`Reason`], and none undoes an earlier one. The hard rules:
//! - A partition keeps its number of replicas, each on another broker.
//! - Only an active broker gains a replica, in a log directory that is not cordoned and has room for it. The space that
//!   other moves free is never counted on, so any of a plan's moves can run without the others.
//! - Only a repair, a drain or a return to an operator's assignment may put a partition's replicas into fewer racks.
//!
//! The search is greedy. While it is cheap, it is repeated with some random choices, and the best result is kept.

mod evenness;
mod layout;
mod leaders;
mod repair;

use std::collections::BTreeMap;

use super::Reason;
use layout::Layout;

/// The search is repeated until it has looked at this many candidates in total, at most [`MAX_ATTEMPTS`] times.
const REPETITION_WORK: u64 = 200_000;
const MAX_ATTEMPTS: u64 = 512;

/// See [`Cluster::leader_rank`].
pub(super) const UNNAMED_RACK: usize = usize::MAX;

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub brokers: Vec<Broker>,
    pub partitions: Vec<Partition>,
    /// By topic, the racks that should lead, the most preferred first.
    pub leader_racks: BTreeMap<usize, Vec<String>>,
}

#[derive(Clone, Debug)]
pub struct Broker {
    pub rack: Option<String>,
    pub role: Role,
    pub disks: Vec<Disk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Active,
    /// An active broker that is filled even without [`Goals::evens_replicas`].
    Joining,
    /// It gains no replicas, and loses none for the sake of balance.
    Held,
    /// Like [`Role::Held`], but its full disks are relieved.
    Cordoned,
    /// All its replicas must move, for this reason.
    Leaving(Reason),
}

/// A log directory, after the moves in progress.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    pub total_bytes: u64,
    pub available_bytes: u64,
    /// What will be freed soon. It relieves the disk, and makes no room for a new copy yet.
    pub freeing_bytes: u64,
    pub is_cordoned: bool,
}

#[derive(Clone, Debug)]
pub struct Partition {
    /// Topics are numbered from 0.
    pub topic: usize,
    /// In order of preference.
    pub replicas: Vec<Replica>,
    pub bytes: u64,
    pub bytes_per_second: u64,
    pub mobility: Mobility,
    /// The brokers to which its replicas should return, in order of preference. Those on other brokers stand in for them.
    pub assigned: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub broker: usize,
    /// `None` if it is not known.
    pub disk: Option<usize>,
    /// It cannot catch up where it is, so it must move.
    pub is_lost: bool,
    /// It is lost, and another disk of its broker may take it.
    pub is_rebuildable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mobility {
    Free,
    /// Only its lost replicas and those on leaving brokers move.
    RepairOnly,
    Fixed,
}

/// What to pursue beyond moving the lost replicas and those of leaving brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Goals {
    pub relieves_disks: bool,
    /// Also returns replicas to their assigned brokers, and orders them by [`Cluster::leader_racks`].
    pub spreads_racks: bool,
    /// Bytes and replica counts, among all active brokers.
    pub evens_replicas: bool,
    /// Each topic's leaders. While replicas are evened out, also all leaders: by traffic, or by number for a joining broker.
    pub evens_leaders: bool,
    /// Otherwise the plan is only an estimate: an imbalance must be twice the tolerance, and the search is not repeated.
    pub is_thorough: bool,
    /// Whether the plan may be replaced after any of its moves. A partition that moves to even out then takes one step. Two
    /// steps would form one move, which would run before the steps between them, and plans could undo each other forever.
    pub is_interruptible: bool,
    pub max_disk_percent: u64,
    /// Brokers may always differ by this much.
    pub min_imbalance_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// One for each partition that changes, the most important first.
    pub moves: Vec<Move>,
    /// The partitions that must or should move, and cannot.
    pub unplaced: Vec<(usize, Reason, Shortage)>,
    /// The brokers and disks that stay above the limit.
    pub full_disks: Vec<(usize, usize)>,
    /// The lightest and the heaviest broker, if their bytes stay further apart than the tolerance.
    pub uneven: Option<(usize, usize)>,
    /// The search has reached its limit of work or of moves.
    pub is_partial: bool,
}

#[derive(Clone, Debug)]
pub struct Move {
    pub partition: usize,
    pub replicas: Vec<Replica>,
    pub reason: Reason,
    /// Of all new copies.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// Every active broker has a replica already.
    Brokers,
    /// No suitable broker has room.
    Space,
}

#[must_use]
pub fn plan(cluster: &Cluster, goals: &Goals) -> Outcome {
    let attempt = |seed| {
        let mut layout = Layout::new(cluster, goals, seed);
        repair::replace_leaving(&mut layout);
        if goals.spreads_racks {
            repair::return_to_assigned(&mut layout);
            repair::spread_over_racks(&mut layout);
        }
        if goals.relieves_disks {
            repair::relieve_disks(&mut layout);
        }
        if layout.evens_replicas() {
            evenness::even_out(&mut layout);
        }
        layout
    };
    let mut best = attempt(0);
    // Ranking a layout compares each pair of brokers for each topic.
    let work = best.work() + (cluster.partitions.len() * cluster.brokers.len().pow(2)) as u64;
    let attempts = MAX_ATTEMPTS.min(REPETITION_WORK / work.max(1));
    if goals.is_thorough && best.copied_bytes() > 0 && attempts > 1 {
        let mut best_rank = rank(&best);
        for layout in (1..attempts).map(attempt) {
            let rank = rank(&layout);
            if rank < best_rank {
                (best, best_rank) = (layout, rank);
            }
        }
    }
    let is_final = !(0..cluster.partitions.len()).any(|partition| best.is_deferred(partition));
    if goals.spreads_racks {
        leaders::order_by_racks(&mut best);
    }
    if goals.evens_leaders {
        leaders::spread_topics(&mut best);
        if best.evens_replicas() {
            leaders::even_out(&mut best);
        }
    }
    let uneven = evenness::uneven_brokers(&best).filter(|_| goals.evens_replicas && is_final);
    Outcome { uneven, ..best.into_outcome() }
}

/// How far a layout is from each goal, and then its cost. Less is better.
fn rank(layout: &Layout<'_>) -> impl Ord + use<> {
    let unplaced = |is_urgent| layout.unplaced.iter().filter(|(_, reason, _)| reason.is_urgent() == is_urgent).count();
    let overflow: u64 = layout.disks().map(|(broker, disk)| layout.overflow(broker, disk)).sum();
    let overflow = layout.goals.relieves_disks.then_some(overflow);
    let unevenness = layout.evens_replicas().then(|| evenness::unevenness(layout));
    (unplaced(true), unplaced(false), overflow, unevenness, layout.copied_bytes())
}

/// The place of a rack among `leader_racks`. All other racks share [`UNNAMED_RACK`].
pub(super) fn rack_rank(leader_racks: &[String], rack: Option<&str>) -> usize {
    leader_racks.iter().position(|named| Some(named.as_str()) == rack).unwrap_or(UNNAMED_RACK)
}

impl Cluster {
    /// The place of a broker's rack among a partition's leader racks.
    pub(super) fn leader_rank(&self, partition: usize, broker: usize) -> usize {
        let racks = self.leader_racks.get(&self.partitions[partition].topic);
        racks.map_or(UNNAMED_RACK, |racks| rack_rank(racks, self.brokers[broker].rack.as_deref()))
    }

    /// Why a replica must move to another broker, if it must.
    pub(super) fn why_leaving(&self, replica: &Replica) -> Option<Reason> {
        match self.brokers[replica.broker].role {
            Role::Leaving(reason) => Some(reason),
            Role::Active | Role::Joining | Role::Held | Role::Cordoned => replica.is_lost.then_some(Reason::Repair),
        }
    }
}

impl Replica {
    /// One that is not lost.
    #[must_use]
    pub const fn new(broker: usize, disk: Option<usize>) -> Self {
        Self { broker, disk, is_lost: false, is_rebuildable: false }
    }
}

impl Role {
    const fn is_active(self) -> bool {
        matches!(self, Self::Active | Self::Joining)
    }
}

impl Disk {
    /// With this much available, a disk takes small urgent copies however full it is.
    pub const AMPLE_BYTES: u64 = 10 << 30;

    /// For a broker that does not say how much space it has.
    pub const UNLIMITED: Self =
        Self { total_bytes: 1 << 56, available_bytes: 1 << 56, freeing_bytes: 0, is_cordoned: false };
}
