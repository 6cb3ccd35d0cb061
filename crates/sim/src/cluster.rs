//! Simulated brokers, and the hands that crash and cut them off.

mod damage;
mod links;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use vltava::node::{Node, NodeView};
use vltava_broker::config::BrokerConfig;
use vltava_host::disk::{Faults, SimDisk};
use vltava_host::machine::{Machine, Pausable};
use vltava_host::random::Generator;

pub use damage::is_noticeable;
pub use links::Meanwhile;

use crate::clock;
use crate::network::{NetworkState, Passage};

/// Where simulated time begins: 2026-01-01T00:00:00Z, since 1970.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// One turmoil step, unless another is asked for.
const TICK: Duration = Duration::from_millis(1);

/// How long a message is under way at most, on a network at rest.
const MAX_LATENCY: Duration = Duration::from_millis(5);

pub(crate) const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// What to simulate.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub seed: u64,
    pub brokers: u16,
    /// The first so many brokers vote, too. The others follow the quorum, and serve their gRPC where clients come.
    pub voters: u16,
    /// How much simulated time may pass before the run counts as stuck.
    pub duration: Duration,
    /// Kafka's property names, over the simulation's defaults, for every broker.
    pub properties: BTreeMap<String, String>,
    /// One step. Larger ones cost less real time, and messages take at least one.
    pub tick: Duration,
    /// A broker's process that ends by itself does not end the simulation: see [`Cluster::ended`].
    pub outlives_brokers: bool,
    /// So many disks of each broker are for partitions alone, one log directory each. Without any, everything is on one.
    pub data_disks: usize,
}

impl ClusterOptions {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            brokers: 3,
            voters: 3,
            duration: Duration::from_secs(120),
            properties: BTreeMap::new(),
            tick: TICK,
            outlives_brokers: false,
            data_disks: 0,
        }
    }
}

/// A cluster on a simulated network, with disks and a clock for each broker.
pub struct Cluster {
    sim: turmoil::Sim<'static>,
    brokers: u16,
    clients: Vec<String>,
    /// By broker: first the one with the metadata, which has everything if there are no others, then those for partitions.
    disks: BTreeMap<i32, Vec<SimDisk>>,
    processes: BTreeMap<i32, Rc<Process>>,
    machines: BTreeMap<i32, Machine>,
    /// Brokers whose machines have no power.
    dark: BTreeSet<i32>,
    network: NetworkState,
    held: BTreeSet<(String, String)>,
    /// Of the held links, by the addresses of their ends: what passes from the first to the second, and back.
    passages: BTreeMap<(IpAddr, IpAddr), (Passage, Passage)>,
    random: Generator,
    /// Of a link at rest.
    max_latency: Duration,
    /// Of all hosts, by their addresses.
    names: BTreeMap<IpAddr, String>,
}

/// What is known of a broker's process from outside.
#[derive(Default)]
struct Process {
    /// For its next start.
    properties: RefCell<BTreeMap<String, String>>,
    view: RefCell<Option<NodeView>>,
    /// There is none at the moment.
    is_gone: Cell<bool>,
    /// Why it ended, once it has.
    ended: RefCell<Option<Ending>>,
    /// Asks it to stop in order.
    is_to_stop: Cell<bool>,
    stop: Notify,
}

impl Process {
    async fn asked_to_stop(&self) {
        while !self.is_to_stop.get() {
            self.stop.notified().await;
        }
    }
}

/// How a broker's process ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It was asked to.
    InOrder,
    Failed(String),
}

