//! Generates a plan's schedule of faults and admin operations.

use std::time::Duration;

use super::random::Draw;
use super::{
    Action, AdminOp, CLIENT_HOSTS, FailedFlushes, Fault, NetworkFault, Plan, Restarted, Step, Target, TopicKind,
    TopicPlan,
};
use crate::cluster::log_dir_disks;

/// Divides the run into periods, each with its own subset of fault kinds. About a quarter of the periods have no
/// faults. Admin operations continue throughout.
pub(super) fn draw(draw: &mut Draw, plan: &Plan) -> Vec<Step> {
    let mut steps = vec![];
    let mut at = draw.millis(0, 5_000);
    while at < plan.duration {
        let end = (at + draw.millis(10_000, 40_000)).min(plan.duration);
        if !draw.one_in(4) {
            schedule_period(draw, plan, at, end, &mut steps);
        }
        at = end;
    }
    schedule_admin_ops(draw, plan, &mut steps);
    steps.sort_by_key(|step| step.at);
    steps
}

/// Slow lookups, and addresses that pass to another node, each in a third of the runs.
pub(super) fn name_faults(draw: &mut Draw, plan: &Plan) -> Vec<Step> {
    let pair = draw.brokers(plan.brokers, 2);
    let faults = [Fault::SlowLookups(draw.millis(200, 5_000)), Fault::SwappedAddresses(pair[0], pair[1])];
    let schedule = |fault| {
        let at = draw.millis(0, plan.duration.as_millis() as u64);
        let duration = draw.millis(2_000, 30_000).min(plan.duration - at);
        draw.one_in(3).then_some(Step { at, action: Action::Fault(fault, Target::Named, duration) })
    };
    faults.into_iter().filter_map(schedule).collect()
}

/// Schedules a few kinds of fault repeatedly. Most of them target the replicas of one partition.
fn schedule_period(draw: &mut Draw, plan: &Plan, from: Duration, end: Duration, steps: &mut Vec<Step>) {
    let mut kinds: Vec<u64> = (0..1 + draw.below(3)).map(|_| draw.below(FAULT_KINDS)).collect();
    if plan.bad_disk.is_some() && draw.one_in(2) {
        kinds.push(BAD_DISK);
    }
    let gap = draw.choose(&[600, 2_000, 6_000]);
    let longest = draw.choose(&[600, 4_000, 10_000, 30_000]);
    let (topic, partition) = any_partition(draw, plan);
    let mut at = from + draw.millis(0, gap);
    while at < end {
        let kind = draw.choose(&kinds);
        let duration = draw.millis(20, longest).min(plan.duration - at);
        let fault = fault(draw, kind, plan);
        let target = match draw.below(8) {
            0..3 => Target::Leader { topic: topic.clone(), partition },
            3 | 4 => Target::Follower { topic: topic.clone(), partition },
            5 => Target::Controller,
            _ => Target::Named,
        };
        let target = if fault.loses_durable_data() { Target::Named } else { target };
        // Often move the leadership too, because a slow or partly unreachable broker learns of a new leader late.
        let planned = plan.topics.iter().position(|planned| planned.name == topic);
        if let Some(topic) = planned.filter(|_| !fault.ends_processes() && draw.one_in(2)) {
            let transfer = Action::Admin(AdminOp::TransferLeadership { topic, partition });
            steps.push(Step { at: at + draw.millis(0, 2_000), action: transfer });
        }
        steps.push(Step { at, action: Action::Fault(fault, target, duration) });
        at += draw.millis(gap / 4, gap * 2);
    }
    if plan.brokers > 3 && draw.one_in(3) {
        let fault = Fault::Decommission(draw.broker(plan.brokers));
        let target = draw.choose(&[Target::Named, Target::Named, Target::Controller]);
        steps.push(Step { at: from, action: Action::Fault(fault, target, draw.millis(5_000, 45_000)) });
    }
    // Elections and reassignments that overlap with the faults.
    if draw.one_in(3) {
        let mut at = from;
        while at < end {
            let op = if draw.one_in(3) { reassignment(draw, plan) } else { AdminOp::ElectPreferred };
            schedule_admin_op(draw, at, op, steps);
            at += draw.millis(300, 3_000);
        }
    }
}

