//! The nemesis: injects the plan's faults and heals them when they expire.
//!
//! It skips a fault that, together with the active ones, would exceed the failures that the cluster must tolerate.

mod broker_states;
mod decommission;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use vltava_host::disk::{Faults, SimDisk};
use vltava_metadata::balancer::BrokerState;

use self::broker_states::{BrokerStates, DRAINING};
use self::decommission::Decommission;
use super::history::History;
use super::invariants::InvariantChecker;
use super::network_faults::{healthy_state, state_of};
use super::plan::{AdminOp, FailedFlushes, Fault, NetworkFault, Plan, Restarted, Target};
use crate::cluster::{Cluster, Exit, log_dir};
use crate::network::ordered;

/// The delay before the simulated supervisor restarts a process that has exited.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// How long a rolling restart waits for a broker to stop, and for it to become ready again.
const ROLLING_TIMEOUT: Duration = Duration::from_secs(15);

/// An active fault.
struct Active {
    fault: Fault,
    until: Duration,
    /// The brokers that this fault stopped.
    ended: Vec<i32>,
    /// The fault's effect on the network, with its target resolved.
    network: Option<NetworkFault>,
    rolling: Option<Rolling>,
    /// A broker without an address, and the one that it gets when the fault ends.
    next_address: Option<(i32, IpAddr)>,
}

/// A rolling restart in progress.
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

/// Tracks the active faults.
#[derive(Default)]
pub struct Nemesis {
    active: Vec<Active>,
    /// The brokers that the supervisor will restart, and when.
    restarts: BTreeMap<i32, Duration>,
    /// The broker that lost durable data, until all replicas are in sync again. The others must stay up meanwhile.
    recovering: Option<i32>,
    /// Whether that broker's fault was bit flips, which may be anywhere in its logs.
    has_bit_flips: bool,
    /// At most one at a time, so that three brokers remain.
    decommission: Option<Decommission>,
    broker_states: BrokerStates,
    /// The number of healed network faults. Every second one also kills the connections that crossed it.
    healed_network_faults: u64,
}

/// What the nemesis acts on.
pub struct World<'a> {
    pub cluster: &'a mut Cluster,
    pub invariants: &'a mut InvariantChecker,
    pub history: &'a mut History,
    /// Queues an admin operation.
    pub request: &'a dyn Fn(AdminOp),
    pub plan: &'a Plan,
    pub now: Duration,
}

impl World<'_> {
    fn all(&self) -> Vec<i32> {
        (1..=i32::from(self.plan.nodes())).collect()
    }

    fn crash(&mut self, broker: i32) {
        self.invariants.on_process_ends(self.cluster, broker);
        self.cluster.crash(broker);
    }

    fn kill(&mut self, broker: i32) {
        if self.cluster.disk(broker, 0).has_failed_a_sync() {
            // The next process could read Raft log entries from the page cache that are not on disk, and could not
            // detect that. Reboot the machine, as the manual tells operators to.
            return self.crash(broker);
        }
        self.invariants.on_process_ends(self.cluster, broker);
        self.cluster.kill(broker);
    }

    /// Whether every broker is ready and every replica is in sync, so that losing one broker's data loses nothing.
    fn is_fully_replicated(&self) -> bool {
        let is_in_sync = |broker: i32| self.cluster.view(broker).is_some_and(|view| view.readiness().is_ok());
        self.all().into_iter().all(is_in_sync)
            && self
                .invariants
                .newest()
                .partitions()
                .all(|(_, partition)| partition.isr.len() == partition.replicas.len())
    }

    /// The controller, according to the first broker that knows one.
    fn controller(&self) -> Option<i32> {
        self.all().into_iter().find_map(|id| Some(self.cluster.view(id)?.controller()?.value()))
    }
}

