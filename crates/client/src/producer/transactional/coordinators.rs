//! A transactional producer's requests to transaction and group coordinators. Each is retried for `max.block.ms`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use vltava_protocol::make;
use vltava_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use vltava_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiVersionsRequest, EndTxnRequest, InitProducerIdRequest,
    StrBytes, TxnOffsetCommitRequest,
};
use vltava_types::{Backoff, ErrorCode, ProducerIdAndEpoch};

use super::{TransactionConfig, TransactionVersion};
use crate::error::check;
use crate::link::Queued;
use crate::network::{CoordinatorType, Network, Purpose};
use crate::{ClientError, GroupMetadata, OffsetAndMetadata, ProducerConfig, TopicPartition, wire_millis};

const API_VERSIONS_VERSION: i16 = 3;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const ADD_PARTITIONS_VERSION: i16 = 3;
const ADD_OFFSETS_VERSION: i16 = 3;

/// Short, because the usual cause of a retry is that the previous transaction's markers are still being written.
const FIRST_BACKOFF: Duration = Duration::from_millis(5);

pub(super) struct Coordinators {
    pub(super) version: TransactionVersion,
    pub(super) identity: ProducerIdAndEpoch,
    transactional_id: StrBytes,
    transaction_timeout: Duration,
    max_block: Duration,
    max_backoff: Duration,
    network: Network,
    brokers: BTreeMap<(CoordinatorType, StrBytes), i32>,
}

impl Coordinators {
    /// Chooses the protocol version, fences earlier producers and obtains a producer id and epoch.
    pub(super) async fn connect(
        network: Network,
        producer: &ProducerConfig,
        transaction: &TransactionConfig,
    ) -> Result<Self, ClientError> {
        let mut coordinators = Self {
            version: transaction.max_version,
            identity: ProducerIdAndEpoch::NONE,
            transactional_id: transaction.transactional_id.as_str().into(),
            transaction_timeout: transaction.timeout,
            max_block: producer.max_block,
            max_backoff: producer.retry_backoff,
            network,
            brokers: BTreeMap::new(),
        };
        if coordinators.version == TransactionVersion::V2 && !coordinators.is_v2_finalized().await? {
            coordinators.version = TransactionVersion::V1;
        }
        coordinators.raise_epoch().await?;
        Ok(coordinators)
    }

    async fn is_v2_finalized(&mut self) -> Result<bool, ClientError> {
        let request = make!(ApiVersionsRequest {
            client_software_name: env!("CARGO_PKG_NAME").into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        });
        let response = self.call(API_VERSIONS_VERSION, &request, |response| check(response.error_code)).await?;
        let mut features = response.finalized_features.iter();
        Ok(features.any(|feature| feature.name.as_str() == "transaction.version" && feature.max_version_level >= 2))
    }

    /// Sends the current epoch, so that a fenced producer cannot take its id back (KIP-360).
    pub(super) async fn raise_epoch(&mut self) -> Result<(), ClientError> {
        let request = make!(InitProducerIdRequest {
            transactional_id: Some(self.transactional_id.clone()),
            transaction_timeout_ms: wire_millis(self.transaction_timeout),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
        });
        let response = self.call(INIT_PRODUCER_ID_VERSION, &request, |response| check(response.error_code)).await?;
        self.identity = ProducerIdAndEpoch::new(response.producer_id, response.producer_epoch);
        Ok(())
    }

    pub(super) async fn add_partition(&mut self, topic: &str, partition: i32) -> Result<(), ClientError> {
        let topic = make!(AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![partition] });
        let request = make!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: self.identity.id.0,
            v3_and_below_producer_epoch: self.identity.epoch.0,
            v3_and_below_topics: vec![topic],
        });
        self.call(ADD_PARTITIONS_VERSION, &request, |response| {
            let result =
                response.results_by_topic_v3_and_below.first().and_then(|topic| topic.results_by_partition.first());
            check(result.ok_or(ClientError::Incomplete)?.partition_error_code)
        })
        .await?;
        Ok(())
    }

    pub(super) async fn commit_offsets(
        &mut self,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
    ) -> Result<(), ClientError> {
        let group_id = StrBytes::from(group.group_id.as_str());
        if self.version == TransactionVersion::V1 {
            let request = make!(AddOffsetsToTxnRequest {
                transactional_id: self.transactional_id.clone(),
                producer_id: self.identity.id.0,
                producer_epoch: self.identity.epoch.0,
                group_id: group_id.clone(),
            });
            self.call(ADD_OFFSETS_VERSION, &request, |response| check(response.error_code)).await?;
        }
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (partition, committed) in offsets {
            topics.entry(&partition.topic).or_default().push(make!(TxnOffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: committed.offset.0,
                committed_metadata: Some(committed.metadata.as_str().into()),
            }));
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| make!(TxnOffsetCommitRequestTopic { name: name.into(), partitions }));
        let request = make!(TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: group_id.clone(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            generation_id_or_member_epoch: group.generation_id,
            member_id: group.member_id.as_str().into(),
            group_instance_id: group.group_instance_id.as_deref().map(Into::into),
            topics: topics.collect(),
        });
        self.call_coordinator((CoordinatorType::Group, group_id), self.request_version(), &request, |response| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| check(partition.error_code))
        })
        .await?;
        Ok(())
    }

    pub(super) async fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        let request = make!(EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            committed,
        });
        let response = self.call(self.request_version(), &request, |response| check(response.error_code)).await?;
        if self.version == TransactionVersion::V2 {
            self.identity = ProducerIdAndEpoch::new(response.producer_id, response.producer_epoch);
        }
        Ok(())
    }

    /// The version of EndTxn and TxnOffsetCommit, by which the broker recognizes the protocol.
    const fn request_version(&self) -> i16 {
        match self.version {
            TransactionVersion::V1 => 3,
            TransactionVersion::V2 => 5,
        }
    }

    /// Calls the transaction coordinator.
    async fn call<R: Queued>(
        &mut self,
        version: i16,
        request: &R,
        check: fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, ClientError> {
        let key = (CoordinatorType::Transaction, self.transactional_id.clone());
        self.call_coordinator(key, version, request, check).await
    }

    async fn call_coordinator<R: Queued>(
        &mut self,
        key: (CoordinatorType, StrBytes),
        version: i16,
        request: &R,
        check: fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, ClientError> {
        let deadline = Instant::now() + self.max_block;
        let mut backoff = Backoff::new(FIRST_BACKOFF, self.max_backoff);
        loop {
            let attempt = async {
                let broker = match self.brokers.get(&key) {
                    Some(broker) => *broker,
                    None => self.network.find_coordinator(key.0, &key.1).await?,
                };
                self.brokers.insert(key.clone(), broker);
                let response = self.network.call(broker, Purpose::Heartbeat, version, request).await?;
                check(&response).map(|()| response)
            };
            let error = match timeout_at(deadline, attempt).await.unwrap_or(Err(ClientError::TimedOut)) {
                Err(error) if error.is_retriable() => error,
                outcome => return outcome,
            };
            if !matches!(error, ClientError::Refused(ErrorCode::ConcurrentTransactions)) {
                self.brokers.remove(&key);
                self.network.ask_another();
            }
            if deadline <= Instant::now() + backoff.on_failure() {
                return Err(error);
            }
            sleep(backoff.pause()).await;
        }
    }
}