impl Cluster {
    /// Creates the hosts. Nothing runs before the first step.
    #[must_use]
    pub fn new(options: &ClusterOptions) -> Self {
        vltava_host::random::seed(options.seed);
        align_task_ids();
        clock::set(Some(Duration::ZERO));
        let max_latency = MAX_LATENCY.max(options.tick);
        let mut sim = turmoil::Builder::new()
            .rng_seed(options.seed)
            .epoch(SystemTime::UNIX_EPOCH + EPOCH)
            .simulation_duration(options.duration)
            .tick_duration(options.tick)
            .min_message_latency(options.tick)
            .max_message_latency(max_latency)
            // A segment is one write of a sender: HTTP/2 sends many small ones before it reads.
            .tcp_capacity(65_536)
            // See `turn_clients_away`.
            .ephemeral_ports(10_000..=u16::MAX)
            .build();
        let mut disks = BTreeMap::new();
        let mut processes = BTreeMap::new();
        let mut machines = BTreeMap::new();
        Machine::forget_all();
        SimDisk::unmount_all();
        for id in 1..=options.brokers {
            let mount = |disk| SimDisk::mount(mount_point(i32::from(id), disk), vltava_host::random::u64());
            let mounted: Vec<SimDisk> = (0..=options.data_disks).map(mount).collect();
            disks.insert(i32::from(id), mounted.clone());
            let process = Rc::new(Process { properties: properties(id, options).into(), ..Process::default() });
            processes.insert(i32::from(id), Rc::clone(&process));
            let machine = Machine::default();
            machines.insert(i32::from(id), machine.clone());
            let (outlives_brokers, is_voter) = (options.outlives_brokers, id <= options.voters);
            sim.host(host_name(id), move || {
                let run = run_broker(host_name(id), mounted.clone(), Rc::clone(&process));
                let (process, machine) = (Rc::clone(&process), machine.clone());
                async move {
                    if process.is_gone.get() {
                        return turn_clients_away(is_voter).await;
                    }
                    machine.boot();
                    let ending = Pausable::new(run).await;
                    match (ending, outlives_brokers) {
                        (Err(failure), false) => Err(failure.into()),
                        (ending, _) => {
                            let ending =
                                ending.map_or_else(|failure| Ending::Failed(failure.to_string()), |()| Ending::InOrder);
                            process.view.take();
                            process.ended.replace(Some(ending));
                            std::future::pending().await
                        }
                    }
                }
            });
        }
        let names = (1..=options.brokers).map(|id| (sim.lookup(host_name(id)), host_name(id))).collect();
        Self {
            sim,
            brokers: options.brokers,
            clients: Vec::new(),
            disks,
            processes,
            machines,
            dark: BTreeSet::new(),
            network: NetworkState::default(),
            held: BTreeSet::new(),
            passages: BTreeMap::new(),
            random: Generator::new(options.seed),
            max_latency,
            names,
        }
    }

    /// Adds a client. The simulation ends when all clients have.
    pub fn client(&mut self, name: &str, client: impl Future<Output = turmoil::Result> + 'static) {
        self.clients.push(name.to_owned());
        self.sim.client(name, client);
        self.names.insert(self.sim.lookup(name), name.to_owned());
    }

