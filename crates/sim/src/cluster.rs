//! A simulated cluster, and the operations that crash, restart and partition its brokers.

mod addresses;
mod corruption;
mod links;
mod transmission;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use vltava_broker::config::BrokerConfig;
use vltava_host::disk::{Faults, SimDisk};
use vltava_host::machine::{Machine, Pausable};
use vltava_host::random::Generator;
use vltava_node::{Node, NodeView};

pub use links::InFlight;

use self::transmission::Transmission;
use crate::clock;
use crate::network::{LinkState, NetworkState};

/// The start of simulated time, 2026-01-01T00:00:00Z, as a duration since the Unix epoch.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// The default simulated time per turmoil step.
const TICK: Duration = Duration::from_millis(1);

/// The maximum message latency of a healthy link.
const MAX_LATENCY: Duration = Duration::from_millis(5);

pub(crate) const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// What to simulate.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub seed: u64,
    pub brokers: u16,
    /// Brokers `1..=voters` are also voters. The others are learners and serve gRPC on their client port.
    pub voters: u16,
    /// The number of voters without the broker role. Their ids follow those of the brokers.
    pub controllers: u16,
    /// Whether the learners have the controller role, so that they can become voters.
    pub has_spare_controllers: bool,
    pub data_threads: usize,
    /// How much simulated time may pass before the run counts as stuck.
    pub duration: Duration,
    /// Broker properties that override the simulation's defaults.
    pub properties: BTreeMap<String, String>,
    /// Whether `default.replication.factor` and `min.insync.replicas` are unset. Otherwise both are 1, so that a scenario
    /// chooses every replica, and its invariants know the minimum of every topic.
    pub has_replica_defaults: bool,
    /// The simulated time per step. A larger tick runs faster, but every message takes at least one tick.
    pub tick: Duration,
    /// Whether the simulation continues after a broker fails: see [`Cluster::exit_status`].
    pub allows_broker_failures: bool,
    /// The number of data disks per broker, each with one log directory. With 0, partitions share the metadata disk.
    pub data_disks: usize,
}

impl ClusterOptions {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            brokers: 3,
            voters: 3,
            controllers: 0,
            has_spare_controllers: false,
            data_threads: 1,
            duration: Duration::from_secs(120),
            properties: BTreeMap::new(),
            has_replica_defaults: false,
            tick: TICK,
            allows_broker_failures: false,
            data_disks: 0,
        }
    }

    /// Whether a node has both roles.
    const fn is_combined(&self, id: u16) -> bool {
        id <= self.voters || (self.has_spare_controllers && id <= self.brokers)
    }
}

/// A cluster on a simulated network, with disks and a clock for each broker.
pub struct Cluster {
    sim: turmoil::Sim<'static>,
    brokers: u16,
    /// Brokers and dedicated controllers.
    nodes: u16,
    clients: Vec<String>,
    /// Each broker's metadata disk, followed by its data disks.
    disks: BTreeMap<i32, Vec<SimDisk>>,
    processes: BTreeMap<i32, Rc<Process>>,
    machines: BTreeMap<i32, Machine>,
    /// Brokers whose machines have no power.
    powered_off: BTreeSet<i32>,
    network: NetworkState,
    held: BTreeSet<(String, String)>,
    /// For each held link, keyed by the addresses of its ends: its state in the forward and the reverse direction.
    link_states: BTreeMap<(IpAddr, IpAddr), (LinkState, LinkState)>,
    /// The queues of limited links, in the same two directions.
    transmissions: BTreeMap<(IpAddr, IpAddr), (Transmission, Transmission)>,
    random: Generator,
    /// The maximum latency of a healthy link.
    max_latency: Duration,
    /// The names of all hosts.
    names: BTreeMap<IpAddr, String>,
}

/// The state of a broker's process that the simulator can see and control.
#[derive(Default)]
struct Process {
    /// The properties for the next start.
    properties: RefCell<BTreeMap<String, String>>,
    view: RefCell<Option<NodeView>>,
    /// The process is not running.
    is_down: Cell<bool>,
    /// Set once the process has exited.
    exit: RefCell<Option<Exit>>,
    /// Requests a graceful shutdown.
    is_shutdown_requested: Cell<bool>,
    stop: Notify,
}

