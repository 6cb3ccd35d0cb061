//! Routes each request to the right broker and sends it once. The caller decides about retries.

mod selection;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use vltava_host::task::Boxed;
use vltava_protocol::batch::{self, Record};
use vltava_protocol::make;
use vltava_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::{
    CreateTopicsRequest, FetchRequest, InitProducerIdRequest, MetadataResponse, ProduceRequest, RequestResponsePair,
};
use vltava_types::{HostPort, Offset, ProducerEpoch, ProducerId};

use crate::error::check;
use crate::messages::{METADATA_VERSION, broker_addresses, list_offsets_request, metadata_request};
use crate::pool::Pool;
use crate::versions::needs_controller;
use crate::{ClientError, Connection, MAX_UNCOMPRESSED_BYTES, Options, Security};
use selection::Selection;

/// The newest request versions that identify topics by name.
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
const CREATE_TOPICS_VERSION: i16 = 5;
const INIT_PRODUCER_ID_VERSION: i16 = 4;

/// A client of one cluster. It caches the partition leaders and keeps a connection to each broker that it has used.
pub struct Client {
    bootstrap: Vec<String>,
    options: Options,
    security: Security,
    /// The address of each broker.
    brokers: BTreeMap<i32, String>,
    leaders: BTreeMap<(String, i32), i32>,
    connections: Pool<i32>,
    /// Selects the first broker to try when any broker can serve a request. Each failure advances it, because an
    /// isolated broker still responds, but with stale metadata.
    rotation: usize,
    selection: Selection,
    /// As of the latest connection that was used.
    has_zookeeper: bool,
}

/// The offsets that the leader returned for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedBatch {
    pub base_offset: Offset,
    pub log_start_offset: Offset,
}

/// The result of one fetch from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The records at or after the requested offset, without control records.
    pub records: Vec<Record>,
    /// The offset for the next fetch.
    pub next_offset: Offset,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
}

impl Client {
    /// Creates a client for the `bootstrap` servers (`host:port`, separated by commas). It connects on first use.
    #[must_use]
    pub fn new(bootstrap: &str, options: Options) -> Self {
        Self::with_security(bootstrap, options, Security::default())
    }

    /// As [`Client::new`], with TLS or SASL.
    #[must_use]
    pub fn with_security(bootstrap: &str, options: Options, security: Security) -> Self {
        Self {
            bootstrap: HostPort::normalize_list(bootstrap).collect(),
            options,
            security,
            brokers: BTreeMap::new(),
            leaders: BTreeMap::new(),
            connections: Pool::new(1, Duration::MAX),
            rotation: 0,
            selection: Selection::default(),
            has_zookeeper: false,
        }
    }

    pub(crate) fn fork(&self) -> Self {
        let client = Self::with_security(&self.bootstrap.join(","), self.options.clone(), self.security.clone());
        Self { brokers: self.brokers.clone(), rotation: self.rotation, has_zookeeper: self.has_zookeeper, ..client }
    }

    /// Requests the metadata of `topics` (all if `None`) from any broker, and caches the leaders and addresses.
    pub async fn metadata(
        &mut self,
        topics: Option<&[&str]>,
        create_missing: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let response = self.call_any(METADATA_VERSION, &metadata_request(topics, create_missing)).await?;
        self.remember(&response);
        Ok(response)
    }

