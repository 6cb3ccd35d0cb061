//! With `flush`, `acks=all` and no unclean election, faults that damage no disk need no alarm and no manual step.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use vltava_client::{Admin, Client, Options};
use vltava_host::fs;
use vltava_protocol::set_aside::decode_last_copies;
use vltava_sim::long_run::LIVENESS_LIMIT;
use vltava_sim::{Cluster, ClusterOptions, History, InFlight, Producer, read_to_end, wait_until_in_sync};
use vltava_storage::SetAsideReason;
use vltava_testing::alone;

use super::{BOOTSTRAP, BROKERS, Run, SECOND, check, directory, with_controller};

/// Each has one partition and this `min.insync.replicas`. With 1, the last broker to fail may commit records alone.
const TOPICS: [(&str, &str); 4] = [("a", "2"), ("b", "2"), ("c", "2"), ("d", "1")];

const ROUNDS: u64 = 3;

/// A broker updates its alarms when it sweeps its set-aside data.
const SWEEP_INTERVAL: Duration = SECOND;

/// The marker in a set-aside item whose records the partition has lost.
const LOST_RECORDS_FILE: &str = "vltava-has-lost-records";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Shutdown,
    Kill,
    PowerLoss,
    Pause,
    Isolation,
}

const FAULTS: [Fault; 5] = [Fault::Shutdown, Fault::Kill, Fault::PowerLoss, Fault::Pause, Fault::Isolation];

impl Fault {
    fn inject(self, cluster: &mut Cluster, broker: i32) {
        match self {
            Self::Shutdown => cluster.request_shutdown(broker),
            Self::Kill => cluster.kill(broker),
            Self::PowerLoss => cluster.crash(broker),
            Self::Pause => cluster.pause(broker),
            Self::Isolation => cluster.isolate(broker),
        }
    }

    fn heal(self, cluster: &mut Cluster, broker: i32) {
        match self {
            Self::Shutdown | Self::Kill | Self::PowerLoss => cluster.restart(broker),
            Self::Pause => cluster.resume(broker),
            Self::Isolation => cluster.heal(broker, InFlight::Lost),
        }
    }
}

/// One round's fault.
#[derive(Clone, Copy, Debug)]
struct Outage {
    fault: Fault,
    brokers: usize,
    /// Whether the brokers fail seconds apart, or at once.
    is_staggered: bool,
}

impl Outage {
    /// The first ten numbers give each fault of all brokers with both timings. Later ones also spare one or two brokers.
    fn numbered(number: usize) -> Self {
        Self {
            fault: FAULTS[number % FAULTS.len()],
            brokers: [3, 2, 3, 1][number / (2 * FAULTS.len()) % 4],
            is_staggered: number % 2 == 1,
        }
    }

    /// Returns when the fault is over. The brokers return in another order, up to seconds apart.
    async fn run(self, run: &mut Run) {
        let Self { fault, brokers, is_staggered } = self;
        let victims = run.shuffled()[..brokers].to_vec();
        for group in victims.chunks(if is_staggered { 1 } else { brokers }) {
            let failing = group.to_vec();
            run.operator.act(move |cluster| failing.into_iter().for_each(|broker| fault.inject(cluster, broker))).await;
            if fault == Fault::Shutdown {
                for &broker in group {
                    run.operator.until_exited(broker).await;
                }
            }
            run.pause(5 * SECOND).await;
        }
        for broker in run.shuffled().into_iter().filter(|broker| victims.contains(broker)) {
            run.operator.act(move |cluster| fault.heal(cluster, broker)).await;
            run.pause(3 * SECOND).await;
        }
    }
}

/// A producer that nearly always has a write in flight, so that a fault leaves the replicas with different tails.
struct Writer {
    topic: &'static str,
    history: Arc<Mutex<History>>,
    is_stopping: Rc<Cell<bool>>,
    task: JoinHandle<()>,
}

impl Writer {
    async fn start(topic: &'static str, min_insync_replicas: &str) -> turmoil::Result<Self> {
        let configs = [("min.insync.replicas", min_insync_replicas)];
        Client::new(BOOTSTRAP, Options::default()).create_topic(topic, 1, 3, &configs).await?;
        let history = Arc::default();
        let is_stopping = Rc::new(Cell::new(false));
        let mut producer = Producer::open(BOOTSTRAP, topic, Arc::clone(&history)).await?;
        let must_stop = Rc::clone(&is_stopping);
        let task = spawn_local(async move {
            while !must_stop.get() {
                producer.send().await.expect("every error is retriable");
                sleep(SECOND / 200).await;
            }
        });
        Ok(Self { topic, history, is_stopping, task })
    }

    /// Waits until a further write is acknowledged, and all replicas are in sync.
    async fn until_healed(&self) -> turmoil::Result {
        let count = || self.history.lock().unwrap().acknowledged.len();
        let before = count();
        while count() == before {
            sleep(SECOND / 10).await;
        }
        wait_until_in_sync(BOOTSTRAP, self.topic).await
    }

