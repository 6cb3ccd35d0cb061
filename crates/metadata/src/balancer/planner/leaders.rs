//! Chooses the preferred leaders. That costs an election, and no copy.
//!
//! The leader racks come first. Evening out passes a leadership only between racks of the same rank, which keeps the
//! replicas in order. Neither goal can therefore undo the other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::layout::{Layout, tolerance};

/// What a leadership weighs without traffic, in bytes per second. Idle partitions are therefore spread by their number.
const BASE_WEIGHT: u64 = 64 << 10;

/// Larger figures are not plausible, and their sums could overflow.
const MAX_TRAFFIC: u64 = 1 << 40;

type Weight = fn(&Layout<'_>, usize) -> u64;

/// Orders all replicas by their topic's leader racks, so that an election finds the next rack when the first is down.
pub(super) fn order_by_racks(layout: &mut Layout<'_>) {
    for partition in 0..layout.replicas.len() {
        if layout.is_free(partition) && !layout.is_exhausted() {
            layout.order_by_racks(partition);
        }
    }
}

/// Evens out the number of each topic's leaders. It skips a topic with a partition that may not move: the others would
/// make up for an operator's choice.
pub(super) fn spread_topics(layout: &mut Layout<'_>) {
    for partitions in layout.by_topic() {
        if partitions.iter().all(|partition| layout.is_free(*partition)) {
            Leaders { is_one_topic: true, ..Leaders::new(layout, partitions, |_, _| 1) }.even_out(layout);
        }
    }
}

/// Evens out all leaders, as far as that leaves no topic's leaders less even.
pub(super) fn even_out(layout: &mut Layout<'_>) {
    let by_traffic: Weight = |layout, it| BASE_WEIGHT + layout.cluster.partitions[it].bytes_per_second.min(MAX_TRAFFIC);
    let weight = if layout.goals.evens_replicas { by_traffic } else { |_: &Layout<'_>, _| BASE_WEIGHT };
    let mut leaders = Leaders::new(layout, 0..layout.replicas.len(), weight);
    let loads = layout.active.iter().map(|broker| leaders.loads[*broker]);
    leaders.tolerance = tolerance(loads.clone(), BASE_WEIGHT * 3 / 2);
    let spread = loads.clone().max().unwrap_or(0) - loads.min().unwrap_or(0);
    if layout.goals.is_thorough || spread > leaders.tolerance * 2 {
        leaders.even_out(layout);
    }
}

struct Leaders {
    /// By broker, the leaderships that may move.
    led: Vec<Vec<usize>>,
    /// By broker.
    loads: Vec<u64>,
    /// By topic and broker.
    counts: BTreeMap<(usize, usize), u32>,
    is_one_topic: bool,
    weight: Weight,
    tolerance: u64,
}

#[derive(Clone, Copy)]
struct Pass {
    partition: usize,
    from: usize,
    to: usize,
}

impl Leaders {
    fn new(layout: &Layout<'_>, partitions: impl IntoIterator<Item = usize>, weight: Weight) -> Self {
        let led = vec![vec![]; layout.loads.len()];
        let loads = vec![0; layout.loads.len()];
        let mut leaders = Self { led, loads, counts: BTreeMap::new(), is_one_topic: false, weight, tolerance: 1 };
        for partition in partitions.into_iter().filter(|it| !layout.replicas[*it].is_empty()) {
            leaders.add(layout, partition, layout.replicas[partition][0].broker);
        }
        leaders
    }

    fn add(&mut self, layout: &Layout<'_>, partition: usize, broker: usize) {
        self.led[broker].extend(layout.is_free(partition).then_some(partition));
        self.loads[broker] += (self.weight)(layout, partition);
        *self.counts.entry((layout.cluster.partitions[partition].topic, broker)).or_default() += 1;
    }

    fn even_out(mut self, layout: &mut Layout<'_>) {
        let mut sources = layout.active.clone();
        while !layout.is_exhausted() {
            sources.sort_by_key(|broker| Reverse(self.loads[*broker]));
            let least = sources.last().map_or(0, |broker| self.loads[*broker]);
            let mut heavy = sources.iter().take_while(|broker| self.loads[**broker] > least + self.tolerance);
            let find = |&it: &usize| self.direct(layout, it).map(|pass| vec![pass]).or_else(|| self.chain(layout, it));
            let Some(passes) = heavy.find_map(find) else { return };
            for Pass { partition, from, to } in passes {
                self.led[from].retain(|led| *led != partition);
                self.loads[from] -= (self.weight)(layout, partition);
                *self.counts.entry((layout.cluster.partitions[partition].topic, from)).or_default() -= 1;
                self.add(layout, partition, to);
                layout.prefer(partition, to);
            }
        }
    }

    fn passes(&self, layout: &Layout<'_>, from: usize) -> impl Iterator<Item = Pass> {
        layout.add_work(self.led[from].len());
        self.led[from].iter().flat_map(move |&partition| {
            let count =
                move |broker| self.counts.get(&(layout.cluster.partitions[partition].topic, broker)).unwrap_or(&0);
            // Within one topic, a chain may lead through brokers with as many leaders.
            let keeps_topic = move |to| self.is_one_topic || count(to) < count(from);
            let followers = layout.replicas[partition][1..].iter().map(|replica| replica.broker);
            let rank = move |broker| layout.cluster.leader_rank(partition, broker);
            let allowed =
                followers.filter(move |to| layout.is_active(*to) && rank(*to) == rank(from) && keeps_topic(*to));
            allowed.map(move |to| Pass { partition, from, to })
        })
    }

    /// The pass that lowers the sum of the squared loads most.
    fn direct(&self, layout: &Layout<'_>, from: usize) -> Option<Pass> {
        let ranked = self.passes(layout, from).filter_map(|pass| {
            let gap = self.loads[from].checked_sub(self.loads[pass.to]).filter(|gap| *gap > self.tolerance)?;
            let weight = (self.weight)(layout, pass.partition);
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
                if known.from == from && (self.weight)(layout, pass.partition) < (self.weight)(layout, known.partition)
                {
                    *known = pass;
                }
            }
        }
        let last = reached_by.keys().copied().min_by_key(|broker| self.loads[*broker])?;
        let chain =
            Vec::from_iter(std::iter::successors(reached_by.get(&last), |pass| reached_by.get(&pass.from)).copied());
        let mut changes: BTreeMap<usize, i128> = BTreeMap::new();
        for pass in &chain {
            *changes.entry(pass.from).or_default() -= i128::from((self.weight)(layout, pass.partition));
            *changes.entry(pass.to).or_default() += i128::from((self.weight)(layout, pass.partition));
        }
        let growth: i128 = changes.iter().map(|(it, change)| change * (2 * i128::from(self.loads[*it]) + change)).sum();
        (self.loads[last] + self.tolerance < self.loads[source] && growth < 0).then_some(chain)
    }
}
