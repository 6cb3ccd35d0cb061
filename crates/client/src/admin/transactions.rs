//! Transactions: listing, describing and aborting them.

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::describe_transactions_response::TransactionState;
use vltava_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use vltava_protocol::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::{Admin, AdminError, ApiError, BrokerAddress, Partition, To};
use crate::ClientError;
use crate::network::CoordinatorType::Transaction;

const LIST_TRANSACTIONS_VERSION: i16 = 2;
const DESCRIBE_TRANSACTIONS_VERSION: i16 = 0;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const WRITE_TXN_MARKERS_VERSION: i16 = 1;

/// Which transactional ids to list. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Kafka's names, such as `Ongoing`.
    pub states: Vec<String>,
    pub producer_ids: Vec<ProducerId>,
    pub min_duration_ms: Option<i64>,
    /// A regular expression for the whole id.
    pub id_pattern: Option<String>,
}

/// A transactional id and the state of its latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedTransaction {
    pub transactional_id: String,
    pub coordinator: i32,
    pub producer_id: ProducerId,
    pub state: String,
}

impl Admin {
    /// The matching transactional ids of all coordinators, in order of id.
    pub async fn list_transactions(
        &mut self,
        filter: &TransactionFilter,
    ) -> Result<Vec<ListedTransaction>, AdminError> {
        let request = make!(ListTransactionsRequest {
            state_filters: filter.states.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: filter.producer_ids.iter().map(|id| id.0).collect(),
            duration_filter: filter.min_duration_ms.unwrap_or(-1),
            transactional_id_pattern: filter.id_pattern.as_deref().map(Into::into),
        });
        let responses = self.call_all_brokers(LIST_TRANSACTIONS_VERSION, &request, |response| {
            ApiError::check(response.error_code, None)?;
            response.unknown_state_filters.first().map_or(Ok(()), |state| {
                Err(ApiError { code: ErrorCode::InvalidRequest, message: Some(format!("unknown state {state}")) })
            })
        });
        let mut listed = BTreeMap::new();
        for (coordinator, response) in responses.await? {
            for found in response.transaction_states {
                let transaction = ListedTransaction {
                    transactional_id: found.transactional_id.to_string(),
                    coordinator,
                    producer_id: ProducerId(found.producer_id),
                    state: found.transaction_state.to_string(),
                };
                listed.insert(found.transactional_id, transaction);
            }
        }
        Ok(listed.into_values().collect())
    }

    /// The coordinator and the latest transaction of a transactional id.
    pub async fn describe_transaction(&mut self, id: &str) -> Result<(BrokerAddress, TransactionState), AdminError> {
        let request = make!(DescribeTransactionsRequest { transactional_ids: vec![id.into()] });
        let (coordinator, response) = self
            .call_coordinator_of(Transaction, id, DESCRIBE_TRANSACTIONS_VERSION, &request, |response| {
                response.transaction_states.iter().try_for_each(|state| ApiError::check(state.error_code, None))
            })
            .await?;
        Ok((coordinator, response.transaction_states.into_iter().next().ok_or(ClientError::Incomplete)?))
    }

    /// Fences the producer of a transactional id. The coordinator aborts its open transaction in every partition.
    pub async fn fence_producer(&mut self, id: &str) -> Result<(), AdminError> {
        let request = make!(InitProducerIdRequest {
            transactional_id: Some(id.into()),
            // No transaction uses this epoch, and every transaction.max.timeout.ms allows this value.
            transaction_timeout_ms: 1,
        });
        self.call_coordinator_of(Transaction, id, INIT_PRODUCER_ID_VERSION, &request, |response| {
            ApiError::check(response.error_code, None)
        })
        .await?;
        Ok(())
    }

    /// Writes an abort marker to one partition, bypassing the coordinator (KIP-664). This breaks atomicity unless the
    /// transaction is hanging; otherwise use [`Admin::fence_producer`].
    pub async fn write_abort_marker(
        &mut self,
        partition: &Partition,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        coordinator_epoch: i32,
    ) -> Result<(), AdminError> {
        let topic =
            make!(WritableTxnMarkerTopic { name: partition.0.as_str().into(), partition_indexes: vec![partition.1] });
        let marker = make!(WritableTxnMarker {
            producer_id: producer_id.0,
            producer_epoch: producer_epoch.0,
            transaction_result: false,
            topics: vec![topic],
            coordinator_epoch,
        });
        let request = make!(WriteTxnMarkersRequest { markers: vec![marker] });
        let mut outcomes = self
            .call_leaders(&[(partition.clone(), ())].into(), async |admin: &mut Self, leader, _| {
                let response =
                    admin.call_once(To::Broker(leader), WRITE_TXN_MARKERS_VERSION, &request, |_| Ok(())).await?;
                let result = response.markers.first().and_then(|marker| marker.topics.first()?.partitions.first());
                let code = result.ok_or(ClientError::Incomplete)?.error_code;
                Ok([(partition.clone(), ApiError::check(code, None))].into())
            })
            .await?;
        Ok(outcomes.remove(partition).ok_or(ClientError::Incomplete)??)
    }
}