    fn remember(&mut self, response: &MetadataResponse) {
        self.brokers = broker_addresses(response);
        self.connections.retain(|broker| self.brokers.contains_key(broker));
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            for partition in &topic.partitions {
                self.leaders.insert((name.to_string(), partition.partition_index), partition.leader_id);
            }
        }
    }

    /// The bootstrap servers, as `host:port`.
    #[must_use]
    pub fn bootstrap(&self) -> &[String] {
        &self.bootstrap
    }

    /// Sends a request to any broker. Tries the known brokers one after another, then the bootstrap addresses. In a
    /// cluster with ZooKeeper, a request that only the controller serves goes there.
    ///
    /// `version` is negotiated as by [`Connection::call_negotiated`].
    pub async fn call_any<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        if self.has_zookeeper && needs_controller(R::API_KEY.value()) {
            let controller = self.find_controller().await?;
            return self.call_broker(controller, version, request).await;
        }
        let mut last_error = ClientError::NoBroker;
        if let Some(mut connection) = self.selection.connection.take() {
            match connection.call_negotiated(version, request).await {
                Err(error) if !error.is_unsupported() => last_error = self.note_failure(error)?,
                outcome => {
                    self.selection.connection = Some(connection);
                    return outcome;
                }
            }
        }
        for broker in self.rotated(self.brokers.keys().copied()) {
            match self.call_broker(broker, version, request).await {
                Err(error) if !error.is_unsupported() => last_error = self.note_failure(error)?,
                outcome => return outcome,
            }
        }
        // An unsupported request does not end this search, because an address may be a controller's.
        for address in self.rotated(self.bootstrap.iter().cloned()) {
            match self.connect(&address).await {
                Ok(mut connection) => match connection.call_negotiated(version, request).await {
                    Ok(response) => {
                        self.has_zookeeper = connection.has_zookeeper();
                        return Ok(response);
                    }
                    Err(error) => last_error = self.note_failure(error)?.after(last_error),
                },
                Err(error) => last_error = self.note_failure(error)?,
            }
        }
        Err(last_error)
    }

    fn find_controller(&mut self) -> Boxed<'_, Result<i32, ClientError>> {
        Box::pin(async move { Ok(self.metadata(Some(&[]), false).await?.controller_id) })
    }

    /// Advances to the next broker. Returns `Err` for an authentication failure, which ends the search.
    fn note_failure(&mut self, error: ClientError) -> Result<ClientError, ClientError> {
        self.rotation += 1;
        if matches!(error, ClientError::Authentication(_)) { Err(error) } else { Ok(error) }
    }

    fn connect(&self, address: &str) -> impl Future<Output = Result<Connection, ClientError>> {
        Connection::connect_with_security(address, self.options.clone(), &self.security)
    }

    fn rotated<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        let mut all: Vec<T> = all.collect();
        if !all.is_empty() {
            let first = self.rotation % all.len();
            all.rotate_left(first);
        }
        all
    }

    /// Sends a request to this broker. A failed connection is dropped, and the next request opens a new one.
    ///
    /// `version` is negotiated as by [`Connection::call_negotiated`].
    pub async fn call_broker<R: RequestResponsePair>(
        &mut self,
        broker: i32,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut connection = match self.connections.take(&broker) {
            Some(connection) => connection,
            None => {
                let address = self.brokers.get(&broker).ok_or(ClientError::NoBroker)?;
                self.connect(address).await?
            }
        };
        let outcome = connection.call_negotiated(version, request).await;
        if outcome.as_ref().err().is_none_or(ClientError::is_unsupported) {
            self.has_zookeeper = connection.has_zookeeper();
            self.connections.put(broker, connection);
        }
        outcome
    }

    /// Returns the cached leader of a partition. Requests metadata if none is cached.
    pub async fn leader(&mut self, topic: &str, partition: i32) -> Result<i32, ClientError> {
        let key = (topic.to_owned(), partition);
        if !self.leaders.contains_key(&key) {
            let response = self.metadata(Some(&[topic]), false).await?;
            for topic in &response.topics {
                check(topic.error_code)?;
            }
        }
        match self.leaders.get(&key) {
            Some(leader) if *leader >= 0 => Ok(*leader),
            _ => {
                self.leaders.remove(&key);
                Err(ClientError::Refused(vltava_types::ErrorCode::LeaderNotAvailable))
            }
        }
    }

    /// Sends one batch (see `BatchBuilder`) to the partition's leader, once.
    pub async fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        batch: Bytes,
        acks: i16,
        timeout: Duration,
    ) -> Result<ProducedBatch, ClientError> {
        let data = make!(PartitionProduceData { index: partition, records: Some(batch) });
        let request = make!(ProduceRequest {
            acks,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![make!(TopicProduceData { name: topic.into(), partition_data: vec![data] })],
        });
        let produced = self.produce_to_leader(topic, partition, &request).await;
        self.forget_leader_after(topic, partition, &produced);
        produced
    }

    async fn produce_to_leader(
        &mut self,
        topic: &str,
        partition: i32,
        request: &ProduceRequest,
    ) -> Result<ProducedBatch, ClientError> {
        let leader = self.leader(topic, partition).await?;
        let response = self.call_broker(leader, PRODUCE_VERSION, request).await?;
        let written =
            response.responses.first().and_then(|t| t.partition_responses.first()).ok_or(ClientError::Incomplete)?;
        check(written.error_code)?;
        Ok(ProducedBatch {
            base_offset: Offset(written.base_offset),
            log_start_offset: Offset(written.log_start_offset),
        })
    }

    /// Reads a partition starting at `offset`. Waits up to `max_wait` for the first record.
    pub async fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        offset: Offset,
        max_wait: Duration,
    ) -> Result<Fetched, ClientError> {
        let fetched = self.fetch_from_leader(topic, partition, offset, max_wait).await;
        self.forget_leader_after(topic, partition, &fetched);
        fetched
    }

    async fn fetch_from_leader(
        &mut self,
        topic: &str,
        partition: i32,
        offset: Offset,
        max_wait: Duration,
    ) -> Result<Fetched, ClientError> {
        let wanted =
            make!(FetchPartition { partition, fetch_offset: offset.value(), partition_max_bytes: 8 * 1024 * 1024 });
        let request = make!(FetchRequest {
            replica_id: -1,
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: 8 * 1024 * 1024,
            session_epoch: -1,
            topics: vec![make!(FetchTopic { topic: topic.into(), partitions: vec![wanted] })],
        });
        let leader = self.leader(topic, partition).await?;
        let response = self.call_broker(leader, FETCH_VERSION, &request).await?;
        check(response.error_code)?;
        let data = response.responses.first().and_then(|t| t.partitions.first()).ok_or(ClientError::Incomplete)?;
        check(data.error_code)?;
        let mut fetched = Fetched {
            records: Vec::new(),
            next_offset: offset,
            high_watermark: Offset(data.high_watermark),
            log_start_offset: Offset(data.log_start_offset),
        };
        let bytes = data.records.clone().unwrap_or_default();
        let mut position = 0;
        for view in batch::batches(&bytes) {
            // The response may end with a partial batch. The next fetch returns it in full.
            let Ok(view) = view else { break };
            let size = view.bytes.len();
            view.verify_crc().map_err(batch::RecordError::Batch)?;
            if !view.header.is_control() {
                let batch = bytes.slice(position..position + size);
                for record in batch::records(&batch, MAX_UNCOMPRESSED_BYTES)? {
                    let record = record?;
                    if record.offset >= offset {
                        fetched.records.push(record);
                    }
                }
            }
            fetched.next_offset = fetched.next_offset.max(view.header.next_offset());
            position += size;
        }
        Ok(fetched)
    }

    /// The offset for a time in milliseconds, or for Kafka's -1 (latest), -2 (earliest) and so on; -1 if there is none.
    pub async fn list_offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> Result<Offset, ClientError> {
        let listed = self.list_offset_of_leader(topic, partition, timestamp).await;
        self.forget_leader_after(topic, partition, &listed);
        listed
    }

    async fn list_offset_of_leader(
        &mut self,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> Result<Offset, ClientError> {
        let request = list_offsets_request([(topic, partition, timestamp)]);
        let leader = self.leader(topic, partition).await?;
        let response = self.call_broker(leader, LIST_OFFSETS_VERSION, &request).await?;
        let found = response.topics.first().and_then(|t| t.partitions.first()).ok_or(ClientError::Incomplete)?;
        check(found.error_code)?;
        Ok(Offset(found.offset))
    }

    /// Creates a topic, with -1 for the cluster's default of partitions or replicas.
    pub async fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        let config = |(name, value): &(&str, &str)| {
            make!(CreatableTopicConfig { name: (*name).into(), value: Some((*value).into()) })
        };
        let topic = make!(CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor,
            configs: configs.iter().map(config).collect(),
        });
        let timeout_ms = i32::try_from(self.options.timeout.as_millis()).unwrap_or(i32::MAX);
        let request = make!(CreateTopicsRequest { topics: vec![topic], timeout_ms });
        let response = self.call_any(CREATE_TOPICS_VERSION, &request).await?;
        let created = response.topics.first().ok_or(ClientError::Incomplete)?;
        self.ask_another_after(check(created.error_code))
    }

    /// Obtains a producer id and epoch for an idempotent producer.
    pub async fn init_producer_id(&mut self) -> Result<(ProducerId, ProducerEpoch), ClientError> {
        let request = make!(InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response = self.call_any(INIT_PRODUCER_ID_VERSION, &request).await?;
        self.ask_another_after(check(response.error_code))?;
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    }

    /// Whether the cached metadata lists this broker.
    pub(crate) fn knows(&self, broker: i32) -> bool {
        self.brokers.contains_key(&broker)
    }

    /// Sends the next request that any broker can serve to a different broker.
    pub fn ask_another(&mut self) {
        self.selection = Selection::default();
        self.rotation += 1;
    }

    /// Drops the cached leader after a failure, because it may have changed. The next request refreshes the metadata.
    fn forget_leader_after<T>(&mut self, topic: &str, partition: i32, result: &Result<T, ClientError>) {
        if result.is_err() {
            self.leaders.remove(&(topic.to_owned(), partition));
            self.rotation += 1;
        }
    }

    fn ask_another_after<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if result.is_err() {
            self.rotation += 1;
        }
        result
    }
}
