//! Random histories with lost responses, slow revocations, failovers and refused records.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const CLIENTS: usize = 6;

#[derive(Clone, Debug)]
enum Step {
    Heartbeat { client: usize, is_response_lost: bool, append_limit: Option<usize> },
    Revoke(usize),
    Leave(usize),
    Crash(usize),
    Wait(u64),
    Failover,
    Partitions(i32),
    Standbys(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let heartbeat = (0..CLIENTS, prop::bool::weighted(0.15), prop::option::weighted(0.1, 0..8_usize));
    prop_oneof![
        30 => heartbeat.prop_map(|(client, is_response_lost, append_limit)| Step::Heartbeat { client, is_response_lost, append_limit }),
        12 => (0..CLIENTS).prop_map(Step::Revoke),
        2 => (0..CLIENTS).prop_map(Step::Leave),
        1 => (0..CLIENTS).prop_map(Step::Crash),
        4 => (0..12_000_u64).prop_map(Step::Wait),
        1 => Just(Step::Failover),
        1 => (0..3).prop_map(Step::Partitions),
        1 => (0..3_usize).prop_map(Step::Standbys),
    ]
}

struct Model {
    world: World,
    clients: Vec<Client>,
    partitions: i32,
    standbys: usize,
}

impl Model {
    /// Three processes with two members each. The first process has static members.
    fn new() -> Self {
        let client = |index| Client {
            instance: (index < 2).then(|| format!("instance-{index}")),
            ..Client::new(&format!("member-{index}"), &format!("process-{}", index / 2))
        };
        let mut world = World::with_topics(3);
        world.configure(|config| (config.standby_replicas, config.timings.assignment_interval_ms) = (1, 1_000));
        Self { world, clients: (0..CLIENTS).map(client).collect(), partitions: 3, standbys: 1 }
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Heartbeat { client, is_response_lost, append_limit } => {
                self.world.append_limit = append_limit;
                let result = self.world.heartbeat(self.clients[client].request()).filter(|_| !is_response_lost);
                self.world.append_limit = None;
                match result {
                    Some(result) if result.response.error_code == 0 => {
                        self.clients[client].on_response(&result.response)
                    }
                    Some(_) => self.restart(client, ""),
                    None => {}
                }
            }
            Step::Revoke(client) => self.clients[client].running = self.clients[client].assigned.clone(),
            Step::Leave(client) => {
                self.clients[client].leave(&mut self.world, if client < 2 { -2 } else { -1 });
                self.restart(client, "+");
            }
            Step::Crash(client) => self.restart(client, "+"),
            Step::Wait(ms) => self.world.advance(ms),
            Step::Failover => self.world.failover(),
            // Without a change, only the source topic grows, so that the topology cannot run.
            Step::Partitions(0) => self.world.set_topic("t", self.partitions + 1),
            Step::Partitions(more) => {
                self.partitions += more;
                self.world.set_partitions(self.partitions);
            }
            Step::Standbys(count) => {
                self.standbys = count;
                self.world.configure(|config| config.standby_replicas = count);
            }
        }
        self.check_exclusive();
    }

    fn restart(&mut self, client: usize, id_suffix: &str) {
        let old = &self.clients[client];
        self.clients[client] =
            Client { instance: old.instance.clone(), ..Client::new(&(old.id.clone() + id_suffix), &old.process) };
    }

    /// A client that the coordinator has removed does not count: its commits are fenced.
    fn check_exclusive(&self) {
        let Some(group) = self.world.service.0.streams_group("g") else { return };
        let mut active = BTreeMap::new();
        let mut on_processes = BTreeMap::new();
        for client in self.clients.iter().filter(|client| group.members.contains_key(&client.id)) {
            for task in &client.running {
                let other = on_processes.insert((&client.process, task.with_role(Role::Active)), &client.id);
                assert!(other.is_none_or(|other| *other == client.id), "{task:?} is twice in {}", client.process);
                assert!(
                    task.role != Role::Active || active.insert(task, &client.id).is_none(),
                    "{task:?} is active twice"
                );
            }
        }
    }

    fn heal_and_check(&mut self) {
        self.world.set_partitions(self.partitions);
        // Longer than a session, so that crashed members expire.
        for _ in 0..12 {
            self.apply(&Step::Wait(6_000));
            for client in 0..CLIENTS {
                self.apply(&Step::Revoke(client));
                self.apply(&Step::Heartbeat { client, is_response_lost: false, append_limit: None });
            }
        }
        self.world.failover();
        assert_eq!(self.world.group().state_name(), "Stable");
        let tasks = |role| self.clients.iter().flat_map(|client| &client.running).filter(move |task| task.role == role);
        assert_eq!(tasks(Role::Active).collect::<BTreeSet<_>>().len(), 2 * self.partitions as usize);
        assert_eq!(tasks(Role::Standby).count(), self.standbys * self.partitions as usize);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, rng_seed: RngSeed::Fixed(1071), ..ProptestConfig::default() })]

    #[test]
    fn no_task_is_active_twice_and_all_are_assigned_in_the_end(steps in prop::collection::vec(step(), 0..200)) {
        let mut model = Model::new();
        steps.iter().for_each(|step| model.apply(step));
        model.heal_and_check();
    }
}
