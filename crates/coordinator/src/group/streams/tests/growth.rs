//! Ten times the members or tasks cost at most 15 times as much, counted in allocated bytes.

use super::*;

fn check_linear(work: impl Fn(usize)) {
    let [usual, tenfold] = [100, 1000].map(|size| allocation_counter::measure(|| work(size)).bytes_total);
    assert!(tenfold <= 15 * usual, "ten times the size allocates {tenfold} bytes instead of {usual}");
}

/// The members join, get their tasks and standbys, and expire after a failover.
fn life_cycle(members: usize, tasks: usize) {
    let mut world = World::with_topics(tasks as i32 / 2);
    world.configure(|config| (config.standby_replicas, config.initial_rebalance_delay_ms) = (1, 3_000));
    let client = |index| Client::new(&format!("member-{index}"), &format!("process-{}", index / 2));
    let mut clients = Vec::from_iter((0..members).map(client));
    clients.iter_mut().for_each(|client| drop(client.beat(&mut world)));
    world.advance(3_000);
    world.settle(&mut clients);
    assert_eq!(clients.iter().map(|client| client.assigned.len()).sum::<usize>(), tasks + tasks / 2);
    world.failover();
    world.advance(45_000);
    assert_eq!(world.group().state_name(), "Empty");
}

#[test]
fn members_are_linear() {
    check_linear(|members| life_cycle(members, 100));
}

#[test]
fn tasks_are_linear() {
    check_linear(|tasks| life_cycle(4, 4 * tasks));
}

#[test]
fn members_and_tasks_together_are_linear() {
    check_linear(|size| life_cycle(size, 2 * size));
}
