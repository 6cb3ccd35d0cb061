//! The clients of the single-fault scenarios.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Client, ClientError, Options};
use vltava_protocol::batch::BatchBuilder;
use vltava_protocol::make;
use vltava_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::{DescribeQuorumRequest, ListOffsetsRequest};
use vltava_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::history::{Acknowledged, History};

/// The backoff before a retry.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The timeouts of a connection attempt and of a request. They are a client's only way to detect a silently vanished
/// host, so they are part of every pause that it measures.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

const DESCRIBE_QUORUM_VERSION: i16 = 0;
const LIST_OFFSETS_VERSION: i16 = 7;

type Failure = Box<dyn std::error::Error>;

fn client(bootstrap: &str, name: &str) -> Client {
    let options = Options {
        client_id: name.to_owned(),
        connect_timeout: CONNECT_TIMEOUT,
        timeout: REQUEST_TIMEOUT,
        ..Options::default()
    };
    Client::new(bootstrap, options)
}

/// Retries `$request` until it succeeds. Returns from the caller on an error that is not retriable.
macro_rules! retry {
    ($request:expr) => {
        loop {
            match $request.await {
                Ok(value) => break value,
                Err(error) if error.is_retriable() => tokio::time::sleep(RETRY_BACKOFF).await,
                Err(error) => return Err(error.into()),
            }
        }
    };
}

/// An idempotent producer with acks=all that sends one value after another, each until it is acknowledged.
pub struct Producer {
    client: Client,
    topic: &'static str,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    next: u32,
    history: Arc<Mutex<History>>,
}

impl Producer {
    /// Creates the topic, with one partition on three replicas of which two must be in sync.
    pub async fn open(bootstrap: &str, topic: &'static str, history: Arc<Mutex<History>>) -> Result<Self, Failure> {
        let mut client = client(bootstrap, "producer");
        loop {
            match client.create_topic(topic, 1, 3, &[("min.insync.replicas", "2")]).await {
                Ok(()) | Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => break,
                // Not all brokers have registered yet.
                Err(ClientError::Refused(ErrorCode::InvalidReplicationFactor)) => {}
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        let (producer_id, producer_epoch) = retry!(client.init_producer_id());
        Ok(Self { client, topic, producer_id, producer_epoch, next: 0, history })
    }

    /// Sends the next value.
    pub async fn send(&mut self) -> turmoil::Result {
        let value = format!("value-{}", self.next);
        let batch = self.batch(&value);
        let produced = retry!(self.client.produce(self.topic, 0, batch.clone(), -1, REQUEST_TIMEOUT));
        self.next += 1;
        let at = turmoil::sim_elapsed().expect("clients run on simulated hosts");
        let acknowledged = Acknowledged { value, offset: produced.base_offset, at };
        self.history.lock().expect("the lock is not poisoned").acknowledged.push(acknowledged);
        Ok(())
    }

    fn batch(&self, value: &str) -> Bytes {
        let sequence = Sequence(i32::try_from(self.next).expect("a run sends few values"));
        let mut builder = BatchBuilder::new().producer(self.producer_id, self.producer_epoch, sequence);
        builder.append(TimestampMs(i64::from(self.next)), None, Some(value.as_bytes()), &[]);
        builder.build()
    }
}

/// Reads partition 0 of the topic from its first offset to the high watermark.
pub async fn read_to_end(bootstrap: &str, topic: &str) -> Result<Vec<(Offset, String)>, Failure> {
    let mut client = client(bootstrap, "reader");
    let end = retry!(client.list_offset(topic, 0, -1));
    let mut offset = Offset(0);
    let mut read = Vec::new();
    while offset < end {
        let fetched = retry!(client.fetch(topic, 0, offset, Duration::from_millis(100)));
        for record in fetched.records {
            read.push((record.offset, String::from_utf8(record.value.unwrap_or_default().to_vec())?));
        }
        offset = fetched.next_offset;
    }
    Ok(read)
}

/// Consumes partition 0 of the topic forever, and records each value in the history.
pub async fn tail(bootstrap: &str, topic: &str, history: Arc<Mutex<History>>) -> turmoil::Result {
    let mut client = client(bootstrap, "consumer");
    let mut offset = Offset(0);
    loop {
        match client.fetch(topic, 0, offset, Duration::from_millis(100)).await {
            Ok(fetched) => {
                let mut history = history.lock().expect("the lock is not poisoned");
                for record in fetched.records {
                    let value = String::from_utf8(record.value.unwrap_or_default().to_vec())?;
                    history.consumed.push((record.offset, value));
                }
                offset = fetched.next_offset;
            }
            // The topic does not exist yet, or its leader has changed. An offset out of range is not retried: even a
            // new leader with a stale high watermark may return it only if it has lost consumed records.
            Err(error) if error.is_retriable() => tokio::time::sleep(RETRY_BACKOFF).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// The leader of partition 0, according to the cluster's metadata.
pub async fn find_leader(bootstrap: &str, topic: &str) -> Result<i32, Failure> {
    let mut client = client(bootstrap, "observer");
    Ok(retry!(client.leader(topic, 0)))
}

/// Whether the broker at this address serves partition 0 as its leader, regardless of the cluster's metadata.
pub async fn acts_as_leader(address: &str, topic: &str) -> Result<bool, Failure> {
    let mut client = client(address, "prober");
    let latest = make!(ListOffsetsPartition { partition_index: 0, timestamp: -1 });
    let request = make!(ListOffsetsRequest {
        replica_id: -1,
        topics: vec![make!(ListOffsetsTopic { name: topic.into(), partitions: vec![latest] })],
    });
    let response = retry!(client.call_any(LIST_OFFSETS_VERSION, &request));
    let code = response.topics.first().and_then(|topic| topic.partitions.first()).map(|p| p.error_code);
    Ok(code == Some(ErrorCode::None.code()))
}

/// The active controller.
pub async fn find_controller(bootstrap: &str) -> Result<i32, Failure> {
    let mut client = client(bootstrap, "observer");
    let metadata_log = make!(TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![make!(PartitionData { partition_index: 0 })],
    });
    let request = make!(DescribeQuorumRequest { topics: vec![metadata_log] });
    loop {
        let response = retry!(client.call_any(DESCRIBE_QUORUM_VERSION, &request));
        let leader = response.topics.first().and_then(|t| t.partitions.first()).map(|p| p.leader_id);
        match leader {
            Some(leader) if leader >= 0 => return Ok(leader),
            _ => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
}

/// Waits until every broker reports all replicas of partition 0 in sync.
pub async fn wait_until_in_sync(bootstrap: &str, topic: &str) -> turmoil::Result {
    for address in bootstrap.split(',') {
        let mut client = client(address, "observer");
        loop {
            // A new client sends the next request to this broker again, not to one from the response.
            let response = retry!(client.metadata(Some(&[topic]), false));
            client = self::client(address, "observer");
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            if partition.is_some_and(|p| p.isr_nodes.len() == p.replica_nodes.len() && p.leader_id >= 0) {
                break;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
    Ok(())
}
