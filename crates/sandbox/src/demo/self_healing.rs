//! `vltava demo self-healing`: destroys one of five brokers under load, and adds a new one. The demo only watches the
//! balancer, which must restore every replica and fill the new broker. At the end it verifies the records.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tokio::time::{Instant, sleep};
use vltava_admin::balancer::Client;
use vltava_admin::balancer::messages::{Move, Request, Status};
use vltava_client::{Admin, Options, TopicPartition};

use super::faults::within_limit;
use super::load::{self, Load};
use super::sandbox::{self, Sandbox, SandboxArguments, Size};
use super::timeline::Timeline;
use super::verdict::{self, Verdict};
use super::{STEP_TIMEOUT, read_back, record_counts};

const TOPIC: &str = "orders";
const SIZE: Size = Size { brokers: 5, spares: 1 };
const PARTITIONS: i32 = 10;
const REPLICATION_FACTOR: usize = 3;

/// The replicas of each broker in an even cluster.
const SHARE: usize = PARTITIONS as usize * REPLICATION_FACTOR / SIZE.brokers as usize;

/// No step of the demo needs to move every replica.
const MAX_MOVES: usize = PARTITIONS as usize * REPLICATION_FACTOR;

/// For each partition.
const RECORDS_PER_SECOND: u32 = 10;
const PADDING_BYTES: usize = 1024;

const OVERRIDES: [&str; 4] = [
    "vltava.balancer.dead.broker.timeout.ms=3000",
    "vltava.balancer.interval.ms=1000",
    // The brokers share this machine's disk, which other files may have filled.
    "vltava.balancer.max.disk.percent=100",
    // Slow enough to watch, and above the 100 KiB/s of the producers.
    "vltava.balancer.throttle.bytes.per.second=524288",
];

/// How long the load runs before the broker is destroyed.
const WARM_UP: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    sandbox: SandboxArguments,
}

struct Demo {
    balancer: Client,
    timeline: Timeline,
    /// One for each partition.
    loads: Vec<Load>,
    /// The status whose changes are printed already.
    shown: Status,
    progress_shown_at: Instant,
}

/// The cluster at one moment.
struct Observed {
    status: Status,
    /// Whether each partition has exactly [`REPLICATION_FACTOR`] replicas, all in sync.
    is_replicated: bool,
    replica_counts: BTreeMap<i32, usize>,
    controller: i32,
    voters: Vec<i32>,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let timeline = Timeline::new();
    sandbox::run_sized(&arguments.sandbox, SIZE, &OVERRIDES, async |sandbox| {
        let mut demo = Demo::start(&sandbox.bootstrap, timeline).await?;
        let healed = demo.destroy_and_add(sandbox).await;
        if let Err(error) = &healed {
            demo.timeline.print(format!("the cluster has not healed: {error:#}"));
            demo.print_obstacles();
        }
        demo.verify(&sandbox.bootstrap).await?;
        healed?;
        println!("The cluster has healed itself, and nothing acknowledged was lost.");
        Ok(())
    })
}

impl Demo {
    async fn start(bootstrap: &str, mut timeline: Timeline) -> anyhow::Result<Self> {
        load::create_topic(bootstrap, TOPIC, PARTITIONS, STEP_TIMEOUT).await?;
        let mut admin = Admin::new(bootstrap, Options::default(), STEP_TIMEOUT);
        admin.reach(|_| ()).await?;
        let start =
            |partition| Load::start(bootstrap, partition, RECORDS_PER_SECOND, PADDING_BYTES, timeline.started());
        let loads = partitions().map(start).collect();
        timeline.print(format!("writing to {TOPIC}: {PARTITIONS} partitions, {REPLICATION_FACTOR} replicas, acks=all"));
        let shown = Status::default();
        let progress_shown_at = Instant::now();
        Ok(Self { balancer: Client::new(admin), timeline, loads, shown, progress_shown_at })
    }

