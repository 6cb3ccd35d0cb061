//! `find-hanging`: transactions that are open in a partition, and that no coordinator will end.

use vltava_client::admin::{Partition, TransactionFilter};
use vltava_client::{Admin, ApiError};
use vltava_host::clock;
use vltava_types::ProducerId;

use super::{BROKER, GRAMMAR, PARTITION, TOPIC, describe_transaction, failed_to, partition, producers, table};
use crate::error::Failure;
use crate::kafka::subcommands::Parsed;

const MINUTE_MS: i64 = 60_000;
const DEFAULT_TIMEOUT_MINUTES: i32 = 15;

pub(super) async fn find(admin: &mut Admin, parsed: &Parsed) -> Result<String, Failure> {
    GRAMMAR.require(parsed, &[TOPIC.name, BROKER.name])?;
    let broker = parsed.number(BROKER.name, &GRAMMAR)?;
    let timeout_minutes = parsed.number("--max-transaction-timeout", &GRAMMAR)?.unwrap_or(DEFAULT_TIMEOUT_MINUTES);
    let partitions = if parsed.has(PARTITION.name) {
        vec![partition(parsed)?]
    } else {
        partitions(admin, parsed.value(TOPIC.name), broker).await?
    };
    let mut rows = Vec::new();
    for (partition, producer) in producers(admin, &partitions, broker).await? {
        let idle_ms = clock::now().value().saturating_sub(producer.last_timestamp);
        let is_candidate = producer.current_txn_start_offset >= 0 && idle_ms > i64::from(timeout_minutes) * MINUTE_MS;
        if is_candidate && !is_known_to_coordinator(admin, ProducerId(producer.producer_id), &partition).await? {
            rows.push([
                partition.0,
                partition.1.to_string(),
                producer.producer_id.to_string(),
                producer.producer_epoch.to_string(),
                producer.coordinator_epoch.to_string(),
                producer.current_txn_start_offset.to_string(),
                producer.last_timestamp.to_string(),
                (idle_ms / MINUTE_MS).to_string(),
            ]);
        }
    }
    let titles = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    Ok(table(titles, rows))
}

/// The partitions of one topic or of all; with `broker`, those that have a replica there.
async fn partitions(admin: &mut Admin, topic: Option<&str>, broker: Option<i32>) -> Result<Vec<Partition>, Failure> {
    let names = topic.map(|topic| vec![topic.to_owned()]);
    let mut partitions = Vec::new();
    for topic in admin.topics(names.as_deref()).await.map_err(failed_to("list topics"))? {
        let name = topic.name.as_deref().unwrap_or_default();
        ApiError::check(topic.error_code, None).map_err(failed_to(format!("describe topic {name}")))?;
        let hosted =
            topic.partitions.iter().filter(|partition| broker.is_none_or(|id| partition.replica_nodes.contains(&id)));
        partitions.extend(hosted.map(|partition| (name.to_owned(), partition.partition_index)));
    }
    Ok(partitions)
}

async fn is_known_to_coordinator(
    admin: &mut Admin,
    producer_id: ProducerId,
    (name, index): &Partition,
) -> Result<bool, Failure> {
    let filter = TransactionFilter { producer_ids: vec![producer_id], ..TransactionFilter::default() };
    let listed = admin.list_transactions(&filter).await.map_err(failed_to("list transactions"))?;
    let Some(listed) = listed.first() else { return Ok(false) };
    let (_, state) = describe_transaction(admin, &listed.transactional_id).await?;
    Ok(state.topics.iter().any(|topic| topic.topic.as_str() == name && topic.partitions.contains(index)))
}
