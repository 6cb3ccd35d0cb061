//! The clients that write throughout a case, and what was acknowledged to them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use tokio::task::spawn_local;
use tokio::time::sleep;
use vltava_client::{
    Admin, Client, ClientError, Options, ProducerConfig, ProducerRecord, Settings, TransactionConfig, TransactionError,
    TransactionalProducer,
};
use vltava_host::{clock, random};
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{ErrorCode, Offset, Sequence};

use crate::damage::SECOND;

const BOOTSTRAP: &str = "broker-1:9092,broker-2:9092,broker-3:9092";

pub const TRANSACTIONS: &str = "transactions";
pub const GROUP: &str = "group";
pub const REPEATED_KEY: &str = "repeated";

/// With three partitions, the victim leads one.
pub const TOPICS: [Topic; 4] = [
    Topic { name: "plain", partitions: 3, is_compacted: false, min_insync_replicas: 2 },
    Topic { name: "plain.min1", partitions: 3, is_compacted: false, min_insync_replicas: 1 },
    Topic { name: "compacted", partitions: 1, is_compacted: true, min_insync_replicas: 2 },
    Topic { name: "compacted.min1", partitions: 1, is_compacted: true, min_insync_replicas: 1 },
];

#[derive(Clone, Copy)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: i32,
    pub is_compacted: bool,
    pub min_insync_replicas: u8,
}

