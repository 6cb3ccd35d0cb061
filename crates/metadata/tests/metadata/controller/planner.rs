//! The balancer's planner, beside an exhaustive search of small clusters. `VLTAVA_PLANNER_SEEDS` raises their number.

use std::collections::BTreeSet;

use vltava_metadata::balancer::Reason;
use vltava_metadata::balancer::planner::{
    Broker, Cluster, Disk, Goals, Mobility, Outcome, Partition, Replica, Role, plan,
};

const MIB: u64 = 1 << 20;

const GOALS: Goals = Goals {
    relieves_disks: true,
    spreads_racks: true,
    evens_replicas: true,
    evens_leaders: true,
    is_thorough: true,
    is_interruptible: false,
    max_disk_percent: 80,
    min_imbalance_bytes: MIB,
};

/// The brokers of each partition.
type Layout = Vec<Vec<usize>>;

/// A linear congruential generator.
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

fn random_cluster(dice: &mut Dice, brokers: usize, partitions: usize) -> Cluster {
    let racks = dice.below(4);
    let mut cluster = Cluster::default();
    for _ in 0..partitions {
        let mut free = Vec::from_iter(0..brokers);
        let replica = |_| Replica::new(free.remove(dice.below(free.len())), Some(0));
        let replicas: Vec<Replica> = (0..2).map(replica).collect();
        cluster.partitions.push(Partition {
            topic: dice.below(2),
            replicas: replicas[..=dice.below(2)].to_vec(),
            bytes: (1 + dice.below(100) as u64) * MIB,
            bytes_per_second: dice.below(3) as u64 * MIB,
            mobility: if dice.below(8) == 0 { Mobility::RepairOnly } else { Mobility::Free },
            assigned: vec![],
        });
    }
    let leaving = dice.below(brokers * 3);
    for broker in 0..brokers {
        let used = bytes_on(&cluster, &layout_of(&cluster), broker);
        let available_bytes = if dice.below(4) == 0 { dice.below(150) as u64 } else { 10_000 } * MIB;
        let disk = Disk { total_bytes: used + available_bytes, available_bytes, freeing_bytes: 0, is_cordoned: false };
        let role = if broker == leaving { Role::Leaving(Reason::Repair) } else { Role::Active };
        cluster.brokers.push(Broker {
            rack: (racks > 1).then(|| (broker % racks).to_string()),
            role,
            disks: vec![disk],
        });
    }
    cluster
}

fn layout_of(cluster: &Cluster) -> Layout {
    cluster.partitions.iter().map(|it| it.replicas.iter().map(|replica| replica.broker).collect()).collect()
}

fn bytes_on(cluster: &Cluster, layout: &Layout, broker: usize) -> u64 {
    cluster.partitions.iter().zip(layout).filter(|(_, it)| it.contains(&broker)).map(|(it, _)| it.bytes).sum()
}

/// What each broker must copy to reach `layout`.
fn copies(cluster: &Cluster, layout: &Layout) -> Vec<u64> {
    let mut copies = vec![0; cluster.brokers.len()];
    for (partition, brokers) in cluster.partitions.iter().zip(layout) {
        let new = brokers.iter().filter(|broker| partition.replicas.iter().all(|it| it.broker != **broker));
        new.for_each(|broker| copies[*broker] += partition.bytes);
    }
    copies
}

fn racks_of(cluster: &Cluster, brokers: &[usize]) -> usize {
    BTreeSet::from_iter(brokers.iter().map(|broker| &cluster.brokers[*broker].rack)).len()
}

/// The hard rule that a partition breaks by moving from `before` to `after`.
fn broken_rule(cluster: &Cluster, partition: &Partition, before: &[usize], after: &[usize]) -> Option<&'static str> {
    let is_leaving = |broker: &usize| cluster.brokers[*broker].role != Role::Active;
    if BTreeSet::from_iter(after).len() != before.len() || after.len() != before.len() {
        Some("it keeps its number of replicas")
    } else if after.iter().any(|broker| is_leaving(broker) && !before.contains(broker)) {
        Some("a leaving broker gains nothing")
    } else if partition.mobility != Mobility::Free && before.iter().any(|it| !is_leaving(it) && !after.contains(it)) {
        Some("a pinned replica stays")
    } else {
        let has_lost_racks = racks_of(cluster, after) < racks_of(cluster, before) && !before.iter().any(is_leaving);
        has_lost_racks.then_some("it keeps its racks")
    }
}

