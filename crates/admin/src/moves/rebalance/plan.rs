//! Plans a rebalance: first the replicas, which cost a copy each, then the preferred leaders, which cost only an election.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vltava_client::admin::Partition;

use crate::moves::{Hosted, Move};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub id: i32,
    pub rack: Option<String>,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Live,
    /// Neither gains nor loses replicas or preferred leaderships.
    Excluded,
    /// Its partitions stay as they are, because a reassignment would wait for it.
    Fenced,
}

/// The moves that even out replicas and preferred leaders over the live brokers. No partition ends up in fewer racks.
///
/// Each step takes a replica from the fullest broker to the emptiest that can have it. Without racks, replica counts
/// end at most one apart, with the fewest possible copies. With racks that holds within each rack.
pub fn plan(hosted: &BTreeMap<Partition, Hosted>, brokers: &[Broker]) -> Vec<Move> {
    let mut layout = Layout::new(hosted, brokers);
    while layout.move_replica() {}
    while layout.move_leadership() {}
    let changed = layout.partitions.into_iter().filter(|partition| partition.from != partition.to);
    changed.map(|Placed { key, from, to, .. }| Move { partition: key.clone(), from, to }).collect()
}

/// The assignment as planned so far.
struct Layout<'a> {
    /// The partitions that may move.
    partitions: Vec<Placed<'a>>,
    /// Live brokers only.
    loads: BTreeMap<i32, Load>,
    racks: BTreeMap<i32, &'a str>,
}

struct Placed<'a> {
    key: &'a Partition,
    /// An index into [`Load::replicas_by_topic`].
    topic: usize,
    from: Vec<i32>,
    to: Vec<i32>,
}

#[derive(Clone, Default)]
struct Load {
    replicas: usize,
    leaders: usize,
    replicas_by_topic: Vec<i64>,
    leaders_by_topic: Vec<i64>,
    /// Indexes into [`Layout::partitions`].
    movable: BTreeSet<usize>,
}

impl<'a> Layout<'a> {
    fn new(hosted: &'a BTreeMap<Partition, Hosted>, brokers: &'a [Broker]) -> Self {
        let topics: BTreeSet<&str> = hosted.keys().map(|(topic, _)| topic.as_str()).collect();
        let topics: BTreeMap<&str, usize> = topics.into_iter().zip(0..).collect();
        let zeros = vec![0; topics.len()];
        let empty = Load { replicas_by_topic: zeros.clone(), leaders_by_topic: zeros, ..Load::default() };
        let live = brokers.iter().filter(|broker| broker.state == State::Live);
        let mut layout = Self {
            partitions: vec![],
            loads: live.map(|broker| (broker.id, empty.clone())).collect(),
            racks: brokers.iter().filter_map(|broker| Some((broker.id, broker.rack.as_deref()?))).collect(),
        };
        let is_running = |id: &i32| brokers.iter().any(|broker| broker.id == *id && broker.state != State::Fenced);
        for (key, hosted) in hosted {
            let (topic, replicas) = (topics[key.0.as_str()], hosted.destination());
            let index = replicas.iter().all(is_running).then_some(layout.partitions.len());
            layout.count(topic, &replicas, index, 1);
            if index.is_some() {
                layout.partitions.push(Placed { key, topic, from: replicas.clone(), to: replicas });
            }
        }
        layout
    }

    /// Moves one replica to a broker that has at least two fewer. Returns `false` if there is no such move.
    fn move_replica(&mut self) -> bool {
        let mut by_load: Vec<(usize, i32)> = self.loads.iter().map(|(id, load)| (load.replicas, *id)).collect();
        by_load.sort_unstable();
        let found = by_load.iter().rev().find_map(|&(most, source)| {
            let mut emptier = by_load.iter().take_while(|(fewest, _)| fewest + 2 <= most);
            emptier.find_map(|&(_, target)| Some((self.best_replica(source, target)?, source, target)))
        });
        let Some((index, source, target)) = found else { return false };
        let replicas = self.partitions[index].to.iter().map(|id| if *id == source { target } else { *id }).collect();
        self.assign(index, replicas);
        true
    }

