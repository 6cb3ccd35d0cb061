//! The goals that name the replicas to move: those of leaving brokers, stand-ins, and those of crowded racks and of full disks.

use std::cmp::Reverse;

use super::layout::{CEILING_PERCENT, Choice, Layout};
use super::{Mobility, Partition, Replica, Shortage};
use crate::balancer::Reason;

/// Moves the lost replicas, and those of leaving brokers.
pub(super) fn replace_leaving(layout: &mut Layout<'_>) {
    let cluster = layout.cluster;
    let why_leaving = |replica: &Replica| cluster.why_leaving(replica);
    let mut affected = vec![];
    for (index, partition) in cluster.partitions.iter().enumerate() {
        let leaving =
            Vec::from_iter(partition.replicas.iter().filter(|it| why_leaving(it).is_some()).map(|it| it.broker));
        let reason = partition.replicas.iter().filter_map(why_leaving).min();
        if let Some(reason) = reason.filter(|_| partition.mobility != Mobility::Fixed) {
            affected.push((reason, leaving, index));
        }
    }
    // The partitions with the fewest copies come first, and large ones get the first choice of space.
    affected.sort_by_key(|(reason, leaving, index)| {
        (*reason, Reverse(leaving.len()), layout.noise(Choice::Partition, *index), Reverse(layout.weight(*index)))
    });
    for (reason, mut leaving, partition) in affected {
        let rebuildable = cluster.partitions[partition].replicas.iter().filter(|it| it.is_rebuildable);
        let rebuildable = rebuildable.filter(|it| layout.is_active(it.broker));
        let rebuilt =
            Vec::from_iter(rebuildable.filter_map(|it| layout.place(partition, it.broker, layout.max_disk_percent)));
        leaving.retain(|broker| rebuilt.iter().all(|new| new.broker != *broker));
        // A reassignment completes only when all its replicas are in sync, so it must replace all that are leaving.
        let brokers = layout.active.iter().copied().filter(|broker| layout.lacks(partition, *broker));
        let with_room = brokers.clone().filter(|broker| layout.place(partition, *broker, ceiling(layout)).is_some());
        if with_room.take(leaving.len()).count() < leaving.len() {
            let shortage = if brokers.count() < leaving.len() { Shortage::Brokers } else { Shortage::Space };
            layout.unplaced.push((partition, reason, shortage));
            layout.fix(partition);
            continue;
        }
        rebuilt.into_iter().for_each(|new| layout.replace(partition, new.broker, new, reason));
        for from in leaving {
            let new =
                best_target(layout, partition, from, ceiling(layout), |_| true).expect("enough brokers have room");
            layout.replace(partition, from, new, reason);
        }
    }
}

/// Replaces stand-ins with the assigned brokers that can take a replica again.
pub(super) fn return_to_assigned(layout: &mut Layout<'_>) {
    for (partition, Partition { assigned, .. }) in layout.cluster.partitions.iter().enumerate() {
        for (position, &to) in assigned.iter().enumerate() {
            let is_possible = layout.is_active(to) && layout.lacks(partition, to) && !layout.is_exhausted();
            let new = is_possible.then(|| layout.place(partition, to, layout.max_disk_percent)).flatten();
            let brokers = layout.replicas[partition].iter().map(|replica| replica.broker).enumerate();
            let stand_ins = brokers.filter(|(_, from)| layout.is_stand_in(partition, *from));
            let from = stand_ins.min_by_key(|(at, from)| (layout.rack_use(partition, to, *from), *at != position));
            if let Some((new, (_, from))) = new.zip(from) {
                layout.replace(partition, from, new, Reason::Return);
                let order = |replica: &Replica| assigned.iter().position(|broker| *broker == replica.broker);
                if layout.replicas[partition].iter().all(|replica| order(replica).is_some()) {
                    layout.replicas[partition].sort_by_key(order);
                }
            }
        }
    }
}

