//! Reads a compacted topic into an image, once or continuously.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use vltava_client::consumer::IsolationLevel;
use vltava_client::{Admin, Consumer, ConsumerRecord, Start, TopicPartition, admin};
use vltava_types::Offset;

use super::clients::Clients;

/// A position that passes only transaction markers is noticed after this time.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// An open transaction delays a read, by default for up to a minute.
const READ_TIMEOUT: Duration = Duration::from_secs(90);
const STALLED: &str = "its end was not reached in time; a transaction may be open";

/// After this time, all brokers are asked.
const SILENT_BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// A broker can take a moment to learn of a new topic.
const END_OFFSET_ATTEMPTS: u32 = 100;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// An offset for each partition of a topic.
pub(super) type Ends = BTreeMap<i32, Offset>;

/// What the records of a topic add up to.
pub(super) trait Image: Default {
    fn replay(&mut self, record: &ConsumerRecord);
}

/// Keeps an image current while [`Follower::run`] runs.
pub(super) struct Follower<I> {
    pub(super) topic: String,
    clients: Arc<Clients>,
    tail: watch::Sender<Tail<I>>,
    lookup: Mutex<Lookup>,
    reload: Notify,
}

#[derive(Default)]
pub(super) struct Tail<I> {
    pub(super) image: I,
    /// Empty while the topic is read from its start.
    positions: Ends,
}

#[derive(Default)]
struct Lookup {
    admin: Option<Admin>,
    /// The last end offsets, and when they were requested.
    last: Option<(Instant, Ends)>,
}

impl<I: Image> Follower<I> {
    pub(super) fn new(topic: String, clients: Arc<Clients>) -> Self {
        Self { topic, clients, tail: watch::Sender::default(), lookup: Mutex::default(), reload: Notify::new() }
    }

    pub(super) fn with<T>(&self, read: impl FnOnce(&I) -> T) -> T {
        read(&self.tail.borrow().image)
    }

    pub(super) fn changes(&self) -> watch::Receiver<Tail<I>> {
        self.tail.subscribe()
    }

    /// Waits until the image has every record that was committed before the call.
    pub(super) async fn read_to_end(&self) -> anyhow::Result<()> {
        let read = async {
            let ends = self.end_offsets().await?;
            let mut changes = self.changes();
            if (1..ends.len()).contains(&changes.borrow().positions.len()) {
                self.reload.notify_one();
            }
            let reached =
                timeout(READ_TIMEOUT, changes.wait_for(|tail| has_reached(&tail.positions, &ends))).await.is_ok();
            ensure!(reached, STALLED);
            Ok(())
        };
        read.await.with_context(|| format!("cannot read topic {}", self.topic))
    }

    /// Concurrent callers share a request.
    async fn end_offsets(&self) -> anyhow::Result<Ends> {
        let called_at = Instant::now();
        let mut lookup = self.lookup.lock().await;
        if let Some((_, ends)) = lookup.last.as_ref().filter(|(requested_at, _)| called_at < *requested_at) {
            return Ok(ends.clone());
        }
        // A client whose request fails or is cancelled is not used again.
        let mut admin = match lookup.admin.take() {
            Some(admin) => admin,
            None => self.clients.any_admin().await?,
        };
        let requested_at = Instant::now();
        let ends = existing_end_offsets(&mut admin, &self.topic).await?;
        *lookup = Lookup { admin: Some(admin), last: Some((requested_at, ends.clone())) };
        Ok(ends)
    }