    async fn destroy_and_add(&mut self, sandbox: &mut Sandbox) -> anyhow::Result<()> {
        let warm_at = Instant::now() + WARM_UP;
        let before = self.watch_until("the load", |now| now.is_replicated && warm_at <= Instant::now()).await?;
        self.print_replicas(&before);

        let victim = before.controller;
        sandbox.destroy_broker(victim).await?;
        self.timeline.print(format!("killed broker {victim} (controller) with SIGKILL, and deleted its disk"));
        let is_repaired = |now: &Observed| now.is_replicated && now.replicas_on(victim) == 0;
        let repaired = self.watch_until("full replication", is_repaired).await?;
        self.timeline.print(format!("every partition has {REPLICATION_FACTOR} replicas in sync again"));
        self.print_replicas(&repaired);

        let new = sandbox.add_broker().await?;
        self.timeline.print(format!("started broker {new} with an empty disk"));
        let is_filled = |now: &Observed| now.is_replicated && now.is_idle() && now.replicas_on(new) >= SHARE;
        let filled = self.watch_until("the new broker to be filled", is_filled).await?;
        self.timeline.print(format!("broker {new} has its share of the replicas"));
        self.print_replicas(&filled);

        let has_vote = |now: &Observed| now.voters.contains(&new) && !now.voters.contains(&victim);
        self.watch_until("the dead voter to be replaced", has_vote).await?;
        self.timeline.print(format!("broker {new} votes in the metadata quorum in place of broker {victim}"));
        Ok(())
    }

    /// Prints what the balancer does until `condition` holds. The time limit applies to each move, because the
    /// throttle yields to the clients on a busy machine.
    async fn watch_until(&mut self, what: &str, condition: impl Fn(&Observed) -> bool) -> anyhow::Result<Observed> {
        for _ in 0..MAX_MOVES {
            let completed = self.shown.completed_moves;
            let now = self.watch(what, |now| condition(now) || now.status.completed_moves > completed).await?;
            if condition(&now) {
                return Ok(now);
            }
        }
        bail!("waited {MAX_MOVES} moves for {what}")
    }

    async fn watch(&mut self, what: &str, condition: impl Fn(&Observed) -> bool) -> anyhow::Result<Observed> {
        let mut last_error = None;
        let watched = within_limit(what, async {
            loop {
                if let Some(failure) = self.loads.iter().find_map(Load::failure) {
                    bail!("{failure}");
                }
                // Requests fail while a controller is elected.
                match observe(&mut self.balancer).await {
                    Ok(now) => {
                        last_error = None;
                        self.print_changes(&now.status);
                        if condition(&now) {
                            return Ok(now);
                        }
                    }
                    Err(error) => last_error = Some(error),
                }
                sleep(POLL_INTERVAL).await;
            }
        });
        watched.await.map_err(|failure| match last_error {
            Some(cause) => cause.context(failure),
            None => failure,
        })
    }

    fn print_changes(&mut self, status: &Status) {
        let before = std::mem::replace(&mut self.shown, status.clone());
        for broker in &status.brokers {
            let is_known = before.brokers.iter().any(|it| (it.id, &it.condition) == (broker.id, &broker.condition));
            // A new broker is down until it has started, and each is unreported for a moment after an election.
            if !is_known && broker.replicas > 0 && matches!(broker.condition.as_str(), "down" | "dead") {
                let wait = broker.dead_in_ms.map(|ms| format!(", and counts as dead in {} s", ms.div_ceil(1000)));
                let id = broker.id;
                let condition = &broker.condition;
                self.timeline.print(format!("balancer: broker {id} is {condition}{}", wait.unwrap_or_default()));
            }
        }
        let has = |status: &Status, it: &Move| status.running.iter().any(|other| is_same_move(it, other));
        for ended in before.running.iter().filter(|it| !has(status, it)) {
            self.timeline.print(format!("balancer: the move of {}-{} has ended", ended.topic, ended.partition));
        }
        for Move { topic, partition, from, to, reason, bytes, .. } in
            status.running.iter().filter(|it| !has(&before, it))
        {
            let size = bytes / 1024;
            self.timeline
                .print(format!("balancer: moving {topic}-{partition} {from:?} -> {to:?} ({reason}, {size} KiB)"));
            self.progress_shown_at = Instant::now();
        }
        let sum = |bytes: fn(&Move) -> u64| status.running.iter().map(bytes).sum::<u64>() / 1024;
        let copied = sum(|it| it.copied_bytes);
        let total = sum(|it| it.bytes);
        if total > 0 && self.progress_shown_at.elapsed() >= PROGRESS_INTERVAL {
            let left = status.remaining_ms.map(|ms| format!(", about {} s left", ms.div_ceil(1000)));
            self.timeline.print(format!("balancer: copied {copied} of {total} KiB{}", left.unwrap_or_default()));
            self.progress_shown_at = Instant::now();
        }
    }

