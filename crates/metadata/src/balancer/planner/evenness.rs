//! Evens out the brokers' bytes, then each topic's replicas, then all replicas.
//!
//! Each step takes a replica from a broker to one whose load is lower by more than the tolerance. It narrows their gap,
//! and makes no earlier measure worse. The moves therefore end, also across plans.
//!
//! While brokers are joining, only they take replicas, and they give none. No change of sizes can then send one back.

use std::cmp::Reverse;

use super::Replica;
use super::layout::{Choice, HEADROOM_PERCENT, Layout, tolerance};
use crate::balancer::Reason;

/// A step is the best among this many of a broker's partitions, so that its cost does not grow with their number.
const SAMPLE_SIZE: usize = 64;

pub(super) fn even_out(layout: &mut Layout<'_>) {
    layout.update_byte_tolerance();
    let hysteresis = if layout.goals.is_thorough { 1 } else { 2 };
    let all = |layout: &Layout<'_>| Vec::from_iter(layout.loads.iter().map(|load| load.partitions.clone()));

    let tolerance = layout.byte_tolerance;
    if spread(layout, |broker| layout.loads[broker].bytes) > tolerance * hysteresis {
        let mean = layout.active.iter().map(|it| layout.loads[*it].bytes).sum::<u64>() / layout.active.len() as u64;
        let measure = Measure { hosted: all(layout), tolerance, reason: Reason::Bytes };
        measure.even_out(layout, |layout, step| rank_for_bytes(layout, step, mean));
    }

    for partitions in layout.by_topic() {
        let topic = layout.cluster.partitions[partitions[0]].topic;
        if spread(layout, |broker| layout.topic_count(topic, broker).into()) > 1 {
            let mut hosted = vec![vec![]; layout.loads.len()];
            for partition in partitions {
                layout.replicas[partition].iter().for_each(|replica| hosted[replica.broker].push(partition));
            }
            Measure { hosted, tolerance: 1, reason: Reason::Replicas }.even_out(layout, rank_for_counts);
        }
    }

    let tolerance = count_tolerance(layout);
    if spread(layout, |broker| layout.loads[broker].partitions.len() as u64) > tolerance * hysteresis {
        Measure { hosted: all(layout), tolerance, reason: Reason::Replicas }.even_out(layout, rank_for_counts);
    }
}

/// For each of the three measures, how far all pairs of brokers are apart beyond the tolerance.
pub(super) fn unevenness(layout: &Layout<'_>) -> [u64; 3] {
    let excess = |tolerance: u64, load: &dyn Fn(usize) -> u64| -> u64 {
        let pairs = layout.active.iter().flat_map(|one| layout.active.iter().map(|other| (load(*one), load(*other))));
        pairs.map(|(one, other)| one.saturating_sub(other + tolerance)).fold(0, u64::saturating_add)
    };
    let of_topic = |partitions: &Vec<usize>| {
        let topic = layout.cluster.partitions[partitions[0]].topic;
        excess(1, &|broker| layout.topic_count(topic, broker).into())
    };
    [
        excess(layout.byte_tolerance, &|broker| layout.loads[broker].bytes),
        layout.by_topic().iter().map(of_topic).sum(),
        excess(count_tolerance(layout), &|broker| layout.loads[broker].partitions.len() as u64),
    ]
}

/// The lightest and the heaviest broker, if they are far enough apart to start moves.
pub(super) fn uneven_brokers(layout: &Layout<'_>) -> Option<(usize, usize)> {
    let bytes = |broker: &usize| layout.loads[*broker].bytes;
    let brokers = layout.active.iter().copied();
    let extremes = brokers.clone().min_by_key(bytes).zip(brokers.max_by_key(bytes));
    extremes.filter(|(least, most)| bytes(most) - bytes(least) > layout.byte_tolerance * 2)
}

struct Measure {
    /// By broker, the partitions that count.
    hosted: Vec<Vec<usize>>,
    tolerance: u64,
    reason: Reason,
}

#[derive(Clone, Copy)]
struct Step {
    partition: usize,
    from: usize,
    to: usize,
    /// Of the lightest and the heaviest broker.
    least_bytes: u64,
    most_bytes: u64,
}

