//! A streams group on three brokers under faults. `VLTAVA_STREAMS_SEEDS` sets the seeds, as in `0..100`.

mod member;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;
use vltava_client::{Admin, Settings};
use vltava_host::random::Generator;
use vltava_sim::{Cluster, ClusterOptions, show_events};
use vltava_testing::alone;
use vltava_types::mutation;

use crate::nemesis::Nemesis;

const SEEDS: &str = "VLTAVA_STREAMS_SEEDS";

/// The variable that names a rule to disable.
const WITHOUT: &str = "VLTAVA_STREAMS_WITHOUT";

const SECOND: Duration = Duration::from_secs(1);
const PARTITIONS: i32 = 5;
/// Each process has two.
const MEMBERS: usize = 6;

/// A subtopology and a partition.
type Task = (String, i32);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Tasks {
    active: BTreeSet<Task>,
    standby: BTreeSet<Task>,
}

#[derive(Default)]
struct World {
    has_faults: Cell<bool>,
    /// What each member runs, and when it stops unless a heartbeat succeeds.
    running: RefCell<BTreeMap<usize, (Tasks, Duration)>>,
    /// How often a member has started an active task.
    starts: Cell<usize>,
}

impl World {
    fn run(&self, member: usize, tasks: &Tasks, until: Duration) {
        let mut running = self.running.borrow_mut();
        let before = running.remove(&member).unwrap_or_default().0;
        self.starts.set(self.starts.get() + tasks.active.difference(&before.active).count());
        running.retain(|_, (_, until)| now() < *until);
        for (other, (theirs, _)) in running.iter() {
            let twice = Vec::from_iter(tasks.active.intersection(&theirs.active));
            assert!(twice.is_empty(), "at {:?}, {twice:?} is active on members {member} and {other}", now());
            let shares_a_task = !(&tasks.active | &tasks.standby).is_disjoint(&(&theirs.active | &theirs.standby));
            assert!(member / 2 != other / 2 || !shares_a_task, "one process runs both {tasks:?} and {theirs:?}");
        }
        running.insert(member, (tasks.clone(), until));
    }
}

#[test]
fn no_task_is_active_twice_and_all_are_assigned_after_healing() {
    alone(|| {
        show_events();
        std::env::var(WITHOUT).iter().for_each(|rule| mutation::switch_off(rule));
        let seeds = std::env::var(SEEDS).unwrap_or_else(|_| "0..4".to_owned());
        let (first, end) = seeds.split_once("..").expect("a range");
        for seed in first.parse().expect("a number")..end.parse().expect("a number") {
            println!("seed {seed}");
            let mut cluster = cluster(seed);
            let world = Rc::<World>::default();
            let mut random = Generator::new(seed);
            cluster.client("clients", scenario(Generator::new(random.u64()), Rc::clone(&world)));
            let mut nemesis = Nemesis::new(random);
            while !cluster.step().unwrap_or_else(|error| panic!("seed {seed}: {error}")) {
                nemesis.step(&mut cluster, world.has_faults.get());
            }
        }
    });
}

/// A rule is disabled for a whole process, so this starts another.
#[test]
fn assigning_a_task_before_its_release_is_detected() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command
        .arg("streams_groups::no_task_is")
        .env(WITHOUT, "streams-group-release")
        .env(SEEDS, "0..10")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains("is active on members") || text.contains("one process runs both"), "{text}");
}

/// The faults begin with the first heartbeat, so they also hit the creation of the internal topics.
async fn scenario(mut random: Generator, world: Rc<World>) -> turmoil::Result {
    let mut admin = Admin::from_settings(&mut Settings::from_iter([("bootstrap.servers", "broker-1:9092")]))?;
    admin.reach(|_| ()).await?;
    admin.client().create_topic("input", PARTITIONS, 3, &[]).await?;
    world.has_faults.set(true);
    for index in 0..MEMBERS {
        tokio::task::spawn_local(member::run(Rc::clone(&world), index, Generator::new(random.u64())));
    }
    sleep(90 * SECOND).await;
    world.has_faults.set(false);
    sleep(45 * SECOND).await;

    let running = world.running.borrow();
    let live = || running.values().filter(|(_, until)| now() < *until).map(|(tasks, _)| tasks);
    let tasks_of = |id: &'static str| (0..PARTITIONS).map(move |partition| (id.to_owned(), partition));
    let sorted = |mut tasks: Vec<Task>| {
        tasks.sort();
        tasks
    };
    let active = sorted(live().flat_map(|tasks| tasks.active.clone()).collect());
    assert_eq!(active, Vec::from_iter(tasks_of("0").chain(tasks_of("1"))), "{running:?}");
    assert_eq!(
        sorted(live().flat_map(|tasks| tasks.standby.clone()).collect()),
        Vec::from_iter(tasks_of("1")),
        "{running:?}"
    );
    println!("members started {} active tasks", world.starts.get());
    Ok(())
}

fn cluster(seed: u64) -> Cluster {
    let properties = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.segment.bytes", "16384"),
        ("log.cleaner.backoff.ms", "1000"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
        ("group.streams.session.timeout.ms", "10000"),
        ("group.streams.heartbeat.interval.ms", "500"),
        ("group.streams.num.standby.replicas", "1"),
        ("vltava.disk.reserve.bytes", "65536"),
        ("vltava.metadata.reserve.bytes", "262144"),
    ];
    Cluster::new(&ClusterOptions {
        duration: 300 * SECOND,
        tick: Duration::from_millis(5),
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..ClusterOptions::new(seed)
    })
}

fn now() -> Duration {
    turmoil::sim_elapsed().expect("a simulated host")
}
