//! Producers, consumers and the operator. Each checks its responses against the topic's ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vltava_client::admin::{ConfigChange, ConfigResourceType, EARLIEST, ElectionType, LATEST};
use vltava_client::{Admin, Client, ClientError, Options, Settings};
use vltava_host::clock;
use vltava_protocol::batch::{BatchBuilder, records};
use vltava_types::{BrokerId, ErrorCode, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence};

use crate::tiering::{BROKERS, SECOND, World, below, up_to};

const BOOTSTRAP: &str = "broker-1:9092,broker-2:9092,broker-3:9092";

/// An idempotent producer that sends each batch until it is acknowledged.
pub struct Writer<'a> {
    world: &'a World,
    topic: &'a str,
    client: Client,
    id: (ProducerId, ProducerEpoch),
    sequence: i32,
}

impl<'a> Writer<'a> {
    pub async fn new(world: &'a World, topic: &'a str) -> Self {
        let mut client = client();
        Self { id: retry(async || client.init_producer_id().await).await, world, topic, client, sequence: 0 }
    }

    pub async fn write(&mut self) -> Bytes {
        let mut builder = BatchBuilder::new().producer(self.id.0, self.id.1, Sequence(self.sequence));
        for _ in 0..=below(3) {
            let value = format!("{}-{}{}", self.id.0, self.sequence, ".".repeat(below(200) as usize));
            builder.append(clock::now(), None, Some(value.as_bytes()), &[]);
            self.sequence += 1;
        }
        let batch = builder.build();
        self.send(&batch).await;
        batch
    }

    async fn send(&mut self, batch: &Bytes) {
        let world = self.world;
        let topic = self.topic;
        let uploaded_end = world.ledger(topic).uploaded_end;
        let produced = retry(async || match self.client.produce(topic, 0, batch.clone(), -1, SECOND).await {
            Err(ClientError::Refused(ErrorCode::OutOfOrderSequenceNumber)) if world.ledger(topic).is_unclean => {
                Ok(None)
            }
            produced => produced.map(Some),
        });
        let Some(produced) = produced.await else {
            *self = Self::new(world, topic).await;
            return;
        };
        world.count("acknowledged batches", 1);
        let mut ledger = world.ledger(topic);
        if ledger.is_unclean {
            assert!(uploaded_end <= produced.base_offset, "{topic}: an uploaded offset was used again");
            return;
        }
        for record in records(batch, 1 << 20).unwrap().map(Result::unwrap) {
            ledger.add(produced.base_offset.plus(record.offset.0), record.timestamp, record.value.unwrap());
        }
    }
}

/// Pauses at times, so that the whole log leaves the disks.
pub async fn write(world: &World, topic: &str) {
    let mut writer = Writer::new(world, topic).await;
    while !world.is_over.get() {
        writer.write().await;
        sleep(up_to(if below(80) == 0 { 6 * SECOND } else { SECOND / 3 })).await;
    }
}

/// Retries one batch long after it has left the disks, as if every response were lost.
pub async fn repeat_a_batch(world: &World, topic: &str) {
    let mut writer = Writer::new(world, topic).await;
    let batch = writer.write().await;
    while !world.is_over.get() {
        sleep(SECOND).await;
        writer.send(&batch).await;
    }
}

/// Reads from random offsets and times.
pub async fn read(world: &World, topic: &str) {
    let mut client = client();
    while !world.is_over.get() {
        sleep(up_to(SECOND / 2)).await;
        let offset = Offset(below(world.ledger(topic).end_offset().0 as u64 + 1) as i64);
        let outcome = match below(4) {
            0 => look_up(world, &mut client, topic, offset).await,
            _ => fetch(world, &mut client, topic, offset).await.map(drop),
        };
        outcome.unwrap_or_else(|error| assert!(error.is_retriable(), "{topic}: {error}"));
    }
}

pub async fn read_all(world: &World, topic: &str) {
    let mut client = client();
    let mut offset = Offset(0);
    let end = list_offset(topic, LATEST).await;
    assert!(world.ledger(topic).end_offset() <= end, "{topic}: offset {end} is in neither tier");
    while offset < end {
        offset = retry(async || fetch(world, &mut client, topic, offset).await).await;
    }
}

/// Returns the next offset.
pub async fn fetch(world: &World, client: &mut Client, topic: &str, offset: Offset) -> Result<Offset, ClientError> {
    // A deletion does not wait for a fenced broker, which may still serve its committed records while it is cut off.
    let broker = BrokerId(client.leader(topic, 0).await?);
    let deleted_end = if world.image().is_unfenced(broker) { world.ledger(topic).deleted_end } else { Offset(0) };
    let final_end = world.ledger(topic).end_offset();
    match client.fetch(topic, 0, offset, SECOND / 10).await {
        Ok(fetched) => {
            let mut ledger = world.ledger(topic);
            assert!(deleted_end <= offset.min(fetched.log_start_offset), "{topic}: deleted records have returned");
            ledger.on_log_start(fetched.log_start_offset, clock::now());
            ledger.on_fetched(offset..fetched.next_offset.min(final_end), &fetched.records);
            world.count("fetched records", fetched.records.len());
            Ok(fetched.next_offset)
        }
        Err(ClientError::Refused(ErrorCode::OffsetOutOfRange)) => {
            world.ledger(topic).on_log_start(offset.plus(1), clock::now());
            let start = client.list_offset(topic, 0, EARLIEST).await?;
            world.ledger(topic).on_log_start(start, clock::now());
            Ok(start)
        }
        Err(ClientError::Records(error)) => panic!("{topic}: a corrupt batch was served: {error}"),
        Err(error) => Err(error),
    }
}