    /// Where clients reach each broker.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        (1..=self.brokers).map(|id| format!("{}:{CLIENT_PORT}", host_name(id))).collect()
    }

    /// The addresses that clients start from.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.addresses().join(",")
    }

    /// Lets one tick pass. True when all clients have ended.
    pub fn step(&mut self) -> turmoil::Result<bool> {
        clock::set(Some(self.sim.elapsed()));
        self.deliver_some();
        self.sim.step()
    }

    /// Whether the broker has a process.
    #[must_use]
    pub fn is_up(&self, broker: i32) -> bool {
        !self.processes[&broker].is_gone.get()
    }

    /// The hosts of brokers and clients.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        (1..=self.brokers).map(host_name).chain(self.clients.iter().cloned()).collect()
    }

    /// Steps until all clients have ended.
    pub fn run(&mut self) -> turmoil::Result {
        while !self.step()? {}
        Ok(())
    }

    /// Simulated time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// The machine that the broker runs on.
    #[must_use]
    pub fn machine(&self, broker: i32) -> &Machine {
        &self.machines[&broker]
    }

    /// The disk holds no more than so many bytes beyond what is on it; without a number there is room.
    pub fn limit_disk(&self, broker: i32, disk: usize, room: Option<u64>) {
        let capacity = match (room, vltava_host::fs::space(Path::new(&mount_point(broker, disk)))) {
            (Some(room), Ok(space)) => space.total_bytes - space.available_bytes + room,
            _ => SimDisk::UNLIMITED,
        };
        self.disk(broker, disk).set_capacity(capacity);
    }

    /// The broker's disks: the one with the metadata, which has everything if there are no others, and those for partitions.
    #[must_use]
    pub fn disks(&self, broker: i32) -> &[SimDisk] {
        &self.disks[&broker]
    }

    /// One of [`Cluster::disks`].
    #[must_use]
    pub fn disk(&self, broker: i32, disk: usize) -> &SimDisk {
        &self.disks(broker)[disk]
    }

    /// Whether a disk of the broker has lost its power, and so has the machine.
    #[must_use]
    pub fn is_without_power(&self, broker: i32) -> bool {
        self.disks(broker).iter().any(SimDisk::is_without_power)
    }

    /// Whether a disk of the broker has failed a flush since its process began.
    #[must_use]
    pub fn has_failed_a_sync(&self, broker: i32) -> bool {
        self.disks(broker).iter().any(SimDisk::has_failed_a_sync)
    }

    /// Has the machine lose its power in the middle of the disk's n-th change from now on. Whoever steps the cluster then
    /// has to [`Cluster::crash`] the broker.
    pub fn fail_power_at(&mut self, broker: i32, disk: usize, change: u64) {
        self.disk(broker, disk).set_faults(Faults { power_fails_at: Some(change), ..Faults::default() });
    }

    /// Power loss: the broker is gone at once, and so is some of what it had not synced, or all. It says goodbye to nobody,
    /// and whoever connects waits for ever.
    pub fn crash(&mut self, broker: i32) {
        // First, so that what the dying process does on its way finds no disk.
        self.disks(broker).iter().for_each(SimDisk::lose_power);
        self.end_process(broker);
        // What the dying process would send on closing its sockets is dropped.
        self.drop_all(broker);
        self.sim.crash(broker_name(broker));
        self.disconnect(broker);
        self.dark.insert(broker);
    }

    /// The process is killed and the machine goes on: what was written stays, synced or not. Its connections are closed and new
    /// ones refused, by which the others learn of it long before any session runs out.
    pub fn kill(&mut self, broker: i32) {
        self.disks(broker).iter().for_each(SimDisk::end_process);
        self.end_process(broker);
        self.sim.bounce(broker_name(broker));
    }

    fn end_process(&mut self, broker: i32) {
        let process = &self.processes[&broker];
        process.view.take();
        process.ended.take();
        process.is_to_stop.set(false);
        process.is_gone.set(true);
        self.machines[&broker].resume();
    }

    /// Asks a broker to stop as SIGTERM does. Done when [`Cluster::ended`] says so; then kill it and start it again.
    pub fn ask_to_stop(&self, broker: i32) {
        let process = &self.processes[&broker];
        process.is_to_stop.set(true);
        process.stop.notify_waiters();
    }

    /// How the broker's process ended, if it did so by itself since it was started.
    #[must_use]
    pub fn ended(&self, broker: i32) -> Option<Ending> {
        self.processes[&broker].ended.borrow().clone()
    }

    /// What goes on within a broker that runs.
    #[must_use]
    pub fn view(&self, broker: i32) -> Option<NodeView> {
        self.processes[&broker].view.borrow().clone()
    }

    /// Overrides properties of a broker from its next start on.
    pub fn configure(&self, broker: i32, properties: BTreeMap<String, String>) {
        self.processes[&broker].properties.borrow_mut().extend(properties);
    }

    /// Starts a crashed broker on what is left of its disk.
    pub fn restart(&mut self, broker: i32) {
        self.disks(broker).iter().for_each(SimDisk::restore_power);
        self.processes[&broker].is_gone.set(false);
        if self.dark.remove(&broker) {
            self.heal(broker, Meanwhile::Lost);
            self.apply_network();
        }
        self.sim.bounce(broker_name(broker));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        clock::set(None);
    }
}

