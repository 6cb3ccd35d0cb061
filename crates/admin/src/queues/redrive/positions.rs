//! How far a queue's dead letters have been sent back.
//!
//! The positions are records of a compacted topic beside the dead-letter topic. A consumer group's offsets would expire
//! after a week, and the next run would send everything again.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;
use vltava_client::{Admin, Producer, ProducerConfig, ProducerRecord};
use vltava_types::TopicId;

use super::clients::Clients;
use super::reader::{Reader, log_ranges};
use crate::inventory::REDRIVE_SUFFIX;
use crate::queues::settings::{create_topic, topic_exists};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct Positions {
    topic: String,
    /// A key continues with the partition. It has the topic's id, so a recreated dead-letter topic is read from its start.
    key_prefix: String,
    offsets: BTreeMap<i32, i64>,
}

impl Positions {
    pub fn new(queue: &str, dead_letter_topic: &str, topic_id: TopicId) -> Self {
        let (topic, key_prefix) = (format!("{dead_letter_topic}{REDRIVE_SUFFIX}"), format!("{topic_id}:{queue}:"));
        Self { topic, key_prefix, offsets: BTreeMap::new() }
    }

    /// Reads up to the high watermark, and so waits for the outcome of open transactions.
    pub async fn load(&mut self, clients: &Clients, admin: &mut Admin, is_dry_run: bool) -> anyhow::Result<()> {
        admin.restart_time_limit();
        if is_dry_run && !topic_exists(admin, &self.topic).await? {
            return Ok(());
        }
        create_topic(admin, &self.topic, &[("cleanup.policy", "compact")]).await?;
        let mut ranges = loop {
            match log_ranges(admin, &self.topic).await {
                // The leader may not know the new topic yet.
                Err(_) if admin.time_left() > clients.limit / 2 => sleep(RETRY_PAUSE).await,
                outcome => break outcome?.1,
            }
        };
        let mut reader =
            Reader::new(clients, &self.topic, 0, ranges.remove(&0).context("a topic has no partition 0")?)?;
        while let Some((records, _)) = reader.next().await? {
            for record in records {
                let key = record.key.as_ref().and_then(|key| key.strip_prefix(self.key_prefix.as_bytes()));
                let Some(partition) = key.and_then(number) else { continue };
                let offset = record.value.as_deref().map_or(Some(0), number).filter(|offset| *offset >= 0);
                let malformed = || format!("offset {} of {} is not a position", record.offset, self.topic);
                self.offsets.insert(partition, offset.with_context(malformed)?);
            }
        }
        Ok(())
    }

    /// The first offset of a partition of the dead-letter topic that no earlier run has handled.
    pub fn get(&self, partition: i32) -> i64 {
        self.offsets.get(&partition).copied().unwrap_or(0)
    }

    pub fn record(&self, partition: i32, offset: i64) -> ProducerRecord {
        let (key, value) = (Some(format!("{}{partition}", self.key_prefix).into()), Some(offset.to_string().into()));
        ProducerRecord { topic: self.topic.clone(), partition: Some(0), key, value, ..ProducerRecord::default() }
    }
}

/// Gives a restored dead-letter topic the positions that it had under its former id, unless it has its own.
pub async fn carry_positions(
    mut admin: Admin,
    clients: &Clients,
    dead_letter_topic: &str,
    former_id: &str,
) -> anyhow::Result<()> {
    admin.restart_time_limit();
    let (topic, (id, _)) =
        (format!("{dead_letter_topic}{REDRIVE_SUFFIX}"), log_ranges(&mut admin, dead_letter_topic).await?);
    let offsets = log_ranges(&mut admin, &topic).await?.1.remove(&0).context("a topic has no partition 0")?;
    let (mut reader, mut values) = (Reader::new(clients, &topic, 0, offsets)?, BTreeMap::new());
    while let Some((records, _)) = reader.next().await? {
        values.extend(records.into_iter().filter_map(|record| Some((record.key?, record.value))));
    }
    let config = ProducerConfig::from_settings(&mut clients.settings.clone())?;
    let producer = Producer::with_security(config, clients.security.clone());
    for (key, value) in &values {
        let Some(rest) = key.strip_prefix(format!("{former_id}:").as_bytes()) else { continue };
        let key = bytes::Bytes::from([format!("{id}:").as_bytes(), rest].concat());
        if !values.contains_key(&key) {
            let record = ProducerRecord {
                topic: topic.clone(),
                partition: Some(0),
                key: Some(key),
                value: value.clone(),
                ..ProducerRecord::default()
            };
            tokio::time::timeout(clients.limit, producer.send(record).await?)
                .await
                .context("the leader does not answer")??;
        }
    }
    Ok(())
}

fn number<N: std::str::FromStr>(bytes: &[u8]) -> Option<N> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}
