//! Tracks the moves of a drain or a rebalance while the cluster changes. Pure: no I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_client::admin::Partition;
use vltava_types::TopicId;

use super::{Assignment, Move};
use crate::failures::{brokers, some_of};

/// A broker's metadata may lag, so a move counts as overridden only after it has looked so in this many rounds.
const ROUNDS_UNTIL_OVERRIDDEN: u8 = 4;

/// Invariant: a partition is in at most one of `pending`, `started` and `failed`.
#[derive(Default)]
pub struct Tracker {
    pending: Vec<Move>,
    /// With the number of consecutive rounds in which each had another destination.
    started: BTreeMap<Partition, (Move, u8)>,
    failed: BTreeMap<Partition, String>,
    /// The topic ids of the previous round.
    topic_ids: BTreeMap<String, TopicId>,
    /// The reassignments that the previous round waited for, including those of other commands.
    awaited: BTreeSet<Partition>,
    has_started: bool,
}

/// What to do in one round.
#[derive(Debug, Default)]
pub struct Round {
    /// These count as started from now on.
    pub start: Vec<Move>,
    /// The moves that are pending or in progress.
    pub left: usize,
    /// Those of them that cannot advance.
    pub blocked: BTreeMap<Obstacle, Vec<Partition>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// There is no leader to copy from.
    NoLeader,
    /// A move completes only when its target replicas are in sync.
    Down(BTreeSet<i32>),
    FailedDisk(BTreeSet<i32>),
}

impl Tracker {
    pub fn new(plan: Vec<Move>, assignment: &Assignment) -> Self {
        Self { pending: plan, topic_ids: assignment.topic_ids.clone(), ..Self::default() }
    }

    /// Replaces the moves that have not started. A partition that has failed is not tried again.
    pub fn replan(&mut self, mut plan: Vec<Move>) {
        plan.retain(|m| !self.started.contains_key(&m.partition) && !self.failed.contains_key(&m.partition));
        self.pending = plan;
    }

    /// Accounts for what has happened in the cluster. Returns the partitions that were deleted before their moves completed.
    pub fn observe(&mut self, assignment: &Assignment) -> BTreeSet<Partition> {
        let before = std::mem::replace(&mut self.topic_ids, assignment.topic_ids.clone());
        let mut deleted = BTreeSet::new();
        // A topic that was created again under its name is another topic.
        let mut exists = |partition: &Partition| {
            let is_same = before.get(&partition.0) == assignment.topic_ids.get(&partition.0);
            let exists = is_same && assignment.hosted.contains_key(partition);
            if !exists {
                deleted.insert(partition.clone());
            }
            exists
        };
        self.pending.retain(|m| exists(&m.partition));
        self.started.retain(|partition, _| exists(partition));
        self.failed.retain(|partition, _| exists(partition));
        self.awaited.retain(exists);

        let failed = &mut self.failed;
        let mut overridden = |partition: &Partition| {
            failed.insert(partition.clone(), "another command cancelled or changed its reassignment".to_owned());
        };
        self.started.retain(|partition, (m, rounds)| {
            if assignment.hosted[partition].destination() == m.to {
                *rounds = 0;
                return assignment.adding.contains_key(partition);
            }
            *rounds += 1;
            if *rounds == ROUNDS_UNTIL_OVERRIDDEN {
                overridden(partition);
            }
            *rounds < ROUNDS_UNTIL_OVERRIDDEN
        });
        self.pending.retain(|m| {
            let destination = assignment.hosted[&m.partition].destination();
            if destination != m.from && destination != m.to {
                overridden(&m.partition);
            }
            destination == m.from
        });
        deleted
    }