/// A runtime that ends drops its tasks, and so closes their sockets, in an order that depends on the last bits of their ids. Tokio
/// counts those for the whole process: a run that follows another one has to begin with the same last bits.
fn align_task_ids() {
    const ALIGNMENT: u64 = 64;
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs nothing of the machine");
    let next_id = || runtime.spawn(async {}).id().to_string().parse::<u64>().expect("an id is shown as a number");
    while !next_id().is_multiple_of(ALIGNMENT) {}
}

fn host_name(id: u16) -> String {
    format!("broker-{id}")
}

/// Where a broker finds a disk.
fn mount_point(broker: i32, disk: usize) -> String {
    match disk {
        0 => format!("/{}", broker_name(broker)),
        disk => format!("/{}/disk-{disk}", broker_name(broker)),
    }
}

/// The log directory of a broker that is on this one of its disks.
#[must_use]
pub fn log_dir(broker: i32, disk: usize) -> String {
    format!("{}/data", mount_point(broker, disk))
}

/// The disks of each broker that have log directories, of so many for partitions alone.
#[must_use]
pub fn with_log_dirs(data_disks: usize) -> RangeInclusive<usize> {
    data_disks.min(1)..=data_disks
}

pub(crate) fn broker_name(id: i32) -> String {
    format!("broker-{id}")
}

fn properties(id: u16, options: &ClusterOptions) -> BTreeMap<String, String> {
    let voters: Vec<String> =
        (1..=options.voters).map(|voter| format!("{voter}@{}:{CONTROLLER_PORT}", host_name(voter))).collect();
    let name = host_name(id);
    let log_dirs: Vec<String> = with_log_dirs(options.data_disks).map(|disk| log_dir(i32::from(id), disk)).collect();
    let client_listener = format!("PLAINTEXT://0.0.0.0:{CLIENT_PORT}");
    let (roles, listeners) = match id <= options.voters {
        true => ("broker,controller", format!("{client_listener},CONTROLLER://0.0.0.0:{CONTROLLER_PORT}")),
        false => ("broker", client_listener),
    };
    let mut properties: BTreeMap<String, String> = [
        ("node.id", id.to_string()),
        ("process.roles", roles.to_owned()),
        ("listeners", listeners),
        ("advertised.listeners", format!("PLAINTEXT://{name}:{CLIENT_PORT}")),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned()),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("controller.quorum.voters", voters.join(",")),
        ("log.dirs", log_dirs.join(",")),
        ("metadata.log.dir", log_dir(i32::from(id), 0)),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value))
    .collect();
    properties.extend(options.properties.clone());
    properties
}

/// A machine without a process. Turmoil never frees the port of a connection that was refused, and clients try often enough to run
/// out of them: theirs are taken and closed, as a proxy before a container does. Where other nodes come, nothing listens.
async fn turn_clients_away(is_voter: bool) -> turmoil::Result {
    if !is_voter {
        return std::future::pending().await;
    }
    let listener = vltava_host::net::bind("0.0.0.0", CLIENT_PORT).await?;
    loop {
        drop(listener.accept().await?);
    }
}

async fn run_broker(host: String, disks: Vec<SimDisk>, process: Rc<Process>) -> anyhow::Result<()> {
    let config = BrokerConfig::from_properties(&process.properties.borrow(), &host)?.config;
    let failure = match Node::start(config).await {
        Ok(mut node) => {
            process.view.replace(Some(node.view()));
            let failure = tokio::select! {
                biased;
                () = process.asked_to_stop() => None,
                failure = node.failed() => Some(failure),
            };
            match failure {
                Some(failure) => failure,
                None => {
                    process.view.take();
                    node.stop().await;
                    return Ok(());
                }
            }
        }
        Err(failure) => failure,
    };
    if disks.iter().any(SimDisk::is_without_power) {
        // Nor is there power for the rest of the machine: it waits for the simulator to notice.
        std::future::pending::<()>().await;
    }
    Err(failure)
}
