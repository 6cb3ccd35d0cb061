//! Keeps windows open while another instance may still have records for them. Owns no socket and no clock.
//!
//! One instance merges its inputs by event time. Several instances work through a backlog at different speeds, so a
//! repartition topic mixes records whose times are far apart. The windows and joins that read it therefore *hold* their
//! stream time, and a barrier advances it:
//!
//! 1. The barrier marks the highest event time that each store has seen.
//! 2. In each round it takes the end offsets of the topics that lead to the stores, and waits until the group has
//!    committed them. A round carries the records through one more topic.
//! 3. Every record that existed at the mark has now reached its store, so stream time advances to the mark.
//!
//! While an instance holds stream time, or shares the partitions, the metadata of each offset that it commits is the
//! *released offset*: the windows that the records below it close have written their results. A barrier downstream
//! waits for that offset. An instance that has all partitions holds stream time only if it finds such metadata, and
//! only for one barrier.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Offset, OffsetAndMetadata, TopicPartition};

use crate::plan::Plan;
use crate::task::Task;
use crate::topology::StoreId;

const RELEASED: &str = "released=";

pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;
pub(super) type Commits = BTreeMap<TopicPartition, OffsetAndMetadata>;

#[derive(Default)]
pub(super) struct Barriers {
    /// Whether other instances have partitions of a topology that needs barriers.
    is_shared: bool,
    barriers: Vec<Barrier>,
    /// Of the inputs of the sub-topologies that hold stream time.
    released: Offsets,
}

/// The group's progress. The ends are listed after the commits are read, so they cover the output of those commits.
pub(super) struct Observation {
    pub(super) commits: Commits,
    pub(super) ends: Offsets,
}

/// The barrier of one sub-topology.
struct Barrier {
    /// The tasks and stores that hold their stream time.
    stores: Vec<(usize, StoreId)>,
    /// The sub-topology's inputs on this instance.
    inputs: Vec<TopicPartition>,
    watched: Vec<Watched>,
    /// One for the external inputs, and one for each topic that the topology writes on the way.
    rounds: usize,
    passage: Option<Passage>,
}

struct Watched {
    partition: TopicPartition,
    is_written: bool,
    /// False in the barrier's own sub-topology and its loop, whose releases may wait for this barrier.
    awaits_release: bool,
}

/// A barrier between its mark and its release.
struct Passage {
    /// In the order of [`Barrier::stores`].
    event_times: Vec<i64>,
    offsets: Offsets,
    round: usize,
    /// The ends that this round still waits for, by index of [`Barrier::watched`].
    targets: Vec<(usize, Offset)>,
}

impl Barriers {
    pub(super) fn new(
        plan: &Plan,
        tasks: &mut [Task],
        assignment: &[TopicPartition],
        partition_counts: &BTreeMap<String, i32>,
        commits: &Commits,
    ) -> Self {
        let stages: Vec<_> = (0..plan.subtopologies.len()).filter(|stage| needs_barrier(plan, *stage)).collect();
        let total: i32 = (0..plan.sources.len()).map(|source| partition_counts[plan.source_topic(source)]).sum();
        let is_shared = !stages.is_empty() && assignment.len() < total as usize;
        if !is_shared && !commits.values().any(|commit| commit.metadata.starts_with(RELEASED)) {
            return Self::default();
        }
        let barriers = stages.into_iter().map(|stage| Barrier::new(plan, stage, tasks, assignment, partition_counts));
        let barriers: Vec<_> = barriers.filter(|barrier| !barrier.stores.is_empty()).collect();
        for (task, store) in barriers.iter().flat_map(|barrier| &barrier.stores) {
            tasks[*task].store(*store).is_held = true;
        }
        let inputs = barriers.iter().flat_map(|barrier| &barrier.inputs);
        let released = inputs.map(|input| (input.clone(), commits.get(input).map_or(Offset(0), released_offset)));
        Self { is_shared, released: released.collect(), barriers }
    }

    /// The partitions that an observation must cover.
    pub(super) fn watched(&self) -> BTreeSet<TopicPartition> {
        let watched = self.barriers.iter().flat_map(|barrier| &barrier.watched);
        watched.map(|watched| watched.partition.clone()).collect()
    }

    /// Adds the metadata to the offsets of a commit.
    pub(super) fn annotate(&self, offsets: Offsets) -> Commits {
        let has_metadata = self.is_shared || !self.barriers.is_empty();
        let annotate = |(partition, offset)| {
            let released = self.released.get(&partition).unwrap_or(&offset);
            let metadata = if has_metadata { format!("{RELEASED}{}", released.0) } else { String::new() };
            (partition, OffsetAndMetadata { offset, metadata })
        };
        offsets.into_iter().map(annotate).collect()
    }

