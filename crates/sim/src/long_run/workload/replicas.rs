//! Fetches recent records from any replica (KIP-392), in sync or not. A replica must serve only committed records, and
//! must not return OFFSET_OUT_OF_RANGE for a record that the topic still keeps.

use std::time::Duration;

use vltava_client::{Client, ClientError};
use vltava_host::random::Generator;
use vltava_protocol::batch::{self, Record};
use vltava_protocol::make;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::{FetchRequest, Uuid};
use vltava_types::{ErrorCode, Offset};

use super::{Context, now};
use crate::long_run::history::Stage;
use crate::long_run::plan::{TopicKind, TopicPlan};

/// The first version that addresses topics by id.
const FETCH_VERSION: i16 = 13;

/// A fetch starts up to this many offsets before the last observed record.
const MAX_LOOK_BACK: u64 = 20;

pub async fn run(context: Context) {
    let mut random = context.random(8, 0);
    let mut client = context.client("neighbour");
    while context.stage() < Stage::Draining {
        context.pace.pause(&mut random, Duration::from_millis(700)).await;
        let began = now();
        let has_read = read(&context, &mut client, &mut random).await.is_some();
        context.history().operation("FetchFromReplica", began, has_read);
    }
}

async fn read(context: &Context, client: &mut Client, random: &mut Generator) -> Option<()> {
    let TopicPlan { name, kind, .. } = choose(random, &context.plan.topics)?;
    let topic = client.metadata(Some(&[name]), false).await.ok()?.topics.pop()?;
    let partition = choose(random, &topic.partitions)?;
    let replica = *choose(random, &partition.replica_nodes)?;
    let key = (name.clone(), partition.partition_index);
    let offset = context.history().latest_floor(&key) - random.below(MAX_LOOK_BACK) as i64;
    let fetched = fetch_from(client, replica, topic.topic_id, key.1, Offset(offset.max(0))).await;
    if *kind == TopicKind::Kept && matches!(fetched, Err(ClientError::Refused(ErrorCode::OffsetOutOfRange))) {
        context.history().violate(
            now(),
            "out-of-range",
            format!("broker {replica} reports offset {offset} of {key:?} as out of range"),
        );
    }
    for record in fetched.ok()? {
        context.history().read(&format!("a reader of broker {replica}"), &key, &record.into(), now());
    }
    Some(())
}

fn choose<'a, T>(random: &mut Generator, from: &'a [T]) -> Option<&'a T> {
    from.get(random.below(from.len().max(1) as u64) as usize)
}

pub(super) async fn fetch_from(
    client: &mut Client,
    broker: i32,
    topic_id: Uuid,
    partition: i32,
    offset: Offset,
) -> Result<Vec<Record>, ClientError> {
    let wanted = make!(FetchPartition { partition, fetch_offset: offset.value(), partition_max_bytes: 1024 * 1024 });
    let request = make!(FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1024 * 1024,
        session_epoch: -1,
        topics: vec![make!(FetchTopic { topic_id, partitions: vec![wanted] })],
    });
    let response = client.call_broker(broker, FETCH_VERSION, &request).await?;
    check(response.error_code)?;
    let data = response.responses.first().and_then(|topic| topic.partitions.first()).ok_or(ClientError::Incomplete)?;
    check(data.error_code)?;
    let bytes = data.records.clone().unwrap_or_default();
    let mut found = vec![];
    for view in batch::batches(&bytes) {
        let Ok(view) = view else { break };
        let batch = bytes.slice(view.position..view.position + view.bytes.len());
        for record in batch::records(&batch, 1024 * 1024)? {
            found.push(record?);
        }
    }
    found.retain(|record| record.offset >= offset);
    Ok(found)
}

pub(super) fn check(code: i16) -> Result<(), ClientError> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(ClientError::Refused(code)),
        None => Err(ClientError::UnknownErrorCode(code)),
    }
}