/// Does nothing while some brokers have no rack, as in the rolling restart that gives them one.
pub(super) fn spread_over_racks(layout: &mut Layout<'_>) {
    let rack = |broker: &usize| layout.cluster.brokers[*broker].rack.as_deref();
    let first = layout.active.first().map(rack);
    if layout.active.iter().any(|it| rack(it).is_none()) || layout.active.iter().all(|it| Some(rack(it)) == first) {
        return;
    }
    for partition in 0..layout.replicas.len() {
        while !layout.is_exhausted() {
            let crowding = |from: usize| layout.rack_use(partition, from, from);
            let brokers = layout.replicas[partition].iter().map(|replica| replica.broker);
            let movable = brokers.filter(|broker| layout.is_free(partition) || layout.is_stand_in(partition, *broker));
            let crowded = movable.filter(|broker| layout.is_active(*broker) && crowding(*broker) > 0);
            let rank = |from: &usize| (crowding(*from), layout.noise(Choice::Source, *from), layout.loads[*from].bytes);
            let Some(from) = crowded.max_by_key(rank) else { break };
            let is_better = |to: usize| layout.rack_use(partition, to, from) < crowding(from);
            let Some(new) = best_target(layout, partition, from, ceiling(layout), is_better) else {
                if layout.active.iter().any(|to| layout.lacks(partition, *to) && is_better(*to)) {
                    layout.unplaced.push((partition, Reason::Racks, Shortage::Space));
                }
                break;
            };
            layout.replace(partition, from, new, Reason::Racks);
        }
    }
}

/// Moves replicas off each disk above the limit, to another disk of its broker if possible.
pub(super) fn relieve_disks(layout: &mut Layout<'_>) {
    let limit = layout.max_disk_percent;
    for (broker, disk) in layout.disks() {
        if layout.overflow(broker, disk) == 0 {
            continue;
        }
        let here = Replica::new(broker, Some(disk));
        let mut candidates = layout.loads[broker].partitions.clone();
        candidates.retain(|it| layout.is_free(*it) && layout.weight(*it) > 0 && layout.replicas[*it].contains(&here));
        candidates.sort_by_key(|partition| layout.weight(*partition));
        while layout.overflow(broker, disk) > 0 && !candidates.is_empty() && !layout.is_exhausted() {
            // The smallest that suffices, or else the largest.
            let enough = candidates.partition_point(|it| layout.weight(*it) < layout.overflow(broker, disk));
            let chosen = match layout.noise(Choice::Partition, 0) {
                0 => enough.min(candidates.len() - 1),
                noise => noise as usize % candidates.len(),
            };
            let partition = candidates.remove(chosen);
            let elsewhere =
                || best_target(layout, partition, broker, limit, |to| layout.may_move(partition, broker, to));
            if let Some(new) = layout.place(partition, broker, limit).or_else(elsewhere) {
                layout.replace(partition, broker, new, Reason::FullDisk);
            }
        }
    }
}

fn ceiling(layout: &Layout<'_>) -> u64 {
    CEILING_PERCENT.max(layout.goals.max_disk_percent)
}

/// The place for the replica on `from` that suits the goals best, in their order.
fn best_target(
    layout: &Layout<'_>,
    partition: usize,
    from: usize,
    percent: u64,
    is_allowed: impl Fn(usize) -> bool,
) -> Option<Replica> {
    let allowed = layout.active.iter().copied().filter(|to| layout.lacks(partition, *to) && is_allowed(*to));
    let ranked = allowed.filter_map(|to| {
        let within_limit = layout.place(partition, to, layout.max_disk_percent);
        let new = within_limit.or_else(|| layout.place(partition, to, percent))?;
        let load = &layout.loads[to];
        let bytes = if layout.weight(partition) == 0 { 0 } else { load.bytes };
        let of_topic = layout.topic_count(layout.cluster.partitions[partition].topic, to);
        let evenness = (bytes / layout.byte_tolerance, of_topic, load.partitions.len(), bytes);
        let crowding = layout.rack_use(partition, to, from);
        let loses_leader_rack = !layout.keeps_leader_rack(partition, from, to);
        Some(((crowding, within_limit.is_none(), loses_leader_rack, layout.noise(Choice::Target, to), evenness), new))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, new)| new)
}
