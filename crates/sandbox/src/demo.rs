//! `vltava demo failover`: kills brokers while records are produced and consumed, and verifies the records.
//!
//! The brokers are real processes, killed with SIGKILL or frozen with SIGSTOP. The producer uses acks=all. At the end
//! the demo reads the log back and compares it with the acknowledgements ([`verdict`]). It fails if a record was lost,
//! duplicated or moved.

mod display;
mod exactly_once;
mod faults;
mod load;
mod queue;
mod sandbox;
mod self_healing;
mod timeline;
mod verdict;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerConfig, Start, TopicPartition};
use vltava_host::random;

use crate::cluster::Broker;
use display::Display;
use load::{Load, Observed, Observer, TOPIC};
use sandbox::SandboxArguments;
use timeline::Timeline;

/// Which broker is killed or frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// The leader of the partition that is written to.
    Leader,
    /// The active controller.
    Controller,
    /// Any broker.
    Random,
}

#[derive(Args)]
pub struct FailoverArguments {
    /// How often a broker is killed or frozen.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    kills: u32,
    /// Which broker is killed or frozen.
    #[arg(long, value_enum, default_value_t = Target::Leader)]
    target: Target,
    /// Freeze the broker with SIGSTOP instead of killing it. Like a silent machine, it closes no connection.
    #[arg(long)]
    freeze: bool,
    /// Print lines instead of drawing, for logs.
    #[arg(long)]
    plain: bool,
    #[command(flatten)]
    sandbox: SandboxArguments,
    /// How many records to write in a second.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
}

/// Three brokers tolerate one failure with `min.insync.replicas=2`.
const BROKERS: u16 = 3;

/// How long the demo waits for any one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the load runs before the first kill, and between a recovery and the next kill.
const KILL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a killed broker stays down after writes have resumed.
const DOWNTIME: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
#[non_exhaustive]
pub enum Demo {
    /// Start a temporary cluster, kill its brokers while records are written and read, and verify that none is lost.
    Failover(FailoverArguments),
    /// Book transfers between accounts while brokers and the processor are killed, and check every balance.
    ExactlyOnce(exactly_once::Arguments),
    /// The child process of exactly-once.
    #[command(hide = true)]
    ExactlyOnceProcessor { bootstrap: String },
    /// Run jobs from a queue while workers and brokers are killed, and account for every job.
    Queue(queue::Arguments),
    /// Destroy one of five brokers under load and add another, and watch the cluster repair and balance itself.
    SelfHealing(self_healing::Arguments),
    /// A child process of queue.
    #[command(hide = true)]
    QueueWorker {
        bootstrap: String,
        #[arg(long)]
        accept_early: bool,
    },
}

/// A demo uses the terminal, so its brokers log to files.
pub fn run(demo: Demo) -> anyhow::Result<()> {
    match demo {
        Demo::Failover(arguments) => failover(&arguments),
        Demo::ExactlyOnce(arguments) => exactly_once::run(&arguments),
        Demo::ExactlyOnceProcessor { bootstrap } => exactly_once::processor::run(&bootstrap),
        Demo::Queue(arguments) => queue::run(&arguments),
        Demo::SelfHealing(arguments) => self_healing::run(&arguments),
        Demo::QueueWorker { bootstrap, accept_early } => queue::worker::run(&bootstrap, accept_early),
    }
}

fn failover(arguments: &FailoverArguments) -> anyhow::Result<()> {
    let mut timeline = Timeline::new();
    sandbox::run(&arguments.sandbox, &[], async |brokers, bootstrap| {
        run_failover(arguments, bootstrap, brokers, &mut timeline, &mut Display::new(arguments.plain)).await
    })
}

