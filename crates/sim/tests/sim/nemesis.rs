//! Injects one fault at a time into a cluster of three brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_host::random::Generator;
use vltava_sim::{Cluster, InFlight, NetworkState};

pub const BROKERS: [i32; 3] = [1, 2, 3];

pub type Action = fn(&mut Cluster, i32);

/// Each fault's name, start and repair.
const FAULTS: [(&str, Action, Action); 8] = [
    ("kill", Cluster::kill, Cluster::restart),
    ("power loss", Cluster::crash, Cluster::restart),
    ("isolation", Cluster::isolate, heal),
    ("disconnection", Cluster::disconnect, heal),
    (
        "cut link",
        |cluster, broker| cut_link(cluster, broker, broker % 3 + 1),
        |cluster, _| cluster.set_network(NetworkState::default(), &BTreeSet::new()),
    ),
    ("pause", Cluster::pause, Cluster::resume),
    ("shutdown", |cluster, broker| cluster.request_shutdown(broker), replace_process),
    (
        "total power loss",
        |cluster, _| BROKERS.into_iter().for_each(|broker| cluster.crash(broker)),
        |cluster, _| BROKERS.into_iter().for_each(|broker| cluster.restart(broker)),
    ),
];

pub struct Nemesis {
    random: Generator,
    /// The repair of the present fault, and its broker.
    active: Option<(Action, i32)>,
    due: Duration,
}

impl Nemesis {
    pub fn new(random: Generator) -> Self {
        Self { random, active: None, due: Duration::ZERO }
    }

    /// Call after each step of the cluster. Without `has_faults` it only repairs.
    pub fn step(&mut self, cluster: &mut Cluster, has_faults: bool) {
        let Self { random, active, due } = self;
        if cluster.elapsed() < *due {
            return;
        }
        *due = cluster.elapsed() + Duration::from_millis(300 + random.below(8000));
        if let Some((repair, broker)) = active.take() {
            repair(cluster, broker);
        } else if has_faults {
            let (name, start, repair) = FAULTS[random.below(FAULTS.len() as u64) as usize];
            let broker = BROKERS[random.below(3) as usize];
            println!("fault from {:?} to {due:?} at broker {broker}: {name}", cluster.elapsed());
            start(cluster, broker);
            *active = Some((repair, broker));
        }
    }
}

fn heal(cluster: &mut Cluster, broker: i32) {
    cluster.heal(broker, InFlight::Delivered);
}

pub fn cut_link(cluster: &mut Cluster, broker: i32, other: i32) {
    let mut network = NetworkState::default();
    network.close(&format!("broker-{broker}"), &format!("broker-{other}"));
    cluster.set_network(network, &BTreeSet::new());
}

fn replace_process(cluster: &mut Cluster, broker: i32) {
    cluster.kill(broker);
    cluster.restart(broker);
}
