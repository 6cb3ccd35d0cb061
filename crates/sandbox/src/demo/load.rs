//! The producer and the consumer that run while brokers are killed, and an observer that tracks the leader and the
//! controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_client::{
    Client, ClientError, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, Options, Producer, ProducerConfig,
    ProducerRecord, Settings, Start, TopicPartition,
};
use vltava_host::task::{self, JoinHandle};
use vltava_protocol::make;
use vltava_protocol::messages::DescribeQuorumRequest;
use vltava_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use vltava_types::{ErrorCode, Offset};

use super::verdict::{Acknowledgement, History, pause_after};

/// The topic of the failover demo. It has one partition, so that there is one leader to kill.
pub const TOPIC: &str = "failover-demo";

/// How often the producer sends the records that are due. Shorter pauses cannot be measured.
const TICK: Duration = Duration::from_millis(5);

/// Client settings that detect a failure quickly. Applications that keep the defaults see longer pauses.
fn settings(bootstrap: &str) -> Settings {
    [("bootstrap.servers", bootstrap), ("retry.backoff.ms", "20"), ("socket.connection.setup.timeout.ms", "1000")]
        .into_iter()
        .collect()
}

pub fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// The sequence number in a record's value.
pub fn number(record: &ConsumerRecord) -> anyhow::Result<u64> {
    let value = record.value.as_deref().context("found a foreign record: it has no value")?;
    std::str::from_utf8(value)?.parse().context("found a foreign record: its value is not a number")
}

pub async fn end_offsets(
    consumer: &mut Consumer,
    topic: &str,
) -> Result<BTreeMap<TopicPartition, Offset>, ConsumeError> {
    loop {
        match consumer.offsets(topic, -1).await {
            Err(ConsumeError::Client(error)) if error.is_retriable() => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            outcome => return outcome,
        }
    }
}