    fn print_replicas(&mut self, observed: &Observed) {
        let counts = observed.replica_counts.iter().map(|(id, count)| format!("{count} on broker {id}"));
        self.timeline.print(format!("replicas: {}", Vec::from_iter(counts).join(", ")));
    }

    fn print_obstacles(&mut self) {
        let of_moves = self.shown.running.iter().filter_map(|running| running.obstacle.as_ref());
        for text in self.shown.obstacles.iter().map(|obstacle| &obstacle.text).chain(of_moves) {
            self.timeline.print(format!("balancer: {text}"));
        }
    }

    /// Stops the load, reads every partition back, and prints the counts.
    async fn verify(&mut self, bootstrap: &str) -> anyhow::Result<()> {
        self.timeline.print("no more records; reading everything back");
        self.loads.iter().for_each(Load::stop);
        let mut total = Verdict::default();
        let mut read = 0;
        let mut damaged = vec![];
        for (partition, load) in partitions().zip(&self.loads) {
            let history = load.finish(STEP_TIMEOUT).await;
            let mut history = history.context("a producer or a consumer did not finish in time")?;
            history.log = within_limit("the records", read_back(bootstrap, &partition)).await?;
            let verdict = verdict::judge(&history);
            ensure!(verdict.acknowledged > 0, "{partition} acknowledged no record, so the run proves nothing");
            damaged.extend((!verdict.is_good()).then(|| partition.to_string()));
            read += history.log.len();
            total.add(verdict);
        }
        println!("\n  {:<42} {}", "moves by the balancer", self.shown.completed_moves);
        println!("{}", record_counts(&total, read));
        ensure!(damaged.is_empty(), "the cluster did not keep its promises in {}", damaged.join(", "));
        Ok(())
    }
}

impl Observed {
    fn replicas_on(&self, broker: i32) -> usize {
        self.replica_counts.get(&broker).copied().unwrap_or(0)
    }

    fn is_idle(&self) -> bool {
        self.status.is_planned && self.status.running.is_empty() && self.status.waiting_moves == 0
    }
}

async fn observe(balancer: &mut Client) -> anyhow::Result<Observed> {
    let status = balancer.ask(&Request::Describe).await.context("cannot ask the balancer")?;
    let topics = balancer.admin().topics(Some(&[TOPIC.to_owned()])).await?;
    let partitions = Vec::from_iter(topics.iter().flat_map(|topic| &topic.partitions));
    let mut replica_counts = BTreeMap::new();
    for broker in partitions.iter().flat_map(|partition| &partition.replica_nodes) {
        *replica_counts.entry(*broker).or_default() += 1;
    }
    let full = partitions.iter().filter(|it| [it.replica_nodes.len(), it.isr_nodes.len()] == [REPLICATION_FACTOR; 2]);
    let is_replicated = full.count() == PARTITIONS as usize;
    let quorum = balancer.admin().describe_quorum().await?;
    let quorum = quorum.topics.first().and_then(|topic| topic.partitions.first()).context("no quorum is described")?;
    let voters = quorum.current_voters.iter().map(|voter| voter.replica_id).collect();
    Ok(Observed { status, is_replicated, replica_counts, controller: quorum.leader_id, voters })
}

fn is_same_move(one: &Move, other: &Move) -> bool {
    (&one.topic, one.partition, &one.to) == (&other.topic, other.partition, &other.to)
}

fn partitions() -> impl Iterator<Item = TopicPartition> {
    (0..PARTITIONS).map(|index| TopicPartition::new(TOPIC, index))
}
