//! Which fetched record is processed next.
//!
//! The inputs of a group are merged by event time. A record waits while an empty input of its group may still get an
//! earlier one, or it would close windows and expire join entries too soon. An empty input may get an earlier record if:
//! - the broker has records for it, or it was last fetched before the waiting record was known to exist;
//! - this instance has written such a record to it, which has not come back yet;
//! - a sub-topology that writes to it, directly or not, has an earlier record to process.
//!
//! A sub-topology never waits for those that it feeds, unless it feeds itself. In such a loop, strict order would cost a
//! round trip to the broker for each record, so a record waits only if it would make an earlier one late.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_client::{Consumer, ConsumerRecord, Offset, TopicPartition};

use super::input::{Bound, Input, Progress};
use super::own_writes::{Acknowledged, Earliest};
use crate::plan::Plan;
use crate::task::{Output, Task};
use crate::topology::StoreId;

#[derive(Default)]
pub(super) struct Inputs {
    inputs: Vec<Input>,
    /// Each group is a sub-topology and the inputs that it merges: one task's, or all. Sorted by sub-topology.
    groups: Vec<(usize, Vec<usize>)>,
    /// By sub-topology.
    stages: Vec<Stage>,
    /// By topic and partition. Empty for a topic that has no input with [`Input::own_writes`].
    by_topic: Vec<Vec<Option<usize>>>,
    /// Whether a record has waited for a loop since the last poll.
    waits_for_loop: bool,
    /// When the last poll returned.
    polled_at: Option<Instant>,
    /// When the cause of the current output was last known not to exist.
    cause_absent_at: Option<Instant>,
}

/// A sub-topology's place among the others.
struct Stage {
    feeds_event_time: bool,
    /// The inputs of the sub-topologies that feed it and that it does not feed.
    upstream: Vec<usize>,
    /// The inputs of the other sub-topologies that feed it and that it feeds.
    in_loop: Vec<usize>,
    /// By source: whether the sub-topology feeds the source's topic.
    is_fed: Vec<bool>,
    /// Its own stores and those downstream.
    stores: Vec<StoreId>,
    /// What `upstream` allows. This sub-topology's work does not change it, so it is computed once for each poll.
    upstream_bound: Option<Bound>,
}

