//! Single-fault scenarios: three brokers, one partition, one producer and one consumer.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::cluster::{Cluster, ClusterOptions, InFlight};
use crate::history::History;
use crate::workload::{Producer, acts_as_leader, find_controller, find_leader, read_to_end, tail, wait_until_in_sync};

const TOPIC: &str = "events";

const BROKERS: i32 = 3;

/// How long to wait for a disk's scheduled power failure before cutting the power anyway.
const POWER_FAILURE_TIMEOUT: Duration = Duration::from_millis(50);

/// The pause between two writes: long enough to keep a run cheap, and short enough that a fault hits writes in flight.
const PACE: Duration = Duration::from_millis(5);

/// An isolated broker must stop acting as leader within this time. It covers the broker's session, and before that its
/// quorum lease if it was also the controller.
const MAX_ZOMBIE_TIME: Duration = Duration::from_millis(2500);

/// Values that must be acknowledged once the fault is over.
const VALUES_AFTER_HEALING: usize = 30;

/// What happens to the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The broker stops at once, loses some or all of its unsynced data, and restarts later.
    PowerLoss,
    /// The broker is partitioned from the other brokers. Clients still reach it.
    Isolation(InFlight),
    /// The broker is partitioned from all brokers and clients.
    Disconnection(InFlight),
}

/// The brokers that the fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    PartitionLeader,
    /// The leader of the metadata quorum, which may lead the partition too.
    Controller,
    /// The partition's leader and the next broker, at once.
    LeaderAndAnother,
    /// All brokers at once.
    Everyone,
}

impl Victim {
    fn brokers(self, leader: i32, controller: i32) -> Vec<i32> {
        match self {
            Self::PartitionLeader => vec![leader],
            Self::Controller => vec![controller],
            Self::LeaderAndAnother => vec![leader, leader % BROKERS + 1],
            Self::Everyone => (1..=BROKERS).collect(),
        }
    }
}

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub fault: Fault,
    pub victim: Victim,
    /// The fault begins `delay` after this many values have been acknowledged.
    pub values_before: usize,
    pub delay: Duration,
    /// The duration of the fault.
    pub duration: Duration,
    /// `vltava.durability`: `flush` or `page-cache`.
    pub durability: &'static str,
    /// The power fails during this change to the victim's disk, counting from the start of the fault.
    pub power_fails_at_change: Option<u64>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub history: History,
    /// Whether the partition leader was also the controller when the fault began.
    pub led_both: bool,
    /// The time from healing until every broker reported all replicas in sync.
    pub recovery: Duration,
}

impl Scenario {
    /// A fault that begins after 20 values and lasts long enough for every broker to detect it.
    #[must_use]
    pub fn new(seed: u64, fault: Fault, victim: Victim) -> Self {
        let delay = Duration::from_millis(7);
        let duration = Duration::from_secs(8);
        Self {
            seed,
            fault,
            victim,
            values_before: 20,
            delay,
            duration,
            durability: "flush",
            power_fails_at_change: None,
        }
    }

