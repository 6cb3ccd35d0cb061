//! Tiered storage on four brokers, with faults of the brokers and of the object store.
//! `VLTAVA_TIERING_SEEDS=0..40` sets the seeds of each scenario.

mod backup;
mod bucket;
mod clients;
mod invariants;
mod ledger;
mod nemesis;
mod restore;
mod scenarios;
mod transactions;
mod whole_backup;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::process::Command;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use vltava_host::random;
use vltava_metadata::ClusterImage;
use vltava_sim::{Cluster, ClusterOptions, show_events};
use vltava_types::mutation;

use backup::Backup;
use bucket::Bucket;
use invariants::Invariants;
use ledger::Ledger;
use nemesis::Nemesis;

/// The first three are the voters.
const BROKERS: [i32; 4] = [1, 2, 3, 4];
const SECOND: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(3);

const GRACE: Duration = Duration::from_secs(2);

const SEEDS: &str = "VLTAVA_TIERING_SEEDS";

/// The variable that names a rule to disable.
const WITHOUT: &str = "VLTAVA_TIERING_WITHOUT";

/// What a scenario shares with the nemesis and the invariants, which run between the simulation's steps.
#[derive(Default)]
struct World {
    /// Broker properties that replace those of the seed.
    properties: Vec<(&'static str, &'static str)>,
    bucket: Bucket,
    /// The newest image of any broker.
    image: RefCell<Arc<ClusterImage>>,
    ledgers: RefCell<BTreeMap<String, Ledger>>,
    has_broker_faults: Cell<bool>,
    has_store_faults: Cell<bool>,
    /// These brokers stay without power.
    down: RefCell<Vec<i32>>,
    /// The nemesis cuts this broker off from the others.
    isolated: Cell<Option<i32>>,
    /// The nemesis starts the cluster from this.
    backup: Cell<Option<Backup>>,
    /// Ends the workloads.
    is_over: Cell<bool>,
    /// How often each kind of event happened.
    counts: RefCell<BTreeMap<String, usize>>,
}

impl World {
    fn image(&self) -> Arc<ClusterImage> {
        self.image.borrow().clone()
    }

    fn ledger(&self, topic: &str) -> RefMut<'_, Ledger> {
        RefMut::map(self.ledgers.borrow_mut(), |all| all.entry(topic.to_owned()).or_insert_with(|| Ledger::new(topic)))
    }

    fn count(&self, event: &str, count: usize) {
        *self.counts.borrow_mut().entry(event.to_owned()).or_default() += count;
    }
}

/// A rule is disabled for a whole process, so each seed runs in its own.
#[test]
fn disabling_any_rule_is_detected() {
    for (rule, test, symptom) in [
        ("remote-fencing", "scenarios::a_late_upload", "is recorded, but not in the store"),
        ("remote-sweep-proof", "scenarios::a_late_upload", "is recorded, but not in the store"),
        ("remote-upload-before-deletion", "scenarios::a_failing_store", "in neither tier"),
        ("remote-verification", "scenarios::a_failing_store", "is recorded, but corrupt"),
        ("remote-checksum", "scenarios::a_failing_store", "was served"),
        ("remote-sweep", "scenarios::a_failing_store", "orphaned"),
        ("remote-grace", "scenarios::deleted_records", "before the end of its grace period"),
        ("remote-merge-proof", "scenarios::a_late_merge", "is recorded, but not in the store"),
        ("remote-claim", "backup::a_cluster_from_a_backup", "belongs to another cluster"),
        ("remote-move-proof", "backup::a_cluster_from_a_backup", "is recorded, but"),
        ("remote-continue", "scenarios::unclean_elections", "in neither tier"),
        ("remote-producers", "scenarios::acknowledged_records", "is duplicated"),
        ("remote-stable-offset", "scenarios::only_committed", "an aborted record is shown"),
        ("remote-aborted-list", "scenarios::only_committed", "an aborted record is shown"),
    ] {
        let found = (0..20).find(|seed| {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child
                .arg(format!("tiering::{test}"))
                .env(WITHOUT, rule)
                .env(SEEDS, format!("{seed}..{}", seed + 1))
                .env("RUST_BACKTRACE", "0");
            let output = child.output().unwrap();
            !output.status.success()
                && String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(symptom)
        });
        println!("without {rule}: seed {}", found.unwrap_or_else(|| panic!("no seed detects the lack of {rule}")));
    }
}

