//! Compares the transactions that are open in partitions with what their coordinators know (KIP-664).

use std::time::Duration;

use vltava_client::admin::{Partition, TransactionFilter};
use vltava_client::{Admin, AdminError, ClientError};
use vltava_protocol::messages::describe_producers_response::ProducerState;
use vltava_types::ProducerId;

use super::cause;
use crate::people::doctor::facts::{Cause, Check, Facts, Quorum, Transaction};
use crate::people::moves::name;

const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// Adds the transactions that have been open for longer than `max_age`.
pub async fn examine(
    admin: &mut Admin,
    mut open: Vec<(Partition, ProducerState)>,
    max_age: Duration,
    facts: &mut Facts,
) {
    let max_age_ms = i64::try_from(max_age.as_millis()).unwrap_or(i64::MAX);
    open.retain(|(_, producer)| facts.now_ms.saturating_sub(producer.last_timestamp) >= max_age_ms);
    // Every transaction of a coordinator that is away would look like a hanging one.
    let is_coordinator_away = matches!(facts.quorum, Quorum::Lost)
        || facts.brokers.values().any(|broker| broker.address_failure.is_some())
        || facts
            .partitions
            .iter()
            .any(|((topic, _), state)| topic == TRANSACTION_STATE_TOPIC && state.leader.is_none());
    for (partition, producer) in open {
        if is_coordinator_away {
            facts.add_gap(Check::Transactions, name(&partition), Cause::Outage("a coordinator may be unavailable"));
            continue;
        }
        match look_up(admin, &partition, &producer, facts.now_ms).await {
            Ok(found) => facts.transactions.extend(found.filter(|transaction| transaction.age_ms >= max_age_ms)),
            Err(error) => {
                facts.add_gap(Check::Transactions, name(&partition), cause(error, "Describe on all transactional ids"));
            }
        }
    }
}

/// `None` if the transaction has ended meanwhile.
async fn look_up(
    admin: &mut Admin,
    partition: &Partition,
    producer: &ProducerState,
    now_ms: i64,
) -> Result<Option<Transaction>, AdminError> {
    let mut transaction = Transaction {
        partition: partition.clone(),
        producer_id: producer.producer_id,
        start_offset: producer.current_txn_start_offset,
        age_ms: now_ms.saturating_sub(producer.last_timestamp),
        owner: None,
    };
    let filter =
        TransactionFilter { producer_ids: vec![ProducerId(producer.producer_id)], ..TransactionFilter::default() };
    if let Some(listed) = admin.list_transactions(&filter).await?.pop() {
        let (_, state) = admin.describe_transaction(&listed.transactional_id).await?;
        if state
            .topics
            .iter()
            .any(|topic| topic.topic.as_str() == partition.0 && topic.partitions.contains(&partition.1))
        {
            // Producers choose their records' timestamps, so the coordinator's time is the better one.
            transaction.age_ms = now_ms.saturating_sub(state.transaction_start_time_ms);
            transaction.owner = Some((listed.transactional_id, state.transaction_state.to_string()));
            return Ok(Some(transaction));
        }
    }
    let mut described = admin.describe_producers(std::slice::from_ref(partition)).await?;
    let producers = described.remove(partition).ok_or(ClientError::Incomplete)??;
    let is_open = producers.iter().any(|now| {
        now.producer_id == transaction.producer_id && now.current_txn_start_offset == transaction.start_offset
    });
    Ok(is_open.then_some(transaction))
}
