//! The scenarios, and the audit of a queue that has finished its records.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;
use vltava_client::Acknowledgement::{Accept, Reject};
use vltava_client::admin::{ConfigChange, ConfigResourceType, ElectionType};
use vltava_client::{ConsumerRecord, ProducerRecord};
use vltava_host::random::Generator;
use vltava_protocol::share::{ShareDetails, dead_letter};
use vltava_types::{Offset, TopicPartition};

use crate::nemesis::Action;
use crate::share_groups::faults::cut_from_controller;
use crate::share_groups::members::{Session, use_client, use_sessions};
use crate::share_groups::model::{Delivery, History};
use crate::share_groups::topics::{REQUEST_TIMEOUT, Topics, admin, create, put, read, text, write};
use crate::share_groups::{BACKOFF, DELIVERY_LIMIT, GROUP, LOCK, SECOND, World, now, sleep_up_to};

const DEAD_LETTERS: &str = "dlq.workers";
const OFFSETS: &str = "__consumer_offsets";
const TOPICS: [(&str, (&str, &str)); 3] = [
    ("kept", ("retention.ms", "-1")),
    ("expiring", ("retention.ms", "4000")),
    ("compacted", ("cleanup.policy", "compact")),
];

pub async fn work_under_faults(mut random: Generator, world: Rc<World>) -> turmoil::Result {
    configure_group(&mut random).await?;
    let mut topics = Topics::new();
    let mut members = JoinSet::new();
    let mut fork = || Generator::new(random.u64());
    for (topic, config) in TOPICS {
        topics.insert(topic, create(topic, 3, &[config, ("segment.ms", "2000")]).await?.0);
        reset(topic).await?;
        for broker in [1, 2, 3].repeat(3) {
            members.spawn_local(use_sessions(Rc::clone(&world), broker, topics[topic], fork()));
        }
    }
    for mode in ["batch_optimized", "record_limit"] {
        members.spawn_local(use_client(Rc::clone(&world), topics.clone(), mode, fork()));
    }
    members.spawn_local(elect_preferred_leaders(fork()));
    world.has_faults.set(true);
    let (first, second, ()) = tokio::join!(
        write(&world, &topics, "first", fork()),
        write(&world, &topics, "second", fork()),
        pace(&world, fork())
    );
    let committed = [first, second].concat();
    let details = wait_until_finished().await;
    // The model learns of an acknowledgement from its response or its timeout.
    sleep(3 * REQUEST_TIMEOUT).await;
    assert!(members.try_join_next().is_none(), "a member has failed");
    for (topic, id) in topics {
        audit(&world, topic, id, &committed, &details[topic]).await?;
    }
    Ok(())
}

/// The session of a member that has left keeps the old state loaded.
pub async fn reset_offsets(mut random: Generator, _: Rc<World>) -> turmoil::Result {
    configure_group(&mut random).await?;
    let (id, replicas) = create("t", 3, &[]).await?;
    reset("t").await?;
    put("t", "job").await?;
    let (_session, values) = accept_all(replicas[0], id, &mut random).await;
    assert_eq!(values, ["job"]);
    reset("t").await?;
    assert_eq!(accept_all(replicas[0], id, &mut random).await.1, ["job"], "the reset was undone");
    Ok(())
}

pub async fn elect_uncleanly(mut random: Generator, world: Rc<World>) -> turmoil::Result {
    configure_group(&mut random).await?;
    let (id, replicas) =
        create("t", 2, &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]).await?;
    reset("t").await?;
    put("t", "common").await?;
    world.down.set(Some(replicas[1]));
    sleep(20 * SECOND).await;
    put("t", "lost").await?;
    assert_eq!(accept_all(replicas[0], id, &mut random).await.1, ["common", "lost"]);
    world.down.set(Some(replicas[0]));
    sleep(20 * SECOND).await;
    assert_eq!([put("t", "replacement").await?, put("t", "later").await?], [Offset(1), Offset(2)]);
    assert_eq!(accept_all(replicas[1], id, &mut random).await.1, ["replacement", "later"]);
    Ok(())
}

/// The dead-letter topic needs all brokers, and no member fetches after the rejection.
pub async fn block_a_dead_letter(mut random: Generator, world: Rc<World>) -> turmoil::Result {
    configure_group(&mut random).await?;
    let change = ConfigChange { name: "min.insync.replicas".into(), value: Some("3".into()) };
    admin().await.alter_configs(None, ConfigResourceType::Topic, DEAD_LETTERS, &[change]).await?;
    let (id, replicas) = create("t", 3, &[]).await?;
    reset("t").await?;
    put("t", "job").await?;
    world.down.set(Some(replicas[1]));
    sleep(20 * SECOND).await;
    let (mut session, delivery) = take_one(replicas[0], id, &mut random).await;
    assert_eq!(session.acknowledge(&[(&delivery, Reject)]).await, Some(0));
    drop(session);
    for down in [Some(replicas[0]), None] {
        sleep(10 * SECOND).await;
        world.down.set(down);
    }
    sleep(40 * SECOND).await;
    let values = BTreeSet::from_iter(read(DEAD_LETTERS).await?.iter().map(|letter| text(&letter.value)));
    assert_eq!(Vec::from_iter(values), ["job"], "a rejected record has no dead letter");
    Ok(())
}

