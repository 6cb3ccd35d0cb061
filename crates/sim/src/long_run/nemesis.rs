//! Carries out the plan's faults, and undoes them when they are over.

mod decommission;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_host::disk::{Faults, SimDisk};

use self::decommission::Decommission;
use super::cuts::state_of;
use super::inspector::Inspector;
use super::ledger::Ledger;
use super::plan::{AdminOp, Aim, FailedFlushes, Fault, NetworkFault, Restarted};
use crate::cluster::{Cluster, Ending, log_dir};
use crate::network::{NetworkState, ordered};

/// A supervisor starts a process that ended by itself so long after.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A broker that is asked to stop, or to become ready again, may take so long before the next one is restarted.
const ROLLING_PATIENCE: Duration = Duration::from_secs(15);

/// A fault that is in force.
struct Active {
    fault: Fault,
    until: Duration,
    /// Brokers whose processes it ended.
    ended: Vec<i32>,
    /// What it does to the network, once it is known.
    network: Option<NetworkFault>,
    rolling: Option<Rolling>,
}

/// A rolling restart under way.
#[derive(Clone, Copy, Debug)]
struct Rolling {
    broker: i32,
    since: Duration,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Stopping,
    Starting,
}

/// All faults in force.
#[derive(Default)]
pub struct Nemesis {
    active: Vec<Active>,
    /// Brokers that a supervisor is about to start.
    restarts: BTreeMap<i32, Duration>,
    /// The broker whose disk was tampered with, until everything is in sync again: so long the others have to stay.
    mending: Option<i32>,
    /// What is being mended are bits that turned over, at the ends of logs or before.
    mends_bits: bool,
    /// One at a time, so that three brokers are left.
    decommission: Option<Decommission>,
    /// Cuts that are over. Each second one has cost the connections their lives.
    mended: u64,
}

/// What the nemesis acts on.
pub struct World<'a> {
    pub cluster: &'a mut Cluster,
    pub inspector: &'a mut Inspector,
    pub ledger: &'a mut Ledger,
    /// Asks for an operation.
    pub request: &'a dyn Fn(AdminOp),
    pub brokers: u16,
    pub now: Duration,
}

impl World<'_> {
    fn all(&self) -> Vec<i32> {
        (1..=i32::from(self.brokers)).collect()
    }

    fn crash(&mut self, broker: i32) {
        self.inspector.on_process_ends(self.cluster, broker);
        self.cluster.crash(broker);
    }

    fn kill(&mut self, broker: i32) {
        if self.cluster.disk(broker, 0).has_failed_a_sync() {
            // What the next process would read of Raft's log may not be on the disk, and nothing tells it so: as operators
            // are told, the machine is started again.
            return self.crash(broker);
        }
        self.inspector.on_process_ends(self.cluster, broker);
        self.cluster.kill(broker);
    }

    /// Whether every broker runs and every replica is in sync: then whatever one broker has, others have too.
    fn is_whole(&self) -> bool {
        let is_in_sync = |broker: i32| self.cluster.view(broker).is_some_and(|view| view.readiness().is_ok());
        self.all().into_iter().all(is_in_sync)
            && self
                .inspector
                .newest()
                .partitions()
                .all(|(_, partition)| partition.isr.len() == partition.replicas.len())
    }

    /// The controller as the brokers believe.
    fn controller(&self) -> Option<i32> {
        self.all().into_iter().find_map(|id| Some(self.cluster.view(id)?.controller()?.value()))
    }
}

