//! Two kinds of member: the client's share consumer, and one that sends its own requests.
//!
//! The second knows when it sent each request. It stays with one broker, so it also asks replaced leaders, and it
//! acknowledges records whose locks have expired.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::Acknowledgement::{self, Accept, Reject, Release, Renew};
use vltava_client::{Connection, Options, ShareConsumer};
use vltava_host::random::Generator;
use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES};
use vltava_protocol::make;
use vltava_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use vltava_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, WireId as _};
use vltava_protocol::share::AcknowledgeType;
use vltava_types::{ErrorCode, TopicPartition};

use crate::share_groups::model::{Delivery, Outcome};
use crate::share_groups::topics::{REQUEST_TIMEOUT, Topics, settings, text};
use crate::share_groups::{BACKOFF, GROUP, LOCK, SECOND, World, now, sleep_up_to};

const VERSION: i16 = 2;
const FETCH_WAIT_MS: i32 = 500;

/// A share session for one partition. Its methods return `None` after an error.
pub struct Session {
    connection: Connection,
    broker: i32,
    partition: TopicPartition,
    member: u64,
    next_epoch: i32,
    /// The offsets of the last fetch, including those that compaction has removed.
    acquired: Vec<i64>,
}

pub async fn use_client(world: Rc<World>, topics: Topics, acquire_mode: &str, mut random: Generator) {
    loop {
        let mut settings =
            settings(&[("group.id", GROUP), ("max.poll.records", "4"), ("share.acquire.mode", acquire_mode)]);
        let mut consumer = ShareConsumer::from_settings(&mut settings).expect("valid settings");
        consumer.subscribe(topics.keys().copied());
        for _ in 0..random.below(200) {
            wait_while_idle(&world).await;
            poll_and_commit(&mut consumer, &world, &topics, &mut random).await;
        }
        if random.below(2) == 0 {
            consumer.close().await.expect("the commits have reported all failures");
        }
    }
}

async fn poll_and_commit(consumer: &mut ShareConsumer, world: &World, topics: &Topics, random: &mut Generator) {
    let records = consumer.poll(SECOND).await.expect("the client retries after faults");
    // A response may take until its timeout, and then wait for a poll until its locks expire.
    let requested = now().saturating_sub(REQUEST_TIMEOUT + Duration::from_millis(FETCH_WAIT_MS as u64) + LOCK);
    let deliveries = Vec::from_iter(records.iter().map(|record| {
        let position = (topics[&*record.topic], record.offset);
        let value = text(&record.value);
        Delivery { position, value, count: record.delivery_count, member: 0, broker: None, requested, received: now() }
    }));
    deliveries.iter().for_each(|delivery| world.model.borrow_mut().on_delivery(delivery));
    work(random).await;
    let kinds = Vec::from_iter(deliveries.iter().map(|delivery| decide(delivery, random)));
    let sent = now();
    records.iter().zip(&kinds).for_each(|(record, kind)| consumer.acknowledge(record, *kind));
    let failures = consumer.commit().await.err().map(|error| error.failures).unwrap_or_default();
    for ((record, delivery), kind) in records.iter().zip(&deliveries).zip(kinds) {
        let failure =
            failures.iter().find(|it| it.partition.topic == *record.topic && it.offsets.contains(&record.offset));
        let outcome = outcome(failure.map_or(0, |failure| failure.cause.code.code()));
        world.model.borrow_mut().on_acknowledgement(delivery, kind, sent, Duration::ZERO, outcome);
    }
}

pub async fn use_sessions(world: Rc<World>, broker: i32, partition: TopicPartition, mut random: Generator) {
    loop {
        if let Some(mut session) = Session::open(broker, partition, &mut random).await {
            while fetch_and_acknowledge(&mut session, &world, &mut random).await.is_some() {}
        }
        sleep_up_to(2 * SECOND, &mut random).await;
    }
}

async fn fetch_and_acknowledge(session: &mut Session, world: &World, random: &mut Generator) -> Option<()> {
    wait_while_idle(world).await;
    let mut locked_until = now() + LOCK;
    let deliveries = session.fetch(random).await?;
    deliveries.iter().for_each(|delivery| world.model.borrow_mut().on_delivery(delivery));
    while !session.acquired.is_empty() {
        work(random).await;
        deliveries.iter().for_each(|delivery| world.model.borrow_mut().unlock(delivery));
        if random.below(30) == 0 {
            return None;
        }
        let renews = random.below(6) == 0;
        let sent = now();
        let kinds = Vec::from_iter(deliveries.iter().map(|it| (it, if renews { Renew } else { decide(it, random) })));
        let outcome = session.acknowledge(&kinds).await.map_or(Outcome::Unknown, outcome);
        for (delivery, kind) in kinds {
            world.model.borrow_mut().on_acknowledgement(delivery, kind, sent, locked_until, outcome);
        }
        match outcome {
            Outcome::Unknown => return None,
            Outcome::Confirmed if renews && now() < locked_until => locked_until = sent + LOCK,
            Outcome::Confirmed | Outcome::Refused => break,
        }
    }
    Some(())
}

