//! DescribeTransactions: the state and partitions of transactional ids (KIP-664).

use std::collections::BTreeSet;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::transaction::TransactionMetadata;
use vltava_protocol::make;
use vltava_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use vltava_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse, StrBytes};

use crate::api::request::access::{Access, AccessContext};

pub const ACCESS: Access<DescribeTransactionsRequest> = Access::per_resource(&[
    (Operation::Describe, ResourceType::TransactionalId),
    (Operation::Describe, ResourceType::Topic),
]);

pub async fn handle(context: &AccessContext<'_>, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    let mut seen = BTreeSet::new();
    for id in &request.transactional_ids {
        // A description can be large, so a repeated id is answered once.
        if seen.insert(id.as_str()) {
            let described = match context.authorize(Operation::Describe, Resource::transactional_id(id)) {
                Ok(()) => context.broker.transactions.describe(id).await,
                Err(denied) => Err(denied),
            };
            transaction_states.push(match described {
                Ok(metadata) => describe(context, id.clone(), &metadata),
                Err(error) => make!(TransactionState { transactional_id: id.clone(), error_code: error.code() }),
            });
        }
    }
    make!(DescribeTransactionsResponse { transaction_states })
}

fn describe(
    context: &AccessContext<'_>,
    transactional_id: StrBytes,
    metadata: &TransactionMetadata,
) -> TransactionState {
    let visible =
        metadata.partitions.iter().filter(|(topic, _)| context.allows(Operation::Describe, Resource::topic(topic)));
    let topics = visible.map(|(topic, indexes)| {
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
