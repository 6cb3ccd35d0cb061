//! Simulates an operator's changes to the metadata quorum, combined with failures.
//!
//! A run has several rounds. In each, a voter may be added or removed while some nodes stop, lose their disks, move to
//! another port or get new settings. The other nodes keep their old settings. Throughout, no committed entry may be
//! replaced ([`checker`]). After each round the original cluster must recover with all its nodes and topics.

mod checker;
mod client;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_host::disk::SimDisk;
use vltava_host::random::Generator;
use vltava_types::{BrokerId, Uuid};

use crate::cluster::{Cluster, ClusterOptions, Exit, InFlight};
use checker::Checker;
use client::{Operation, Requests};
use settings::{FIRST_PORT, QuorumSetting};

const NODES: i32 = 4;
const ROUNDS: usize = 6;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The cluster must have recovered this long after all its nodes were started.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);

/// What happened in a run, by kind, so that a test can see that the seeds reach each case.
pub type Counts = BTreeMap<&'static str, usize>;

/// Runs one seed. An error holds the violation and the steps that led to it.
pub fn run(seed: u64) -> Result<Counts, String> {
    let mut run = Run::new(seed);
    let outcome = run.recover().and_then(|()| run.grow()).and_then(|()| (0..ROUNDS).try_for_each(|_| run.round()));
    match outcome {
        Ok(()) => Ok(run.counts),
        Err(violation) => Err(format!("  {violation}\nhistory:\n{}", run.notes.join("\n"))),
    }
}