/// A preferred election replaces a leader whose lease is still valid, and which gets no more metadata.
/// The new leader is also the coordinator, so the cut link delays no acknowledgement.
pub async fn replace_a_running_leader(mut random: Generator, world: Rc<World>) -> turmoil::Result {
    configure_group(&mut random).await?;
    reset(DEAD_LETTERS).await?;
    let preferred = leader_of(OFFSETS).await?;
    let mut topic = "t".to_owned();
    let id = loop {
        match create(&topic, 3, &[]).await? {
            (id, replicas) if replicas[0] == preferred => break id,
            _ => topic.push('t'),
        }
    };
    reset(&topic).await?;
    for down in [Some(preferred), None] {
        world.down.set(down);
        sleep(15 * SECOND).await;
    }
    elect_preferred_leader(OFFSETS.to_owned()).await;
    let old_leader = leader_of(&topic).await?;
    let (mut old_session, _) = accept_all(old_leader, id, &mut random).await;
    put(&topic, "job").await?;
    sleep(2 * SECOND).await;
    world.next_fault.set(Some((cut_from_controller, old_leader)));
    // A request through the old leader hangs, so there are several.
    for _ in 0..5 {
        spawn_local(elect_preferred_leader(topic.clone()));
    }
    let (mut session, delivery) = take_one(preferred, id, &mut random).await;
    assert_eq!(session.acknowledge(&[(&delivery, Accept)]).await, Some(0));
    let deliveries = old_session.fetch(&mut random).await.unwrap_or_default();
    assert!(deliveries.is_empty(), "the old leader delivers an accepted record: {deliveries:?}");
    Ok(())
}

pub async fn stop_the_leader(mut random: Generator, world: Rc<World>, stop: Action) -> turmoil::Result {
    configure_group(&mut random).await?;
    let (id, replicas) = create("t", 3, &[]).await?;
    reset("t").await?;
    put("t", "job").await?;
    let (_session, first) = take_one(replicas[0], id, &mut random).await;
    world.next_fault.set(Some((stop, replicas[0])));
    let pause = take_one(replicas[1], id, &mut random).await.1.received - first.received;
    println!("resumed after {pause:?}");
    assert!(pause < SECOND);
    Ok(())
}

async fn leader_of(topic: &str) -> turmoil::Result<i32> {
    Ok(admin().await.topics(Some(&[topic.to_owned()])).await?[0].partitions[0].leader_id)
}

async fn elect_preferred_leader(topic: String) {
    let _ = admin().await.elect_leaders(ElectionType::Preferred, Some(&[(topic, 0)])).await;
}

/// Ends the faults after about a minute. Members pause once, so that retention and compaction overtake them.
async fn pace(world: &World, mut random: Generator) {
    sleep_up_to(40 * SECOND, &mut random).await;
    world.are_members_idle.set(true);
    sleep(10 * SECOND).await;
    world.are_members_idle.set(false);
    sleep(35 * SECOND).await;
    world.has_faults.set(false);
    // The last fault is repaired meanwhile.
    sleep(10 * SECOND).await;
}

/// Moves leaders away from brokers that keep running.
async fn elect_preferred_leaders(mut random: Generator) {
    loop {
        sleep_up_to(15 * SECOND, &mut random).await;
        // It may fail during a fault.
        let _ = admin().await.elect_leaders(ElectionType::Preferred, None).await;
    }
}

async fn wait_until_finished() -> BTreeMap<String, ShareDetails> {
    let deadline = now() + 180 * SECOND;
    loop {
        match admin().await.share_offsets(GROUP).await {
            Ok(offsets) if offsets.partitions.values().all(|it| it.lag == Some(0)) => {
                return offsets.partitions.into_iter().map(|((topic, _), it)| (topic, it.details.unwrap())).collect();
            }
            offsets => assert!(now() < deadline, "the queue is stuck: {offsets:?}"),
        }
        sleep(SECOND).await;
    }
}

