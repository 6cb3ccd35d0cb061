//! Reads whole partitions: occasionally during the faults, and all of them after the cluster has recovered.

use std::time::Duration;

use vltava_client::{Client, ClientError};
use vltava_types::Offset;

use super::{Context, now};
use crate::long_run::history::{FinalRead, ObservedRecord, PartitionKey, Stage};

/// A read of one partition that takes longer counts as stuck.
const LIMIT: Duration = Duration::from_secs(30);

pub async fn run(context: &Context) {
    let mut client = context.client("auditor");
    let partitions: Vec<PartitionKey> = {
        let history = context.history();
        let all = history.partitions.iter();
        all.flat_map(|(topic, count)| (0..*count).map(|partition| (topic.clone(), partition))).collect()
    };
    for key in partitions {
        match tokio::time::timeout(LIMIT, read(context, &mut client, &key)).await {
            Ok(Ok(final_read)) => _ = context.history().final_reads.insert(key, final_read),
            Ok(Err(error)) => {
                let detail = format!("{}-{} cannot be read: {error}", key.0, key.1);
                context.history().violate(now(), "unreadable", detail);
            }
            Err(_) => {
                let detail = format!("{}-{} was not read within {LIMIT:?}", key.0, key.1);
                context.history().violate(now(), "stuck-reader", detail);
            }
        }
    }
}

/// Rereads random partitions from the beginning during the run, because the other consumers read only recent records.
pub async fn reread(context: Context) {
    let mut random = context.random(6, 0);
    let mut client = context.client("rereader");
    while context.stage() < Stage::Draining {
        tokio::time::sleep(Duration::from_millis(3_000 + random.below(12_000))).await;
        let (topic, partitions) = {
            let topic = &context.plan.topics[random.below(context.plan.topics.len() as u64) as usize].name;
            (topic.clone(), context.history().partitions.get(topic).copied().unwrap_or(1))
        };
        let key = (topic, random.below(partitions as u64) as i32);
        // The history checks each record that is read. Only the final read is required to succeed.
        let _ = tokio::time::timeout(LIMIT, read(&context, &mut client, &key)).await;
    }
}

async fn read(context: &Context, client: &mut Client, key: &PartitionKey) -> Result<FinalRead, ClientError> {
    let (topic, partition) = key;
    let mut final_read = FinalRead {
        end_offset: retry(async || client.list_offset(topic, *partition, -1).await).await?.value(),
        log_start_offset: retry(async || client.list_offset(topic, *partition, -2).await).await?.value(),
        ..FinalRead::default()
    };
    let mut offset = Offset(final_read.log_start_offset);
    while offset.value() < final_read.end_offset {
        let fetched = match client.fetch(topic, *partition, offset, Duration::from_millis(500)).await {
            Ok(fetched) => fetched,
            // Retention is still running.
            Err(ClientError::Refused(vltava_types::ErrorCode::OffsetOutOfRange)) => {
                let start = retry(async || client.list_offset(topic, *partition, -2).await).await?;
                if start <= offset {
                    return Err(ClientError::Refused(vltava_types::ErrorCode::OffsetOutOfRange));
                }
                final_read.log_start_offset = start.value();
                final_read.records = final_read.records.split_off(&start.value());
                offset = start;
                continue;
            }
            Err(error) if error.is_retriable() => {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        for record in fetched.records {
            let seen = ObservedRecord::from(record);
            if let Some(number) = context.history().read("auditor", key, &seen, now()) {
                final_read.records.insert(seen.offset, number);
            }
        }
        if fetched.next_offset == offset {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        offset = fetched.next_offset;
    }
    Ok(final_read)
}

async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    loop {
        match request().await {
            Err(error) if error.is_retriable() => tokio::time::sleep(Duration::from_millis(100)).await,
            outcome => return outcome,
        }
    }
}