/// Whether no copy fills a disk beyond `percent`, even if nothing is freed first. A disk may always take what `excused` has.
fn fits(cluster: &Cluster, layout: &Layout, percent: u64, excused: &[u64]) -> bool {
    cluster.brokers.iter().zip(copies(cluster, layout)).zip(excused).all(|((broker, copied), excused)| {
        let Disk { total_bytes, available_bytes, .. } = broker.disks[0];
        copied <= *excused || (total_bytes - available_bytes + copied) * 100 <= total_bytes * percent
    })
}

/// How far a layout is from each goal but the leaders'. Zero is within the tolerance.
fn distances(cluster: &Cluster, layout: &Layout) -> [u64; 6] {
    let active = Vec::from_iter((0..cluster.brokers.len()).filter(|it| cluster.brokers[*it].role == Role::Active));
    let excess = |tolerance: u64, load: &dyn Fn(usize) -> u64| -> u64 {
        let loads = Vec::from_iter(active.iter().map(|broker| load(*broker)));
        loads.iter().flat_map(|one| loads.iter().map(move |other| one.saturating_sub(other + tolerance))).sum()
    };
    let count = |topic: Option<usize>, broker| {
        let of_topic =
            cluster.partitions.iter().zip(layout).filter(|(it, _)| topic.is_none_or(|topic| it.topic == topic));
        of_topic.filter(|(_, brokers)| brokers.contains(&broker)).count() as u64
    };
    let bytes = |broker| bytes_on(cluster, layout, broker);
    let overflow =
        |broker: &usize| bytes(*broker).saturating_sub(cluster.brokers[*broker].disks[0].total_bytes * 8 / 10);
    let mean = active.iter().map(|it| bytes(*it)).sum::<u64>() / active.len() as u64;
    [
        layout.iter().flatten().filter(|broker| !active.contains(broker)).count() as u64,
        layout.iter().map(|brokers| (brokers.len() - racks_of(cluster, brokers)) as u64).sum(),
        active.iter().map(overflow).sum(),
        excess((mean * 8 / 100).max(MIB), &bytes),
        (0..2).map(|topic| excess(1, &|broker| count(Some(topic), broker))).sum(),
        excess(1, &|broker| count(None, broker)),
    ]
}

/// Finds the fewest bytes that reach a layout which keeps the hard rules, and is in no respect further from the goals than
/// the plan's. It fills a disk beyond the planner's headroom only as far as the plan does.
struct Search<'a> {
    cluster: &'a Cluster,
    reached: [u64; 6],
    planned: Vec<u64>,
    fewest_bytes: u64,
}

impl Search<'_> {
    fn run(&mut self, layout: &mut Layout, next: usize) {
        let cluster = self.cluster;
        let bytes: u64 = copies(cluster, layout).iter().sum();
        if bytes >= self.fewest_bytes || !fits(cluster, layout, 75, &self.planned) {
            return;
        }
        let Some(partition) = cluster.partitions.get(next) else {
            if distances(cluster, layout).iter().zip(self.reached).all(|(distance, reached)| *distance <= reached) {
                self.fewest_bytes = bytes;
            }
            return;
        };
        let before = layout[next].clone();
        for set in (0..1u32 << cluster.brokers.len()).filter(|set| set.count_ones() as usize == before.len()) {
            let after = Vec::from_iter((0..cluster.brokers.len()).filter(|broker| set >> broker & 1 == 1));
            if broken_rule(cluster, partition, &before, &after).is_none() {
                layout[next] = after;
                self.run(layout, next + 1);
            }
        }
        layout[next] = before;
    }
}

/// Carries out a plan, and checks the hard rules.
fn carry_out(cluster: &Cluster, outcome: &Outcome) -> Cluster {
    let mut after = cluster.clone();
    outcome.moves.iter().for_each(|it| after.partitions[it.partition].replicas.clone_from(&it.replicas));
    let from = layout_of(cluster);
    let to = layout_of(&after);
    for (index, partition) in cluster.partitions.iter().enumerate() {
        assert_eq!(broken_rule(cluster, partition, &from[index], &to[index]), None, "{index} of {cluster:?}");
    }
    assert!(fits(cluster, &to, 90, &vec![0; cluster.brokers.len()]), "{cluster:?}");
    assert_eq!(copies(cluster, &to).iter().sum::<u64>(), outcome.moves.iter().map(|it| it.bytes).sum());
    for (index, broker) in after.brokers.iter_mut().enumerate() {
        broker.disks[0].available_bytes = broker.disks[0].total_bytes - bytes_on(cluster, &to, index);
    }
    after
}

fn seeds(default: u64) -> std::ops::Range<u64> {
    0..std::env::var("VLTAVA_PLANNER_SEEDS").map_or(default, |count| count.parse().expect("a number"))
}

