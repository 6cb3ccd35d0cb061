//! Steps the cluster, injects one fault at a time, and tells the model which brokers act as leaders.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_host::random::Generator;
use vltava_sim::{Cluster, InFlight, NetworkState};

use crate::World;

const BROKERS: [i32; 3] = [1, 2, 3];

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

pub fn run(mut cluster: Cluster, world: &World, mut random: Generator) -> turmoil::Result {
    let (mut active, mut due, mut down) = (None::<(Action, i32)>, Duration::ZERO, None);
    while !cluster.step()? {
        observe_leaders(&cluster, world);
        if down != world.down.get() {
            down.into_iter().for_each(|broker| cluster.restart(broker));
            down = world.down.get().inspect(|broker| cluster.crash(*broker));
        }
        if let Some((start, broker)) = world.next_fault.take() {
            start(&mut cluster, broker);
        }
        if cluster.elapsed() < due {
            continue;
        }
        due = cluster.elapsed() + Duration::from_millis(300 + random.below(8000));
        if let Some((repair, broker)) = active.take() {
            repair(&mut cluster, broker);
        } else if world.has_faults.get() {
            let (name, start, repair) = FAULTS[random.below(FAULTS.len() as u64) as usize];
            let broker = BROKERS[random.below(3) as usize];
            println!("fault from {:?} to {due:?} at broker {broker}: {name}", cluster.elapsed());
            start(&mut cluster, broker);
            active = Some((repair, broker));
        }
    }
    Ok(())
}

pub fn cut_from_controller(cluster: &mut Cluster, broker: i32) {
    let controller = cluster.view(broker).and_then(|view| view.controller()).expect("a healthy cluster");
    cut_link(cluster, broker, controller.value());
}

fn observe_leaders(cluster: &Cluster, world: &World) {
    let mut leaders = Vec::new();
    for id in BROKERS {
        let Some(view) = cluster.view(id) else { continue };
        let partitions = view.broker().into_iter().flat_map(|broker| broker.replicas.partitions());
        leaders.extend(partitions.filter_map(|partition| Some((id, partition.id(), partition.leader_epoch()?))));
    }
    world.model.borrow_mut().on_leaders(&leaders, cluster.elapsed());
}

fn heal(cluster: &mut Cluster, broker: i32) {
    cluster.heal(broker, InFlight::Delivered);
}

fn cut_link(cluster: &mut Cluster, broker: i32, other: i32) {
    let mut network = NetworkState::default();
    network.close(&format!("broker-{broker}"), &format!("broker-{other}"));
    cluster.set_network(network, &BTreeSet::new());
}

fn replace_process(cluster: &mut Cluster, broker: i32) {
    cluster.kill(broker);
    cluster.restart(broker);
}
