//! AddPartitionsToTxn. Producers send versions 0 to 3. Later versions batch transactions and can verify without adding.

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_coordinator::transaction::Partitions;
use vltava_protocol::make;
use vltava_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use vltava_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use vltava_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use vltava_types::{ErrorCode, PartitionIndex, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::topic_creation::is_internal;
use crate::transactions::{check_enabled, downgrade_fenced};

/// The later versions are for brokers, which have already authorized the producer.
pub const ACCESS: Access<AddPartitionsToTxnRequest> = Access::checked(|context, _| match context.version {
    ..4 => Ok(()),
    4.. => context.authorize(Operation::ClusterAction, Resource::CLUSTER),
})
.and_per_resource(&[(Operation::Write, ResourceType::TransactionalId), (Operation::Write, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    if context.version < 4 {
        let transaction = make!(AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
        });
        return make!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below: add(context, &transaction).await });
    }
    let mut results_by_transaction = Vec::new();
    for transaction in request.transactions {
        let topic_results = add(context, &transaction).await;
        let transactional_id = transaction.transactional_id;
        results_by_transaction.push(make!(AddPartitionsToTxnResult { transactional_id, topic_results }));
    }
    make!(AddPartitionsToTxnResponse { results_by_transaction })
}

/// Adds all partitions or none.
async fn add(
    context: &AccessContext<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut partitions = Partitions::new();
    for topic in transaction.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let indexes = topic.partitions.iter().copied().map(PartitionIndex);
        partitions.entry(topic.name.as_str().to_owned()).or_default().extend(indexes);
    }
    let id = Resource::transactional_id(&transaction.transactional_id);
    let id_allowed = if context.version < 4 { context.authorize(Operation::Write, id) } else { Ok(()) };
    let denied = denied_topics(context, id_allowed, &partitions);
    let outcome = if id_allowed.is_ok() && denied.is_empty() {
        ask_coordinator(context, transaction, partitions.clone()).await
    } else {
        Err(ErrorCode::OperationNotAttempted)
    };
    let check = |topic: &str, index| {
        denied.get(topic).map_or_else(|| check_partition(context, topic, index), |error| Err(*error))
    };
    let error_of = |topic: &str, index| match check(topic, index).as_ref().and(outcome.as_ref()) {
        Ok(missing) if missing.get(topic).is_some_and(|set| set.contains(&index)) => ErrorCode::TransactionAbortable,
        Ok(_) => ErrorCode::None,
        Err(error) => downgrade_fenced(*error, context.version < 2),
    };
    let topics = partitions.iter().map(|(topic, indexes)| {
        let results = indexes.iter().map(|index| {
            let partition_error_code = error_of(topic, *index).code();
            make!(AddPartitionsToTxnPartitionResult { partition_index: index.value(), partition_error_code })
        });
        make!(AddPartitionsToTxnTopicResult { name: topic.as_str().into(), results_by_partition: results.collect() })
    });
    topics.collect()
}

/// The authorization error of each topic that has one.
fn denied_topics<'a>(
    context: &AccessContext<'_>,
    id_allowed: Result<(), ErrorCode>,
    partitions: &'a Partitions,
) -> BTreeMap<&'a str, ErrorCode> {
    if context.version >= 4 {
        return BTreeMap::new();
    }
    let authorize = |topic| id_allowed.and_then(|()| context.authorize(Operation::Write, Resource::topic(topic)));
    partitions.keys().filter_map(|topic| Some((topic.as_str(), authorize(topic).err()?))).collect()
}

/// Returns the partitions that are not in the transaction afterwards.
async fn ask_coordinator(
    context: &RequestContext<'_>,
    transaction: &AddPartitionsToTxnTransaction,
    partitions: Partitions,
) -> Result<Partitions, ErrorCode> {
    check_enabled(&context.image)?;
    for (topic, indexes) in &partitions {
        if indexes.iter().any(|index| check_partition(context, topic, *index).is_err()) {
            return Err(ErrorCode::OperationNotAttempted);
        }
    }
    let coordinators = &context.broker.transactions;
    let id = &transaction.transactional_id;
    let producer = ProducerIdAndEpoch::new(transaction.producer_id, transaction.producer_epoch);
    if transaction.verify_only {
        return coordinators.missing(id, producer, partitions).await;
    }
    coordinators.add(id, producer, partitions, context.version >= 4).await.map(|()| Partitions::new())
}

fn check_partition(context: &RequestContext<'_>, topic: &str, index: PartitionIndex) -> Result<(), ErrorCode> {
    if context.version < 4 && is_internal(topic) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let partition = context.image.topic_id(topic).and_then(|topic_id| context.image.partition(topic_id, index));
    partition.map(drop).ok_or(ErrorCode::UnknownTopicOrPartition)
}
