//! The script of one case: write, stop, damage, start, heal, audit.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use vltava_sim::{Cluster, ClusterOptions, Exit};
use vltava_storage::SetAsideReason;

use crate::damage::SECOND;
use crate::damage::audit::{Served, check_equal, check_ready, has_continued, read_replicas};
use crate::damage::cases::{Case, Gap, Layout, Order, Stop};
use crate::damage::clients::{self, TRANSACTIONS, World};
use crate::damage::files::{Damage, Files, JOURNAL_DIR_KINDS, JOURNALS, METADATA, SEGMENT_KINDS, WHOLE_DISK};

pub const BROKERS: [i32; 3] = [1, 2, 3];
const CONTROLLER: i32 = 4;
const OFFSETS: &str = "__consumer_offsets";

/// Enough for an election and a registration, or for a session to expire.
const SHORT_GAP: Duration = Duration::from_secs(3);
const LONG_GAP: Duration = Duration::from_secs(75);
const TIMEOUT: Duration = Duration::from_secs(45);

/// How a case has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Healed,
    /// The damage changes nothing, as for the journal after a clean stop.
    Unchanged,
    /// The victim refused a directory that might not be its own, and healed once the operator had confirmed it.
    Refused,
    /// The victim acknowledged writes while the better logs were away. Their tails are set aside.
    Diverged,
}

struct Run {
    case: Case,
    cluster: Cluster,
    world: Rc<World>,
    victim: i32,
    outcome: Outcome,
    /// The partitions that acknowledged records after a long gap had ended the wait for a missing replica.
    continued: BTreeSet<(&'static str, i32)>,
}

/// Panics with a message of the form `symptom: detail` if the case fails.
pub fn run(case: Case) -> Outcome {
    let cluster = cluster(case);
    let victim = BROKERS[case.seed() as usize % 3];
    let mut run = Run { case, cluster, victim, world: Rc::default(), outcome: Outcome::Healed, continued: [].into() };
    run.world.is_emptying.set(case.is_emptied);
    let served = Rc::new(Cell::new(None));
    let world = Rc::clone(&run.world);
    let result = Rc::clone(&served);
    run.cluster.client("clients", async move {
        Box::pin(clients::write(&world)).await;
        result.set(Some(Box::pin(Served::read(&world)).await));
        std::future::pending().await
    });
    let backup = run.fill();
    run.stop();
    run.world.is_emptying.set(false);
    let intact = Files::read(&run.damaged_directory());
    let damaged = intact.damaged(case.kind, case.damage, &backup);
    if damaged == intact {
        return Outcome::Unchanged;
    }
    tracing::info!(victim, "damaging the disk");
    damaged.write(&run.damaged_directory());
    run.start();
    run.wait_for("the cluster does not heal", |run| check_ready(&run.cluster));
    run.world.is_over.set(true);
    let served = run.wait_for("the clients do not finish", |_| served.take().ok_or_else(String::new));
    run.audit(&served);
    read_replicas(run.cluster.view(victim).unwrap().broker().unwrap());
    let has_old_segments =
        SEGMENT_KINDS.contains(&case.kind) && matches!(case.damage, Damage::EarlierRun | Damage::SameRun);
    let rolled_back = run.continued.iter().filter(|_| has_old_segments);
    let rolled_back = Vec::from_iter(rolled_back.map(|(topic, index)| format!("{topic}-{index}")));
    run.wait_for("the replicas differ", |run| check_equal(&run.cluster, &run.world, victim, &rolled_back));
    run.outcome
}

impl Run {
    /// Writes several segments, and returns a copy of the victim's files from halfway.
    fn fill(&mut self) -> Files {
        self.wait_for("no transaction commits", |run| {
            run.world.committed.borrow().first().cloned().ok_or_else(String::new)
        });
        if self.case.is_emptied {
            BROKERS.into_iter().for_each(|broker| self.cluster.kill(broker));
            self.advance(SHORT_GAP);
            BROKERS.into_iter().for_each(|broker| self.cluster.restart(broker));
            self.wait_for("the intact brokers do not return", |run| check_ready(&run.cluster));
            self.advance(SHORT_GAP);
        }
        let restarts = self.case.damage == Damage::EarlierRun;
        if restarts {
            self.shut_down(self.victim);
        }
        let backup = Files::read(&self.damaged_directory());
        if restarts {
            self.cluster.restart(self.victim);
            self.wait_for("an intact broker does not return", |run| check_ready(&run.cluster));
        }
        // While the metadata is idle, the first broker to crash has no evidence of a rollback. It needs all voters.
        if (self.case.stop, self.case.gap) != (Stop::Crash, Gap::Short) {
            self.world.wanted_topics.borrow_mut().push("after-backup");
        }
        self.advance(SHORT_GAP);
        backup
    }

