//! Steps the cluster, injects one fault at a time, and tells the model which brokers act as leaders.

use vltava_host::random::Generator;
use vltava_sim::Cluster;

use crate::nemesis::{BROKERS, Nemesis, cut_link};
use crate::share_groups::World;

pub fn run(mut cluster: Cluster, world: &World, random: Generator) -> turmoil::Result {
    let mut nemesis = Nemesis::new(random);
    let mut down = None;
    while !cluster.step()? {
        observe_leaders(&cluster, world);
        if down != world.down.get() {
            down.into_iter().for_each(|broker| cluster.restart(broker));
            down = world.down.get().inspect(|broker| cluster.crash(*broker));
        }
        if let Some((start, broker)) = world.next_fault.take() {
            start(&mut cluster, broker);
        }
        nemesis.step(&mut cluster, world.has_faults.get());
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
