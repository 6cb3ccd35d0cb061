//! Compares the healed cluster with what it has acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_broker::Broker;
use vltava_broker::partition::Partition;
use vltava_client::admin::LATEST;
use vltava_client::{ConsumeError, Consumer, Start, TopicPartition};
use vltava_protocol::batch::{Record, batches, records};
use vltava_sim::Cluster;
use vltava_storage::{ReadLimits, StorageError};
use vltava_types::{ErrorCode, Offset};

use crate::damage::SECOND;
use crate::damage::clients::{Acknowledged, GROUP, TOPICS, TRANSACTIONS, World, admin, client, retry, settings};
use crate::damage::run::BROKERS;

/// The key of a commit marker, between its own length and that of the value.
const COMMIT_MARKER: &[u8] = &[8, 0, 0, 0, 1, 12];

/// What consumers have read at the end.
#[derive(Default)]
pub struct Served {
    logs: BTreeMap<(&'static str, i32), Vec<Record>>,
    transactional: Vec<Bytes>,
    group_offsets: Vec<Option<i64>>,
}

impl Served {
    pub async fn read(world: &World) -> Self {
        let (logs, transactional, group_offsets) = tokio::join!(read_logs(), read_committed(), read_offsets(world));
        Self { logs, transactional, group_offsets }
    }

    /// Whether the record is at its offset, or compaction may have replaced it by a later one.
    pub fn contains(&self, record: &Acknowledged) -> bool {
        let log = &self.logs[&record.partition];
        let has_key = |found: &Record| found.key.as_ref() == Some(&record.key);
        match log.iter().find(|found| found.offset == record.offset) {
            Some(found) => has_key(found) && found.value.as_ref() == Some(&record.value),
            None => is_compacted(record.partition.0) && log.iter().any(|at| record.offset < at.offset && has_key(at)),
        }
    }

    pub fn check_duplicates(&self) {
        for (partition, log) in &self.logs {
            let values = BTreeSet::from_iter(log.iter().map(|record| &record.value));
            assert!(values.len() == log.len(), "a record is duplicated: {partition:?}");
        }
    }

    /// `is_set_aside` tells whether a value is in the losing tail of a log that has diverged.
    pub fn check_transactions(&self, world: &World, is_set_aside: impl Fn(&[u8]) -> bool) {
        let found = BTreeSet::from_iter(self.transactional.iter().cloned());
        assert!(found.len() == self.transactional.len(), "a record is duplicated: {TRANSACTIONS}");
        let mut requested = 0;
        // The transaction that was open where the logs diverge has only its commit marker in the tail.
        let mut is_marker_set_aside = is_set_aside(COMMIT_MARKER);
        for values in world.requested.borrow().iter() {
            let shown = values.intersection(&found).count();
            requested += shown;
            if shown < values.len() && !values.iter().any(|value| is_set_aside(value)) {
                assert!(shown == 0, "a transaction is shown in part");
                let is_committed = !values.is_disjoint(&world.committed.borrow());
                assert!(!is_committed || std::mem::take(&mut is_marker_set_aside), "a committed transaction is lost");
            }
        }
        assert!(requested == found.len(), "an aborted record is shown");
    }