async fn audit(
    world: &World,
    topic: &str,
    id: TopicPartition,
    committed: &[ProducerRecord],
    details: &ShareDetails,
) -> turmoil::Result {
    let log = read(topic).await?;
    let mut letters = read(DEAD_LETTERS).await?;
    letters.retain(|letter| header(letter, dead_letter::TOPIC) == topic);
    let model = world.model.borrow();
    let mut dead = BTreeSet::new();
    let mut finished = BTreeSet::new();
    for letter in &letters {
        let offset = Offset(header(letter, dead_letter::OFFSET).parse()?);
        check_dead_letter(letter, model.records.get(&(id, offset)).unwrap_or(&History::default()));
        dead.insert(offset);
        finished.insert(text(&letter.value));
    }
    let mut deliveries = 0;
    for ((_, offset), history) in model.records.iter().filter(|((partition, _), _)| *partition == id) {
        assert!(dead.contains(offset) || !history.has_failed(), "a failed record has no dead letter: {history:?}");
        if dead.contains(offset) || history.may_have(Accept) {
            finished.extend(history.value().map(str::to_owned));
        }
        deliveries += history.deliveries.len();
    }
    for record in &log {
        let history = model.records.get(&(id, record.offset));
        assert!(finished.contains(&text(&record.value)), "a record is lost: {record:?}\n{history:?}");
    }
    let committed = Vec::from_iter(committed.iter().filter(|record| record.topic == topic));
    let removed = Vec::from_iter(committed.iter().filter(|record| !finished.contains(&text(&record.value))));
    let is_explained = match topic {
        "compacted" => removed.iter().all(|record| log.iter().any(|later| later.key == record.key)),
        "expiring" => removed.len() as i64 <= details.deleted,
        _ => removed.is_empty() && details.deleted == 0,
    };
    assert!(is_explained, "a record is lost: {details:?} {removed:?}");
    assert_eq!((details.dead_lettered, details.discarded), (dead.len() as i64, 0), "the totals of {topic}");
    assert!(deliveries > 0 || topic == "expiring", "the workload delivered nothing");
    let committed = committed.len();
    let dead = dead.len();
    let removed = removed.len();
    println!("{topic}: {committed} committed, {deliveries} deliveries, {dead} dead, {removed} removed unfinished");
    Ok(())
}

fn check_dead_letter(letter: &ConsumerRecord, history: &History) {
    let has_cause = match header(letter, dead_letter::MESSAGE).contains("rejected") {
        true => history.may_have(Reject),
        false => header(letter, dead_letter::DELIVERY_COUNT) == DELIVERY_LIMIT.to_string(),
    };
    assert!(has_cause && !history.is_accepted(), "a dead letter has no cause: {letter:?}\n{history:?}");
    let is_faithful = match header(letter, dead_letter::COPIED) == "true" {
        true => history.value().is_none_or(|value| value == text(&letter.value)),
        false => header(letter, dead_letter::TOPIC) != "kept",
    };
    assert!(is_faithful, "a dead letter differs from its record: {letter:?}\n{history:?}");
}

fn header(letter: &ConsumerRecord, name: &str) -> String {
    text(&letter.headers.iter().find(|header| header.key == name).expect("a dead letter has all headers").value)
}

/// Waits until the broker leads the partition and delivers its only record.
async fn take_one(broker: i32, id: TopicPartition, random: &mut Generator) -> (Session, Delivery) {
    let mut session = Session::open(broker, id, random).await.expect("the broker is running");
    loop {
        if let Some(delivery) = session.fetch(random).await.unwrap_or_default().pop() {
            return (session, delivery);
        }
    }
}

/// Returns the values that a new session gets within ten seconds.
async fn accept_all(broker: i32, id: TopicPartition, random: &mut Generator) -> (Session, Vec<String>) {
    let mut session = Session::open(broker, id, random).await.expect("the broker is running");
    let end = now() + 10 * SECOND;
    let mut values = Vec::new();
    while now() < end {
        let deliveries = session.fetch(random).await.expect("the broker leads");
        if !deliveries.is_empty() {
            assert_eq!(session.acknowledge(&Vec::from_iter(deliveries.iter().map(|it| (it, Accept)))).await, Some(0));
        }
        values.extend(deliveries.into_iter().map(|delivery| delivery.value));
    }
    (session, values)
}

async fn configure_group(random: &mut Generator) -> turmoil::Result {
    sleep(10 * SECOND).await;
    create(DEAD_LETTERS, 3, &[("errors.deadletterqueue.group.enable", "true")]).await?;
    let configs = [
        ("share.isolation.level", "read_committed"),
        ("share.record.lock.duration.ms", &LOCK.as_millis().to_string()),
        ("share.delivery.count.limit", &DELIVERY_LIMIT.to_string()),
        ("share.partition.max.record.locks", ["20", "2000"][random.below(2) as usize]),
        ("vltava.share.redelivery.backoff.ms", &BACKOFF.as_millis().to_string()),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let changes = configs.map(|(name, value)| ConfigChange { name: name.into(), value: Some(value.into()) });
    admin().await.alter_configs(None, ConfigResourceType::Group, GROUP, &changes).await?;
    Ok(())
}

async fn reset(topic: &str) -> turmoil::Result {
    let outcomes = admin().await.alter_share_offsets(GROUP, &[((topic.to_owned(), 0), 0)].into()).await?;
    Ok(outcomes.into_values().collect::<Result<(), _>>()?)
}