/// Looks up the time of the record at `offset`.
async fn look_up(world: &World, client: &mut Client, topic: &str, offset: Offset) -> Result<(), ClientError> {
    let Some((time, _)) = world.ledger(topic).records.get(&offset).cloned() else { return Ok(()) };
    let start = client.list_offset(topic, 0, EARLIEST).await?;
    let found = Some(client.list_offset(topic, 0, time.0).await?).filter(|found| found.0 >= 0);
    let later_start = client.list_offset(topic, 0, EARLIEST).await?;
    let mut ledger = world.ledger(topic);
    ledger.on_log_start(later_start, clock::now());
    if let Some(found) = found {
        assert!(start.min(later_start) <= found, "{topic}: the deleted offset {found} was served for a time");
        let is_too_old = found <= offset && ledger.records.get(&found).is_some_and(|(at, _)| *at < time);
        assert!(!is_too_old, "{topic}: {found} was served for the time of {offset}");
    }
    let first = ledger.records.range(ledger.deletable_end..).find(|(_, (at, _))| time <= *at);
    if let Some((first, _)) = first.filter(|(first, _)| **first <= offset) {
        assert!(found.is_some_and(|found| found <= *first), "{topic}: {found:?} was served for the time of {first}");
    }
    world.count("lookups", 1);
    Ok(())
}

pub async fn list_offset(topic: &str, timestamp: i64) -> Offset {
    let mut client = client();
    retry(async || client.list_offset(topic, 0, timestamp).await).await
}

/// Creates a topic with one partition and three replicas. It is tiered unless `configs` say otherwise.
pub async fn create(world: &World, topic: &str, configs: &[(&str, &str)]) {
    let configs = Vec::from_iter(BTreeMap::from_iter([&[("remote.storage.enable", "true")], configs].concat()));
    eventually("the brokers register", async || world.image().brokers.len() == BROKERS.len()).await;
    let mut client = client();
    retry(async || match client.create_topic(topic, 1, 3, &configs).await {
        Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => Ok(()),
        Err(ClientError::Refused(ErrorCode::InvalidReplicationFactor)) => Err(ClientError::NoBroker),
        created => created,
    })
    .await;
}

pub async fn configure(topic: &str, name: &str, value: &str) {
    let changes = [ConfigChange { name: name.to_owned(), value: Some(value.to_owned()) }];
    let alter = async || admin().await.alter_configs(None, ConfigResourceType::Topic, topic, &changes).await.is_ok();
    eventually("the config changes", alter).await;
}

/// Returns once the first of the replicas leads.
pub async fn assign(world: &World, topic: &str, replicas: &[i32]) {
    let partition = (topic.to_owned(), 0);
    let moves = BTreeMap::from([(partition.clone(), Some(replicas.to_vec()))]);
    eventually("the reassignment completes", async || {
        let mut admin = admin().await;
        // Only the image shows whether these have taken effect.
        let _ = admin.alter_reassignments(&moves, true).await;
        let _ = admin.elect_leaders(ElectionType::Preferred, Some(std::slice::from_ref(&partition))).await;
        let image = world.image();
        let state = image.partition(image.topic_id(topic).unwrap(), PartitionIndex(0)).unwrap();
        state.replicas.iter().map(|id| &id.0).eq(replicas) && state.leader == state.preferred_leader()
    })
    .await;
    world.count("reassignments", 1);
}

pub async fn reassign(world: &World, topic: &str) {
    while !world.is_over.get() {
        sleep(up_to(12 * SECOND)).await;
        let mut brokers = BROKERS;
        brokers.rotate_left(below(4) as usize);
        assign(world, topic, &brokers[..3]).await;
    }
}

/// Deletes up to random offsets, which may be within a batch and in either tier.
pub async fn delete_records(world: &World, topic: &str) {
    while !world.is_over.get() {
        sleep(up_to(12 * SECOND)).await;
        let offset = {
            let mut ledger = world.ledger(topic);
            let left = ledger.end_offset().0 - ledger.deletable_end.0;
            ledger.deletable_end = ledger.deletable_end.plus(left.min(below(left as u64 * 5 / 4 + 1) as i64));
            ledger.deletable_end
        };
        let outcomes = admin().await.delete_records(&[((topic.to_owned(), 0), offset.0)].into()).await;
        if let Some(Ok(low_watermark)) = outcomes.ok().and_then(|outcomes| outcomes.into_values().next()) {
            assert_eq!(low_watermark, offset.0, "{topic}: the low watermark");
            world.ledger(topic).deleted_end = offset;
            world.count("DeleteRecords", 1);
        }
    }
}

pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + 120 * SECOND;
    while !condition().await {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        sleep(SECOND / 2).await;
    }
}

async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    let deadline = Instant::now() + 120 * SECOND;
    loop {
        match request().await {
            Ok(value) => return value,
            Err(error) => assert!(error.is_retriable() && Instant::now() < deadline, "{error}"),
        }
        sleep(SECOND / 5).await;
    }
}

pub async fn admin() -> Admin {
    let mut admin = Admin::new(BOOTSTRAP, options(), 5 * SECOND);
    // If no broker responds, the caller's request fails too.
    let _ = admin.reach(|_| ()).await;
    admin
}

pub fn client() -> Client {
    Client::new(BOOTSTRAP, options())
}

fn options() -> Options {
    Options { connect_timeout: SECOND / 2, timeout: 2 * SECOND, ..Options::default() }
}

pub fn settings() -> Settings {
    let timeouts = [("socket.connection.setup.timeout.ms", "500"), ("request.timeout.ms", "2000")];
    timeouts.into_iter().chain([("bootstrap.servers", BOOTSTRAP)]).collect()
}
