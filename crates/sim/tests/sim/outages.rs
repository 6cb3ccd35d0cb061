//! Nodes that never return, cloned machines and rolled-back metadata, with default settings.
//! `VLTAVA_OUTAGE_SEEDS` sets the number of seeds.

mod alarms;
mod interrupted_starts;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::admin::{EARLIEST, ElectionType};
use vltava_client::{Admin, Client, Options};
use vltava_host::random::Generator;
use vltava_sim::{ClusterOptions, Exit, History, Producer, find_leader, read_to_end, show_events, wait_until_in_sync};
use vltava_storage::SetAsideReason;
use vltava_testing::alone;
use vltava_types::{BrokerId, Offset};

use crate::damage::files::{Files, METADATA};
use crate::operator::{self, Operator};

const BOOTSTRAP: &str = "broker-1:9092,broker-2:9092,broker-3:9092";
const SECOND: Duration = Duration::from_secs(1);
const BROKERS: [i32; 3] = [1, 2, 3];

/// The dedicated controller, or the machine of a clone.
const FOURTH: i32 = 4;

struct Run {
    operator: Rc<Operator>,
    random: Generator,
    producer: Producer,
    history: Arc<Mutex<History>>,
}

impl Run {
    fn shuffled(&mut self) -> Vec<i32> {
        let mut left = BROKERS.to_vec();
        (1..=3).rev().map(|count| left.remove(self.random.below(count) as usize)).collect()
    }

    async fn pause(&mut self, longest: Duration) {
        sleep(Duration::from_millis(self.random.below(longest.as_millis() as u64))).await;
    }

    async fn write(&mut self) -> turmoil::Result {
        for _ in 0..=self.random.below(4) {
            self.producer.send().await?;
        }
        Ok(())
    }

    async fn stop(&self, node: i32) {
        self.operator.act(move |cluster| cluster.request_shutdown(node)).await;
        self.operator.until_exited(node).await;
    }

    async fn start(&self, node: i32) {
        self.operator.act(move |cluster| cluster.restart(node)).await;
    }

    /// Every acknowledged record is served once, and writes go on.
    async fn audit(&mut self, limit: Duration) -> turmoil::Result {
        timeout(limit, self.write()).await.map_err(|_| "the partition takes no writes")??;
        let read = read_to_end(BOOTSTRAP, "t").await?;
        let mut history = self.history.lock().unwrap();
        history.read = read;
        let violations = history.violations();
        if violations.is_empty() { Ok(()) } else { Err(format!("{violations:?}").into()) }
    }
}

fn directory(node: i32) -> PathBuf {
    vltava_sim::log_dir(node, 0).into()
}

/// Runs the scenario after some writes to the partition `t-0`, which has the first three brokers as replicas.
fn check<F: Future<Output = turmoil::Result> + 'static>(layout: fn(&mut ClusterOptions), scenario: fn(Run, u64) -> F) {
    show_events();
    for seed in 0..std::env::var("VLTAVA_OUTAGE_SEEDS").map_or(4, |seeds| seeds.parse().expect("a number")) {
        let mut options = ClusterOptions::new(seed);
        (options.tick, options.duration, options.allows_broker_failures) = (SECOND / 200, 400 * SECOND, true);
        layout(&mut options);
        let has_spare = options.brokers == 4;
        operator::run(&options, |operator| async move {
            if has_spare {
                operator.act(|cluster| cluster.kill(FOURTH)).await;
            }
            while Client::new(BOOTSTRAP, Options::default()).create_topic("t", 1, 3, &[]).await.is_err() {
                sleep(SECOND / 10).await;
            }
            wait_until_in_sync(BOOTSTRAP, "t").await?;
            let history = Arc::default();
            let producer = Producer::open(BOOTSTRAP, "t", Arc::clone(&history)).await?;
            let mut run = Run { operator, random: Generator::new(seed), producer, history };
            run.write().await?;
            sleep(SECOND).await;
            scenario(run, seed).await
        });
    }
}

fn with_controller(options: &mut ClusterOptions) {
    (options.voters, options.controllers) = (0, 1);
}

/// With a dedicated controller, which fences the brokers one by one, a single broker returns.
#[test]
fn a_partition_returns_without_the_nodes_that_never_do() {
    alone(|| {
        let layout = |options: &mut ClusterOptions| {
            if options.seed % 2 == 1 {
                with_controller(options);
            }
        };
        check(layout, |mut run, seed| async move {
            for broker in run.shuffled() {
                run.operator.act(move |cluster| cluster.crash(broker)).await;
                run.pause(SECOND / 3).await;
            }
            run.pause(5 * SECOND).await;
            for broker in run.shuffled().into_iter().take(if seed % 2 == 1 { 1 } else { 2 }) {
                run.start(broker).await;
                run.pause(5 * SECOND).await;
            }
            run.audit(if seed % 2 == 1 { 70 * SECOND } else { 20 * SECOND }).await
        });
    });
}

