//! Ordered input through a model of a cluster, in which writes and fetches are delayed at random. The results must be
//! those of the test driver, with no late record although no window has a grace period, on one instance and on several.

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

use super::barriers::{Barriers, Commits, Observation, Offsets};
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
    let a: Numbers = topology.stream("a");
    let b: Numbers = topology.stream("b");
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
    position: usize,
    progress: Option<Progress>,
}

struct Instance {
    assignment: Vec<TopicPartition>,
    inputs: Inputs,
    tasks: Vec<Task>,
    barriers: Barriers,
}

struct Model {
    plan: Plan,
    instances: Vec<Instance>,
    partitions: BTreeMap<TopicPartition, Partition>,
    commits: Commits,
    results: Vec<(Option<Bytes>, Option<Bytes>)>,
    now: Instant,
}

impl Model {
    fn new(topology: &Topology) -> Self {
        Self::with_instances(topology, 1)
    }

    fn with_instances(topology: &Topology, count: i32) -> Self {
        let processing = Processing::from_settings(&mut Settings::from_iter([("application.id", "test")])).unwrap();
        let plan = Plan::new(topology.finish(), &processing).unwrap();
        let topics = (0..plan.sources.len()).map(|source| plan.source_topic(source));
        let all = topics.flat_map(|topic| (0..PARTITIONS).map(move |index| TopicPartition::new(topic, index)));
        let partitions = all.map(|partition| (partition, Partition::default())).collect();
        let mut model = Self {
            plan,
            instances: Vec::new(),
            partitions,
            commits: Commits::new(),
            results: Vec::new(),
            now: Instant::now(),
        };
        model.assign(count);
        model
    }

    /// Gives the partitions to new instances, which restore the stores of the earlier ones.
    fn assign(&mut self, count: i32) {
        let counts = self.partitions.keys().map(|partition| (partition.topic.clone(), PARTITIONS)).collect();
        let mut earlier: Vec<_> = self.instances.drain(..).flat_map(|instance| instance.tasks).collect();
        for index in 0..count {
            let assignment: Vec<_> =
                self.partitions.keys().filter(|it| it.partition % count == index).cloned().collect();
            let (inputs, ids) = Inputs::new(&self.plan, &assignment, &counts);
            let mut tasks: Vec<_> =
                ids.into_iter().map(|(part, partition)| Task::new(&self.plan, part, partition, PARTITIONS)).collect();
            let barriers = Barriers::new(&self.plan, &mut tasks, &assignment, &counts, &self.commits);
            for task in &mut tasks {
                let is_same = |old: &&mut Task| old.subtopology == task.subtopology && old.partition == task.partition;
                let Some(old) = earlier.iter_mut().find(is_same) else { continue };
                task.late.count = old.late.count;
                for ((_, store), (_, old)) in task.stores_mut().zip(old.stores_mut()) {
                    old.take_changes().for_each(|(key, value)| store.restore(&key, value.as_deref()));
                    store.finish_restoring().unwrap();
                }
            }
            self.instances.push(Instance { assignment, inputs, tasks, barriers });
        }
    }