impl Nemesis {
    pub fn begin(&mut self, world: &mut World<'_>, fault: &Fault, aim: &Aim, lasts: Duration) {
        let fault = &aimed(world, fault, aim);
        if fault.ends_processes() && !self.allows(world, fault) {
            return;
        }
        world.ledger.note(world.now, format!("{fault:?} for {lasts:?}"));
        let mut active =
            Active { fault: fault.clone(), until: world.now + lasts, ended: vec![], network: None, rolling: None };
        match fault {
            Fault::PowerLoss(brokers) => {
                for broker in up(world, brokers) {
                    world.crash(broker);
                    active.ended.push(broker);
                }
            }
            Fault::Kill(brokers) => {
                for broker in up(world, brokers) {
                    world.kill(broker);
                    active.ended.push(broker);
                }
            }
            Fault::PowerLossAtChange(broker, disk, change) => {
                if world.cluster.is_up(*broker) {
                    world.cluster.fail_power_at(*broker, *disk, *change);
                }
            }
            Fault::RollingRestart => {
                // One at a time is what operators do.
                if self.active.iter().any(|active| active.rolling.is_some()) {
                    return;
                }
                active.rolling = Some(Rolling { broker: 0, since: world.now, phase: Phase::Starting });
            }
            Fault::Pause(broker) => {
                if !world.cluster.is_up(*broker) {
                    return;
                }
                world.cluster.machine(*broker).pause();
                active.network = Some(NetworkFault::Disconnected(*broker));
            }
            Fault::SlowDisk(broker, delay) => {
                world.cluster.machine(*broker).set_disk_delay_ms(delay.as_millis() as u64)
            }
            Fault::FullDisk(broker, disk, room) => {
                // A process that starts on a new disk without room for its reserve is right to end.
                if !world.cluster.is_up(*broker) {
                    return;
                }
                world.cluster.limit_disk(*broker, *disk, Some(*room));
            }
            Fault::Decommission(_) if self.decommission.is_some() => return,
            Fault::Decommission(broker) => self.decommission = Some(Decommission::new(*broker)),
            Fault::ClockSkew(broker, offset_ms) => {
                world.inspector.on_clock_set(*offset_ms);
                world.cluster.machine(*broker).set_clock_offset_ms(*offset_ms);
            }
            Fault::SyncFails(broker, disk, flushes, _) => {
                if world.cluster.is_up(*broker) {
                    let faults = match *flushes {
                        FailedFlushes::One(flush) => Faults { sync_fails_at: Some(flush), ..Faults::default() },
                        FailedFlushes::AllFrom(flush) => Faults { syncs_fail_from: Some(flush), ..Faults::default() },
                    };
                    world.cluster.disk(*broker, *disk).set_faults(faults);
                }
            }
            Fault::LyingDisk(broker, disk) => {
                if !self.may_take_a_copy(world) {
                    return;
                }
                self.mending = Some(*broker);
                self.mends_bits = false;
                world.cluster.disk(*broker, *disk).set_faults(Faults { syncs_lie: true, ..Faults::default() });
            }
            Fault::PageLoss(broker)
            | Fault::WipedDisk(broker, _)
            | Fault::BitFlips(broker, _)
            | Fault::LostSegments(broker, _) => {
                if !self.may_take_a_copy(world) {
                    return;
                }
                self.mending = Some(*broker);
                self.mends_bits = matches!(fault, Fault::BitFlips(..));
                active.ended.push(*broker);
                match fault {
                    Fault::PageLoss(_) => world.crash(*broker),
                    _ => world.kill(*broker),
                }
                match fault {
                    Fault::BitFlips(_, logs) => world.cluster.flip_bits(*broker, *logs),
                    Fault::LostSegments(_, segments) => world.cluster.lose_segments(*broker, *segments),
                    Fault::WipedDisk(_, Some(disk)) => world.cluster.disk(*broker, *disk).wipe(),
                    Fault::WipedDisk(_, None) => world.cluster.disks(*broker).iter().for_each(SimDisk::wipe),
                    _ => {}
                }
                match fault {
                    Fault::WipedDisk(_, Some(disk)) => world.inspector.distrust(*broker, Some(log_dir(*broker, *disk))),
                    _ => world.inspector.distrust(*broker, None),
                }
            }
            Fault::Network(network) => {
                active.network = match network {
                    NetworkFault::ControllerIsolated => world.controller().map(NetworkFault::Isolated),
                    network => Some(network.clone()),
                };
            }
        }
        let is_network = active.network.is_some();
        self.active.push(active);
        if is_network {
            self.apply_network(world, &BTreeSet::new());
        }
    }

    /// Whether a broker may lose what it has: everybody else has it, and nothing is about to happen to them.
    fn may_take_a_copy(&self, world: &World<'_>) -> bool {
        world.is_whole() && !self.active.iter().any(|active| active.fault.ends_processes())
    }

    /// Whether processes may end by this. While a disk is being mended, whoever else ends has an unclean shutdown too, and
    /// who of them is asked for how far its log reaches may be that broker alone; not if all end at once.
    fn allows(&self, world: &World<'_>, fault: &Fault) -> bool {
        let ends_all = |brokers: &[i32]| world.all().iter().all(|broker| brokers.contains(broker));
        match fault {
            _ if self.mending.is_none() => true,
            Fault::PowerLoss(brokers) | Fault::Kill(brokers) => self.mends_bits && ends_all(brokers),
            _ => false,
        }
    }