    /// Chooses the moves to start. `awaited` are the reassignments in progress that the command waits for, including
    /// those of other commands. A blocked move copies nothing, so it does not count towards `at_a_time`.
    pub fn next_round(&mut self, assignment: &Assignment, awaited: &BTreeSet<Partition>, at_a_time: usize) -> Round {
        let mut round = Round::default();
        self.awaited.clone_from(awaited);
        let mut in_progress: BTreeMap<&Partition, Vec<i32>> =
            awaited.iter().map(|partition| (partition, assignment.hosted[partition].destination())).collect();
        in_progress.extend(self.started.iter().map(|(partition, (m, _))| (partition, m.to.clone())));
        let mut free = at_a_time;
        for (partition, to) in &in_progress {
            round.left += 1;
            match obstacle(assignment, partition, to) {
                Some(obstacle) => round.blocked.entry(obstacle).or_default().push((*partition).clone()),
                None => free = free.saturating_sub(1),
            }
        }
        for next in std::mem::take(&mut self.pending) {
            if in_progress.contains_key(&next.partition) {
                self.pending.push(next);
                continue;
            }
            round.left += 1;
            match obstacle(assignment, &next.partition, &next.to) {
                None if round.start.len() < free => {
                    round.start.push(next);
                    continue;
                }
                None => {}
                Some(obstacle) => round.blocked.entry(obstacle).or_default().push(next.partition.clone()),
            }
            self.pending.push(next);
        }
        self.started.extend(round.start.iter().map(|m| (m.partition.clone(), (m.clone(), 0))));
        self.has_started |= !round.start.is_empty();
        round
    }

    /// The controller has refused to start this move.
    pub fn on_refused(&mut self, partition: Partition, cause: String) {
        self.started.remove(&partition);
        self.failed.insert(partition, cause);
    }

    /// The reassignments to cancel: those that this command has started and no other has replaced. They include any
    /// that `assignment` does not show in progress, because the broker may not know of them yet.
    pub fn own_moves(&self, assignment: &Assignment) -> Vec<Partition> {
        let is_own = |m: &&Move| {
            let is_replaced =
                assignment.adding.contains_key(&m.partition) && assignment.hosted[&m.partition].destination() != m.to;
            !is_replaced && self.topic_ids.get(&m.partition.0) == assignment.topic_ids.get(&m.partition.0)
        };
        self.started.values().map(|(m, _)| m).filter(is_own).map(|m| m.partition.clone()).collect()
    }

    /// Whether any move was ever started.
    pub const fn has_started(&self) -> bool {
        self.has_started
    }

    /// The partitions that were not moved, with the causes.
    pub const fn failed(&self) -> &BTreeMap<Partition, String> {
        &self.failed
    }
}

impl Round {
    /// Whether moves are left, and none of them can advance.
    pub fn is_stuck(&self) -> bool {
        self.left > 0 && self.left == self.blocked.values().map(Vec::len).sum::<usize>()
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => formatter.write_str("there is no leader to copy from"),
            Self::Down(ids) => write!(formatter, "a target replica is on fenced or unregistered {}", brokers(ids)),
            Self::FailedDisk(ids) => write!(formatter, "a target replica is offline on {}", brokers(ids)),
        }
    }
}

/// `orders-0`.
pub fn name((topic, index): &Partition) -> String {
    format!("{topic}-{index}")
}

pub fn names<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> String {
    some_of(partitions.into_iter().map(name))
}

/// Why a move to these replicas cannot advance.
pub fn obstacle(assignment: &Assignment, partition: &Partition, to: &[i32]) -> Option<Obstacle> {
    if assignment.leaderless.contains(partition) {
        return Some(Obstacle::NoLeader);
    }
    let down: BTreeSet<i32> = to.iter().copied().filter(|id| !assignment.is_live(*id)).collect();
    if !down.is_empty() {
        return Some(Obstacle::Down(down));
    }
    let offline = assignment.offline_replicas.get(partition)?;
    let offline: BTreeSet<i32> = offline.iter().copied().filter(|id| to.contains(id)).collect();
    (!offline.is_empty()).then_some(Obstacle::FailedDisk(offline))
}

#[cfg(test)]
mod tests;
