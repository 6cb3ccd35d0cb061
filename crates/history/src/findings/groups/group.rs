//! One group: its partitions, and what follows from comparing them.

use std::collections::{BTreeMap, BTreeSet};

use super::behind::{Step, Trend};
use super::progress::Progress;
use super::renamed::Skip;
use super::{Observation, Partition, VisitKind};
use crate::Client;

/// A partition with neither an offset nor a member is kept this long after the visit of a recent member.
const VISIT_MEMORY_MS: i64 = 10 * 60_000;

/// A group is new for this long after it has first appeared.
const NEW_GROUP_MS: i64 = 3 * 60_000;

#[derive(Debug)]
pub(super) struct Group {
    pub partitions: BTreeMap<Partition, Progress>,
    /// By member id. `None` stands for the partitions without a member.
    pub trends: BTreeMap<Option<String>, Trend>,
    pub has_members: bool,
    /// Kafka Streams and Connect pause partitions, and hold back commits, by design.
    pub is_framework: bool,
    /// When it last had a member, or moved an offset.
    pub active_ms: i64,
    /// When it appeared. `None` if it comes from another coordinator.
    pub created_ms: Option<i64>,
    pub skip: Option<Skip>,
    pub consumed: u64,
    observed_ms: i64,
}

impl Group {
    pub fn new(observation: &Observation, now_ms: i64) -> Self {
        Self {
            partitions: BTreeMap::new(),
            trends: BTreeMap::new(),
            has_members: false,
            is_framework: false,
            active_ms: now_ms,
            created_ms: (!observation.is_inherited).then_some(now_ms),
            skip: None,
            consumed: 0,
            observed_ms: now_ms,
        }
    }

    pub fn observe(&mut self, mut observation: Observation, now_ms: i64) {
        self.has_members = observation.has_members;
        self.is_framework |= observation.is_streams || observation.group_id.starts_with("connect-");
        if self.has_members {
            self.active_ms = now_ms;
        }
        self.take_visits(&mut observation, now_ms);
        self.partitions.retain(|partition, progress| {
            let is_visited = progress.visited_ms.is_some_and(|at_ms| now_ms - at_ms < VISIT_MEMORY_MS);
            observation.partitions.contains_key(partition) || (progress.committed.is_none() && is_visited)
        });
        for partition in observation.partitions.keys() {
            if !self.partitions.contains_key(partition) {
                self.partitions.insert(partition.clone(), Progress::default());
            }
        }
        let mut steps = BTreeMap::<Option<String>, Step>::new();
        for (partition, progress) in &mut self.partitions {
            let position = observation.partitions.remove(partition).unwrap_or_default();
            let change = progress.observe(position, observation.has_had_members, self.observed_ms, now_ms);
            if change.consumed != 0 {
                self.active_ms = now_ms;
                self.consumed = self.consumed.saturating_add(change.consumed.max(0).unsigned_abs());
            }
            if let Some(consumer) = progress.member() {
                self.is_framework |= consumer.client.client_id.starts_with("connector-consumer-");
            }
            steps.entry(progress.member_id().map(str::to_owned)).or_default().add(partition, progress, change);
        }
        self.trends.retain(|member_id, _| steps.contains_key(member_id));
        for (member_id, step) in steps {
            self.trends.entry(member_id).or_insert_with(|| Trend::new(now_ms)).observe(&step, now_ms);
        }
        self.compare_partitions(now_ms);
        self.observed_ms = now_ms;
    }

    pub fn workers(&self) -> BTreeSet<&Client> {
        self.partitions.values().filter_map(|progress| Some(&progress.worker.as_ref()?.client)).collect()
    }

    fn take_visits(&mut self, observation: &mut Observation, now_ms: i64) {
        let is_new = self.created_ms.is_some_and(|created_ms| now_ms - created_ms < NEW_GROUP_MS);
        let mut visits = std::mem::take(&mut observation.visits);
        let workers = if visits.is_empty() { BTreeSet::new() } else { self.workers() };
        visits.retain(|it| observation.partitions.contains_key(&it.partition) || workers.contains(&it.consumer.client));
        for visit in visits {
            let progress = self.partitions.entry(visit.partition.clone()).or_default();
            if is_new && visit.kind == VisitKind::FoundNoOffset {
                progress.on_start(visit.at_ms);
            }
            progress.on_visit(visit, observation.has_had_members);
        }
    }

    /// Notes the partitions that stand still while their member commits newer records in others.
    fn compare_partitions(&mut self, now_ms: i64) {
        if self.is_framework || self.partitions.values().all(|progress| progress.stall.is_none()) {
            return;
        }
        let mut served = BTreeMap::<String, i64>::new();
        for progress in self.partitions.values() {
            let Some((member_id, served_ms)) = progress.member_id().zip(progress.served_ms) else { continue };
            match served.get_mut(member_id) {
                Some(latest_ms) => *latest_ms = served_ms.max(*latest_ms),
                None => _ = served.insert(member_id.to_owned(), served_ms),
            }
        }
        for progress in self.partitions.values_mut() {
            let served_ms = progress.member_id().and_then(|member_id| served.get(member_id));
            if let Some((stall, served_ms)) = progress.stall.as_mut().zip(served_ms) {
                stall.on_others_served(*served_ms, now_ms);
            }
        }
    }
}