impl Process {
    async fn shutdown_requested(&self) {
        while !self.is_shutdown_requested.get() {
            self.stop.notified().await;
        }
    }
}

/// How a broker's process exited, other than by a crash or a kill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// After a requested shutdown.
    Clean,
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
            // Each write is one segment, and HTTP/2 sends many small ones before it reads.
            .tcp_capacity(65_536)
            // See `close_client_connections`.
            .ephemeral_ports(10_000..=u16::MAX)
            .build();
        let mut disks = BTreeMap::new();
        let mut processes = BTreeMap::new();
        let mut machines = BTreeMap::new();
        Machine::forget_all();
        vltava_host::net::names::forget_all();
        vltava_quorum::observer::forget_all();
        Machine::set_data_threads(options.data_threads);
        SimDisk::unmount_all();
        let nodes = options.brokers + options.controllers;
        for id in 1..=nodes {
            let mount = |disk| SimDisk::mount(mount_point(i32::from(id), disk), vltava_host::random::u64());
            let mounted: Vec<SimDisk> = (0..=options.data_disks).map(mount).collect();
            disks.insert(i32::from(id), mounted.clone());
            let process = Rc::new(Process { properties: properties(id, options).into(), ..Process::default() });
            processes.insert(i32::from(id), Rc::clone(&process));
            let machine = Machine::default();
            machines.insert(i32::from(id), machine.clone());
            let allows_broker_failures = options.allows_broker_failures;
            let is_combined = options.is_combined(id);
            sim.host(host_name(id), move || {
                let run = run_broker(host_name(id), mounted.clone(), Rc::clone(&process));
                let process = Rc::clone(&process);
                let machine = machine.clone();
                async move {
                    if process.is_down.get() {
                        return close_client_connections(is_combined).await;
                    }
                    machine.boot();
                    let exit = Pausable::new(run).await;
                    match (exit, allows_broker_failures) {
                        (Err(failure), false) => Err(failure.into()),
                        (exit, _) => {
                            let exit =
                                exit.map_or_else(|failure| Exit::Failed(format!("{failure:#}")), |()| Exit::Clean);
                            process.view.take();
                            process.exit.replace(Some(exit));
                            std::future::pending().await
                        }
                    }
                }
            });
        }
        let names = (1..=nodes).map(|id| (sim.lookup(host_name(id)), host_name(id))).collect();
        Self {
            sim,
            brokers: options.brokers,
            nodes,
            clients: Vec::new(),
            disks,
            processes,
            machines,
            powered_off: BTreeSet::new(),
            network: NetworkState::default(),
            held: BTreeSet::new(),
            link_states: BTreeMap::new(),
            transmissions: BTreeMap::new(),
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

    /// The client address of each broker.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        (1..=self.brokers).map(|id| format!("{}:{CLIENT_PORT}", host_name(id))).collect()
    }

    /// The value of `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.addresses().join(",")
    }

    /// Advances the simulation by one tick. Returns true when all clients have finished.
    pub fn step(&mut self) -> turmoil::Result<bool> {
        clock::set(Some(self.sim.elapsed()));
        self.deliver_some();
        self.sim.step()
    }

    /// Whether the broker's process is running.
    #[must_use]
    pub fn is_up(&self, broker: i32) -> bool {
        !self.processes[&broker].is_down.get()
    }

    /// The hosts of nodes and clients.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        (1..=self.nodes).map(host_name).chain(self.clients.iter().cloned()).collect()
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

    /// Limits a disk to its current usage plus `free_bytes` bytes. `None` removes the limit.
    pub fn limit_disk(&self, broker: i32, disk: usize, free_bytes: Option<u64>) {
        let capacity = match (free_bytes, vltava_host::fs::space(Path::new(&mount_point(broker, disk)))) {
            (Some(free_bytes), Ok(space)) => space.total_bytes - space.available_bytes + free_bytes,
            _ => SimDisk::UNLIMITED,
        };
        self.disk(broker, disk).set_capacity(capacity);
    }

    /// A disk's size and free space, or `None` if they cannot be read.
    #[must_use]
    pub fn space(&self, broker: i32, disk: usize) -> Option<vltava_host::fs::Space> {
        vltava_host::fs::space(Path::new(&mount_point(broker, disk))).ok()
    }

    /// The broker's metadata disk, followed by its data disks.
    #[must_use]
    pub fn disks(&self, broker: i32) -> &[SimDisk] {
        &self.disks[&broker]
    }

    /// One of [`Cluster::disks`].
    #[must_use]
    pub fn disk(&self, broker: i32, disk: usize) -> &SimDisk {
        &self.disks(broker)[disk]
    }

    /// Whether any disk of the broker, and therefore its machine, has lost power.
    #[must_use]
    pub fn is_without_power(&self, broker: i32) -> bool {
        self.disks(broker).iter().any(SimDisk::is_without_power)
    }

    /// Whether a sync has failed on any disk of the broker since its process started.
    #[must_use]
    pub fn has_failed_a_sync(&self, broker: i32) -> bool {
        self.disks(broker).iter().any(SimDisk::has_failed_a_sync)
    }

    /// Schedules a power loss during the disk's n-th change from now. When it happens, the caller must
    /// [`Cluster::crash`] the broker.
    pub fn fail_power_at(&mut self, broker: i32, disk: usize, change: u64) {
        self.disk(broker, disk).set_faults(Faults { power_fails_at: Some(change), ..Faults::default() });
    }

    /// Simulates a power loss. The broker stops at once and loses some or all of its unsynced data. Peers see no
    /// connection close, and new connection attempts hang.
    pub fn crash(&mut self, broker: i32) {
        // Cut the power first, so that destructors cannot write to the disks.
        self.disks(broker).iter().for_each(SimDisk::lose_power);
        self.end_process(broker);
        // Drop the segments that the process sends when its sockets close.
        self.drop_all(broker);
        self.sim.crash(broker_name(broker));
        self.disconnect(broker);
        self.powered_off.insert(broker);
    }

    /// Simulates SIGKILL. All written data survives, synced or not. Connections are closed and new ones refused, so
    /// peers detect the failure long before any session expires.
    pub fn kill(&mut self, broker: i32) {
        self.disks(broker).iter().for_each(SimDisk::end_process);
        self.end_process(broker);
        self.sim.bounce(broker_name(broker));
    }

    fn end_process(&mut self, broker: i32) {
        let process = &self.processes[&broker];
        process.view.take();
        process.exit.take();
        process.is_shutdown_requested.set(false);
        process.is_down.set(true);
        self.machines[&broker].resume();
    }

    /// Requests a graceful shutdown, as SIGTERM does. Once [`Cluster::exit_status`] reports the exit, call
    /// [`Cluster::kill`] and [`Cluster::restart`].
    pub fn request_shutdown(&self, broker: i32) {
        let process = &self.processes[&broker];
        process.is_shutdown_requested.set(true);
        process.stop.notify_waiters();
    }

    /// How the broker's process exited, if it has since its last start.
    #[must_use]
    pub fn exit_status(&self, broker: i32) -> Option<Exit> {
        self.processes[&broker].exit.borrow().clone()
    }

    /// A view of a running broker's internal state.
    #[must_use]
    pub fn view(&self, broker: i32) -> Option<NodeView> {
        self.processes[&broker].view.borrow().clone()
    }

    /// Overrides properties of a broker from its next start on.
    pub fn configure(&self, broker: i32, properties: BTreeMap<String, String>) {
        self.processes[&broker].properties.borrow_mut().extend(properties);
    }

    /// Starts a crashed or killed broker on its existing disks.
    pub fn restart(&mut self, broker: i32) {
        self.disks(broker).iter().for_each(SimDisk::restore_power);
        self.processes[&broker].is_down.set(false);
        if self.powered_off.remove(&broker) {
            self.heal(broker, InFlight::Lost);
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

/// Makes a run independent of earlier runs in the same process.
///
/// A runtime that shuts down drops its tasks, and so closes their sockets, in an order that depends on the low bits of
/// the task ids. Tokio assigns ids from a process-wide counter, so every run must start with the same low bits.
fn align_task_ids() {
    const ALIGNMENT: u64 = 64;
    let runtime =
        tokio::runtime::Builder::new_current_thread().build().expect("a runtime without drivers always builds");
    let next_id =
        || runtime.spawn(async {}).id().to_string().parse::<u64>().expect("a task id is formatted as a number");
    while !next_id().is_multiple_of(ALIGNMENT) {}
}

fn host_name(id: u16) -> String {
    format!("broker-{id}")
}

/// The mount point of one of a broker's disks.
fn mount_point(broker: i32, disk: usize) -> String {
    match disk {
        0 => format!("/{}", broker_name(broker)),
        disk => format!("/{}/disk-{disk}", broker_name(broker)),
    }
}

/// The path of the log directory on one of a broker's disks.
#[must_use]
pub fn log_dir(broker: i32, disk: usize) -> String {
    format!("{}/data", mount_point(broker, disk))
}

/// The indexes of the disks that have a log directory: the data disks, or the metadata disk if there are none.
#[must_use]
pub fn log_dir_disks(data_disks: usize) -> RangeInclusive<usize> {
    data_disks.min(1)..=data_disks
}

pub(crate) fn broker_name(id: i32) -> String {
    format!("broker-{id}")
}

fn properties(id: u16, options: &ClusterOptions) -> BTreeMap<String, String> {
    let controllers = options.brokers + 1..=options.brokers + options.controllers;
    // A node with the controller role must be one of its own static voters.
    let is_spare = options.voters < id && options.is_combined(id);
    let quorum_key = if is_spare { "controller.quorum.bootstrap.servers" } else { "controller.quorum.voters" };
    let prefix = |voter| if is_spare { String::new() } else { format!("{voter}@") };
    let voters: Vec<String> = (1..=options.voters)
        .chain(controllers)
        .map(|voter| format!("{}{}:{CONTROLLER_PORT}", prefix(voter), host_name(voter)))
        .collect();
    let name = host_name(id);
    let log_dirs: Vec<String> = log_dir_disks(options.data_disks).map(|disk| log_dir(i32::from(id), disk)).collect();
    let client_listener = format!("PLAINTEXT://0.0.0.0:{CLIENT_PORT}");
    let controller_listener = format!("CONTROLLER://0.0.0.0:{CONTROLLER_PORT}");
    let advertised =
        if id <= options.brokers { &client_listener } else { &controller_listener }.replace("0.0.0.0", &name);
    let (roles, listeners) = match id {
        id if options.is_combined(id) => ("broker,controller", format!("{client_listener},{controller_listener}")),
        id if id <= options.brokers => ("broker", client_listener),
        _ => ("controller", controller_listener),
    };
    let mut properties: BTreeMap<String, String> = [
        ("node.id", id.to_string()),
        ("process.roles", roles.to_owned()),
        ("listeners", listeners),
        ("advertised.listeners", advertised),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned()),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        (quorum_key, voters.join(",")),
        ("log.dirs", log_dirs.join(",")),
        ("metadata.log.dir", log_dir(i32::from(id), 0)),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value))
    .collect();
    if !options.has_replica_defaults {
        properties.insert("default.replication.factor".to_owned(), "1".to_owned());
        properties.insert("min.insync.replicas".to_owned(), "1".to_owned());
    }
    properties.extend(options.properties.clone());
    properties
}

/// Runs on a host whose broker is down. Accepts client connections and closes them at once, as a container's proxy
/// does.
///
/// Refusing them is not an option: turmoil never frees the port of a refused connection, and clients retry often enough
/// to run out of ports. Nothing listens on a port that other nodes use, which includes a learner's client port.
async fn close_client_connections(is_combined: bool) -> turmoil::Result {
    if !is_combined {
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
                () = process.shutdown_requested() => None,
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
        // The whole machine has lost power, so this is not a broker failure. Wait for the simulator to crash it.
        std::future::pending::<()>().await;
    }
    Err(failure)
}