    /// A fault whose kind, victim, start and duration are derived from the seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        vltava_host::random::seed(seed);
        let draw = |below: u64| vltava_host::random::u64() % below;
        let fault = [
            Fault::PowerLoss,
            Fault::Isolation(InFlight::Delivered),
            Fault::Isolation(InFlight::Lost),
            Fault::Disconnection(InFlight::Delivered),
            Fault::Disconnection(InFlight::Lost),
        ][draw(5) as usize];
        let victim = [Victim::PartitionLeader, Victim::Controller][draw(2) as usize];
        let power_fails_at_change = (draw(2) == 0).then(|| 1 + draw(20));
        Self { fault, victim, power_fails_at_change, ..Self::random_timing(seed) }
    }

    /// A simultaneous power loss at a time derived from the seed. It hits all brokers in `flush` mode, or all but one
    /// in `page-cache` mode.
    #[must_use]
    pub fn power_loss_from_seed(seed: u64) -> Self {
        let timing = Self::random_timing(seed);
        let draw = |below: u64| vltava_host::random::u64() % below;
        let (victim, durability) =
            [(Victim::Everyone, "flush"), (Victim::LeaderAndAnother, "page-cache")][draw(2) as usize];
        let power_fails_at_change = (draw(2) == 0).then(|| 1 + draw(20));
        Self { fault: Fault::PowerLoss, victim, durability, power_fails_at_change, ..timing }
    }

    fn random_timing(seed: u64) -> Self {
        vltava_host::random::seed(!seed);
        let draw = |below: u64| vltava_host::random::u64() % below;
        let values_before = 5 + draw(40) as usize;
        let delay = Duration::from_millis(draw(60));
        // Some faults end before any timeout detects them.
        let duration = Duration::from_millis([draw(1000), 1000 + draw(3000), 4000 + draw(4000)][draw(3) as usize]);
        Self { values_before, delay, duration, ..Self::new(seed, Fault::None, Victim::PartitionLeader) }
    }

    /// Produces and consumes throughout the fault, waits until all replicas are in sync again, and reads everything
    /// back. Panics on a violation.
    #[must_use]
    pub fn run(self) -> Outcome {
        let history = Arc::new(Mutex::new(History::default()));
        let stage = Arc::new(Mutex::new(Stage::Before));
        let mut options = ClusterOptions::new(self.seed);
        options.properties.insert("vltava.durability".to_owned(), self.durability.to_owned());
        let mut cluster = Cluster::new(&options);
        cluster.client("client", client(self, cluster.bootstrap(), Arc::clone(&history), Arc::clone(&stage)));
        cluster.client("consumer", consume(cluster.bootstrap(), Arc::clone(&history), Arc::clone(&stage)));
        cluster.client("prober", probe(self, cluster.addresses(), Arc::clone(&stage)));
        let mut led_both = false;
        let mut victims = Vec::new();
        let mut recovery = Duration::ZERO;
        loop {
            let is_over = cluster.step().unwrap_or_else(|error| {
                let count = history.lock().expect("the lock is not poisoned").acknowledged.len();
                let stage = *stage.lock().expect("the lock is not poisoned");
                panic!("{self:?} is stuck at {stage:?} with {count} values acknowledged: {error}")
            });
            if is_over {
                break;
            }
            let now = cluster.elapsed();
            let mut stage = stage.lock().expect("the lock is not poisoned");
            match *stage {
                Stage::Chosen { leader, controller, at } if now >= at + self.delay => {
                    led_both = leader == controller;
                    victims = self.victim.brokers(leader, controller);
                    tracing::info!(?now, ?victims, fault = ?self.fault, led_both, "injecting the fault");
                    *stage = match self.power_fails_at_change {
                        Some(change) if self.fault == Fault::PowerLoss => {
                            cluster.fail_power_at(victims[0], 0, change);
                            Stage::PowerFailing { until: now + POWER_FAILURE_TIMEOUT }
                        }
                        _ => self.inject(&mut cluster, &victims),
                    };
                }
                Stage::PowerFailing { until } if now >= until || cluster.is_without_power(victims[0]) => {
                    *stage = self.inject(&mut cluster, &victims);
                }
                Stage::Injected { at, .. } if now >= at + self.duration => {
                    for victim in &victims {
                        self.fault.heal(&mut cluster, *victim);
                    }
                    tracing::info!(?now, ?victims, "healed the fault");
                    *stage = Stage::Healed { at: now };
                }
                Stage::InSync { healed_at, at } => recovery = at - healed_at,
                _ => {}
            }
        }
        let history = history.lock().expect("the lock is not poisoned").clone();
        let violations = history.violations();
        let shown = &violations[..violations.len().min(5)];
        assert!(violations.is_empty(), "{self:?}: {} violations, first {shown:?}", violations.len());
        Outcome { history, led_both, recovery }
    }

    fn inject(self, cluster: &mut Cluster, victims: &[i32]) -> Stage {
        for victim in victims {
            self.fault.inject(cluster, *victim);
        }
        Stage::Injected { victim: victims[0], at: cluster.elapsed() }
    }
}