    /// Every acknowledged record is served once.
    async fn audit(self) -> turmoil::Result {
        self.is_stopping.set(true);
        self.task.await?;
        let read = read_to_end(BOOTSTRAP, self.topic).await?;
        let mut history = self.history.lock().unwrap();
        history.read = read;
        let violations = history.violations();
        if violations.is_empty() { Ok(()) } else { Err(format!("{}: {violations:?}", self.topic).into()) }
    }
}

/// Waits until every partition takes writes and is in sync, and every broker is ready and asks for no operator.
async fn until_healed(run: &Run, writers: &[Writer]) -> turmoil::Result {
    let problems = || run.operator.act(|cluster| health_problems(cluster));
    let healed = async {
        for writer in writers {
            writer.until_healed().await?;
        }
        while !problems().await.is_empty() {
            sleep(SECOND / 10).await;
        }
        Ok(())
    };
    match timeout(LIVENESS_LIMIT, healed).await {
        Ok(result) => result,
        Err(_) => Err(format!("the cluster does not heal, and its brokers report {:?}", problems().await).into()),
    }
}

/// What `/readyz` reports, which includes each partition that waits for an operator.
fn health_problems(cluster: &Cluster) -> Vec<(i32, String)> {
    let of_broker = |broker| match cluster.view(broker).map(|view| view.health()) {
        Some(health) => health.problem.into_iter().chain(health.warnings).collect(),
        None => vec![format!("not running: {:?}", cluster.exit_status(broker))],
    };
    BROKERS.into_iter().flat_map(|broker| of_broker(broker).into_iter().map(move |text| (broker, text))).collect()
}

/// The brokers' data-loss alarms after their next sweeps. The count of last copies is the one that the doctor reads.
async fn alarms(run: &Run) -> turmoil::Result<Vec<String>> {
    sleep(3 * SWEEP_INTERVAL).await;
    let mut alarms = vec![];
    for broker in BROKERS {
        for described in Admin::new(BOOTSTRAP, Options::default(), LIVENESS_LIMIT).describe_log_dirs(broker).await? {
            if let count @ 1.. = decode_last_copies(&described.unknown_tagged_fields) {
                alarms.push(format!("broker {broker} has last copies: {count}"));
            }
        }
        let find_markers = move |_: &mut Cluster| {
            let entries = fs::read_dir(directory(broker)).unwrap();
            let markers = entries.map(|entry| entry.unwrap().path().join(LOST_RECORDS_FILE));
            Vec::from_iter(markers.filter(|marker| fs::metadata(marker).is_ok()))
        };
        alarms.extend(run.operator.act(find_markers).await.iter().map(|marker| marker.display().to_string()));
    }
    Ok(alarms)
}

/// A dedicated controller outlives the brokers, and fences them one by one.
fn layout(options: &mut ClusterOptions) {
    options.duration = 1_200 * SECOND;
    options.properties.insert("log.retention.check.interval.ms".to_owned(), SWEEP_INTERVAL.as_millis().to_string());
    // The producers' timestamps are from 1970.
    options.properties.insert("log.retention.ms".to_owned(), "-1".to_owned());
    if options.seed % 2 == 1 {
        with_controller(options);
    }
}

#[test]
fn faults_that_damage_no_disk_raise_no_alarm() {
    alone(|| {
        check(layout, |mut run, seed| async move {
            let mut writers = vec![];
            for (topic, min_insync_replicas) in TOPICS {
                writers.push(Writer::start(topic, min_insync_replicas).await?);
            }
            until_healed(&run, &writers).await?;
            for round in 0..ROUNDS {
                let outage = Outage::numbered((seed * ROUNDS + round) as usize);
                run.pause(SECOND).await;
                outage.run(&mut run).await;
                until_healed(&run, &writers).await.map_err(|error| format!("after {outage:?}: {error}"))?;
                let alarms = alarms(&run).await?;
                assert!(alarms.is_empty(), "seed {seed}, after {outage:?}: {alarms:?}");
            }
            for writer in writers {
                writer.audit().await?;
            }
            run.audit(LIVENESS_LIMIT).await
        });
    });
}

/// Shows that the test above can see an alarm.
#[test]
fn unexplained_set_aside_data_raises_an_alarm() {
    alone(|| {
        check(layout, |mut run, _| async move {
            let broker = run.shuffled()[0];
            let plant = move |_: &mut Cluster| {
                let file = directory(broker).join("unexplained");
                fs::write(&file, b"records").unwrap();
                vltava_storage::set_aside(&file, SetAsideReason::Unknown).unwrap();
            };
            run.operator.act(plant).await;
            assert_eq!(alarms(&run).await?, [format!("broker {broker} has last copies: 1")]);
            Ok(())
        });
    });
}