impl Measure {
    /// Takes the step with the highest rank between the most distant brokers that have one, until none is left.
    fn even_out<R: Ord>(mut self, layout: &mut Layout<'_>, rank: impl Fn(&Layout<'_>, Step) -> Option<R>) {
        let count = layout.loads.len();
        // The pairs of brokers without a step. Later steps could open one, which the next plan finds.
        let mut is_exhausted = vec![false; count * count];
        let mut sources = Vec::from_iter(layout.active.iter().copied().filter(|it| !layout.joining.contains(it)));
        let mut targets = if layout.joining.is_empty() { layout.active.clone() } else { layout.joining.clone() };
        while !layout.is_exhausted() {
            let bytes = |broker: usize| layout.loads[broker].bytes;
            let load = |it: usize| if self.reason == Reason::Bytes { bytes(it) } else { self.hosted[it].len() as u64 };
            sources.sort_by_key(|broker| (layout.noise(Choice::Source, *broker), Reverse(load(*broker))));
            targets.sort_by_key(|broker| (layout.noise(Choice::Target, *broker), load(*broker)));
            let least_bytes = sources.iter().copied().map(bytes).min().unwrap_or(0);
            let most_bytes = sources.iter().copied().map(bytes).max().unwrap_or(0);
            let found = sources.iter().find_map(|&from| {
                layout.add_work(count);
                targets.iter().filter(|to| load(**to) + self.tolerance < load(from)).find_map(|&to| {
                    if is_exhausted[from * count + to] {
                        return None;
                    }
                    let hosted = &self.hosted[from];
                    let best = best_step(layout, hosted, from, to, |partition| {
                        rank(layout, Step { partition, from, to, least_bytes, most_bytes })
                    });
                    is_exhausted[from * count + to] = best.is_none();
                    if best.is_none() && !hosted.iter().any(|it| layout.may_move_to_rack(*it, from, to)) {
                        layout.rack_of(to).for_each(|other| is_exhausted[from * count + other] = true);
                    }
                    best.map(|(partition, new)| (partition, from, new))
                })
            });
            let Some((partition, from, new)) = found else { return };
            self.hosted[from].retain(|hosted| *hosted != partition);
            self.hosted[new.broker].push(partition);
            layout.replace(partition, from, new, self.reason);
        }
    }
}

/// The partition with the highest rank and its new place, from the first sample of `hosted` that has one.
fn best_step<R: Ord>(
    layout: &Layout<'_>,
    hosted: &[usize],
    from: usize,
    to: usize,
    rank: impl Fn(usize) -> Option<R>,
) -> Option<(usize, Replica)> {
    let percent = layout.max_disk_percent.saturating_sub(HEADROOM_PERCENT);
    let samples = hosted.len().div_ceil(SAMPLE_SIZE);
    (0..samples).find_map(|sample| {
        // Every sample spans all topics, and each step begins with another one.
        let sample = hosted.iter().skip((sample + layout.steps() as usize) % samples).step_by(samples);
        let movable = sample.filter(|it| layout.may_move(**it, from, to) && layout.keeps_leader_rack(**it, from, to));
        let ranked = movable.filter_map(|&partition| {
            let rank = (layout.noise(Choice::Partition, partition), rank(partition)?);
            Some((rank, partition, layout.place(partition, to, percent)?))
        });
        ranked.max_by(|one, other| one.0.cmp(&other.0)).map(|(_, partition, new)| (partition, new))
    })
}

/// Prefers the step that removes the most imbalance for each byte that it copies.
fn rank_for_bytes(layout: &Layout<'_>, step: Step, mean: u64) -> Option<impl Ord + use<>> {
    let Step { partition, from, to, .. } = step;
    let weight = layout.weight(partition);
    let tolerance = layout.byte_tolerance;
    let heavy = layout.loads[from].bytes;
    let light = layout.loads[to].bytes;
    // A joining broker takes its share of every topic, because the topics that are large now may be small tomorrow.
    let surplus = layout.topic_surplus(partition, from, to);
    let is_filling = !layout.joining.is_empty();
    let has_share = surplus <= 0 && layout.loads[from].partitions.len() <= layout.loads[to].partitions.len() + 1;
    if weight == 0 || weight >= heavy - light || (is_filling && has_share) {
        return None;
    }
    // The band around the mean, shifted to lie between the two if racks or disks keep both on one side.
    let low = mean.saturating_sub(tolerance / 2).clamp(light, heavy - tolerance);
    let excess = |bytes: u64| low.saturating_sub(bytes) + bytes.saturating_sub(low + tolerance);
    let gain = (excess(heavy) + excess(light)).saturating_sub(excess(heavy - weight) + excess(light + weight));
    let efficiency = gain * 16 / layout.cost(partition, from).max(1);
    Some((efficiency, if is_filling { surplus } else { surplus.clamp(0, 1) }, gain))
}

/// Prefers the cheapest step that makes neither the bytes nor its topic less even.
fn rank_for_counts(layout: &Layout<'_>, step: Step) -> Option<Reverse<(u64, usize)>> {
    let Step { partition, from, to, least_bytes, most_bytes } = step;
    let weight = layout.weight(partition);
    let tolerance = layout.byte_tolerance;
    let giver = layout.loads[from].bytes - weight;
    let taker = layout.loads[to].bytes + weight;
    let is_tolerated = taker <= least_bytes.min(giver) + tolerance && most_bytes <= giver + tolerance;
    let keeps_bytes = weight == 0 || taker <= giver + weight || is_tolerated;
    let is_allowed = keeps_bytes && layout.topic_surplus(partition, from, to) > 0;
    is_allowed.then(|| Reverse((layout.cost(partition, from), partition)))
}

/// The difference between the highest and the lowest load of the active brokers.
fn spread(layout: &Layout<'_>, load: impl Fn(usize) -> u64) -> u64 {
    let loads = layout.active.iter().map(|broker| load(*broker));
    loads.clone().max().unwrap_or(0) - loads.min().unwrap_or(0)
}

fn count_tolerance(layout: &Layout<'_>) -> u64 {
    tolerance(layout.active.iter().map(|broker| layout.loads[*broker].partitions.len() as u64), 1)
}