    pub fn check_groups(&self, is_set_aside: impl Fn(&[u8]) -> bool) {
        for (number, offset) in (0..).zip(&self.group_offsets) {
            let is_kept = *offset == Some(number) || is_set_aside(format!("{GROUP}-{number}\0").as_bytes());
            assert!(is_kept, "a committed offset is lost: group {number} has {offset:?}");
        }
    }
}

/// Whether a running replica of the topic's first partition has a committed record that follows a long gap.
pub fn has_continued(cluster: &Cluster, topic: &str) -> bool {
    let brokers = BROKERS.into_iter().filter_map(|broker| cluster.view(broker)?.broker().cloned());
    let replicas = brokers.flat_map(|broker| broker.replicas.partitions());
    replicas.filter(|replica| replica.name().to_string() == format!("{topic}-0")).any(|replica| {
        let log = read_replica(&replica).unwrap_or_default();
        let high_watermark = replica.inspect().offsets.high_watermark;
        log.iter().any(|record| record.offset < high_watermark && log[0].timestamp.0 + 60_000 < record.timestamp.0)
    })
}

/// Succeeds if all brokers are ready and all replicas are in sync.
pub fn check_ready(cluster: &Cluster) -> Result<(), String> {
    for broker in BROKERS {
        let view = cluster.view(broker).ok_or(format!("broker {broker} has not started"))?;
        view.health().problem.map_or(Ok(()), |problem| Err(format!("broker {broker}: {problem}")))?;
        let image = view.image();
        if let Some((id, state)) = image.partitions().find(|(_, state)| state.isr.len() < state.replicas.len()) {
            return Err(format!("{}-{}: {state:?}", image.topic_name(id.topic_id).unwrap(), id.partition));
        }
    }
    Ok(())
}

/// Succeeds if all brokers have the same metadata, and the replicas of each partition the same records.
///
/// In the `rolled_back` partitions, the victim's log may have restored deleted records, which the others need not copy.
pub fn check_equal(cluster: &Cluster, world: &World, victim: i32, rolled_back: &[String]) -> Result<(), String> {
    check_ready(cluster)?;
    let views = BROKERS.map(|broker| cluster.view(broker).unwrap());
    if views.iter().any(|view| view.image() != views[0].image()) {
        return Err("the metadata differs".to_owned());
    }
    let mut restored = BTreeSet::new();
    for partition in cluster.view(victim).unwrap().broker().unwrap().replicas.partitions() {
        if rolled_back.contains(&partition.name().to_string()) {
            let values = read_replica(&partition).unwrap_or_default().into_iter().filter_map(|record| record.value);
            restored.extend(values.filter(|value| world.deleted.borrow().contains(value)));
        }
    }
    let mut logs = BTreeMap::new();
    for (broker, view) in BROKERS.iter().zip(&views) {
        for partition in view.broker().unwrap().replicas.partitions() {
            let name = partition.name().to_string();
            let mut log = read_replica(&partition).map_err(|error| format!("{name} on broker {broker}: {error}"))?;
            let half_deleted = world.half_deleted.borrow().get(&name).cloned().unwrap_or_default();
            log.retain(|record| !half_deleted.contains(&record.offset));
            log.retain(|record| record.value.as_ref().is_none_or(|value| !restored.contains(value)));
            if is_compacted(&name) {
                // Each replica compacts at its own time.
                log = BTreeMap::from_iter(log.into_iter().map(|record| (record.key.clone(), record)))
                    .into_values()
                    .collect();
            }
            let first: &Vec<Record> = logs.entry(name.clone()).or_insert_with(|| log.clone());
            if *first != log {
                return Err(format!(
                    "{name} has {} records on broker {broker}, and {} elsewhere",
                    log.len(),
                    first.len()
                ));
            }
        }
    }
    Ok(())
}

/// Reads every replica as a consumer would. Only a read finds a flipped bit in an active segment, because the scrub
/// covers closed ones.
pub fn read_replicas(broker: &Broker) {
    for partition in broker.replicas.partitions() {
        if let Err(error @ StorageError::Corrupt { .. }) = read_replica(&partition) {
            partition.on_read_error(&error);
        }
    }
}

fn is_compacted(name: &str) -> bool {
    name.starts_with("compacted") || name.starts_with("__")
}

fn read_replica(partition: &Partition) -> Result<Vec<Record>, StorageError> {
    let inspection = partition.inspect();
    let log = inspection.log.ok_or(StorageError::Truncated)?;
    let end_offset = inspection.offsets.log_end_offset;
    let mut offset = log.log_start_offset();
    let mut found = vec![];
    while offset < end_offset {
        let bytes = log.read(offset, ReadLimits { max_bytes: 1 << 20, end_offset, at_least_one_batch: true })?;
        offset = end_offset;
        for batch in batches(&bytes).flatten() {
            found.extend(records(&bytes.slice_ref(batch.bytes), 1 << 20).unwrap().map(Result::unwrap));
            offset = batch.header.next_offset();
        }
    }
    Ok(found)
}

async fn read_logs() -> BTreeMap<(&'static str, i32), Vec<Record>> {
    let read = async |topic: &'static str, index: i32| {
        let mut client = client();
        let mut log = vec![];
        let end = retry(async || client.list_offset(topic, index, LATEST).await).await;
        let mut offset = retry(async || client.list_offset(topic, index, vltava_client::admin::EARLIEST).await).await;
        while offset < end {
            let fetched = retry(async || client.fetch(topic, index, offset, SECOND / 10).await).await;
            log.extend(fetched.records);
            offset = fetched.next_offset;
        }
        ((topic, index), log)
    };
    let mut readers = tokio::task::JoinSet::new();
    for topic in TOPICS {
        for index in 0..topic.partitions {
            readers.spawn_local(async move { read(topic.name, index).await });
        }
    }
    readers.join_all().await.into_iter().collect()
}

async fn read_committed() -> Vec<Bytes> {
    let partition = TopicPartition::new(TRANSACTIONS.to_owned(), 0);
    let end = retry(async || client().list_offset(TRANSACTIONS, 0, LATEST).await).await;
    let mut settings = settings();
    settings.set("isolation.level", "read_committed");
    settings.set("auto.offset.reset", "earliest");
    let mut consumer = Consumer::from_settings(&mut settings).unwrap();
    let mut values = vec![];
    consumer.assign([(partition.clone(), Start::Offset(Offset(0)))]);
    while consumer.positions().get(&partition) < Some(&end) {
        match consumer.poll(SECOND / 10).await {
            Err(ConsumeError::Partition { code: ErrorCode::CorruptMessage, .. }) => {}
            polled => values.extend(polled.unwrap().into_iter().filter_map(|record| record.value)),
        }
    }
    values
}

async fn read_offsets(world: &World) -> Vec<Option<i64>> {
    let mut admin = admin().await;
    let mut offsets = vec![];
    while (offsets.len() as i64) < world.groups.get() {
        if let Ok(found) = admin.committed_offsets(&format!("{GROUP}-{}", offsets.len())).await {
            offsets.push(found.values().next().map(|committed| committed.offset));
        }
    }
    offsets
}