/// Chooses a partition of one of the plan's topics or of `__consumer_offsets`.
fn any_partition(draw: &mut Draw, plan: &Plan) -> (String, i32) {
    if draw.one_in(5) {
        return ("__consumer_offsets".to_owned(), draw.below(3) as i32);
    }
    let topic = draw.choose(&plan.topics);
    (topic.name, draw.below(topic.partitions as u64) as i32)
}

const FAULT_KINDS: u64 = 27;
const BAD_DISK: u64 = 23;

fn fault(draw: &mut Draw, kind: u64, plan: &Plan) -> Fault {
    let brokers = plan.brokers;
    let one = draw.broker(brokers);
    let disk = draw.below(plan.data_disks as u64 + 1) as usize;
    let network = |fault| Fault::Network(fault);
    match kind {
        0..=3 | 19 if plan.has_page_cache() => Fault::PageLoss(one),
        0 => Fault::PowerLoss(vec![one]),
        1 => Fault::PowerLoss(draw.brokers(brokers, 2)),
        2 => Fault::PowerLoss((1..=i32::from(brokers)).collect()),
        3 => Fault::PowerLossAtChange(one, disk, 1 + draw.below(40)),
        4 => Fault::Kill(vec![one]),
        5 => {
            let count = 1 + draw.below(u64::from(brokers)) as usize;
            Fault::Kill(draw.brokers(brokers, count))
        }
        6 => Fault::RollingRestart,
        7 | 22 => network(NetworkFault::Isolated(one)),
        8 => network(NetworkFault::Disconnected(one)),
        9 => {
            let mut half = draw.brokers(brokers, usize::from(brokers) / 2);
            half.retain(|broker| *broker != one);
            half.insert(0, one);
            half.truncate(usize::from(brokers) / 2);
            let rest = (1..=i32::from(brokers)).filter(|broker| !half.contains(broker)).collect();
            network(NetworkFault::Halves(half, rest))
        }
        10 => {
            let pair = draw.brokers(brokers, 2);
            network(NetworkFault::OneWay(pair[0], pair[1]))
        }
        11 => network(NetworkFault::Mute(one)),
        12 if brokers >= 4 => network(NetworkFault::MajorityRing),
        12 | 13 => network(NetworkFault::Bridge(one)),
        14 => network(NetworkFault::ClientsPartitioned(draw.below(CLIENT_HOSTS as u64) as usize, one)),
        15 => network(NetworkFault::ControllerIsolated),
        16 => Fault::Pause(one),
        17 => Fault::SlowDisk(one, Duration::from_millis(draw.choose(&[30, 300, 1_500]))),
        18 => Fault::FullDisk(one, disk, draw.below(200_000)),
        19 => {
            // A failure of the metadata disk stops the whole broker, which other faults already cover.
            let disk = log_disk(draw, plan);
            let restarted = draw.choose(&[Restarted::Process, Restarted::Machine]);
            let flush = 1 + draw.below(30);
            let flushes = draw.choose(&[FailedFlushes::One(flush), FailedFlushes::AllFrom(flush)]);
            Fault::SyncFails(one, disk, flushes, restarted)
        }
        20 => Fault::ClockSkew(one, draw.below(40_000) as i64 - 20_000),
        // Less than the expiration times of producers and committed offsets.
        26 => Fault::ClockSkew(one, draw.choose(&[-10, -2, 2, 10]) * 3_600_000),
        21 => network(NetworkFault::Flaky(one)),
        BAD_DISK | 24 => match plan.bad_disk {
            Some(broker) if draw.one_in(3) => Fault::WipedDisk(broker, draw.one_in(2).then_some(disk)),
            // Raft requires honest flushes, so the metadata disk never lies.
            Some(broker) if plan.data_disks > 0 && draw.one_in(2) => Fault::LyingDisk(broker, log_disk(draw, plan)),
            Some(broker) if draw.one_in(3) => Fault::LostSegments(broker, 1 + draw.below(4) as usize),
            Some(broker) => Fault::BitFlips(broker, 1 + draw.below(4) as usize),
            None => Fault::Kill(vec![one]),
        },
        _ => network(NetworkFault::Slow(one, Duration::from_millis(draw.choose(&[20, 200, 1_000])))),
    }
}