    fn stop(&mut self) {
        let order = self.brokers(self.case.stop_order);
        for (position, &broker) in order.iter().enumerate() {
            if order[position + 1..] == [self.victim] {
                self.world.is_victim_alone.set(true);
                self.advance(SECOND);
            }
            match self.case.stop {
                Stop::Clean => self.shut_down(broker),
                Stop::Outage | Stop::Crash => self.cluster.crash(broker),
            }
            if position == 0 {
                self.world.wanted_topics.borrow_mut().push("after-first-stop");
            }
            match self.case.stop {
                Stop::Clean => self.advance(SECOND),
                Stop::Crash => self.advance(SHORT_GAP),
                Stop::Outage => {}
            }
        }
        self.world.is_victim_alone.set(false);
        self.cluster.disks(self.victim).iter().for_each(|disk| disk.restore_power());
    }

    /// The long gap comes when the fewest brokers run that can elect a leader.
    fn start(&mut self) {
        let order = self.brokers(self.case.start_order);
        let late = if self.case.layout == Layout::Controller { 1 } else { 2 }.min(order.len() - 1);
        self.world.is_paused.set(self.case.gap == Gap::Idle);
        let mut acknowledged = None;
        for (position, &broker) in order.iter().enumerate() {
            if position == late && self.case.gap != Gap::Short {
                self.world.is_slow.set(true);
                self.advance(LONG_GAP - SHORT_GAP);
                self.world.is_slow.set(false);
                if order[..late].contains(&self.victim) {
                    acknowledged = Some(self.world.records.borrow().len());
                }
            }
            if position > 0 {
                self.advance(SHORT_GAP);
            }
            self.cluster.restart(broker);
        }
        // The last broker compares its logs with the leaders' only once it has registered.
        self.advance(SECOND);
        if let Some(acknowledged) = acknowledged {
            self.continued.extend(self.world.records.borrow()[acknowledged..].iter().map(|record| record.partition));
            // A coordinator also writes without a client, when it aborts an expired transaction.
            let topics = [TRANSACTIONS, OFFSETS].into_iter().filter(|topic| has_continued(&self.cluster, topic));
            self.continued.extend(topics.map(|topic| (topic, 0)));
        }
        if self.world.is_paused.get() {
            self.wait_for("the cluster does not heal", |run| check_ready(&run.cluster));
            self.world.is_paused.set(false);
        }
    }

    fn audit(&mut self, served: &Served) {
        let directories = BROKERS.into_iter().flat_map(|broker| self.log_directories(broker));
        let disks: Vec<Files> = directories.map(|directory| Files::read(&directory)).collect();
        for record in self.world.records.borrow().iter().filter(|record| !served.contains(record)) {
            let place = format!("{:?} at offset {}, victim {}", record.partition, record.offset, self.victim);
            let is_replaced = record.partition.0.starts_with("compacted") && record.key == clients::REPEATED_KEY;
            let is_kept = is_replaced || disks.iter().any(|files| files.has_set_aside(&record.value));
            assert!(is_kept, "a record is lost: {place}");
            assert!(self.continued.contains(&record.partition), "a record is no longer served: {place}");
            self.outcome = Outcome::Diverged;
        }
        for record in self.world.records.borrow().iter().filter(|record| !self.continued.contains(&record.partition)) {
            let is_new = self.world.emptied.borrow().get(&record.partition) < Some(&record.offset);
            assert!(
                is_new,
                "an offset is used again: {:?} at {}, victim {}",
                record.partition, record.offset, self.victim
            );
        }
        for partition in self.world.sequence_errors.borrow().iter() {
            assert!(self.case.gap == Gap::Long, "a producer's sequence is lost: {partition:?}");
        }
        served.check_duplicates();
        let is_set_aside = |topic, value: &[u8]| {
            self.continued.contains(&(topic, 0)) && disks.iter().any(|files| files.has_set_aside(value))
        };
        served.check_transactions(&self.world, |value| is_set_aside(TRANSACTIONS, value));
        served.check_groups(|key| is_set_aside(OFFSETS, key));
        let image = self.cluster.view(self.victim).unwrap().image();
        for topic in self.world.created_topics.borrow().iter() {
            assert!(image.topic_id(topic).is_some(), "a topic is lost: {topic}");
        }
    }

    fn shut_down(&mut self, broker: i32) {
        self.cluster.request_shutdown(broker);
        self.wait_for("a broker does not stop", |run| run.cluster.exit_status(broker).ok_or_else(String::new));
        self.cluster.kill(broker);
    }

    fn wait_for<T>(&mut self, symptom: &str, condition: impl Fn(&Self) -> Result<T, String>) -> T {
        let deadline = self.cluster.elapsed() + TIMEOUT;
        loop {
            self.advance(SECOND / 10);
            match condition(self) {
                Ok(value) => return value,
                Err(detail) => {
                    assert!(self.cluster.elapsed() < deadline, "{symptom}: victim {}, {detail}", self.victim)
                }
            }
        }
    }

