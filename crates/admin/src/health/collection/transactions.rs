//! Compares the transactions that are open in partitions with what their coordinators know (KIP-664).

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_client::admin::{Partition, TransactionFilter};
use vltava_client::{Admin, AdminError, ClientError};
use vltava_protocol::messages::describe_producers_response::ProducerState;
use vltava_types::ProducerId;

use super::cause;
use crate::health::facts::{Cause, Check, Facts, Quorum, Transaction};
use crate::moves::name;

const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
const DESCRIBE_IDS: &str = "Describe on all transactional ids";

/// A record's timestamp that is further ahead than this says nothing about its age.
const MAX_CLOCK_SKEW_MS: i64 = 60_000;

/// Adds the transactions that have been open for longer than `max_age`.
pub async fn examine(admin: &mut Admin, open: Vec<(Partition, ProducerState)>, max_age: Duration, facts: &mut Facts) {
    let max_age_ms = i64::try_from(max_age.as_millis()).unwrap_or(i64::MAX);
    // Every transaction of an unavailable coordinator would look like a hanging one.
    let is_coordinator_down = matches!(facts.quorum, Quorum::Lost)
        || facts.brokers.values().any(|broker| broker.address_failure.is_some())
        || facts
            .partitions
            .iter()
            .any(|((topic, _), state)| topic == TRANSACTION_STATE_TOPIC && state.leader.is_none());
    let old = if is_coordinator_down {
        Err(Cause::Outage("a coordinator may be unavailable"))
    } else {
        old_producers(admin, &open, max_age_ms).await.map_err(|error| cause(error, DESCRIBE_IDS))
    };
    for (partition, producer) in open {
        match &old {
            Err(cause) => facts.add_gap(Check::Transactions, name(&partition), cause.clone()),
            Ok(old) if old.contains(&producer.producer_id) || idle_ms(&producer, facts.now_ms) >= max_age_ms => {
                match look_up(admin, &partition, &producer, facts.now_ms).await {
                    Ok(found) => facts.transactions.extend(found.filter(|found| found.age_ms >= max_age_ms)),
                    Err(error) => facts.add_gap(Check::Transactions, name(&partition), cause(error, DESCRIBE_IDS)),
                }
            }
            Ok(_) => {}
        }
    }
}

/// The ids of the producers in `open` whose transactions are old by their coordinators' clocks.
async fn old_producers(
    admin: &mut Admin,
    open: &[(Partition, ProducerState)],
    max_age_ms: i64,
) -> Result<BTreeSet<i64>, AdminError> {
    if open.is_empty() {
        return Ok(BTreeSet::new());
    }
    let filter = TransactionFilter {
        producer_ids: open.iter().map(|(_, producer)| ProducerId(producer.producer_id)).collect(),
        min_duration_ms: Some(max_age_ms),
        ..TransactionFilter::default()
    };
    Ok(admin.list_transactions(&filter).await?.iter().map(|listed| listed.producer_id.0).collect())
}

/// The time since the producer's last record, by its own timestamp. One from the future may be of any age.
const fn idle_ms(producer: &ProducerState, now_ms: i64) -> i64 {
    let idle_ms = now_ms.saturating_sub(producer.last_timestamp);
    if idle_ms < -MAX_CLOCK_SKEW_MS { i64::MAX } else { idle_ms }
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
        age_ms: idle_ms(producer, now_ms),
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