#[test]
fn a_plan_keeps_the_hard_rules_and_moves_at_most_a_fifth_more_than_the_fewest_bytes() {
    let mut planned_total = 0;
    let mut fewest_total = 0;
    let mut too_costly = vec![];
    for seed in seeds(50) {
        let dice = &mut Dice(seed);
        let brokers = 3 + dice.below(2);
        let partitions = 4 + dice.below(3);
        let cluster = random_cluster(dice, brokers, partitions);
        let outcome = plan(&cluster, &GOALS);
        let layout = layout_of(&carry_out(&cluster, &outcome));
        let planned = outcome.moves.iter().map(|it| it.bytes).sum();
        let reached = distances(&cluster, &layout);
        let mut search =
            Search { cluster: &cluster, reached, planned: copies(&cluster, &layout), fewest_bytes: planned };
        search.run(&mut layout_of(&cluster), 0);
        let fewest = search.fewest_bytes;
        too_costly.extend((planned * 5 > fewest * 6).then_some((seed, planned / MIB, fewest / MIB)));
        (planned_total, fewest_total) = (planned_total + planned, fewest_total + fewest);
    }
    println!("{} MiB planned, {} MiB at the least", planned_total / MIB, fewest_total / MIB);
    assert!(planned_total > 0);
    assert_eq!(too_costly, []);
}

#[test]
fn plans_follow_each_other_only_a_few_times() {
    for seed in seeds(10) {
        let dice = &mut Dice(seed);
        let brokers = 3 + dice.below(6);
        let partitions = 5 + dice.below(40);
        let mut cluster = random_cluster(dice, brokers, partitions);
        let has_ended = (0..10).any(|_| {
            let outcome = plan(&cluster, &GOALS);
            cluster = carry_out(&cluster, &outcome);
            outcome.moves.is_empty()
        });
        assert!(has_ended, "seed {seed}");
    }
}

/// The controller plans again while a plan is still being carried out.
#[test]
fn moves_end_although_each_plan_is_replaced_after_its_first_moves() {
    let mut moved_bytes = 0;
    let mut previewed_bytes = 0;
    // Seeds 18 and 33 never end with plans that are not interruptible.
    for seed in seeds(4).chain([18, 33]) {
        let dice = &mut Dice(seed);
        let brokers = 4 + dice.below(3);
        let partitions = 10 + dice.below(20);
        let mut cluster = random_cluster(dice, brokers, partitions);
        for partition in &mut cluster.partitions {
            (partition.topic, partition.bytes) = (dice.below(7), partition.bytes >> dice.below(8));
        }
        cluster.brokers.iter_mut().for_each(|broker| broker.disks = vec![Disk::UNLIMITED]);
        previewed_bytes += plan(&cluster, &GOALS).moves.iter().map(|it| it.bytes).sum::<u64>();
        let has_ended = (0..partitions * 3).any(|_| {
            let mut outcome = plan(&cluster, &Goals { is_interruptible: true, ..GOALS });
            outcome.moves.truncate(1);
            moved_bytes += outcome.moves.first().map_or(0, |it| it.bytes);
            cluster = carry_out(&cluster, &outcome);
            outcome.moves.is_empty()
        });
        assert!(has_ended, "seed {seed}");
    }
    assert!(moved_bytes * 5 <= previewed_bytes * 6, "{moved_bytes} bytes instead of {previewed_bytes}");
}

#[test]
fn leader_racks_are_reached_and_no_other_goal_undoes_them() {
    for seed in seeds(40) {
        let dice = &mut Dice(seed);
        let brokers = 4 + dice.below(5);
        let partitions = 10 + dice.below(20);
        let mut cluster = random_cluster(dice, brokers, partitions);
        // No broker has the rack 3.
        let racks = Vec::from_iter((0..=dice.below(3)).map(|_| dice.below(4).to_string()));
        cluster.leader_racks.insert(0, racks.clone());
        let goals = Goals { is_interruptible: true, is_thorough: false, evens_replicas: seed % 2 == 0, ..GOALS };
        let has_ended = (0..partitions * 4).any(|_| {
            let mut outcome = plan(&cluster, &goals);
            let is_free = |index: usize| cluster.partitions[index].mobility == Mobility::Free;
            assert!(outcome.moves.iter().all(|it| is_free(it.partition) || it.reason.is_urgent()), "seed {seed}");
            outcome.moves.truncate(1 + dice.below(3));
            cluster = carry_out(&cluster, &outcome);
            outcome.moves.is_empty()
        });
        assert!(has_ended, "seed {seed}");
        for partition in cluster.partitions.iter().filter(|it| it.topic == 0 && it.mobility == Mobility::Free) {
            let brokers = partition.replicas.iter().map(|replica| &cluster.brokers[replica.broker]);
            let rank = |broker: &Broker| racks.iter().position(|it| Some(it) == broker.rack.as_ref()).unwrap_or(9);
            let is_stuck = brokers.clone().any(|broker| broker.role != Role::Active);
            assert!(is_stuck || brokers.is_sorted_by_key(rank), "seed {seed}: {partition:?}");
        }
    }
}