    /// All instances commit, and a single one continues.
    fn take_over(&mut self) {
        while self.partitions.values().any(|partition| !partition.in_flight.is_empty()) {
            self.turn(u32::MAX, 0, 0);
        }
        for (name, partition) in &mut self.partitions {
            partition.position = self.commits.get(name).map_or(0, |commit| commit.offset.0 as usize);
            partition.progress = None;
        }
        self.assign(1);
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
        if receipt.is_some() || !target.in_flight.is_empty() {
            target.in_flight.push_back((record, receipt));
        } else {
            target.log.push(record);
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
        for (index, Partition { log, in_flight, position, progress }) in self.partitions.values_mut().enumerate() {
            while let Some((record, receipt)) = in_flight.pop_front_if(|_| acknowledged >> index & 1 == 1) {
                let partition = record.partition;
                let offset = Some(record.offset);
                let timestamp = record.timestamp;
                receipt.inspect(|receipt| receipt.add(&RecordMetadata { partition, offset, timestamp }));
                log.push(record);
            }
            if fetched >> index & 1 == 1 {
                let start = *position;
                let next = log.len().min(start + max_records);
                let end = Offset(log.len() as i64);
                records.extend_from_slice(&log[start..next]);
                *position = next;
                *progress =
                    Some(Progress { position: Offset(next as i64), end, high_watermark: end, fetched_at: self.now });
            }
        }
        let mut instances = std::mem::take(&mut self.instances);
        for instance in &mut instances {
            let is_assigned = |record: &&ConsumerRecord| {
                instance.assignment.contains(&TopicPartition::new(&*record.topic, record.partition))
            };
            let assigned = records.iter().filter(is_assigned).cloned().collect();
            instance.inputs.add(assigned, self.now, |partition| self.partitions[partition].progress);
            self.process(instance);
        }
        if self.partitions.values().all(|partition| partition.in_flight.is_empty()) {
            for instance in &instances {
                self.commits.extend(instance.barriers.annotate(self.offsets(instance)));
            }
        }
        self.instances = instances;
    }

    fn process(&mut self, instance: &mut Instance) {
        instance.inputs.on_wall_clock(&instance.tasks);
        for group in 0..instance.inputs.groups() {
            while let Some((input, record)) = instance.inputs.next(group, &self.plan) {
                let task = input.task;
                instance.tasks[task].process(&self.plan, input.source, &record).unwrap();
                self.settle(instance, task);
            }
        }
        let offsets = self.offsets(instance);
        if instance.barriers.mark(&mut instance.tasks, &offsets) {
            let ends = self.partitions.iter().map(|(name, it)| (name.clone(), Offset(it.log.len() as i64)));
            let observation = Observation { commits: self.commits.clone(), ends: ends.collect() };
            let released = instance.barriers.on_observation(&observation, &mut instance.tasks);
            (0..instance.tasks.len()).for_each(|task| self.settle(instance, task));
            instance.barriers.on_windows_closed(released);
        }
    }

    fn settle(&mut self, instance: &mut Instance, task: usize) {
        let task = &mut instance.tasks[task];
        while let Some(store) = task.due_store() {
            task.expire(&self.plan, store).unwrap();
        }
        for output in std::mem::take(&mut task.output) {
            // Late records are counted instead.
            if Some(output.topic) != self.plan.late_topic {
                let receipt = instance.inputs.on_write(&output);
                self.send(&self.plan.topics[output.topic].clone(), output, receipt);
            }
        }
    }

    fn offsets(&self, instance: &Instance) -> Offsets {
        let position = |input: &Input| Offset(self.partitions[&input.partition].position as i64);
        let next = |input: &Input| input.queue.front().map_or(position(input), |record| record.offset);
        instance.inputs.iter().map(|input| (input.partition.clone(), next(input))).collect()
    }

    fn late_records(&self) -> u64 {
        self.instances.iter().flat_map(|instance| &instance.tasks).map(|task| task.late.count).sum()
    }

    fn is_idle(&self) -> bool {
        let is_read =
            |partition: &Partition| partition.in_flight.is_empty() && partition.position == partition.log.len();
        let is_idle = |Instance { inputs, tasks, .. }: &Instance| {
            inputs.idle_tasks(tasks.len()).iter().all(|is_idle| *is_idle == Some(true))
                && tasks.iter().flat_map(Task::stores).all(|store| store.stream_time() == store.max_event_time())
        };
        self.partitions.values().all(is_read) && self.instances.iter().all(is_idle)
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
        let mut queued = model.instances[0].inputs.iter().flat_map(|input| &input.queue);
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
        model.instances[0]
            .tasks
            .iter_mut()
            .for_each(|task| task.strictest_topic = model.plan.strictest_topic(task.subtopology));
        model.produce(("a", 0, 0, 10_001));
        (0..120).for_each(|time| model.produce(("a", time % KEYS, time / KEYS % KEYS, time.into())));
        assert!((0..1000).any(|_| {
            model.turn(u32::MAX, u32::MAX, 20);
            model.is_idle()
        }));
        let total = |count: fn(&Task) -> u64| model.instances[0].tasks.iter().map(count).sum::<u64>();
        assert_eq!((total(|task| task.skipped.count), total(|task| task.late.count)), (1, 0), "shape {shape}");
    }
}

#[test]
fn a_few_large_records_that_wait_pause_their_partition() {
    let mut model = Model::new(&topology(0));
    for _ in 0..2 {
        let key = Some(Bytes::from_static(&[0; 4]));
        let value = Some(vec![0; 600_000].into());
        model.send("b", Output { topic: 0, partition: None, time: Some(0), key, value, headers: Vec::new() }, None);
    }
    model.plan.error_handler = Some(Box::new(|_| ErrorAction::Skip));
    // Only the partitions of `b` are fetched.
    model.turn(0, 0b111 << PARTITIONS, 20);
    assert!(model.instances[0].inputs.iter().any(Input::is_full));
    model.turn(u32::MAX, u32::MAX, 20);
    assert!(!model.instances[0].inputs.iter().any(Input::is_full));
}

#[test]
fn windows_of_window_results_wait_for_an_instance_that_is_behind() {
    let topology = Topology::new();
    let windows = TimeWindows::tumbling(Duration::from_millis(10)).no_grace();
    let first = topology.stream::<u32, u32>("a").map(|key, value| (value, key)).group_by_key().windowed_by(windows);
    let results = first.count("first").final_results().map(|_, count| (0_u32, count));
    results.group_by_key().windowed_by(windows).count("second").final_results().to("out");
    let mut model = Model::with_instances(&topology, PARTITIONS);
    (0..600).for_each(|time| model.produce(("a", time % KEYS, time / 2 % KEYS, time.into())));
    for turn in 0..1000 {
        // The last instance fetches rarely.
        model.turn(u32::MAX, if turn % 7 == 0 { u32::MAX } else { 0b011_011_011 }, 20);
    }
    assert!(model.is_idle());
    assert_eq!(model.late_records(), 0);
    assert_eq!(model.results.len(), 58, "the last window of each stage is still open");
}

proptest! {
    #![proptest_config(Runs { cases: 200, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Runs::default() })]

    #[test]
    fn delays_make_no_ordered_record_late(
        shape in 0..SHAPES,
        instances in 1..=PARTITIONS,
        is_taken_over: bool,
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

        let mut model = Model::with_instances(&topology(shape), instances);
        for (produced, acknowledged, fetched, max_records) in turns {
            events.by_ref().take(produced.saturating_sub(25)).for_each(|event| model.produce(event));
            model.turn(acknowledged, fetched, max_records);
        }
        if is_taken_over {
            model.take_over();
        }
        events.for_each(|event| model.produce(event));
        let becomes_idle = (0..1000).any(|_| {
            model.turn(u32::MAX, u32::MAX, 20);
            model.is_idle()
        });
        prop_assert!(becomes_idle);
        prop_assert_eq!(model.late_records(), 0);
        expected.sort();
        model.results.sort();
        // A lookup sees the table as it is, also for a record from an instance that is behind.
        if shape != 0 || instances == 1 {
            prop_assert_eq!(model.results, expected);
        }
    }
}
