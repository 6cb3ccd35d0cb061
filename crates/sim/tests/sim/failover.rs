//! What a client's requests meet while brokers die, stop and return. Times are simulated, so their bounds are exact.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::{Client, Connection, Options};
use vltava_protocol::make;
use vltava_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use vltava_sim::{ClusterOptions, find_controller, find_leader, show_events, wait_until_in_sync};
use vltava_testing::alone;
use vltava_types::Offset;

use crate::operator::{self, Operator};

const BOOTSTRAP: &str = "broker-1:9092,broker-2:9092,broker-3:9092";
const SECOND: Duration = Duration::from_secs(1);

/// More than a round trip, and less than an election.
const AT_ONCE: Duration = Duration::from_millis(15);

/// Runs the scenario on three brokers. Each of them leads a partition of the topic `t`.
fn check<F: Future<Output = turmoil::Result> + 'static>(seeds: u64, scenario: fn(Rc<Operator>, u64) -> F) {
    show_events();
    for seed in 0..seeds {
        let properties = [("offsets.topic.num.partitions".to_owned(), "3".to_owned())].into();
        operator::run(&ClusterOptions { properties, ..ClusterOptions::new(seed) }, |operator| async move {
            // A broker that is still fenced would lead nothing.
            while !are_all_unfenced().await {
                sleep(SECOND / 10).await;
            }
            while Client::new(BOOTSTRAP, Options::default()).create_topic("t", 3, 3, &[]).await.is_err() {
                sleep(SECOND / 10).await;
            }
            wait_until_in_sync(BOOTSTRAP, "t").await?;
            sleep(SECOND).await;
            scenario(operator, seed).await
        });
    }
}

async fn are_all_unfenced() -> bool {
    let response = Client::new(BOOTSTRAP, Options::default()).metadata(None, false).await;
    response.is_ok_and(|response| response.brokers.len() == 3)
}

async fn connect(broker: i32) -> turmoil::Result<Connection> {
    Ok(Connection::connect(&format!("broker-{broker}:9092"), Options::default()).await?)
}

async fn metadata(connection: &mut Connection) -> turmoil::Result<MetadataResponse> {
    Ok(connection.call(1, &make!(MetadataRequest { topics: None })).await?)
}

async fn leaders(connection: &mut Connection) -> turmoil::Result<Vec<i32>> {
    let topics = metadata(connection).await?.topics;
    Ok(topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id).collect())
}

async fn coordinator(connection: &mut Connection, group: &str) -> turmoil::Result<i32> {
    Ok(connection.call(1, &make!(FindCoordinatorRequest { key: group.into() })).await?.node_id)
}

/// Seeds take the victims in turn, so one is the controller too.
#[test]
fn no_survivor_names_a_killed_leader_or_coordinator() {
    alone(|| {
        check(3, |operator, seed| async move {
            let victim = 1 + seed as i32;
            let survivor = victim % 3 + 1;
            let mut first = connect(survivor).await?;
            let mut second = connect(survivor).await?;
            let mut group = "g".to_owned();
            while coordinator(&mut second, &group).await? != victim {
                group.push('1');
                sleep(SECOND / 10).await;
            }
            sleep(SECOND).await;
            operator.act(move |cluster| cluster.kill(victim)).await;
            // The connections between the brokers close after one latency.
            sleep(Duration::from_millis(6)).await;
            let (leaders, coordinator) = tokio::join!(leaders(&mut first), coordinator(&mut second, &group));
            let named = [leaders?, vec![coordinator?]].concat();
            assert!(named.iter().all(|id| *id > 0 && *id != victim), "{named:?}");
            Ok(())
        });
    });
}

#[test]
fn metadata_does_not_wait_for_an_election_without_a_quorum() {
    alone(|| {
        check(1, |operator, _| async move {
            let mut survivor = connect(1).await?;
            operator.act(|cluster| cluster.kill(2)).await;
            sleep(2 * SECOND).await;
            operator.act(|cluster| cluster.kill(3)).await;
            for _ in 0..50 {
                let asked_at = Instant::now();
                assert!(leaders(&mut survivor).await?.contains(&3));
                assert!(asked_at.elapsed() < AT_ONCE, "{:?}", asked_at.elapsed());
            }
            Ok(())
        });
    });
}

#[test]
fn a_failover_ends_the_wait_of_a_fetch_for_another_partition() {
    alone(|| {
        check(2, |operator, seed| async move {
            let leader = find_leader(BOOTSTRAP, "t").await?;
            let victim = leader % 3 + 1;
            let mut client = Client::new(BOOTSTRAP, Options::default());
            let fault = async {
                sleep(SECOND).await;
                operator.act(move |it| if seed == 0 { it.kill(victim) } else { it.request_shutdown(victim) }).await;
            };
            let began = Instant::now();
            tokio::join!(fault, client.fetch("t", 0, Offset(0), 4 * SECOND)).1?;
            assert!((SECOND..SECOND * 3 / 2).contains(&began.elapsed()), "{:?}", began.elapsed());

            sleep(SECOND).await;
            let began = Instant::now();
            client.fetch("t", 0, Offset(0), SECOND).await?;
            assert!(began.elapsed() >= SECOND, "the waits stay short");
            Ok(())
        });
    });
}

/// The last broker is the controller in one seed. It has a fetch waiting.
#[test]
fn brokers_that_stop_in_turn_each_take_under_five_seconds() {
    alone(|| {
        check(3, |operator, seed| async move {
            let last = (find_controller(BOOTSTRAP).await? + seed as i32 - 1) % 3 + 1;
            for broker in (1..=3).filter(|id| *id != last).chain([last]) {
                if broker == last {
                    let mut client = Client::new(&format!("broker-{last}:9092"), Options::default());
                    sleep(SECOND / 2).await;
                    tokio::task::spawn_local(async move { client.fetch("t", 0, Offset(0), 60 * SECOND).await.is_ok() });
                    sleep(SECOND / 10).await;
                }
                let began = Instant::now();
                operator.act(move |cluster| cluster.request_shutdown(broker)).await;
                operator.until_exited(broker).await;
                assert!(began.elapsed() < 5 * SECOND, "broker {broker} took {:?}", began.elapsed());
            }
            operator.act(|cluster| (1..=3).for_each(|broker| cluster.restart(broker))).await;
            sleep(5 * SECOND).await;
            let previous =
                operator.act(move |cluster| Some(cluster.view(last)?.broker()?.replicas.previous_broker_epoch()));
            assert!(previous.await.is_some_and(|epoch| epoch.value() >= 0), "the stop was not clean");
            Ok(())
        });
    });
}

#[test]
fn a_restarted_broker_names_itself_from_its_first_response() {
    alone(|| {
        check(1, |operator, _| async move {
            for _ in 0..6 {
                operator.act(|cluster| (1..=3).for_each(|broker| cluster.kill(broker))).await;
                sleep(SECOND / 10).await;
                operator.act(|cluster| (1..=3).for_each(|broker| cluster.restart(broker))).await;
                let first_response = async |broker| loop {
                    if let Ok(mut connection) = connect(broker).await
                        && let Ok(response) = metadata(&mut connection).await
                    {
                        return assert!(response.brokers.iter().any(|listed| listed.node_id == broker), "{response:?}");
                    }
                    sleep(AT_ONCE).await;
                };
                tokio::join!(first_response(1), first_response(2), first_response(3));
            }
            Ok(())
        });
    });
}
