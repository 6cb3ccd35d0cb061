//! A mirror between two clusters whose brokers are killed, lose power and are cut off, also during the promotion.
//! `VLTAVA_MIRROR_SEEDS` sets the number of seeds for each scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::process::Command;
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vltava_admin::mirrors::status::{PartitionStatus, State};
use vltava_admin::mirrors::{Failure, MirrorAdmin, messages, promotion};
use vltava_client::admin::LATEST;
use vltava_client::{
    Admin, ClientError, Consumer, Offset, Producer, ProducerConfig, ProducerRecord, Settings, Start, TransactionConfig,
    TransactionError, TransactionalProducer,
};
use vltava_host::random::Generator;
use vltava_sim::{Cluster, ClusterOptions, InFlight, show_events};
use vltava_testing::alone;
use vltava_types::{ErrorCode, mutation};

const SOURCE: &str = "broker-1:9092,broker-2:9092,broker-3:9092";
const TARGET: &str = "broker-4:9092,broker-5:9092,broker-6:9092";
const TOPICS: [(&str, &str); 2] = [("kept", "delete"), ("compacted", "compact")];
const SECOND: Duration = Duration::from_secs(1);

/// The variable that names a rule to disable.
const WITHOUT: &str = "VLTAVA_MIRROR_WITHOUT";

/// The key and the value by partition and offset.
type Records = BTreeMap<(i32, Offset), (Option<Bytes>, Option<Bytes>)>;

/// The faults that a scenario asks for.
#[derive(Default)]
struct Faults {
    /// Whether the source and the target get random faults.
    random: Cell<[bool; 2]>,
    /// These brokers stay without power.
    down: RefCell<Vec<i32>>,
}

#[test]
fn a_promoted_mirror_equals_its_source() {
    alone(|| check(migrate));
}

#[test]
fn new_producers_differ_from_copied_ones() {
    alone(|| check(reuse_producer_ids));
}

#[test]
fn a_forced_promotion_keeps_what_it_reports() {
    alone(|| check(lose_the_source));
}

#[test]
fn nothing_is_copied_after_a_truncation() {
    alone(|| check(truncate_the_source));
}

#[test]
fn a_missed_tombstone_stops_the_partition() {
    alone(|| check(expire_a_tombstone));
}

/// A rule is disabled for a whole process, so each scenario runs in its own.
#[test]
fn disabling_any_rule_is_detected() {
    for (rule, test, symptom) in [
        ("mirror-producer-ids", "new_producers_differ_from_copied_ones", "taken for a copied one"),
        ("mirror-divergence", "nothing_is_copied_after_a_truncation", "has not stopped"),
        ("mirror-tombstones", "a_missed_tombstone_stops_the_partition", "has not stopped"),
    ] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let output = command.arg(format!("mirror::{test}")).env(WITHOUT, rule).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && text.contains(symptom), "without {rule}: {text}");
    }
}