    /// Time has passed. Returns whether a fault is over.
    pub fn tick(&mut self, world: &mut World<'_>) -> bool {
        self.watch_disks(world);
        self.watch_processes(world);
        self.roll(world);
        if let Some(decommission) = &mut self.decommission {
            decommission.tick(world, self.mending.is_none());
        }
        let (over, rest): (Vec<Active>, Vec<Active>) = std::mem::take(&mut self.active)
            .into_iter()
            .partition(|active| active.until <= world.now && !is_rolling(active));
        self.active = rest;
        let is_any_over = !over.is_empty();
        // First: a disk that has lied loses its power only now.
        self.end(world, over);
        if self.mending.is_some() && !self.active.iter().any(|active| active.fault.ends_processes()) && world.is_whole()
        {
            self.mending = None;
        }
        is_any_over
    }

    /// Ends everything.
    pub fn heal(&mut self, world: &mut World<'_>) {
        let over = std::mem::take(&mut self.active);
        self.end(world, over);
        self.restarts.clear();
        for broker in world.all() {
            if world.cluster.ended(broker).is_some() {
                world.kill(broker);
            }
            if !world.cluster.is_up(broker) {
                world.cluster.restart(broker);
            }
        }
    }

    fn end(&mut self, world: &mut World<'_>, over: Vec<Active>) {
        let mut lost = BTreeSet::new();
        let mut has_network = false;
        for active in over {
            for broker in active.ended {
                if !world.cluster.is_up(broker) {
                    world.cluster.restart(broker);
                }
            }
            match active.fault {
                Fault::PowerLossAtChange(broker, disk, _) if world.cluster.is_up(broker) => {
                    world.cluster.disk(broker, disk).set_faults(Faults::default());
                }
                Fault::SyncFails(broker, disk, _, restarted) if world.cluster.is_up(broker) => {
                    world.cluster.disk(broker, disk).set_faults(Faults::default());
                    if world.cluster.disk(broker, disk).has_failed_a_sync() {
                        world.ledger.note(world.now, format!("broker {broker} is restarted after a failed flush"));
                        self.restart(world, broker, restarted);
                    }
                }
                Fault::LyingDisk(broker, disk) => {
                    if world.cluster.is_up(broker) {
                        world.crash(broker);
                    }
                    world.inspector.distrust(broker, Some(log_dir(broker, disk)));
                    world.cluster.restart(broker);
                }
                Fault::Decommission(_) => self.decommission.take().expect("it has begun").end(world),
                Fault::Pause(broker) => world.cluster.machine(broker).resume(),
                Fault::SlowDisk(broker, _) => world.cluster.machine(broker).set_disk_delay_ms(0),
                Fault::FullDisk(broker, disk, _) => world.cluster.limit_disk(broker, disk, None),
                Fault::ClockSkew(broker, _) => world.cluster.machine(broker).set_clock_offset_ms(0),
                _ => {}
            }
            if let Some(fault) = active.network {
                has_network = true;
                // Connections outlive short cuts, and long ones are found dead.
                self.mended += 1;
                if self.mended.is_multiple_of(2) && !matches!(active.fault, Fault::Pause(_)) {
                    lost.extend(state_of(&fault, world.brokers).closed.iter().map(|(one, other)| ordered(one, other)));
                }
            }
        }
        if has_network {
            self.apply_network(world, &lost);
        }
    }

    fn apply_network(&self, world: &mut World<'_>, lost: &BTreeSet<(String, String)>) {
        let mut state = NetworkState::default();
        for fault in self.active.iter().filter_map(|active| active.network.as_ref()) {
            let more = state_of(fault, world.brokers);
            state.closed.extend(more.closed);
            state.shaky.extend(more.shaky);
            state.slow.extend(more.slow);
        }
        world.cluster.set_network(state, lost);
    }

    /// A machine whose disk has lost its power is gone.
    fn watch_disks(&mut self, world: &mut World<'_>) {
        for active in &mut self.active {
            if let Fault::PowerLossAtChange(broker, ..) = active.fault
                && world.cluster.is_up(broker)
                && world.cluster.is_without_power(broker)
            {
                world.crash(broker);
                active.ended.push(broker);
            }
        }
    }