#[test]
fn racks_of_unequal_size_are_even_within() {
    let broker = |rack: &str| Broker { rack: Some(rack.to_owned()), role: Role::Active, disks: vec![Disk::UNLIMITED] };
    let partition = |index: usize| Partition {
        topic: index,
        replicas: [0, 1].map(|broker| Replica::new(broker, Some(0))).to_vec(),
        bytes: (10 + index as u64 % 7) * MIB,
        bytes_per_second: 0,
        mobility: Mobility::Free,
        assigned: vec![],
    };
    let cluster = Cluster {
        brokers: ["a", "b", "b", "b"].map(broker).to_vec(),
        partitions: (0..60).map(partition).collect(),
        ..Cluster::default()
    };
    let layout = layout_of(&carry_out(&cluster, &plan(&cluster, &GOALS)));
    let bytes = [1, 2, 3].map(|broker| bytes_on(&cluster, &layout, broker));
    let mean = (bytes_on(&cluster, &layout, 0) + bytes.iter().sum::<u64>()) / 4;
    assert!(bytes.iter().max().unwrap() - bytes.iter().min().unwrap() <= mean * 8 / 100, "{bytes:?}");
    let leaders = [0, 1, 2, 3].map(|broker| layout.iter().filter(|brokers| brokers[0] == broker).count());
    assert_eq!(leaders, [15; 4]);
}

#[test]
fn a_new_broker_is_filled_cheaply_from_brokers_with_hundreds_of_replicas() {
    let dice = &mut Dice(1);
    let partition = |index: usize| Partition {
        topic: index / 90,
        replicas: [index % 3, (index + 1) % 3].map(|broker| Replica::new(broker, Some(0))).to_vec(),
        bytes: (1 + dice.below(100) as u64) * MIB,
        bytes_per_second: 0,
        mobility: Mobility::Free,
        assigned: vec![],
    };
    let broker = Broker { rack: None, role: Role::Active, disks: vec![Disk::UNLIMITED] };
    let cluster =
        Cluster { brokers: vec![broker; 4], partitions: (0..900).map(partition).collect(), ..Cluster::default() };
    let outcome = plan(&cluster, &GOALS);
    let layout = layout_of(&carry_out(&cluster, &outcome));
    let bytes = [0, 1, 2, 3].map(|broker| bytes_on(&cluster, &layout, broker));
    let mean = bytes.iter().sum::<u64>() / 4;
    assert!(bytes.iter().max().unwrap() - bytes.iter().min().unwrap() <= mean * 8 / 100, "{bytes:?}");
    // The new broker is at most 6 % below the mean when it is within 8 % of the three others.
    let planned = outcome.moves.iter().map(|it| it.bytes).sum::<u64>();
    let fewest = mean * 94 / 100;
    assert!(planned * 5 <= fewest * 6, "{planned} bytes instead of {fewest}");
}

#[test]
fn a_disk_that_other_files_fill_on_all_brokers_neither_stops_moves_nor_causes_any() {
    let partition = |index: usize| Partition {
        topic: 0,
        replicas: vec![Replica::new(index % 2, Some(0))],
        bytes: 10 * MIB,
        bytes_per_second: 0,
        mobility: Mobility::Free,
        assigned: vec![],
    };
    for (total_gib, used_percent) in [(4, 78), (4, 84), (500, 84), (500, 93), (500, 97)] {
        let total_bytes = total_gib << 30;
        let disk = Disk { total_bytes, available_bytes: total_bytes / 100 * (100 - used_percent), ..Disk::UNLIMITED };
        let broker = Broker { rack: None, role: Role::Active, disks: vec![disk] };
        let cluster =
            Cluster { brokers: vec![broker; 3], partitions: (0..6).map(partition).collect(), ..Cluster::default() };
        let outcome = plan(&cluster, &GOALS);
        let reasons = Vec::from_iter(outcome.moves.iter().map(|it| it.reason));
        assert_eq!(
            (reasons, outcome.full_disks.is_empty()),
            (vec![Reason::Bytes; 2], used_percent < 95),
            "{used_percent}"
        );
    }
}
