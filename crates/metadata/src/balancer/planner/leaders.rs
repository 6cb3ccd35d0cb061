//! Evens out the traffic of the preferred leaders. That costs an election, and no copy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::layout::{Layout, tolerance};

/// What a leadership weighs without traffic, in bytes per second. Idle partitions are therefore spread by their number.
const BASE_WEIGHT: u64 = 64 << 10;

/// Larger figures are not plausible, and their sums could overflow.
const MAX_TRAFFIC: u64 = 1 << 40;

pub(super) fn even_out(layout: &mut Layout<'_>) {
    let mut leaders =
        Leaders { led: vec![vec![]; layout.loads.len()], loads: vec![0; layout.loads.len()], tolerance: 0 };
    for (partition, replicas) in layout.replicas.iter().enumerate().filter(|(_, replicas)| !replicas.is_empty()) {
        leaders.led[replicas[0].broker].extend(layout.is_free(partition).then_some(partition));
        leaders.loads[replicas[0].broker] += weight(layout, partition);
    }
    let loads = layout.active.iter().map(|broker| leaders.loads[*broker]);
    leaders.tolerance = tolerance(loads.clone(), BASE_WEIGHT * 3 / 2);
    let spread = loads.clone().max().unwrap_or(0) - loads.min().unwrap_or(0);
    if !layout.goals.is_thorough && spread <= leaders.tolerance * 2 {
        return;
    }
    let mut sources = layout.active.clone();
    while !layout.is_exhausted() {
        sources.sort_by_key(|broker| Reverse(leaders.loads[*broker]));
        let least = sources.last().map_or(0, |broker| leaders.loads[*broker]);
        let mut heavy = sources.iter().take_while(|broker| leaders.loads[**broker] > least + leaders.tolerance);
        let find =
            |&it: &usize| leaders.direct(layout, it).map(|pass| vec![pass]).or_else(|| leaders.chain(layout, it));
        let Some(passes) = heavy.find_map(find) else { return };
        for Pass { partition, from, to } in passes {
            leaders.led[from].retain(|led| *led != partition);
            leaders.led[to].push(partition);
            leaders.loads[from] -= weight(layout, partition);
            leaders.loads[to] += weight(layout, partition);
            layout.prefer(partition, to);
        }
    }
}

/// By broker.
struct Leaders {
    /// The leaderships that may move.
    led: Vec<Vec<usize>>,
    loads: Vec<u64>,
    tolerance: u64,
}

#[derive(Clone, Copy)]
struct Pass {
    partition: usize,
    from: usize,
    to: usize,
}

impl Leaders {
    fn passes(&self, layout: &Layout<'_>, from: usize) -> impl Iterator<Item = Pass> {
        layout.add_work(self.led[from].len());
        self.led[from].iter().flat_map(move |&partition| {
            let followers = layout.replicas[partition][1..].iter().filter(|replica| layout.is_active(replica.broker));
            followers.map(move |replica| Pass { partition, from, to: replica.broker })
        })
    }

    /// The pass that lowers the sum of the squared loads most.
    fn direct(&self, layout: &Layout<'_>, from: usize) -> Option<Pass> {
        let ranked = self.passes(layout, from).filter_map(|pass| {
            let gap = self.loads[from].checked_sub(self.loads[pass.to]).filter(|gap| *gap > self.tolerance)?;
            let weight = weight(layout, pass.partition);
            (weight < gap).then(|| (u128::from(weight) * u128::from(gap - weight), pass))
        });
        ranked.max_by_key(|(gain, _)| *gain).map(|(_, pass)| pass)
    }

    /// For brokers that share no partition: each broker between them passes on one of its lightest leaderships.
    fn chain(&self, layout: &Layout<'_>, source: usize) -> Option<Vec<Pass>> {
        let mut reached_by: BTreeMap<usize, Pass> = BTreeMap::new();
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front().filter(|_| reached_by.len() + 1 < layout.active.len()) {
            for pass in self.passes(layout, from).filter(|pass| pass.to != source) {
                let known = reached_by.entry(pass.to).or_insert_with(|| {
                    queue.push_back(pass.to);
                    pass
                });
                if known.from == from && weight(layout, pass.partition) < weight(layout, known.partition) {
                    *known = pass;
                }
            }
        }
        let last = reached_by.keys().copied().min_by_key(|broker| self.loads[*broker])?;
        let chain =
            Vec::from_iter(std::iter::successors(reached_by.get(&last), |pass| reached_by.get(&pass.from)).copied());
        let mut changes: BTreeMap<usize, i128> = BTreeMap::new();
        for pass in &chain {
            *changes.entry(pass.from).or_default() -= i128::from(weight(layout, pass.partition));
            *changes.entry(pass.to).or_default() += i128::from(weight(layout, pass.partition));
        }
        let growth: i128 = changes.iter().map(|(it, change)| change * (2 * i128::from(self.loads[*it]) + change)).sum();
        (self.loads[last] + self.tolerance < self.loads[source] && growth < 0).then_some(chain)
    }
}

fn weight(layout: &Layout<'_>, partition: usize) -> u64 {
    BASE_WEIGHT + layout.cluster.partitions[partition].bytes_per_second.min(MAX_TRAFFIC)
}
