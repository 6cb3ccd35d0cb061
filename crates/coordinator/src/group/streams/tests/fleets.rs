//! The assignor against Kafka's, over seeded fleets whose instances leave and return.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::StreamsConfig;
use super::super::assignor::assign;
use super::super::members::Member;
use super::super::partitioning::TaskRange;
use crate::records::streams_group::{Role, Task, Tasks};

const FLEETS: u64 = 300;

/// Two instances leave, both return with their disks, a new one joins, and one leaves.
const STEPS: [Step; 6] = [Step::Leave, Step::Leave, Step::Return, Step::Return, Step::Join, Step::Leave];

/// The active tasks that Kafka 4.4.0's `StickyTaskAssignor` puts on an instance without their state, summed over the
/// fleets, for 0, 1 and 2 standby replicas and each step. `tests/streams_groups/StickyFleets.java` measures them, and
/// `test_assignor.py` beside it checks this table.
const KAFKA: [[usize; STEPS.len()]; 3] =
    [[605, 780, 522, 351, 370, 552], [158, 105, 388, 232, 441, 166], [66, 63, 232, 149, 456, 113]];

#[test]
fn no_more_tasks_start_without_state_than_on_kafka() {
    let mut totals = [[0; STEPS.len()]; 3];
    for seed in 0..FLEETS {
        let fleet = Fleet::new(seed);
        let totals = &mut totals[fleet.config.standby_replicas];
        totals.iter_mut().zip(fleet.run()).for_each(|(total, count)| *total += count);
    }
    for (standbys, (ours, kafka)) in totals.iter().zip(KAFKA).enumerate() {
        for (index, step) in STEPS.into_iter().enumerate() {
            // Where no other instance has the state, the count is only the load of the one that leaves or joins.
            let state_exists = step == Step::Return || (step == Step::Leave && standbys > 0);
            assert!(!state_exists || ours[index] <= kafka[index], "{standbys} standbys: {ours:?}, on Kafka {kafka:?}");
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Leave,
    Return,
    Join,
}

/// 3 to 12 instances with 1 to 4 threads, and 1 to 4 subtopologies with 4 to 32 partitions.
struct Fleet {
    random: Random,
    config: StreamsConfig,
    /// For each instance. The last one joins later.
    threads: Vec<usize>,
    subtopologies: BTreeMap<Arc<str>, TaskRange>,
    /// By a random id, instance and thread.
    members: BTreeMap<(usize, usize, usize), Member>,
    /// For each stopped instance, its changelog positions. Its first thread reports them for one assignment.
    disks: BTreeMap<usize, BTreeMap<Task, i64>>,
}

impl Fleet {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let instances = 3 + random.below(10);
        let usual = 1 + random.below(4);
        let is_mixed = random.below(3) == 0;
        let threads = (0..=instances).map(|_| if is_mixed { 1 + random.below(4) } else { usual }).collect();
        let subtopologies = (0..=random.below(4)).map(|id| {
            let range = TaskRange { count: 4 + random.below(29) as i32, is_stateful: id == 0 || random.below(4) > 0 };
            (id.to_string().into(), range)
        });
        let subtopologies = subtopologies.collect();
        let config = StreamsConfig { standby_replicas: seed as usize % 3, ..StreamsConfig::default() };
        Self { random, config, threads, subtopologies, members: BTreeMap::new(), disks: BTreeMap::new() }
    }

    fn run(mut self) -> [usize; STEPS.len()] {
        let instances = self.threads.len() - 1;
        (0..instances).for_each(|instance| self.start(instance));
        self.assign();
        let first = self.random.below(instances);
        let second = (first + 1 + self.random.below(instances - 1)) % instances;
        let subjects = [first, second, first, second, instances, self.random.below(instances)];
        std::array::from_fn(|index| {
            match STEPS[index] {
                Step::Leave => self.stop(subjects[index]),
                Step::Return | Step::Join => self.start(subjects[index]),
            }
            self.assign()
        })
    }

    fn start(&mut self, instance: usize) {
        for thread in 0..self.threads[instance] {
            let mut member = Member::default();
            member.metadata.process_id = format!("process-{instance}").into();
            self.members.insert((self.random.below(1_000_000_000), instance, thread), member);
        }
    }

    fn stop(&mut self, instance: usize) {
        self.disks.insert(instance, self.state(instance).into_iter().map(|task| (task, 100)).collect());
        self.members.retain(|(_, it, _), _| *it != instance);
    }

    /// The tasks whose state an instance has, in the active role.
    fn state(&self, instance: usize) -> Tasks {
        let assigned = self.members.iter().filter(|((_, it, _), _)| *it == instance).flat_map(|(_, it)| &it.target);
        let tasks = assigned.chain(self.disks.get(&instance).into_iter().flat_map(BTreeMap::keys));
        let stateful = tasks.filter(|task| self.subtopologies[&task.subtopology].is_stateful);
        stateful.map(|task| task.with_role(Role::Active)).collect()
    }

    /// Returns the number of active tasks on an instance without their state.
    fn assign(&mut self) -> usize {
        let states = Vec::from_iter((0..self.threads.len()).map(|instance| self.state(instance)));
        let reported =
            |&(_, instance, thread): &(usize, usize, usize)| self.disks.get(&instance).filter(|_| thread == 0);
        let assignees = Vec::from_iter(self.members.iter().map(|(id, member)| (member, reported(id))));
        let targets = assign(&assignees, &self.subtopologies, &self.config);
        let mut cold = 0;
        for ((&(_, instance, _), member), target) in self.members.iter_mut().zip(targets) {
            let needs_state =
                |task: &&Task| task.role == Role::Active && self.subtopologies[&task.subtopology].is_stateful;
            cold += target.iter().filter(needs_state).filter(|task| !states[instance].contains(task)).count();
            member.target = target;
            self.disks.remove(&instance);
        }
        cold
    }
}

/// A linear congruential generator, which the Java program repeats.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}
