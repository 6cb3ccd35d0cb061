//! A topic for which nobody has chosen a replication factor or `min.insync.replicas`.

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::{Client, Options};
use vltava_sim::{ClusterOptions, History, Producer, find_leader, read_to_end, show_events};
use vltava_testing::alone;

use crate::operator::{self, Operator};

const BOOTSTRAP: &str = "broker-1:9092,broker-2:9092,broker-3:9092";
const TOPIC: &str = "t";
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_topic_grows_through_a_power_loss_and_then_needs_two_in_sync_replicas() {
    alone(|| {
        show_events();
        for seed in 0..12 {
            // With one voter, the quorum outlives the other two brokers.
            let options = ClusterOptions { voters: 1, has_replica_defaults: true, ..ClusterOptions::new(seed) };
            operator::run(&options, |operator| grow(operator, seed));
        }
    });
}

async fn grow(operator: Rc<Operator>, seed: u64) -> turmoil::Result {
    operator.act(|cluster| cluster.kill(3)).await;
    while !client().metadata(None, false).await.is_ok_and(|response| response.brokers.len() == 2) {
        sleep(SECOND / 10).await;
    }
    client().create_topic(TOPIC, 1, -1, &[]).await?;
    wait_for_in_sync_replicas(2).await;
    let history = Arc::<Mutex<History>>::default();
    let mut producer = Producer::open(BOOTSTRAP, TOPIC, Arc::clone(&history)).await?;
    producer.send().await?;

    let leader = find_leader(BOOTSTRAP, TOPIC).await?;
    let faults = async {
        operator.act(|cluster| cluster.restart(3)).await;
        sleep(Duration::from_millis(150 * seed)).await;
        operator.act(move |cluster| cluster.crash(leader)).await;
        sleep(SECOND).await;
        operator.act(move |cluster| cluster.restart(leader)).await;
    };
    let writes = async {
        for _ in 0..100 {
            producer.send().await?;
            sleep(SECOND / 50).await;
        }
        turmoil::Result::Ok(())
    };
    tokio::join!(faults, writes).1?;
    wait_for_in_sync_replicas(3).await;

    operator.act(|cluster| cluster.kill(3)).await;
    wait_for_in_sync_replicas(2).await;
    producer.send().await?;
    operator.act(|cluster| cluster.kill(2)).await;
    wait_for_in_sync_replicas(1).await;
    assert!(timeout(5 * SECOND, producer.send()).await.is_err(), "seed {seed}: one replica acknowledged a write");

    // A new leader's high watermark does not advance below the minimum.
    operator.act(|cluster| cluster.restart(2)).await;
    wait_for_in_sync_replicas(2).await;
    let read = read_to_end(BOOTSTRAP, TOPIC).await?;
    let history = history.lock().unwrap();
    assert_eq!(
        read,
        Vec::from_iter(history.acknowledged.iter().map(|it| (it.offset, it.value.clone()))),
        "seed {seed}"
    );
    Ok(())
}

fn client() -> Client {
    Client::new("broker-1:9092", Options::default())
}

async fn wait_for_in_sync_replicas(count: usize) {
    loop {
        let topics = client().metadata(Some(&[TOPIC]), false).await.map(|response| response.topics).unwrap_or_default();
        if topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.isr_nodes.len() == count) {
            return;
        }
        sleep(SECOND / 10).await;
    }
}