/// Starts the load, kills the brokers, verifies the records and prints the report.
async fn run_failover(
    arguments: &FailoverArguments,
    bootstrap: &str,
    brokers: &mut [Broker],
    timeline: &mut Timeline,
    display: &mut Display,
) -> anyhow::Result<()> {
    timeline.note("all brokers are ready");
    load::create_topic(bootstrap, TOPIC, 1, STEP_TIMEOUT).await?;
    let observer = Observer::start(bootstrap);
    let load = Load::start(bootstrap, load::partition(), arguments.rate, 0, timeline.started());
    let mut failover = Failover { brokers, timeline, display, load: &load, observer: &observer };
    failover.wait("all replicas in sync", |now, _| now.isr.len() == usize::from(BROKERS)).await?;
    failover.run_for(KILL_INTERVAL).await;
    let mut pauses = Vec::new();
    for _ in 0..arguments.kills {
        pauses.push(failover.fail_one(arguments.target, arguments.freeze).await?);
        failover.run_for(KILL_INTERVAL).await;
    }
    failover.timeline.note("no more records; waiting for the last acknowledgements");
    let history = load.finish(STEP_TIMEOUT).await;
    timeline.note("reading everything back");
    display.show(brokers, &observer.now(), &load, timeline);
    let mut history = history.context("the producer or the consumer did not finish in time")?;
    history.log = tokio::time::timeout(STEP_TIMEOUT * 5, read_back(bootstrap, &load::partition()))
        .await
        .context("timed out reading the log back")??;
    let verdict = verdict::judge(&history);
    display.end();
    let faults = if arguments.freeze { "freezes" } else { "kills" };
    print!("{}", report(&verdict, faults, &pauses, &history));
    ensure!(verdict.is_good(), "the cluster did not keep its promises");
    ensure!(verdict.acknowledged > 0, "no record was acknowledged, so the run proves nothing");
    Ok(())
}

/// What one fault cost the producer and the consumer.
struct Pause {
    writes_ms: u64,
    reads_ms: u64,
}

/// The state of a running demo.
struct Failover<'a> {
    brokers: &'a mut [Broker],
    timeline: &'a mut Timeline,
    display: &'a mut Display,
    load: &'a Load,
    observer: &'a Observer,
}

impl Failover<'_> {
    /// Kills or freezes a broker, brings it back and waits for the full ISR.
    async fn fail_one(&mut self, target: Target, should_freeze: bool) -> anyhow::Result<Pause> {
        // On an overloaded machine, an election may be in progress without any fault.
        self.wait("a leader and all replicas in sync", |now, _| {
            now.leader.is_some() && now.isr.len() == usize::from(BROKERS)
        })
        .await?;
        let before = self.observer.now();
        let leader = before.leader.context("the partition has no leader")?;
        let victim = match target {
            Target::Leader => leader,
            Target::Controller => before.controller.context("there is no active controller")?,
            Target::Random => i32::try_from(random::u64() % u64::from(BROKERS)).expect("a small number") + 1,
        };
        let mut roles = vec![];
        roles.extend((before.leader == Some(victim)).then_some("leader"));
        roles.extend((before.controller == Some(victim)).then_some("controller"));
        let roles = if roles.is_empty() { String::new() } else { format!(" ({})", roles.join(", ")) };
        let index = self.brokers.iter().position(|b| i32::from(b.node_id()) == victim).context("an unknown broker")?;
        let fault_ms = self.timeline.now_ms();
        if should_freeze {
            self.brokers[index].set_paused(true);
            self.timeline.note(format!("froze broker {victim}{roles} with SIGSTOP"));
        } else {
            let pid = self.brokers[index].kill().await?;
            self.timeline.note(format!("killed broker {victim}{roles}, pid {pid}, with SIGKILL"));
        }
        if victim == leader {
            let elected = |now: &Observed, _: &Load| now.leader.is_some_and(|now| now != victim);
            self.wait("a new leader", elected).await?;
            let now = self.observer.now();
            let elected = now.leader.map_or("none".to_owned(), |leader| leader.to_string());
            self.timeline.note(format!("broker {elected} is elected leader, epoch {}", now.leader_epoch));
        }
        self.wait("writes to resume", |_, load| load.pause_after(fault_ms).is_some()).await?;
        let pause_ms = self.load.pause_after(fault_ms).context("writes have just resumed")?;
        self.timeline.note(format!("writes are acknowledged again; they paused for {pause_ms} ms"));
        self.wait("reads to resume", |_, load| load.read_pause_after(fault_ms).is_some()).await?;
        let reads_ms = self.load.read_pause_after(fault_ms).context("reads have just resumed")?;
        self.timeline.note(format!("the consumer receives records again; it paused for {reads_ms} ms"));
        self.wait("the ISR to shrink", |now, _| !now.isr.contains(&victim)).await?;
        self.timeline.note(format!("in-sync replicas: {:?}", self.observer.now().isr));
        self.run_for(DOWNTIME).await;
        if should_freeze {
            self.brokers[index].set_paused(false);
            self.timeline.note(format!("resumed broker {victim} with SIGCONT"));
        } else {
            self.brokers[index].restart().await?;
            self.timeline.note(format!("broker {victim} is started again"));
        }
        self.wait("the ISR to expand", |now, _| now.isr.len() == usize::from(BROKERS)).await?;
        self.timeline.note(format!("broker {victim} has caught up; in-sync replicas: {:?}", self.observer.now().isr));
        Ok(Pause { writes_ms: pause_ms, reads_ms })
    }

    /// Lets the load run.
    async fn run_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.tick().await;
        }
    }

    async fn wait(&mut self, what: &str, condition: impl Fn(&Observed, &Load) -> bool) -> anyhow::Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !condition(&self.observer.now(), self.load) {
            if let Some(failure) = self.load.failure() {
                bail!("{failure}");
            }
            if deadline < Instant::now() {
                self.display.show(self.brokers, &self.observer.now(), self.load, self.timeline);
                bail!("waited {} s for {what}", STEP_TIMEOUT.as_secs());
            }
            self.tick().await;
        }
        Ok(())
    }

    async fn tick(&mut self) {
        self.display.show(self.brokers, &self.observer.now(), self.load, self.timeline);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads the whole partition with a new consumer, independent of the one that ran during the kills.
async fn read_back(bootstrap: &str, partition: &TopicPartition) -> anyhow::Result<Vec<(i64, u64)>> {
    let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap));
    let ends = load::end_offsets(&mut consumer, &partition.topic).await?;
    let end = ends.get(partition).map_or(0, |end| end.0);
    consumer.assign([(partition.clone(), Start::Earliest)]);
    let mut log = Vec::new();
    while consumer.positions().get(partition).is_none_or(|next| next.0 < end) {
        for record in consumer.poll(Duration::from_millis(200)).await? {
            log.push((record.offset.0, load::number(&record)?));
        }
    }
    Ok(log)
}