    pub(super) async fn run(&self) {
        loop {
            if let Err(error) = self.follow().await {
                tracing::warn!("topic {} is read again from its start: {error:#}", self.topic);
            }
            self.tail.send_modify(|tail| tail.positions.clear());
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn follow(&self) -> anyhow::Result<()> {
        let (image, mut consumer) = load(&self.clients, &self.topic).await?;
        self.tail.send_replace(Tail { image, positions: positions(&consumer) });
        loop {
            let records = tokio::select! {
                records = consumer.poll(POLL_TIMEOUT) => records?,
                () = self.reload.notified() => bail!("it has new partitions"),
            };
            ensure!(consumer.take_position_resets().is_empty(), "it was truncated or created again");
            let positions = positions(&consumer);
            self.tail.send_if_modified(|tail| {
                records.iter().for_each(|record| tail.image.replay(record));
                std::mem::replace(&mut tail.positions, positions) != tail.positions
            });
        }
    }
}

/// Reads up to the high watermark. The last stable offset could hide a commit behind another, open transaction.
pub(super) async fn load<I: Image>(clients: &Clients, topic: &str) -> anyhow::Result<(I, Consumer)> {
    let ends = existing_end_offsets(&mut clients.admin().await?, topic).await?;
    let mut consumer = clients.reader(IsolationLevel::ReadCommitted);
    consumer.assign(ends.keys().map(|index| (TopicPartition::new(topic, *index), Start::Earliest)).collect::<Vec<_>>());
    let mut image = I::default();
    let mut read_at = Instant::now();
    while !has_reached(&positions(&consumer), &ends) {
        for record in consumer.poll(POLL_TIMEOUT).await? {
            read_at = Instant::now();
            image.replay(&record);
        }
        ensure!(read_at.elapsed() < READ_TIMEOUT, STALLED);
    }
    Ok((image, consumer))
}

/// The high watermarks. Empty if the broker does not know the topic.
pub(super) async fn end_offsets(admin: &mut Admin, topic: &str) -> anyhow::Result<Ends> {
    admin.restart_time_limit();
    // This request also updates the brokers' addresses.
    let described = match timeout(SILENT_BROKER_TIMEOUT, admin.client().metadata(Some(&[topic]), false)).await {
        Ok(Ok(described)) => described.topics,
        Ok(Err(_)) | Err(_) => {
            admin.client().ask_another();
            admin.reach_any(admin.time_left()).await?;
            admin.topics(Some(&[topic.to_owned()])).await?
        }
    };
    let partitions = described.iter().flat_map(|topic| &topic.partitions);
    let wanted = partitions.map(|partition| ((topic.to_owned(), partition.partition_index), admin::LATEST)).collect();
    let mut ends = Ends::new();
    for ((_, partition), end) in admin.list_offsets(&wanted).await? {
        ends.insert(partition, Offset(end.with_context(|| format!("cannot find the end of {topic}-{partition}"))?));
    }
    Ok(ends)
}

/// Waits a moment for a new topic.
pub(super) async fn existing_end_offsets(admin: &mut Admin, topic: &str) -> anyhow::Result<Ends> {
    let mut problem = anyhow!("it does not exist, or the worker may not describe it");
    let started = Instant::now();
    for _ in 0..END_OFFSET_ATTEMPTS {
        match end_offsets(admin, topic).await {
            Ok(ends) if !ends.is_empty() => return Ok(ends),
            Ok(_) => {}
            Err(error) if started.elapsed() > READ_TIMEOUT => return Err(error),
            Err(error) => problem = error,
        }
        sleep(POLL_TIMEOUT).await;
    }
    Err(problem)
}

fn positions(consumer: &Consumer) -> Ends {
    consumer.positions().into_iter().map(|(partition, position)| (partition.partition, position)).collect()
}

fn has_reached(positions: &Ends, ends: &Ends) -> bool {
    ends.iter().all(|(partition, end)| positions.get(partition).is_some_and(|position| position >= end))
}

#[cfg(test)]
pub(super) fn consumed(offset: i64, key: &str, value: Option<&str>) -> ConsumerRecord {
    ConsumerRecord {
        topic: "t".into(),
        partition: 0,
        offset: Offset(offset),
        leader_epoch: vltava_types::LeaderEpoch::NONE,
        timestamp: vltava_types::TimestampMs(0),
        timestamp_type: vltava_protocol::batch::TimestampType::CreateTime,
        key: Some(key.to_owned().into()),
        value: value.map(|value| value.to_owned().into()),
        headers: Vec::new(),
    }
}