impl Fault {
    fn inject(self, cluster: &mut Cluster, victim: i32) {
        match self {
            Self::None => {}
            Self::PowerLoss => cluster.crash(victim),
            Self::Isolation(_) => cluster.isolate(victim),
            Self::Disconnection(_) => cluster.disconnect(victim),
        }
    }

    fn heal(self, cluster: &mut Cluster, victim: i32) {
        match self {
            Self::None => {}
            Self::PowerLoss => cluster.restart(victim),
            Self::Isolation(in_flight) | Self::Disconnection(in_flight) => cluster.heal(victim, in_flight),
        }
    }
}

/// The progress of a run. Times are simulated time since the start.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Before,
    Chosen {
        leader: i32,
        controller: i32,
        at: Duration,
    },
    /// The power of the first victim's disk is about to fail.
    PowerFailing {
        until: Duration,
    },
    /// The fault is active. `victim` is its first victim.
    Injected {
        victim: i32,
        at: Duration,
    },
    Healed {
        at: Duration,
    },
    InSync {
        healed_at: Duration,
        at: Duration,
    },
    Over,
}

async fn client(
    scenario: Scenario,
    bootstrap: String,
    history: Arc<Mutex<History>>,
    stage: Arc<Mutex<Stage>>,
) -> turmoil::Result {
    let set = |next| *stage.lock().expect("the lock is not poisoned") = next;
    let get = || *stage.lock().expect("the lock is not poisoned");
    let mut producer = Producer::open(&bootstrap, TOPIC, Arc::clone(&history)).await?;
    wait_until_in_sync(&bootstrap, TOPIC).await?;
    for _ in 0..scenario.values_before {
        producer.send().await?;
        tokio::time::sleep(PACE).await;
    }
    let leader = find_leader(&bootstrap, TOPIC).await?;
    let controller = find_controller(&bootstrap).await?;
    set(Stage::Chosen { leader, controller, at: now() });
    let healed_at = loop {
        producer.send().await?;
        tokio::time::sleep(PACE).await;
        if let Stage::Healed { at } = get() {
            break at;
        }
    };
    for _ in 0..VALUES_AFTER_HEALING {
        producer.send().await?;
        tokio::time::sleep(PACE).await;
    }
    wait_until_in_sync(&bootstrap, TOPIC).await?;
    set(Stage::InSync { healed_at, at: now() });
    producer.send().await?;
    let read = read_to_end(&bootstrap, TOPIC).await?;
    history.lock().expect("the lock is not poisoned").read = read;
    set(Stage::Over);
    Ok(())
}

async fn consume(bootstrap: String, history: Arc<Mutex<History>>, stage: Arc<Mutex<Stage>>) -> turmoil::Result {
    let is_over = async {
        while !matches!(*stage.lock().expect("the lock is not poisoned"), Stage::Over) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        biased;
        () = is_over => Ok(()),
        consumed = tail(&bootstrap, TOPIC, history) => consumed,
    }
}

/// Checks that an isolated broker stops acting as leader once its session has expired.
async fn probe(scenario: Scenario, addresses: Vec<String>, stage: Arc<Mutex<Stage>>) -> turmoil::Result {
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let current = *stage.lock().expect("the lock is not poisoned");
        match current {
            Stage::Over => return Ok(()),
            Stage::Injected { victim, at } if matches!(scenario.fault, Fault::Isolation(_)) => {
                if now() < at + MAX_ZOMBIE_TIME || now() + Duration::from_millis(100) > at + scenario.duration {
                    continue;
                }
                let address = &addresses[usize::try_from(victim - 1).expect("broker ids start at 1")];
                if acts_as_leader(address, TOPIC).await? {
                    return Err(format!("broker {victim} still leads {:?} after its isolation", now() - at).into());
                }
            }
            _ => {}
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().expect("clients run on simulated hosts")
}