#[test]
fn a_clone_of_a_running_voter_stops() {
    alone(|| {
        check(
            |options| options.brokers = 4,
            |mut run, _| async move {
                let original = run.shuffled()[0];
                let copy = run.operator.act(move |_| Files::read(&directory(original))).await;
                run.write().await?;
                let epoch = move |cluster: &mut vltava_sim::Cluster| {
                    cluster.view(original).unwrap().image().broker(BrokerId(original)).unwrap().broker_epoch
                };
                let before = run.operator.act(epoch).await;
                let clone = move |cluster: &mut vltava_sim::Cluster| {
                    vltava_host::fs::create_dir_all(directory(FOURTH)).unwrap();
                    copy.write(&directory(FOURTH));
                    let properties = [
                        ("node.id", original.to_string()),
                        ("process.roles", "broker,controller".to_owned()),
                        ("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093".to_owned()),
                        ("advertised.listeners", "PLAINTEXT://broker-4:9092,CONTROLLER://broker-4:9093".to_owned()),
                    ];
                    cluster.configure(FOURTH, properties.map(|(name, value)| (name.to_owned(), value)).into());
                    cluster.restart(FOURTH);
                };
                run.operator.act(clone).await;
                for _ in 0..10 {
                    run.write().await?;
                    sleep(SECOND / 2).await;
                }
                let exit = run.operator.act(|cluster| cluster.exit_status(FOURTH)).await;
                assert!(matches!(&exit, Some(Exit::Failed(why)) if why.contains("another process runs")), "{exit:?}");
                assert_eq!(run.operator.act(epoch).await, before);
                run.audit(5 * SECOND).await
            },
        );
    });
}

/// The brokers' copies of the metadata log are discarded too, as by `vltava quorum rejoin`.
#[test]
fn rolled_back_metadata_truncates_nothing() {
    alone(|| {
        check(with_controller, |mut run, _| async move {
            let backup = run.operator.act(|_| Files::read(&directory(FOURTH))).await;
            for _ in 0..6 {
                let leader = find_leader(BOOTSTRAP, "t").await?;
                run.stop(leader).await;
                run.start(leader).await;
                sleep(SECOND).await;
                wait_until_in_sync(BOOTSTRAP, "t").await?;
                run.write().await?;
            }
            for node in run.shuffled().into_iter().chain([FOURTH]) {
                run.operator.act(move |cluster| cluster.kill(node)).await;
            }
            let roll_back = move |_: &mut vltava_sim::Cluster| {
                backup.write(&directory(FOURTH));
                for broker in BROKERS {
                    vltava_storage::set_aside(&directory(broker).join(METADATA), SetAsideReason::Metadata).unwrap();
                }
            };
            run.operator.act(roll_back).await;
            for node in std::iter::once(FOURTH).chain(run.shuffled()) {
                run.start(node).await;
                run.pause(4 * SECOND).await;
            }
            sleep(10 * SECOND).await;
            for broker in BROKERS {
                let warnings = run.operator.act(move |cluster| cluster.view(broker).unwrap().health().warnings).await;
                assert!(warnings.concat().contains("`vltava quorum recover`"), "{warnings:?}");
            }
            let mut admin = Admin::new(BOOTSTRAP, Options::default(), 10 * SECOND);
            admin.elect_leaders(ElectionType::Unclean, None).await?;
            run.audit(10 * SECOND).await
        });
    });
}

#[test]
fn the_survivor_of_silent_peers_serves_its_committed_records() {
    alone(|| {
        check(
            |_| {},
            |run, _| async move {
                let leader = find_leader(BOOTSTRAP, "t").await?;
                let others = BROKERS.into_iter().filter(move |broker| *broker != leader);
                run.operator.act(move |cluster| others.for_each(|broker| cluster.crash(broker))).await;
                sleep(15 * SECOND).await;
                let mut client = Client::new(&format!("broker-{leader}:9092"), Options::default());
                assert_eq!(client.list_offset("t", 0, EARLIEST).await?, Offset(0));
                let records = client.fetch("t", 0, Offset(0), SECOND).await?.records;
                assert_eq!(records.len(), run.history.lock().unwrap().acknowledged.len());
                Ok(())
            },
        );
    });
}