struct Run {
    cluster: Cluster,
    random: Generator,
    checker: Checker,
    requests: Requests,
    /// The controller port of each node.
    ports: BTreeMap<i32, u16>,
    settings: BTreeMap<i32, QuorumSetting>,
    /// As of the last recovery.
    voters: BTreeSet<i32>,
    /// The formation id of the first cluster.
    original: Option<Uuid>,
    /// Every topic that a node of the original cluster has applied.
    topics: BTreeSet<String>,
    counts: Counts,
    notes: Vec<String>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Generator::new(seed);
        let mut options = ClusterOptions::new(seed);
        (options.brokers, options.voters) = (NODES as u16, NODES as u16);
        (options.tick, options.duration) = (Duration::from_millis(5), Duration::from_secs(3600));
        options.allows_broker_failures = true;
        if random.below(4) > 0 {
            options.properties.insert("cluster.id".to_owned(), "4L6g3nShT-eMCtK--X86sw".to_owned());
        }
        if random.below(2) > 0 {
            options.properties.insert("vltava.metadata.snapshot.interval.entries".to_owned(), "10".to_owned());
        }
        let mut cluster = Cluster::new(&options);
        let requests = Requests::default();
        cluster.client("operator", client::serve(cluster.bootstrap(), requests.clone()));
        let ports: BTreeMap<i32, u16> = (1..=NODES).map(|node| (node, FIRST_PORT)).collect();
        // One founder that others join, three static voters, or three bootstrap servers.
        let style = random.below(4);
        let voters: BTreeSet<i32> = if style < 2 { [1].into() } else { [1, 2, 3].into() };
        let addresses: BTreeMap<i32, u16> = voters.iter().map(|voter| (*voter, FIRST_PORT)).collect();
        let setting = |node| QuorumSetting { is_static: style == 2 && node <= 3, addresses: addresses.clone() };
        let settings = (1..=NODES).map(|node| (node, setting(node))).collect();
        let notes = vec![format!("  {:?}, node 1 has {:?}", options.properties, setting(1))];
        let checker = Checker::new();
        let topics = BTreeSet::new();
        let counts = Counts::new();
        let run =
            Self { cluster, random, checker, requests, ports, settings, voters, original: None, topics, counts, notes };
        (1..=NODES).for_each(|node| run.configure(node));
        run
    }

    /// Usually grows a single-voter quorum to three without faults, so that the founder can later lose its disk while
    /// its settings name only itself.
    fn grow(&mut self) -> Result<(), String> {
        if self.voters.len() > 1 || self.random.below(3) == 0 {
            return Ok(());
        }
        for node in [2, 3] {
            let directory_id = self.checker.log_of(node).ok_or("a member has no log")?.directory_id;
            self.requests.push(Operation::AddVoter { node, directory_id, port: FIRST_PORT });
            self.note("add-controller", node);
        }
        self.recover()
    }

    fn round(&mut self) -> Result<(), String> {
        let changed = self.change_voter();
        let pause = [0, 30, 300, 3000][self.random.below(4) as usize];
        self.wait(Duration::from_millis(pause))?;
        // After an outage the nodes return slowly, so that some run without the majority.
        let is_outage = self.random.below(3) == 0;
        let mut stopped: Vec<i32> = (1..=NODES).filter(|_| is_outage || self.random.below(3) > 0).collect();
        for node in &stopped {
            if self.random.below(3) == 0 {
                self.cluster.crash(*node);
                self.note("power loss", *node);
            } else {
                self.cluster.kill(*node);
                self.note("kill", *node);
            }
            let pause = self.random.below(2) * self.random.below(1500);
            self.wait(Duration::from_millis(pause))?;
        }
        self.lose_disks(&stopped, changed);
        self.change_settings(&stopped);
        let isolated = (self.random.below(4) == 0).then(|| 1 + self.random.below(NODES as u64) as i32);
        let isolated = isolated.filter(|node| !stopped.contains(node));
        if let Some(node) = isolated {
            self.cluster.isolate(node);
            self.note("isolation", node);
        }
        while !stopped.is_empty() {
            let node = stopped.swap_remove(self.random.below(stopped.len() as u64) as usize);
            self.cluster.restart(node);
            self.note("start", node);
            let pause = if is_outage { 4000 } else { self.random.below(2) * self.random.below(6000) };
            self.wait(Duration::from_millis(pause))?;
        }
        if let Some(node) = isolated {
            self.cluster.heal(node, InFlight::Delivered);
        }
        self.recover()
    }

    /// Returns the node that is being added or removed.
    fn change_voter(&mut self) -> Option<i32> {
        let is_adding = self.voters.len() < 3 && self.random.below(4) > 0 || self.random.below(2) == 0;
        let nodes: Vec<i32> = (1..=NODES).filter(|node| self.voters.contains(node) != is_adding).collect();
        if nodes.is_empty() || self.voters.len() >= 3 && self.random.below(2) == 0 {
            return None;
        }
        let node = nodes[self.random.below(nodes.len() as u64) as usize];
        let directory_id = self.checker.log_of(node)?.directory_id;
        self.note(if is_adding { "add-controller" } else { "remove-controller" }, node);
        self.requests.push(match is_adding {
            true => Operation::AddVoter { node, directory_id, port: self.ports[&node] },
            false => Operation::RemoveVoter { node, directory_id },
        });
        Some(node)
    }

    /// Any learner may lose its disk, and one voter if the voters keep a majority before and after the change.
    fn lose_disks(&mut self, stopped: &[i32], changed: Option<i32>) {
        let mut may_lose_voter = true;
        for &node in stopped {
            let is_voter = self.voters.contains(&node);
            let others = self.voters.iter().filter(|voter| **voter != node && Some(**voter) != changed).count();
            let is_safe = if is_voter { may_lose_voter && others >= 2 } else { changed != Some(node) };
            if is_safe && self.random.below(if node == 1 { 2 } else { 4 }) == 0 {
                may_lose_voter &= !is_voter;
                self.wipe(node);
                self.note(if is_voter { "lost disk of a voter" } else { "lost disk of a learner" }, node);
            }
        }
    }

    fn change_settings(&mut self, stopped: &[i32]) {
        let moved: Vec<i32> = stopped.iter().copied().filter(|_| self.random.below(5) == 0).collect();
        for node in &moved {
            let port = self.ports.get_mut(node).expect("every node has a port");
            *port += 1;
            let addresses = &mut self.settings.get_mut(node).expect("every node has settings").addresses;
            addresses.entry(*node).and_modify(|own| *own = *port);
            self.note("new address", *node);
        }
        for &node in stopped {
            // Nodes that move together have no other way to learn each other's addresses.
            if moved.len() > 1 && moved.contains(&node) || self.random.below(8) == 0 {
                self.update_settings(node);
            }
            self.configure(node);
        }
    }

    /// Lists all nodes as bootstrap servers, or updates the addresses of static voters.
    fn update_settings(&mut self, node: i32) {
        let is_static =
            self.settings[&node].is_static && self.voters.iter().eq(&[1, 2, 3]) && self.random.below(2) == 0;
        let addresses =
            self.ports.iter().filter(|(node, _)| !is_static || **node <= 3).map(|(node, port)| (*node, *port));
        self.settings.insert(node, QuorumSetting { is_static, addresses: addresses.collect() });
        self.note(if is_static { "new static voters" } else { "new bootstrap servers" }, node);
    }

    /// Waits until the original cluster has all its nodes again, and repairs what the manual leaves to the operator.
    fn recover(&mut self) -> Result<(), String> {
        let deadline = self.cluster.elapsed() + RECOVERY_LIMIT;
        let mut obstacle = String::new();
        while self.cluster.elapsed() < deadline {
            self.wait(Duration::from_secs(1))?;
            if self.original.is_none() {
                self.original = self.checker.log_of(1).and_then(|log| log.formation_id);
                continue;
            }
            self.repair();
            obstacle = match self.check_recovered() {
                Ok(voters) => {
                    self.notes.push(format!("  {:>9.3?} recovered with voters {voters:?}", self.cluster.elapsed()));
                    self.voters = voters;
                    self.requests.forget_quorum();
                    return Ok(());
                }
                Err(obstacle) => obstacle,
            };
            if self.requests.is_idle() {
                self.requests.push(Operation::Probe);
            }
        }
        Err(format!("the cluster has not recovered: {obstacle}; settings {:?}; ports {:?}", self.settings, self.ports))
    }

    /// Wipes the nodes of any second cluster, and reconfigures an empty node whose settings name no node of the
    /// original one.
    fn repair(&mut self) {
        let formation_of = |node| self.checker.log_of(node).and_then(|log| log.formation_id);
        let is_member = |(node, port): (&i32, &u16)| self.ports[node] == *port && formation_of(*node) == self.original;
        let repairs = (1..=NODES).filter_map(|node| match formation_of(node) {
            Some(formation) => (Some(formation) != self.original).then_some((node, "second cluster emptied")),
            None => (!self.settings[&node].addresses.iter().any(is_member)).then_some((node, "lost node directed")),
        });
        for (node, repair) in repairs.collect::<Vec<_>>() {
            if self.cluster.exit_status(node).is_some() {
                self.note("second cluster stopped itself", node);
            }
            self.cluster.kill(node);
            self.wipe(node);
            self.settings.insert(node, QuorumSetting { is_static: false, addresses: self.ports.clone() });
            self.configure(node);
            self.cluster.restart(node);
            self.note(repair, node);
        }
    }

    /// Returns the voters, or what is still missing.
    fn check_recovered(&self) -> Result<BTreeSet<i32>, String> {
        let quorum = self.requests.quorum().ok_or("no probe has succeeded")?;
        let voters: BTreeSet<i32> = quorum.iter().filter(|(_, member)| member.0).map(|(node, _)| *node).collect();
        for node in 1..=NODES {
            let image = self.cluster.view(node).ok_or(format!("node {node} has not started"))?.image();
            if quorum.get(&node).map(|member| member.1) != self.checker.log_of(node).map(|log| log.directory_id) {
                return Err(format!("node {node} is not a member of {quorum:?}"));
            }
            if let Some(topic) = self.topics.iter().find(|topic| !image.topic_ids.contains_key(*topic)) {
                return Err(format!("node {node} lacks topic {topic}"));
            }
            if image.broker(BrokerId(node)).is_none_or(|broker| broker.fenced || broker.peer.port != self.ports[&node])
            {
                return Err(format!("broker {node} is fenced, or registered with its old address"));
            }
            let recorded: BTreeSet<i32> = image.voters.iter().map(|voter| voter.value()).collect();
            if voters != *if recorded.is_empty() { &self.voters } else { &recorded } {
                return Err(format!("the voters are {voters:?}, and node {node} has recorded {recorded:?}"));
            }
        }
        Ok(voters)
    }

    /// Steps the cluster and checks it.
    fn wait(&mut self, duration: Duration) -> Result<(), String> {
        let end = self.cluster.elapsed() + duration;
        while self.cluster.elapsed() < end {
            let next_check = end.min(self.cluster.elapsed() + CHECK_INTERVAL);
            while self.cluster.elapsed() < next_check {
                self.cluster.step().map_err(|error| error.to_string())?;
            }
            self.checker.check()?;
            for node in 1..=NODES {
                let formation_id = self.checker.log_of(node).and_then(|log| log.formation_id);
                if formation_id.is_some() && formation_id != self.original {
                    continue;
                }
                if let Some(Exit::Failed(failure)) = self.cluster.exit_status(node) {
                    return Err(format!("node {node} has stopped: {failure}"));
                }
                if let Some(view) = self.cluster.view(node) {
                    self.topics.extend(view.image().topic_ids.keys().cloned());
                }
            }
        }
        Ok(())
    }

    fn wipe(&mut self, node: i32) {
        self.checker.forget(node);
        self.cluster.disks(node).iter().for_each(SimDisk::wipe);
    }

    fn configure(&self, node: i32) {
        self.cluster.configure(node, self.settings[&node].properties(node, self.ports[&node]));
    }

    fn note(&mut self, what: &'static str, node: i32) {
        *self.counts.entry(what).or_default() += 1;
        tracing::info!(node, "{what}");
        self.notes.push(format!("  {:>9.3?} {what}: node {node}", self.cluster.elapsed()));
    }
}