fn check(scenario: impl AsyncFn(&World) + Copy + 'static) {
    for_each_seed(|seed| run(seed, &Rc::default(), scenario));
}

fn for_each_seed(test: impl Fn(u64)) {
    static SETUP: Once = Once::new();
    SETUP.call_once(|| {
        show_events();
        std::env::var(WITHOUT).iter().for_each(|rule| mutation::switch_off(rule));
    });
    let seeds = std::env::var(SEEDS).unwrap_or("0..2".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range of seeds");
    for seed in first.parse().expect("a seed")..end.parse().expect("a seed") {
        println!("seed {seed}");
        test(seed);
    }
}

fn run(seed: u64, world: &Rc<World>, scenario: impl AsyncFnOnce(&World) + 'static) {
    let mut cluster = cluster(seed, &world.properties);
    world.bucket.install();
    let shared = Rc::clone(world);
    cluster.client("clients", async move {
        Box::pin(scenario(&shared)).await;
        Ok(())
    });
    let mut nemesis = Nemesis::default();
    let mut invariants = Invariants::new(grace(seed));
    while !cluster.step().unwrap() {
        invariants.check(&cluster, world);
        nemesis.tick(&mut cluster, world);
    }
    world.count("seconds", cluster.elapsed().as_secs() as usize);
    println!("{:?}", world.counts.borrow());
}

/// Without a period, only the sweeper's proof protects an upload that is under way.
fn grace(seed: u64) -> Duration {
    [Duration::ZERO, GRACE][seed as usize % 2]
}

fn cluster(seed: u64, overrides: &[(&str, &str)]) -> Cluster {
    let properties = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.manager.task.interval.ms", "400"),
        ("vltava.remote.storage.url", "file:///simulated"),
        ("vltava.remote.storage.upload.interval.ms", ["500", "5000", "1500"][seed as usize % 3]),
        ("vltava.remote.storage.sweep.interval.ms", &SWEEP_INTERVAL.as_millis().to_string()),
        ("vltava.remote.storage.deletion.grace.ms", &grace(seed).as_millis().to_string()),
        ("vltava.remote.storage.merge.interval.ms", "4000"),
        ("follower.fetch.last.tiered.offset.enable", ["false", "true"][seed as usize % 2]),
        ("log.roll.ms", "2000"),
        ("log.local.retention.ms", ["1000", "4000"][seed as usize / 2 % 2]),
        ("log.retention.check.interval.ms", "700"),
        ("log.segment.delete.delay.ms", "1000"),
        ("auto.create.topics.enable", "false"),
        ("min.insync.replicas", "2"),
        ("broker.heartbeat.interval.ms", "500"),
        ("broker.session.timeout.ms", "2000"),
        ("replica.lag.time.max.ms", "3000"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("vltava.disk.reserve.bytes", "65536"),
        ("vltava.metadata.reserve.bytes", "262144"),
        ("vltava.metadata.snapshot.interval.entries", "20"),
    ];
    Cluster::new(&ClusterOptions {
        brokers: BROKERS.len() as u16,
        duration: 400 * SECOND,
        tick: Duration::from_millis(5),
        properties: properties
            .iter()
            .chain(overrides)
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        ..ClusterOptions::new(seed)
    })
}

fn below(end: u64) -> u64 {
    random::u64() % end
}

fn one_of<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len() as u64) as usize]
}

fn up_to(limit: Duration) -> Duration {
    Duration::from_millis(1 + below(limit.as_millis() as u64))
}