    /// A process that ended by itself is started again.
    fn watch_processes(&mut self, world: &mut World<'_>) {
        let rolling = self.active.iter().filter_map(|active| active.rolling);
        let stopping: BTreeSet<i32> =
            rolling.filter(|rolling| rolling.phase == Phase::Stopping).map(|rolling| rolling.broker).collect();
        for broker in world.all() {
            let Some(ending) = world.cluster.ended(broker) else { continue };
            if world.cluster.is_without_power(broker) || stopping.contains(&broker) {
                continue;
            }
            if world.cluster.has_failed_a_sync(broker) {
                // Without a disk that it can trust a broker ends.
                world.ledger.note(world.now, format!("broker {broker} ends after a failed flush"));
                let restarted = self.active.iter().find_map(|active| match active.fault {
                    Fault::SyncFails(of, _, _, restarted) if of == broker => Some(restarted),
                    _ => None,
                });
                self.restart(world, broker, restarted.unwrap_or(Restarted::Machine));
            } else {
                if let Ending::Failed(reason) = &ending {
                    world.ledger.violate(world.now, "broker-failed", format!("broker {broker}: {reason}"));
                }
                self.restart(world, broker, Restarted::Process);
            }
        }
        let due: Vec<i32> = self.restarts.iter().filter(|(_, at)| **at <= world.now).map(|(id, _)| *id).collect();
        for broker in due {
            self.restarts.remove(&broker);
            if !world.cluster.is_up(broker) {
                world.cluster.restart(broker);
            }
        }
    }

    /// Ends the broker's process, and has a supervisor start it again.
    fn restart(&mut self, world: &mut World<'_>, broker: i32, restarted: Restarted) {
        match restarted {
            Restarted::Process => world.kill(broker),
            // What the failed flush was to put on the platter is lost.
            Restarted::Machine => world.crash(broker),
        }
        self.restarts.insert(broker, world.now + RESTART_DELAY);
    }

    fn roll(&mut self, world: &mut World<'_>) {
        let now = world.now;
        for active in &mut self.active {
            let Some(rolling) = &mut active.rolling else { continue };
            let is_late = rolling.since + ROLLING_PATIENCE <= now;
            let broker = rolling.broker;
            match rolling.phase {
                Phase::Stopping if world.cluster.ended(broker).is_some() || is_late || !world.cluster.is_up(broker) => {
                    if let Some(Ending::Failed(reason)) = world.cluster.ended(broker)
                        && !world.cluster.has_failed_a_sync(broker)
                    {
                        world.ledger.violate(now, "broker-failed", format!("broker {broker} while stopping: {reason}"));
                    }
                    if world.cluster.is_up(broker) {
                        if is_late {
                            world.ledger.note(now, format!("broker {broker} did not stop in time, and is killed"));
                        }
                        world.kill(broker);
                        world.cluster.restart(broker);
                    }
                    *rolling = Rolling { broker, since: now, phase: Phase::Starting };
                }
                Phase::Stopping => {}
                Phase::Starting => {
                    let is_ready =
                        broker == 0 || world.cluster.view(broker).is_some_and(|view| view.readiness().is_ok());
                    if !is_ready && !is_late {
                        continue;
                    }
                    let next = broker + 1;
                    if next > i32::from(world.brokers) {
                        active.rolling = None;
                        active.until = now;
                    } else {
                        world.ledger.note(now, format!("broker {next} is asked to stop"));
                        world.cluster.ask_to_stop(next);
                        *rolling = Rolling { broker: next, since: now, phase: Phase::Stopping };
                    }
                }
            }
        }
    }
}

fn is_rolling(active: &Active) -> bool {
    active.rolling.is_some()
}

fn up(world: &World<'_>, brokers: &[i32]) -> Vec<i32> {
    brokers.iter().copied().filter(|broker| world.cluster.is_up(*broker)).collect()
}

/// The fault as it hits whom it is aimed at.
fn aimed(world: &World<'_>, fault: &Fault, aim: &Aim) -> Fault {
    let image = world.inspector.newest();
    let partition = |topic: &str, index: i32| {
        let found = image.topic_by_name(topic)?.indexed_partitions().find(|(found, _)| found.value() == index);
        found.map(|(_, partition)| partition)
    };
    let target = match aim {
        Aim::Named => None,
        Aim::Leader { topic, partition: index } => partition(topic, *index).and_then(|partition| partition.leader),
        Aim::Follower { topic, partition: index } => partition(topic, *index).and_then(|partition| {
            partition.replicas.iter().copied().find(|replica| Some(*replica) != partition.leader)
        }),
        Aim::Controller => world.controller().map(vltava_types::BrokerId),
    };
    match (target, fault.first_broker()) {
        (Some(target), Some(named)) => fault.swapped(named, target.value()),
        _ => fault.clone(),
    }
}
