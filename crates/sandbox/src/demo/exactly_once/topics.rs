//! The demo's two topics of JSON records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use vltava_client::admin::LATEST;
use vltava_client::consumer::IsolationLevel;
use vltava_client::{
    Admin, Consumer, ConsumerConfig, ConsumerRecord, Producer, ProducerConfig, ProducerRecord, Start, TopicPartition,
};
use vltava_host::random;

use super::accounts::{Entry, Transfer};

pub const TRANSFERS: &str = "transfers";
pub const LEDGER: &str = "ledger";
pub const PARTITIONS: i32 = 3;

const TRANSFER_INTERVAL: Duration = Duration::from_millis(10);

/// Writes random transfers until `is_done`, and adds each to `acknowledged`.
pub async fn write_transfers(
    bootstrap: &str,
    acknowledged: &RefCell<Vec<Transfer>>,
    is_done: &Cell<bool>,
) -> anyhow::Result<()> {
    let producer = Producer::new(ProducerConfig::new(bootstrap)).discard_on_drop();
    for id in (0..).take_while(|_| !is_done.get()) {
        let transfer = Transfer::new(id, random::bytes());
        producer.send(encode(TRANSFERS, &transfer.id.to_string(), &transfer)?).await?.await?;
        acknowledged.borrow_mut().push(transfer);
        tokio::time::sleep(TRANSFER_INTERVAL).await;
    }
    Ok(())
}

/// Every entry below the high watermarks that this isolation level shows.
pub async fn read_ledger(
    admin: &mut Admin,
    bootstrap: &str,
    isolation_level: IsolationLevel,
) -> anyhow::Result<Vec<Entry>> {
    let latest = (0..PARTITIONS).map(|index| ((LEDGER.to_owned(), index), LATEST)).collect();
    let mut ends = BTreeMap::new();
    for ((topic, index), end) in admin.list_offsets(&latest).await? {
        ends.insert(TopicPartition::new(topic, index), end?);
    }
    let mut consumer = Consumer::new(ConsumerConfig { isolation_level, ..ConsumerConfig::new(bootstrap) });
    consumer.assign(ends.keys().map(|partition| (partition.clone(), Start::Earliest)));
    let mut entries = Vec::new();
    while ends.iter().any(|(partition, end)| consumer.positions().get(partition).is_none_or(|next| next.0 < *end)) {
        entries.extend(decode(&consumer.poll(Duration::from_millis(100)).await?)?);
    }
    Ok(entries)
}

pub fn encode(topic: &str, key: &str, value: &impl Serialize) -> serde_json::Result<ProducerRecord> {
    let key = Some(key.to_owned().into());
    let value = Some(serde_json::to_vec(value)?.into());
    Ok(ProducerRecord { topic: topic.to_owned(), key, value, ..ProducerRecord::default() })
}

pub fn decode<T: DeserializeOwned>(records: &[ConsumerRecord]) -> serde_json::Result<Vec<T>> {
    records.iter().map(|record| vltava_json::from_slice(record.value.as_deref().unwrap_or_default())).collect()
}