fn check<F: Future<Output = turmoil::Result> + 'static>(scenario: fn(u64, Rc<Faults>) -> F) {
    static SETUP: Once = Once::new();
    SETUP.call_once(|| {
        show_events();
        std::env::var(WITHOUT).iter().for_each(|rule| mutation::switch_off(rule));
    });
    let seeds = std::env::var("VLTAVA_MIRROR_SEEDS").map_or(1, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut cluster = two_clusters(seed);
        let faults = Rc::default();
        cluster.client("operator", scenario(seed, Rc::clone(&faults)));
        run(cluster, &faults, Generator::new(seed)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

fn run(mut cluster: Cluster, faults: &Faults, mut random: Generator) -> turmoil::Result {
    // For each cluster: its first broker, the one with a fault, and the time of the next change.
    let mut sides = [1, 4].map(|first| (first, None, Duration::ZERO));
    while !cluster.step()? {
        for ((first, victim, due), has_faults) in sides.iter_mut().zip(faults.random.get()) {
            for broker in *first..*first + 3 {
                match (cluster.is_up(broker), faults.down.borrow().contains(&broker)) {
                    (true, true) => cluster.crash(broker),
                    (false, false) if *victim != Some(broker) => cluster.restart(broker),
                    _ => {}
                }
            }
            if cluster.elapsed() < *due {
                continue;
            }
            *due = cluster.elapsed() + Duration::from_millis(500 + random.below(8000));
            match victim.take() {
                Some(broker) if cluster.is_up(broker) => cluster.heal(broker, InFlight::Delivered),
                None if has_faults => {
                    let broker = *victim.insert(*first + random.below(3) as i32);
                    [Cluster::kill, Cluster::crash, Cluster::isolate][random.below(3) as usize](&mut cluster, broker);
                }
                Some(_) | None => {}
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

async fn migrate(seed: u64, faults: Rc<Faults>) -> turmoil::Result {
    let mut mirror = start_with_topics().await?;
    for _ in 0..6 {
        put(SOURCE, "kept", "old producer", Some("")).await?;
    }
    faults.random.set([true; 2]);
    let mut random = Generator::new(seed);
    let end = Instant::now() + 60 * SECOND;
    while write(SOURCE, &mut random, end).await.is_err() {}
    let offsets = BTreeMap::from([(("kept".to_owned(), 0), 3)]);
    while admin(SOURCE).await.commit_offsets("group", &offsets).await.is_err() {}
    promote(&mut mirror, false, &faults).await;
    sleep(15 * SECOND).await;

    for isolation in ["read_uncommitted", "read_committed"] {
        let copied = read(TARGET, "kept", isolation).await?;
        assert!(copied.len() > 16, "the workload wrote too little");
        assert_eq!(copied, read(SOURCE, "kept", isolation).await?);
    }
    let copied = latest(read(TARGET, "compacted", "read_committed").await?);
    assert_eq!(copied, latest(read(SOURCE, "compacted", "read_committed").await?));
    let committed = admin(TARGET).await.committed_offsets("group").await?;
    assert_eq!(committed.values().map(|found| (found.offset, found.leader_epoch)).collect::<Vec<_>>(), [(3, -1)]);
    for _ in 0..6 {
        let offset = put(TARGET, "kept", "new producer", Some("")).await?;
        assert!(Offset(6) <= offset, "a new producer was taken for a copied one");
    }
    Ok(write(TARGET, &mut random, Instant::now() + 5 * SECOND).await?)
}

/// Without restarts, both clusters assign the same producer ids.
async fn reuse_producer_ids(_: u64, faults: Rc<Faults>) -> turmoil::Result {
    let mut mirror = start().await?;
    create("t", 1, 3, &[]).await?;
    for broker in SOURCE.split(',').cycle().take(6) {
        put(broker, "t", "old producer", Some("")).await?;
    }
    wait_until(&mut mirror, "copied all records", |status| status.high_watermark == 6).await;
    promote(&mut mirror, false, &faults).await;
    sleep(2 * SECOND).await;
    for broker in TARGET.split(',').cycle().take(6) {
        let offset = put(broker, "t", "new producer", Some("")).await?;
        assert!(Offset(6) <= offset, "a new producer was taken for a copied one");
    }
    Ok(())
}

/// The whole source loses power under load. It returns after the promotion, for the comparison.
async fn lose_the_source(seed: u64, faults: Rc<Faults>) -> turmoil::Result {
    let mut mirror = start_with_topics().await?;
    let mut random = Generator::new(seed);
    write(SOURCE, &mut random, Instant::now() + 5 * SECOND).await?;
    faults.random.set([false, true]);
    let loss = Instant::now() + Duration::from_millis(5000 + random.below(20_000));
    tokio::time::timeout_at(loss, write(SOURCE, &mut random, loss + SECOND)).await.expect_err("it is interrupted");
    faults.down.replace(vec![1, 2, 3]);
    let reported = promote(&mut mirror, true, &faults).await;
    faults.down.take();
    sleep(20 * SECOND).await;
    write(SOURCE, &mut random, Instant::now()).await?;

    let copied = read(TARGET, "kept", "read_uncommitted").await?;
    let last = |partition| copied.range((partition, Offset(0))..(partition + 1, Offset(0))).last().unwrap().0.1;
    for isolation in ["read_uncommitted", "read_committed"] {
        let ours = read(TARGET, "kept", isolation).await?;
        let mut theirs = read(SOURCE, "kept", isolation).await?;
        assert!(ours.iter().all(|(at, record)| theirs.get(at) == Some(record)), "{isolation} sees other records");
        theirs.retain(|at, _| !ours.contains_key(at));
        for (partition, offset) in theirs.into_keys() {
            assert!(isolation == "read_committed" || last(partition) < offset, "the copy has a hole");
            let Some(status) = reported.iter().find(|it| it.key() == ("kept".to_owned(), partition)) else { continue };
            let end = status.open_transactions.first().map_or(status.high_watermark, |(_, first)| *first);
            assert!(Offset(end) <= offset, "the loss of offset {offset} was not reported: {status:?}");
        }
    }
    println!("aborted {}", reported.iter().map(|status| status.open_transactions.len()).sum::<usize>());
    let offset = put(TARGET, "kept", "after", Some("")).await?;
    assert!(read(TARGET, "kept", "read_committed").await?.contains_key(&(0, offset)), "a transaction is still open");
    Ok(())
}

/// An unclean election replaces copied records. With an even seed, the log has grown again before the mirror sees it.
async fn truncate_the_source(seed: u64, faults: Rc<Faults>) -> turmoil::Result {
    let mut mirror = start().await?;
    create("t", 1, 2, &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]).await?;
    put(SOURCE, "t", "common", Some("")).await?;
    let partition = admin(SOURCE).await.topics(Some(&["t".to_owned()])).await?.remove(0).partitions.remove(0);
    faults.random.set([false, true]);
    faults.down.replace(vec![partition.replica_nodes[1]]);
    sleep(15 * SECOND).await;
    put(SOURCE, "t", "lost", Some("")).await?;
    let original = read(SOURCE, "t", "read_uncommitted").await?;
    wait_until(&mut mirror, "copied both records", |status| status.high_watermark == 2).await;
    if seed.is_multiple_of(2) {
        pause(&mut mirror).await;
    }
    faults.down.replace(vec![partition.replica_nodes[0]]);
    for expected in 1..4 {
        assert_eq!(put(SOURCE, "t", "replacement", Some("")).await?, Offset(expected));
    }
    while mirror.resume().await.is_err() {}
    wait_until(&mut mirror, "stopped", |status| status.state == State::Stopped).await;
    faults.random.take();
    sleep(15 * SECOND).await;
    assert!(try_promote(&mut mirror, false).await.is_err());
    assert_eq!(read(TARGET, "t", "read_uncommitted").await?, original);
    Ok(())
}

/// During a pause, the source deletes a copied key and compacts the tombstone away.
async fn expire_a_tombstone(_: u64, faults: Rc<Faults>) -> turmoil::Result {
    let mut mirror = start().await?;
    create("t", 1, 3, &[("cleanup.policy", "compact"), ("segment.ms", "2000"), ("delete.retention.ms", "2000")])
        .await?;
    for key in ["deleted", "kept"] {
        put(SOURCE, "t", key, Some("")).await?;
    }
    wait_until(&mut mirror, "copied both records", |status| status.high_watermark == 2).await;
    pause(&mut mirror).await;
    let tombstone = put(SOURCE, "t", "deleted", None).await?;
    for _ in 0..20 {
        put(SOURCE, "t", "later", Some("")).await?;
        sleep(SECOND).await;
    }
    assert!(!read(SOURCE, "t", "read_uncommitted").await?.contains_key(&(0, tombstone)));
    faults.random.set([true; 2]);
    while mirror.resume().await.is_err() {}
    wait_until(&mut mirror, "stopped", |status| status.state == State::Stopped).await;
    Ok(())
}

async fn start() -> Result<MirrorAdmin, Failure> {
    sleep(10 * SECOND).await;
    let mut mirror = MirrorAdmin::new(admin(TARGET).await, "m");
    mirror.create(messages::Settings { source: Some(SOURCE.to_owned()), ..Default::default() }).await?;
    Ok(mirror)
}

async fn start_with_topics() -> turmoil::Result<MirrorAdmin> {
    let mirror = start().await?;
    for (topic, policy) in TOPICS {
        create(topic, 2, 3, &[("cleanup.policy", policy), ("segment.ms", "2000")]).await?;
    }
    Ok(mirror)
}

async fn create(topic: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) -> Result<(), ClientError> {
    match admin(SOURCE).await.client().create_topic(topic, partitions, replicas, configs).await {
        Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
        created => created,
    }
}

async fn pause(mirror: &mut MirrorAdmin) {
    while mirror.update(messages::Settings { is_paused: Some(true), ..Default::default() }).await.is_err() {}
    wait_until(mirror, "paused", |status| status.state == State::Paused).await;
}

/// Waits for the mirror's only partition.
async fn wait_until(mirror: &mut MirrorAdmin, what: &str, condition: fn(&PartitionStatus) -> bool) {
    let deadline = Instant::now() + 120 * SECOND;
    loop {
        let status = mirror.status().await;
        if status.as_ref().is_ok_and(|status| status.partitions.first().is_some_and(condition)) {
            return;
        }
        assert!(Instant::now() < deadline, "the partition has not {what}: {status:?}");
        sleep(SECOND).await;
    }
}

/// Tries until it succeeds. The random faults end with it, or after a minute.
async fn promote(mirror: &mut MirrorAdmin, is_forced: bool, faults: &Faults) -> Vec<PartitionStatus> {
    let started = Instant::now();
    loop {
        let outcome = try_promote(mirror, is_forced).await;
        if outcome.is_ok() || started.elapsed() > 60 * SECOND {
            faults.random.take();
        }
        match outcome {
            Ok(partitions) => return partitions,
            Err(failure) => println!("{failure}"),
        }
        sleep(SECOND).await;
    }
}

async fn try_promote(mirror: &mut MirrorAdmin, is_forced: bool) -> Result<Vec<PartitionStatus>, Failure> {
    let quiet_period = SECOND;
    let max_stall = 30 * SECOND;
    let options = promotion::Options { topics: None, is_forced, quiet_period, max_stall, leaves_behind: [].into() };
    match promotion::prepare(mirror, options, &mut |_| ()).await? {
        Some(plan) => {
            let promoted = plan.complete(mirror).await?;
            // Only the logs have the transactions that an interrupted attempt aborted.
            let is_repeated = promoted.warnings.iter().any(|warning| warning.starts_with("an earlier attempt"));
            Ok(if is_repeated { vec![] } else { promoted.partitions })
        }
        None => Ok(vec![]),
    }
}

/// Writes one record to partition 0 with a new idempotent producer.
async fn put(bootstrap: &str, topic: &str, key: &'static str, value: Option<&'static str>) -> turmoil::Result<Offset> {
    let producer = Producer::from_settings(&mut settings(bootstrap))?;
    let topic = topic.to_owned();
    let key = Some(key.into());
    let value = value.map(Bytes::from);
    let record = ProducerRecord { topic, partition: Some(0), key, value, ..ProducerRecord::default() };
    Ok(producer.send(record).await?.await?.offset.expect("acks=all returns the offset"))
}

/// Commits and aborts records and tombstones until `end`. A new producer aborts what a failed one left open.
async fn write(bootstrap: &str, random: &mut Generator, end: Instant) -> Result<(), TransactionError> {
    let config = ProducerConfig::from_settings(&mut settings(bootstrap)).expect("valid settings");
    let mut producer = TransactionalProducer::init(config, TransactionConfig::new("writer")).await?;
    while Instant::now() < end {
        for (topic, _) in TOPICS.repeat(3) {
            let topic = topic.to_owned();
            let key = Some(random.below(20).to_string().into());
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
