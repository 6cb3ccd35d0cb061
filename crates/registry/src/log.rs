//! Kafka requests to the leader of `_schemas`. Each is sent once.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use vltava_client::{ApiError, ClientError, Connection, Options};
use vltava_host::clock;
use vltava_protocol::batch::{self, BatchBuilder, BatchError, MAX_BUFFERED_DECOMPRESSED_BYTES, RecordError};
use vltava_protocol::make;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::{
    FetchRequest, ListOffsetsRequest, ProduceRequest, RequestResponsePair, StrBytes, WireId as _,
};
use vltava_types::{BrokerId, ErrorCode, Offset};

use crate::records::Encoded;
use crate::{Host, Leader, LogError};

const TOPIC: &str = "_schemas";

/// From these versions on, requests name the topic by its id, so they cannot reach a topic that has replaced it.
const FETCH_VERSION: i16 = 13;
const PRODUCE_VERSION: i16 = 13;
const LIST_OFFSETS_VERSION: i16 = 7;

const FETCH_BYTES: i32 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REPLICATION_TIMEOUT_MS: i32 = 4000;

pub struct Log {
    pub host: Arc<dyn Host>,
    connection: Option<(BrokerId, Connection)>,
}

/// The batches of one Fetch response.
pub struct Chunk {
    from: Offset,
    batches: Bytes,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Append {
    Committed,
    /// Nothing was written, because another writer was first.
    Conflict,
}

impl Log {
    pub fn new(host: Arc<dyn Host>) -> Self {
        Self { host, connection: None }
    }

    /// Takes `EARLIEST` or `LATEST`. A new leader refuses the latter until it has all committed records (KIP-207).
    pub async fn offset(&mut self, leader: Leader, timestamp: i64) -> Result<Offset, LogError> {
        let partitions = vec![make!(ListOffsetsPartition { timestamp })];
        let topics = vec![make!(ListOffsetsTopic { name: TOPIC.into(), partitions })];
        let response =
            self.call(leader, LIST_OFFSETS_VERSION, &make!(ListOffsetsRequest { replica_id: -1, topics })).await?;
        let found =
            response.topics.first().and_then(|topic| topic.partitions.first()).ok_or(ClientError::Incomplete)?;
        self.check(found.error_code, None)?;
        Ok(Offset(found.offset))
    }

    /// `None` if the log does not contain the offset.
    pub async fn read(&mut self, leader: Leader, from: Offset) -> Result<Option<Chunk>, LogError> {
        let partitions = vec![make!(FetchPartition { fetch_offset: from.value(), partition_max_bytes: FETCH_BYTES })];
        let topics = vec![make!(FetchTopic { topic_id: leader.topic_id.to_wire(), partitions })];
        let request = make!(FetchRequest { replica_id: -1, max_bytes: FETCH_BYTES, session_epoch: -1, topics });
        let response = self.call(leader, FETCH_VERSION, &request).await?;
        self.check(response.error_code, None)?;
        let data =
            response.responses.first().and_then(|topic| topic.partitions.first()).ok_or(ClientError::Incomplete)?;
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(None);
        }
        self.check(data.error_code, None)?;
        Ok(Some(Chunk { from, batches: data.records.clone().unwrap_or_default() }))
    }

    /// Appends one batch if the log ends at `end`, and waits for all in-sync replicas.
    pub async fn append(&mut self, leader: Leader, end: Offset, records: &[Encoded]) -> Result<Append, LogError> {
        let mut builder = BatchBuilder::new();
        for record in records {
            builder.append(clock::now(), Some(&record.key), record.value.as_deref(), &[]);
        }
        let mut batch = BytesMut::from(builder.build());
        batch[..size_of::<i64>()].copy_from_slice(&end.value().to_be_bytes());
        let partition_data = vec![make!(PartitionProduceData { records: Some(batch.freeze()) })];
        let topic_data = vec![make!(TopicProduceData { topic_id: leader.topic_id.to_wire(), partition_data })];
        let request = make!(ProduceRequest { acks: -1, timeout_ms: REPLICATION_TIMEOUT_MS, topic_data });
        let response = self.call(leader, PRODUCE_VERSION, &request).await?;
        let outcome = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let outcome = outcome.ok_or(ClientError::Incomplete)?;
        if outcome.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(Append::Conflict);
        }
        self.check(outcome.error_code, outcome.error_message.as_ref())?;
        Ok(Append::Committed)
    }

    /// An error ends the connection, because the leader's address may have passed to another broker.
    fn check(&mut self, code: i16, message: Option<&StrBytes>) -> Result<(), ApiError> {
        ApiError::check(code, message).inspect_err(|_| self.connection = None)
    }

    async fn call<R: RequestResponsePair>(
        &mut self,
        leader: Leader,
        version: i16,
        request: &R,
    ) -> Result<R::Response, LogError> {
        // A failed or cancelled call drops the connection, whose response may still arrive.
        let mut connection = match self.connection.take() {
            Some((broker, connection)) if broker == leader.broker => connection,
            _ => {
                let options = Options {
                    client_id: "vltava-schema-registry".to_owned(),
                    timeout: REQUEST_TIMEOUT,
                    ..Options::default()
                };
                self.host.connect(leader.broker, options).await?
            }
        };
        let response = connection.call(version, request).await?;
        self.connection = Some((leader.broker, connection));
        Ok(response)
    }
}

impl Chunk {
    /// Calls `visit` for each data record, and returns the offset of the next read.
    pub fn for_each(&self, mut visit: impl FnMut(Offset, Encoded)) -> Result<Offset, LogError> {
        let mut next = self.from;
        for view in batch::batches(&self.batches) {
            let view = match view {
                Err(BatchError::Incomplete { .. }) => break,
                view => view.map_err(RecordError::Batch)?,
            };
            next = next.max(view.header.next_offset());
            for record in batch::records(&self.batches.slice_ref(view.bytes), MAX_BUFFERED_DECOMPRESSED_BYTES)? {
                let record = record?;
                if record.offset >= self.from && !view.header.is_control() {
                    visit(record.offset, Encoded { key: record.key.unwrap_or_default(), value: record.value });
                }
            }
        }
        Ok(next)
    }
}

impl From<ClientError> for LogError {
    fn from(error: ClientError) -> Self {
        let cause = format!("a request to the leader of {TOPIC} failed: {error}");
        if error.is_retriable() { Self::Transient(cause) } else { Self::Permanent(cause) }
    }
}

impl From<RecordError> for LogError {
    fn from(error: RecordError) -> Self {
        Self::Permanent(format!("{TOPIC} cannot be read: {error}"))
    }
}

impl From<ApiError> for LogError {
    fn from(error: ApiError) -> Self {
        let cause = format!("the leader of {TOPIC} answered: {error}");
        match error.code {
            ErrorCode::PolicyViolation => Self::ReadOnly(cause),
            code if ClientError::Refused(code).is_retriable() => Self::Transient(cause),
            _ => Self::Permanent(cause),
        }
    }
}