pub async fn create_topic(bootstrap: &str, topic: &str, partitions: i32, timeout: Duration) -> anyhow::Result<()> {
    let mut client = Client::new(bootstrap, Options::default());
    let deadline = Instant::now() + timeout;
    loop {
        match client.create_topic(topic, partitions, 3, &[("min.insync.replicas", "2")]).await {
            Ok(()) | Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => return Ok(()),
            Err(error) if deadline < Instant::now() => return Err(error).context("cannot create the topic"),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// The partition's leader and ISR and the active controller, as the cluster last reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub isr: Vec<i32>,
    pub controller: Option<i32>,
}

/// Polls the cluster's metadata in the background.
pub struct Observer {
    now: watch::Receiver<Observed>,
    task: JoinHandle<()>,
}

impl Observer {
    pub fn start(bootstrap: &str) -> Self {
        let (sender, now) = watch::channel(Observed::default());
        let options =
            Options { connect_timeout: Duration::from_secs(1), timeout: Duration::from_secs(1), ..Options::default() };
        let mut client = Client::new(bootstrap, options);
        let task = task::spawn(async move {
            while !sender.is_closed() {
                let reported = observe(&mut client).await;
                sender.send_modify(|observed| {
                    // Ignore stale metadata from a broker that has not applied the last election.
                    if let Some((leader, leader_epoch, isr)) = reported.0
                        && observed.leader_epoch <= leader_epoch
                    {
                        (observed.leader, observed.leader_epoch, observed.isr) = (leader, leader_epoch, isr);
                    }
                    observed.controller = reported.1.or(observed.controller);
                });
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        });
        Self { now, task }
    }

    pub fn now(&self) -> Observed {
        self.now.borrow().clone()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn observe(client: &mut Client) -> (Option<(Option<i32>, i32, Vec<i32>)>, Option<i32>) {
    let metadata = client.metadata(Some(&[TOPIC]), false).await.ok();
    let partition =
        metadata.as_ref().and_then(|reported| reported.topics.first()).and_then(|topic| topic.partitions.first());
    let leadership = partition.map(|reported| {
        let mut isr = reported.isr_nodes.clone();
        isr.sort_unstable();
        (Some(reported.leader_id).filter(|leader| *leader >= 0), reported.leader_epoch, isr)
    });
    let log = make!(TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![make!(PartitionData { partition_index: 0 })],
    });
    let quorum = client.call_any(0, &make!(DescribeQuorumRequest { topics: vec![log] })).await.ok();
    let controller = quorum.and_then(|reported| Some(reported.topics.first()?.partitions.first()?.leader_id));
    (leadership, controller.filter(|controller| *controller >= 0))
}

/// The running producer and consumer of one partition, and what they have observed.
pub struct Load {
    seen: Arc<Mutex<Seen>>,
    stop: watch::Sender<bool>,
    producer: Mutex<Option<JoinHandle<()>>>,
    consumer: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Seen {
    history: History,
    acknowledgements: Vec<Acknowledgement>,
    deliveries: Vec<Acknowledgement>,
    /// When each record was produced, by its number.
    produced_ms: Vec<u64>,
    failure: Option<String>,
}

impl Load {
    /// Produces `rate` records per second, with keys of `padding_bytes`. Times are relative to `started`.
    pub fn start(
        bootstrap: &str,
        partition: TopicPartition,
        rate: u32,
        padding_bytes: usize,
        started: Instant,
    ) -> Self {
        let template = ProducerRecord {
            topic: partition.topic.clone(),
            partition: Some(partition.partition),
            key: (padding_bytes > 0).then(|| vec![b'.'; padding_bytes].into()),
            ..ProducerRecord::default()
        };
        let seen = Arc::new(Mutex::new(Seen::default()));
        let (stop, stopped) = watch::channel(false);
        let producer =
            task::spawn(produce(settings(bootstrap), template, rate, started, Arc::clone(&seen), stopped.clone()));
        let consumer = task::spawn(consume(settings(bootstrap), partition, started, Arc::clone(&seen), stopped));
        Self { seen, stop, producer: Mutex::new(Some(producer)), consumer: Mutex::new(Some(consumer)) }
    }

    /// How many were produced, acknowledged and consumed.
    pub fn counts(&self) -> (u64, usize, usize) {
        let seen = self.seen.lock();
        (seen.produced_ms.len() as u64, seen.history.acknowledged.len(), seen.history.consumed.len())
    }

    pub fn failure(&self) -> Option<String> {
        self.seen.lock().failure.clone()
    }

    /// See [`pause_after`].
    pub fn pause_after(&self, fault_ms: u64) -> Option<u64> {
        pause_after(fault_ms, &self.seen.lock().acknowledgements)
    }

    /// The same for the consumer.
    pub fn read_pause_after(&self, fault_ms: u64) -> Option<u64> {
        pause_after(fault_ms, &self.seen.lock().deliveries)
    }

    /// Acknowledgements in each of the last tenths of a second.
    pub fn recent(&self, now_ms: u64, tenths: usize) -> Vec<usize> {
        let seen = self.seen.lock();
        let begin = (now_ms / 100).saturating_sub(tenths as u64);
        let mut counts = vec![0; tenths];
        for acknowledgement in seen.acknowledgements.iter().rev() {
            let Some(index) = (acknowledgement.at_ms / 100).checked_sub(begin) else { break };
            if let Some(count) = counts.get_mut(index as usize) {
                *count += 1;
            }
        }
        counts
    }

    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Stops producing, and waits until every record has an outcome and the consumer has read all acknowledged records.
    /// Returns `None` on a timeout.
    pub async fn finish(&self, timeout: Duration) -> Option<History> {
        self.stop();
        let tasks = [self.producer.lock().take(), self.consumer.lock().take()];
        let all_ended = async {
            for task in tasks.into_iter().flatten() {
                let _ = task.await;
            }
        };
        tokio::time::timeout(timeout * 3, all_ended).await.ok()?;
        Some(self.seen.lock().history.clone())
    }
}

fn millis_since(started: Instant) -> u64 {
    u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX)
}

async fn produce(
    mut settings: Settings,
    template: ProducerRecord,
    rate: u32,
    started: Instant,
    seen: Arc<Mutex<Seen>>,
    mut stopped: watch::Receiver<bool>,
) {
    settings.set("linger.ms", "1");
    let config = ProducerConfig::from_settings(&mut settings).expect("these settings are valid");
    let producer = Producer::new(config).discard_on_drop();
    let now_ms = move || millis_since(started);
    let begun = Instant::now();
    let mut next = 0_u64;
    while !*stopped.borrow_and_update() {
        let due = (begun.elapsed().as_secs_f64() * f64::from(rate)) as u64;
        // After a pause, send the backlog as fast as possible.
        while next < due {
            let number = next;
            next += 1;
            let record = ProducerRecord { value: Some(number.to_string().into()), ..template.clone() };
            let produced_ms = now_ms();
            let shared = Arc::clone(&seen);
            seen.lock().produced_ms.push(produced_ms);
            let taken = producer.produce(record, move |outcome| {
                let mut shared = shared.lock();
                match outcome.map(|metadata| metadata.offset) {
                    Ok(offset) => {
                        shared.acknowledgements.push(Acknowledgement { at_ms: now_ms(), produced_ms });
                        // An acknowledgement without an offset cannot be verified, so the record counts as misplaced.
                        shared.history.acknowledged.insert(number, offset.map_or(-1, |offset| offset.0));
                    }
                    Err(_) => shared.history.refused.push(number),
                }
            });
            if taken.await.is_err() {
                seen.lock().history.refused.push(number);
            }
        }
        tokio::select! {
            biased;
            _ = stopped.changed() => {}
            () = tokio::time::sleep(TICK) => {}
        }
    }
    producer.close(Duration::from_secs(150)).await;
}

async fn consume(
    settings: Settings,
    partition: TopicPartition,
    started: Instant,
    seen: Arc<Mutex<Seen>>,
    stopped: watch::Receiver<bool>,
) {
    if let Err(error) = consume_all(settings, &partition, started, &seen, &stopped).await {
        seen.lock().failure = Some(format!("the consumer failed: {error:#}"));
    }
}

/// Consumes until the producer has stopped, every record has an outcome, and the last acknowledged offset has been
/// read.
async fn consume_all(
    mut settings: Settings,
    partition: &TopicPartition,
    started: Instant,
    seen: &Mutex<Seen>,
    stopped: &watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let config = ConsumerConfig::from_settings(&mut settings)?;
    let mut consumer = Consumer::new(config);
    consumer.assign([(partition.clone(), Start::Earliest)]);
    loop {
        let records = consumer.poll(Duration::from_millis(100)).await?;
        let mut seen = seen.lock();
        for record in records {
            let number = number(&record)?;
            seen.history.consumed.push((record.offset.0, number));
            let produced_ms = seen.produced_ms.get(number as usize).copied();
            seen.deliveries
                .extend(produced_ms.map(|produced_ms| Acknowledgement { at_ms: millis_since(started), produced_ms }));
        }
        let settled = seen.history.acknowledged.len() + seen.history.refused.len();
        if *stopped.borrow() && settled == seen.produced_ms.len() {
            // Once the consumer is past the last acknowledged offset, any acknowledged record that it has not received
            // is missing.
            let last = seen.history.acknowledged.values().max().copied().unwrap_or(-1);
            drop(seen);
            if consumer.positions().get(partition).is_some_and(|next| last < next.0) {
                return Ok(());
            }
        }
    }
}