/// Chooses a disk that has a log directory.
fn log_disk(draw: &mut Draw, plan: &Plan) -> usize {
    let disks: Vec<usize> = log_dir_disks(plan.data_disks).collect();
    draw.choose(&disks)
}

fn schedule_admin_ops(draw: &mut Draw, plan: &Plan, steps: &mut Vec<Step>) {
    // In some runs the operations follow each other closely.
    let gap = draw.choose(&[2_000, 6_000, 20_000]);
    let mut at = draw.millis(2_000, 10_000);
    while at < plan.duration {
        let op = admin_op(draw, plan);
        schedule_admin_op(draw, at, op, steps);
        at += draw.millis(gap / 10, gap);
    }
}

/// Schedules an admin operation. A third of the reassignments are cancelled soon afterwards.
fn schedule_admin_op(draw: &mut Draw, at: Duration, op: AdminOp, steps: &mut Vec<Step>) {
    if let AdminOp::Reassign { topic, partition, .. } = op
        && draw.one_in(3)
    {
        let action = Action::Admin(AdminOp::CancelReassignment { topic, partition });
        steps.push(Step { at: at + draw.millis(0, 1_000), action });
    }
    steps.push(Step { at, action: Action::Admin(op) });
}

fn reassignment(draw: &mut Draw, plan: &Plan) -> AdminOp {
    let topic = draw.below(plan.topics.len() as u64) as usize;
    let TopicPlan { partitions, replication_factor, .. } = plan.topics[topic];
    let count = replication_factor as usize + usize::from(draw.one_in(4));
    AdminOp::Reassign {
        topic,
        partition: draw.below(partitions as u64) as i32,
        replicas: draw.brokers(plan.brokers, count),
    }
}

fn admin_op(draw: &mut Draw, plan: &Plan) -> AdminOp {
    let topic = draw.below(plan.topics.len() as u64) as usize;
    let TopicPlan { kind, partitions, min_insync_replicas, .. } = plan.topics[topic];
    if plan.data_disks > 1 && draw.one_in(3) {
        let partition = draw.below(partitions as u64) as i32;
        return AdminOp::MoveReplica {
            topic,
            partition,
            broker: draw.broker(plan.brokers),
            disk: log_disk(draw, plan),
        };
    }
    match draw.below(8) {
        0 => AdminOp::CreatePartitions { topic, total: partitions + 1 + draw.below(2) as i32 },
        1 | 2 => reassignment(draw, plan),
        3 => AdminOp::ElectPreferred,
        4 if kind == TopicKind::Trimmed => AdminOp::DeleteRecords { topic },
        5 => {
            let value = (min_insync_replicas + draw.choose(&[0, 0, 1])).to_string();
            AdminOp::AlterConfig { topic, name: "min.insync.replicas", value }
        }
        6 if !plan.topics[topic].flushes() => {
            let value = draw.choose(&["flush", "page-cache"]).to_owned();
            AdminOp::AlterConfig { topic, name: "vltava.durability", value }
        }
        _ => {
            let (name, choices) = draw.choose(&[
                ("segment.ms", ["2000", "60000"]),
                ("max.message.bytes", ["1048588", "200000"]),
                ("index.interval.bytes", ["64", "4096"]),
            ]);
            AdminOp::AlterConfig { topic, name, value: draw.choose(&choices).to_owned() }
        }
    }
}
