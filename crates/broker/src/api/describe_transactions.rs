//! DescribeTransactions: the state and partitions of transactional ids (KIP-664).

use std::collections::BTreeSet;

use vltava_coordinator::transaction::TransactionMetadata;
use vltava_protocol::make;
use vltava_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use vltava_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse, StrBytes};

use crate::api::RequestContext;

pub async fn handle(
    context: &RequestContext<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    let mut seen = BTreeSet::new();
    for id in &request.transactional_ids {
        // A description can be large, so a repeated id is answered once.
        if seen.insert(id.as_str()) {
            transaction_states.push(match context.broker.transactions.describe(id).await {
                Ok(metadata) => describe(id.clone(), &metadata),
                Err(error) => make!(TransactionState { transactional_id: id.clone(), error_code: error.code() }),
            });
        }
    }
    make!(DescribeTransactionsResponse { transaction_states })
}

fn describe(transactional_id: StrBytes, metadata: &TransactionMetadata) -> TransactionState {
    let topics = metadata.partitions.iter().map(|(topic, indexes)| {
        let partitions = indexes.iter().map(|index| index.value()).collect();
        make!(TopicData { topic: topic.as_str().into(), partitions })
    });
    make!(TransactionState {
        transactional_id,
        transaction_state: metadata.state.name().into(),
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_start_time_ms: metadata.start.value(),
        producer_id: metadata.producer.id.value(),
        producer_epoch: metadata.producer.epoch.value(),
        topics: topics.collect(),
    })
}