pub struct Acknowledged {
    pub partition: (&'static str, i32),
    pub offset: Offset,
    pub key: Bytes,
    pub value: Bytes,
}

/// What the clients share with the script that stops and starts the brokers.
#[derive(Default)]
pub struct World {
    pub is_paused: Cell<bool>,
    /// Keeps long gaps cheap.
    pub is_slow: Cell<bool>,
    /// Ends the writers, each after one more acknowledgement.
    pub is_over: Cell<bool>,
    /// Pauses the writes that the victim could commit alone before it is damaged.
    pub is_victim_alone: Cell<bool>,
    /// Makes the plain topics' writers delete each record.
    pub is_emptying: Cell<bool>,
    /// The last offset of each partition that was acknowledged and may have been deleted.
    pub emptied: RefCell<BTreeMap<(&'static str, i32), Offset>>,
    /// The values of the records whose deletion was requested.
    pub deleted: RefCell<BTreeSet<Bytes>>,
    /// The records of deletions that have failed since the last one succeeded. Only some replicas may have deleted them.
    pub half_deleted: RefCell<BTreeMap<String, Range<Offset>>>,
    /// Topics for the clients to create.
    pub wanted_topics: RefCell<Vec<&'static str>>,
    pub created_topics: RefCell<Vec<&'static str>>,
    pub records: RefCell<Vec<Acknowledged>>,
    /// The values of each transaction whose commit was requested.
    pub requested: RefCell<Vec<BTreeSet<Bytes>>>,
    pub committed: RefCell<BTreeSet<Bytes>>,
    /// Each of these groups has committed its number as an offset.
    pub groups: Cell<i64>,
    /// The partitions that no longer knew a producer's acknowledged sequence number.
    pub sequence_errors: RefCell<Vec<(&'static str, i32)>>,
}

impl World {
    /// Waits until the next write is due, and returns whether it is the last.
    async fn pace(&self) -> bool {
        sleep(SECOND / 4).await;
        let mut waits = 0..40;
        while self.is_paused.get() || (self.is_slow.get() && waits.next().is_some()) {
            sleep(SECOND / 4).await;
        }
        self.is_over.get()
    }
}

pub async fn write(world: &Rc<World>) {
    let mut writers = vec![];
    for topic in TOPICS {
        let policy = ("cleanup.policy", if topic.is_compacted { "compact" } else { "delete" });
        let configs = [policy, ("min.insync.replicas", &topic.min_insync_replicas.to_string())];
        create(world, topic.name, topic.partitions, 3, &configs).await;
        writers.extend((0..topic.partitions).map(|index| spawn_local(produce(Rc::clone(world), topic, index))));
    }
    create(world, TRANSACTIONS, 1, 3, &[]).await;
    let transactions = async { while transact(world).await.is_err() {} };
    tokio::join!(transactions, commit_offsets(world), create_wanted_topics(world));
    for writer in writers {
        writer.await.unwrap();
    }
}

/// An idempotent producer that sends each record until it is acknowledged. Every other record has the same key.
async fn produce(world: Rc<World>, topic: Topic, index: i32) {
    let mut client = client();
    let partition = (topic.name, index);
    let mut deleter = if world.is_emptying.get() && !topic.is_compacted { Some(admin().await) } else { None };
    'producer: loop {
        let (id, epoch) = retry(async || client.init_producer_id().await).await;
        for sequence in 0.. {
            let value = unique_value();
            let key = if sequence % 2 == 0 { value.slice(..20) } else { Bytes::from(REPEATED_KEY) };
            let mut builder = BatchBuilder::new().producer(id, epoch, Sequence(sequence));
            builder.append(clock::now(), Some(&key), Some(&value), &[]);
            let batch = builder.build();
            let (offset, is_last) = loop {
                let is_last = world.pace().await;
                if topic.min_insync_replicas == 1 && world.is_victim_alone.get() {
                    continue;
                }
                match client.produce(topic.name, index, batch.clone(), -1, SECOND).await {
                    Ok(produced) => break (produced.base_offset, is_last),
                    Err(ClientError::Refused(ErrorCode::OutOfOrderSequenceNumber)) => {
                        world.sequence_errors.borrow_mut().push(partition);
                        continue 'producer;
                    }
                    Err(error) => assert!(error.is_retriable(), "a write failed: {partition:?}: {error}"),
                }
            };
            if let Some(admin) = deleter.as_mut().filter(|_| world.is_emptying.get()) {
                world.emptied.borrow_mut().insert(partition, offset);
                world.deleted.borrow_mut().insert(value);
                admin.restart_time_limit();
                let name = format!("{}-{index}", topic.name);
                let end = offset.plus(1);
                let outcomes = admin.delete_records(&[((topic.name.to_owned(), index), end.value())].into()).await;
                let mut half_deleted = world.half_deleted.borrow_mut();
                let offsets = half_deleted.entry(name).or_insert(Offset(0)..end);
                offsets.end = end;
                if outcomes.is_ok_and(|outcomes| outcomes.values().all(Result::is_ok)) {
                    offsets.start = end;
                }
                continue;
            }
            world.records.borrow_mut().push(Acknowledged { partition, offset, key, value });
            if is_last {
                return;
            }
        }
    }
}

/// Aborts and commits in turn. A new producer ends the transaction that a failed one left open.
async fn transact(world: &World) -> Result<(), TransactionError> {
    world.pace().await;
    let config = ProducerConfig::from_settings(&mut settings()).unwrap();
    let mut producer = TransactionalProducer::init(config, TransactionConfig::new("writer")).await?;
    for commits in [false, true].into_iter().cycle() {
        let values = BTreeSet::from([unique_value(), unique_value()]);
        let mut is_last = false;
        for value in values.iter().cloned().map(Some) {
            producer
                .send(ProducerRecord { topic: TRANSACTIONS.to_owned(), value, ..ProducerRecord::default() })
                .await?;
            is_last = world.pace().await;
        }
        if commits {
            world.requested.borrow_mut().push(values.clone());
            producer.commit().await?;
            world.committed.borrow_mut().extend(values);
        } else {
            producer.abort().await?;
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Each group commits once, so that no later commit hides a lost one.
async fn commit_offsets(world: &World) {
    let mut admin = admin().await;
    while !world.pace().await {
        let number = world.groups.get();
        let offsets = [((TRANSACTIONS.to_owned(), 0), number)].into();
        if admin.commit_offsets(&format!("{GROUP}-{number}"), &offsets).await.is_ok() {
            world.groups.set(number + 1);
        }
        sleep(SECOND).await;
    }
}

async fn create_wanted_topics(world: &World) {
    while !world.pace().await {
        for name in world.wanted_topics.take() {
            create(world, name, 1, 2, &[]).await;
        }
    }
}

async fn create(world: &World, name: &'static str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) {
    let mut client = client();
    retry(async || match client.create_topic(name, partitions, replicas, configs).await {
        Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
        Err(ClientError::Refused(ErrorCode::InvalidReplicationFactor)) => Err(ClientError::NoBroker),
        created => created,
    })
    .await;
    world.created_topics.borrow_mut().push(name);
}

/// Long enough that a segment has index entries.
fn unique_value() -> Bytes {
    format!("{:.<100}", random::u64()).into()
}

pub async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    loop {
        match request().await {
            Ok(value) => return value,
            Err(error) => assert!(error.is_retriable(), "a request failed: {error}"),
        }
        sleep(SECOND / 4).await;
    }
}

pub async fn admin() -> Admin {
    let mut admin = Admin::new(BOOTSTRAP, options(), 2 * SECOND);
    while admin.reach(|_| ()).await.is_err() {}
    admin
}

pub fn client() -> Client {
    Client::new(BOOTSTRAP, options())
}

fn options() -> Options {
    Options { connect_timeout: SECOND / 4, timeout: SECOND, ..Options::default() }
}

pub fn settings() -> Settings {
    let timeouts = [("socket.connection.setup.timeout.ms", "250"), ("request.timeout.ms", "1000")];
    timeouts.into_iter().chain([("bootstrap.servers", BOOTSTRAP)]).collect()
}