impl Nemesis {
    pub fn begin(&mut self, world: &mut World<'_>, fault: &Fault, target: &Target, duration: Duration) {
        let fault = &retarget(world, fault, target);
        if fault.ends_processes() && !self.allows(world, fault) {
            return;
        }
        world.history.note(world.now, format!("{fault:?} for {duration:?}"));
        let mut active = Active {
            fault: fault.clone(),
            until: world.now + duration,
            ended: vec![],
            network: None,
            rolling: None,
            next_address: None,
        };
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
                // Operators run only one rolling restart at a time.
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
            Fault::FullDisk(broker, disk, free_bytes) => {
                // A broker that starts on a new disk without space for its reserve exits by design.
                if !world.cluster.is_up(*broker) {
                    return;
                }
                world.cluster.limit_disk(*broker, *disk, Some(*free_bytes));
            }
            Fault::Decommission(_) if self.decommission.is_some() => return,
            Fault::Decommission(broker) => self.decommission = Some(Decommission::new(*broker)),
            // The next tick requests the state.
            Fault::Drain(_) | Fault::Maintenance(_) => {}
            Fault::ClockSkew(broker, offset_ms) => {
                world.invariants.on_clock_set(*broker, *offset_ms);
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
                if !self.may_lose_data(world) {
                    return;
                }
                self.recovering = Some(*broker);
                self.has_bit_flips = false;
                world.cluster.disk(*broker, *disk).set_faults(Faults { syncs_lie: true, ..Faults::default() });
            }
            Fault::PageLoss(broker)
            | Fault::WipedDisk(broker, _)
            | Fault::BitFlips(broker, _)
            | Fault::LostSegments(broker, _) => {
                if !self.may_lose_data(world) {
                    return;
                }
                self.recovering = Some(*broker);
                self.has_bit_flips = matches!(fault, Fault::BitFlips(..));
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
                    Fault::WipedDisk(_, Some(disk)) => {
                        world.invariants.on_data_loss(*broker, Some(log_dir(*broker, *disk)))
                    }
                    _ => world.invariants.on_data_loss(*broker, None),
                }
            }
            Fault::SwappedAddresses(first, second) => {
                if up(world, &[*first, *second]).len() < 2 {
                    return;
                }
                active.ended.extend([*first, *second]);
                let [first_address, second_address] = [*first, *second].map(|broker| {
                    world.kill(broker);
                    world.cluster.release_address(broker)
                });
                world.cluster.assign_address(*second, first_address);
                self.restarts.insert(*second, world.now + RESTART_DELAY);
                active.next_address = Some((*first, second_address));
            }
            Fault::SlowLookups(delay) => world.cluster.delay_lookups(*delay),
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

    /// Whether one broker may lose its data: all other replicas have it, and no active fault can stop them.
    fn may_lose_data(&self, world: &World<'_>) -> bool {
        world.is_fully_replicated() && !self.active.iter().any(|active| active.fault.ends_processes())
    }

    /// Whether a fault that stops processes may begin.
    ///
    /// While a broker recovers from data loss, another broker that stops has an unclean shutdown too. The corrupt
    /// broker could then be the only one whose log the controller considers in an election. That cannot happen if all
    /// brokers stop at once, which is allowed after bit flips.
    fn allows(&self, world: &World<'_>, fault: &Fault) -> bool {
        let ends_all = |brokers: &[i32]| world.all().iter().all(|broker| brokers.contains(broker));
        match fault {
            _ if self.recovering.is_none() => true,
            Fault::PowerLoss(brokers) | Fault::Kill(brokers) => self.has_bit_flips && ends_all(brokers),
            _ => false,
        }
    }

    /// Advances all active faults. Returns whether any of them ended.
    pub fn tick(&mut self, world: &mut World<'_>) -> bool {
        self.watch_disks(world);
        self.watch_processes(world);
        self.roll(world);
        if let Some(decommission) = &mut self.decommission {
            decommission.tick(world, self.recovering.is_none());
        }
        let states = self.active.iter().filter_map(|active| match active.fault {
            Fault::Drain(broker) => Some((broker, DRAINING)),
            Fault::Maintenance(broker) => Some((broker, BrokerState::Maintenance)),
            _ => None,
        });
        let leaving = self.decommission.as_ref().and_then(Decommission::draining);
        self.broker_states.tick(world, states.chain(leaving.map(|broker| (broker, DRAINING))));
        let (over, rest): (Vec<Active>, Vec<Active>) = std::mem::take(&mut self.active)
            .into_iter()
            .partition(|active| active.until <= world.now && !is_rolling(active));
        self.active = rest;
        let is_any_over = !over.is_empty();
        // This must come before the check below, because a lying disk loses its data only when its fault ends.
        self.end(world, over);
        if self.recovering.is_some()
            && !self.active.iter().any(|active| active.fault.ends_processes())
            && world.is_fully_replicated()
        {
            self.recovering = None;
        }
        is_any_over
    }