impl Inputs {
    /// Returns the inputs, and the sub-topology and partition of each task.
    pub(super) fn new(
        plan: &Plan,
        assignment: &[TopicPartition],
        partition_counts: &BTreeMap<String, i32>,
    ) -> (Self, Vec<(usize, i32)>) {
        let mut inputs = Vec::new();
        let mut tasks = Vec::new();
        let unassigned = |topic| vec![None; partition_counts.get(topic).map_or(0, |count| *count as usize)];
        let mut by_topic: Vec<Vec<_>> = plan.topics.iter().map(unassigned).collect();
        for partition in assignment {
            let Some(source) = plan.source_of(&partition.topic) else { continue };
            let id = (plan.subtopology_of(source), partition.partition);
            let task = tasks.iter().position(|task| *task == id).unwrap_or_else(|| {
                tasks.push(id);
                tasks.len() - 1
            });
            let input = Input::new(plan, partition.clone(), source, task);
            if let Some(slot) = by_topic[plan.sources[source].topic].get_mut(partition.partition as usize) {
                *slot = input.own_writes.is_some().then_some(inputs.len());
            }
            inputs.push(input);
        }
        by_topic.iter_mut().filter(|partitions| partitions.iter().all(Option::is_none)).for_each(Vec::clear);
        let stages: Vec<_> = (0..plan.subtopologies.len()).map(|stage| Stage::new(plan, stage, &inputs)).collect();
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (index, input) in inputs.iter().enumerate() {
            let (stage, partition) = tasks[input.task];
            groups.entry((stage, (!stages[stage].feeds_event_time).then_some(partition))).or_default().push(index);
        }
        let groups = groups.into_iter().map(|((stage, _), members)| (stage, members)).collect();
        (Self { inputs, groups, stages, by_topic, ..Self::default() }, tasks)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Input> {
        self.inputs.iter()
    }

    pub(super) const fn groups(&self) -> usize {
        self.groups.len()
    }

    pub(super) const fn waits_for_loop(&self) -> bool {
        self.waits_for_loop
    }

    /// Queues the records of a poll.
    pub(super) fn add(
        &mut self,
        records: Vec<ConsumerRecord>,
        now: Instant,
        progress: impl Fn(&TopicPartition) -> Option<Progress>,
    ) {
        let mut last = 0;
        for record in records {
            let is_same_partition = |Input { partition, .. }: &Input| {
                partition.partition == record.partition && *partition.topic == *record.topic
            };
            if !is_same_partition(&self.inputs[last]) {
                last = self.inputs.iter().position(is_same_partition).expect("only assigned partitions are delivered");
            }
            self.inputs[last].push(record);
        }
        self.inputs.iter_mut().for_each(|input| input.on_poll(progress(&input.partition)));
        self.stages.iter_mut().for_each(|stage| stage.upstream_bound = None);
        (self.waits_for_loop, self.polled_at) = (false, Some(now));
    }

    /// Called when the tasks' clocks are set.
    pub(super) fn on_wall_clock(&mut self, tasks: &[Task]) {
        self.inputs.iter_mut().for_each(|input| input.max_event_time = tasks[input.task].max_event_time());
    }

    /// Notes an output record. If this instance will read it, returns where to report its acknowledgement.
    pub(super) fn on_write(&mut self, output: &Output) -> Option<Arc<Acknowledged>> {
        let partitions = Some(&self.by_topic[output.topic]).filter(|partitions| !partitions.is_empty())?;
        let by_key = || Some(partition_of_key(output.key.as_deref()?, partitions.len() as i32));
        let index = partitions[output.partition.or_else(by_key)? as usize]?;
        let write = Earliest { event_time: output.time?, absent_at: self.cause_absent_at };
        Some(self.inputs[index].own_writes.as_mut()?.add(write))
    }

    pub(super) fn on_position_reset(&mut self, partition: &TopicPartition) {
        self.inputs.iter_mut().filter(|input| input.partition == *partition).for_each(Input::on_position_reset);
    }

    /// The group's record with the lowest event time, unless it must wait. Take the groups in order, each to its end.
    pub(super) fn next(&mut self, group: usize, plan: &Plan) -> Option<(&mut Input, ConsumerRecord)> {
        // Without a record, the cause is a timer or an idle timeout.
        self.cause_absent_at = self.polled_at;
        let index = match self.groups[group].1[..] {
            [only] => only,
            _ => self.earliest(group, plan)?,
        };
        let input = &mut self.inputs[index];
        let feeds_event_time = self.stages[self.groups[group].0].feeds_event_time;
        if feeds_event_time && !input.queue.is_empty() {
            self.cause_absent_at = input.next_absent_at();
        }
        input.pop(plan, feeds_event_time).map(|record| (input, record))
    }

    /// By task: whether it has nothing to do and nothing is on its way. `None` if a leader is not reached.
    pub(super) fn idle_tasks(&self, tasks: usize) -> Vec<Option<bool>> {
        let has_backlog = |stage: &Stage| stage.upstream.iter().any(|index| self.inputs[*index].has_backlog());
        let is_fed: Vec<bool> = self.stages.iter().map(has_backlog).collect();
        let mut idle = vec![Some(true); tasks];
        for (stage, members) in &self.groups {
            for input in members.iter().map(|index| &self.inputs[*index]) {
                idle[input.task] =
                    idle[input.task].min(input.is_drained().map(|is_drained| is_drained && !is_fed[*stage]));
            }
        }
        idle
    }

    pub(super) fn apply_backpressure(&self, consumer: &mut Consumer) {
        for input in &self.inputs {
            if input.is_full() {
                consumer.pause(&input.partition)
            } else {
                consumer.resume(&input.partition)
            };
        }
    }

    /// The offset of the next record to process in each partition, where it is known.
    pub(super) fn offsets(&self, consumer: &Consumer) -> BTreeMap<TopicPartition, Offset> {
        let offset = |input: &Input| {
            let offset =
                input.queue.front().map(|record| record.offset).or_else(|| consumer.position(&input.partition));
            Some((input.partition.clone(), offset?))
        };
        self.inputs.iter().filter_map(offset).collect()
    }

    fn earliest(&mut self, group: usize, plan: &Plan) -> Option<usize> {
        let (stage, members) = &self.groups[group];
        let stage = &mut self.stages[*stage];
        let mut earliest = None;
        let mut strict = Bound::default();
        let mut in_loop = Bound::default();
        let mut awaits_upstream = false;
        let mut awaits_loop = false;
        for index in members {
            let input = &mut self.inputs[*index];
            if let Some(time) = input.head_time(plan) {
                earliest = Some(earliest.unwrap_or((time, *index)).min((time, *index)));
            } else if stage.is_fed[input.source] {
                (in_loop, awaits_loop) = (in_loop.and(input.bound_on_group()?), true);
            } else {
                strict = strict.and(input.bound_on_group()?);
                awaits_upstream |= input.own_writes.is_some();
            }
        }
        let (time, index) = earliest?;
        if awaits_upstream || awaits_loop {
            let upstream = || bound_downstream(plan, &mut self.inputs, &stage.upstream);
            strict = strict.and(*stage.upstream_bound.get_or_insert_with(upstream));
        }
        if awaits_loop {
            in_loop = in_loop.and(bound_downstream(plan, &mut self.inputs, &stage.in_loop));
        }
        let present_at = self.inputs[index].next_present_at();
        if !strict.allows(time, present_at, |time| time) {
            return None;
        }
        let is_allowed = in_loop.allows(time, present_at, |time| plan.horizon(&stage.stores, time));
        self.waits_for_loop |= !is_allowed;
        is_allowed.then_some(index)
    }
}

impl Stage {
    fn new(plan: &Plan, stage: usize, inputs: &[Input]) -> Self {
        let downstream = plan.downstream(stage);
        let feeds_it: Vec<bool> = (0..plan.subtopologies.len())
            .map(|other| other != stage && plan.downstream(other).contains(&stage))
            .collect();
        let (in_loop, upstream) = (0..inputs.len())
            .filter(|index| feeds_it[plan.subtopology_of(inputs[*index].source)])
            .partition(|index| downstream.contains(&plan.subtopology_of(inputs[*index].source)));
        let is_fed = |source| plan.writers(source).any(|writer| writer == stage || downstream.contains(&writer));
        let reached = downstream.iter().chain([&stage]);
        Self {
            feeds_event_time: plan.feeds_event_time(stage),
            upstream,
            in_loop,
            is_fed: (0..plan.sources.len()).map(is_fed).collect(),
            stores: reached.flat_map(|part| &plan.subtopologies[*part].stores).copied().collect(),
            upstream_bound: None,
        }
    }
}

fn bound_downstream(plan: &Plan, inputs: &mut [Input], indexes: &[usize]) -> Bound {
    indexes.iter().fold(Bound::default(), |bound, index| bound.and(inputs[*index].bound_downstream(plan)))
}
