//! Ordered input through a model of a cluster, in which writes and fetches are delayed at random. The results must be
//! those of the test driver, with no late record although no window has a grace period.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngSeed};
use tokio::time::Instant;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_client::{ConsumerRecord, Offset, RecordMetadata, TimestampMs, TopicPartition};
use vltava_protocol::batch::TimestampType;
use vltava_types::LeaderEpoch;

use super::input::{Input, Progress};
use super::inputs::Inputs;
use super::own_writes::Acknowledged;
use crate::config::Processing;
use crate::plan::Plan;
use crate::task::{Output, Task};
use crate::{Bytes, ErrorAction, JoinWindows, SessionWindows, Settings, Stream, TestDriver, TimeWindows, Topology};

const PARTITIONS: i32 = 3;
const KEYS: u32 = 6;
const SHAPES: usize = 7;

type Numbers = Stream<u32, u32>;
/// A topic, a key, a value and a time.
type Event = (&'static str, u32, u32, i64);

fn topology(shape: usize) -> Topology {
    let topology = Topology::new();
    let (a, b): (Numbers, Numbers) = (topology.stream("a"), topology.stream("b"));
    let rekey = |stream: &Numbers| stream.map(|key, value| (value, key));
    let ms = Duration::from_millis;
    let pair = |one: &Numbers, other| one.join("pairs", other, JoinWindows::within(ms(5)).no_grace(), |one, _| *one);
    let result = match shape {
        0 => {
            let table = b.map_values(Some).to_table("table");
            rekey(&rekey(&a).left_join_table(&table, |value, found| found.unwrap_or(value)))
        }
        1 => rekey(&rekey(&a).repartition("first")).repartition("second").merge(&b),
        2 => pair(&rekey(&a), &b),
        3 => {
            rekey(&a).to("through");
            rekey(&topology.stream("through").merge(&b))
        }
        // These feed their own sub-topology.
        4 => rekey(&a).repartition("loop").merge(&a),
        5 => rekey(&rekey(&a).repartition("first")).repartition("second").merge(&a).merge(&b),
        _ => rekey(&pair(&rekey(&a), &a)),
    };
    let windows = result.group_by_key().windowed_by(TimeWindows::hopping(ms(10), ms(5)).no_grace());
    windows.count("windows").final_results().to("out");
    if shape % 2 == 1 {
        let sessions = result.group_by_key().windowed_by(SessionWindows::with_gap(ms(3)).no_grace());
        sessions.count("sessions").final_results().to("out");
    }
    topology
}

#[derive(Default)]
struct Partition {
    log: Vec<ConsumerRecord>,
    in_flight: VecDeque<(ConsumerRecord, Option<Arc<Acknowledged>>)>,
    progress: Option<Progress>,
}

struct Model {
    plan: Plan,
    inputs: Inputs,
    tasks: Vec<Task>,
    partitions: BTreeMap<TopicPartition, Partition>,
    results: Vec<(Option<Bytes>, Option<Bytes>)>,
    now: Instant,
}

impl Model {
    fn new(topology: &Topology) -> Self {
        let processing = Processing::from_settings(&mut Settings::from_iter([("application.id", "test")])).unwrap();
        let plan = Plan::new(topology.finish(), &processing).unwrap();
        let topics = (0..plan.sources.len()).map(|source| plan.source_topic(source));
        let counts = topics.clone().map(|topic| (topic.to_owned(), PARTITIONS)).collect();
        let assignment: Vec<_> =
            topics.flat_map(|topic| (0..PARTITIONS).map(move |index| TopicPartition::new(topic, index))).collect();
        let (inputs, ids) = Inputs::new(&plan, &assignment, &counts);
        let tasks = ids.into_iter().map(|(part, partition)| Task::new(&plan, part, partition, PARTITIONS)).collect();
        let partitions = assignment.into_iter().map(|partition| (partition, Partition::default())).collect();
        Self { plan, inputs, tasks, partitions, results: Vec::new(), now: Instant::now() }
    }

    fn send(&mut self, topic: &str, Output { key, value, time, .. }: Output, receipt: Option<Arc<Acknowledged>>) {
        let partition = partition_of_key(key.as_ref().unwrap(), PARTITIONS);
        let Some(target) = self.partitions.get_mut(&TopicPartition::new(topic, partition)) else {
            return self.results.push((key, value));
        };
        let record = ConsumerRecord {
            topic: topic.into(),
            partition,
            offset: Offset((target.log.len() + target.in_flight.len()) as i64),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(time.unwrap()),
            timestamp_type: TimestampType::CreateTime,
            key,
            value,
            headers: Vec::new(),
        };
        match receipt {
            Some(_) => target.in_flight.push_back((record, receipt)),
            None => target.log.push(record),
        }
    }

    fn produce(&mut self, (topic, key, value, time): Event) {
        let [key, value] = [key, value].map(|number| Some(Bytes::copy_from_slice(&number.to_be_bytes())));
        self.send(topic, Output { topic: 0, partition: None, time: Some(time), key, value, headers: Vec::new() }, None);
    }

    /// Appends the writes to the partitions in one bit mask, fetches those in another, and processes what it can.
    fn turn(&mut self, acknowledged: u32, fetched: u32, max_records: usize) {
        self.now += Duration::from_millis(1);
        let mut records = Vec::new();
        for (index, Partition { log, in_flight, progress }) in self.partitions.values_mut().enumerate() {
            while let Some((record, receipt)) = in_flight.pop_front_if(|_| acknowledged >> index & 1 == 1) {
                let (partition, offset, timestamp) = (record.partition, Some(record.offset), record.timestamp);
                receipt.unwrap().add(&RecordMetadata { partition, offset, timestamp });
                log.push(record);
            }
            if fetched >> index & 1 == 1 {
                let start = progress.map_or(0, |progress| progress.position.0 as usize);
                let (next, end) = (log.len().min(start + max_records), Offset(log.len() as i64));
                records.extend_from_slice(&log[start..next]);
                let position = Offset(next as i64);
                *progress = Some(Progress { position, end, high_watermark: end, fetched_at: self.now });
            }
        }
        self.inputs.add(records, self.now, |partition| self.partitions[partition].progress);
        self.inputs.on_wall_clock(&self.tasks);
        for group in 0..self.inputs.groups() {
            while let Some((input, record)) = self.inputs.next(group, &self.plan) {
                let task = &mut self.tasks[input.task];
                task.process(&self.plan, input.source, &record).unwrap();
                while let Some(store) = task.due_store() {
                    task.expire(&self.plan, store).unwrap();
                }
                for output in std::mem::take(&mut task.output) {
                    let (topic, receipt) = (self.plan.topics[output.topic].clone(), self.inputs.on_write(&output));
                    self.send(&topic, output, receipt);
                }
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.inputs.idle_tasks(self.tasks.len()).iter().all(|is_idle| *is_idle == Some(true))
    }
}

#[test]
fn steady_input_does_not_starve_a_record_from_the_future() {
    for (shape, topic) in (0..SHAPES).flat_map(|shape| [(shape, "a"), (shape, "b")]) {
        let mut model = Model::new(&topology(shape));
        for turn in 0..60 {
            // Event time advances slowly enough for the loops to keep up.
            (0..KEYS).for_each(|key| model.produce(("a", key, key, turn / 10 * 100)));
            if turn == 12 {
                model.produce((topic, 0, 0, 1_000_000));
            }
            model.turn(u32::MAX, u32::MAX, 20);
        }
        let mut queued = model.inputs.iter().flat_map(|input| &input.queue);
        assert!(queued.all(|record| record.timestamp.0 < 1_000_000), "shape {shape}, topic {topic}");
    }
}

#[test]
fn a_record_that_is_too_far_ahead_makes_no_other_record_late() {
    for shape in 0..SHAPES {
        let topology = topology(shape);
        topology.on_error(|_| ErrorAction::Skip);
        let mut model = Model::new(&topology);
        model.plan.topic_limits.iter_mut().for_each(|limits| limits.max_ahead_ms = 10_000);
        model.tasks.iter_mut().for_each(|task| task.strictest_topic = model.plan.strictest_topic(task.subtopology));
        model.produce(("a", 0, 0, 10_001));
        (0..120).for_each(|time| model.produce(("a", time % KEYS, time / KEYS % KEYS, time.into())));
        assert!((0..1000).any(|_| {
            model.turn(u32::MAX, u32::MAX, 20);
            model.is_idle()
        }));
        let total = |count: fn(&Task) -> u64| model.tasks.iter().map(count).sum::<u64>();
        assert_eq!((total(|task| task.skipped.count), total(|task| task.late.count)), (1, 0), "shape {shape}");
    }
}

#[test]
fn a_few_large_records_that_wait_pause_their_partition() {
    let mut model = Model::new(&topology(0));
    for _ in 0..2 {
        let (key, value) = (Some(Bytes::from_static(&[0; 4])), Some(vec![0; 600_000].into()));
        model.send("b", Output { topic: 0, partition: None, time: Some(0), key, value, headers: Vec::new() }, None);
    }
    model.plan.error_handler = Some(Box::new(|_| ErrorAction::Skip));
    // Only the partitions of `b` are fetched.
    model.turn(0, 0b111 << PARTITIONS, 20);
    assert!(model.inputs.iter().any(Input::is_full));
    model.turn(u32::MAX, u32::MAX, 20);
    assert!(!model.inputs.iter().any(Input::is_full));
}

proptest! {
    #![proptest_config(Runs { cases: 100, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Runs::default() })]

    #[test]
    fn delays_make_no_ordered_record_late(
        shape in 0..SHAPES,
        records in prop::collection::vec((any::<bool>(), 0..KEYS, 0..KEYS), 0..120),
        turns in prop::collection::vec((0..40_usize, any::<u32>(), any::<u32>(), 1..30_usize), 0..60),
    ) {
        let ends = (0..KEYS).flat_map(|key| [("b", key, key, 1000), ("a", key, key, 1001)]);
        let timed = records.iter().zip(0..).map(|((is_a, key, value), time)| (if *is_a { "a" } else { "b" }, *key, *value, time));
        let mut ends: Vec<Event> = ends.collect();
        ends.sort_by_key(|event| event.3);
        let mut events = timed.chain(ends);

        let mut driver = TestDriver::new(topology(shape)).unwrap();
        events.clone().for_each(|(topic, key, value, time)| driver.send(topic, key, value, time).unwrap());
        let mut expected: Vec<_> = driver.read_records("out").unwrap().into_iter().map(|record| (record.key, record.value)).collect();

        let mut model = Model::new(&topology(shape));
        for (produced, acknowledged, fetched, max_records) in turns {
            events.by_ref().take(produced.saturating_sub(25)).for_each(|event| model.produce(event));
            model.turn(acknowledged, fetched, max_records);
        }
        events.for_each(|event| model.produce(event));
        let becomes_idle = (0..1000).any(|_| {
            model.turn(u32::MAX, u32::MAX, 20);
            model.is_idle()
        });
        prop_assert!(becomes_idle);
        prop_assert_eq!(model.tasks.iter().map(|task| task.late.count).sum::<u64>(), 0);
        expected.sort();
        model.results.sort();
        prop_assert_eq!(model.results, expected);
    }
}