    /// The partition to move from `source` to `target`. In order of importance it gains a rack, is not yet on `source`,
    /// belongs to the topic that is most uneven between the two, and evens out their leaderships.
    fn best_replica(&self, source: i32, target: i32) -> Option<usize> {
        let (giver, taker) = (&self.loads[&source], &self.loads[&target]);
        let ranked = giver.movable.iter().filter_map(|&index| {
            let Placed { topic, from, to, .. } = &self.partitions[index];
            let gain = self.rack_gain(to, source, target);
            let surplus = giver.replicas_by_topic[*topic] - taker.replicas_by_topic[*topic];
            let evens_leaders = (to[0] == source) == (giver.leaders > taker.leaders + 1);
            let rank = (gain, !from.contains(&source), surplus, evens_leaders, Reverse(index));
            (gain >= 0 && !to.contains(&target)).then_some((rank, index))
        });
        ranked.max().map(|(_, index)| index)
    }

    /// How many more racks `replicas` span with `target` in place of `source`. Brokers without a rack count as one rack.
    fn rack_gain(&self, replicas: &[i32], source: i32, target: i32) -> i8 {
        let is_alone_in_rack = |broker: i32| {
            let rack = self.racks.get(&broker);
            !replicas.iter().any(|id| *id != source && self.racks.get(id) == rack)
        };
        i8::from(is_alone_in_rack(target)) - i8::from(is_alone_in_rack(source))
    }

    /// Passes one preferred leadership to a broker that has at least two fewer. If the two share no partition, each broker
    /// on a chain between them passes one on. Returns `false` if there is no such chain.
    fn move_leadership(&mut self) -> bool {
        let mut sources: Vec<i32> = self.loads.keys().copied().collect();
        sources.sort_by_key(|id| Reverse(self.loads[id].leaders));
        let Some(chain) = sources.into_iter().find_map(|source| self.chain_from(source)) else { return false };
        for (index, leader) in chain {
            let mut replicas = self.partitions[index].to.clone();
            replicas.sort_by_key(|id| *id != leader);
            self.assign(index, replicas);
        }
        true
    }

    /// A breadth-first search for the broker with the fewest leaderships. Returns partitions with their new leaders.
    fn chain_from(&self, source: i32) -> Option<Vec<(usize, i32)>> {
        let mut reached_by: BTreeMap<i32, usize> = BTreeMap::new();
        let mut queue = VecDeque::from([source]);
        while let Some(leader) = queue.pop_front() {
            let giver = &self.loads[&leader];
            let mut best = BTreeMap::new();
            for &index in giver.movable.iter().filter(|index| self.partitions[**index].to[0] == leader) {
                let Placed { topic, from, to, .. } = &self.partitions[index];
                for id in to.iter().filter(|id| **id != source && !reached_by.contains_key(*id)) {
                    let Some(taker) = self.loads.get(id) else { continue };
                    let surplus = giver.leaders_by_topic[*topic] - taker.leaders_by_topic[*topic];
                    // A partition that moves anyway needs no additional reassignment.
                    let rank = (surplus, from != to, index);
                    let known = best.entry(*id).or_insert(rank);
                    *known = rank.max(*known);
                }
            }
            queue.extend(best.keys().copied());
            reached_by.extend(best.into_iter().map(|(id, (_, _, index))| (id, index)));
        }
        let mut last = reached_by.keys().copied().min_by_key(|id| self.loads[id].leaders)?;
        if self.loads[&last].leaders + 2 > self.loads[&source].leaders {
            return None;
        }
        let mut chain = vec![];
        while let Some(&index) = reached_by.get(&last) {
            chain.push((index, last));
            last = self.partitions[index].to[0];
        }
        Some(chain)
    }

    fn assign(&mut self, index: usize, replicas: Vec<i32>) {
        let topic = self.partitions[index].topic;
        let before = std::mem::take(&mut self.partitions[index].to);
        self.count(topic, &before, Some(index), -1);
        self.count(topic, &replicas, Some(index), 1);
        self.partitions[index].to = replicas;
    }

    /// Adds a partition to the loads of its brokers (`sign` 1) or subtracts it (-1). It has an `index` if it may move.
    fn count(&mut self, topic: usize, replicas: &[i32], index: Option<usize>, sign: i8) {
        for (position, id) in replicas.iter().enumerate() {
            let Some(load) = self.loads.get_mut(id) else { continue };
            load.replicas = load.replicas.saturating_add_signed(sign.into());
            load.replicas_by_topic[topic] += i64::from(sign);
            if position == 0 {
                load.leaders = load.leaders.saturating_add_signed(sign.into());
                load.leaders_by_topic[topic] += i64::from(sign);
            }
            match index {
                Some(index) if sign > 0 => _ = load.movable.insert(index),
                Some(index) => _ = load.movable.remove(&index),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
