//! Tells from the balancer's status how far a drain or a rebalance has come. Pure: no I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::Partition;
use vltava_types::TopicId;

use super::Goal;
use super::messages::{self, Status};
use super::status::{DRAINING, PAUSED};
use crate::moves::{self, Assignment, Move, names};

pub(super) struct Tracker {
    goal: Goal,
    /// The partitions that are expected to move, with the replicas that they started from.
    pending: BTreeMap<Partition, Vec<i32>>,
    /// Those of them that were seen moving, with the bytes that were copied then.
    started: BTreeMap<Partition, u64>,
    /// Of the previous round.
    topic_ids: BTreeMap<String, TopicId>,
    left: u64,
}

pub(super) struct Round {
    pub pace: Pace,
    /// The partitions that have yet to move.
    pub left: u64,
    /// The partitions that were deleted before their moves completed.
    pub deleted: Vec<Partition>,
    /// By cause, what cannot advance.
    pub blocked: BTreeMap<String, String>,
}

pub(super) enum Pace {
    Complete,
    Advancing,
    /// Nothing moves, and no cause is known.
    Planning,
    Blocked,
    /// These brokers are no longer draining.
    Revoked(Vec<i32>),
}

impl Tracker {
    pub fn new(goal: Goal, previewed: &[Move], assignment: &Assignment) -> Self {
        let pending = previewed.iter().map(|planned| (planned.partition.clone(), planned.from.clone())).collect();
        let topic_ids = assignment.topic_ids.clone();
        let left = previewed.len() as u64;
        Self { goal, pending, started: BTreeMap::new(), topic_ids, left }
    }

    /// `assignment` is read after `status`. It may still be the older one, and lacks the topics that the user may not see.
    pub fn observe(&mut self, status: &Status, assignment: &Assignment) -> Round {
        let deleted = self.forget_deleted(assignment);
        let mut blocked = BTreeMap::<String, Vec<Partition>>::new();
        let mut is_advancing = false;
        let mut running = BTreeSet::new();
        for current in &status.running {
            let partition = partition_of(current);
            if !self.goal.includes(current) || deleted.contains(&partition) {
                // Its place goes to a waiting move next.
                is_advancing |= current.obstacle.is_none() && status.waiting_moves > 0 && !status.is_paused;
                continue;
            }
            let copied = self.started.insert(partition.clone(), current.copied_bytes);
            is_advancing |= current.obstacle.is_none() || copied.is_some_and(|bytes| bytes < current.copied_bytes);
            if let Some(cause) = &current.obstacle {
                blocked.entry(cause.clone()).or_default().push(partition.clone());
            }
            self.pending.entry(partition.clone()).or_insert_with(|| current.from.clone());
            running.insert(partition);
        }
        self.forget_moved(assignment, &running);

        let reassigning =
            self.pending.keys().filter(|it| assignment.adding.contains_key(*it) && !running.contains(*it));
        let reassigning = Vec::from_iter(reassigning);
        for &partition in &reassigning {
            match moves::obstacle(assignment, partition, &assignment.hosted[partition].destination()) {
                Some(obstacle) => blocked.entry(obstacle.to_string()).or_default().push(partition.clone()),
                None => is_advancing = true,
            }
        }
        let mut blocked = BTreeMap::from_iter(blocked.into_iter().map(|(cause, all)| (cause, names(&all))));
        for obstacle in status.obstacles.iter().filter(|obstacle| self.goal.is_held_up_by(obstacle, assignment)) {
            blocked.insert(obstacle.text.clone(), obstacle.names());
        }
        if status.is_paused {
            blocked.insert(PAUSED.to_owned(), "the remaining partitions".to_owned());
        }

        let before = self.left.saturating_sub(deleted.len() as u64);
        let moving = (running.len() + reassigning.len()) as u64;
        let (left, end) = self.remainder(status, moving, before);
        self.left = left;
        let pace = match end {
            Some(end) => end,
            None if is_advancing || left < before => Pace::Advancing,
            None if blocked.is_empty() => Pace::Planning,
            None => Pace::Blocked,
        };
        Round { pace, left, deleted, blocked }
    }

    /// Whether the partition was seen moving, and has its old replicas again.
    pub fn was_cancelled(&self, partition: &Partition) -> bool {
        self.started.contains_key(partition)
    }

    /// The number of partitions that have yet to move, and how the task has ended if it has.
    fn remainder(&self, status: &Status, moving: u64, before: u64) -> (u64, Option<Pace>) {
        match &self.goal {
            Goal::Drain(leaving) => {
                let brokers = leaving.iter().filter_map(|id| status.broker(*id));
                let left = brokers.clone().map(|broker| broker.replicas).fold(self.pending.len() as u64, u64::max);
                let revoked = Vec::from_iter(brokers.filter(|it| it.condition != DRAINING).map(|it| it.id));
                (
                    left,
                    if revoked.is_empty() {
                        (left == 0).then_some(Pace::Complete)
                    } else {
                        Some(Pace::Revoked(revoked))
                    },
                )
            }
            Goal::Rebalance(_) if !status.is_rebalancing => (0, Some(Pace::Complete)),
            Goal::Rebalance(_) if status.is_planned => (moving + status.waiting_moves, None),
            Goal::Rebalance(_) => (before.max(moving), None),
        }
    }

    /// A topic that was created again under its name is another topic.
    fn forget_deleted(&mut self, assignment: &Assignment) -> Vec<Partition> {
        let before = std::mem::replace(&mut self.topic_ids, assignment.topic_ids.clone());
        let is_deleted =
            |(topic, _): &Partition| before.get(topic).is_some_and(|id| self.topic_ids.get(topic) != Some(id));
        self.pending.extract_if(.., |partition, _| is_deleted(partition)).map(|(partition, _)| partition).collect()
    }

    fn forget_moved(&mut self, assignment: &Assignment, running: &BTreeSet<Partition>) {
        match &self.goal {
            Goal::Drain(leaving) => {
                let hosted =
                    assignment.hosted.iter().filter(|(_, it)| it.replicas.iter().any(|id| leaving.contains(id)));
                self.pending = hosted.map(|(partition, hosted)| (partition.clone(), hosted.replicas.clone())).collect();
            }
            Goal::Rebalance(_) => self.pending.retain(|partition, from| {
                let is_unmoved = assignment.hosted.get(partition).is_some_and(|hosted| hosted.replicas == *from);
                is_unmoved || running.contains(partition) || assignment.adding.contains_key(partition)
            }),
        }
        self.started.retain(|partition, _| self.pending.contains_key(partition) || running.contains(partition));
    }
}

pub(super) fn partition_of(planned: &messages::Move) -> Partition {
    (planned.topic.clone(), planned.partition)
}
