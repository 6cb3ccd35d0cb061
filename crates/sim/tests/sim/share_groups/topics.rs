//! Creates, writes and reads the topics. Each has one partition.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_client::{
    Admin, ClientError, Consumer, ConsumerRecord, Producer, ProducerConfig, ProducerRecord, Settings, Start,
    TransactionConfig, TransactionError, TransactionalProducer,
};
use vltava_host::random::Generator;
use vltava_protocol::messages::WireId as _;
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use crate::share_groups::{SECOND, World, sleep_up_to};

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

pub type Topics = BTreeMap<&'static str, TopicPartition>;

/// Returns the partition and its replicas, of which the first leads.
pub async fn create(
    topic: &str,
    replicas: i16,
    configs: &[(&str, &str)],
) -> turmoil::Result<(TopicPartition, Vec<i32>)> {
    match admin().await.client().create_topic(topic, 1, replicas, configs).await {
        Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => {}
        created => created?,
    }
    sleep(SECOND).await;
    let mut found = admin().await.topics(Some(&[topic.to_owned()])).await?.remove(0);
    let id = TopicPartition { topic_id: TopicId::from_wire(found.topic_id), partition: PartitionIndex(0) };
    Ok((id, found.partitions.remove(0).replica_nodes))
}

pub async fn put(topic: &str, value: &'static str) -> turmoil::Result<Offset> {
    let producer = Producer::from_settings(&mut settings(&[]))?;
    let record = ProducerRecord { topic: topic.to_owned(), value: Some(value.into()), ..ProducerRecord::default() };
    Ok(producer.send(record).await?.await?.offset.expect("acks=all returns the offset"))
}

/// Commits and aborts transactions while the faults last. Returns the committed records, whose values are unique.
pub async fn write(world: &World, topics: &Topics, id: &str, mut random: Generator) -> Vec<ProducerRecord> {
    let mut committed = Vec::new();
    // A new producer aborts what a failed one left open.
    let mut attempt = async || -> Result<(), TransactionError> {
        let config = ProducerConfig::from_settings(&mut settings(&[])).expect("valid settings");
        let mut producer = TransactionalProducer::init(config, TransactionConfig::new(id)).await?;
        while world.has_faults.get() {
            let aborts = random.below(4) == 0;
            let records = draw_records(topics, aborts, &mut random);
            for record in &records {
                producer.send(record.clone()).await?;
            }
            producer.flush().await?;
            sleep_up_to(SECOND, &mut random).await;
            if aborts {
                producer.abort().await?;
            } else {
                producer.commit().await?;
                committed.extend(records);
            }
        }
        Ok(())
    };
    while attempt().await.is_err() {}
    committed
}

fn draw_records(topics: &Topics, are_aborted: bool, random: &mut Generator) -> Vec<ProducerRecord> {
    let mut records = Vec::new();
    for topic in topics.keys() {
        for _ in 0..random.below(10) {
            let kind = match random.below(20) {
                _ if are_aborted => "aborted",
                0 => "poison",
                _ => "job",
            };
            let key = Some(random.below(30).to_string().into());
            let value = Some(format!("{kind} {}", random.u64()).into());
            records.push(ProducerRecord { topic: (*topic).to_owned(), key, value, ..ProducerRecord::default() });
        }
    }
    records
}

/// The committed records that the log still has.
pub async fn read(topic: &str) -> turmoil::Result<Vec<ConsumerRecord>> {
    let mut consumer = Consumer::from_settings(&mut settings(&[
        ("isolation.level", "read_committed"),
        ("auto.offset.reset", "earliest"),
    ]))?;
    let starts = consumer.offsets(topic, EARLIEST).await?;
    let ends = consumer.offsets(topic, LATEST).await?;
    consumer.assign(starts.into_iter().map(|(partition, offset)| (partition, Start::Offset(offset))));
    let mut records = Vec::new();
    while ends.iter().any(|(partition, end)| consumer.positions().get(partition) < Some(end)) {
        records.extend(consumer.poll(SECOND).await?);
    }
    Ok(records)
}

pub async fn admin() -> Admin {
    let mut admin = Admin::from_settings(&mut settings(&[])).expect("valid settings");
    admin.reach(|_| ()).await.expect("a broker is running");
    admin
}

pub fn settings(others: &[(&str, &str)]) -> Settings {
    let timeout_ms = REQUEST_TIMEOUT.as_millis().to_string();
    let common = [
        ("bootstrap.servers", "broker-1:9092,broker-2:9092,broker-3:9092"),
        ("socket.connection.setup.timeout.ms", "1000"),
        ("request.timeout.ms", &timeout_ms),
    ];
    common.iter().chain(others).copied().collect()
}

pub fn text(bytes: &Option<Bytes>) -> String {
    String::from_utf8(bytes.as_deref().unwrap_or_default().to_vec()).expect("the workload writes text")
}
