//! A mirror between two clusters whose brokers are killed, lose power and are cut off, also during the promotion.
//! Afterwards consumers must see the same on both. `VLTAVA_MIRROR_SEEDS` sets the number of seeds.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vltava_client::admin::LATEST;
use vltava_client::{
    Admin, ClientError, Consumer, Offset, ProducerConfig, ProducerRecord, Settings, Start, TransactionConfig,
    TransactionError, TransactionalProducer,
};
use vltava_host::random::Generator;
use vltava_mirror_admin::{Failure, MirrorAdmin, messages, promotion};
use vltava_sim::{Cluster, ClusterOptions, InFlight, show_events};
use vltava_types::ErrorCode;

const SOURCE: &str = "broker-1:9092,broker-2:9092,broker-3:9092";
const TARGET: &str = "broker-4:9092,broker-5:9092,broker-6:9092";
const TOPICS: [(&str, &str); 2] = [("kept", "delete"), ("compacted", "compact")];
const SECOND: Duration = Duration::from_secs(1);

/// The key and the value by partition and offset.
type Records = BTreeMap<(i32, Offset), (Option<Bytes>, Option<Bytes>)>;

#[test]
fn a_promoted_mirror_equals_its_source() {
    show_events();
    let seeds = std::env::var("VLTAVA_MIRROR_SEEDS").map_or(3, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        println!("seed {seed}");
        run(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

fn run(seed: u64) -> turmoil::Result {
    let mut cluster = two_clusters(seed);
    let has_faults = Rc::new(Cell::new(false));
    cluster.client("operator", migrate(seed, Rc::clone(&has_faults)));
    let mut random = Generator::new(seed);
    // For each cluster: its first broker, the one with a fault, and the time of the next change.
    let mut sides = [1, 4].map(|first| (first, None, Duration::ZERO));
    while !cluster.step()? {
        for (first, victim, due) in &mut sides {
            if cluster.elapsed() < *due {
                continue;
            }
            *due = cluster.elapsed() + Duration::from_millis(500 + random.below(8000));
            match victim.take() {
                Some(broker) if cluster.is_up(broker) => cluster.heal(broker, InFlight::Delivered),
                Some(broker) => cluster.restart(broker),
                None if has_faults.get() => {
                    let broker = *victim.insert(*first + random.below(3) as i32);
                    [Cluster::kill, Cluster::crash, Cluster::isolate][random.below(3) as usize](&mut cluster, broker);
                }
                None => {}
            }
        }
    }
    Ok(())
}

fn two_clusters(seed: u64) -> Cluster {
    let properties = [
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "1"),
        ("log.cleaner.backoff.ms", "1000"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
        ("vltava.disk.reserve.bytes", "65536"),
        ("vltava.metadata.reserve.bytes", "262144"),
        ("vltava.metadata.snapshot.interval.entries", "20"),
    ];
    let cluster = Cluster::new(&ClusterOptions {
        brokers: 6,
        voters: 6,
        duration: 900 * SECOND,
        tick: Duration::from_millis(5),
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..ClusterOptions::new(seed)
    });
    for brokers in [[1, 2, 3], [4, 5, 6]] {
        let voters = brokers.map(|id| format!("{id}@broker-{id}:9093")).join(",");
        for broker in brokers {
            cluster.configure(broker, [("controller.quorum.voters".to_owned(), voters.clone())].into());
        }
    }
    cluster
}

async fn migrate(seed: u64, has_faults: Rc<Cell<bool>>) -> turmoil::Result {
    sleep(10 * SECOND).await;
    for (topic, policy) in TOPICS {
        let configs = [("cleanup.policy", policy), ("segment.ms", "2000")];
        match admin(SOURCE).await.client().create_topic(topic, 2, 3, &configs).await {
            Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => {}
            created => created?,
        }
    }
    let mut mirror = MirrorAdmin::new(admin(TARGET).await, "m");
    mirror.create(messages::Settings { source: Some(SOURCE.to_owned()), ..Default::default() }).await?;
    has_faults.set(true);
    let (mut random, end) = (Generator::new(seed), Instant::now() + 60 * SECOND);
    while write(SOURCE, &mut random, end).await.is_err() {}
    let offsets = BTreeMap::from([(("kept".to_owned(), 0), 3)]);
    while admin(SOURCE).await.commit_offsets("group", &offsets).await.is_err() {}
    while let Err(failure) = promote(&mut mirror).await {
        println!("{failure}");
        has_faults.set(Instant::now() < end + 60 * SECOND);
        sleep(SECOND).await;
    }
    has_faults.set(false);
    sleep(15 * SECOND).await;

    for isolation in ["read_uncommitted", "read_committed"] {
        let copied = read(TARGET, "kept", isolation).await?;
        assert!(copied.len() > 10, "the workload wrote too little");
        assert_eq!(copied, read(SOURCE, "kept", isolation).await?);
    }
    let copied = latest(read(TARGET, "compacted", "read_committed").await?);
    assert_eq!(copied, latest(read(SOURCE, "compacted", "read_committed").await?));
    let committed = admin(TARGET).await.committed_offsets("group").await?;
    assert_eq!(committed.values().map(|found| (found.offset, found.leader_epoch)).collect::<Vec<_>>(), [(3, -1)]);
    Ok(write(TARGET, &mut random, Instant::now() + 5 * SECOND).await?)
}

async fn promote(mirror: &mut MirrorAdmin) -> Result<(), Failure> {
    let options = promotion::Options { topics: None, is_forced: false, quiet_period: SECOND, max_stall: 30 * SECOND };
    match promotion::prepare(mirror, options, &mut |_| ()).await? {
        Some(plan) => plan.complete(mirror).await.map(drop),
        None => Ok(()),
    }
}

/// Commits and aborts records and tombstones until `end`. A new producer aborts what a failed one left open.
async fn write(bootstrap: &str, random: &mut Generator, end: Instant) -> Result<(), TransactionError> {
    let config = ProducerConfig::from_settings(&mut settings(bootstrap)).expect("valid settings");
    let mut producer = TransactionalProducer::init(config, TransactionConfig::new("writer")).await?;
    while Instant::now() < end {
        for (topic, _) in TOPICS.repeat(3) {
            let (topic, key) = (topic.to_owned(), Some(random.below(20).to_string().into()));
            let value = (random.below(5) > 0).then(|| random.u64().to_string().into());
            producer.send(ProducerRecord { topic, key, value, ..ProducerRecord::default() }).await?;
        }
        producer.flush().await?;
        sleep(Duration::from_millis(random.below(300))).await;
        if random.below(4) == 0 { producer.abort().await? } else { producer.commit().await? }
    }
    Ok(())
}

async fn read(bootstrap: &str, topic: &str, isolation: &str) -> turmoil::Result<Records> {
    let mut settings = settings(bootstrap);
    settings.set("isolation.level", isolation);
    let mut consumer = Consumer::from_settings(&mut settings)?;
    let ends = consumer.offsets(topic, LATEST).await?;
    consumer.assign(ends.keys().map(|partition| (partition.clone(), Start::Offset(Offset(0)))));
    let mut records = Records::new();
    while ends.iter().any(|(partition, end)| consumer.positions().get(partition) < Some(end)) {
        let polled = consumer.poll(SECOND).await?.into_iter();
        records.extend(polled.map(|record| ((record.partition, record.offset), (record.key, record.value))));
    }
    Ok(records)
}

/// What compaction must keep.
fn latest(records: Records) -> Records {
    let by_key: BTreeMap<_, _> = records.into_iter().map(|(at, record)| (record.0.clone(), (at, record))).collect();
    by_key.into_values().collect()
}

async fn admin(bootstrap: &str) -> Admin {
    let mut admin = Admin::from_settings(&mut settings(bootstrap)).expect("valid settings");
    admin.reach(|_| ()).await.expect("two brokers are running");
    admin
}

fn settings(bootstrap: &str) -> Settings {
    let timeouts = [("socket.connection.setup.timeout.ms", "1000"), ("request.timeout.ms", "4000")];
    timeouts.into_iter().chain([("bootstrap.servers", bootstrap)]).collect()
}