fn median_and_longest(pauses_ms: impl Iterator<Item = u64>) -> String {
    let mut sorted = Vec::from_iter(pauses_ms);
    sorted.sort_unstable();
    let middle =
        [sorted.len().saturating_sub(1) / 2, sorted.len() / 2].map(|index| sorted.get(index).copied().unwrap_or(0));
    let median = (middle[0] + middle[1]) / 2;
    let longest = sorted.last().copied().unwrap_or(0);
    format!("median {median} ms, longest {longest} ms")
}

fn report(verdict: &verdict::Verdict, faults: &str, pauses: &[Pause], history: &verdict::History) -> String {
    let mut text = format!(
        "\nRecords are written to {TOPIC} with acks=all by an idempotent producer,\nto 3 replicas of which 2 must be in sync.\n\n"
    );
    text.push_str(&format!("  {faults:<42} {}\n", pauses.len()));
    let writes = median_and_longest(pauses.iter().map(|pause| pause.writes_ms));
    let reads = median_and_longest(pauses.iter().map(|pause| pause.reads_ms));
    text.push_str(&format!("  {:<42} {writes}\n  {:<42} {reads}\n", "writes paused", "reads paused"));
    text.push_str(&record_counts(verdict, history.log.len()));
    text.push_str(if verdict.is_good() {
        "\nNothing acknowledged was lost.\n"
    } else {
        "\nTHE CLUSTER DID NOT KEEP ITS PROMISES.\n"
    });
    text
}

/// The lines of a report that account for the records.
fn record_counts(verdict: &verdict::Verdict, read_back: usize) -> String {
    let mut text = format!("  {:<42} {}\n", "acknowledged", verdict.acknowledged);
    text.push_str(&format!("  {:<42} {}\n", "refused by the producer", verdict.refused));
    text.push_str(&format!("  {:<42} {}\n", "read back", read_back));
    for (problem, numbers) in verdict.problems() {
        let examples: Vec<String> = numbers.iter().take(5).map(ToString::to_string).collect();
        let examples =
            if examples.is_empty() { String::new() } else { format!("  (records {} ...)", examples.join(", ")) };
        text.push_str(&format!("  {problem:<42} {}{examples}\n", numbers.len()));
    }
    text
}
