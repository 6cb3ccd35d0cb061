//! The fetched records of the assigned partitions, and which of them is processed next.

use std::collections::{BTreeMap, VecDeque};

use vltava_client::{Consumer, ConsumerRecord, TopicPartition};
use vltava_types::Offset;

use crate::plan::Plan;
use crate::topology::SourceId;

/// A partition that waits for another one is paused beyond this.
const MAX_QUEUED_RECORDS: usize = 1_000;

#[derive(Default)]
pub(super) struct Inputs {
    inputs: Vec<Input>,
    /// Sets of inputs whose records are merged by event time: those of a task, or of a whole sub-topology.
    groups: Vec<Vec<usize>>,
}

pub(super) struct Input {
    pub(super) partition: TopicPartition,
    pub(super) source: SourceId,
    pub(super) task: usize,
    pub(super) queue: VecDeque<ConsumerRecord>,
    /// The event time of the first queued record, once it was needed.
    head_time: Option<i64>,
    /// Whether the broker has, or may have, records that are not queued yet.
    is_behind: bool,
}

impl Inputs {
    /// Returns the inputs, and the sub-topology and partition of each task.
    pub(super) fn new(plan: &Plan, assignment: &[TopicPartition]) -> (Self, Vec<(usize, i32)>) {
        let (mut inputs, mut tasks, mut groups) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<usize>>::new());
        for partition in assignment {
            let Some(source) = plan.source_of(&partition.topic) else { continue };
            let id = (plan.subtopology_of(source), partition.partition);
            let task = tasks.iter().position(|task| *task == id).unwrap_or_else(|| {
                tasks.push(id);
                tasks.len() - 1
            });
            groups.entry(if plan.feeds_event_time(id.0) { (id.0, -1) } else { id }).or_default().push(inputs.len());
            let (partition, queue) = (partition.clone(), VecDeque::new());
            inputs.push(Input { partition, source, task, queue, head_time: None, is_behind: true });
        }
        (Self { inputs, groups: groups.into_values().collect() }, tasks)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Input> {
        self.inputs.iter()
    }

    pub(super) const fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Queues the records of a poll. `lag` is that of [`Consumer::current_lag`].
    pub(super) fn add(&mut self, records: Vec<ConsumerRecord>, lag: impl Fn(&TopicPartition) -> Option<i64>) {
        let mut last = 0;
        for record in records {
            let is_its = |Input { partition, .. }: &Input| {
                partition.partition == record.partition && *partition.topic == *record.topic
            };
            if !is_its(&self.inputs[last]) {
                last = self.inputs.iter().position(is_its).expect("only assigned partitions are delivered");
            }
            self.inputs[last].queue.push_back(record);
        }
        self.inputs.iter_mut().for_each(|input| input.is_behind = lag(&input.partition) != Some(0));
    }

    /// The group's record with the lowest event time. There is none while an empty input is behind, because its next
    /// record may be earlier. An input that is caught up holds nothing back.
    pub(super) fn next(&mut self, group: usize, plan: &Plan) -> Option<(&mut Input, ConsumerRecord)> {
        let mut earliest = None;
        if let [only] = self.groups[group][..] {
            earliest = Some((0, only));
        } else {
            for index in &self.groups[group] {
                let input = &mut self.inputs[*index];
                match input.queue.front() {
                    None if input.is_behind => return None,
                    None => {}
                    Some(head) => {
                        let time =
                            *input.head_time.get_or_insert_with(|| (plan.sources[input.source].event_time)(head));
                        earliest = Some(earliest.unwrap_or((time, *index)).min((time, *index)));
                    }
                }
            }
        }
        let input = &mut self.inputs[earliest?.1];
        input.head_time = None;
        input.queue.pop_front().map(|record| (input, record))
    }

    pub(super) fn apply_backpressure(&self, consumer: &mut Consumer) {
        for Input { partition, queue, .. } in &self.inputs {
            if queue.len() < MAX_QUEUED_RECORDS {
                consumer.resume(partition)
            } else {
                consumer.pause(partition)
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
}

impl Input {
    /// Whether everything is processed, and no open transaction holds records back. `None` if the leader is not reached.
    pub(super) fn is_drained(&self, consumer: &Consumer) -> Option<bool> {
        Some(consumer.high_watermark(&self.partition)? <= consumer.position(&self.partition)? && self.queue.is_empty())
    }
}