    /// Sets the marks of the barriers that have something to release. Returns whether an observation is needed. It
    /// must begin after this call. `offsets` are those of the next records to process.
    pub(super) fn mark(&mut self, tasks: &mut [Task], offsets: &Offsets) -> bool {
        for barrier in self.barriers.iter_mut().filter(|barrier| barrier.passage.is_none()) {
            let known = barrier.inputs.iter().filter_map(|input| Some((input.clone(), *offsets.get(input)?)));
            let offsets: Offsets = known.collect();
            let mut is_needed = !self.is_shared || offsets.iter().any(|(input, next)| self.released[input] != *next);
            let mut event_times = Vec::new();
            for (task, store) in &barrier.stores {
                let store = tasks[*task].store(*store);
                is_needed |= store.stream_time() < store.max_event_time();
                event_times.push(store.max_event_time());
            }
            if is_needed {
                barrier.passage = Some(Passage { event_times, offsets, round: 0, targets: Vec::new() });
            }
        }
        self.barriers.iter().any(|barrier| barrier.passage.is_some())
    }

    /// Advances stream time where a barrier has passed. Returns the offsets for [`Barriers::on_windows_closed`].
    pub(super) fn on_observation(&mut self, observation: &Observation, tasks: &mut [Task]) -> Offsets {
        let mut released = Offsets::new();
        for barrier in &mut self.barriers {
            let Some(passage) = barrier.advance(observation) else { continue };
            for ((task, store), marked) in barrier.stores.iter().zip(passage.event_times) {
                let store = tasks[*task].store(*store);
                store.is_held = self.is_shared;
                store.advance_stream_time(if self.is_shared { marked } else { store.max_event_time() });
            }
            released.extend(passage.offsets);
            if !self.is_shared {
                barrier.stores.clear();
            }
        }
        released
    }

    /// The windows that the last observation made due have written their results.
    pub(super) fn on_windows_closed(&mut self, released: Offsets) {
        self.released.extend(released);
        for ended in self.barriers.extract_if(.., |barrier| barrier.stores.is_empty()) {
            ended.inputs.iter().for_each(|input| _ = self.released.remove(input));
        }
    }
}

impl Barrier {
    fn new(
        plan: &Plan,
        stage: usize,
        tasks: &[Task],
        assignment: &[TopicPartition],
        partition_counts: &BTreeMap<String, i32>,
    ) -> Self {
        let downstream = plan.downstream(stage);
        let mut watched = Vec::new();
        let mut rounds = 1;
        for source in 0..plan.sources.len() {
            let reader = plan.subtopology_of(source);
            if reader != stage && !plan.downstream(reader).contains(&stage) {
                continue;
            }
            let topic = plan.source_topic(source);
            let is_written = plan.writers(source).next().is_some();
            let awaits_release = reader != stage && !downstream.contains(&reader);
            rounds += usize::from(is_written);
            let partitions = (0..partition_counts[topic]).map(|index| TopicPartition::new(topic, index));
            watched.extend(partitions.map(|partition| Watched { partition, is_written, awaits_release }));
        }
        let is_input = |partition: &&TopicPartition| {
            plan.source_of(&partition.topic).is_some_and(|source| plan.subtopology_of(source) == stage)
        };
        let own_tasks = (0..tasks.len()).filter(|task| tasks[*task].subtopology == stage);
        Self {
            stores: own_tasks.flat_map(|task| plan.windowed_stores(stage).map(move |store| (task, store))).collect(),
            inputs: assignment.iter().filter(is_input).cloned().collect(),
            watched,
            rounds,
            passage: None,
        }
    }

    /// Returns the passage once its last round is complete.
    fn advance(&mut self, Observation { commits, ends }: &Observation) -> Option<Passage> {
        let passage = self.passage.as_mut()?;
        let end = |watched: &Watched| ends.get(&watched.partition).copied().unwrap_or(Offset(i64::MAX));
        loop {
            // A log that was truncated may never reach its former end.
            passage.targets.retain(|(index, target)| {
                let watched = &self.watched[*index];
                watched.progress(commits) < end(watched).min(*target)
            });
            if !passage.targets.is_empty() {
                return None;
            }
            if passage.round == self.rounds {
                return self.passage.take();
            }
            let is_first = passage.round == 0;
            let awaited = self.watched.iter().enumerate().filter(|(_, watched)| is_first || watched.is_written);
            passage.targets = awaited.map(|(index, watched)| (index, end(watched))).collect();
            passage.round += 1;
        }
    }
}

impl Watched {
    fn progress(&self, commits: &Commits) -> Offset {
        match commits.get(&self.partition) {
            Some(commit) if self.awaits_release => released_offset(commit),
            Some(commit) => commit.offset,
            None => Offset(0),
        }
    }
}

/// Whether a sub-topology has windows or joins, and reads a topic that the topology writes.
fn needs_barrier(plan: &Plan, stage: usize) -> bool {
    let is_fed = plan.subtopologies[stage].sources.iter().any(|source| plan.writers(*source).next().is_some());
    is_fed && plan.windowed_stores(stage).next().is_some()
}

fn released_offset(commit: &OffsetAndMetadata) -> Offset {
    let released = commit.metadata.strip_prefix(RELEASED).and_then(|text| text.parse().ok());
    released.map_or(commit.offset, Offset).min(commit.offset)
}