    /// Heals all faults and restarts all stopped brokers.
    pub fn heal_all(&mut self, world: &mut World<'_>) {
        let over = std::mem::take(&mut self.active);
        self.end(world, over);
        self.restarts.clear();
        for broker in world.all() {
            if world.cluster.exit_status(broker).is_some() {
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
            if let Some((broker, address)) = active.next_address {
                world.cluster.assign_address(broker, address);
            }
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
                        world.history.note(world.now, format!("broker {broker} is restarted after a failed flush"));
                        self.restart(world, broker, restarted);
                    }
                }
                Fault::LyingDisk(broker, disk) => {
                    if world.cluster.is_up(broker) {
                        world.crash(broker);
                    }
                    world.invariants.on_data_loss(broker, Some(log_dir(broker, disk)));
                    world.cluster.restart(broker);
                }
                Fault::Decommission(_) => self.decommission.take().expect("a decommission is in progress").end(world),
                Fault::SlowLookups(_) => world.cluster.delay_lookups(Duration::ZERO),
                Fault::Pause(broker) => world.cluster.machine(broker).resume(),
                Fault::SlowDisk(broker, _) => world.cluster.machine(broker).set_disk_delay_ms(0),
                Fault::FullDisk(broker, disk, _) => world.cluster.limit_disk(broker, disk, None),
                Fault::ClockSkew(broker, _) => world.cluster.machine(broker).set_clock_offset_ms(0),
                _ => {}
            }
            if let Some(fault) = active.network {
                has_network = true;
                // Real connections survive a short partition but not a long one, so alternate between the two.
                self.healed_network_faults += 1;
                if self.healed_network_faults.is_multiple_of(2) && !matches!(active.fault, Fault::Pause(_)) {
                    lost.extend(
                        state_of(&fault, world.plan.nodes()).closed.iter().map(|(one, other)| ordered(one, other)),
                    );
                }
            }
        }
        if has_network {
            self.apply_network(world, &lost);
        }
    }

    fn apply_network(&self, world: &mut World<'_>, lost: &BTreeSet<(String, String)>) {
        let mut state = healthy_state(world.plan);
        for fault in self.active.iter().filter_map(|active| active.network.as_ref()) {
            let more = state_of(fault, world.plan.nodes());
            state.closed.extend(more.closed);
            state.flaky.extend(more.flaky);
            state.limited.extend(more.limited);
            // A limited link would ignore the latency.
            state.limited.retain(|link, _| !more.slow.contains_key(link));
            state.slow.extend(more.slow);
        }
        world.cluster.set_network(state, lost);
    }

    /// Crashes each broker whose disk has lost power.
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

    /// Acts as the supervisor: restarts each process that has exited.
    fn watch_processes(&mut self, world: &mut World<'_>) {
        let rolling = self.active.iter().filter_map(|active| active.rolling);
        let stopping: BTreeSet<i32> =
            rolling.filter(|rolling| rolling.phase == Phase::Stopping).map(|rolling| rolling.broker).collect();
        for broker in world.all() {
            let Some(exit) = world.cluster.exit_status(broker) else { continue };
            if world.cluster.is_without_power(broker) || stopping.contains(&broker) {
                continue;
            }
            if world.cluster.has_failed_a_sync(broker) {
                // A broker may exit after a disk failure.
                world.history.note(world.now, format!("broker {broker} exited after a failed flush"));
                let restarted = self.active.iter().find_map(|active| match active.fault {
                    Fault::SyncFails(of, _, _, restarted) if of == broker => Some(restarted),
                    _ => None,
                });
                self.restart(world, broker, restarted.unwrap_or(Restarted::Machine));
            } else {
                if let Exit::Failed(reason) = &exit {
                    world.history.violate(world.now, "broker-failed", format!("broker {broker}: {reason}"));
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

    /// Stops the broker's process and schedules its restart.
    fn restart(&mut self, world: &mut World<'_>, broker: i32, restarted: Restarted) {
        match restarted {
            Restarted::Process => world.kill(broker),
            // The data of the failed flush is lost with the page cache.
            Restarted::Machine => world.crash(broker),
        }
        self.restarts.insert(broker, world.now + RESTART_DELAY);
    }

    fn roll(&mut self, world: &mut World<'_>) {
        let now = world.now;
        for active in &mut self.active {
            let Some(rolling) = &mut active.rolling else { continue };
            let is_late = rolling.since + ROLLING_TIMEOUT <= now;
            let broker = rolling.broker;
            match rolling.phase {
                Phase::Stopping
                    if world.cluster.exit_status(broker).is_some() || is_late || !world.cluster.is_up(broker) =>
                {
                    if let Some(Exit::Failed(reason)) = world.cluster.exit_status(broker)
                        && !world.cluster.has_failed_a_sync(broker)
                    {
                        world.history.violate(
                            now,
                            "broker-failed",
                            format!("broker {broker} while stopping: {reason}"),
                        );
                    }
                    if world.cluster.is_up(broker) {
                        if is_late {
                            world.history.note(now, format!("broker {broker} did not stop in time and was killed"));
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
                    if next > i32::from(world.plan.nodes()) {
                        active.rolling = None;
                        active.until = now;
                    } else {
                        world.history.note(now, format!("stopping broker {next}"));
                        world.cluster.request_shutdown(next);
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

/// Returns the fault with its first broker swapped for the broker that currently has the target's role.
fn retarget(world: &World<'_>, fault: &Fault, target: &Target) -> Fault {
    let image = world.invariants.newest();
    let partition = |topic: &str, index: i32| {
        let found = image.topic_by_name(topic)?.indexed_partitions().find(|(found, _)| found.value() == index);
        found.map(|(_, partition)| partition)
    };
    let resolved = match target {
        Target::Named => None,
        Target::Leader { topic, partition: index } => partition(topic, *index).and_then(|partition| partition.leader),
        Target::Follower { topic, partition: index } => partition(topic, *index).and_then(|partition| {
            partition.replicas.iter().copied().find(|replica| Some(*replica) != partition.leader)
        }),
        Target::Controller => world.controller().map(vltava_types::BrokerId),
    };
    match (resolved, fault.first_broker()) {
        (Some(broker), Some(named)) => fault.swapped(named, broker.value()),
        _ => fault.clone(),
    }
}