    fn advance(&mut self, duration: Duration) {
        let end = self.cluster.elapsed() + duration;
        while self.cluster.elapsed() < end {
            self.cluster.step().unwrap();
            for broker in BROKERS {
                if let Some(Exit::Failed(reason)) = self.cluster.exit_status(broker) {
                    self.on_failure(broker, &reason);
                }
            }
        }
        let log_dirs = self.cluster.view(self.victim).and_then(|view| Some(view.broker()?.replicas.log_dirs()));
        if log_dirs.is_some_and(|log_dirs| log_dirs.iter().any(|log_dir| !log_dir.online))
            && let Ok(survey) = vltava_storage::Survey::of(&self.damaged_directory())
        {
            let text = vltava_host::fs::read(self.damaged_directory().join("meta.properties")).unwrap_or_default();
            if survey.has_malformed_meta_properties && self.case.kind == WHOLE_DISK {
                self.on_failure(self.victim, "it runs without the directory of a malformed meta.properties");
            } else if matches!(text.strip_prefix(b"version="), Some([b'3'..=b'9', b'\n', ..])) {
                // A flipped bit has raised the version, and a broker must leave a later release's directory alone.
                self.on_failure(self.victim, "it runs without the directory of a meta.properties of a later version");
            }
        }
    }

    /// A broker may stop only if it cannot tell whose directory it has. The operator then confirms it.
    fn on_failure(&mut self, broker: i32, reason: &str) {
        let Case { kind, damage, .. } = self.case;
        let is_ambiguous = damage == Damage::Corrupt && [WHOLE_DISK, "meta.properties"].contains(&kind);
        let is_expected = is_ambiguous && broker == self.victim;
        assert!(is_expected && reason.contains("meta.properties"), "a broker stops: broker {broker}: {reason}");
        self.outcome = Outcome::Refused;
        self.cluster.kill(broker);
        let name = if reason.contains("quorum rejoin") { METADATA } else { "meta.properties" };
        vltava_storage::set_aside(&self.damaged_directory().join(name), SetAsideReason::Metadata).expect(reason);
        self.cluster.restart(broker);
    }

    fn brokers(&self, order: Order) -> Vec<i32> {
        order.chars().map(|role| BROKERS[(self.victim as usize + "abv".find(role).unwrap()) % 3]).collect()
    }

    /// The first one holds the metadata log.
    fn log_directories(&self, broker: i32) -> Vec<PathBuf> {
        (0..self.cluster.disks(broker).len()).map(|disk| vltava_sim::log_dir(broker, disk).into()).collect()
    }

    fn damaged_directory(&self) -> PathBuf {
        let is_data_disk = self.case.layout == Layout::Jbod && !self.case.kind.starts_with("metadata-");
        self.log_directories(self.victim).swap_remove(usize::from(is_data_disk))
    }
}

fn cluster(case: Case) -> Cluster {
    let nodes = if case.layout == Layout::Controller { 4 } else { 3 };
    let cluster = Cluster::new(&ClusterOptions {
        brokers: nodes,
        voters: if case.layout == Layout::Controller { 0 } else { 3 },
        data_disks: if case.layout == Layout::Jbod { 2 } else { 0 },
        duration: 600 * SECOND,
        tick: Duration::from_millis(10),
        allows_broker_failures: true,
        properties: properties(&[
            ("auto.create.topics.enable", "false"),
            ("min.insync.replicas", "2"),
            ("log.roll.ms", "1200"),
            ("log.index.interval.bytes", "200"),
            ("log.cleaner.backoff.ms", "1000"),
            ("log.cleaner.min.cleanable.ratio", "0.2"),
            ("log.flush.offset.checkpoint.interval.ms", ["2000", "60000"][case.seed() as usize / 3 % 2]),
            ("replica.high.watermark.checkpoint.interval.ms", ["2000", "5000"][case.seed() as usize / 3 % 2]),
            ("replica.lag.time.max.ms", "5000"),
            // The victim leads again after it has healed.
            ("leader.imbalance.check.interval.seconds", "1"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("vltava.scrub.interval.ms", "20000"),
            ("vltava.disk.reserve.bytes", "65536"),
            ("vltava.metadata.reserve.bytes", "65536"),
            ("vltava.metadata.snapshot.interval.entries", "15"),
        ]),
        ..ClusterOptions::new(case.seed())
    });
    for broker in BROKERS.into_iter().filter(|_| JOURNAL_DIR_KINDS.contains(&case.kind)) {
        let damaged = vltava_sim::log_dir(broker, usize::from(case.layout == Layout::Jbod));
        cluster.configure(broker, properties(&[("vltava.journal.dir", &format!("{damaged}/{JOURNALS}"))]));
    }
    if case.layout == Layout::Controller {
        let voters = ("controller.quorum.voters", "4@broker-4:9093");
        for broker in BROKERS {
            cluster.configure(broker, properties(&[voters]));
        }
        let listeners =
            [("listeners", "CONTROLLER://0.0.0.0:9093"), ("advertised.listeners", "CONTROLLER://broker-4:9093")];
        cluster
            .configure(CONTROLLER, properties(&[voters, ("process.roles", "controller"), listeners[0], listeners[1]]));
    }
    cluster
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}