impl Session {
    pub async fn open(broker: i32, partition: TopicPartition, random: &mut Generator) -> Option<Self> {
        let address = format!("broker-{broker}:9092");
        let connection = timeout(SECOND, Connection::connect(&address, Options::default())).await.ok()?.ok()?;
        Some(Self { connection, broker, partition, member: random.u64(), next_epoch: 0, acquired: Vec::new() })
    }

    pub async fn fetch(&mut self, random: &mut Generator) -> Option<Vec<Delivery>> {
        let partitions = vec![make!(FetchPartition { partition_index: self.partition.partition.value() })];
        let request = make!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.to_string().as_str().into()),
            share_session_epoch: self.take_epoch(),
            max_wait_ms: FETCH_WAIT_MS,
            max_bytes: 1 + random.below(4000) as i32,
            max_records: 1 + random.below(12) as i32,
            share_acquire_mode: random.below(2) as i8,
            topics: vec![make!(FetchTopic { topic_id: self.partition.topic_id.to_wire(), partitions })],
        });
        let requested = now();
        let member = self.member;
        let broker = Some(self.broker);
        let response = timeout(REQUEST_TIMEOUT, self.connection.call(VERSION, &request)).await.ok()?.ok()?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        if (response.error_code, data.error_code) != (0, 0) {
            return None;
        }
        self.acquired = data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset).collect();
        let mut deliveries = Vec::new();
        for view in batch::batches(&data.records) {
            let bytes = data.records.slice_ref(view.unwrap().bytes);
            deliveries.extend(batch::records(&bytes, MAX_DECOMPRESSED_BYTES).unwrap().map(Result::unwrap).filter_map(
                |record| {
                    let range = data
                        .acquired_records
                        .iter()
                        .find(|it| (it.first_offset..=it.last_offset).contains(&record.offset.0))?;
                    let position = (self.partition, record.offset);
                    let value = text(&record.value);
                    Some(Delivery {
                        position,
                        value,
                        count: range.delivery_count,
                        member,
                        broker,
                        requested,
                        received: now(),
                    })
                },
            ));
        }
        Some(deliveries)
    }

    /// Acknowledges the other acquired offsets as gaps. Returns the partition's error code.
    pub async fn acknowledge(&mut self, kinds: &[(&Delivery, Acknowledgement)]) -> Option<i16> {
        let kind_of = |offset| kinds.iter().find(|(it, _)| it.position.1.0 == offset).map(|(_, kind)| *kind);
        let acknowledgement_batches = Vec::from_iter(self.acquired.iter().map(|&offset| {
            let kind = match kind_of(offset) {
                Some(Accept) => AcknowledgeType::Accept,
                Some(Release) => AcknowledgeType::Release,
                Some(Reject) => AcknowledgeType::Reject,
                Some(_) => AcknowledgeType::Renew,
                None => AcknowledgeType::Gap,
            };
            make!(AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind as i8]
            })
        }));
        self.acquired.retain(|offset| kind_of(*offset) == Some(Renew));
        let partition_index = self.partition.partition.value();
        let partitions = vec![make!(AcknowledgePartition { partition_index, acknowledgement_batches })];
        let request = make!(ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.to_string().as_str().into()),
            share_session_epoch: self.take_epoch(),
            is_renew_ack: !self.acquired.is_empty(),
            topics: vec![make!(AcknowledgeTopic { topic_id: self.partition.topic_id.to_wire(), partitions })],
        });
        let response = timeout(REQUEST_TIMEOUT, self.connection.call(VERSION, &request)).await.ok()?.ok()?;
        Some(response.responses.first()?.partitions.first()?.error_code)
    }

    fn take_epoch(&mut self) -> i32 {
        self.next_epoch += 1;
        self.next_epoch - 1
    }
}

fn decide(delivery: &Delivery, random: &mut Generator) -> Acknowledgement {
    match random.below(12) {
        _ if delivery.value.starts_with("poison") => Release,
        0 => Reject,
        1 | 2 => Release,
        _ => Accept,
    }
}

fn outcome(error_code: i16) -> Outcome {
    match error_code {
        0 => Outcome::Confirmed,
        code if code == ErrorCode::InvalidRecordState.code() => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// Sometimes takes until about the time at which the records are delivered again.
async fn work(random: &mut Generator) {
    if random.below(12) == 0 {
        sleep(LOCK - BACKOFF).await;
        sleep_up_to(3 * BACKOFF, random).await;
    }
    sleep_up_to(SECOND / 3, random).await;
}

async fn wait_while_idle(world: &World) {
    while world.are_members_idle.get() {
        sleep(SECOND).await;
    }
}
